"""Scripts come to rest, and still run wherever they can: probation, slow disks, failed switchovers. In virtual time."""

import pytest

from tests.replica.virtual_leases import runs
from tests.replica.virtual_service import FAILS, Service, pair
from zraft.admin.observe.verdict import Level
from zraft.config.job.definition import Mode
from zraft.hooks.deciding.health_check import Recovery
from zraft.hooks.deciding.probation import Probation
from zraft.hooks.programs import Program
from zraft.job.state.standbys import failback_warning
from zraft.wire.requests import OpenSession, Outcome, TransferRequest

pytestmark = pytest.mark.medium

REQUIRED = {"is_required": True}


def starts(service):
    """Return how often the leader script has started, from its first start on n1."""
    terms = {id: [*map(int, service.variables(id, "leader", "TERM"))] for id in service.ids}
    return sum(term >= terms["n1"][0] for each in terms.values() for term in each)


def runs_of(node):
    return [order["seq"] for order in node.guard.orders if order.get("event") == "leader"]


def fail(service, id, code=1):
    service[id].guard.leader_ends(code)
    service[id].turn()


def transfer(service, id):
    return service.call(service.led(), TransferRequest(0, id))


def on_probation():
    service = pair()
    fail(service, "n1")
    service.served_by("n2")
    return service


# -- probation ---------------------------------------------------------------------------------------------------------


def test_time_alone_brings_no_failback_after_a_failed_script():
    """As in keepalived#1703, where the preferred host has no link."""
    service = on_probation()
    service.run(400_000)
    assert starts(service) == 2
    service.says(Level.OK, "n1 gets no failback: its leader hook failed")
    assert service.status(service["n1"]).condition.is_pending, "a leader of version 0.13 knows only this"


@pytest.mark.parametrize("code", [1, 127])
def test_transfer_ends_the_pause_and_the_probation(code):
    service = pair()
    fail(service, "n1", code)
    service.served_by("n2")
    assert service.status(service["n1"]).condition.declines
    assert transfer(service, "n1").outcome == Outcome.DONE
    assert service.served_by("n1") < 300
    transfer(service, "n2")
    service.served_by("n2")
    service.served_by("n1")


def test_transfer_to_a_node_that_stops_is_still_refused():
    service = on_probation()
    service["n1"].replica.transfer_leadership()
    service["n1"].turn()
    service.run(300)
    assert transfer(service, "n1").outcome == Outcome.INVALID


def test_script_that_has_served_for_long_earns_another_doubtful_failback():
    service = on_probation()
    for count in (1, 2):
        service["n1"].set_check(recoveries=count, recovery=Recovery.AFTER_SCRIPT)
        service.served_by("n1")
        service.run(300_000 if count == 1 else 0)
        fail(service, "n1")
        service.served_by("n2")


def test_single_fast_writes_between_slow_ones_are_no_evidence():
    probation = Probation()
    probation.disk_stalled()
    causes = []
    for is_fast in (True, True, False, True, True, True):
        probation.wrote(is_fast=is_fast)
        causes.append(probation.cause)
    assert causes == ["disk"] * 5 + [""]


def test_transfer_to_the_leader_runs_its_failed_script_at_once():
    service = Service(1, 0, 0)
    service.served_by("n1")
    fail(service, "n1", 127)
    service.run(100)
    assert starts(service) == 1
    transfer(service, "n1")
    service.run(100)
    assert starts(service) == 2


@pytest.mark.parametrize(
    ("recovery", "failbacks"),
    [
        (Recovery.BY_ITSELF, 3),
        (Recovery.SOON_AFTER_SCRIPT, 1),
        (Recovery.AFTER_SCRIPT, 1),
        (Recovery.OTHER_QUESTION, 0),
    ],
)
def test_recovery_that_a_script_may_explain_counts_once(recovery, failbacks):
    service = on_probation()
    for count in range(1, 4):
        service["n1"].set_check(recoveries=count, recovery=recovery)
        service.run(30_000)
        if service.holders() == ["n1"]:
            fail(service, "n1")
            service.served_by("n2")
    assert len(runs(service["n1"], "leader")) == 1 + failbacks


def test_check_that_fails_only_on_the_leader_comes_to_rest_and_still_fails_over():
    """As in keepalived#198: the check passes on any node that lacks the address."""
    service = pair()

    def lose_by_check(id, to):
        service[id].set_check(**FAILS)
        service.served_by(to)
        service[id].set_check(recovery=Recovery.OTHER_QUESTION)

    lose_by_check("n1", to="n2")
    service.served_by("n1")
    lose_by_check("n1", to="n2")
    service.run(200_000)
    assert service.holders() == ["n2"]
    lose_by_check("n2", to="n1")


def test_node_without_a_fault_is_tried_before_one_on_probation():
    service = Service(10, 5, 1)
    service.served_by("n1")
    fail(service, "n1")
    service.served_by("n2")
    service.run(5_000)
    fail(service, "n2")
    service.served_by("n3")
    assert starts(service) == 3


@pytest.mark.parametrize(("recovery", "is_run"), [(Recovery.AFTER_SCRIPT, True), (Recovery.OTHER_QUESTION, False)])
def test_recovered_check_ends_a_long_pause(recovery, is_run):
    """As in keepalived#637: the switch of the service's network has been away for a minute."""
    service = Service(1, 0, 0)
    service.served_by("n1")
    for count in range(2, 8):
        fail(service, "n1")
        service.until(lambda count=count: starts(service) == count, within_ms=40_000)
        service.run(100)
    fail(service, "n1")
    service["n1"].set_check(recoveries=1, recovery=recovery)
    service.run(100)
    assert starts(service) == 7 + is_run


# -- disks -------------------------------------------------------------------------------------------------------------


def test_preferred_node_gets_the_script_back_only_when_its_disk_is_fast_again():
    """An idle cluster must notice the recovery too; in tikv/pd#10637 the leaders never returned."""
    service = Service(10, 1, 1)
    service.served_by("n1")
    service["n1"].disk.sync_ms = 1_400
    for _ in range(15):
        service.ask(service.led(), OpenSession(0))
        service.run(3_000)
    assert starts(service) == 2
    service.says(Level.OK, "n1 gets no failback: its disk has stalled")
    service["n1"].disk.sync_ms = 1
    assert service.served_by("n1") > 2_000
    service.run(70_000)  # The sessions expire.
    last = service["n1"].replica.raft.log.last_index
    service.run(20_000)
    assert service["n1"].replica.raft.log.last_index == last


@pytest.mark.parametrize("standby", ["drained", "unfit"])
def test_only_possible_script_outlasts_a_slow_write_but_not_a_disk_that_hangs(standby):
    """In hashicorp/raft#503 a leader with a hung disk stayed for ever."""
    service = pair()
    if standby == "drained":
        service.drain("n2")
    else:
        service["n2"].set_check(**FAILS)
    service.run(300)
    service["n1"].disk.stalled = True
    service.open_session(service["n1"])
    service.run(8_000)
    assert service.holders() == ["n1"] and starts(service) == 1
    service.until(lambda: "n1" not in service.holders(), "it leaves", 3_000)


# -- a leader that never served ----------------------------------------------------------------------------------------


@pytest.mark.parametrize("has_served", [False, True])
def test_former_primary_serves_again_after_a_failed_switchover(has_served):
    """As in repmgr#520. A standby that could not follow a primary which did serve has old data, and stays barred."""
    service = pair(checks={"n1": REQUIRED, "n2": REQUIRED})
    service["n1"].guard.failing = ("leader_changed",)
    transfer(service, "n2")
    service.served_by("n2")
    service.run(40_000 if has_served else 1_000)
    fail(service, "n2")
    service.run(900)
    assert (service.holders() == ["n1"]) is not has_served


def test_failure_to_follow_a_real_primary_outlasts_a_leader_that_never_served():
    service = Service(10, 1, 1, checks=dict.fromkeys(("n1", "n2", "n3"), REQUIRED))
    service.served_by("n1")
    service["n3"].kill()
    service.boot("n3", failing=("leader_changed",))
    service.run(1_000)
    service.drain("n1")
    service.served_by("n2")
    fail(service, "n2")
    service.run(5_000)
    assert not runs(service["n3"], "leader")


# -- nodes without the script ------------------------------------------------------------------------------------------


@pytest.mark.parametrize("priority", [1, 5])
def test_drain_moves_the_script_to_the_node_that_has_one_and_it_stays(priority):
    service = Service(10, priority, 1)
    service.served_by("n1")
    service["n2"].kill()
    service.programs = service.programs | {"leader": Program(("/example",), is_bundled=True)}
    service.boot("n2")
    service.run(1_000)
    service.drain("n1")
    service.served_by("n3")
    service.run(20_000)
    assert not runs(service["n2"], "leader") and starts(service) == 2
    assert "n2 has no job" in failback_warning(service.statuses(), "n2")
    assert not failback_warning(service.statuses(), "n3")
    before = len(runs(service["n3"], "leader"))
    transfer(service, "n2")
    service.until(lambda: len(runs(service["n3"], "leader")) > before, "leadership returns to a script", 2_000)


def test_only_node_with_a_script_keeps_leadership_while_that_fails():
    service = Service(10, 1, 1)
    service.served_by("n1")
    service.programs = service.programs | {"leader": Program(("/example",), is_bundled=True)}
    for id in ("n2", "n3"):
        service[id].kill()
        service.boot(id)
        service.run(1_000)
    term = service["n1"].term
    fail(service, "n1")
    service.until(lambda: starts(service) == 2)
    assert service["n1"].term == term


# -- the start, and the status -----------------------------------------------------------------------------------------


def test_leader_whose_cleanup_may_still_fail_is_not_named_to_scripts():
    service = Service(1, 1, 1)
    for node in service.nodes.values():
        node.kill()
    for node in service.nodes.values():
        node.start(lambda node=node: setattr(node.guard, "cleaning", True))
    leader = service.led()
    service.run(300)
    assert leader.replica.raft.is_established
    assert [node.replica.raft.confirmed_leader for node in service.running] == [None] * 3


def test_dead_service_is_failing_while_its_helpers_have_their_grace_period():
    service = Service(1, 0, 0)
    service.programs["leader"] = Program(("/leader",), mode=Mode.SERVICE)
    service.served_by("n1")
    node = service["n1"]
    node.guard.reports.append({"kind": "exited", "seq": runs_of(node)[-1], "exit_code": None, "signal": 9, "left": [7]})
    node.turn()
    service.says(Level.FAILING, "killed by signal 9")


def test_status_has_the_last_line_of_a_failed_check():
    service = pair()
    service["n2"].set_check(**FAILS, output="replication is 9 s behind")
    assert "its health check has printed: replication is 9 s behind" in service.status(service["n2"]).warnings


@pytest.mark.parametrize(("mode", "warns"), [(Mode.SERVICE, True), (Mode.ONESHOT, False), (Mode.ANY, False)])
def test_status_warns_at_once_of_processes_that_outlive_a_service(mode, warns):
    """As in repmgr#668. A hook in another mode may start a daemon."""
    service = Service(10, 1, 0)
    service.programs["leader"] = Program(("/start",), mode=mode)
    node = service["n1"]
    node.kill()
    service.boot("n1")
    service.served_by("n1")
    node.guard.reports.append(
        {"kind": "exited", "seq": runs_of(node)[-1], "exit_code": 0, "signal": None, "left": [77]}
    )
    node.turn()
    warnings = service.status(node).warnings
    assert ["the leader hook exited, but left process 77" in each for each in warnings] == [True] * warns
    transfer(service, "n2")
    service.served_by("n2")
    assert not service.status(node).warnings
