"""When the health check runs after a start of the leader script, and `only_leader`."""

import pytest

from tests.hooks.scheduler_rig import guard_report
from zraft.hooks.deciding.health_check import CheckContext, CheckSettings, CheckState

LEADS = CheckContext(leader_run=2)


def new_state(**changed):
    return CheckState(CheckSettings(("/check",), "n1", "demo", {}, "/", 30_000, 1_000, 2, 3, **changed))


def runs(state, context, since_ms, until_ms, passes_from_ms):
    """Return the times of the runs in this span. Each ends at once."""
    times = []
    for now_ms in range(since_ms, until_ms, 50):
        state.observe(context, now_ms)
        if (order := state.tick(now_ms)) is not None:
            times.append(now_ms)
            code = int(now_ms < passes_from_ms)
            state.reported(guard_report({"kind": "ended", "seq": order["seq"], "exit_code": code, "reason": "exit"}))
    return times


def test_rare_check_runs_soon_after_a_start_until_it_passes():
    state = new_state()
    assert runs(state, CheckContext(), 0, 1_000, 0) == [0]
    assert runs(state, LEADS, 1_000, 61_000, 4_000) == [1_250, 1_750, 2_750, 4_750, 30_000, 60_000]
    assert state.result.has_passed


def test_failures_of_extra_runs_give_a_slow_service_no_less_time():
    state = new_state()
    runs(state, CheckContext(), 0, 1_000, 0)
    assert len(runs(state, LEADS, 1_000, 90_000, 10**9)) > 20 and state.fit
    assert runs(state, LEADS, 90_000, 121_000, 10**9) == [90_000, 120_000] and not state.fit


@pytest.mark.parametrize("is_required", [False, True])
def test_leader_check_never_runs_on_a_standby(is_required):
    state = new_state(is_only_leader=True, is_required=is_required)
    assert runs(state, CheckContext(), 0, 70_000, 10**9) == [] and state.fit
    assert runs(state, LEADS, 70_000, 160_000, 10**9) and not state.fit
    assert runs(state, CheckContext(), 160_000, 230_000, 10**9) == [] and state.fit
