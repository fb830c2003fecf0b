"""``zraft job restart`` of a service that hooks start and stop. In virtual time."""

from types import SimpleNamespace

import pytest
from msgspec import convert
from msgspec.structs import replace

from tests.replica.virtual_service import Service
from zraft.admin.job.pair_restart import PairWait
from zraft.admin.observe.verdict import judge
from zraft.client.observe.ready_wait import awaited_run
from zraft.config.job.definition import Mode
from zraft.errors import ZraftError
from zraft.hooks.programs import Program
from zraft.hooks.restart_policy import OnFailure
from zraft.node.job_restart import Release, Releases
from zraft.wire.readiness import Readiness
from zraft.wire.requests import DrainRequest, HooksRestart, Outcome
from zraft.wire.script_lease import CleanupResult, PairRestart

ONESHOT = Program(("/start",), 30_000, Mode.ONESHOT)
WITHOUT_MODE = Program(("/start",), is_mode_given=False)
STOP = Program(("/stop",), 20_000, on_failure=OnFailure.RETRY)


class Pair(Service):
    """Nodes whose leader hook exits with `code` as soon as it runs. Only n1 has started it so far."""

    def __init__(self, nodes=3, leader=ONESHOT, follower=STOP, code=0):
        super().__init__(*[1] * nodes)
        self.notes = []
        self.code = code
        self._exited = set()
        self.programs |= {"leader": leader, "follower": follower}
        for id in self.ids:
            self[id].kill()
            self.boot(id)
        self.until(self.holders, "the job runs", 200_000)
        self.first = self[self.holders()[0]]
        while not self._exited:
            self.step()

    def step(self):
        for node in self.running:
            run = node.scheduler.last_run(self.now)
            if run is not None and run.state == "runs" and (node.id, run.seq) not in self._exited:
                self._exited.add((node.id, run.seq))
                node.guard.leader_ends(self.code)
                node.turn()
        self.run(50)

    def ask(self, node):
        releases = Releases(node.replica.placement, node.scheduler, SimpleNamespace(preflight=None), print)
        node.scheduler.change_variables = lambda use: None  # The virtual nodes have no files to read.
        reply = releases.answer(HooksRestart(1, node.term), Release())
        node.turn()
        return reply

    def begin(self):
        node = self.led()
        answer = convert(self.ask(node).result, PairRestart)
        return PairWait(node.id, answer, self.now / 1_000, 200, watch_s=0, note=self.notes.append)

    def finish(self, wait):
        while (status := wait.take(self.statuses(), self.now / 1_000)) is None:
            self.step()
        return status

    def leases(self):
        return [
            order["script_lease"]["term"]
            for node in self.running
            for order in node.guard.orders
            if order.get("script_lease")
        ]


@pytest.mark.parametrize("leader", [ONESHOT, WITHOUT_MODE])
@pytest.mark.parametrize("nodes", [1, 3])
def test_follower_hook_runs_and_then_the_leader_hook_under_a_new_lease(nodes, leader):
    pair = Pair(nodes, leader)
    node, term = pair.first, pair.first.term
    before = len(node.guard.orders)
    status = pair.finish(pair.begin())
    assert [each for each in node.guard.told[before:] if each != "leader_changed"] == ["follower", "leader"]
    assert (status.node, pair.leases(), pair.notes) == (node.id, [term, term + 1], [])


def test_restart_needs_no_word_from_a_standby_and_records_no_stop():
    """A restart that was built from a stop and a start left the resource disabled in ClusterLabs/pcs#107."""
    pair = Pair()
    next(node for node in pair.running if node is not pair.first).kill()
    assert pair.finish(pair.begin()).node == pair.first.id
    assert not any(pair.status(node).script_lease.stop for node in pair.running)


def test_old_run_does_not_count_while_the_node_still_reports_it():
    pair = Pair()
    before = pair.statuses()
    assert pair.begin().take(before, pair.now / 1_000) is None


def test_slow_follower_hook_keeps_the_job_on_its_node():
    """Without a mode, another node would start the service after 8 s, beside the old one."""
    pair = Pair(leader=WITHOUT_MODE)
    guard = pair.first.guard
    guard.cleaning = True
    wait = pair.begin()
    pair.run(15_000)
    assert wait.take(pair.statuses(), pair.now / 1_000) is None
    assert pair.led() is pair.first and len(pair.leases()) == 1


@pytest.mark.parametrize("on_failure", [OnFailure.RETRY, OnFailure.IGNORE])
def test_failed_follower_hook_fails_the_command_and_the_job_starts_again(on_failure):
    pair = Pair(follower=Program(("/stop",), 2_000, on_failure=on_failure))
    pair.first.guard.failing = ("follower",)
    with pytest.raises(ZraftError, match=f"follower hook failed on {pair.first.id}.*was started again"):
        pair.finish(pair.begin())
    assert len(pair.leases()) == len(set(pair.leases())) == 2


def test_restart_after_a_broken_release_ends_the_backoff_under_a_new_lease():
    """A stop failed after a start that never happened in ClusterLabs/resource-agents#137."""
    pair = Pair(1, follower=Program(("/stop",), 2_000, on_failure=OnFailure.IGNORE), code=1)
    pair.first.guard.failing = ("follower",)
    while (pair.first.scheduler.last_run(pair.now).retry_ms or 0) < 30_000:
        pair.step()
    pair.code = 0
    began, term = pair.now, pair.first.term
    assert pair.finish(pair.begin()).script.term == term + 1
    assert pair.now - began < 5_000
    assert pair.leases().count(term + 1) == 1 and "may still be up" in pair.notes[0]


def test_retry_that_succeeds_after_a_timeout_fails_the_command():
    pair = Pair()
    term = pair.first.term
    wait = pair.begin()
    pair.run(1_000)
    pair.first.replica.placement.last_cleanup.result = CleanupResult(term, has_succeeded=True, has_timed_out=True)
    with pytest.raises(ZraftError, match="timed out.*--follower-timeout"):
        pair.finish(wait)


def test_failed_leader_hook_fails_the_command():
    pair = Pair()
    pair.code = 3
    with pytest.raises(ZraftError, match="exit code 3"):
        pair.finish(pair.begin())


def test_node_that_is_lost_before_its_follower_hook_ends_fails_the_command():
    pair = Pair()
    pair.finish(pair.begin())  # The success of this cleanup says nothing about the next.
    pair.first.guard.cleaning = True
    wait = pair.begin()
    assert wait.take(pair.statuses(), pair.now / 1_000) is None
    pair.first.kill()
    with pytest.raises(ZraftError, match=f"{pair.first.id} became unreachable"):
        pair.finish(wait)


def test_default_timeout_covers_both_hooks():
    pair = Pair()
    assert pair.ask(pair.first).result["limit_ms"] > ONESHOT.timeout_ms + STOP.timeout_ms


@pytest.mark.parametrize("leader", [ONESHOT, WITHOUT_MODE])
def test_start_script_without_a_follower_hook_is_refused(leader):
    pair = Pair(1, leader, Program(("/follower.sh",), is_bundled=True))
    term = pair.first.term
    reply = pair.ask(pair.first)
    assert reply.outcome == Outcome.INVALID and "--follower-script" in reply.message and pair.first.term == term


@pytest.mark.parametrize("drained", [0, 2])
def test_failed_follower_hook_is_retried_although_no_other_node_can_take_over(drained):
    pair = Pair(1 + drained)
    for node in {*pair.ids} - {pair.first.id}:
        pair.answered(Service.ask(pair, pair.led(), DrainRequest(0, node, True)))
    guard = pair.first.guard
    before = len(guard.orders)
    guard.failing = ("follower",)
    pair.begin()
    pair.run(100)
    guard.failing = ()
    pair.run(1_000)
    assert [each for each in guard.told[before:] if each != "leader_changed"] == ["follower", "follower", "leader"]


def test_long_backoff_makes_the_status_name_the_restart():
    pair = Pair(1, code=1)
    seen = set()
    while (retry_ms := pair.first.scheduler.last_run(pair.now).retry_ms or 0) < 30_000:
        if retry_ms:
            seen.add((retry_ms > 10_000, "zraft job restart" in " ".join(judge(pair.statuses()).lines())))
        pair.step()
    assert seen == {(False, False), (True, True)}


def crashed_daemon(pair, has_check):
    """Return the statuses as they are after a crash of the daemon."""
    statuses = pair.statuses()
    own = statuses[pair.first.id]
    run = replace(own.script, has_lost_processes=True, daemon_crash="exit code 3")
    outage = replace(own.outage, allowed_ms=own.outage.allowed_ms + 3_000 * has_check)
    return statuses | {own.node: replace(own, script=run, outage=outage)}


@pytest.mark.parametrize(("has_check", "readiness"), [(False, Readiness.FAILED), (True, Readiness.STARTING)])
def test_crashed_daemon_fails_a_wait_unless_a_check_may_still_pass(has_check, readiness):
    statuses = crashed_daemon(Pair(), has_check)
    found = awaited_run(statuses, 0)
    assert found.readiness is readiness and "crashed (exit code 3)" in found.text
    assert "crashed (exit code 3)" in " ".join(judge(statuses).lines())


def test_process_that_the_follower_hook_left_gets_no_advice_to_raise_the_timeout():
    pair = Pair()
    term = pair.first.term
    wait = pair.begin()
    pair.run(1_000)
    pair.first.replica.placement.last_cleanup.result = CleanupResult(term, True, True, has_left_processes=True)
    with pytest.raises(ZraftError, match="left a process.*may still be up") as raised:
        pair.finish(wait)
    assert "--follower-timeout" not in str(raised.value)


def test_failed_oneshot_without_a_follower_hook_is_tried_again_at_once():
    """The status advises the restart for every job that waits long for its next try."""
    pair = Pair(1, follower=Program(("/follower.sh",), is_bundled=True), code=1)
    while (pair.first.scheduler.last_run(pair.now).retry_ms or 0) < 30_000:
        pair.step()
    runs = len(pair.leases())
    assert pair.ask(pair.first).outcome == Outcome.DONE
    pair.run(100)
    assert len(pair.leases()) == runs + 1


def test_follower_hook_runs_before_the_quorum_ends_and_its_node_keeps_leading():
    """Another leader might be out of the command's reach, and would start the service."""
    pair = Pair()
    node = pair.first
    node.guard.cleaning = True
    before = len(node.guard.orders)
    for _ in range(20):
        node.replica.placement.expect_quorum_loss()
        pair.run(500)
    assert [each for each in node.guard.told[before:] if each != "leader_changed"] == ["follower"]
    assert pair.led() is node and len(pair.leases()) == 1
