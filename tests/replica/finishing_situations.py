"""A virtual pair whose job on n1 has a stop grace, and its statuses during planned stops. n3 is a tie-breaker."""

from msgspec.structs import replace

from tests.replica.virtual_service import pair
from zraft.wire.requests import HooksPause, JobStopRequest, TransferRequest


def with_stop_grace(stop_grace_ms=300_000):
    service = pair()
    scheduler = service["n1"].scheduler
    scheduler.settings = replace(scheduler.settings, stop_grace_ms=stop_grace_ms)
    service.run(2_000)
    return service


def draining(stop_grace_ms=300_000):
    service = with_stop_grace(stop_grace_ms)
    service.drain("n1")
    service.run(500)
    return service


def stopping():
    service = with_stop_grace()
    service.call(service["n1"], JobStopRequest(0, True, "migration"))
    service.run(500)
    return service


def without_successor():
    service = draining()
    service["n2"].kill()
    service.run(3_000)
    return service


def follower_in_pause():
    service = with_stop_grace()
    service.call(service["n1"], HooksPause(0, True))
    service.call(service["n1"], TransferRequest(0, "n2"))
    service.led(other_than="n1")
    service["n1"].replica.placement.finish_before_shutdown()
    return service


def exited(service):
    service["n1"].guard.leader_ends(0, "finish")
    service["n1"].turn()
    service.run(500)
    return service


def later(service, span_ms=4_000):
    service.run(span_ms)
    return service.statuses()


SITUATIONS = {
    "finishing": ("The job's node was drained.", lambda: later(draining(), 23_000)),
    "finishing_stop": ("After zraft job stop --reason migration.", lambda: later(stopping())),
    "finishing_in_pause": ("Hooks are paused, and the follower n1 shuts down.", lambda: later(follower_in_pause())),
    "finishing_alone": ("n1 was drained, and then its only standby was lost.", lambda: later(without_successor())),
    "finished_alone": (
        "The job finished on the drained n1, whose standby is lost.",
        lambda: later(exited(without_successor())),
    ),
}
