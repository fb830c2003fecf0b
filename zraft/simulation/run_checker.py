"""Checks what ``zraft job history`` lists, against what has really run (H1, H2).

A *real run* lasts from the start of a leader hook until its service is gone. If the hook has started a service that
outlives it, that is when the next hook of the job starts there. A service that hangs still counts as running.

The history is made of the event files of all nodes, and again without each one, as if that host had not returned. H1
and H2 are the numbers of the invariants, by which `checked` counts them.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from math import inf
from typing import NamedTuple

from msgspec.structs import replace

from zraft.admin.job.history import SKEW_MS_MIN, JobRun, job_runs
from zraft.raft.types import NodeId, Term
from zraft.simulation.event_file import SimulatedEventFile
from zraft.simulation.timeline import HostClock, Timeline
from zraft.simulation.violation import Violation
from zraft.wire.event_reading import Decoded
from zraft.wire.run_record import REFRESH_MS, RunRecord

REPORT_MS = 25
"""How late a node may learn of an end. The guard first ends what the job has left behind, which takes 20 ms."""
HOLDING_FAULTS = ("late_duplicate", "slow_link", "clog", "swizzle", "pause", "suspend", "slow", "all_starved")
"""These faults may hold a message for seconds. No node can tell that time from a difference between two clocks."""


class Moment(NamedTuple):
    """A point in true time, and on the wall clock of a host."""

    true_ms: float
    wall_ms: float


@dataclass
class RealRun:
    """One execution of the leader hook, and of its service."""

    seq: int
    start: Moment
    end: Moment = Moment(inf, inf)  # noqa: RUF009 - immutable
    unready_ms: float = 0.0
    """How long after its start the service answers."""


class RunChecker:
    """Follows the real runs. The guards report them, each with the clock of its host."""

    def __init__(self, timeline: Timeline, hits: Counter[str], checked: Counter[str]) -> None:
        self._timeline = timeline
        self._hits = hits
        self._checked = checked
        self._runs: dict[tuple[NodeId, Term], list[RealRun]] = {}
        self._files: dict[str, SimulatedEventFile] = {}
        self._clocks: dict[str, HostClock] = {}

    def add_host(self, address: str, clock: HostClock, file: SimulatedEventFile) -> None:
        """Include the events of a host in the history."""
        self._files[address] = file
        self._clocks[address] = clock

    def now(self, clock: HostClock) -> Moment:
        """Return the present moment on a host."""
        return Moment(self._timeline.now, clock.wall_ms())

    def started(self, node: NodeId, term: Term, seq: int, clock: HostClock) -> RealRun:
        """Return a run that begins now. Its guard sets its end."""
        run = RealRun(seq, self.now(clock))
        self._runs.setdefault((node, term), []).append(run)
        return run

    def check(self) -> None:
        """Raise `Violation` if a history is too good. If a wall clock has jumped, its times promise nothing."""
        if self._hits["wall_jump"]:
            return
        files = {host: list(self._events_of(host)) for host in self._files}
        for absent in (None, *files):
            events = [each for host, file in files.items() if host != absent for each in file]
            self._check_history(job_runs(events), f" without the events of {absent}" if absent else "")

    def _events_of(self, host: str) -> Iterator[Decoded]:
        """Yield the events of a host. After `HOLDING_FAULTS`, each reading of another clock is made exact."""
        were_held = any(self._hits[kind] for kind in HOLDING_FAULTS)
        for event, body in self._files[host].events:
            if were_held and isinstance(body, RunRecord) and body.skew_ms is not None:
                skew_ms = self._clocks[host].wall_ms() - self._clocks[body.node].wall_ms()
                yield Decoded(event, replace(body, skew_ms=skew_ms))
            else:
                yield Decoded(event, body)

    def _check_history(self, history: Sequence[JobRun], source: str) -> None:
        for run in history:
            self._check_run(run, source)
        for run, following in pairwise(history):
            # A clock that runs fast or slow does not measure true time, and a clone has a second clock for its node.
            if not (run.is_skew_unknown or self._hits["clock_rate"] or self._hits["clone"]):
                self._check_outage(run, following, source)

    def _real(self, run: JobRun) -> list[RealRun]:
        """Return the real runs that a listed one stands for: the first, and one more for each automatic restart."""
        runs = self._runs.get((run.node, run.term), [])
        # Another founding repeats terms and numbers, so the newest that had begun counts.
        begun = [at for at, each in enumerate(runs) if each.seq == run.seq and each.start.wall_ms <= run.started_ms]
        if not begun or begun[-1] + run.restarts >= len(runs):
            raise Violation("H1", f"{_name(run)} had not begun at its listed start, or has had fewer restarts")
        return runs[begun[-1] :][: run.restarts + 1]

    def _check_run(self, run: JobRun, source: str) -> None:
        """Check that a listed run lies within its real one, by the clock of its host (H1)."""
        self._checked["H1"] += 1
        real = self._real(run)
        if (late_ms := run.until_ms - real[-1].end.wall_ms) > REPORT_MS:
            raise Violation("H1", f"{_name(run)} ends {late_ms:.0f} ms late{source}")
        for before, after in pairwise(real):
            if (pause_ms := after.start.wall_ms - before.end.wall_ms) > REFRESH_MS + REPORT_MS:
                raise Violation("H1", f"{_name(run)} includes a pause of {pause_ms:.0f} ms{source}")

    def _check_outage(self, run: JobRun, following: JobRun, source: str) -> None:
        """Check the time until the next run has started, and until it has served, in true time (H2)."""
        assert run.gap_ms is not None and run.down_ms is not None, "a run follows"
        self._checked["H2"] += 1
        after = self._real(following)[0]
        gap_ms = after.start.true_ms - self._real(run)[-1].end.true_ms
        down_ms = gap_ms + (0 if following.ready_ms is None else after.unready_ms)
        # Between two hosts, the history leaves a small difference of the clocks uncorrected.
        tolerance_ms = REPORT_MS + (0 if run.node == following.node else SKEW_MS_MIN)
        for what, listed_ms, real_ms in (("gap", run.gap_ms, gap_ms), ("outage", run.down_ms, down_ms)):
            if listed_ms < real_ms - tolerance_ms:
                found = f"the {what} after {_name(run)} is listed as {listed_ms} ms{source}"
                raise Violation("H2", f"{found}, and has lasted {real_ms:.0f} ms")


def _name(run: JobRun) -> str:
    return f"run {run.seq} of {run.node} in term {run.term}"
