"""The service Maintenance: status, alarms, hashes, snapshots, and moving the leader."""

import asyncio
import hashlib
import tempfile
import zlib
from contextlib import ExitStack
from typing import IO

from zraft.admin.observe.leader import transfer
from zraft.admin.verification import verify
from zraft.client.calls.pages import Pages
from zraft.cluster.backup import write_padded
from zraft.errors import Compacted, Unavailable
from zraft.gateway.etcd import messages_pb2 as pb
from zraft.gateway.etcd.alarms import alarms_in, all_alarms, check_disarmed
from zraft.gateway.etcd.cluster import members
from zraft.gateway.etcd.failures import Code, Failure, no_leader, refusal, too_many, unimplemented
from zraft.gateway.etcd.kv import read_serializable
from zraft.gateway.etcd.member import Member
from zraft.gateway.etcd.service import Call, Kind, Send, Service
from zraft.gateway.probes import ETCD_SERVER
from zraft.gateway.users import Right
from zraft.machines.kv.commands import MACHINE, Range, encode
from zraft.raft.types import Role

VERIFY_S = 60.0
"""How long the nodes may take to compute their digests."""
BLOB_BYTES = 32 << 10
SPOOLED_BYTES_MAX = 32 << 20
"""A larger snapshot waits in a temporary file until it is sent."""

service = Service("etcdserverpb.Maintenance")
service.lacks("Downgrade", "maintenance/downgrade", "see zraft help upgrading")


@service.method("Status", "maintenance/status", pb.Empty, Right.READ)
async def status(call: Call, request: pb.Empty) -> pb.StatusResponse:
    """Say what the node knows of itself; that needs no leader."""
    member = call.member
    own = await member.status()
    revision = await member.own_revision(own)
    errors = [] if own.leader else [no_leader().message]
    errors += [f"memberID:{each.memberID} alarm:{pb.AlarmType.Name(each.alarm)} " for each in alarms_in(member, [own])]
    size = max(1, own.store_bytes or 0)  # JSON leaves out 0, and clients count on this field.
    return pb.StatusResponse(
        header=member.header(revision),
        version=ETCD_SERVER,
        dbSize=size,
        dbSizeInUse=size,
        dbSizeQuota=own.store_bytes_max,
        leader=member.id_of(own.leader) if own.leader else 0,
        raftIndex=own.commit_index,
        raftAppliedIndex=own.last_applied,
        raftTerm=own.term,
        errors=errors,
        isLearner=own.role == Role.LEARNER,
    )


@service.method("Alarm", "maintenance/alarm", pb.AlarmRequest, Right.READ)
async def alarm(call: Call, request: pb.AlarmRequest) -> pb.AlarmResponse:
    """List the alarms. A request to disarm one only checks whether its cause has gone."""
    member = call.member
    found = []
    if request.action == pb.AlarmRequest.GET:
        found = [each for each in await all_alarms(member) if request.alarm in (pb.NONE, each.alarm)]
    elif request.action == pb.AlarmRequest.DEACTIVATE:
        call.needs(Right.ADMINISTER)
        await check_disarmed(member, request)
    else:
        raise unimplemented("an alarm comes only from its cause, which zraft status shows")
    return pb.AlarmResponse(header=member.header(await member.own_revision(await member.status())), alarms=found)


@service.method("Defragment", "maintenance/defragment", pb.Empty, Right.ADMINISTER)
async def defragment(call: Call, request: pb.Empty) -> pb.Done:
    """Only check that the node answers: there is nothing to defragment.

    Its store is in memory, and its files are written in one piece.
    """
    await call.member.status()
    return pb.Done()


@service.method("Hash", "maintenance/hash", pb.Empty, Right.ADMINISTER, Kind.WAITING)
async def hash_all(call: Call, request: pb.Empty) -> pb.HashResponse:
    """Return a hash of the node's store."""
    checksum = await _hash(call.member)
    return pb.HashResponse(header=call.member.header(await call.member.revision()), hash=checksum)


@service.method("HashKV", "maintenance/hashkv", pb.HashKVRequest, Right.ADMINISTER, Kind.WAITING)
async def hash_keys(call: Call, request: pb.HashKVRequest) -> pb.HashKVResponse:
    """Return a hash of the node's entries at a revision, and say how far the history reaches."""
    member = call.member
    compacted = -1  # As in etcd, this means that nothing has been compacted.
    revision = await member.revision()
    has_diverged = any(member.node in each.nodes for each in (await member.status()).differences or ())
    # A diverged node refuses reads, so its digest is used. That differs from all other hashes, as it should.
    checksum = await _hash(member) if has_diverged else await _hash_at(member, max(0, request.revision) or revision)
    try:  # If the first revision cannot be read, the error tells how far the history is compacted.
        await member.store.kv.read(Range(b"\0", revision=1, count_only=True))
    except Compacted as error:
        compacted = error.revision
    return pb.HashKVResponse(header=member.header(revision), hash=checksum, compact_revision=compacted)


async def _hash_at(member: Member, revision: int) -> int:
    """Return the CRC-32 of all entries at a revision. Unlike the digest, it is the same in every term."""
    pages = Pages(Range(b"\0", b"", revision=revision, uncounted=True))
    checksum = 0
    while pages.next is not None:
        for entry in pages.add(await read_serializable(member, pages.next)):
            checksum = zlib.crc32(encode(entry), checksum)
    return checksum


async def _hash(member: Member) -> int:
    """Return the first 32 bits of the digest that ``zraft verify`` shows."""
    backend = member.backend
    node = (await member.status()).node
    compared = await backend.run(verify, backend.config, VERIFY_S)
    digest = compared.digests.get(MACHINE, {}).get(node)
    if digest is None:
        raise Failure(Code.UNAVAILABLE, f"zraft: {node} has no digest: {compared.not_compared.get(node, 'no member')}")
    return int(digest[:8], 16)


@service.method("MoveLeader", "maintenance/transfer-leadership", pb.MoveLeaderRequest, Right.ADMINISTER)
async def move_leader(call: Call, request: pb.MoveLeaderRequest) -> pb.Done:
    """Transfer leadership, and answer once the other node leads."""
    member = call.member
    backend = call.member.backend
    if (await member.status()).role != Role.LEADER:
        raise refusal(Code.FAILED_PRECONDITION, "not leader")
    voters = {each.ID: each.name for each in await members(member, is_linearizable=True) if not each.isLearner}
    if request.targetID not in voters:
        raise refusal(Code.FAILED_PRECONDITION, "bad leader transferee")
    leader = await backend.run(transfer, backend.config, voters[request.targetID], member.settings.timeout_s)
    member.meet(leader.node, leader.term)
    return pb.Done()


@service.method("Snapshot", "maintenance/snapshot", pb.Empty, Right.ADMINISTER, Kind.STREAM)
async def snapshot(call: Call, request: pb.Empty, send: Send) -> None:
    """Send a backup from the node, and then its SHA-256; ``zraft snapshot restore`` takes both as one file.

    The whole backup is fetched first: its head has its checksum, and a slow client then costs the node nothing.
    """
    if call.common.snapshots.locked():
        raise too_many()
    backend = call.member.backend
    timeout_s = call.member.settings.timeout_s
    try:
        with ExitStack() as held:
            await call.common.snapshots.acquire()
            held.callback(call.common.snapshots.release)
            file = held.enter_context(tempfile.SpooledTemporaryFile(SPOOLED_BYTES_MAX))
            fetch = backend.run(write_padded, backend.config, file, node=backend.node, timeout_s=timeout_s)
            size = await _outlasting(asyncio.create_task(fetch), held)
            await _send_file(file, size, send)
    except Unavailable as error:
        raise Failure(Code.UNAVAILABLE, f"zraft: {error}") from error
    except OSError as error:
        reason = f"the gateway cannot keep the snapshot in a temporary file ({error}); give it a TMPDIR with room"
        raise Failure(Code.RESOURCE_EXHAUSTED, f"zraft: {reason}") from error


async def _outlasting(fetching: asyncio.Task[int], held: ExitStack) -> int:
    """Wait for the fetch of a backup, and return its size.

    If the client leaves, the fetch goes on, and the resources in `held` are released only at its end. A node keeps a
    half-read backup for 30 s, and only a few, so broken fetches would block all backups.
    """
    try:
        return await asyncio.shield(fetching)
    except asyncio.CancelledError:
        kept = held.pop_all()  # The client has gone, so a failure of the fetch is ignored.
        asyncio.gather(fetching, return_exceptions=True).add_done_callback(lambda _: kept.close())
        raise


async def _send_file(file: IO[bytes], size: int, send: Send) -> None:
    digest = hashlib.sha256()
    file.seek(0)
    while blob := await asyncio.to_thread(file.read, BLOB_BYTES):
        digest.update(blob)
        size -= len(blob)
        await send(pb.SnapshotResponse(blob=blob, remaining_bytes=size))
    await send(pb.SnapshotResponse(blob=digest.digest()))
