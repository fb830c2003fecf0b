"""The snapshot of a `Replicated` class in the exact codec: an array of the codec's number, a `Head`, and the state."""

import msgspec

from zraft.machines.replicated.codec.merkle import digest_of_values
from zraft.machines.replicated.codec.table import Column, Graph, Links, Table, encode
from zraft.machines.snapshot_marks import BY_VALUE, UNCOMPARED

_TREE_PREFIX = UNCOMPARED + b"\x93\x02"
"""Old data: begins a snapshot of zraft 0.11. The state is a list of columns, and nodes compare these bytes.

In MessagePack, the last two bytes are the start of an array of three, and the codec's number 2.
"""


class Head(msgspec.Struct, array_like=True):
    """The header of a snapshot. Digests skip it, since it may differ between equal states."""

    links: Links
    """Which values of the state are one shared object."""
    flattened: str
    """For the warning: the places where records were flattened to dicts."""
    awaits_migration: bool
    """See `Adapter.awaits_migration`."""
    doubted: str = ""
    """For the warning: the places with iterators, functions or caches."""


_decode_tree = msgspec.msgpack.Decoder(tuple[int, Head, list[Column]]).decode
_decode_graph = msgspec.msgpack.Decoder(tuple[int, Head, Graph]).decode


def written(head: Head, state: Table, *, is_current: bool) -> tuple[bytes, bytes]:
    """Encode a snapshot; return its header and its body. Without `is_current`, in the format of zraft 0.11."""
    if is_current:
        return BY_VALUE + encode(head), encode(msgspec.structs.replace(state, links={}))
    return _TREE_PREFIX + encode(head), encode(state.values[0])


def is_exact(data: bytes) -> bool:
    """Return whether a snapshot is in the exact codec, and not in the `legacy` codec."""
    return data.startswith((BY_VALUE, _TREE_PREFIX))


def parts_of(data: bytes) -> tuple[Head, Graph]:
    """Return the head and the state of a snapshot."""
    array = memoryview(data)[len(UNCOMPARED) :]
    if data.startswith(_TREE_PREFIX):
        _, head, columns = _decode_tree(array)
        return head, Graph([columns], head.links)
    _, head, state = _decode_graph(array)
    return head, msgspec.structs.replace(state, links=head.links)


def digest_of_state(data: bytes) -> bytes:
    """Return the digest of a snapshot that begins with `BY_VALUE`."""
    _, state = parts_of(data)
    return digest_of_values(state)
