"""The service Lease. The client keeps its leases alive, through any gateway; a gateway keeps none."""

from collections.abc import Iterator
from contextlib import contextmanager

from zraft.errors import Unavailable
from zraft.gateway.etcd import messages_pb2 as pb
from zraft.gateway.etcd.failures import Code, Failure, no_leader, refusal
from zraft.gateway.etcd.fields import lease_of
from zraft.gateway.etcd.grants import grant_lease
from zraft.gateway.etcd.service import Call, Kind, Requests, Send, Service
from zraft.gateway.users import Right
from zraft.machines.kv.commands import LEASE_S_MAX

service = Service("etcdserverpb.Lease")


@service.method("LeaseGrant", "lease/grant", pb.LeaseGrantRequest, Right.WRITE)
async def grant(call: Call, request: pb.LeaseGrantRequest) -> pb.LeaseGrantResponse:
    """Create a lease."""
    if request.TTL > LEASE_S_MAX:
        raise refusal(Code.OUT_OF_RANGE, "too large lease TTL")
    if request.ID < 0:
        raise Failure(Code.INVALID_ARGUMENT, "zraft: the ID of a lease is positive; leave it out to get one")
    number, seconds = await grant_lease(call.member.store, call.user, max(0, request.TTL), request.ID)
    return pb.LeaseGrantResponse(header=call.member.header(), ID=number, TTL=seconds)


@service.method("LeaseRevoke", "lease/revoke kv/lease/revoke", pb.LeaseRequest, Right.WRITE)
async def revoke(call: Call, request: pb.LeaseRequest) -> pb.Done:
    """End a lease, and remove its keys."""
    await call.member.store.leases.end(lease_of(request.ID))
    return pb.Done(header=call.member.header())


@service.method("LeaseKeepAlive", "lease/keepalive", pb.LeaseRequest, Right.WRITE, Kind.DIALOGUE)
async def keep_alive(call: Call, requests: Requests, send: Send) -> None:
    """Give leases their full time again. The answer for one that has ended has no time."""
    async for request in requests:
        with _at_leader():
            seconds = await call.member.store.leases.renew(max(0, request.ID))
        await send(pb.LeaseKeepAliveResponse(header=call.member.header(), ID=request.ID, TTL=seconds))


@service.method("LeaseTimeToLive", "lease/timetolive kv/lease/timetolive", pb.LeaseTimeToLiveRequest, Right.READ)
async def time_to_live(call: Call, request: pb.LeaseTimeToLiveRequest) -> pb.LeaseTimeToLiveResponse:
    """Say how long a lease lasts; -1 if it has ended."""
    with _at_leader():
        view = await call.member.store.leases.view(max(0, request.ID))
    if view is None:
        return pb.LeaseTimeToLiveResponse(header=call.member.header(), ID=request.ID, TTL=-1)
    _, granted_s, left_s, keys = view
    return pb.LeaseTimeToLiveResponse(
        header=call.member.header(), ID=request.ID, TTL=left_s, grantedTTL=granted_s, keys=keys if request.keys else ()
    )


@service.method("LeaseLeases", "lease/leases kv/lease/leases", pb.Empty, Right.READ)
async def leases(call: Call, request: pb.Empty) -> pb.LeaseLeasesResponse:
    """List all leases."""
    numbers = await call.member.store.leases.numbers()
    return pb.LeaseLeasesResponse(header=call.member.header(), leases=[pb.LeaseStatus(ID=each) for each in numbers])


@contextmanager
def _at_leader() -> Iterator[None]:
    """Report an unavailable cluster as etcd's error "no leader"."""
    try:
        yield
    except Unavailable as error:
        raise no_leader() from error
