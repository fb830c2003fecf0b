"""The digest of a state machine's snapshot, by which nodes compare their states.

Equal states must give equal digests. But two common formats can give different bytes for equal states:

* A pickle has a set in the order of its hashes, and records whether two equal strings are one object, which a restart
  changes. So the digest covers the values that the pickle describes. The pickle is never loaded, since its bytes may
  come from a client: `pickletools` only parses it.
* gzip records the time, and builds of zlib compress differently. So the digest covers the decompressed content.

A first chunk that begins with `UNCOMPARED` is skipped. In it, a `Replicated` class says which of its values are the
same object, and a restart can change that for a constant of its module.
"""

import re
import zlib
from collections.abc import Iterable
from hashlib import sha256
from io import DEFAULT_BUFFER_SIZE, SEEK_CUR, BytesIO
from itertools import chain
lazy from pickletools import genops, markobject

import msgspec

from zraft.machines.snapshot_marks import BY_VALUE, UNCOMPARED
lazy from zraft.machines.replicated.snapshots import digest_of_state

PICKLE = re.compile(rb"\x80[\x02-\x05]")
"""How the protocols of Python 3 begin."""
_COMPRESSED = re.compile(rb"\x1f\x8b|\x78[\x01\x5e\x9c\xda]")
"""How the streams of gzip and zlib begin."""
_EITHER_HEADER = 32 + zlib.MAX_WBITS
"""The `wbits` with which zlib accepts the header of both formats."""
_CHANGES = frozenset({"APPEND", "APPENDS", "SETITEM", "SETITEMS", "ADDITEMS", "BUILD"})
"""The pickle operations that add to the value on top of the stack."""
_SETS = frozenset({"EMPTY_SET", "FROZENSET"})
_CONTAINS_ITSELF = bytes(32)
"""The provisional digest of a value while its parts are hashed. It remains in effect for a cyclic reference."""


class _Value(msgspec.Struct):
    """The value that one operation of a pickle would create, with the values that it consists of."""

    operation: str
    argument: object
    parts: list[_Value]
    digest: bytes = b""
    """Empty until it is known."""


def prepare_for_pickles() -> None:
    """Import what the digest of a pickle needs. The first one may come when the node cannot import any more."""
    _ = genops, markobject


def digest_of(snapshot: Iterable[bytes]) -> bytes:
    """Return 32 bytes that are equal for equal states, wherever the chunks are cut."""
    chunks = iter(snapshot)
    first = next(chunks, b"")
    if first[: len(BY_VALUE)] == BY_VALUE:
        return digest_of_state(b"".join([first, *chunks]))
    head = b"" if first[: len(UNCOMPARED)] == UNCOMPARED else bytes(first)
    # It takes two bytes to recognise a format.
    while len(head) <= 1 and (chunk := next(chunks, None)) is not None:
        head += chunk
    if _COMPRESSED.match(head):
        head = _decompressed(b"".join([head, *chunks]))
    if PICKLE.match(head):
        return digest_of_pickles(b"".join([head, *chunks]))
    digest = sha256()
    for chunk in chain([head], chunks):
        digest.update(chunk)
    return digest.digest()


def digest_of_pickles(data: bytes) -> bytes:
    """Return the digest of the values of one pickle or several in a row; of the bytes if they are something else."""
    file = BytesIO(data)
    values = []
    try:
        while file.tell() < len(data):
            values.append(_read(file))
    except ValueError, LookupError:
        return sha256(data).digest()
    return _digest_of_value(_Value("", None, values))


def _decompressed(data: bytes) -> bytes:
    """Return the content of one stream of gzip or zlib, or of several in a row; `data` if it is something else."""
    file = BytesIO(data)
    content = []
    while file.tell() < len(data):
        stream = zlib.decompressobj(_EITHER_HEADER)
        try:
            while not stream.eof and (piece := file.read(DEFAULT_BUFFER_SIZE)):
                content.append(stream.decompress(piece))
        except zlib.error:
            return data
        if not stream.eof:
            return data
        # Go back to the end of this stream, where the next one may begin.
        file.seek(-len(stream.unused_data), SEEK_CUR)
    return b"".join(content)


def _read(file: BytesIO) -> _Value:
    """Simulate the stack machine of one pickle, and return its value."""
    stacks: list[list[_Value]] = [[]]  # A mark begins a new one.
    memo: dict[object, _Value] = {}
    for operation, argument, _ in genops(file):
        name = operation.name
        taken = operation.stack_before
        if name == "MARK":
            stacks.append([])
        elif name == "MEMOIZE" or name.endswith("PUT"):
            memo[len(memo) if argument is None else argument] = stacks[-1][-1]
        elif name.endswith("GET"):
            stacks[-1].append(memo[argument])
        elif name != "STOP":
            count = len(taken)
            if name in _CHANGES:  # The value that is changed stays on the stack.
                count -= 1
            if markobject in taken:  # The operation takes all values since the last mark.
                parts = stacks.pop()
            else:
                parts = [stacks[-1].pop() for _ in range(count)][::-1]
            if name in _CHANGES:
                stacks[-1][-1].parts += parts
            elif operation.stack_after:
                stacks[-1].append(_Value(name, argument, parts))
    ((value,),) = stacks  # Raises ValueError unless one stack with one value is left.
    return value


def _digest_of_value(whole: _Value) -> bytes:
    """Compute the digest of a value from those of its parts, without recursion: a pickle may be nested very deep."""
    waiting = [(whole, False)]
    while waiting:
        value, parts_are_done = waiting.pop()
        if parts_are_done or not value.parts:
            parts = [part.digest for part in value.parts]
            if value.operation in _SETS:
                parts.sort()
            argument = hex(value.argument) if isinstance(value.argument, int) else ascii(value.argument)
            value.digest = sha256(b"".join([f"{value.operation} {argument}\n".encode(), *parts])).digest()
        elif not value.digest:
            value.digest = _CONTAINS_ITSELF
            waiting += [(value, True), *((part, False) for part in value.parts if not part.digest)]
    return whole.digest
