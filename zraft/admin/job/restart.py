"""The work of ``zraft job restart``: asks the leader, waits for a ready run, and then tells the standbys.

The leader restarts the job in one of two ways, and its answer says which:

* A job that runs in the foreground restarts in place. The answer is the lowest number (`seq`) that the new run can
  have.
* A *pair* is a service that the leader hook starts and the follower hook stops. The leader ends its term for that, so
  the job may move. The answer is a `PairRestart`.

The *standbys* are all other nodes, and are told to read their `env_file` again. In a status, `script` is the node's
last run of the leader hook. A job is *finishing* while it uses its stop grace.
"""

import time
from collections.abc import Callable, Iterator
from functools import partial
from math import inf

from zraft.admin.job.pair_restart import PairWait
from zraft.admin.job.polling import poll
from zraft.admin.job.reread import reread_on
from zraft.admin.job.start import default_watch_s
from zraft.admin.observe import drift
from zraft.admin.observe.leader import find_leader
from zraft.client.observe.finish_watch import GOES_ON, FinishWatch
from zraft.client.observe.ready_wait import POLL_S, Statuses, awaited_run, default_timeout_s, loss_text
from zraft.client.transport.leader_request import read_result
from zraft.client.transport.status import ask_all, ask_nodes, ask_statuses, refuse_old_leader
from zraft.config import Config
from zraft.errors import AccessDenied, InvalidRequest, OutcomeUnknown, Unavailable, ZraftError
from zraft.job.state.runs import newest_summary
from zraft.system.clock import monotonic
from zraft.text import one_line
from zraft.wire.readiness import Readiness
from zraft.wire.requests import HooksRestart, Outcome, Status
from zraft.wire.script_lease import PairRestart, StopCause

_ANSWER_S = 5.0


def restart_script(
    config: Config, timeout_s: float | None, note: Callable[[str], None], watch_s: float | None = None
) -> Status:
    """Restart the job; return the status of its node once the new run is ready, and has been watched.

    `watch_s` is how long the new run must last: by default 5 s without a health check, and else 0.

    Raises `InvalidRequest` if nothing was restarted. Raises `ZraftError` if the run fails or is not ready in time, or
    if the follower hook fails to stop the old one.
    """
    began = monotonic()
    patience_s = min(timeout_s or _ANSWER_S, _ANSWER_S)
    if (found := find_leader(config, patience_s)) is None:
        raise Unavailable("no node leads, so nothing was restarted; see zraft status")
    name = found.node
    config, statuses = ask_all(config)
    # If the leader has not answered, ask it again with a longer timeout.
    if (leader := statuses.get(name) or ask_statuses(config, [name], timeout_s=patience_s)[name]) is None:
        raise Unavailable(f"the leader {name} does not answer; nothing was restarted")
    if (run := awaited_run(statuses, 0)).is_blocked:
        raise InvalidRequest(f"nothing was restarted: {run.text}")
    answer = _ask_for_restart(config, leader, patience_s)
    standbys = {node: each for node, each in statuses.items() if node != name}
    if isinstance(answer, PairRestart):
        for line in reread_on(config, standbys):  # The job may move, so they need the new variables at once.
            note(line)
        timeout_s = timeout_s or default_timeout_s(config, statuses) + answer.limit_ms / 1_000
        wait = PairWait(name, answer, began, timeout_s, watch_s=watch_s, note=note)
        restarted = poll(config, lambda _, latest: wait.take(latest, monotonic()))
        _note_other_jobs(config, statuses, note)
    else:
        timeout_s = timeout_s or default_timeout_s(config, statuses)
        last, lack = _await_run(config, leader, answer, began + timeout_s, watch_s=watch_s, note=note)
        for line in reread_on(config, standbys):
            note(line)
        _note_other_jobs(config, statuses, note)
        if last is None or lack:
            advice = f". {GOES_ON}" if last and last.script and last.script.finishing else "; see zraft status"
            raise ZraftError(f"after the --timeout of {timeout_s:g} s, {lack}{advice}")
        restarted = last
    for line in _notes_after(statuses.get(restarted.node) or leader, restarted):
        note(line)
    return restarted


def _ask_for_restart(config: Config, leader: Status, patience_s: float) -> int | PairRestart:
    """Have the leader restart the job; return the result of its `HooksRestart`."""
    name = leader.node
    refuse_old_leader([leader])
    request = partial(HooksRestart, term=leader.term)
    reply = ask_nodes(config, request, nodes=[name], timeout_s=patience_s)[name]
    if reply is None:
        raise OutcomeUnknown(f"{name} has not answered, and may have restarted the job; see zraft job history")
    if reply.outcome == Outcome.DENIED:
        raise AccessDenied(reply.message)
    if reply.outcome == Outcome.DONE:
        return reply.result if isinstance(reply.result, int) else read_result(reply, PairRestart)
    raise InvalidRequest(f"nothing was restarted on {name}: {reply.message}")


def _await_run(
    config: Config, leader: Status, seq: int, until: float, *, watch_s: float | None, note: Callable[[str], None]
) -> tuple[Status | None, str]:
    """Wait for a restart under the same lease; return the node's last status, and what the new run still lacks.

    That text is empty if the run is ready. The wait ends then, or at `until`; but never while the new run is being
    watched for `watch_s`.
    """
    name = leader.node
    started_at = inf  # When the new run was first seen.
    finish = FinishWatch(note)
    while True:
        status = ask_statuses(config, [name], settings=True)[name]
        finish.take({name: status}, monotonic())
        if finish.obstacle:
            why = "does not answer" if status is None else "may not start it again"
            raise ZraftError(f"the job was stopped for the restart, but {name} {why}. Run: zraft status")
        if finish.finishing and finish.finishing.cause != StopCause.RESTART:
            raise ZraftError(f"the restart was superseded, and {finish.sentence}. {GOES_ON}")
        lack = f"{name} does not answer" if status is None else why_not_restarted(leader, seq, status, note)
        lack = finish.sentence or lack
        if status is not None and status.script is not None and status.script.seq >= seq:
            started_at = min(started_at, monotonic())
            watch_s = default_watch_s(status, note) if watch_s is None else watch_s
        # The end of the watch is infinite until the new run was seen, and the watch has not begun then.
        is_watching = watch_s is not None and monotonic() < started_at + watch_s < inf
        if not is_watching and (not lack or monotonic() >= until):
            return status, lack
        time.sleep(POLL_S)  # Readiness is part of the status, and no event tells of it.


def _note_other_jobs(config: Config, statuses: Statuses, note: Callable[[str], None]) -> None:
    """Say if the jobs of the nodes differ, now that all have read their files."""
    answering = [node for node, each in statuses.items() if each is not None]
    if answering and (difference := drift.job_warning(ask_statuses(config, answering, settings=True))):
        note(one_line(difference))


def _notes_after(before: Status, now: Status) -> Iterator[str]:
    """Yield what is still wrong on a node whose new run is ready."""
    for warning in now.warnings:
        if warning not in before.warnings:  # The new release has caused it.
            yield f"{now.node}: {one_line(warning)}"
    if newest_summary([now]).crashes.is_loop:
        yield "the status stays FAILING until this run has outlasted the crash loop before it"


def why_not_restarted(before: Status, seq: int, now: Status, note: Callable[[str], None]) -> str:
    """Return why no run from number `seq` on is ready yet; raise `ZraftError` if that run has failed or moved.

    `before` and `now` are the node's status before the restart and at present. `note` gets the last lines of a failed
    run.
    """
    run = now.script if now.pid == before.pid and now.script is not None and now.script.seq >= seq else None
    statuses = {now.node: now} if run else {}  # Without a new run, the old one must not be judged in its place.
    found = awaited_run(statuses, inf)
    if run is not None and found.readiness == Readiness.FAILED:
        report = drift.reports({now.node: now}).get(now.node)
        last_lines = report.script_lines if report else ()
        for line in last_lines:
            note(f"{now.node} | {one_line(line)}")
        why = run.why_not_ready or loss_text(run)
        raise ZraftError(f"the restarted job failed on {now.node}: {why}")
    if (now.pid, now.term, now.leader) != (before.pid, before.term, before.node):
        raise ZraftError(f"{now.node} has stopped leading during the restart; see zraft status")
    return "" if found.readiness == Readiness.READY else found.text
