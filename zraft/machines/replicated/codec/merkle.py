"""The digest of the values in a table, as a Merkle tree: each container is represented by the hash of its contents.

So a tree and a graph of equal values have the same digest. The links and the split into columns do not affect it.

A *tree* has a copy of a shared object at each of its places, and *links* that say which copies are one object. A
*graph* has each large object once. A `Node` is a column while it is decoded. The *token* of a value is what stands for
it in the hash of its container.
"""

from collections.abc import Iterable
from hashlib import sha256
from itertools import repeat
from operator import length_hint, methodcaller
from typing import Any

import msgspec

from zraft.machines.replicated.codec import table
from zraft.machines.replicated.codec.columns import CLASSLESS, Columns, Node, contents_of, merged, traits
from zraft.machines.replicated.codec.scalars import ABSENT_KIND, LARGE_KIND, PLAIN_KIND, READERS, TIMES, time_rows
from zraft.machines.replicated.codec.table import LONG_TEXT, Graph, encode

_PLAIN_INTS = range(-1 << 63, 1 << 64)
"""The ints that MessagePack can encode."""
_decode_items = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode


def digest_of_values(written: Graph) -> bytes:
    """Return the SHA-256 digest of the encoded values; it does not depend on which objects are shared."""
    columns = Columns(msgspec.structs.replace(written, links={}), _tokens, takes_sets=False)
    return sha256(encode(columns.values([("", CLASSLESS)] * len(written.values)))).digest()


def _tokens(node: Node) -> list[Any]:
    """Return the hash input for each value of a column: a short primitive itself, or else a tuple."""
    kind = node.column.kind
    if kind in READERS:
        return _of_scalars(kind, node.column.data)
    if kind == table.MIXED:
        return merged(node)
    within = (each.values for each in node.within)
    if kind == table.ENUM:  # The kind, the name of the class if any, and the member's value.
        return list(zip(repeat(kind), repeat(node.info), *within))
    if kind == table.RECORD:  # A short hash of the class and the field names, and the token of each field.
        return _hashed(zip(repeat(sha256(node.column.info).digest()[:8], len(node.rows)), *within, strict=True))
    # A container: its kind, its `maxlen` or factory if any, and the tokens of its items.
    return _hashed(zip(repeat(kind), traits(node) or repeat(None), map(tuple, contents_of(node))))


def _of_scalars(kind: str, data: msgspec.Raw) -> list[Any]:
    """Return the hash input for each value of a column of scalars. A long text is replaced by its hash."""
    if kind in (ABSENT_KIND, "unset"):  # These types have only one value each.
        return [(kind,)] * len(READERS[kind](data))
    if kind not in (PLAIN_KIND, LARGE_KIND):
        rows = zip(repeat(kind), time_rows(data) if kind in TIMES else _decode_items(data))
        return _hashed(rows) if kind == "bytearray" else list(rows)
    values = READERS[kind](data)
    if kind == LARGE_KIND:
        values = [(kind, hex(each)) if type(each) is int and each not in _PLAIN_INTS else each for each in values]
    if max(map(length_hint, values), default=0) >= LONG_TEXT:  # `length_hint` is 0 for a number.
        values = [_hashed([each])[0] if length_hint(each) >= LONG_TEXT else each for each in values]
    return values


def _hashed(rows: Iterable[Any]) -> list[tuple[bytes]]:
    """Return the hash of each row, in a tuple of one, which tells it from a value of the type bytes."""
    return list(zip(map(methodcaller("digest"), map(sha256, map(encode, rows)))))
