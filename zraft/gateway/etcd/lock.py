"""The service Lock, for clients that do not implement the queue of waiters themselves."""

from zraft.gateway.etcd import messages_pb2 as pb
from zraft.gateway.etcd.fields import key_of
from zraft.gateway.etcd.service import Call, Kind, Service
from zraft.gateway.users import Right

service = Service("v3lockpb.Lock")


@service.method("Lock", "lock/lock", pb.LockRequest, Right.WRITE, Kind.WAITING)
async def lock(call: Call, request: pb.LockRequest) -> pb.LockResponse:
    """Wait for a lock, and return the key that holds it."""
    entry, revision = await call.common.queues.acquire(call.user, request.name, request.lease)
    return pb.LockResponse(header=call.member.header(revision), key=entry.key)


@service.method("Unlock", "lock/unlock", pb.UnlockRequest, Right.WRITE)
async def unlock(call: Call, request: pb.UnlockRequest) -> pb.Done:
    """Release a lock, which passes it to the next waiter."""
    await call.member.store.kv.delete(key_of(request.key))
    return pb.Done(header=call.member.header())
