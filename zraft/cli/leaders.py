"""``zraft leaders``: the leader of each term, from when to when, and why it ended."""

import time
from itertools import zip_longest
from typing import Any, NamedTuple

import typer

from zraft.cli.common.history_table import Columns
from zraft.cli.common.options import AsJson, ConfigFile, Timeout, since_ms
from zraft.cli.common.streams import print_note
from zraft.cli.common.target import find_config
from zraft.cli.common.terminal import Line, duration
from zraft.cli.common.terms import Last, OneTerm, Since, newest, print_terms
from zraft.client.client import Client
from zraft.client.observe.leader_periods import TIME_UNKNOWN, LeaderPeriod
from zraft.client.transport.status import ask_all
from zraft.cluster.local_records import LocalRecords
from zraft.raft.types import Cause
from zraft.text import iso
from zraft.wire.transfer_words import HAS_NO_JOB

app = typer.Typer(add_completion=False)

GAP_MS = 1_000
"""A shorter time without a leader belongs to every election, and has no row."""
_COLUMNS = Columns(("TERM", "NODE", "FROM", "TO", "WHY", "ENDED"), times=("FROM", "TO"))


@app.command()
def leaders(
    *,
    term: OneTerm = None,
    last: Last = None,
    since: Since = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """List all leaders, oldest first, and why each one ended.

    Use it to find out when and why the leader changed. WHY is the cause, from what the nodes and the supervisor on this
    host have recorded. ENDED says what followed: a planned handover, a failover, or the re-election of the same node.
    In JSON, ended is what triggered the next election: transfer, timeout, or notice if the leader's process exited.

    If there was no leader for more than a second, ENDED says no successor, and that time has a row of its own. Without
    a leader, the list is what the reachable nodes recorded.

    Exit code 1: --term names a term without a known leader.
    """
    begin_ms = since_ms(since)
    with Client(config := find_config(config_file), timeout_s=timeout) as client:
        # For nodes that do not answer, the event files on this host are read.
        client.history.records = LocalRecords(config)
        periods = client.history.leader_periods(note=print_note)
    rows = [_Row(one, after) for one, after in zip_longest(periods, periods[1:])]
    # A row lasts until the next election, because it includes the time without a leader.
    recent = [row for row in rows if term in (None, row.period.term) and (row.next_ms or begin_ms) >= begin_ms]
    print_terms(newest(recent, last), term, _as_keys if as_json else None, _COLUMNS, _lines)
    if client.history.silence is not None:  # No node has answered, so the list came from those files alone.
        raise client.history.silence
    ask_all(config)  # Asking all nodes reveals a split brain, two leaders unknown to each other; `main` then warns.


class _Row(NamedTuple):
    """A leader, and the next one.

    A period's `confirmed` is the replicated log's record of it; None if the log could not be read.
    """

    period: LeaderPeriod
    following: LeaderPeriod | None

    @property
    def next_ms(self) -> int | None:
        """When the next leader was elected."""
        return None if self.following is None else self.following.from_ms

    @property
    def to_ms(self) -> int | None:
        """When this leadership ended. If the next leader was elected within `GAP_MS`, the time of that election."""
        to_ms = self.period.to_ms
        follows_at_once = to_ms is not None and self.next_ms is not None and self.next_ms - to_ms < GAP_MS
        return self.next_ms if follows_at_once else to_ms


def _as_keys(row: _Row) -> dict[str, Any]:
    period = row.period
    logged = row.period.confirmed
    return {
        "term": period.term,
        "node": period.node,
        "from": iso(period.from_ms),
        "to": None if row.to_ms is None else iso(row.to_ms),
        "ended": None if logged is None else logged.ended,
        "from_time_ms": None if logged is None else logged.from_time_ms,
        "to_time_ms": None if logged is None else logged.to_time_ms,
        "why": period.why or None,
    }


def _lines(row: _Row) -> list[Line]:
    """Return the line of a leader, and one for the time without a leader after it."""
    period = row.period
    to_ms = row.to_ms
    first_cells = (str(period.term), period.node, iso(period.from_ms))
    if to_ms is None:
        return [Line((*first_cells, "-", "-", "-"), "leader")]
    why = f"job not yet set on {period.node}" if period.why == HAS_NO_JOB else period.why
    lines = [Line((*first_cells, iso(to_ms), why or "-", _succession(row)))]
    if row.next_ms != to_ms:
        lasted_ms = (row.next_ms or time.time_ns() // 1_000_000) - to_ms
        until = "-" if row.next_ms is None else iso(row.next_ms)
        bound = "at most " if period.why.endswith(TIME_UNKNOWN) else ""
        lasted = f"no leader for {bound}{duration(lasted_ms / 1_000)}"
        lines.append(Line(("-", "- none -", iso(to_ms), until, lasted, "-"), "down"))
    return lines


def _succession(row: _Row) -> str:
    """Return how the next leader took over, or that none did at once; a dash if that is unknown."""
    logged = row.period.confirmed
    if row.next_ms != row.to_ms:
        return "no successor"
    if row.following is None or logged is None or not logged.ended:
        return "-"
    if row.following.node == row.period.node:
        return "re-elected"
    kind = "handover" if logged.ended == Cause.TRANSFER else "failover"
    return f"{kind} to {row.following.node}"
