"""The service KV: ranges, puts, deletes, transactions and compaction."""

import asyncio
import functools
from collections.abc import Iterator

from zraft.client.transactions import Compare, Delete, Nested, Put, Step
from zraft.errors import TooManyOperations, Unavailable
from zraft.gateway.etcd import messages_pb2 as pb
from zraft.gateway.etcd.failures import Code, Failure, refusal
from zraft.gateway.etcd.fields import add_entries, end_of, entry_of, fill_entry, key_of, lease_of, size_of
from zraft.gateway.etcd.member import Member
from zraft.gateway.etcd.ranges import read_range
from zraft.gateway.etcd.service import Call, Service
from zraft.gateway.etcd.watch import await_watches
from zraft.gateway.users import Right
from zraft.machines.kv.commands import (
    OPERATIONS_MAX,
    Field,
    Found,
    KeyValue,
    Range,
    Read,
    Removed,
    TransactionResult,
    Written,
)

service = Service("etcdserverpb.KV")
service.lacks("RangeStream", "", "read the range in pages")

_ORDERS = {
    pb.RangeRequest.KEY: Field.KEY,
    pb.RangeRequest.VERSION: Field.VERSION,
    pb.RangeRequest.CREATE: Field.CREATED,
    pb.RangeRequest.MOD: Field.CHANGED,
    pb.RangeRequest.VALUE: Field.VALUE,
}
_SORT_ORDERS = frozenset(pb.RangeRequest.SortOrder.values())
_TARGETS = {
    pb.Compare.VERSION: "version",
    pb.Compare.CREATE: "create_revision",
    pb.Compare.MOD: "mod_revision",
    pb.Compare.VALUE: "value",
    pb.Compare.LEASE: "lease",
}
"""The names of these fields are the same in `Compare` and in etcd's message."""
_RELATIONS = {pb.Compare.EQUAL: "=", pb.Compare.GREATER: ">", pb.Compare.LESS: "<", pb.Compare.NOT_EQUAL: "!="}
_HEALTH = Range(b"health")
"""What ``etcdctl endpoint health`` reads. Other reads go to the leader, and succeed without the gateway's node."""
FEW_OPERATIONS = 16
"""A transaction with more operations yields to the event loop after converting each result."""
_NO_REVISION = (2, 1)
"""Bounds for revisions, lowest and highest, that no revision is within."""


@service.method("Range", "kv/range", pb.RangeRequest, Right.READ)
async def read(call: Call, request: pb.RangeRequest) -> pb.RangeResponse:
    """Read a range of keys."""
    member = call.member
    query = _range(request)
    if request.serializable:
        found = await read_range(call, query, functools.partial(read_serializable, member))
    else:
        found = await read_range(call, query, member.read_at_own if query == _HEALTH else member.read)
    if not call.parts:  # Otherwise `read_range` has encoded the entries already, and reserved memory for them.
        call.room.need(size_of(found.entries))
    answer = pb.RangeResponse(header=member.header(found.revision, found.term))
    await _fill_range(answer, found)
    return answer


async def read_serializable(member: Member, query: Range) -> Found:
    """Read one page from the state of the member's node."""
    try:
        return await member.read_own(query)
    except Unavailable as error:
        if (await member.status()).differences:  # Such a node refuses reads.
            raise refusal(Code.DATA_LOSS, "corrupt cluster") from error
        raise


@service.method("Put", "kv/put", pb.PutRequest, Right.WRITE)
async def put(call: Call, request: pb.PutRequest) -> pb.PutResponse:
    """Set a key."""
    member = call.member
    step = _put(request)
    if not (step.lease or step.previous or step.keep_value or step.keep_lease):  # A plain put is cheaper.
        return pb.PutResponse(header=member.header(await member.store.kv.put(step.key, step.value)))
    result = await member.store.kv.transaction(then=[step])
    (written,) = result.results
    assert isinstance(written, Written), "a transaction answers each operation in turn"
    return pb.PutResponse(header=member.header(result.revision, result.term), prev_kv=entry_of(written.previous))


@service.method("DeleteRange", "kv/deleterange", pb.DeleteRangeRequest, Right.WRITE)
async def delete(call: Call, request: pb.DeleteRangeRequest) -> pb.DeleteRangeResponse:
    """Remove a range of keys."""
    result = await call.member.store.kv.transaction(then=[_delete(request)])
    (removed,) = result.results
    assert isinstance(removed, Removed), "a transaction answers each operation in turn"
    call.room.need(size_of(removed.previous))
    answer = pb.DeleteRangeResponse(header=call.member.header(result.revision, result.term), deleted=removed.count)
    await add_entries(answer.prev_kvs, removed.previous)
    return answer


@service.method("Txn", "kv/txn", pb.TxnRequest, Right.READ)
async def transact(call: Call, request: pb.TxnRequest) -> pb.TxnResponse:
    """Compare, and carry out one of two lists of operations."""
    _check_size(request)
    when, then, otherwise = whole = _nested(request)
    if _writes(whole):
        call.needs(Right.WRITE)
        call.room.is_final = True  # It must not be repeated if there is no memory for its answer.
    result = await call.member.store.kv.transaction(when=when, then=then, otherwise=otherwise)
    call.room.need(sum(map(size_of, _entries_in(result))))
    answer = pb.TxnResponse(header=call.member.header(result.revision, result.term))
    await _fill_transaction(answer, result)
    return answer


@service.method("Compact", "kv/compaction", pb.CompactionRequest, Right.ADMINISTER)
async def compact(call: Call, request: pb.CompactionRequest) -> pb.Done:
    """Forget the history before a revision."""
    await await_watches(call, request.revision)
    await call.member.store.kv.compact(max(0, request.revision))
    return pb.Done(header=call.member.header())


# -- requests ----------------------------------------------------------------------------------------------------------


def _range(request: pb.RangeRequest) -> Range:
    key = key_of(request.key)
    if request.sort_target not in _ORDERS or request.sort_order not in _SORT_ORDERS:
        raise refusal(Code.INVALID_ARGUMENT, "invalid sort option")
    return Range(
        key,
        end_of(request.range_end),
        revision=max(0, request.revision),
        limit=max(0, request.limit),
        order=_ORDERS[request.sort_target],
        descending=request.sort_order == pb.RangeRequest.DESCEND,
        keys_only=request.keys_only,
        count_only=request.count_only,
        changed=_bounds(request.min_mod_revision, request.max_mod_revision),
        created=_bounds(request.min_create_revision, request.max_create_revision),
    )


def _bounds(lowest: int, highest: int) -> tuple[int, int]:
    """Return the lowest and the highest revision to read, where 0 means no bound. A negative `highest` matches none."""
    return _NO_REVISION if highest < 0 else (max(0, lowest), highest)


def _put(request: pb.PutRequest) -> Put:
    key = key_of(request.key)
    value = request.value
    if request.ignore_value and value:
        raise refusal(Code.INVALID_ARGUMENT, "value is provided")
    if request.ignore_lease and request.lease:
        raise refusal(Code.INVALID_ARGUMENT, "lease is provided")
    return Put(key, value, lease_of(request.lease), request.prev_kv, request.ignore_value, request.ignore_lease)


def _delete(request: pb.DeleteRangeRequest) -> Delete:
    return Delete(key_of(request.key), previous=request.prev_kv, end=end_of(request.range_end))


def _conditions(compare: pb.Compare) -> list[Compare]:
    """Return a list with the condition, or an empty list if the condition always holds."""
    key = key_of(compare.key)
    end = end_of(compare.range_end)
    if compare.target not in _TARGETS or compare.result not in _RELATIONS:
        raise Failure(Code.INVALID_ARGUMENT, "zraft: a compare has an unknown target or result")
    field = _TARGETS[compare.target]
    relation = _RELATIONS[compare.result]
    operand = getattr(compare, field)
    if isinstance(operand, int) and operand < 0:
        # No field is negative. So ">" and "!=" always hold, and the others are replaced by one that never does.
        return [] if relation in (">", "!=") else [Compare(key, field, "<", 0)]
    return [Compare(key, field, relation, operand, end=end)]


def _check_size(request: pb.TxnRequest) -> int:
    """Refuse a transaction that the store would find too long, before any of it is converted. Return its length."""
    longest = len(request.compare)
    for branch in (request.success, request.failure):
        length = len(branch)
        for operation in branch[:OPERATIONS_MAX]:
            if length <= OPERATIONS_MAX and operation.HasField("request_txn"):
                length += _check_size(operation.request_txn)
        longest = max(longest, length)
    if longest > OPERATIONS_MAX:
        raise TooManyOperations(f"a transaction has at most {OPERATIONS_MAX} conditions and operations")
    return longest


def _nested(request: pb.TxnRequest) -> Nested:
    when = [condition for compare in request.compare for condition in _conditions(compare)]
    return Nested(when, [*map(_step, request.success)], [*map(_step, request.failure)])


def _step(operation: pb.RequestOp) -> Step:
    match operation.WhichOneof("request"):
        case "request_range":
            return _range(operation.request_range)
        case "request_put":
            return _put(operation.request_put)
        case "request_delete_range":
            return _delete(operation.request_delete_range)
        case "request_txn":
            return _nested(operation.request_txn)
    raise refusal(Code.INVALID_ARGUMENT, "key not found")


def _writes(step: Step) -> bool:
    """Return whether any branch would change something."""
    if isinstance(step, Nested):
        return any(map(_writes, (*step.then, *step.otherwise)))
    return not isinstance(step, Range)


# -- answers -----------------------------------------------------------------------------------------------------------


def _entries_in(result: TransactionResult) -> Iterator[list[KeyValue]]:
    """Yield the entries that each operation of a transaction returns."""
    for each in result.results:
        if isinstance(each, TransactionResult):
            yield from _entries_in(each)
        elif isinstance(each, Written):
            yield [] if each.previous is None else [each.previous]
        else:
            yield each.found.entries if isinstance(each, Read) else each.previous


async def _fill_range(answer: pb.RangeResponse, found: Found) -> None:
    answer.more = found.more
    answer.count = found.count
    await add_entries(answer.kvs, found.entries)


async def _fill_transaction(answer: pb.TxnResponse, result: TransactionResult) -> None:
    """Add the answer to each operation. Its header has only the revision; a nested transaction's header is empty."""
    answer.succeeded = result.succeeded
    for each in result.results:
        step = answer.responses.add()
        if isinstance(each, TransactionResult):
            step.response_txn.header.SetInParent()
            await _fill_transaction(step.response_txn, each)
        elif isinstance(each, Read):
            step.response_range.header.revision = each.found.revision
            await _fill_range(step.response_range, each.found)
        elif isinstance(each, Written):
            step.response_put.header.revision = each.revision
            if each.previous is not None:
                fill_entry(step.response_put.prev_kv, each.previous)
        else:
            removed = step.response_delete_range
            removed.header.revision = each.revision
            removed.deleted = each.count
            await add_entries(removed.prev_kvs, each.previous)
        if len(result.results) > FEW_OPERATIONS:
            await asyncio.sleep(0)
