"""With a stop grace, the job finishes while its node keeps leading, and a fault cuts that short."""

import pytest

from tests.replica.virtual_service import FAILS, Service
from zraft.admin.job.handover import move_at_resume
from zraft.admin.observe.verdict import judge
from zraft.config.job.definition import Mode
from zraft.hooks.programs import Program
from zraft.raft.types import Role
from zraft.signals import CLUSTER_STOPS_MS
from zraft.wire.requests import HooksPause, JobStopRequest, MembershipChange, Outcome, TransferRequest
from zraft.wire.script_lease import Finishing

STOP_GRACE_MS = 300_000


class Worker(Service):
    """A cluster whose job ends only when the test lets it."""

    def __init__(self, *priorities, stop_grace_ms=STOP_GRACE_MS, mode=Mode.SERVICE):
        self.stop_grace_ms, self.mode = stop_grace_ms, mode
        super().__init__(*priorities or (1, 1, 1))
        self.run(5_000)
        self.first = self.led()
        self.standby, self.third = (node for node in self.running if node is not self.first)

    def boot(self, id, failing=()):
        self.programs["leader"] = Program(("/job",), mode=self.mode)
        self.options[id]["hooks"] = {"stop_grace_ms": self.stop_grace_ms}
        super().boot(id, failing)

    def plan(self, cause):
        placement = self.first.replica.placement
        match cause:
            case "restart":
                placement.restart_script()
            case "shutdown":
                placement.finish_before_shutdown()
            case "drain":
                assert self.drain(self.first.id).outcome == Outcome.DONE
            case "stop":
                assert self.call(self.first, JobStopRequest(0, True)).outcome == Outcome.DONE
            case "transfer":
                assert self.call(self.first, TransferRequest(0, self.standby.id)).outcome == Outcome.DONE
        self.run(500)

    def let_job_exit(self, code=0, reason="finish"):
        self.first.guard.leader_ends(code, reason)
        self.first.turn()
        self.run(50)

    @property
    def finishing(self):
        return self.status(self.first).script.finishing

    @property
    def graces(self):
        return [order["grace_ms"] for order in self.first.guard.orders if order["kind"] == "finish"]

    @property
    def starts(self):
        """How often the job has started on its first node, and on the others."""
        own, *others = (node.guard.told.count("leader") for node in (self.first, self.standby, self.third))
        return own, sum(others)


STARTS_AFTER = {"restart": (2, 0), "stop": (1, 0), "transfer": (1, 1), "drain": (1, 1), "shutdown": (1, 0)}
each_cause = pytest.mark.parametrize("cause", STARTS_AFTER)


@each_cause
@pytest.mark.parametrize(("code", "reason"), [(0, "finish"), (143, "finish"), (1, "exit")])
def test_node_leads_and_renews_until_its_job_has_finished(cause, code, reason):
    cluster = Worker()
    node, term = cluster.first, cluster.first.term
    cluster.plan(cause)
    cluster.run(23_000 - cluster.finishing.elapsed_ms)
    assert cluster.finishing == Finishing(cause, 23_000, STOP_GRACE_MS)
    assert cluster.answered(cluster.put(node, cluster.open_session(node), b"key")).outcome == Outcome.DONE
    assert (node.role, node.term, cluster.graces, cluster.starts) == (Role.LEADER, term, [STOP_GRACE_MS], (1, 0))
    assert cluster.now < node.guard.renewed[-1] <= cluster.now + node.scheduler.settings.yield_after_ms
    cluster.let_job_exit(code, reason)
    assert cluster.starts == STARTS_AFTER[cause]
    cluster.run(3_000)
    assert (cluster.starts, cluster.finishing, node.scheduler.life.failure) == (STARTS_AFTER[cause], None, "")


@each_cause
def test_job_without_a_stop_grace_is_never_told_to_finish(cause):
    cluster = Worker(stop_grace_ms=0)
    cluster.plan(cause)
    assert (cluster.graces, cluster.starts) == ([], STARTS_AFTER[cause])


def test_stop_grace_does_not_lengthen_the_lease():
    leases = [Worker(stop_grace_ms=each).first.machines.lease_state.held.lease for each in (0, STOP_GRACE_MS)]
    assert leases[0].handover_ms == leases[1].handover_ms


def test_failback_waits_for_the_job():
    cluster = Worker(10, 1, 0)
    assert (cluster.first.id, cluster.finishing.cause) == ("n2", "failback"), (
        "n2 wins the first election with this seed"
    )
    cluster.run(20_000)
    assert cluster.starts == (1, 0)
    cluster.let_job_exit()
    assert cluster.starts == (1, 1)


def test_further_plans_change_the_cause_but_send_no_second_signal():
    cluster = Worker()
    for cause in ("restart", "restart", "transfer", "drain", "stop", "stop", "shutdown"):
        cluster.plan(cause)
        assert (cluster.finishing.cause, cluster.graces) == (cause, [STOP_GRACE_MS])
    assert cluster.finishing.elapsed_ms >= 3_500


@pytest.mark.parametrize(
    ("cause", "lapse"),
    [
        ("transfer", lambda cluster: cluster.standby.kill()),
        ("drain", lambda cluster: cluster.drain(cluster.first.id, False)),
        ("stop", lambda cluster: cluster.call(cluster.first, JobStopRequest(0, False))),
    ],
)
def test_job_starts_again_in_place_if_the_plan_lapses(cause, lapse):
    cluster = Worker()
    term = cluster.first.term
    cluster.plan(cause)
    lapse(cluster)
    cluster.run(3_000)
    cluster.let_job_exit()
    assert (cluster.starts, cluster.first.term) == ((2, 0), term)
    assert cluster.variables(cluster.first.id, "leader", "REASON")[-1] == "restart"


@pytest.mark.parametrize("lost", ["standby", "third"])
def test_drain_takes_another_successor_if_one_is_lost(lost):
    cluster = Worker()
    cluster.plan("drain")
    getattr(cluster, lost).kill()
    cluster.run(3_000)
    cluster.let_job_exit()
    assert cluster.starts == (1, 1)


def test_stop_is_proved_only_after_the_job_has_finished():
    cluster = Worker()
    cluster.plan("stop")
    cluster.run(20_000)
    assert not cluster.first.machines.lease_state.stop.is_proved
    cluster.let_job_exit()
    cluster.until(lambda: cluster.first.machines.lease_state.stop.is_proved, within_ms=2_000)


def test_run_after_a_restart_must_show_that_it_is_ready():
    cluster = Worker()
    cluster.plan("restart")
    cluster.let_job_exit()
    cluster.run(200)
    run = cluster.status(cluster.first).script
    assert (run.readiness, run.restarts) == ("starting", 0)


def test_restart_is_refused_while_the_job_is_moving():
    cluster = Worker()
    cluster.plan("transfer")
    assert "finishing before a transfer" in cluster.first.replica.placement.why_no_restart(cluster.first.term)


def test_health_check_does_not_count_until_the_next_run():
    cluster = Worker()
    scheduler = cluster.first.scheduler
    cluster.plan("restart")
    line = {"kind": "output", "seq": scheduler.leader_hook.last.course.seq, "stream": "stdout", "line": "warm shutdown"}
    cluster.first.guard.reports.append(line)
    cluster.run(500)
    assert scheduler.node_condition.check_context.is_restarting
    cluster.let_job_exit()
    cluster.run(500)
    assert not scheduler.node_condition.check_context.is_restarting


def test_job_that_fails_its_check_gets_no_stop_grace():
    cluster = Worker()
    cluster.first.set_check(**FAILS)
    cluster.run(500)
    assert (cluster.graces, cluster.starts) == ([], (1, 1))


@each_cause
def test_quorum_loss_ends_the_long_stop(cause):
    cluster = Worker()
    cluster.plan(cause)
    cluster.isolate(cluster.first.id)
    cluster.until(lambda: cluster.first.guard.told[-1] == "follower", within_ms=1_100)
    assert not cluster.first.replica.placement.finish_before_shutdown()


@pytest.mark.parametrize("cause", ["restart", "stop", "shutdown"])
def test_lost_link_cuts_the_stop_short_even_without_a_successor(cause):
    cluster = Worker(1, 0, 0)
    cluster.plan(cause)
    cluster.first.set_check(link_failure="eth1 is down")
    cluster.run(500)
    assert (cluster.graces, cluster.starts) == ([STOP_GRACE_MS, None], (1, 0))


def test_transfer_during_a_pause_leaves_the_job_running():
    cluster = Worker()
    cluster.call(cluster.first, HooksPause(0, paused=True))
    cluster.plan("transfer")
    assert (cluster.graces, cluster.standby.role) == ([], Role.LEADER)
    assert cluster.first.replica.placement.finish_before_shutdown()


def resumed_elsewhere():
    cluster = Worker()
    cluster.call(cluster.first, HooksPause(0, paused=True))
    cluster.plan("transfer")
    cluster.call(cluster.standby, HooksPause(0, paused=False))
    cluster.run(60_000)
    return cluster


def test_job_finishes_at_a_resume_before_it_moves():
    cluster = resumed_elsewhere()
    assert (cluster.graces, cluster.starts, cluster.first.guard.running) == ([STOP_GRACE_MS], (1, 0), "leader")
    assert "is finishing on" in " ".join(judge(cluster.statuses()).lines())
    cluster.let_job_exit()
    assert cluster.starts == (1, 1)


def test_removal_cuts_the_stop_at_a_resume_short():
    cluster = resumed_elsewhere()
    assert cluster.call(cluster.standby, MembershipChange(0, remove=(cluster.first.id,))).outcome == Outcome.DONE
    cluster.run(500)
    assert cluster.first.guard.running != "leader"


def remove_first(cluster, for_ms):
    """Repeat the request as a client does; return the last reply."""
    until = cluster.now + for_ms
    while True:
        reply = cluster.call(cluster.led(), MembershipChange(0, remove=(cluster.first.id,)))
        if reply.outcome != Outcome.REFUSED or cluster.now >= until:
            return reply
        cluster.run(100)


@pytest.mark.parametrize("has_fit_successor", [True, False])
def test_job_finishes_before_its_node_is_removed(has_fit_successor):
    cluster = Worker()
    for node in () if has_fit_successor else (cluster.standby, cluster.third):
        node.set_check(**FAILS)
    cluster.run(500)
    reply = remove_first(cluster, 10_000)
    assert "is finishing" in reply.message and reply.result > STOP_GRACE_MS
    assert (cluster.graces, cluster.starts) == ([STOP_GRACE_MS], (1, 0))
    cluster.let_job_exit()
    assert (cluster.starts == (1, 1)) is has_fit_successor
    remove_first(cluster, 5_000)
    cluster.run(3_000)
    assert cluster.first.id not in cluster.led().replica.raft.memberships.current.members
    assert cluster.starts == (1, 1)


def test_job_starts_again_if_its_removal_is_given_up():
    cluster = Worker()
    remove_first(cluster, 500)
    cluster.run(3_000)
    cluster.let_job_exit()
    assert cluster.starts == (2, 0)


@pytest.mark.parametrize("cause", ["", "transfer"])
def test_resume_says_whether_it_moves_the_job(cause):
    cluster = Worker(stop_grace_ms=0)
    cluster.call(cluster.first, HooksPause(0, paused=True))
    cluster.plan(cause)
    said = move_at_resume({node.id: cluster.status(node) for node in cluster.running})
    assert said == (f"the job moves from {cluster.first.id} to {cluster.standby.id}" if cause else "")
    cluster.call(cluster.led(), HooksPause(0, paused=False))
    assert not move_at_resume({node.id: cluster.status(node) for node in cluster.running})


def test_leader_hook_that_has_exited_has_nothing_to_finish():
    cluster = Worker(mode=Mode.ANY)
    cluster.let_job_exit(0, "exit")
    cluster.plan("transfer")
    assert (cluster.graces, cluster.starts) == ([], (1, 1))


@pytest.mark.parametrize("stop_grace_ms", [0, STOP_GRACE_MS])
def test_standby_starts_no_job_while_the_cluster_shuts_down(stop_grace_ms):
    cluster = Worker(stop_grace_ms=stop_grace_ms)
    for node in cluster.running:
        node.replica.placement.expect_cluster_stop()
    cluster.first.kill()
    cluster.run(10_000)
    assert cluster.starts == (1, 0)
    assert "shutting down" in cluster.status(cluster.led()).script_lease.waits_for
    for node in cluster.running:
        node.replica.placement.forget_cluster_stop()
    cluster.run(1_000)
    assert cluster.starts == (1, 1)


def test_resume_promises_no_move_while_the_node_of_the_job_is_silent():
    cluster = Worker(stop_grace_ms=0)
    cluster.call(cluster.first, HooksPause(0, paused=True))
    cluster.plan("transfer")
    statuses = {node.id: cluster.status(node) for node in cluster.running} | {cluster.first.id: None}
    assert move_at_resume(statuses).endswith(f"once it is known to have stopped on {cluster.first.id}")


def expect_quorum_loss(cluster, for_ms):
    for _ in range(for_ms // 500):
        for node in cluster.running:
            node.replica.placement.expect_quorum_loss()
        cluster.run(500)


def test_job_finishes_before_the_quorum_ends_and_returns_if_the_command_is_killed():
    cluster = Worker()
    term = cluster.first.term
    expect_quorum_loss(cluster, 10_000)
    assert (cluster.graces, cluster.finishing.cause, cluster.first.term) == ([STOP_GRACE_MS], "stop", term)
    cluster.let_job_exit()
    expect_quorum_loss(cluster, 20_000)
    assert (cluster.starts, cluster.holders(), cluster.first.term) == ((1, 0), [], term + 1)
    cluster.run(CLUSTER_STOPS_MS)
    assert sum(cluster.starts) == 2


def test_job_keeps_running_in_a_pause_although_the_quorum_ends():
    cluster = Worker()
    assert cluster.call(cluster.first, HooksPause(0, True)).outcome == Outcome.DONE
    term = cluster.first.term
    expect_quorum_loss(cluster, 2_000)
    assert (cluster.graces, cluster.first.term) == ([], term)
