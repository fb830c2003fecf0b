"""Traverses the columns of an encoded table, for the reader and the digest.

The columns form a tree; `table` describes the format. A first pass goes down that tree, and *opens* each column: it
decodes its metadata, and gives its child columns their shapes. A second pass goes up, and builds the values of each
column from those of its children.

In a `Graph`, large objects are in *pools*, and may refer to other pooled objects. So a column that refers to pools is
built in several *slices* of rows, in the order that the graph gives.

A *shape* is a compiled annotation, and `BUILT_IN` is the one that accepts only built-in types. A *mixed* column was
split into one child column for each type or key. *Links* say which of the decoded copies are one shared object.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import accumulate, islice, repeat
from typing import Any

from msgspec.msgpack import Decoder

from zraft.machines.replicated.codec import table
from zraft.machines.replicated.codec.scalars import ABSENT_KIND, READERS
from zraft.machines.replicated.codec.shapes import ANY, BUILT_IN, Record, Shape
from zraft.machines.replicated.codec.table import Column, Graph, Place, Table

SEQUENCES = {name: kind for kind, name in table.SEQUENCES.items()}
MAPPINGS = {name: kind for kind, name in table.MAPPINGS.items()}
_INFO: dict[str, Decoder[Any]] = {
    **dict.fromkeys((*SEQUENCES, table.NAMED_TUPLE), Decoder(table.SequenceInfo)),
    **dict.fromkeys(MAPPINGS, Decoder(list[str])),
    table.RECORD: Decoder(table.RecordInfo),
    table.ENUM: Decoder(str | None),
    table.REFERENCE: Decoder(int),
    table.MIXED: Decoder(table.MixedInfo),
}
SKIPPED = Shape()
"""Marks the columns to skip: those of a field that only a newer class has, and all within it."""
CLASSLESS = Shape()
"""The shape of all columns for a digest, which needs no classes."""
_SETS = frozenset({"set", "frozenset"})
_decode_numbers = Decoder(list[int]).decode
_decode_bytes = Decoder(bytes).decode


class Node(Place):
    """The decoding state of one column, as a node in the tree of columns."""

    # What the first pass finds out, and the position of the second pass.
    has_absent = False
    """Whether any value of the column is `ABSENT`: some record lacks this attribute."""
    refers = False
    """Whether this column or a descendant refers to a pool of large objects."""
    start = 0
    """The row at which the current slice begins."""
    taken = 0
    """The row at which the next slice begins."""
    groups: list[int | None] | None = None
    """For each value, a number common to all copies of one shared object, or None; see `Links`."""
    typed_dict: Shape | None = None
    """The shape of the TypedDict whose values this column holds, if any."""

    # The encoded column, and what is decoded from it.
    column: Column
    info: Any
    """The decoded `Column.info`."""
    record: Record
    """For a column of records: their class."""
    defaults: dict[str, list[Any]]
    """The default values for the fields that a column of records lacks."""
    rows: Sequence[int]
    all_rows: Sequence[int]
    """A length, group or position for each value of the column; `rows` has those of the current slice."""
    values: list[Any]
    made: list[Any]
    """All values decoded so far; `values` has those of the current slice."""

    def __init__(self, parent: Node | None, shape: Shape, step: str = "") -> None:
        self.parent = parent
        self.step = step
        self.shape: Shape = parent.shape if parent is not None and parent.shape in (SKIPPED, CLASSLESS) else shape
        self.within: list[Node] = []
        """The child columns."""
        self.is_orphan: bool = parent is not None and parent.is_orphan and shape is ANY
        """Whether the column has, or lies within, records under `Any` whose class is gone. They get plain types."""
        self.is_exposed: bool = parent is not None and parent.is_exposed
        """Whether the ``__post_init__`` of an enclosing record can reach, and so change, this column's values."""


_NOWHERE = Node(None, BUILT_IN, "the data")


class Columns:
    """Decodes the columns of one table bottom-up. The callback `make` builds a node's values from its children's."""

    def __init__(
        self,
        written: Table,
        make: Callable[[Node], list[Any]],
        *,
        takes_sets: bool,
        kept: Mapping[str, Record] | None = None,
    ) -> None:
        self._kept = kept
        self._written = written
        self._make = make
        self._takes_sets = takes_sets
        self.nodes: list[Node] = []
        self.present = _NOWHERE
        """The column being decoded, for the path in an error message."""
        self._pools: dict[int, Node] = {}
        self._shared: dict[int, Any] = {}
        """The one object that stands for each group of linked values."""

    def values(self, roots: Sequence[tuple[str, Shape]]) -> list[Any]:
        """Decode the top-level values, given the name and shape of each.

        1. Open the columns of each value, and then those of the pools.
        2. Build each column that refers to no pool, in one piece, children first.
        3. Build the other columns in slices, in the order of the graph.
        """
        tops = [Node(None, shape, name) for name, shape in roots]
        written = self._written
        number = 0
        for top, columns in zip(tops, written.values, strict=True):
            self._open_all(top, columns, number)
            number += len(columns)
        graph = written if isinstance(written, Graph) and written.pools else None
        if graph is not None:
            self._open_pools(graph, number)
        for node in reversed(self.nodes):
            if not node.refers:
                self.present = node
                node.values = node.made = self._make(node) if node.groups is None else self._linked(node)
                if not node.is_exposed:  # The children are kept only if the reader may have to refill this column.
                    node.within = []
        if graph is not None:
            self._follow(graph, tops)
        # The column of a top-level value must have exactly one value; the unpacking raises ValueError otherwise.
        return [value for top in tops for (value,) in [top.values]]

    def _open_all(self, top: Node, columns: list[Column], first: int) -> None:
        """Build the tree of nodes below `top` from its columns, which are in breadth-first order.

        `first` is the number of the first of them in the table.
        """
        waiting = deque([top])
        links = self._written.links
        for number, column in enumerate(columns, first):
            node = self.present = waiting.popleft()
            node.column = column
            if column.kind not in READERS:  # It is no column of scalars, so it has child columns.
                _open(node, column, len(columns), self._kept, takes_sets=self._takes_sets)
                waiting += node.within
                if len(waiting) > len(columns):
                    raise ValueError("columns are missing")
            elif column.kind == ABSENT_KIND:
                _note_absent(node)
            if number in links and not node.is_orphan:  # A dict cannot stand for a record at another place.
                node.groups = links[number]
            if node.shape is not SKIPPED:
                self.nodes.append(node)

    def _open_pools(self, graph: Graph, first: int) -> None:
        """Open each pool that a column refers to, and mark the columns that must be built in slices."""
        # The number of each pool's first column. The `info` of a column of references is the number of its pool.
        firsts = dict(enumerate(accumulate(map(len, graph.pools), initial=first)))
        for node in self.nodes:  # The list grows meanwhile.
            if node.column.kind == table.REFERENCE and node.info not in self._pools:
                self._pools[node.info] = Node(node, node.shape)
                self._open_all(self._pools[node.info], graph.pools[node.info], firsts[node.info])
        is_exposed = any(each.is_exposed for each in self.nodes)
        for node in reversed(self.nodes):
            node.refers = node.column.kind == table.REFERENCE or any(each.refers for each in node.within)
            node.is_exposed = is_exposed
            node.made = []

    def _follow(self, graph: Graph, tops: list[Node]) -> None:
        """Build the pooled objects in the order of the graph, and then the top-level values that refer to them."""
        for number, count in graph.order:
            if number in self._pools:
                self._advance(self._pools[number], count)
        for top in tops:
            self._advance(top, 1)
        for node in self.nodes:  # From here on, the current slice of each column is all of it.
            node.start, node.values = 0, node.made
            if node.refers:
                node.rows = node.all_rows

    def _advance(self, node: Node, count: int) -> None:
        """Decode the next `count` values of a column."""
        node.start, node.taken = node.taken, node.taken + count
        if not node.refers or not count:  # The values are built already, or none is needed.
            node.values = node.made[node.start : node.taken]
            return
        rows = node.rows = node.all_rows[node.start : node.taken]
        if node.column.kind == table.REFERENCE:  # Each row is a position in the pool.
            node.values = list(map(self._pools[node.info].made.__getitem__, rows))
        else:
            for each, needed in zip(node.within, _counts_within(node), strict=False):
                if each.shape is not SKIPPED:
                    self._advance(each, needed)
            self.present = node
            node.values = self._make(node) if node.groups is None else self._linked(node)
        node.made += node.values

    def _linked(self, node: Node) -> list[Any]:
        """Decode the current slice of a column, replacing all copies of a shared object by one object."""
        values = self._make(node)
        groups = node.groups or []
        pairs = zip(values, groups[node.start : node.taken] if node.refers else groups, strict=True)
        # The first copy in each group stands for all later ones.
        linked = [each if group is None else self._shared.setdefault(group, each) for each, group in pairs]
        if set(map(type, linked)) != set(map(type, values)):
            raise ValueError("a link joins objects of two types")
        return linked


def _counts_within(node: Node) -> Iterable[int]:
    """Return how many values the current slice of a column needs from each of its child columns."""
    if node.column.kind == table.MIXED:  # Each row is the number of a child column.
        return map(node.rows.count, range(len(node.within)))
    # A record or a tuple of fixed length takes one value from each child. Otherwise each row is a length.
    is_row = node.column.kind == table.RECORD or getattr(node.info, "width", None) is not None
    return repeat(len(node.rows) if is_row else sum(node.rows))


# -- down --------------------------------------------------------------------------------------------------------------


def _open(node: Node, column: Column, within_max: int, kept: Mapping[str, Record] | None, *, takes_sets: bool) -> None:
    """Decode the metadata of a container's column, and create the nodes of its child columns.

    `within_max` limits the number of children that the data can ask for.
    """
    kind = column.kind
    shape = node.shape
    info = node.info = _INFO[kind].decode(column.info)
    if node.typed_dict is not None and not (kind == table.MIXED and info.keys):
        shape = node.shape = node.typed_dict.common or BUILT_IN
    if kind == table.ENUM:
        node.within = [Node(node, BUILT_IN)]
        return
    # A column of records has a zero byte for each record. All others have a list of numbers.
    node.rows = node.all_rows = (_decode_bytes if kind == table.RECORD else _decode_numbers)(column.data)
    if not takes_sets and (kind in _SETS or (kind == "defaultdict" and not _SETS.isdisjoint(info))):
        raise ValueError("a set is not taken here")
    if kind == table.RECORD:
        _open_record(node, info, kept)
    elif kind in MAPPINGS:
        node.within = [Node(node, shape.key), Node(node, shape.value)]
        if shape.keyed is not None:
            node.within[1].typed_dict = shape
    elif kind != table.REFERENCE:
        node.within = [Node(node, each) for each in _shapes_within(node, within_max)]


def _shapes_within(node: Node, within_max: int) -> Iterable[Shape]:
    """Return the shape of each child column of a mixed column or a column of sequences."""
    shape = node.shape
    info = node.info
    if node.column.kind == table.MIXED:
        keyed = (node.typed_dict or BUILT_IN).keyed or {}
        # A column that was split by the keys of a TypedDict has `keys`. One that was split by type has none.
        return [keyed.get(key, shape) for key in info.keys] or repeat(shape, min(info.count, within_max))
    if info.width is None:  # All items are in one column. Otherwise there is one column for each position.
        return [shape.item if shape.row is None else shape.common or BUILT_IN]
    is_row = shape.row is not None and len(shape.row) == info.width
    return (shape.row or ()) if is_row else repeat(shape.item, min(info.width, within_max))


def _note_absent(node: Any) -> None:
    """Mark the column of an attribute that some records lack. `node` may be one part of that column."""
    while node.parent is not None and node.parent.column.kind == table.MIXED:
        node = node.parent
    if node.parent is None or node.parent.column.kind != table.RECORD:
        raise ValueError("only an attribute can be absent")
    node.has_absent = True


def _open_record(node: Node, info: table.RecordInfo, kept: Mapping[str, Record] | None) -> None:
    """Find the class of a column of records, and create a node for each stored field and attribute."""
    annotated = node.shape.records
    if node.shape in (SKIPPED, CLASSLESS):
        node.within = [Node(node, SKIPPED) for _ in (*info.fields, *info.attributes)]
        return
    if node.shape is ANY and kept is not None:
        found = kept.get(info.subclass)
        if found is None or not _can_read(found, info):
            node.is_orphan = True
            node.within = [Node(node, ANY, name) for name in info.fields]
            node.within += [Node(node, SKIPPED) for _ in info.attributes]
            return
        node.is_orphan = False
    elif info.subclass:
        # The name is that of a subclass of an annotated class, or else that of a member of the annotated union.
        found = next(filter(None, (each.named(info.subclass) for each in annotated)), None)
        found = found or next((each for each in annotated if each.kind.__name__ == info.subclass), None)
    else:
        found = node.shape.first_by_tag.get(info.tag)
    if found is None:
        lacking = f"the subclass {info.subclass:.60}; import it" if info.subclass else "a hint for this record"
        raise ValueError(f"this process lacks {lacking}")
    node.record, layout = found, found.layout
    node.within = [Node(node, found.shapes.get(name, SKIPPED), name) for name in info.fields]
    for name in info.attributes:
        if not _takes_attribute(found, name):
            raise ValueError("no such attribute can be stored")
        node.within.append(Node(node, BUILT_IN, name))
    exposed = () if layout.post_init is None else node.within
    for each in exposed:
        each.is_exposed = True


def _takes_attribute(record: Record, name: str) -> bool:
    """Return whether a class can have a stored attribute. A changed class may have made a field of it."""
    layout = record.layout
    return layout.may_store(name) or name in layout.always_stored or name in layout.fields.values()


def _can_read(record: Record, info: table.RecordInfo) -> bool:
    """Return whether a class still fits the records that were kept under its name; no schema ensures that."""
    required = {name for name, field in record.fields.items() if field.required}
    return required.issubset(info.fields) and all(_takes_attribute(record, name) for name in info.attributes)


# -- up ----------------------------------------------------------------------------------------------------------------


def merged(node: Node) -> list[Any]:
    """Merge the parts of a column that was split by type or key back into their original order."""
    groups = [iter(each.values) for each in node.within]
    # A fast form of ``[next(groups[row]) for row in node.rows]``. It ends early if a group runs out.
    return counted(list(map(next, map(groups.__getitem__, node.rows))), len(node.rows))


def counted(values: list[Any], count: int) -> list[Any]:
    """Return `values`; raise ValueError unless there are exactly `count`."""
    if len(values) != count:
        raise ValueError(f"{len(values)} values stand for {count}")
    return values


def traits(node: Node) -> list[Any]:
    """Return the `maxlen` of each deque of the current slice, or the factory's name of each defaultdict."""
    every: list[Any] = node.info if node.column.kind in MAPPINGS else node.info.maxlens
    return every[node.start : node.start + len(node.rows)]


def contents_of(node: Node) -> Iterator[Iterable[Any]]:
    """Return the items of each sequence of a column, or the pairs of each mapping; to be read in order."""
    lengths, columns = node.rows, [each.values for each in node.within]
    is_mapping = node.column.kind in MAPPINGS
    if not is_mapping and node.info.width is not None:
        rows = zip(*(counted(each, len(lengths)) for each in columns), strict=True)
        return rows if columns else repeat((), len(lengths))
    for each in columns:
        counted(each, sum(lengths))
    items: Iterable[Any] = zip(*columns) if is_mapping else columns[0]  # noqa: B905 - counted above
    if len(lengths) == 1:
        return iter([items])
    # Both forms below cut one shared iterator into pieces. The first is faster, but needs equal lengths.
    if len(set(lengths)) == 1 and lengths[0]:
        return zip(*repeat(iter(items), lengths[0]), strict=True)
    return map(islice, repeat(iter(items)), lengths)
