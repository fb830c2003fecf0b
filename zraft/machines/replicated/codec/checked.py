"""Encodes values, and verifies the round trip by decoding and comparing them.

A *root* is a top-level value with its name and its *shape*, which is its compiled annotation. A `Writer` writes a
*tree*, with a copy of a shared object at each of its places, and *links* that say which copies are one object. If the
copies become too many, it raises `Expands`, and a `GraphWriter` writes a *graph*, which has each large object once.
"""

from collections.abc import Container, Mapping, Sequence
from typing import Any

from zraft.machines.replicated.codec.compare import Comparer
from zraft.machines.replicated.codec.graph import GraphWriter
from zraft.machines.replicated.codec.reader import read
from zraft.machines.replicated.codec.records import Attribute
from zraft.machines.replicated.codec.shapes import Record
from zraft.machines.replicated.codec.sharing import require_size
from zraft.machines.replicated.codec.table import CURRENT, Graph, Refused, Rules, Table, Unreadable
from zraft.machines.replicated.codec.writer import Expands, Root, Writer

ANSWER_VALUES_MAX = 18 << 20
"""How many values an answer may expand to for readers before zraft 0.12, which get a copy of each shared object.

Each value takes a byte at least, and no answer may have more bytes than this.
"""
STATE_VALUES_MAX = 64 << 20
"""The same limit for a state."""
UPGRADE = "upgrade all nodes and programs to zraft 0.12, or refer to shared objects by a key"


def write(
    roots: Sequence[Root],
    *,
    is_strict: bool = True,
    takes_sets: bool = False,
    left_out: Container[Attribute] = (),
    has_links: bool = True,
    always_compares: bool = False,
    rules: Rules = CURRENT,
    kept: Mapping[type, Record] | None = None,
) -> tuple[Table, Writer]:
    """Encode values as a table; also return the writer, with its findings. Raises `Refused` if they do not round-trip.

    With `always_compares`, the table is decoded again and compared with the values. The same happens if a record has
    attributes beside its fields, to find those that ``__post_init__`` does not restore. The table is then written
    again, with those attributes stored in it.

    Without `has_links`, the table does not say which objects are shared. `Writer` describes the other options.
    """
    stored_attributes: set[Attribute] = set()
    options: dict[str, Any] = {"is_strict": is_strict, "takes_sets": takes_sets, "left_out": left_out, "kept": kept}
    by_title = {each.title: each for each in kept.values()} if kept else None
    while True:  # Each further pass also stores the attributes that differed in the pass before.
        writer = Writer(stored=stored_attributes, rules=rules, **options)
        try:
            written = writer.write(roots, has_links=has_links)
        except Expands:
            writer = _second_writer(roots, rules, stored=stored_attributes, **options)
            written = writer.write(roots, has_links=has_links)
        if not always_compares and not any(each.layout.attributes_in(values) for each, values, _ in writer.records):
            return written, writer
        try:
            copies = read(written, [(name, shape) for name, _, shape in roots], takes_sets=takes_sets, kept=by_title)
        except Unreadable as error:
            path, _, why = str(error).partition(": ")
            raise Refused(path, f"holds a value that cannot be read back: {why}") from error
        # A record without an annotation is *flattened*: it comes back as a dict, which the comparison must accept.
        has_flattened = bool(writer.flattened)
        is_tree = not isinstance(written, Graph)
        checks_sharing = has_links and not has_flattened and (bool(written.links) or not is_tree)
        comparer = Comparer(left_out, takes_flattened=has_flattened, checks_sharing=checks_sharing, is_tree=is_tree)
        differing = comparer.compare((name, value, copy) for (name, value, _), copy in zip(roots, copies, strict=True))
        if not differing:
            writer.doubts = comparer.doubts
            return written, writer
        if differing.keys() <= stored_attributes:  # Storing them has not helped. Each value is a `Refused`.
            raise next(iter(differing.values()))
        stored_attributes = stored_attributes | differing.keys()


def _second_writer(roots: Sequence[Root], rules: Rules, **options: Any) -> Writer:
    """Return the writer to retry with after `Expands`: a `GraphWriter`, unless the readers support only trees."""
    if not rules.expanded_max:
        return GraphWriter(rules=rules, **options)
    for name, value, _ in roots:
        require_size(name, value, rules.expanded_max, UPGRADE)
    return Writer(rules=rules, may_expand=True, **options)
