"""Which recoveries of the health check a script may explain, and what `leader_changed` makes of them."""

import pytest

from tests.hooks.scheduler_rig import BOTH, established, following, guard_report, hook_event, scheduler, serving
from zraft.hooks.deciding.health_check import CheckContext, CheckResult, CheckSettings, CheckState, Recovery
from zraft.hooks.deciding.lifecycle import NodeRole
from zraft.hooks.programs import Program
from zraft.raft.types import Role

SETTINGS = CheckSettings(("/check",), "n1", "c", {}, "/", 1, 1, rise=2, fall=3, is_required=True)


def run(check: CheckState, context: CheckContext, *, passes: bool, line: str = "") -> None:
    check.observe(context, check.deadline)
    seq = check.tick(check.deadline)["seq"]
    check.reported(guard_report({"kind": "output", "seq": seq, "line": line}))
    check.reported(guard_report({"kind": "ended", "seq": seq, "exit_code": int(not passes), "reason": "exit"}))


@pytest.mark.parametrize(
    ("history", "kind"),
    [
        ("script wait + - +", Recovery.BY_ITSELF),
        ("script + - wait +", Recovery.SOON_AFTER_SCRIPT),
        ("+ lead - follow - +", Recovery.BY_ITSELF),
        ("+ script - +", Recovery.AFTER_SCRIPT),
        ("+ lead - follow script - - + +", Recovery.AFTER_SCRIPT),
        ("+ lead - +", Recovery.AFTER_SCRIPT),
        ("+ lead + - follow +", Recovery.OTHER_QUESTION),
        ("+ - script +", Recovery.OTHER_QUESTION),
    ],
)
def test_kind_of_a_recovery(history: str, kind: Recovery) -> None:
    check, context = CheckState(SETTINGS), CheckContext()
    for step in history.split():
        if step in "+-":
            run(check, context, passes=step == "+")
        elif step == "wait":
            check.observe(context, check.deadline)
            check._due_at += 31_000
        else:
            changes = {"role_run": 1} if step == "script" else {"leader_run": int(step == "lead")}
            context = context._replace(**changes)
    assert check.result.recovery is kind


def test_last_line_is_kept_while_the_check_fails() -> None:
    check, lines = CheckState(SETTINGS), []
    for passes, line in ((False, "no primary"), (True, "fine"), (True, "fine")):
        run(check, CheckContext(), passes=passes, line=line)
        lines.append(check.result.output)
    assert lines == ["no primary", "no primary", ""]


def test_leader_changed_is_repeated_after_a_restart_but_not_for_its_own_effect() -> None:
    """In patroni#3686 a standby stayed without its primary; here each run breaks replication for two checks."""
    hooks, check = scheduler(BOTH | {"leader_changed": Program(("/repoint",))}), CheckState(SETTINGS)
    hooks.ended(hooks.observe_now(following(1))[0]["seq"])
    repointed, broken_for = [], 0
    for second in range(40):
        broken_for = 1 if second == 20 else broken_for
        run(check, hooks.node_condition.check_context, passes=not broken_for)
        broken_for = max(0, broken_for - 1)
        hooks.node_condition.check_changed(check.result)
        for order in hooks.observe_now(following(1, "n2")):
            hooks.ended(order["seq"])
            repointed, broken_for = [*repointed, second], 2
    assert repointed == [0, 21]


def test_leader_changed_that_acts_with_a_delay_comes_to_rest_and_says_so() -> None:
    hooks, check = scheduler(BOTH | {"leader_changed": Program(("/repoint",))}), CheckState(SETTINGS)
    hooks.ended(hooks.observe_now(following(1))[0]["seq"])
    repointed = [-100]
    for second in range(40):
        run(check, hooks.node_condition.check_context, passes=not 3 <= second - repointed[-1] < 6)
        hooks.node_condition.check_changed(check.result)
        for order in hooks.observe_now(following(1, "n2")):
            hooks.ended(order["seq"])
            repointed.append(second)
    assert repointed[1:] == [0, 6] and "no longer repeated" in hooks.role_hooks.following.warning


def test_leader_changed_that_has_failed_for_the_node_itself_is_not_blamed_under_the_next_leader() -> None:
    hooks = scheduler(BOTH | {"leader_changed": Program(("/repoint",))})
    hooks.ended(hooks.observe_now(following(1))[0]["seq"])
    (order,) = hooks.observe_now(NodeRole(Role.LEADER, 2, "n1", False, 7, "election"))
    assert order["event"] == "leader_changed"
    hooks.ended(order["seq"], exit_code=1)
    hooks.observe_now(following(3, "n2"))
    assert not hooks.node_condition.condition(CheckResult(), 1, is_drained=False).leader_changed_failure


def test_failed_leader_changed_is_forgotten_when_the_node_takes_the_job() -> None:
    hooks = scheduler(BOTH | {"leader_changed": Program(("/repoint",))})
    hooks.ended(hooks.observe_now(following(1))[0]["seq"])
    (order,) = hooks.observe_now(following(1, "n2"))
    hooks.ended(order["seq"], exit_code=1)
    assert hooks.role_hooks.retries["leader_changed"].failure == "exit code 1"
    hooks.observe_now(established(2))
    assert not hooks.role_hooks.retries["leader_changed"].failure


@pytest.mark.parametrize(("exit_code", "role_run"), [(0, 1), (1, 0)])
def test_check_confirms_only_a_role_hook_that_has_succeeded(exit_code: int, role_run: int) -> None:
    hooks = scheduler()
    hooks.ended(hooks.observe_now(following(1))[0]["seq"], exit_code=exit_code)
    assert hooks.node_condition.check_context.role_run == role_run


@pytest.mark.parametrize(("term", "is_blamed"), [(1, True), (2, False)])
def test_failed_check_explains_only_events_of_its_own_term(term: int, is_blamed: bool) -> None:
    hooks = serving()
    hooks.node_condition.check_changed(CheckResult(failure="exit code 1"))
    event = hooks.node_condition.with_failed_check(hook_event("killed", term=term), term)
    assert bool(event.check_failure) is is_blamed
