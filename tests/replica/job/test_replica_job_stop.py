"""The stop of the job, and its proof. In virtual time."""

import pytest
from msgspec import msgpack

from tests.replica.virtual_service import FAILS, REQUIRED, Service, pair
from zraft.wire.job_stop import Start, Stop, StopProved
from zraft.wire.requests import HooksPause, JobStopQuery, JobStopRequest, Outcome
from zraft.wire.script_lease import Claim, LeaseState, entry_data


def stop(service, reason="migration"):
    reply = service.call(service.led(), JobStopRequest(0, True, reason))
    service.run(50)
    return reply


def start(service):
    assert service.call(service.led(), JobStopRequest(0, False)).outcome == Outcome.DONE


def view(service):
    return service.status(service.led()).script_lease.stop


def proved(service):
    service.until(lambda: view(service).awaits is None, "the stop is proved", 20_000)


def runs(service):
    return sum(node.guard.told.count("leader") for node in service.running)


def restart(service, *ids):
    for id in ids:
        service[id].kill()
    for id in ids:
        service.boot(id)


def without_follower_script(*ids):
    service = Service(10, 1, 0)
    service.programs = {event: program for event, program in service.programs.items() if event != "follower"}
    restart(service, *ids)
    service.until(lambda: "leader" in service["n1"].guard.told, "n1 serves", 20_000)
    service.run(300)
    return service


def cut_off_holder(service):
    service.isolate("n1")
    service.led(other_than="n1")


@pytest.mark.parametrize("priorities", [(1,), (10, 1, 0)])
def test_holder_ends_the_job_as_at_a_handover_and_leads_the_next_term(priorities):
    service = Service(*priorities)
    service.served_by("n1")
    term = service["n1"].term
    stop(service)
    assert (service.led().id, service.led().term, service.holders()) == ("n1", term + 1, [])
    assert service.variables("n1", "follower", "REASON")[-1] == "transfer"
    proved(service)
    assert service.call(service.led(), JobStopQuery(0)).result["reason"] == "migration"
    start(service)
    assert service.served_by("n1") < 200
    assert service.call(service.led(), JobStopQuery(0)).result is None


def test_stop_and_its_proof_outlast_snapshots_and_restarts_of_all_nodes():
    service = pair()
    stop(service)
    proved(service)
    index = service.status(service.led()).last_index
    while any(each.first_index <= index for each in service.statuses().values()):
        service.open_session(service.led())
    restart(service, *service.ids)
    service["n1"].kill()
    service.run(5_000)
    assert runs(service) == 0 and view(service).awaits is None


def test_repeated_commands_change_nothing():
    service = pair()
    stop(service)
    proved(service)
    first = view(service)
    term = service.led().term
    assert stop(service, "again").outcome == Outcome.DONE
    assert (view(service).number, view(service).reason, view(service).awaits) == (first.number, "migration", None)
    before = runs(service)
    for _ in range(2):
        start(service)
        service.served_by("n1")
    assert (runs(service), service.led().term) == (before + 1, term)
    assert [each.data["what"] for each in service["n1"].events if each.kind == "job"] == ["stopped", "started"]


def test_time_proves_the_stop_of_a_silent_holder_only_after_its_lease():
    """Work on a host that is cut off goes on until a limit ends it, as in hashicorp/nomad#11943."""
    service = without_follower_script("n1", "n2", "n3")
    cut_off_holder(service)
    elected_at = service.now
    stop(service)
    assert (view(service).awaits, view(service).node) == ("lease", "n1")
    proved(service)
    assert service.now - elected_at >= service["n1"].scheduler.settings.handover_ms


@pytest.mark.parametrize("restarted", [(), ("n2", "n3")])
def test_follower_script_of_a_silent_holder_needs_its_report(restarted):
    """Only n1 has one. A host that comes back must not take its work up again (hashicorp/nomad#15483)."""
    service = without_follower_script("n2", "n3")
    cut_off_holder(service)
    stop(service)
    restart(service, *restarted)
    before = runs(service)
    service.run(10_000)
    assert (view(service).awaits, view(service).node) == ("report", "n1")
    service.heal()
    proved(service)
    service.run(5_000)
    assert runs(service) == before


def test_failed_follower_script_is_no_proof_until_a_retry_succeeds():
    """A failed stop action must stay in sight (ClusterLabs/pacemaker#1049)."""
    service = Service(1)
    service.served_by("n1")
    service["n1"].guard.failing = ("follower",)
    stop(service)
    service.run(5_000)
    assert (view(service).awaits, view(service).node) == ("repair", "n1")
    service["n1"].guard.failing = ()
    proved(service)


def test_running_follower_script_is_no_proof():
    service = Service(1)
    service.served_by("n1")
    service["n1"].guard.cleaning = True
    stop(service)
    service.run(5_000)
    assert view(service).awaits == "cleanup"


def test_slow_cleanup_moves_leadership_only_once_the_job_waits():
    service = Service(1, 1, 1)
    service.until(service.holders, "a node serves", 20_000)
    service.run(300)
    holder = service.led()
    holder.guard.cleaning = True
    stop(service)
    service.run(10_000)
    assert service.led() is holder
    start(service)
    service.until(lambda: service.led() is not holder, "another node leads", 10_000)


def test_leader_without_a_cleanup_does_not_wake_to_look_for_an_idle_peer():
    service = pair()
    replica = service["n1"].replica
    replica.turn()
    assert replica.placement.deadline > service.now + replica.raft.settings.heartbeat_interval_ms


@pytest.mark.parametrize("is_required", [True, False])
def test_start_waits_only_for_a_required_check_to_pass_again(is_required):
    service = pair()
    stop(service)
    proved(service)
    service["n1"].set_check(is_required=is_required, passed_after_start=0)
    start(service)
    service.run(2_000)
    assert service.holders() == ([] if is_required else ["n1"])
    assert ("health check" in service.status(service["n1"]).script_lease.waits_for) is is_required
    service["n1"].set_check(is_required=is_required, passed_after_start=1)
    assert service.served_by("n1") < 200


def test_successor_also_waits_for_its_check_after_a_start():
    service = pair()
    stop(service)
    proved(service)
    for id in ("n1", "n2"):
        service[id].set_check(is_required=True, passed_after_start=0)
    start(service)
    service["n1"].set_check(**REQUIRED, passed_after_start=0)
    service.run(5_000)
    assert (service.led().id, service.holders()) == ("n2", [])
    service["n2"].set_check(is_required=True, passed_after_start=1)
    service.served_by("n2")


def test_time_never_proves_the_end_of_an_unbounded_lease():
    service = without_follower_script("n1", "n2", "n3")
    service.call(service.led(), HooksPause(0, True))
    service.run(200)
    cut_off_holder(service)
    service.call(service.led(), HooksPause(0, False))
    stop(service)
    service.run(30_000)
    assert view(service).awaits == "notice"
    service.heal()
    proved(service)


def test_stop_excludes_a_pause_and_a_restart():
    service = pair()
    service.call(service.led(), HooksPause(0, True))
    assert "zraft hooks resume" in stop(service).message and view(service) is None
    service.call(service.led(), HooksPause(0, False))
    service.run(200)
    stop(service)
    proved(service)
    leader = service.led()
    assert "zraft job start" in service.call(leader, HooksPause(0, True)).message
    assert "zraft job start" in leader.replica.placement.why_no_restart(leader.term)


def test_deposed_leader_does_not_vouch_for_a_stop():
    service = pair()
    stop(service)
    proved(service)
    service.isolate("n1")
    assert service.call(service["n1"], JobStopQuery(0)).outcome == Outcome.REFUSED


def test_failed_checks_during_a_stop_cause_no_probation_and_no_last_resort():
    service = pair()
    stop(service)
    before = runs(service)
    for node in service.running:
        node.set_check(**FAILS)
    service.run(70_000)
    assert runs(service) == before and not any(each.condition.probation for each in service.statuses().values())


def test_start_overrides_no_required_check():
    service = pair()
    stop(service)
    for node in service.running:
        node.set_check(**REQUIRED)
    proved(service)
    start(service)
    service.run(10_000)
    assert service.holders() == []


def test_start_ends_the_backoff_and_begins_an_ordinary_start():
    """A resource stayed failed after it was enabled again in ClusterLabs/pcs#57."""
    service = Service(1)
    node = service["n1"]
    for count in range(1, 9):
        service.until(lambda count=count: runs(service) == count, "the job runs again", 400_000)
        service.run(10)
        node.guard.leader_ends(1)
        node.turn()
    stop(service)
    proved(service)
    assert service.status(node).script.retry_ms > 2_000
    start(service)
    assert service.served_by("n1") < 200 and service.status(node).outage.lasted_ms < 600


def test_lease_after_a_stop_is_void():
    state = LeaseState()
    state.apply(Claim(1, b"a", b"b").entry("n1", 9), 1, 0)
    state.apply(entry_data(Stop()), 2, 0)
    state.apply(Claim(2, b"c", b"d").entry("n2", 9), 2, 0)
    assert state.is_held_by("n1", 1)


def test_proof_of_an_earlier_stop_does_not_count():
    state = LeaseState()
    for change in (Stop(), Start(), Stop(), StopProved(0)):
        state.apply(entry_data(change), 1, 0)
    assert state.is_stopped and not state.stop.is_proved


def test_state_without_a_stop_is_encoded_as_before():
    assert msgpack.decode(msgpack.encode(LeaseState())) == {"held": None, "paused": False, "changes": 0}
