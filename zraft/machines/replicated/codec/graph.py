"""Writes values as a `Graph`: each large object once, however many paths lead to it.

A walk finds the distinct objects, and puts the large ones into pools, by annotation and type. Each pool is an ordinary
column, and other columns refer to it. A small object is still copied to each occurrence, which costs a constant factor.

A *shape* is a compiled annotation. A `Job` is a column that is still to be written. A record is *flattened* if it is
written as a dict. Under *canonical* rules, equal values must give equal bytes. Then each value gets a *token*, a key
that only equal values share, and of all equal large objects only the first is pooled.

`_visit` and `_add_parts` call each other by ``yield``, through `trampoline`, so that values may have any depth.
"""

import enum
from collections import defaultdict, deque
from collections.abc import Generator, Iterable, Iterator, Sequence
from itertools import groupby, repeat
from operator import attrgetter, length_hint
from typing import Any

import msgspec
from msgspec import Raw

from zraft.machines.replicated.annotations import PLAIN
from zraft.machines.replicated.codec import table
from zraft.machines.replicated.codec.records import layout_of
from zraft.machines.replicated.codec.scalars import scalar_of
from zraft.machines.replicated.codec.shapes import ANY, BUILT_IN, Record, Shape
from zraft.machines.replicated.codec.sharing import SIZE_MAX
from zraft.machines.replicated.codec.table import (
    LONG_TEXT,
    TEXT_PER_VALUE,
    Column,
    Graph,
    Place,
    Refused,
    Table,
    encode,
)
from zraft.machines.replicated.codec.trampoline import run
from zraft.machines.replicated.codec.writer import CANONICAL_TREE_MAX, CYCLE, Job, Root, Writer

SMALL_MAX = 32
"""The size, in nested values, up to which an object is written inline and not in a pool."""
SAVING_MIN = 4
"""Where equal values must give equal bytes, a graph is used only if it is smaller than the tree by this factor."""
_TRAITS: dict[type, str] = {deque: "maxlen", defaultdict: "default_factory"}
"""The attribute that distinguishes containers with equal items, by container type."""
_Part = tuple[Any, Shape, str]
"""A value within an object, its shape, and its step in a path."""


class _Pool:
    """The large objects of one type and annotation, which are written once and referred to by position."""

    def __init__(self, *, has_flattened: bool) -> None:
        self.has_flattened = has_flattened
        self.values: list[Any] = []
        self.number: int | None = None
        """The pool's index in the graph; assigned when the first reference to it is written."""


class _Found(msgspec.Struct, gc=False):
    """The size and pool position of an object that the traversal has visited."""

    value: Any
    size: int = 1
    """How many values the object contains, counting a shared object at each occurrence."""
    height: int = 0
    """The length of the longest chain of nested pooled objects that starts at this object."""
    has_flattened: bool = False
    token: object = None
    """A key that only equal values share, to deduplicate them under `Rules.is_canonical`."""
    pool: _Pool | None = None
    position: int = 0


_ENTERED = _Found(None)
"""Marks an object whose parts are being visited, to detect cycles."""


class _PoolJob(Job):
    """The pending column with a pool's objects themselves, instead of references to them."""

    __slots__ = ()


class GraphWriter(Writer):
    """A `Writer` that encodes each large object only once, and refers to it elsewhere.

    Under canonical rules equal objects count as one, and a value that pools would not shrink much stays a tree. So the
    bytes do not depend on which objects are shared.
    """

    def __init__(self, **options: Any) -> None:
        super().__init__(**options, may_expand=True)
        self._found: dict[tuple[object, object], _Found] = {}
        """The large objects that the walk has visited, by `_key`."""
        self._by_token: dict[object, _Found] = {}
        """Under canonical rules: the first of all equal large objects, by pool and `_Found.token`."""
        self._owners: dict[tuple[type, Shape], Record | Shape | None] = {}
        """A cache for the second part of `_key`, by type and shape."""
        self._pools: dict[object, _Pool] = {}
        self._pooled: list[_Found] = []
        self._pooled_size = 0
        """The size of all pooled objects, each counted once."""
        self._referred: list[tuple[_Pool, Job]] = []
        """The pools in the order of their numbers, each with the first column that refers to it."""

    def write(self, roots: Sequence[Root], *, has_links: bool = True) -> Table:
        """Encode values as a `Graph`, or as a tree if canonical rules call for one; raises `Refused`.

        The steps: walk the values to find the large objects, give each its position in its pool, write the columns of
        the values and of the pools, and list the order in which a reader must build the pooled objects.
        """
        size = sum(self._walk(value, shape, name).size for name, value, shape in roots)
        if self._rules.is_canonical and size <= max(CANONICAL_TREE_MAX, SAVING_MIN * self._pooled_size):
            self._found = {}
            return super().write(roots, has_links=has_links)
        self._pooled.sort(key=attrgetter("height"))  # So each object comes after those that it refers to.
        for each in self._pooled:
            assert each.pool is not None, "the object is pooled"
            each.position = len(each.pool.values)
            each.pool.values.append(each.value)
        values = [self._columns(Job(None, [value], shape, name)) for name, value, shape in roots]
        pools = []
        for pool, job in self._referred:  # The list grows meanwhile.
            self._with_flattened.update([self._number] * pool.has_flattened)  # Only if it has flattened records.
            pools.append(self._columns(_PoolJob(job, pool.values, job.shape)))
        # The pooled objects, grouped by height and pool. Each group becomes one item of `Graph.order`.
        steps = groupby(sorted(map(attrgetter("height", "pool.number"), self._pooled)))
        self.needs_current = True
        links = self._shared.links(self._with_flattened) if has_links else {}
        return Graph(values, links, pools, [(number, len(list(same))) for (_, number), same in steps])

    def _column(self, job: Job) -> Column:
        """Write pooled objects as references, and all other values as `Writer` does."""
        if job.keys is not None or isinstance(job, _PoolJob) or not self._found or _are_short(job.values):
            return super()._column(job)
        # A small object is not in `_found`. `_ENTERED` stands in for it here only because it has no pool.
        found = [self._found.get(self._key(each, job.shape), _ENTERED) for each in job.values]
        pools = [each.pool for each in found]
        if len(set(pools)) > 1:
            return self._split(job, pools, {})
        if (pool := pools[0]) is None:
            return super()._column(job)
        if pool.number is None:
            pool.number = len(self._referred)
            self._referred.append((pool, job))
        return Column(table.REFERENCE, Raw(encode([each.position for each in found])), Raw(encode(pool.number)))

    # -- the walk ------------------------------------------------------------------------------------------------------

    def _key(self, value: Any, shape: Shape) -> tuple[object, object]:
        """Return the identity of an object under its annotation; the second part is None for a small scalar."""
        kind = type(value)
        if kind in PLAIN:
            return (value, shape) if length_hint(value) >= LONG_TEXT else (None, None)
        if (kind, shape) not in self._owners:
            record = self._record_of(kind, shape)
            is_container = kind in table.SEQUENCES or kind in table.MAPPINGS or kind in (shape.sequence, bytearray)
            is_object = is_container or record is not None or (shape is ANY and layout_of(kind) is not None)
            # A record is written alike under all annotations that name only its class.
            if shape.records == [record]:
                self._owners[kind, shape] = record
            elif is_object:
                self._owners[kind, shape] = shape
            else:
                self._owners[kind, shape] = None
        return id(value), self._owners[kind, shape]

    def _walk(self, value: Any, shape: Shape, name: str) -> _Found:
        """Visit all objects within a top-level value, and return its size as a `_Found`."""
        whole = _Found(None)
        run(self._add_parts(whole, [(value, shape, name)], None, []))
        return whole

    def _visit(self, value: Any, shape: Shape, key: tuple[object, object], place: Place) -> Generator[Any, _Found, Any]:
        """Measure an object, and put it into a pool if it is large.

        Return its `_Found`; under canonical rules, that of the first equal object.
        """
        self._found[key], found, kind = _ENTERED, _Found(value), type(value)
        found.has_flattened = shape is ANY and self._is_flattened(kind)
        tokens: list[object] = [kind]
        if kind in (str, bytes, bytearray):
            found.size = own_size = 1 + len(value) // TEXT_PER_VALUE
            tokens.append(bytes(value) if kind is bytearray else value)
        else:
            tokens += [getattr(value, _TRAITS[kind])] if kind in _TRAITS else []
            parts = self._parts(self._as_dict(value) if found.has_flattened else value, shape)
            own_size = yield from self._add_parts(found, parts, place, tokens)
        found.token = tuple(tokens) if self._rules.is_canonical else None
        if found.size <= SMALL_MAX:
            del self._found[key]
            return found
        is_row = (
            shape.row is not None and isinstance(value, tuple(table.SEQUENCES)) and length_hint(value) == len(shape.row)
        )
        # Objects share a pool if they are written alike. ``key[1]`` is their shape or their record class.
        group = key[1], kind, is_row, found.has_flattened
        first = self._by_token.setdefault((group, found.token), found) if self._rules.is_canonical else found
        if first is found:
            found.pool = self._pools.get(group) or self._pools.setdefault(
                group, _Pool(has_flattened=found.has_flattened)
            )
            # From here on a number is its token, which keeps the tokens of its parents short.
            found.token, found.height = len(self._pooled), found.height + 1
            self._pooled.append(found)
            self._pooled_size += own_size
        self._found[key] = first
        return first

    def _add_parts(
        self, found: _Found, parts: Iterable[_Part], place: Place | None, tokens: list[object]
    ) -> Generator[Any, _Found, Any]:
        """Visit an object's children, and add their sizes to `found`; return its size without the pooled children."""
        own_size = 1
        is_canonical = self._rules.is_canonical
        for value, shape, step in parts:
            if (key := self._key(value, shape))[1] is None:  # A small scalar.
                own_size += 1 + (len(value) // TEXT_PER_VALUE if type(value) in (str, bytes) else 0)
                if is_canonical:
                    tokens.append(_token_of(value))
                continue
            part = self._found.get(key) or (yield self._visit(value, shape, key, Place(place, step)))
            if part is _ENTERED:
                raise Refused(Place(place, step).path, CYCLE)
            # A pooled part counts as one reference in `own_size`. The rest of its size goes into `found` directly.
            own_size += part.size if part.pool is None else 1
            found.size += 0 if part.pool is None else part.size - 1
            found.height, found.has_flattened = (
                max(found.height, part.height),
                found.has_flattened or part.has_flattened,
            )
            tokens.append(part.token)
        found.size = min(found.size + own_size - 1, SIZE_MAX)
        return own_size

    def _parts(self, value: Any, shape: Shape) -> Iterator[_Part]:
        """Yield the fields or items of an object, each with the shape that `Writer` uses for it, and its path step."""
        if (record := self._record_of(type(value), shape)) is not None:
            for stored, field in record.by_name.items():
                if (record.kind, field.name) not in self._left_out:
                    yield getattr(value, field.name, table.ABSENT), record.shapes[stored], field.name
            for name in self._attributes_of(record):
                yield record.layout.held([value], name, self._left_out)[0], BUILT_IN, name
        elif type(value) in table.MAPPINGS:
            keyed = shape.keyed
            common = self._common(shape)
            yield from zip(value, repeat(shape.key), repeat(""))
            for key, each in value.items():
                yield each, shape.value if keyed is None else common or keyed.get(key, BUILT_IN), ""
        else:
            common = None if shape.row is None else self._common(shape)
            is_row = common is None and len(shape.row or ()) == len(value) and type(value) not in table.SETS
            yield from zip(value, (shape.row or ()) if is_row else repeat(common or shape.item), repeat(""))


def _are_short(values: Sequence[Any]) -> bool:
    return PLAIN.issuperset(map(type, values)) and max(map(length_hint, values), default=0) < LONG_TEXT


def _token_of(value: Any) -> object:
    """Return a key that is equal only for identical scalars. A value that the writer refuses equals no other."""
    kind = type(value)
    if kind in PLAIN or isinstance(value, enum.Enum):
        # The bytes of a float tell 0.0 from -0.0, and make NaN equal itself.
        token = encode(value) if kind is float else value
        return kind, token
    try:
        return kind, scalar_of(kind).write([value])
    except KeyError, ValueError:
        return object()
