"""The statuses of virtual clusters whose job is in each phase. Of three nodes, n1 is preferred and n3 a tie-breaker."""

from msgspec.structs import replace

from tests.replica.virtual_cluster import VirtualCluster
from tests.replica.virtual_service import FAILS, Service, pair
from zraft.wire.requests import HooksPause, JobStopRequest


def no_job():
    cluster = VirtualCluster(1).start()
    leader = cluster.led()
    cluster.run(100)
    return {leader.id: cluster.status(leader)}


def starting():
    return _alone().statuses()


def running():
    return _after(pair(), 2_000)


def slow_start():
    return _after(pair(checks={"n1": {"is_unproven": True}}), 4_000)


def crashed():
    service = _alone()
    service["n1"].guard.leader_ends(1)
    service["n1"].turn()
    return service.statuses()


def failing_check():
    service = _alone()
    service["n1"].set_check(**FAILS)
    return _after(service, 100)


def lost_processes():
    statuses = running()
    return statuses | {"n1": replace(statuses["n1"], script=replace(statuses["n1"].script, has_lost_processes=True))}


def cut():
    service = Service(10, 1, 0)
    service["n1"].scheduler.settings = replace(service["n1"].scheduler.settings, grace_ms=60_000)
    service.served_by("n1")
    service.run(2_000)
    service.isolate("n1")
    service.led(other_than="n1")
    return _after(service, 3_500)


def lost_in_pause():
    service = pair()
    service.call(service.led(), HooksPause(0, True))
    service.run(100)
    service["n1"].kill()
    service.led(other_than="n1")
    return _after(service, 1_000)


def stopped():
    service = pair()
    service.call(service.led(), JobStopRequest(0, True, "migration"))
    return _after(service, 5_000)


def cut_in_pause():
    service = pair()
    service.call(service.led(), HooksPause(0, True))
    service.run(100)
    service.isolate("n1")
    service.led(other_than="n1")
    return _after(service, 1_000)


def without_job(statuses, *names):
    """Return the statuses as they would be if these nodes had no job."""
    changed = dict(statuses)
    for name in names:
        condition = replace(statuses[name].condition, has_job=False)
        changed[name] = replace(statuses[name], has_job=False, script=None, condition=condition)
    return changed


def _alone():
    service = Service(1)
    service.served_by("n1")
    return service


def _after(service, span_ms):
    service.run(span_ms)
    return service.statuses()
