"""Reads from the statuses of the nodes whether the leader script is ready, by `zraft.wire.readiness`."""

from collections.abc import Iterable

from zraft.wire.readiness import START_WITHIN_MS, Evidence, Readiness, RunSummary, readiness_of
from zraft.wire.requests import Status
from zraft.wire.scriptlease import ScriptRun

_CANNOT_RUN = ("cannot be run", "exit code 126", "exit code 127")
"""The values of `ScriptRun.ending` that mean "cannot be run" on nodes up to 0.10, which lack `ScriptRun.is_broken`."""


def run_state(status: Status) -> tuple[str, str]:
    """Return the `Readiness` of a node's newest run, and why that run is not ready. Both are empty if it is over."""
    run, own = status.script, status.condition
    if run is not None and run.readiness is not None:
        return run.readiness, run.why_not_ready
    if run is not None and run.state == "failed":
        return Readiness.FAILED, run.ending
    if run is None or run.state == "ended" or not (own.is_holder if own else run.term >= status.term):
        return "", ""
    return readiness_of(
        Evidence(
            run.ago_ms,
            has_succeeded=run.state == "done",
            failure=f"its health check fails: {own.check_failure}" if own and is_service_down(status) else "",
            awaits_check=bool(own and own.is_unproven),
            lacks_address=not all(each.is_here for each in status.floating_ips or ()),
        )
    )


def is_service_down(status: Status) -> bool:
    """Return whether a node has the leader script, and its health check fails after the start."""
    own, run = status.condition, status.script
    if own is None or not own.is_holder or not own.check_failure:
        return False
    return not own.is_starting if run is None or run.readiness is None else run.readiness == Readiness.FAILED


def is_overdue(leader: Status, others: Iterable[Status] = ()) -> bool:
    """Return whether the time of an ordinary start is up. `others` remember what a restarted leader does not."""
    if leader.outage is None:  # An older node does not tell how long its check may take.
        has_started = leader.script is not None and leader.script.term >= leader.term
        return not has_started and leader.role_s >= START_WITHIN_MS / 1_000
    return any(each.outage and each.outage.lasted_ms >= leader.outage.allowed_ms for each in (leader, *others))


def overdue_start(leader: Status, others: Iterable[Status]) -> tuple[str, str] | None:
    """Return what the user's script does, and why, if it lacks a ready run for longer than an ordinary start."""
    has_started = leader.script is not None and leader.script.term >= leader.term
    state, why = run_state(leader) if has_started else ("", "")
    if not leader.has_script or state == Readiness.READY or not is_overdue(leader, others):
        return None
    if state:
        return f"the leader script is not ready on {leader.node}", why
    if leader.office is not None and leader.office.unbounded and leader.office.node != leader.node:
        return (
            f"the leader script may still run on {leader.office.node}",
            f"the leader waits for {leader.office.waits_for}",
        )
    return "the leader script runs nowhere", f"it waits for {leader.office and leader.office.waits_for or 'its start'}"


def run_doubt(status: Status) -> tuple[str, bool]:
    """Return why monitor and page cannot say that a node's run works, and whether that is bad; empty if they can."""
    run = status.script
    if run is None or run.readiness not in (Readiness.STARTING, Readiness.READY):
        return "", False
    if newest_summary([status]).crashes.is_loop:
        return "is in a crash loop", True
    if run.readiness == Readiness.STARTING:
        return (f"is not ready: {run.why_not_ready}", True) if is_overdue(status) else ("is starting", False)
    return "has lost its processes" * run.has_lost_processes, run.has_lost_processes


def newest_summary(statuses: Iterable[Status | None]) -> RunSummary:
    """Return the newest run in the cluster that any of these nodes knows of."""
    known = [each.condition.runs for each in statuses if each and each.condition and each.condition.runs]
    return max(known, key=lambda each: each.version, default=RunSummary())


def is_broken(run: ScriptRun) -> bool:
    """Return whether an older node cannot run the leader script, and so does not try again until its restart."""
    return run.state == "failed" and (run.ending.startswith(_CANNOT_RUN) if run.is_broken is None else run.is_broken)
