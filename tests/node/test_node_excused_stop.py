"""What a node that starts makes of a cleanup that its last process could not complete."""

import pytest

from tests.hooks.scheduler_rig import following, guard_report
from zraft import config
from zraft.hooks.cleanup_settings import new_cleanup
from zraft.hooks.deciding.previous_runs import PreviousRuns
from zraft.node import hooks as module

NODES = "nodes: [{id: n1, peer: 'ipc://p', client: 'ipc://c', events: 'ipc://e'}]\n"
TERM = 4


def start(monkeypatch, place, hooks, *, interrupted=False, rebooted_term=0):
    monkeypatch.setattr(module, "rebooted_term", lambda *_, **__: rebooted_term)
    settings = config.load(place / "cluster.yaml", text=f"{NODES}hooks: {{leader: /a, {hooks}}}", env={})
    past = PreviousRuns(
        interrupted, [], None, None, pending=(new_cleanup(module.hook_settings(settings, "n1", {})),), term=TERM
    )
    return module.new_scheduler(settings, "n1", {}, past)


@pytest.mark.parametrize(
    ("hooks", "interrupted", "excused_term"),
    [
        ("follower: {run: /b, on_failure: ignore}", False, TERM),
        ("follower: {run: /b, on_failure: retry}", False, TERM),
        ("follower: {run: /b, on_failure: retry}", True, 0),
        ("follower: {run: /b, on_failure: retry}, power_off: /c", False, 0),
        ("follower: /b", False, 0),
        ("", False, 0),
    ],
)
def test_opting_out_ends_the_block_of_a_failed_cleanup(monkeypatch, tmp_path, hooks, interrupted, excused_term):
    assert start(monkeypatch, tmp_path, hooks, interrupted=interrupted).node_condition.excused_term == excused_term


@pytest.mark.parametrize(("rebooted_term", "is_owed"), [(TERM, False), (TERM - 1, True)])
def test_cleanup_of_an_earlier_boot_is_tried_once(monkeypatch, tmp_path, rebooted_term, is_owed):
    scheduler = start(monkeypatch, tmp_path, "follower: /b", interrupted=True, rebooted_term=rebooted_term)
    (order,) = scheduler.observe(following(TERM), 0)
    assert scheduler.cleanups.pending.owed
    end = {"kind": "ended", "seq": order["seq"], "exit_code": 1, "signal": None, "reason": "exit", "late_ms": 0}
    event = scheduler.reported(guard_report(end), 0)
    assert (bool(scheduler.cleanups.pending.owed), event.owed == []) == (is_owed, not is_owed)


@pytest.mark.parametrize(
    ("hooks", "exit_code", "why"),
    [
        ("follower: /b", 0, ""),
        ("follower: /b", 1, "its follower hook failed"),
        ("follower: /b", None, "its follower hook did not finish"),
        ("", None, ""),
    ],
)
def test_stopped_node_knows_whether_its_service_may_be_up(monkeypatch, tmp_path, hooks, exit_code, why):
    scheduler = start(monkeypatch, tmp_path, hooks, interrupted=True)
    orders = scheduler.observe(following(TERM), 0)
    if exit_code is not None:
        end = {"kind": "ended", "seq": orders[0]["seq"], "signal": None, "reason": "exit", "late_ms": 0}
        scheduler.reported(guard_report(end | {"exit_code": exit_code}), 0)
    assert scheduler.cleanups.why_left_up() == why
