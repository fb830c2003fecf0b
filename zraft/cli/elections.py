"""``zraft elections``: the candidates, votes and outcome of each term."""

from typing import Any

import typer

from zraft.cli.common.history_table import Columns
from zraft.cli.common.options import AsJson, ConfigFile, Timeout, since_ms
from zraft.cli.common.streams import print_note
from zraft.cli.common.target import find_config
from zraft.cli.common.terminal import Line, text_or_dash
from zraft.cli.common.terms import Last, OneTerm, Since, newest, print_terms
from zraft.client.client import Client
from zraft.client.history import Candidacy, ElectionRecord
from zraft.cluster.local_records import LocalRecords
from zraft.monitor.election_words import election_outcome
from zraft.raft.types import Cause
from zraft.text import iso

app = typer.Typer(add_completion=False)

_COLUMNS = Columns(
    ("TERM", "CANDIDATE", "OUTCOME", "FOR", "AGAINST", "EXPECTED", "CAUSE", "TOOK", "TIME"),
    times=("TIME",),
    steady=("EXPECTED",),
)


@app.command()
def elections(
    *,
    term: OneTerm = None,
    last: Last = None,
    since: Since = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """List all elections, oldest first.

    Use it to see who stood for election, and who voted. FOR and AGAINST are the votes that were counted when the
    election was decided, and EXPECTED lists all voters. CAUSE says why the candidate stood: an election timeout, a
    leadership transfer, or because the leader's process exited. A node that reaches no quorum starts no election.

    Elections that were won are in the replicated log. Lost ones are recorded by the candidates, and may be missing if
    the candidate is unreachable. Without a leader, the list is what the reachable nodes recorded.

    Exit code 1: --term names a term without a known election.
    """
    config = find_config(config_file)
    begin_ms = since_ms(since)
    with Client(config, timeout_s=timeout) as client:
        # For nodes that do not answer, the event files on this host are read.
        client.history.records = LocalRecords(config)
        found = client.history.elections(term, note=print_note, unconfirmed=True)
    recent = [each for each in found if max(one.wall_ms for one in each.candidacies) >= begin_ms]
    print_terms(newest(recent, last), term, _as_keys if as_json else None, _COLUMNS, _lines)
    if client.history.silence is not None:  # No node has answered, so the list came from those files alone.
        raise client.history.silence


def _as_keys(election: ElectionRecord) -> dict[str, Any]:
    """Return an election for JSON: the values of the winner, if there is one, and all candidates."""
    candidates = [_candidate(candidacy) for candidacy in election.candidacies]
    winner: dict[str, Any] = next((each for each in candidates if each["node"] == election.leader), {})
    names = ("cause", "duration_ms", "votes_for", "votes_against", "time")
    # The voters of the election: as the winner knew them, or else as the first candidate did that has recorded them.
    expected: list[str] = winner.get("expected") or next(
        (each["expected"] for each in candidates if each["expected"]), []
    )
    winner_values = {name: winner.get(name) for name in names}
    return {
        "term": election.term,
        "leader": election.leader,
        **winner_values,
        "expected": expected,
        "candidates": candidates,
    }


def _candidate(candidacy: Candidacy) -> dict[str, Any]:
    return {
        "node": candidacy.node,
        "outcome": candidacy.outcome,
        "cause": candidacy.cause,
        "duration_ms": candidacy.duration_ms,
        "votes_for": list(candidacy.votes_for),
        "votes_against": list(candidacy.votes_against),
        "expected": list(candidacy.expected),
        "time": iso(candidacy.wall_ms),
    }


def _lines(election: ElectionRecord) -> list[Line]:
    return [_line(election.term, candidacy) for candidacy in election.candidacies]


def _line(term: int, candidacy: Candidacy) -> Line:
    voters = (candidacy.votes_for, candidacy.votes_against, candidacy.expected)
    cells = (
        str(term),
        candidacy.node,
        election_outcome(candidacy.outcome),
        *(" ".join(names) or "-" for names in voters),
        "leader exited" if candidacy.cause == Cause.NOTICE else text_or_dash(candidacy.cause),
        "-" if candidacy.duration_ms is None else f"{candidacy.duration_ms} ms",
        iso(candidacy.wall_ms),
    )
    return Line(cells, "leader" if candidacy.outcome == "won" else "")
