"""What follows an exit of the leader script: the policy's table, and the scheduler that carries it out."""

from itertools import product

import pytest

from tests.hooks.scheduler_rig import (
    established,
    exits,
    following,
    history,
    restart,
    serving,
)
from zraft.config.job.definition import Mode
from zraft.hooks.deciding.health_check import CheckResult
from zraft.hooks.restart_policy import Backoff, OnFailure, Outcome, RestartPolicy
from zraft.wire.readiness import Readiness
from zraft.wire.script_exit import ScriptExit


def by_the_manual(mode, on_failure, restarts, code, lasted_ms):
    rows = [
        (mode != "service" and code == 0, "DONE"),
        (restarts and code == 0 and lasted_ms >= 1_000, "RESTART"),
        (code in (126, 127), "TRANSFER"),
        (code == 75 or on_failure == "retry", "RETRY"),
        (on_failure == "ignore", "IGNORED"),
        (True, "TRANSFER"),
    ]
    return next(Outcome[name] for applies, name in rows if applies)


def test_policy_is_the_table_of_the_manual():
    for case in product(Mode, OnFailure, (False, True), (0, 1, 75, 126, 127, None), (0, 999, 1_000, 10**7)):
        assert RestartPolicy(*case[:3]).outcome(ScriptExit(exit_code=case[3]), case[4]) is by_the_manual(*case), case


@pytest.mark.parametrize(
    ("settings", "lasted_ms", "is_daemon"),
    [
        ({}, 4_999, True),
        ({}, 5_000, False),
        ({"start_period_ms": 30_000}, 29_999, True),
        ({"start_period_ms": 1_000}, 4_999, True),
        ({"restarts_on_success": True, "start_period_ms": 30_000}, 0, False),
    ],
)
def test_only_an_early_exit_makes_a_daemon(settings, lasted_ms, is_daemon):
    assert RestartPolicy(Mode.SERVICE, **settings).is_daemon(lasted_ms) is is_daemon


@pytest.mark.parametrize(
    ("mode", "configured", "waits_s"),
    [
        (Mode.SERVICE, None, [1, 2, 4, 8, *[10] * 6]),
        (Mode.ANY, None, [1, 2, 4, 8, 16, 32, 64, 128, 256, 300]),
        (Mode.ONESHOT, 3_000, [1, 2, *[3] * 8]),
        (Mode.SERVICE, 500, [0.5] * 10),
    ],
)
def test_backoff_doubles_up_to_its_limit(mode, configured, waits_s):
    """As in moby/moby#16368, a job must not stay down for minutes after its database is back."""
    backoff = Backoff(RestartPolicy(mode, configured_backoff_max_ms=configured).backoff_max_ms)
    assert [backoff.next_wait_ms() / 1_000 for _ in waits_s] == waits_s


@pytest.mark.parametrize(("lasted_ms", "wait_ms"), [(11_000, 4_000), (300_000, 4_000), (300_001, 1_000)])
def test_only_a_run_of_five_minutes_resets_the_backoff(lasted_ms, wait_ms):
    backoff = Backoff(10_000)
    assert [backoff.next_wait_ms(), backoff.next_wait_ms()] == [1_000, 2_000]
    backoff.served(lasted_ms)
    assert backoff.next_wait_ms() == wait_ms


def test_worker_that_recycles_itself_starts_again_under_its_lease():
    """As in pricingassistant/mrq#120. No follower script runs, and nothing counts as a failure."""
    hooks, seq = serving(restarts_on_success=True), 2
    for _ in range(28):
        exits(hooks, seq, 1_000)
        seq = restart(hooks)
        assert hooks.node_condition.check_context.leader_run == 2, "the check's failures and start period carry over"
    assert not (hooks.life.take_transfer_request() or hooks.life.failure or hooks.life.is_reluctant(hooks.now_ms))
    assert hooks.last_run(hooks.now_ms).restarts == 28


def test_readiness_carries_over_until_a_restart_is_late():
    hooks = serving(restarts_on_success=True)

    def readiness(after_ms=0):
        hooks.now_ms += after_ms
        hooks.leader_hook.last.judge(CheckResult(), 1, hooks.now_ms)
        return hooks.leader_hook.last.course.readiness

    assert readiness(1_200) is Readiness.READY
    exits(hooks, 2, 1_200)
    seq = restart(hooks)
    assert readiness() is Readiness.READY
    exits(hooks, seq, 1_200)
    assert (readiness(499), readiness(1)) == (Readiness.READY, Readiness.STARTING)


@pytest.mark.parametrize(
    ("restarts", "after_ms", "advice"),
    [(False, 60_000, "add --on-success restart"), (True, 999, "a run of under 1 s is a failure")],
)
def test_other_exit_with_0_is_a_failure_with_advice(restarts, after_ms, advice):
    hooks = serving(restarts_on_success=restarts)
    exits(hooks, 2, after_ms)
    assert history(hooks, established(1)) == [] and hooks.life.take_transfer_request()
    assert advice in hooks.last_run(hooks.now_ms).advice


def test_exit_with_0_at_the_timeout_is_no_restart():
    hooks = serving(restarts_on_success=True)
    exits(hooks, 2, 9_000, reason="timeout")
    assert history(hooks, established(1)) == [] and hooks.life.take_transfer_request()


def test_time_in_which_helpers_end_does_not_make_a_run_long_enough():
    hooks = serving(restarts_on_success=True)
    hooks.report_now(kind="exited", seq=2, exit_code=0, duration_ms=10, left=[7])
    exits(hooks, 2, 5_010)
    assert history(hooks, established(1)) == [] and hooks.life.take_transfer_request()


def test_restart_in_a_pause_keeps_the_old_term_on_a_node_that_follows():
    hooks, paused = serving(restarts_on_success=True), following(5, "n2")._replace(paused=True)
    assert history(hooks, paused) == []
    exits(hooks, 2, 2_000)
    assert history(hooks, paused) == ["leader@1 restart"]


def test_node_that_hands_over_does_not_restart_unless_that_fails():
    hooks = serving(restarts_on_success=True)
    exits(hooks, 2, 2_000)
    assert history(hooks, established(1)._replace(may_restart=False)) == []
    exits(hooks, restart(hooks), 2_000)
    assert history(hooks, following(2, "n2", "transfer")) == ["follower@2 transfer"]
    assert not hooks.node_condition.probation.cause
