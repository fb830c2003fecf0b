"""Waits until the job has a ready run, for ``member drain`` and ``cluster up --wait``.

Each function judges the nodes' statuses, which `job_state` summarizes. These terms recur:

* The *holder* is the node that has the script lease, and so may run the job.
* `job.facts` is what the nodes have reported, and `run.told` is one run as its node has reported it. In a status, that
  same report is called `script`.
* A job is *finishing* while it uses its stop grace.
* A *daemon* is a process that the leader hook has left running when it exited.
* `but` is a node whose runs do not count, because it is being drained.
"""

import time
from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple

from zraft.client.observe.finish_watch import GOES_ON, FinishWatch
from zraft.config import Config
from zraft.errors import ZraftError
from zraft.job.state.finishing import finishing_text
from zraft.job.state.job_state import Phase, job_state
from zraft.job.state.job_words import explain
from zraft.job.state.runs import Run, is_holder, newest_summary
from zraft.raft.types import NodeId
from zraft.system.clock import monotonic
from zraft.text import one_line
from zraft.wire.fitness import CHECK_TIMED_OUT, fault_of
from zraft.wire.readiness import Readiness
from zraft.wire.requests import Status
from zraft.wire.script_lease import RunState, ScriptRun
from zraft.wire.sides import leading

POLL_S = 0.1
TIMEOUT_S = 60
WATCH_S = 5.0
"""How long to watch a run without a health check for a crash.

Such a run counts as ready after a second. But a release with a missing import may take longer than that to fail.
"""
Statuses = Mapping[NodeId, Status | None]


class Awaited(NamedTuple):
    """The run that a command waits for."""

    readiness: Readiness | None
    """None while there is no such run."""
    text: str
    """The state of the wait, as a clause for a message."""
    node: NodeId = ""
    is_stopped: bool = False
    """Whether the job is stopped, so that no run will come."""
    is_blocked: bool = False
    """Whether the job waits for its last node after a failure."""


def default_timeout_s(config: Config, statuses: Statuses) -> float:
    """Return how long to wait for a job to end and start again. The nodes' grace period may differ from `config`."""
    graces_ms = [each.script.grace_ms for each in statuses.values() if each is not None and each.script is not None]
    return TIMEOUT_S + max([config.hooks.grace_ms, *graces_ms]) / 1_000


def awaited_run(statuses: Statuses, waited_ms: float, but: NodeId = "") -> Awaited:  # noqa: PLR0911 - one for each state
    """Return the first run that has failed during the wait, or else the run of a lease holder other than `but`."""
    job = job_state(statuses)
    if finishing := finishing_text(job.facts.finishing_run):
        return Awaited(None, finishing)
    if job.phase is Phase.STOPPED and (words := explain(job)):
        # Only a leader's report of the stop is certain, since the other nodes may have missed a later start.
        return Awaited(None, words.line, is_stopped=job.facts.leader is not None)
    if job.phase is Phase.NONE:  # There is no job, so it is enough that another node has the script lease.
        holders = [name for name, each in job.facts.nodes.known.items() if name != but and is_holder(each)]
        if holders:
            return Awaited(Readiness.READY, "", holders[0])
    for run in sorted(job.facts.runs.values(), key=lambda run: run.told.term):
        if run.node != but and _has_failed_within(run, waited_ms):
            return Awaited(Readiness.FAILED, _failure_text(run), run.node)
    if job.is_blocked and (words := explain(job)):
        return Awaited(None, words.line, is_blocked=True)
    if job.run is None or job.node == but or not job.run.is_current:
        waits = f": it waits for {job.facts.lease.waits_for}" if job.facts.lease.waits_for else ""
        return Awaited(None, f"the job has not started{waits}")
    return _progress(job.run, job.facts.nodes.known[job.run.node])


def _progress(run: Run, status: Status) -> Awaited:
    """Return how far the current run has come, given the status of its node."""
    if run.told.has_lost_processes:
        return _after_loss(run, status)
    if run.readiness is not Readiness.READY:
        text = f"the job is still starting on {run.node}: {run.why_not_ready}"
        return Awaited(Readiness.STARTING, text, run.node)
    if run.told.is_in_daemon_loop:
        return Awaited(Readiness.FAILED, f"the job is not ready on {run.node}: {run.why_not_ready}", run.node)
    return Awaited(Readiness.READY, f"the job is ready on {run.node}", run.node)


def loss_text(run: ScriptRun) -> str:
    """Return what has become of the processes of a run that `has_lost_processes`."""
    return f"its daemon crashed ({run.daemon_crash})" if run.daemon_crash else "all its processes are gone"


def _after_loss(run: Run, status: Status) -> Awaited:
    """Return the failure of a run whose daemon is gone, unless a health check may still pass."""
    loss = loss_text(run.told)
    if status.outage is not None and status.outage.has_check:
        text = f"the job is not ready on {run.node}: {loss}, and its health check has not passed since"
        return Awaited(Readiness.STARTING, text, run.node)
    return Awaited(Readiness.FAILED, f"the job failed on {run.node}: {loss}", run.node)


def _has_failed_within(run: Run, waited_ms: float) -> bool:
    """Return whether a run has failed, and is either the current one or has ended within the last `waited_ms`.

    A run that has exited in order to be started again does not count. Nor does one of zraft's bundled example hooks.
    """
    is_news = run.is_current or run.told.ago_ms <= waited_ms
    return run.readiness is Readiness.FAILED and is_news and not run.asks_again and not run.told.is_bundled


def _failure_text(run: Run) -> str:
    last_line = f"; the job's last line: {one_line(run.told.output)}" if run.told.output else ""
    advice = f" ({run.told.advice})" if run.told.advice else ""
    may_start_slowly = run.state is not RunState.FAILED and CHECK_TIMED_OUT not in run.why_not_ready
    hint = " (a slow service needs a --start-period)" if may_start_slowly else advice
    if run.told.is_in_daemon_loop:
        hint = " (its runs keep leaving processes, which zraft ends: run the program in the foreground)"
    return f"the job failed on {run.node}: {run.why_not_ready}{hint}{last_line}"


def await_run(ask: Callable[[], Statuses], began: float, until: float, but: NodeId = "") -> tuple[Awaited, Statuses]:
    """Poll until a run has failed, or a run is ready and the node `but` has cleaned up, or the deadline passes.

    `ask` returns the statuses. `began` and the deadline `until` are on the `monotonic` clock.
    """
    while True:
        statuses = ask()
        run = awaited_run(statuses, (monotonic() - began) * 1_000, but)
        has_moved = run.readiness == Readiness.READY and not is_involved(statuses.get(but))
        # In a crash loop, each run is ready for a moment. So a drain goes on waiting then.
        drains_in_crash_loop = but and newest_summary(statuses.values()).crashes.is_loop
        is_done = has_moved and not drains_in_crash_loop
        if is_done or run.is_stopped or run.readiness == Readiness.FAILED or monotonic() >= until:
            return run, statuses
        time.sleep(POLL_S)  # Readiness is part of the status, and no event tells of it.


def await_daemon(ask: Callable[[], Statuses], began: float, until: float) -> Awaited:
    """Do as `await_run`. If the leader hook has left a daemon that no check watches, also watch that for `WATCH_S`."""
    while True:
        run, statuses = await_run(ask, began, until)
        own = statuses.get(run.node)
        if run.readiness is not Readiness.READY or own is None or not _has_young_daemon(own) or monotonic() >= until:
            return run
        time.sleep(POLL_S)  # No event tells that a daemon has lasted.


def _has_young_daemon(status: Status) -> bool:
    """Return whether the node's run has a daemon, no health check, and is younger than `WATCH_S`."""
    has_check = status.outage is not None and status.outage.has_check
    run = status.script
    return run is not None and run.has_daemon and not has_check and run.ago_ms < WATCH_S * 1_000


def await_drain(
    ask: Callable[[], Statuses], began: float, until: float, node: NodeId, note: Callable[[str], object]
) -> None:
    """Wait until the job has left a drained node; raise `ZraftError` if the drain has not worked."""
    watch = FinishWatch(note)  # Reports the progress of a job that is finishing.

    def look() -> Statuses:
        statuses = ask()
        watch.take(statuses, monotonic())
        if watch.obstacle:
            raise ZraftError(f"{node} is drained, but {watch.obstacle}")
        own = statuses.get(node)
        if watch.has_begun and own is not None and own.leader == node and node not in own.drained:
            raise ZraftError(f"another command has undrained {node}, so the job stays there. Run: zraft job status")
        return statuses

    run, statuses = await_run(look, began, until, node)
    if watch.finishing:
        raise ZraftError(f"{node} is drained, but {watch.sentence}. {GOES_ON}")
    for line in drain_notes(node, run, statuses):
        note(line)


def is_standby(node: NodeId, statuses: Statuses) -> bool:
    """Return whether `node` neither leads nor is drained, so that draining it needs no wait.

    A repeated drain does wait, because the first one may have failed.
    """
    leader = leading({name: each for name, each in statuses.items() if each is not None})
    return leader is not None and node not in (leader.node, *leader.drained)


def is_involved(status: Status | None) -> bool:
    """Return whether a node holds the script lease, or still cleans up."""
    return status is not None and (status.is_cleaning or bool(status.condition and status.condition.is_holder))


def drain_notes(node: NodeId, run: Awaited, statuses: Statuses) -> Iterator[str]:
    """Yield what the operator should know after the wait of a drain; raise `ZraftError` if the drain has not worked."""
    if run.is_stopped:
        return
    own = statuses.get(node)
    holder = statuses.get(run.node)
    if run.readiness == Readiness.FAILED:
        raise ZraftError(f"{node} is drained, but {run.text}; to let {node} run it again: zraft member undrain {node}")
    if run.is_blocked:
        raise ZraftError(f"{node} is drained, but {run.text}")
    if not run.readiness or is_involved(own):
        raise ZraftError(f"{node} is drained, but the job has not moved yet; see zraft status")
    if run.readiness == Readiness.STARTING:
        yield f"{run.text}; see zraft status before you stop {node}"
    if newest_summary(statuses.values()).crashes.is_loop:
        yield "the job is in a crash loop, which this run has not outlasted yet: zraft status"
    if holder and holder.condition and (fault := fault_of(holder.condition)):
        yield f"{run.node} has taken over as the last resort: {fault}"
    if own and own.condition and own.condition.follower_failure:
        yield f"the follower hook failed on {node}, so the service may still run there: zraft hooks history"
