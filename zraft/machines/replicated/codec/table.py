"""The format of the codec, and its errors.

A `Table` is a list of columns for each encoded value. A `Column` has the `kind` of its values, `data` and `info`. The
items of containers and the fields of records are in further columns, which follow breadth first:

============  ============================  ==============================  =========================================
kind          data                          info                            columns within
============  ============================  ==============================  =========================================
a scalar      the values; see `scalars`
enum                                                                        the values of the members
a sequence    the length of each            `SequenceInfo`                  all items, or one for each position
a mapping     the length of each            the factory of a defaultdict    all keys, all values
record        a zero for each               `RecordInfo`                    one for each field and stored attribute
mixed         the group of each value       `MixedInfo`                     one for each group
reference     the position of each          the number of their pool
============  ============================  ==============================  =========================================

A *record* is a Struct, dataclass or model. A *mixed* column has values of several types, and is split into a group for
each. A *pool* has large objects that are written only once, and a *reference* points into it; see `Graph`.

Each value takes a byte at least, so a short table cannot ask for much memory.
"""

from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, Sequence
from decimal import Decimal
from itertools import chain
from typing import Any, NamedTuple

import msgspec

from zraft.orderedset import OrderedSet

ENUM = "enum"
RECORD = "record"
MIXED = "mixed"
NAMED_TUPLE = "NamedTuple"
REFERENCE = "reference"
SETS = (set, frozenset)
SEQUENCES: dict[type, str] = {each: each.__name__ for each in (list, tuple, deque, OrderedSet, *SETS)}
MAPPINGS: dict[type, str] = {each: each.__name__ for each in (dict, Counter, OrderedDict, defaultdict)}
FACTORIES: dict[str, Any] = {"": None} | {
    each.__name__: each for each in (bool, int, float, str, bytes, bytearray, Decimal, *SEQUENCES, *MAPPINGS)
}
"""What a defaultdict may have as its factory."""
PATH_STEPS_MAX = 8
TEXT_PER_VALUE = 16
"""How many characters or bytes count as one value in size estimates."""
LONG_TEXT = 1_024
"""From this length on, a str or bytes counts as an object that may be shared."""
encode = msgspec.msgpack.Encoder().encode
_NIL = msgspec.Raw(encode(None))


class Column(msgspec.Struct, array_like=True, gc=False):
    """The encoded values at one place of an annotation, such as one field of all records in a list."""

    kind: str
    data: msgspec.Raw = _NIL
    info: msgspec.Raw = _NIL


class SequenceInfo(msgspec.Struct, array_like=True, gc=False):
    """The metadata of a column of sequences."""

    width: int | None = None
    """The length of fixed-length tuples, if each position has a column of its own."""
    maxlens: list[int | None] = []
    """The `maxlen` of each deque."""


class RecordInfo(msgspec.Struct, array_like=True, gc=False):
    """The metadata of a column of records. The annotated class is not named here, so it can be renamed."""

    subclass: str
    """The name of the records' class if that is a subclass, or needed to pick a union member; otherwise empty."""
    tag: str | int | None
    """The msgspec tag that picks a Struct from a union."""
    fields: list[str]
    attributes: list[str]
    """The attributes that are no fields, and are stored all the same."""


class MixedInfo(msgspec.Struct, array_like=True, gc=False):
    """The metadata of a column that is split into groups, such as one for each type."""

    count: int
    keys: list[str] = []
    """The key of each group, for the values of a TypedDict."""


Links = dict[int, list[int | None]]
"""Which values are one shared object. By column number: for each value None, or a number common to all its copies."""


class Table(msgspec.Struct, array_like=True, gc=False):
    """The columnar encoding of some values, which may share objects."""

    values: list[list[Column]]
    """The columns of each top-level value. Column numbers continue from one value to the next."""
    links: Links = {}


class Graph(Table):
    """A table whose large objects are written once, in pools. Without pools it is a plain table."""

    pools: list[list[Column]] = []
    """The columns of each pool, numbered on from those of `values`."""
    order: list[tuple[int, int]] = []
    """The decoding order: pairs of a pool, and how many of its next objects refer only to objects decoded before."""


class Rules(NamedTuple):
    """Encoding options: which formats all readers support, and whether nodes compare the bytes."""

    is_current: bool = True
    """Old data: whether to use the current format. False gives the bytes and the refusals of zraft 0.11."""
    expanded_max: int = 0
    """How many values a tree may expand to, for readers that may lack `Graph`; 0 if all can read graphs."""
    is_canonical: bool = False
    """Whether equal values must give equal bytes, as in the answer to a command."""
    names_members: bool = False
    """Whether to name the first member of a union too. A node without that union yet would write other bytes."""
    has_urls: bool = True
    """Old data: whether pydantic's URLs and secrets are written. False gives the refusals of zraft 0.12."""


CURRENT = Rules()


class Absent:
    """The type of `ABSENT`."""


ABSENT = Absent()
"""Stands for an attribute that an object does not have."""


def joined(containers: Sequence[Any], view: Callable[[Any], Iterable[Any]] = iter) -> list[Any]:
    """Concatenate the items of containers, or of a `view` of each.

    A large container is usually the only one in its column, so a single one is copied directly, which is faster.
    """
    if view is iter:
        items = containers[0] if len(containers) == 1 else chain.from_iterable(containers)
        return list(items)
    viewed = view(containers[0]) if len(containers) == 1 else chain.from_iterable(map(view, containers))
    return list(viewed)


class Refused(TypeError):
    """A value cannot be encoded, because it would not round-trip."""

    def __init__(self, path: str, why: str) -> None:
        super().__init__(f"{path} {why}")
        self.path = path
        self.why = why


class Unreadable(ValueError):
    """Received data is no table, or needs a class that this process lacks."""


class Place:
    """A location within a nested value, for messages. Its path has only fields: a key or index would reveal data."""

    __slots__ = ("parent", "step")

    def __init__(self, parent: Place | None, step: str = "") -> None:
        self.parent = parent
        self.step = step

    @property
    def path(self) -> str:
        """The dotted field names from the top-level value down to this location."""
        steps = list[str]()
        place = self
        while place.parent is not None:
            steps += [place.step] if place.step else []  # The items of a container have no step.
            place = place.parent
        cut = ["…"] if len(steps) > PATH_STEPS_MAX else []
        return ".".join([place.step, *cut, *reversed(steps[:PATH_STEPS_MAX])])
