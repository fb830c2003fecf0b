"""The runs of the job, and why each has ended, from the recorded events.

A node records when its leader hook starts and ends. If the node itself ended the run, the reason is that for which its
leadership ended. If the events of a node are missing, the others still know when it led. That *period* then stands for
its run, without the times in which the job was stopped. `job_runs` lists the steps.

The end of a leadership explains the end of a run only if both came together. In a pause, a run outlasts the leadership.

A *planned stop* tells the job to finish within its stop grace, as for a drain. A *cleanup* is a run of the follower
hook or the stop hook after the job. A `Decoded` is a pair of an event and its decoded *body*.

The private functions share these parameters:

* `script` is the recorded run of the leader hook, and `following` the run after it.
* `led` is the leadership in whose term that run began, with the reason for its end; None if it is unknown.
* `aftermath` has the node's events from the start of the run to its cleanup.
* `is_repeated` says that the next run began in the same term, and so on the same node.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import zip_longest
from math import inf
from typing import NamedTuple, TypeGuard

from zraft.admin.job.power_offs import PowerOff, PowerOffResult
from zraft.client.history import HookRun, hook_runs
from zraft.client.observe.endings import Ending
from zraft.client.observe.event_log import Records, completed, merged, read_past
from zraft.client.observe.leader_periods import PERIOD_KINDS, SLACK_MS, STOPPING_MS, JudgedPeriod, judged_periods
from zraft.client.transport.status import refreshed
from zraft.client.transport.topology import Topology
from zraft.config import Config
from zraft.job.state.finishing import cause_text, end_remark
from zraft.raft.types import NodeId, Role, Term
from zraft.text import one_line
from zraft.wire.event_reading import Decoded, decoded
from zraft.wire.event_types import (
    ASSUMED,
    CandidacyEvent,
    HookEvent,
    HookState,
    JobChange,
    JobEvent,
    LogEvent,
    ProcessEvent,
    RoleEvent,
    TransferEvent,
)
from zraft.wire.events import Event
from zraft.wire.job_stop import StopView
from zraft.wire.script_exit import ExitReason, Result, ScriptExit
from zraft.wire.script_lease import StopCause

__all__ = ["Ending", "JobHistory", "JobRun", "job_runs", "last_move", "read_job_runs", "why_ended"]

INTERIM_MS = 2_000
"""A leader that is not meant to run the job passes leadership on within this time."""
_KINDS = (*PERIOD_KINDS, "log")
"""An event file has a `log` event only in place of events that could not be written."""
_ABRUPT = (Ending.HOST_LOST, Ending.NODE_DIED)
"""After these endings, a node may never record the end of its run."""
_LOST_CONTACT = (Ending.HOST_LOST, Ending.CUT_OFF)
_OUTLASTED = (Ending.CUT_OFF, Ending.TRANSFER, Ending.DRAIN, Ending.FAILBACK, Ending.UNFIT, Ending.CHECK_FAILED)
"""The endings of a leadership that leave its job running during a pause."""
_BY_REASON = {
    "node_died": Ending.NODE_DIED,
    "guard_died": Ending.GUARD_DIED,
    "keeper_died": Ending.GUARD_DIED,
    "stop": Ending.SHUTDOWN,
}
"""The ending of a run, by the reason in its `hook` event."""
_BY_PLAN: dict[str, Ending] = {
    StopCause.RESTART: Ending.RESTART,
    StopCause.STOP: Ending.STOPPED,
    StopCause.TRANSFER: Ending.TRANSFER,
    StopCause.DRAIN: Ending.DRAIN,
    StopCause.FAILBACK: Ending.FAILBACK,
    StopCause.SHUTDOWN: Ending.SHUTDOWN,
    StopCause.CHANGE: Ending.CHANGED,
}
"""The ending of a run, by the cause of its planned stop."""
_WORDS = {
    Ending.CRASH: "crashed",
    Ending.CANNOT_START: "could not start",
    Ending.CHECK_FAILED: "health check failed",
    Ending.HOST_LOST: "host lost: {node} stopped answering",
    Ending.NODE_DIED: "node {node} died or was killed",
    Ending.GUARD_DIED: "its guard process died",
    Ending.CUT_OFF: "{node} was cut off from the majority",
    Ending.UNFIT: "{node} became unfit",
    Ending.TRANSFER: "transferred",
    Ending.DRAIN: "{node} was drained",
    Ending.FAILBACK: "failback",
    Ending.REMOVED: "{node} was removed",
    Ending.RESTART: "restarted by command",
    Ending.CHANGED: "job changed by command",
    Ending.STOPPED: "stopped by command",
    Ending.RESUMED: "moved when hooks were resumed",
    Ending.RECYCLED: "exited with 0, to start again",
    Ending.SHUTDOWN: "node {node} was stopped",
    Ending.UNKNOWN: "cause unknown",
}


class JobRun(NamedTuple):
    """One run of the job. Times are in milliseconds since 1970, by the clocks of the nodes."""

    node: NodeId
    term: Term
    started_ms: int
    ended_ms: int | None = None
    """None while the run lasts. If the leader hook starts a service and exits, the run lasts as long as the service."""
    ending: Ending | None = None
    detail: str = ""
    """More on the ending, such as ``exit code 3``. It has no output of a hook or check."""
    output: str = ""
    """The last line of the job that has crashed, or of the check that has failed."""
    gap_ms: int | None = None
    """The time until the next run started; None if none has."""
    is_recorded: bool = True
    """Whether the node has recorded the run. If its events are missing, the times are those of its leadership."""
    is_end_estimated: bool = False
    """Whether `ended_ms` is only when the end was noticed."""
    has_succeeded: bool = False
    """Whether the leader hook has exited with 0, after starting a service."""
    lapsed_plan: str = ""
    """The `StopCause` of a planned stop that ended this run but was called off, so that the job restarted in place."""
    cut_short: bool = False
    """Whether a fault shortened its planned stop."""
    grace_expired: bool = False
    """Whether the job was killed at the end of its stop grace."""
    power_off: PowerOff | None = None
    """How the power-off of its host has ended; None if no leader has tried one."""
    needed_sigkill: bool = False
    """Whether zraft had to end one of its processes with SIGKILL."""
    assumed_stopped: bool = False
    """Whether an operator has ended the wait for its stop."""

    @property
    def is_estimated(self) -> bool:
        """Whether the start or the end is not known exactly."""
        return self.is_end_estimated or not self.is_recorded

    def duration_ms(self, now_ms: int) -> int:
        """Return how long the run has lasted."""
        return max(0, (now_ms if self.ended_ms is None else self.ended_ms) - self.started_ms)


class JobHistory(NamedTuple):
    """What `read_job_runs` has found."""

    runs: list[JobRun]
    notes: list[str]
    """A line about each node whose events are missing."""
    has_answer: bool
    """Whether any node has answered."""
    holes: Sequence[str] = ()
    """A line about each node that could not write some of its events, or whose events are gone."""


class _Stop(NamedTuple):
    """A time in which the job was stopped; `to_ms` is None while it is."""

    from_ms: int
    to_ms: int | None
    reason: str


def read_job_runs(
    config: Config,
    *,
    timeout_s: float = 2.0,
    records: Records | None = None,
    has_job: bool = False,
    stop: StopView | None = None,
) -> JobHistory:
    """Ask all nodes of `config` for their events, which needs no leader; raise `AccessDenied` if the key may not.

    A node that is down costs `event_log.CONNECT_S`, and `records` may stand in for it. See also `job_runs`.
    """
    topology = Topology.of(refreshed(config))
    nodes = topology.endpoints
    past = read_past(topology.cluster_id, nodes, kinds=_KINDS, timeout_s=timeout_s, keyring=topology.keyring)
    if records is not None:
        past = completed(past, records, nodes, _KINDS, 0)
    events = merged(past.streams)
    runs = job_runs((event for event in events if event.kind != "log"), has_job=has_job, stop=stop)
    holes = [*_about_holes(events), *_about_lost_records(events, past.silent)]
    return JobHistory(runs, past.notes(), len(past.unanswered) < len(nodes), holes)


def _about_lost_records(events: Iterable[Event], silent: Collection[NodeId]) -> list[str]:
    """Return a line about each node that has led, but has no record of its election; not for the `silent` ones."""
    known = list(decoded(events))
    elected = {(event.node, body.term) for event, body in known if _is_election(body)}
    periods = [each.period for each in judged_periods([], known) if not _is_interim(each)]
    nodes = dict.fromkeys(each.node for each in periods if (each.node, each.term) not in elected)
    return [
        f"runs may be missing: events of {node} from its time as leader are gone"
        for node in nodes
        if node not in silent
    ]


def _is_election(body: object) -> TypeGuard[CandidacyEvent | RoleEvent]:
    """Return whether an event says that its own node became the leader."""
    has_won = isinstance(body, CandidacyEvent) and body.outcome == "won"
    return has_won or (isinstance(body, RoleEvent) and body.role == Role.LEADER)


def _about_holes(events: Iterable[Event]) -> list[str]:
    """Return a line about each node that could not write some of its events."""
    holes: dict[NodeId, list[LogEvent]] = defaultdict(list)
    for event, body in decoded(each for each in events if each.kind == "log"):
        if isinstance(body, LogEvent):
            holes[event.node].append(body)
    notes = []
    for node, found in holes.items():
        more = f" ({len(found) - 1} more: zraft events)" if len(found) > 1 else ""
        notes.append(one_line(f"runs may be missing: on {node}, {found[-1].message}{more}"))
    return notes


def job_runs(events: Iterable[Event], *, has_job: bool = False, stop: StopView | None = None) -> list[JobRun]:
    """Return the runs of the job, oldest first. The events of each node must be in their order.

    `has_job` says that there is a job even if no event shows a run, as when its first host has just been lost.
    `stop` is the stop in effect now, if any. Only the leader records a stop, so its event may be missing.
    """
    # First, each recorded run of the leader hook becomes a run of the job, with the reason for its end.
    known = list(decoded(events))
    periods = {each.period.term: each for each in judged_periods([], known)}
    of_job = [event for event, body in known if _is_of_job(body)]
    scripts = sorted(hook_runs(of_job), key=lambda script: (script.term, script.seq))
    aftermath = _aftermath(known)
    runs = [
        _run(script, following, periods.get(script.term), aftermath[script.term, script.seq])
        for script, following in zip_longest(scripts, scripts[1:])
    ]
    # Then add details: the reason that an operator gave for a stop, and whether a planned stop went wrong.
    changes = [(event, body) for event, body in known if isinstance(body, JobEvent)]
    reasons = {event.term: body.reason or "" for event, body in changes if body.what == JobChange.STOPPED}
    for at, run in enumerate(runs):
        if run.ending is Ending.STOPPED:
            runs[at] = run._replace(detail=reasons.get(run.term, ""))
    runs = [_with_end_remark(run, script) for run, script in zip(runs, scripts, strict=True)]
    # Last, estimate the runs of leaders whose own events are missing.
    if runs or has_job:
        stops = list(_stops(known, stop))
        unheard = [each for each in _unheard(periods.values(), known, runs) if not _is_interim(each)]
        # Until when each recorded run is known to have lasted, by its term.
        lasted = {
            script.term: _lasted_until(run, aftermath[script.term, script.seq])
            for run, script in zip(runs, scripts, strict=True)
        }
        for led in unheard:
            earlier_ms = max((ms for term, ms in lasted.items() if term < led.period.term), default=0)
            if earlier_ms < (led.period.to_ms or inf):  # Otherwise, another node had the job all that time.
                runs += _outside(_unrecorded(led, earlier_ms), stops)
    runs.sort(key=lambda run: run.term)  # Terms are in order even if the clocks of the hosts differ.
    runs = _with_assumed_stops(_with_power_offs(_with_pauses(runs, known), known), known)
    return [_with_gap(run, following) for run, following in zip_longest(runs, runs[1:])]


def last_move(runs: Sequence[JobRun]) -> JobRun | None:
    """Return the last run before the job came to the node of its newest run; None if it has never moved."""
    return next((run for run in reversed(runs) if run.node != runs[-1].node), None)


def why_ended(run: JobRun, *, with_output: bool) -> str:
    """Return why a run has ended, such as ``crashed (exit code 3): no database``; empty while it lasts."""
    if run.ending is None:
        return ""
    text = _WORDS[run.ending].format(node=run.node)
    if run.lapsed_plan:
        text = f"restarted, since {cause_text(run.lapsed_plan)} was called off"
    if run.detail:
        text += f" ({run.detail})"
    if with_output and run.output:
        text += f": {run.output}"
    return one_line(text)


def _is_of_job(body: object) -> bool:
    """Return whether an event is about a run of the user's leader hook."""
    if not isinstance(body, HookEvent):
        return False
    return body.event == "leader" and not body.is_bundled and body.state != HookState.SKIPPED


def _fails_to_start(body: object, script: HookRun) -> bool:
    return isinstance(body, HookEvent) and body.state == HookState.FAILED and body.seq == script.seq


def _is_cleanup(body: object) -> bool:
    return isinstance(body, HookEvent) and body.event in ("follower", "stop") and body.state == HookState.STARTED


def _aftermath(events: Iterable[Decoded]) -> dict[tuple[Term, int], list[Decoded]]:
    """Return, by term and number of each run, its node's events up to the cleanup, the next run or a new process."""
    found: dict[tuple[Term, int], list[Decoded]] = defaultdict(list)
    current: dict[tuple[NodeId, str], list[Decoded]] = {}  # For each process of a node: the list in `found` that grows.
    for each in events:
        event, body = each
        process = (event.node, event.boot_id)
        match body:
            case HookEvent(state=HookState.STARTED) if _is_of_job(body):
                current[process] = found[body.term, body.seq]
            case HookEvent() if _is_cleanup(body):
                current.pop(process, []).append(each)  # The cleanup is the last event of the list.
            case _ if process in current:
                current[process].append(each)
    return found


def _run(  # noqa: PLR0911 - a return for each kind of end
    script: HookRun, following: HookRun | None, led: JudgedPeriod | None, aftermath: Sequence[Decoded]
) -> JobRun:
    """Return the run of the job that a run of the leader hook stands for, and why it has ended."""
    run = JobRun(script.node, script.term, script.started or script.ended or 0, script.ended)
    is_repeated = following is not None and following.term == script.term
    if script.started is None or any(_is_of_job(body) and _fails_to_start(body, script) for _, body in aftermath):
        return run._replace(ending=Ending.CANNOT_START, detail=script.reason or "")
    if script.ended is None:
        return _without_end(run, led, aftermath)
    if script.reason in _BY_REASON:
        return run._replace(ending=_BY_REASON[script.reason])
    end = ScriptExit(script.reason or ExitReason.EXIT, script.exit_code, script.signal)
    if end.result is Result.FAILED:
        return run._replace(ending=Ending.CRASH, detail=end.describe(), output=script.output)
    if end.reason == ExitReason.FAULT:
        return _ended_by(run, Ending.UNFIT, led)
    if script.planned_stop in _BY_PLAN and not script.cut_short:
        return _after_finish(run, script.planned_stop, led, is_repeated=is_repeated)
    if end.result is Result.SUCCEEDED:
        return _after_success(run, led, aftermath, is_repeated=is_repeated)
    # What remains is a run that the node has ended. A deadline ends it if the script lease could not be renewed.
    default = Ending.CUT_OFF if end.reason == ExitReason.DEADLINE else Ending.UNKNOWN
    if is_repeated:
        return run._replace(ending=Ending.RESTART)
    return _given_up(run, led, aftermath, default)


def _after_finish(run: JobRun, plan: str, led: JudgedPeriod | None, *, is_repeated: bool) -> JobRun:
    """Judge a run that ended for a planned stop. Its node may have led on, and lost leadership for another reason."""
    if is_repeated and plan != StopCause.RESTART:
        return run._replace(ending=Ending.RESTART, lapsed_plan=plan)
    return _ended_by(run, _BY_PLAN[plan], led)


def _ended_by(run: JobRun, ending: Ending, led: JudgedPeriod | None) -> JobRun:
    """Set the ending of a run, with the leadership's details if that has ended for the same reason."""
    detail = _detail(led) if led is not None and led.ending is ending else ""
    return run._replace(ending=ending, detail=detail)


def _with_end_remark(run: JobRun, script: HookRun) -> JobRun:
    """Add to a run whether its planned stop was cut short, or it had to be killed."""
    remark = end_remark(
        cut_short=script.cut_short, grace_expired=script.grace_expired, needed_sigkill=script.needed_sigkill
    )
    detail = "; ".join(part for part in (run.detail, remark) if part)
    return run._replace(
        detail=detail,
        cut_short=script.cut_short,
        grace_expired=script.grace_expired,
        needed_sigkill=script.needed_sigkill,
    )


def _without_end(run: JobRun, led: JudgedPeriod | None, aftermath: Sequence[Decoded]) -> JobRun:
    """Judge a run whose end no node has recorded. It may outlast a leadership, as in a pause."""
    is_back = any(event.term > run.term for event, _ in aftermath)
    if led is None or led.ending not in _ABRUPT or is_back:
        return run
    return run._replace(ended_ms=led.period.to_ms, ending=led.ending, is_end_estimated=True)


def _after_success(run: JobRun, led: JudgedPeriod | None, aftermath: Sequence[Decoded], *, is_repeated: bool) -> JobRun:
    """Judge a leader hook that has exited with 0."""
    reports = (body for _, body in aftermath if isinstance(body, HookEvent))
    # True or False if the job was a service that ran in the foreground; None if it was not.
    # Old data: event files up to 0.16 have None for a service too.
    restarts = next((each.starts_again for each in reports if each.starts_again is not None), None)
    if restarts or (restarts is None and is_repeated):
        return run._replace(ending=Ending.RECYCLED)
    if restarts is False or (led is not None and led.ending is Ending.CRASH):
        return run._replace(ending=Ending.CRASH, detail="exit code 0")
    # The hook has started a service and exited. So the run lasts until the cleanup, or else as long as the leadership.
    run = run._replace(ended_ms=None, has_succeeded=True)
    if aftermath and _is_cleanup(aftermath[-1].body):
        run = run._replace(ended_ms=aftermath[-1].happened_ms)
    elif led is not None:
        run = run._replace(ended_ms=led.period.to_ms, is_end_estimated=led.ending in _ABRUPT)
    if run.ended_ms is None:
        return run
    return _given_up(run, led, aftermath, Ending.UNKNOWN)


def _given_up(run: JobRun, led: JudgedPeriod | None, aftermath: Sequence[Decoded], default: Ending) -> JobRun:
    """Say why the node has ended a run that had not failed by itself."""
    reports = (body for _, body in aftermath if isinstance(body, HookEvent | TransferEvent))
    check = next((each for each in reports if each.check_failure), None)
    # If the leadership outlasted the run, its end cannot explain that of the run, but a failed health check can.
    has_led_on = led is None or (led.period.to_ms or inf) > (run.ended_ms or 0) + SLACK_MS
    if check is not None and (has_led_on or (led is not None and led.ending is Ending.CHECK_FAILED)):
        return run._replace(ending=Ending.CHECK_FAILED, detail=check.check_failure, output=check.check_output or "")
    if led is None or led.ending is None or _has_ended_later(led, run):
        return run._replace(ending=default)
    return run._replace(ending=led.ending, detail=_detail(led))


def _has_ended_later(led: JudgedPeriod, run: JobRun) -> bool:
    """Return whether a leadership has ended too long after a run to explain it. A planned end may await a cleanup."""
    limit_ms = SLACK_MS if led.ending in (*_ABRUPT, Ending.CUT_OFF) else STOPPING_MS
    return (led.period.to_ms or 0) > (run.ended_ms or inf) + limit_ms


def _lasted_until(run: JobRun, aftermath: Sequence[Decoded]) -> int:
    """Return until when a recorded run has lasted for certain. Without an end, that is its node's last event."""
    if run.ended_ms is None:
        return aftermath[-1].happened_ms if aftermath else 0
    return 0 if run.is_end_estimated else run.ended_ms


def _detail(led: JudgedPeriod) -> str:
    """Return what the reason for a leadership's end adds to the `Ending`, such as an exit code; empty if nothing."""
    if led.ending is Ending.CRASH:
        return led.transfer.failure
    return led.period.why if led.ending in (Ending.UNFIT, Ending.FAILBACK) else ""


def _unheard(periods: Iterable[JudgedPeriod], events: Iterable[Decoded], runs: Sequence[JobRun]) -> list[JudgedPeriod]:
    """Return the periods whose leader's events are missing: it is silent, or was replaced under the same name.

    In the second case, periods before the first of `runs` are left out, since there may have been no job yet.
    """
    # The terms from which each node has events of its own. A `ProcessEvent` comes from the supervisor.
    heard = {(event.node, event.term) for event, body in events if not isinstance(body, ProcessEvent)}
    heard.update((run.node, run.term) for run in runs)
    nodes = {node for node, _ in heard}
    first_term = min((run.term for run in runs), default=inf)
    missing = [each for each in periods if (each.period.node, each.period.term) not in heard]
    return [each for each in missing if each.period.node not in nodes or each.period.term > first_term]


def _is_interim(led: JudgedPeriod) -> bool:
    """Return whether a node has led only for a moment, to pass leadership on, and so has not run the job."""
    is_short = (led.period.to_ms or inf) - led.period.from_ms < INTERIM_MS
    return is_short and led.ending in (Ending.FAILBACK, Ending.UNFIT, Ending.DRAIN)


def _unrecorded(led: JudgedPeriod, earliest_ms: int) -> JobRun:
    """Return a leadership, from `earliest_ms` on, as an estimated run, for a node whose events are missing."""
    period = led.period
    run = JobRun(period.node, period.term, max(period.from_ms, earliest_ms), period.to_ms, led.ending, _detail(led))
    return run._replace(is_recorded=False, is_end_estimated=period.to_ms is not None)


def _stops(events: Iterable[Decoded], standing: StopView | None) -> Iterator[_Stop]:
    """Yield the stops that are known from beginning to end, oldest first.

    `standing` is the stop that is in effect now. The event that ends a stop names its beginning.
    Old data: in event files up to 0.17 it does not, so the event before is used.
    """
    changes = [(event, body) for event, body in events if isinstance(body, JobEvent)]
    begun: _Stop | None = None
    for event, change in sorted(changes, key=lambda each: each[0].term):
        if change.stopped_ms is not None:
            yield _Stop(change.stopped_ms, event.wall_ms, change.stop_reason or "")
        elif change.what == JobChange.STARTED and begun is not None:
            yield begun._replace(to_ms=event.wall_ms)
        begun = _Stop(event.wall_ms, None, change.reason or "") if change.what == JobChange.STOPPED else None
    if standing is not None:
        yield _Stop(standing.at_ms, None, standing.reason)


def _outside(run: JobRun, stops: Iterable[_Stop]) -> Iterator[JobRun]:
    """Yield the parts of an estimated run that lie in no stop.

    A stop ends a term. Since clocks differ by up to `SLACK_MS`, a stop that begins just after an unexplained end counts
    as its cause, and a part that is shorter than that is dropped.
    """
    end_ms = run.ended_ms or inf
    latest_ms = end_ms + SLACK_MS if run.ending is Ending.UNKNOWN else end_ms
    for stop in stops:
        if stop.from_ms > latest_ms or (stop.to_ms or inf) <= run.started_ms:
            continue
        if stop.from_ms - run.started_ms > SLACK_MS:
            yield run._replace(ended_ms=stop.from_ms, ending=Ending.STOPPED, detail=stop.reason, is_end_estimated=True)
        if stop.to_ms is None or end_ms - stop.to_ms <= SLACK_MS:
            return
        run = run._replace(started_ms=stop.to_ms)
    yield run


def _with_pauses(runs: Sequence[JobRun], events: Iterable[Decoded]) -> list[JobRun]:
    """Correct the runs that have outlasted their leadership in a pause, as the start of the next run reports."""
    found = list(runs)
    starts = {body.term: body for _, body in events if isinstance(body, HookEvent) and body.paused_term}
    for start in starts.values():
        # The leaders in between have not run the job.
        found = [run for run in found if run.is_recorded or not start.paused_term < run.term < start.term]
        if paused := [at for at, run in enumerate(found) if run.term == start.paused_term]:
            found[paused[-1]] = _after_pause(found[paused[-1]], has_answered=start.holder_answered)
    return found


def _after_pause(run: JobRun, *, has_answered: bool) -> JobRun:
    """Take back what the end of a leadership in a pause has suggested. `has_answered` says that its node came back."""
    if not run.is_estimated:
        return run._replace(ending=Ending.RESUMED) if run.ending in _LOST_CONTACT else run
    is_false_loss = run.ending is Ending.HOST_LOST and has_answered and not run.is_recorded
    if is_false_loss or run.ending in _OUTLASTED:
        return run._replace(ended_ms=None, ending=None, detail="hooks were paused")
    return run


def _with_power_offs(runs: Sequence[JobRun], events: Sequence[Decoded]) -> list[JobRun]:
    """Return the runs, each with the last try to power its host off."""
    reports = [(event, body) for event, body in events if isinstance(body, HookEvent)]
    tries = hook_runs(event for event, body in reports if body.event == "power_off")
    # The hosts, each with a term, for which the job started although they were not known to be off.
    unconfirmed = {(body.not_powered_off, body.term) for _, body in reports if body.not_powered_off}
    found = list(runs)
    for each in sorted(tries, key=lambda each: (each.term, each.seq)):
        # The try belongs to the last run on its target before the term of the try.
        earlier = [at for at, run in enumerate(runs) if run.node == each.target and run.term < each.term]
        if not earlier:
            continue
        run = found[earlier[-1]]
        power_off = PowerOff.of(each)
        if (each.target, each.term) in unconfirmed:
            # The leader kills a try that still runs when it goes on, so an earlier try may have the failure.
            failure = power_off.failure or (run.power_off.failure if run.power_off else "")
            power_off = PowerOff(each.target, PowerOffResult.STARTED_WITHOUT, failure)
        found[earlier[-1]] = run._replace(power_off=power_off)
    return found


def _with_assumed_stops(runs: Sequence[JobRun], events: Iterable[Decoded]) -> list[JobRun]:
    """Mark the runs that an operator has declared stopped. The leader records that, and so does the node itself."""
    found = list(runs)
    for event, body in events:
        if isinstance(body, JobEvent) and body.what == JobChange.ASSUMED_STOPPED:
            node = body.node
            last_term = event.term - 1
        elif isinstance(body, HookEvent) and body.reason == ASSUMED:
            node = event.node
            last_term = body.term
        else:
            continue
        if earlier := [at for at, run in enumerate(runs) if run.node == node and run.term <= last_term]:
            found[earlier[-1]] = found[earlier[-1]]._replace(assumed_stopped=True)
    return found


def _with_gap(run: JobRun, following: JobRun | None) -> JobRun:
    """Add the time until the `following` run. If a run has no known end, the start of that one ends it."""
    if following is None:
        return run
    if run.ended_ms is not None:
        return run._replace(gap_ms=max(0, following.started_ms - run.ended_ms))
    return run._replace(ended_ms=following.started_ms, ending=Ending.UNKNOWN, is_end_estimated=True)
