"""The runs of the job, as their own nodes have described them in the `run` events of all nodes.

A run counts only as long as someone saw it, and all other time is an outage. Each node that has heard of a run has
written a *copy* of its record, and the copy that knows most counts. Output, the reason of a stop, power-offs and
assumed stops are in other events, which are joined by term.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from math import inf
from typing import NamedTuple

from msgspec.structs import asdict, replace

from zraft.admin.job.power_offs import PowerOff, power_offs
from zraft.client.observe.event_log import Records, completed, merged, read_past
from zraft.client.transport.status import refreshed
from zraft.client.transport.topology import Topology
from zraft.config import Config
from zraft.job.state.own_runs import OwnRuns
from zraft.job.state.runs import is_service_down
from zraft.raft.types import NodeId, Term
from zraft.text import one_line
from zraft.wire.endings import Ending
from zraft.wire.event_reading import Decoded, decoded
from zraft.wire.event_types import ASSUMED, HookEvent, HookState, JobChange, JobEvent, LogEvent, TransferEvent
from zraft.wire.readiness import LOOP_RUN_MS, LOOP_RUNS, READY_AFTER_MS
from zraft.wire.requests import Status
from zraft.wire.run_record import RunKey, RunRecord
from zraft.wire.script_lease import StopCause

SKEW_MS_MIN = 1_000
"""A smaller difference between two clocks cannot be told from the time that a message takes."""
FAILURES = (Ending.CRASH, Ending.CANNOT_START, Ending.CHECK_FAILED)
_KINDS = ("run", "hook", "job", "transfer", "log")
"""An event file has a `log` event only in place of events that could not be written."""
_ENDS = (HookState.ENDED, HookState.KILLED)
_LAPSED: dict[str, str] = {
    Ending.UNKNOWN: "",
    Ending.TRANSFER: StopCause.TRANSFER,
    Ending.DRAIN: StopCause.DRAIN,
    Ending.FAILBACK: StopCause.FAILBACK,
}
"""If the next run has the same term, these endings were a restart, since this plan was called off after the end."""
_Copy = tuple[NodeId, RunRecord]
"""A record, after the node that has written it."""


class JobRun(RunRecord, frozen=True, kw_only=True):
    """One run of the job, with what other runs and events add to its record."""

    is_running: bool = False
    output: str = ""
    """The last line of the job that has crashed, or of the check that has failed."""
    gap_ms: int | None = None
    """The time until the next run started; None if none has. Without `is_over`, this is the longest possible time."""
    down_ms: int | None = None
    """The same, but until the next run was ready. It includes this run if that never was."""
    is_skew_unknown: bool = False
    """Whether those times span two clocks that no node has compared."""
    power_off: PowerOff | None = None
    """How the power-off of its host has ended; None if no leader has tried one."""
    assumed_stopped: bool = False
    """Whether an operator has ended the wait for its stop."""

    @property
    def is_estimated(self) -> bool:
        """Whether the run may have ended later than `until_ms`."""
        return not (self.is_over or self.is_running)

    @property
    def duration_ms(self) -> int:
        """How long the run is known to have lasted."""
        return self.until_ms - self.started_ms


class JobEvents(NamedTuple):
    """What `read_job_events` has found."""

    events: list[Decoded]
    notes: list[str]
    """A line about each node whose events are missing, or that could not write some."""


def read_job_events(config: Config, *, timeout_s: float = 2.0, records: Records | None = None) -> JobEvents:
    """Ask all nodes of `config` for their events, which needs no leader; raise `AccessDenied` if the key may not.

    A node that is down costs `event_log.CONNECT_S`, and `records` may stand in for it.
    """
    topology = Topology.of(refreshed(config))
    nodes = topology.endpoints
    past = read_past(topology.cluster_id, nodes, kinds=_KINDS, timeout_s=timeout_s, keyring=topology.keyring)
    if records is not None:
        past = completed(past, records, nodes, _KINDS, 0)
    events = list(decoded(merged(past.streams)))
    return JobEvents(events, [*past.notes(), *_about_holes(events)])


def _about_holes(events: Iterable[Decoded]) -> Iterator[str]:
    """Yield a line about each node that could not write some of its events."""
    holes: dict[NodeId, list[str]] = defaultdict(list)
    for event, body in events:
        if isinstance(body, LogEvent):
            holes[event.node].append(body.message)
    for node, (*earlier, last) in holes.items():
        more = f" ({len(earlier)} more: zraft events)" if earlier else ""
        yield one_line(f"runs may be missing: on {node}, {last}{more}")


def job_runs(events: Sequence[Decoded], statuses: Mapping[NodeId, Status | None] | None = None) -> list[JobRun]:
    """Return the runs of the job, oldest first. The events of each node must be in their order.

    The `statuses` must be newer than the events. Without them, a last run without an end is taken to be running.
    """
    copies: dict[RunKey, list[_Copy]] = defaultdict(list)
    for event, body in events:
        if isinstance(body, RunRecord):
            copies[body.key].append((event.node, body))
    for status in filter(None, (statuses or {}).values()):
        for record in status.condition.own_runs if status.condition else ():
            copies[record.key].append((status.node, record))
    for record in _of_old_files(events, {term for term, _, _ in copies}):
        copies[record.key].append((record.node, record))
    runs = [_best(copies[key]) for key in sorted(copies)]
    for at, following in enumerate(runs[1:]):
        runs[at] = _with_gap(runs[at], copies[runs[at].key], following, copies[following.key])
    if runs and not runs[-1].is_over and runs[-1].ending in ("", Ending.UNKNOWN):
        runs[-1] = _as_it_is_now(runs[-1], statuses)
    return _with_other_events(runs, events)


def _of_old_files(events: Iterable[Decoded], recorded: set[Term]) -> Iterator[RunRecord]:
    """Old data: up to 0.22, nodes write no `run` events. So their `hook` events go through a node's own rules."""
    processes: dict[tuple[NodeId, str], OwnRuns] = {}
    found: dict[RunKey, RunRecord] = {}
    for each in events:
        event, body = each
        if isinstance(body, HookEvent) and (body.term not in recorded or body.event != "leader"):
            own = OwnRuns(event.node, lambda plan: (plan or Ending.UNKNOWN, ""))
            own = processes.setdefault((event.node, body.life or event.boot_id), own)
            has_start = own.open or any(run.key[:2] == (body.term, body.seq) for run in own.newest)
            if body.event == "leader" and body.state in _ENDS and not (body.is_bundled or has_start):
                own.begin(body.term, body.seq, each.happened_ms - (body.duration_ms or 0), "")  # Its start is gone.
            own.observe(body, each.happened_ms)
            found |= {run.key: run for run in own.newest}
    for run in found.values():
        is_ready = run.has_succeeded or not run.is_over or run.until_ms - run.started_ms >= READY_AFTER_MS
        yield replace(run, ending=run.ending or Ending.UNKNOWN, ready_ms=run.started_ms if is_ready else None)


def _best(copies: Sequence[_Copy]) -> JobRun:
    """Return a run by its newest copy. Its own node knows best why it has ended, but others may have seen it longer."""
    _, record = max(copies, key=lambda each: (each[1].is_over, each[1].until_ms, each[1].knowledge))
    _, explained = max(copies, key=lambda each: (each[1].knowledge[:2], each[0] == record.node))
    return JobRun(**asdict(replace(record, ending=explained.ending, detail=explained.detail)))


def _skew_ms(earlier: Sequence[_Copy], later: Sequence[_Copy]) -> int | None:
    """Return how far the clock of the later run is ahead of that of the earlier, by the nodes that have read both."""
    first, second = (
        {writer: copy.skew_ms for writer, copy in copies if copy.skew_ms is not None} | {copies[0][1].node: 0}
        for copies in (earlier, later)
    )
    found = sorted(first[node] - second[node] for node in first.keys() & second.keys())
    return found[(len(found) - 1) // 2] if found else None


def _with_gap(run: JobRun, copies: Sequence[_Copy], following: JobRun, next_copies: Sequence[_Copy]) -> JobRun:
    """Add the time until the `following` run. If a node has not said how its run ended, it was lost."""
    skew_ms = _skew_ms(copies, next_copies)
    next_ms = following.started_ms - (skew_ms if skew_ms is not None and abs(skew_ms) > SKEW_MS_MIN else 0)
    if skew_ms is not None and run.until_ms > next_ms + SKEW_MS_MIN:
        # Its host was frozen, and has ended the job only after the thaw. So the run counts as long as it was seen.
        seen_ms = max((copy.until_ms for _, copy in copies if copy.until_ms <= next_ms), default=run.started_ms)
        run = replace(run, until_ms=seen_ms, is_over=False, ending=Ending.HOST_LOST)
    gap_ms = max(0, next_ms - run.until_ms)
    start_ms = (following.ready_ms or following.started_ms) - following.started_ms
    down_ms = gap_ms + start_ms + (run.duration_ms if run.ready_ms is None else 0)
    if run.term == following.term and run.ending in _LAPSED:
        run = replace(run, ending=Ending.RESTART, lapsed_plan=_LAPSED[run.ending])
    ending = run.ending or Ending.HOST_LOST
    return replace(run, ending=ending, gap_ms=gap_ms, down_ms=down_ms, is_skew_unknown=skew_ms is None)


def _as_it_is_now(run: JobRun, statuses: Mapping[NodeId, Status | None] | None) -> JobRun:
    """Judge the last run, of which no end is known. It is running only if its node says so."""
    if statuses is None:
        return replace(run, ending="", is_running=True)
    status = statuses.get(run.node)
    if status is None or status.condition is None:
        leaders = {each.leader for each in statuses.values() if each}
        return replace(run, ending=Ending.HOST_LOST if leaders and run.node not in leaders else "")
    if status.condition.own_runs:
        return replace(run, is_running=True, detail="its health check fails" if is_service_down(status) else "")
    if status.condition.is_holder and status.script:  # A node of 0.22.
        return replace(run, ending="", is_running=True, until_ms=run.until_ms + status.script.ago_ms)
    return replace(run, ending=run.ending or Ending.HOST_LOST)


def _with_other_events(runs: list[JobRun], events: Sequence[Decoded]) -> list[JobRun]:
    """Add to the runs what is not in their records."""
    places: dict[NodeId, list[int]] = defaultdict(list)
    for at, run in enumerate(runs):
        places[run.node].append(at)

    def add(node: NodeId, until: tuple[Term, float], only: Ending | None = None, **fields: object) -> None:
        """Change the last run on a node before this term and number; with `only`, if it has so ended in that term."""
        count = bisect_left(places[node], until, key=lambda at: runs[at].key[:2])
        run = runs[at := places[node][count - 1]] if count else None
        if run is not None and (only is None or (run.ending, run.term) == (only, until[0])):
            runs[at] = replace(run, **fields)

    for event, body in events:
        match body:
            case HookEvent(reason=reason) if reason == ASSUMED:
                add(event.node, (body.term + 1, 0), assumed_stopped=True)
            case JobEvent(what=JobChange.ASSUMED_STOPPED, node=str(node)):
                add(node, (event.term, 0), assumed_stopped=True)
            case JobEvent(what=JobChange.STOPPED, reason=str(reason)):
                add(event.node, (event.term, inf), Ending.STOPPED, detail=reason)
            case HookEvent(check_output=str(line)) | TransferEvent(check_output=str(line)):
                term = body.term if isinstance(body, HookEvent) and body.event == "leader" else event.term
                add(event.node, (term, inf), Ending.CHECK_FAILED, output=line)
            case HookEvent(event="leader", state=HookState.FAILED, reason=str(reason)):
                add(event.node, (body.term, body.seq + 1), Ending.CANNOT_START, detail=reason)
            case HookEvent(event="leader") if body.output:
                add(event.node, (body.term, body.seq + 1), Ending.CRASH, output=body.output)
    for term, power_off in power_offs(events):
        add(power_off.target, (term, 0), power_off=power_off)
    return runs


def folded(runs: Iterable[JobRun]) -> Iterator[list[JobRun]]:
    """Yield each crash loop as one list, and each other run alone."""

    def loop(run: JobRun) -> tuple[str, ...]:
        is_plain = run.power_off is None and not run.assumed_stopped
        is_short_failure = run.ending in FAILURES and run.duration_ms < LOOP_RUN_MS
        return (run.ending, run.detail, run.release) if is_short_failure and is_plain else ()

    for kind, group in groupby(runs, key=loop):
        together = list(group)
        yield from [together] if kind and len(together) >= LOOP_RUNS else ([run] for run in together)


def outage_before_last(runs: Sequence[JobRun]) -> list[JobRun]:
    """Return the runs that make up the outage which the last run has ended: one that served, and those that failed."""
    outage: list[JobRun] = []
    for row in reversed(list(folded(runs[:-1]))):
        outage += reversed(row)
        if len(row) == 1 and row[0].ready_ms is not None:
            break
    return outage[::-1]


def last_move(runs: Sequence[JobRun]) -> JobRun | None:
    """Return the last run before the job came to the node of its newest run; None if it has never moved."""
    return next((run for run in reversed(runs) if run.node != runs[-1].node), None)
