"""The conditions and operations that a program passes to `Client.kv.transaction`, and their validation."""

from collections.abc import Iterable
from typing import Any, NamedTuple, Protocol, cast

import msgspec

from zraft.errors import InvalidRequest, TooManyOperations
from zraft.machines.kv import commands
from zraft.machines.kv.commands import Condition, Field, Operation, Range, Relation, Remove, Transaction, Write
from zraft.machines.kv.commands import end_of_prefix as end_of_prefix  # noqa: PLC0414 - programs import it from here

FIELDS = {
    "value": Field.VALUE,
    "version": Field.VERSION,
    "create_revision": Field.CREATED,
    "mod_revision": Field.CHANGED,
    "lease": Field.LEASE,
}
RELATIONS = {
    "=": Relation.EQUAL,
    "==": Relation.EQUAL,
    "!=": Relation.NOT_EQUAL,
    ">": Relation.GREATER,
    "<": Relation.LESS,
}


class Numbered(Protocol):
    """What a transaction needs of a `Lease`."""

    @property
    def number(self) -> int:
        """The number of the lease."""


class Compare(NamedTuple):
    """A condition: ``Compare("a", "version", "=", 0)`` holds if there is no key a.

    A key that does not exist has no value, so that comparing it is always false, and 0 in all other fields.
    """

    key: str | bytes
    field: str
    """The field to compare: ``value``, ``version``, ``create_revision``, ``mod_revision`` or ``lease``."""
    relation: str
    """The comparison operator: ``=``, ``!=``, ``<`` or ``>``."""
    operand: str | bytes | int
    """What the field is compared with: text or bytes for ``value``, a number for all other fields."""
    prefix: bool = False
    """Whether the condition must hold for all keys that begin with `key`."""
    end: str | bytes | None = None
    """If set, the condition must hold for all keys from `key` up to, but excluding, `end`."""


class Put(NamedTuple):
    """Sets a key in a transaction."""

    key: str | bytes
    value: str | bytes = b""
    lease: Numbered | int | None = None
    """The lease to attach the key to: the key is deleted when the lease ends."""
    previous: bool = False
    """Whether the result has the old entry, as `previous`."""
    keep_value: bool = False
    """Change only the lease. The key must exist."""
    keep_lease: bool = False
    """Change only the value. The key must exist."""


class Delete(NamedTuple):
    """Removes a key, or with `prefix` all keys that begin with it. The result has the `count` of deleted keys."""

    key: str | bytes
    prefix: bool = False
    previous: bool = False
    """Whether the result has the deleted entries, as `previous`."""
    end: str | bytes | None = None
    """If set, remove all keys from `key` up to, but excluding, `end`."""


class Get(NamedTuple):
    """Reads a key, or with `prefix` all keys that begin with it. The result has them in `found.entries`."""

    key: str | bytes
    prefix: bool = False
    limit: int = 0


class Nested(NamedTuple):
    """A transaction in a transaction. Its conditions are compared before anything is carried out."""

    when: Iterable[Compare] = ()
    then: Iterable[Step] = ()
    otherwise: Iterable[Step] = ()


Step = Put | Delete | Get | Range | Nested


def raw(key: str | bytes) -> bytes:
    """Return a key as bytes; raise `InvalidRequest` unless it is bytes or encodable text."""
    if isinstance(key, bytes):
        return key
    if not isinstance(key, str):
        raise InvalidRequest(f"a key is str or bytes, not {type(key).__name__}")
    try:
        # A key that is not UTF-8 may have been decoded for display: this restores its bytes.
        return key.encode("utf-8", "surrogateescape")
    except UnicodeEncodeError as error:
        raise InvalidRequest(f"a key that UTF-8 cannot hold: {error}; client.kv takes it as bytes") from error


def stored(value: str | bytes) -> bytes:
    """Return a value as bytes, text as UTF-8; raise `InvalidRequest` for anything else."""
    if isinstance(value, bytes):
        return value
    if not isinstance(value, str):
        raise InvalidRequest(f"a value is bytes or str, not {type(value).__name__}; encode it, or use DistDict")
    try:
        return value.encode()
    except UnicodeEncodeError as error:
        raise InvalidRequest(f"a value that UTF-8 cannot hold: {error}; pass it as bytes") from error


def number(value: int, name: str) -> int:
    """Return `value` if it is an integer from 0 to 2**63 - 1; otherwise raise `InvalidRequest` about `name`."""
    if type(value) is not int or not 0 <= value < 1 << 63:
        raise InvalidRequest(f"{name} must be a whole number from 0 to 2**63 - 1, not {value!r}")
    return value


def checked(query: Range) -> Range:
    """Return a range with its keys as bytes; raise `InvalidRequest` if a part of it is wrong."""
    if not isinstance(query, Range):
        raise InvalidRequest(f"not a Range: {query!r}")
    if not isinstance(query.order, Field):
        raise InvalidRequest(f"order is a Field, such as Field.CREATED, not {query.order!r}")
    for name in ("descending", "keys_only", "count_only", "uncounted"):
        if not isinstance(getattr(query, name), bool):
            raise InvalidRequest(f"{name} is True or False, not {getattr(query, name)!r}")
    number(query.revision, "revision")
    number(query.limit, "limit")
    for name, bounds in (("changed", query.changed), ("created", query.created)):
        match bounds:
            case (lowest, highest):
                number(lowest, name)
                number(highest, name)
            case _:
                raise InvalidRequest(f"{name} has a lowest and a highest revision, not {bounds!r}")
    end = None if query.end is None else raw(query.end)
    return msgspec.structs.replace(query, key=raw(query.key), end=end)


def number_of(lease: Numbered | int | None) -> int:
    """Return the number of a lease; 0 for none."""
    found = 0 if lease is None else getattr(lease, "number", lease)
    if type(found) is not int or not 0 <= found < 1 << 63:
        raise InvalidRequest(f"lease must be a Lease or its number, not {lease!r}")
    return found


def encoded(when: Iterable[Compare], then: Iterable[Step], otherwise: Iterable[Step]) -> bytes:
    """Return the command for a transaction; raise `InvalidRequest` if a part of it is wrong."""
    return commands.encode(_transaction(when, then, otherwise))


def milliseconds(seconds: float | None, name: str = "ttl_s") -> int:
    """Validate a TTL in seconds, and convert it to whole milliseconds; 0 for None."""
    if seconds is None:
        return 0
    if isinstance(seconds, bool) or not isinstance(seconds, int | float) or not 0 < seconds <= commands.LEASE_S_MAX:
        raise InvalidRequest(f"{name} must be seconds above 0, and at most {commands.LEASE_S_MAX:,}, not {seconds!r}")
    return max(1, round(seconds * 1_000))


def expiring(ttl_ms: int, write: bytes) -> bytes:
    """Return an encoded put, compare-and-set or transaction as a command whose keys get a TTL."""
    return commands.encode(commands.Expiring(ttl_ms, cast(Any, msgspec.Raw(write))))


def _transaction(
    when: Iterable[Compare], then: Iterable[Step], otherwise: Iterable[Step], depth: int = 0
) -> Transaction:
    """Validate a transaction, and convert it to the store's command. `depth` counts the transactions around it."""
    if depth > commands.OPERATIONS_MAX:
        raise TooManyOperations(
            f"a transaction has at most {commands.OPERATIONS_MAX} operations in a branch, nested ones included"
        )
    return Transaction(
        [*map(_condition, when)],
        [_operation(step, depth) for step in then],
        [_operation(step, depth) for step in otherwise],
    )


def _condition(each: Compare) -> Condition:
    """Validate a `Compare`, and convert it to the store's form."""
    if not isinstance(each, Compare):
        raise InvalidRequest(f"when= needs a list of Compare, not of {type(each).__name__}")
    if each.field not in FIELDS or each.relation not in RELATIONS:
        raise InvalidRequest(f"{each}: compare {', '.join(FIELDS)} with {' '.join(RELATIONS)}")
    kind = bytes if each.field == "value" else int
    operand = stored(each.operand) if isinstance(each.operand, str) else each.operand
    if type(operand) is not kind:
        raise InvalidRequest(f"{each}: {each.field} is compared with {kind.__name__}, not {each.operand!r}")
    if isinstance(each.operand, int):
        number(each.operand, each.field)
    key, end = span(each.key, each.end, prefix=each.prefix)
    return Condition(key, FIELDS[each.field], RELATIONS[each.relation], operand, end)


def span(key: str | bytes, end: str | bytes | None, *, prefix: bool) -> tuple[bytes, bytes | None]:
    """Return the first key of a range and its end, which is None for the key alone. The empty prefix is all keys."""
    if end is None and not prefix:
        return raw(key), None
    start = raw(key) or b"\0"  # No key is empty, so this is the lowest one.
    range_end = end_of_prefix(raw(key)) if end is None else raw(end)
    return start, range_end


def _operation(step: Step, depth: int) -> Operation:
    """Validate one step of a branch, and convert it to the store's form."""
    if isinstance(step, Range):
        return checked(step)
    if isinstance(step, Nested):
        return _transaction(*step, depth + 1)
    if not isinstance(step, Put | Delete | Get):
        raise InvalidRequest(
            f"a transaction needs lists of Put, Delete, Get, Range or Nested, not of {type(step).__name__}"
        )
    if isinstance(step, Put):
        return Write(
            raw(step.key), stored(step.value), number_of(step.lease), step.previous, step.keep_value, step.keep_lease
        )
    if isinstance(step, Delete):
        return Remove(*span(step.key, step.end, prefix=step.prefix), step.previous)
    return Range(*span(step.key, None, prefix=step.prefix), limit=number(step.limit, "limit"))
