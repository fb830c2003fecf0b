"""The service Election, for clients that do not implement the queue of candidates themselves."""

from contextlib import aclosing

from zraft.client.asynchronous import AsyncElection
from zraft.client.locks import Election
from zraft.client.transactions import Delete, Put
from zraft.gateway.etcd import messages_pb2 as pb
from zraft.gateway.etcd.failures import Code, Failure
from zraft.gateway.etcd.fields import entry_of, lease_of
from zraft.gateway.etcd.lock_queue import still_there
from zraft.gateway.etcd.service import Call, Kind, Send, Service
from zraft.gateway.users import Right
from zraft.machines.kv.commands import KeyValue

service = Service("v3electionpb.Election")


@service.method("Campaign", "election/campaign", pb.CampaignRequest, Right.WRITE, Kind.WAITING)
async def campaign(call: Call, request: pb.CampaignRequest) -> pb.CampaignResponse:
    """Stand for election, and answer once the client leads."""
    entry, _ = await call.common.queues.acquire(call.user, request.name, request.lease, request.value)
    leader = pb.LeaderKey(name=request.name, key=entry.key, rev=entry.token, lease=entry.lease)
    return pb.CampaignResponse(header=call.member.header(entry.joined_at), leader=leader)


@service.method("Proclaim", "election/proclaim", pb.ProclaimRequest, Right.WRITE)
async def proclaim(call: Call, request: pb.ProclaimRequest) -> pb.Done:
    """Replace the value of a leader."""
    leader = _leader_of(request)
    put = Put(leader.key, request.value, lease_of(leader.lease), keep_lease=not leader.lease)
    result = await call.member.store.kv.transaction(when=[still_there(leader.key, leader.rev)], then=[put])
    if not result.succeeded:
        raise Failure(Code.UNKNOWN, "election: not leader")
    return pb.Done(header=call.member.header(result.revision, result.term))


@service.method("Resign", "election/resign", pb.ResignRequest, Right.WRITE)
async def resign(call: Call, request: pb.ResignRequest) -> pb.Done:
    """Let the next one lead; it does no harm if the client leads no longer."""
    leader = _leader_of(request)
    result = await call.member.store.kv.transaction(
        when=[still_there(leader.key, leader.rev)], then=[Delete(leader.key)]
    )
    return pb.Done(header=call.member.header(result.revision, result.term))


@service.method("Leader", "election/leader", pb.LeaderRequest, Right.READ)
async def leader(call: Call, request: pb.LeaderRequest) -> pb.LeaderResponse:
    """Return the entry of the leader."""
    entry, revision = await _election(call, request.name).first()
    if entry is None:
        raise Failure(Code.UNKNOWN, "election: no leader")
    return pb.LeaderResponse(header=call.member.header(revision), kv=entry_of(entry))


@service.method("Observe", "election/observe", pb.LeaderRequest, Right.READ, Kind.STREAM)
async def observe(call: Call, request: pb.LeaderRequest, send: Send) -> None:
    """Send the entry of the leader, now and after each change."""
    async with aclosing(_election(call, request.name).leaders()) as leaders:
        async for entry, revision in leaders:
            if entry is not None:
                await send(pb.LeaderResponse(header=call.member.header(revision), kv=entry_of(entry)))


class _Election(Election):
    """An election by etcd's rule: the oldest key below the name leads, whatever has written it."""

    def _check_leader(self, entry: KeyValue) -> None:
        """Accept any key."""


def _election(call: Call, name: bytes) -> AsyncElection:
    return AsyncElection(_Election(call.member.store._part._caller, name, ttl_s=0))  # It never campaigns.


def _leader_of(request: pb.ProclaimRequest | pb.ResignRequest) -> pb.LeaderKey:
    if not request.HasField("leader"):
        raise Failure(Code.UNKNOWN, '"leader" field must be provided')
    return request.leader
