"""The digest of the snapshot of one state machine, by which nodes compare their states.

Equal states should give equal snapshots. A user's pickle does not: it has a set in the order of its hashes, and records
whether two equal strings are one object, which a restart changes. So a pickle counts by the values that it describes.

It is never loaded, since the bytes of a snapshot may come from a client. `pickletools` only takes it apart.
"""

import re
from collections.abc import Iterable, Iterator
from hashlib import sha256
from io import BytesIO
from itertools import chain
from pickletools import OpcodeInfo, genops, markobject

import msgspec

_PICKLE = re.compile(rb"\x80[\x02-\x05]")
"""How the protocols of Python 3 begin."""
_CHANGES = frozenset({"APPEND", "APPENDS", "SETITEM", "SETITEMS", "ADDITEMS", "BUILD"})
"""The operations that add to a value."""
_SETS = frozenset({"EMPTY_SET", "FROZENSET"})
_CONTAINS_ITSELF = bytes(32)


class _Value(msgspec.Struct):
    """What one operation of a pickle would make, and from what."""

    operation: str
    argument: object
    parts: list["_Value"]
    digest: bytes = b""
    """Empty until it is known."""


def digest_of(snapshot: Iterable[bytes]) -> bytes:
    """Return 32 bytes that are equal for equal states, wherever the chunks are cut."""
    chunks = iter(snapshot)
    head = b""
    while len(head) <= 1 and (chunk := next(chunks, None)) is not None:
        head += chunk
    if _PICKLE.match(head):
        head = b"".join([head, *chunks])
        if (values := _read_pickles(head)) is not None:
            return _digest_of_value(_Value("", None, values))
    digest = sha256()
    for chunk in chain([head], chunks):
        digest.update(chunk)
    return digest.digest()


def _read_pickles(data: bytes) -> list[_Value] | None:
    """Return the values of one pickle or several in a row; None if `data` is something else."""
    file, values = BytesIO(data), []
    try:
        while file.tell() < len(data):
            values.append(_read(genops(file)))
    except (ValueError, LookupError):
        return None
    return values


def _read(operations: Iterator[tuple[OpcodeInfo, object, int | None]]) -> _Value:
    """Follow the stack of one pickle, and return its value."""
    stacks: list[list[_Value]] = [[]]  # A mark begins a new one.
    memo: dict[object, _Value] = {}
    for operation, argument, _ in operations:
        name, taken = operation.name, operation.stack_before
        if name == "MARK":
            stacks.append([])
        elif name == "MEMOIZE" or name.endswith("PUT"):
            memo[len(memo) if argument is None else argument] = stacks[-1][-1]
        elif name.endswith("GET"):
            stacks[-1].append(memo[argument])
        elif name != "STOP":
            count = len(taken) - (name in _CHANGES)
            parts = stacks.pop() if markobject in taken else [stacks[-1].pop() for _ in range(count)][::-1]
            if name in _CHANGES:
                stacks[-1][-1].parts += parts
            elif operation.stack_after:
                stacks[-1].append(_Value(name, argument, parts))
    ((value,),) = stacks
    return value


def _digest_of_value(value: _Value) -> bytes:
    if not value.digest:
        value.digest = _CONTAINS_ITSELF
        parts = list(map(_digest_of_value, value.parts))
        if value.operation in _SETS:
            parts.sort()
        argument = hex(value.argument) if isinstance(value.argument, int) else ascii(value.argument)
        value.digest = sha256(b"".join([f"{value.operation} {argument}\n".encode(), *parts])).digest()
    return value.digest
