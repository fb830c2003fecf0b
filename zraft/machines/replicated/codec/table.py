"""The format of the codec, and its errors.

A column has the `kind` of its values. What follows it, in the order of the table:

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

Each value takes a byte at least, so a short table cannot ask for much memory.
"""

from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, Sequence
from decimal import Decimal
from itertools import chain
from typing import Any, NamedTuple

import msgspec

from zraft.orderedset import OrderedSet

ENUM, RECORD, MIXED, NAMED_TUPLE, REFERENCE = "enum", "record", "mixed", "NamedTuple", "reference"
SETS = (set, frozenset)
SEQUENCES: dict[type, str] = {each: each.__name__ for each in (list, tuple, deque, OrderedSet, *SETS)}
MAPPINGS: dict[type, str] = {each: each.__name__ for each in (dict, Counter, OrderedDict, defaultdict)}
FACTORIES: dict[str, Any] = {"": None} | {
    each.__name__: each for each in (bool, int, float, str, bytes, bytearray, Decimal, *SEQUENCES, *MAPPINGS)
}
"""What a defaultdict may have as its factory."""
PATH_STEPS_MAX = 8
TEXT_PER_VALUE = 16
"""So many characters or bytes count as one value, where sizes are counted."""
LONG_TEXT = 1_024
"""From this length on, a str or bytes counts as an object that may be shared."""
encode = msgspec.msgpack.Encoder().encode
_NIL = msgspec.Raw(encode(None))


class Column(msgspec.Struct, array_like=True, gc=False):
    """All values at one place."""

    kind: str
    data: msgspec.Raw = _NIL
    info: msgspec.Raw = _NIL


class SequenceInfo(msgspec.Struct, array_like=True, gc=False):
    """How the items of sequences are written."""

    width: int | None = None
    """The number of positions, if each has a column of its own."""
    maxlens: list[int | None] = []
    """The `maxlen` of each deque."""


class RecordInfo(msgspec.Struct, array_like=True, gc=False):
    """The class of some records. The hinted class has no name here, so it can be renamed."""

    subclass: str
    """Also names a later member of a union."""
    tag: str | int | None
    """Picks a Struct from a union."""
    fields: list[str]
    attributes: list[str]
    """The attributes that are no fields, and are stored all the same."""


class MixedInfo(msgspec.Struct, array_like=True, gc=False):
    """The groups of a column that is split."""

    count: int
    keys: list[str] = []
    """The key of each group, for the values of a TypedDict."""


Links = dict[int, list[int | None]]
"""By the number of a column: for each of its values None, or a number that all copies of one object have."""


class Table(msgspec.Struct, array_like=True, gc=False):
    """Some values that may share objects."""

    values: list[list[Column]]
    """The columns of each. They are numbered through."""
    links: Links = {}


class Graph(Table):
    """A table whose large objects are written once, in pools. Without pools it is a plain table."""

    pools: list[list[Column]] = []
    """The columns of each pool, numbered on from those of `values`."""
    order: list[tuple[int, int]] = []
    """The steps of a reader: a pool, and how many of its next objects refer only to objects that are made."""


class Rules(NamedTuple):
    """What all readers of a table know, and how nodes compare it."""

    is_current: bool = True
    """False gives the bytes and the refusals of zraft 0.11."""
    expanded_max: int = 0
    """If a reader may lack `Graph`: how many values a tree may have."""
    is_canonical: bool = False
    """Whether equal values must give equal bytes, as in the answer to a command."""
    names_members: bool = False
    """Whether to name the first member of a union too. A node whose hint is no union yet would write other bytes."""


CURRENT = Rules()


class Absent:
    """The type of `ABSENT`."""


ABSENT = Absent()
"""Stands for an attribute that an object does not have."""


def joined(containers: Sequence[Any], view: Callable[[Any], Iterable[Any]] = iter) -> list[Any]:
    """Return the items of all of some containers, or those of a view of each. A large one is mostly alone, and is copied at once."""
    if view is iter:
        return list(containers[0] if len(containers) == 1 else chain.from_iterable(containers))
    return list(view(containers[0]) if len(containers) == 1 else chain.from_iterable(map(view, containers)))


class Refused(TypeError):
    """A value would not come back the same."""

    def __init__(self, path: str, why: str) -> None:
        super().__init__(f"{path} {why}")
        self.path, self.why = path, why


class Unreadable(ValueError):
    """Received data is no table, or needs a class that this process lacks."""


class Place:
    """A place within a value. Only fields count for its path: a key or a position would show data."""

    __slots__ = ("parent", "step")

    def __init__(self, parent: "Place | None", step: str = "") -> None:
        self.parent, self.step = parent, step

    @property
    def path(self) -> str:
        """The names from the whole value down to this place."""
        steps, place = list[str](), self
        while place.parent is not None:
            steps += [place.step] if place.step else []
            place = place.parent
        cut = ["…"] if len(steps) > PATH_STEPS_MAX else []
        return ".".join([place.step, *cut, *reversed(steps[:PATH_STEPS_MAX])])
