"""Writes the messages of ``zraft status --watch``.

A message has the health level and at most two sentences: one on the job, and one on what else is wrong. Its input is a
`Sight`: the result of one poll of the cluster. `notices` decides which sights get a message.

A sight's `stage` is WORKS if the job works, HANDOVER during a failover, and GONE if no node answers.
"""

import re
from bisect import bisect_left
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from typing import NamedTuple

from zraft.admin.job.history import JobRun, outage_before_last
from zraft.admin.job.run_words import cause, down_for, why_moved
from zraft.admin.observe.findings import Level
from zraft.admin.observe.notices import Sight, Stage
from zraft.discovery.hostnames import with_hosts
from zraft.job.state.job_state import Phase
from zraft.job.state.sentences import are, capitalized, listed, sentence
from zraft.raft.types import NodeId, Term
from zraft.text import one_line
from zraft.wire.endings import Ending
from zraft.wire.run_record import RunKey

_PLANNED = (Ending.RESTART, Ending.CHANGED, Ending.RECYCLED)


class _Told(NamedTuple):
    """What the messages have said so far."""

    last: Sight | None = None
    run: tuple[Term, int] = (0, 0)
    """The newest run that they have called working, or else the first that they have seen."""
    outage_end: RunKey | None = None
    """The run that has ended the last outage of which they have told."""


class Messages:
    """Writes the message for each reported `Sight`. `read_runs` is called only if the job's run has changed."""

    def __init__(self, read_runs: Callable[[], Sequence[JobRun]]) -> None:
        self._read_runs = read_runs
        self._told = _Told()
        self._told_before = _Told()
        """The same without the last message."""

    def next(self, sight: Sight, *, is_last_unsent: bool = False) -> str:
        """Return the message for a sight. With `is_last_unsent`, it replaces the last message, and keeps its news."""
        if is_last_unsent and self._told_before.last is not None:
            self._told = self._told_before
        self._told_before = self._told
        job, problem = self._about_job(sight)
        is_new_base = sight.stage is Stage.WORKS or self._told.last is None
        self._told = self._told._replace(last=sight, run=(is_new_base and sight.run) or self._told.run)
        sentences = (sentence(job), _about_rest(sight, problem))
        return one_line(f"{sight.verdict.level}  {with_hosts(' '.join(filter(None, sentences)), sight.hosts)}")

    def _about_job(self, sight: Sight) -> tuple[str, str]:
        """Return the clause on the job, and its problem if that clause does not have it."""
        if sight.stage is Stage.WORKS and sight.node is not None:
            outage = self._ended_outage(sight)
            if outage or not _names(sight.problem, sight.node):
                return outage or f"the job runs on {sight.node}", sight.problem
        if sight.stage is Stage.GONE:
            return "no node answers", ""
        if sight.problem or sight.node is not None:
            verb = "is starting" if sight.phase is Phase.STARTING else "is"
            return sight.problem or f"the job {verb} on {sight.node}", ""
        if sight.phase is not Phase.NONE:
            return _last_seen(self._read_runs()), ""
        return "" if sight.stage is not Stage.WORKS else f"the leader is {sight.leader}", ""

    def _ended_outage(self, sight: Sight) -> str:
        """Return how the job has come to its run, and how long it was down; empty if no outage is to be told."""
        last, told_run, told_end = self._told
        # A run that is the same can only have recovered from a failed health check.
        if last is None or (told_run == sight.run and last.stage is not Stage.DOWN):
            return ""
        runs = self._read_runs()
        numbers = [run.key[:2] for run in runs]
        told = max((each for each in numbers if each <= told_run), default=(0, 0))
        untold = runs[bisect_left(numbers, told) :]
        outage = outage_before_last(untold)
        is_unrecorded = told[0] != told_run[0]  # As on a lost host with 0.22. Its time was no outage.
        if is_unrecorded or not outage or runs[-1].node != sight.node or runs[-1].key == told_end:
            return ""
        self._told = self._told._replace(outage_end=runs[-1].key)
        first, *failed = outage
        # A restart that has worked may be weeks old, so it is left out of a message that has another reason.
        is_planned = first.ending in _PLANNED and first.node == sight.node
        if is_planned and last.stage is Stage.WORKS and not last.problem and sight.is_news_after(last):
            return ""
        way = f"is back on {sight.node}" if first.node == sight.node else f"moved from {first.node} to {sight.node}"
        # The rate limit may have held back the message on an earlier outage.
        earlier = [
            run
            for run in untold[: -len(outage) - 1]
            if run.ending not in _PLANNED and (told_end is None or run.key >= told_end)
        ]
        more = f", and {down_for(earlier).removeprefix('down ')} before" if earlier and told_run != (0, 0) else ""
        return f"the job {way} ({why_moved(first)}{_then(failed)}); {down_for(outage)}{more}"


def _then(runs: Sequence[JobRun]) -> str:
    """Return what became of the runs that did not end an outage."""
    if len(runs) == 1:
        return f", then {cause(runs[0])}"
    return f", then {len(runs):,} failed runs" if runs else ""


def _last_seen(runs: Sequence[JobRun]) -> str:
    if not runs:
        return "the job may be down"
    run = runs[-1]
    time = datetime.fromtimestamp(run.until_ms // 1_000, UTC).astimezone()
    why = f" ({why_moved(run)})" if run.ending else ""
    return f"the job {'ended' if run.is_over else 'was last seen'} on {run.node} at {time:%H:%M:%S}{why}"


def _about_rest(sight: Sight, problem: str) -> str:
    """Return one sentence on what is wrong with the cluster, the job and single nodes; empty if nothing is."""
    faulty = sight.faulty
    is_said = faulty.down or sight.verdict.cause == "No node answers"
    worst = "" if is_said and sight.verdict.level is Level.NO_LEADER else sight.verdict.cause
    down = sorted(node for node in faulty.down if not _names(worst, node))
    clauses = (
        worst,
        problem if worst else capitalized(problem),
        f"{are(down)} down" if down else "",
        f"{are(sorted(faulty.unfit))} not ready to run the job" if faulty.unfit else "",
        f"{listed(sorted(faulty.unrecorded))} cannot write logs or events" if faulty.unrecorded else "",
    )
    return f"{'; '.join(filter(None, clauses))}." if any(clauses) else ""


def _names(text: str, node: NodeId) -> bool:
    return node in re.split(r"[\s,:;()]+", text)
