"""``zraft job restart`` at a node. In virtual time."""

import threading
from functools import partial
from types import SimpleNamespace

import pytest

from tests.hooks.scheduler_rig import following, guard_report, scheduler
from tests.replica.virtual_environment import ended
from tests.replica.virtual_service import REQUIRED, Service, pair
from zraft import config
from zraft.admin.job.restart import why_not_restarted
from zraft.admin.observe.verdict import Level
from zraft.config.job.definition import Mode
from zraft.errors import ZraftError
from zraft.hooks.deciding.health_check import CheckSettings, CheckState
from zraft.hooks.deciding.lifecycle import NodeRole
from zraft.hooks.programs import Program
from zraft.node.background_reads import BackgroundReads
from zraft.node.job_restart import REREAD_MS_MAX, Releases, read_release
from zraft.raft.types import Role
from zraft.system.descriptors import is_readable
from zraft.wire.requests import HooksPause, HooksRestart, Outcome

LEADS = NodeRole(Role.LEADER, 1, "n1", True, 7, "election", holds_lease=True)
FILE = """nodes: [{id: a, peer: "tcp://127.0.0.1:1", client: "tcp://127.0.0.1:2", events: "tcp://127.0.0.1:3"}]
hooks: {leader: {run: /a, env_file: vars}, follower: /b, leader_changed: /c}"""


@pytest.fixture
def ask(tmp_path):
    def restart(node, variables="", is_leader=True, job="/bin/true"):
        (tmp_path / "vars").write_text(variables)
        settings = config.load(tmp_path / "cluster.yaml", text=FILE.replace("/a,", f"{job},"), env={})
        checks = SimpleNamespace(checkup=None, preflight=None)
        request = HooksRestart(1, node.term * is_leader)
        reply = Releases(node.replica.placement, node.scheduler, checks, print).answer(request, read_release(settings))
        node.turn()
        return reply

    return restart


def test_restarts_keep_term_and_lease_and_are_no_failures(ask):
    service = pair()
    node = service["n1"]
    before, orders = service.status(node), len(node.guard.orders)
    for _ in range(4):
        seq = ask(node).result
        assert why_not_restarted(before, seq, service.status(node), print)
        service.run(1_100)
        assert not why_not_restarted(before, seq, service.status(node), print)
    assert node.guard.told[orders:] == ["leader"] * 4 and node.term == before.term
    assert all(each.replica.lease_holder.notices.shown < before.term for each in service.running)
    service.says(Level.OK)


def test_restart_reads_the_file_again_and_checks_it_first(ask):
    """As in Unitech/pm2#258. A deleted variable must go too, as in strongloop/strong-pm#15."""
    node = pair()["n1"]
    ask(node, "A=1\nB=2\n")
    ask(node, "A=3\n")
    order = node.guard.orders[-1]
    assert order["env"]["A"] == "3" and "B" not in order["env"]
    assert "env_file" in ask(node, 'A="open\n').message and node.guard.orders[-1] is order


def test_restart_starts_a_failed_script_at_once(ask):
    service = Service(1)
    service.served_by("n1")
    service["n1"].guard.leader_ends(1)
    service["n1"].turn()
    before = service.status(service["n1"])
    seq = ask(service["n1"]).result
    assert why_not_restarted(before, seq, before, print), "the earlier failure is not that of this run"
    service.run(5_000)
    assert service["n1"].guard.told.count("leader") == 2
    service["n1"].guard.leader_ends(7)
    service["n1"].turn()
    with pytest.raises(ZraftError, match="failed on n1: exit code 7"):
        why_not_restarted(before, seq, service.status(service["n1"]), print)


@pytest.mark.parametrize("why", ["paused", "health check fails", "no job of yours"])
def test_restart_says_why_not(ask, why):
    service = Service(1)
    service.served_by("n1")
    node = service["n1"]
    if why == "paused":
        service.call(node, HooksPause(0, True))
    elif why == "health check fails":
        node.set_check(**REQUIRED)
    else:
        service.programs["leader"] = Program(("/a",), mode=Mode.ONESHOT, is_bundled=True)
    reply = ask(node)
    assert reply.outcome == Outcome.INVALID and why in reply.message and node.guard.told.count("leader") == 1


def serving():
    hooks = scheduler({"leader": Program(("/job",), mode=Mode.SERVICE)})
    hooks.observe_now(LEADS)
    hooks.report_now(kind="started", seq=1, pid=5)
    return hooks


def test_old_run_neither_fails_nor_is_checked_while_it_ends():
    hooks, check = serving(), CheckState(CheckSettings(("/check",), "n1", "c", {}, "/", 1, 1, rise=1, fall=1))

    def fails(code):
        check.observe(hooks.node_condition.check_context, check.deadline)
        check.reported(guard_report(ended(check.tick(check.deadline)["seq"], "exit") | {"exit_code": code}))
        return bool(check.result.failure)

    assert not fails(0)
    hooks.restart(LEADS)
    hooks.report_now(kind="exited", seq=1, exit_code=None, signal=15, left=[6])
    assert not fails(1)
    hooks.ended(1, 1)
    assert not hooks.life.take_transfer_request() and hooks.last_run(0).state == "ended"
    hooks.report_now(kind="started", seq=2, pid=7)
    assert fails(1) and hooks.leader_hook.last.pid == 7


def test_checks_count_again_after_a_handover_during_the_restart():
    hooks = serving()
    hooks.restart(LEADS)
    assert hooks.observe_now(following(2)) == [{"kind": "end"}] and not hooks.node_condition.check_context.is_restarting


def test_colours_are_dropped_and_other_escapes_stay():
    event = serving().report_now(kind="output", seq=1, stream="stdout", line="\x1b[1;38:5:2mgreen\x1b(B\x1b[m \x1b[2J")
    assert event.line == "green \x1b[2J"


def test_release_that_cannot_start_leaves_the_old_run_alone(ask, tmp_path):
    node = pair()["n1"]
    (tmp_path / "job").write_text("#!/bin/sh\n")
    orders, reply = len(node.guard.orders), ask(node, job=tmp_path / "job")
    assert reply.outcome == Outcome.INVALID and "is not executable" in reply.message
    assert [each for each in node.guard.orders[orders:] if each["kind"] == "run"] == []


@pytest.mark.parametrize(("left", "is_refused"), [([], True), ([7], False)])
def test_start_script_without_a_process_has_nothing_to_restart(left, is_refused):
    hooks = scheduler({"leader": Program(("/start",))})
    (order,) = hooks.observe_now(LEADS)
    hooks.report_now(kind="started", seq=order["seq"], pid=1)
    assert not hooks.leader_hook.is_start_script
    hooks.report_now(kind="exited" if left else "ended", seq=order["seq"], exit_code=0, reason="exit", left=left)
    assert hooks.leader_hook.is_start_script is is_refused


def test_file_system_that_hangs_refuses_the_restart_and_blocks_nothing():
    answers = threading.Event()
    reads = BackgroundReads()
    found, refusals = [], []
    begin = partial(reads.begin, answers.wait, found.append, refusals.append)
    begin(0)
    begin(0, REREAD_MS_MAX)
    reads.finish(999)
    assert not refusals and reads.deadline == 1_000
    reads.finish(1_000)
    assert "within 1 s" in refusals.pop() and reads.deadline == 4_000
    reads.finish(4_000)
    assert "within 4 s" in refusals.pop()
    answers.set()
    begin(5_000)
    while not found:
        assert is_readable(reads.fileno(), 60), "the loop is woken"
        reads.finish(5_000)
    assert (found, refusals, reads.deadline) == ([True], [], float("inf"))
