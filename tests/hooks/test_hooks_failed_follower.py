"""What a node keeps of a failed follower hook, and its retry at shutdown."""

import pytest

from tests.hooks.scheduler_rig import BOTH, established, following, history, scheduler, told
from zraft.hooks.programs import Program
from zraft.hooks.restart_policy import OnFailure

STOPPING = following(2, "n2", "shutdown")


def former_leader(programs=BOTH, exit_code=1):
    """Return a scheduler whose follower hook has printed a line and ended, after a transfer."""
    hooks = scheduler(programs)
    history(hooks, following(0))
    hooks.ended(1)
    (lead,) = hooks.observe_now(established(1))
    hooks.report_now(kind="started", seq=lead["seq"], pid=1)
    hooks.ended(lead["seq"])
    (follow,) = hooks.observe_now(following(2, "n2", "transfer"))
    hooks.report_now(kind="output", seq=follow["seq"], line="no such process")
    hooks.ended(follow["seq"], exit_code)
    return hooks


def retry_of(hooks):
    hooks.now_ms += 1_000
    (order,) = hooks.observe_now(following(2, "n2"))
    return order


def test_last_line_stays_until_a_retry_succeeds():
    hooks = former_leader()
    retry = retry_of(hooks)
    assert hooks.role_hooks.cleanup_output == "no such process"
    hooks.report_now(kind="output", seq=retry["seq"], line="stopped")
    hooks.ended(retry["seq"])
    assert hooks.role_hooks.cleanup_output == ""


def test_last_line_is_forgotten_when_the_job_starts_again():
    hooks = former_leader()
    (lead,) = hooks.observe_now(established(3))
    hooks.report_now(kind="started", seq=lead["seq"], pid=1)
    assert hooks.role_hooks.cleanup_output == ""


def test_waiting_retry_runs_at_shutdown_like_any_retry():
    hooks = former_leader()
    assert hooks.observe_now(following(2, "n2")) == []
    (order,) = hooks.stop(STOPPING)
    assert order == retry_of(former_leader())
    assert (order["env"]["ZRAFT_REASON"], order["env"]["ZRAFT_PREV_ROLE"]) == ("transfer", "leader")
    hooks.ended(order["seq"], 1)
    hooks.now_ms += 60_000
    assert hooks.observe_now(STOPPING) == hooks.stop(STOPPING) == []


def test_stop_hook_runs_in_place_of_the_retry():
    hooks = former_leader(BOTH | {"stop": Program(("/hooks/stop",))})
    assert told(hooks.stop(STOPPING)) == ["stop@2 shutdown"]


def test_no_retry_at_shutdown_while_hooks_are_paused():
    assert former_leader().stop(STOPPING._replace(paused=True)) == []


@pytest.mark.parametrize("is_hurried", [False, True])
def test_no_retry_at_shutdown_while_a_cleanup_runs(is_hurried):
    """A health check that recovers makes the next retry due, although one is running."""
    hooks = former_leader()
    retry_of(hooks)
    if is_hurried:
        hooks.role_hooks.retries["follower"].hurry()
    assert hooks.stop(STOPPING) == []


def test_no_retry_at_shutdown_after_a_success_or_an_ignored_failure():
    ignoring = BOTH | {"follower": Program(("/hooks/follow",), on_failure=OnFailure.IGNORE)}
    assert former_leader(exit_code=0).stop(STOPPING) == []
    assert former_leader(ignoring).stop(STOPPING) == []
