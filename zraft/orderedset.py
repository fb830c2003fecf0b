"""`OrderedSet`: the set of a replicated class. A plain set has another order on each node."""

from collections.abc import Iterable, Iterator, MutableSet
from collections.abc import Set as AbstractSet
from typing import Any, Self, get_args

lazy from pydantic_core import core_schema  # Only pydantic calls what uses it.


class OrderedSet[Item](MutableSet[Item]):
    """A mutable set in insertion order, with the methods of `set`. The order does not count for ``==``.

    The items of a plain set are added in sorted order, so that all nodes agree.
    """

    __slots__ = ("_items",)

    def __init__(self, items: Iterable[Item] = ()) -> None:
        self._items: dict[Item, None] = dict.fromkeys(_in_order(items))

    def __contains__(self, item: object) -> bool:
        return item in self._items

    def __iter__(self) -> Iterator[Item]:
        return iter(self._items)

    def __reversed__(self) -> Iterator[Item]:
        return reversed(self._items)

    def __len__(self) -> int:
        return len(self._items)

    def __repr__(self) -> str:
        return f"{type(self).__name__}({list(self) or ''})"

    def __reduce__(self) -> tuple[type[Self], tuple[list[Item]]]:
        return type(self), (list(self),)

    def add(self, value: Item) -> None:
        """Add an item at the end; an item that is there keeps its place."""
        self._items[value] = None

    def discard(self, value: Item) -> None:
        """Remove an item if it is there."""
        self._items.pop(value, None)

    def pop(self) -> Item:
        """Remove the newest item, and return it."""
        if not self._items:
            raise KeyError("pop from an empty set")
        return self._items.popitem()[0]

    def clear(self) -> None:
        """Remove all items."""
        self._items.clear()

    def copy(self) -> Self:
        """Return a shallow copy."""
        return type(self)(self)

    def update(self, *others: Iterable[Item]) -> None:
        """Add the items of the others."""
        for other in others:
            self._items.update(dict.fromkeys(_in_order(other)))

    def intersection_update(self, *others: Iterable[Any]) -> None:
        """Keep the items that all the others have."""
        for other in map(_as_set, others):
            self._items = dict.fromkeys(each for each in self if each in other)

    def difference_update(self, *others: Iterable[Any]) -> None:
        """Remove the items of the others."""
        for each in [item for other in others for item in other]:
            self.discard(each)

    def symmetric_difference_update(self, other: Iterable[Item]) -> None:
        """Remove the items that the other has too, and add its remaining items."""
        for each in OrderedSet(other):
            if each in self:
                self.discard(each)
            else:
                self.add(each)

    def union(self, *others: Iterable[Item]) -> Self:
        """Return a copy after `update`."""
        result = self.copy()
        result.update(*others)
        return result

    def intersection(self, *others: Iterable[Any]) -> Self:
        """Return a copy after `intersection_update`."""
        result = self.copy()
        result.intersection_update(*others)
        return result

    def difference(self, *others: Iterable[Any]) -> Self:
        """Return a copy after `difference_update`."""
        result = self.copy()
        result.difference_update(*others)
        return result

    def symmetric_difference(self, other: Iterable[Item]) -> Self:
        """Return a copy after `symmetric_difference_update`."""
        result = self.copy()
        result.symmetric_difference_update(other)
        return result

    def issubset(self, other: Iterable[Any]) -> bool:
        """Return whether the other has all items of this set."""
        return self <= _as_set(other)

    def issuperset(self, other: Iterable[Any]) -> bool:
        """Return whether this set has all items of the other."""
        return all(each in self for each in other)

    # The inherited forms of these operators would follow the order of a plain set.

    def __or__(self, other: AbstractSet[Any]) -> Self:
        return self.union(other) if isinstance(other, AbstractSet) else NotImplemented

    def __and__(self, other: AbstractSet[Any]) -> Self:
        return self.intersection(other) if isinstance(other, AbstractSet) else NotImplemented

    def __xor__(self, other: AbstractSet[Any]) -> Self:
        return self.symmetric_difference(other) if isinstance(other, AbstractSet) else NotImplemented

    __ror__ = __or__  # type: ignore[assignment, unused-ignore]
    __rand__ = __and__  # type: ignore[assignment, unused-ignore]
    __rxor__ = __xor__  # type: ignore[assignment, unused-ignore]

    def __rsub__(self, other: AbstractSet[Any]) -> Self:
        return type(self)(other).difference(self) if isinstance(other, AbstractSet) else NotImplemented

    def __ior__(self, other: AbstractSet[Any]) -> Self:
        self.update(other)
        return self

    def __ixor__(self, other: AbstractSet[Any]) -> Self:
        self.symmetric_difference_update(other)
        return self

    @classmethod
    def __get_pydantic_core_schema__(cls, annotation: Any, handler: Any) -> Any:
        """Have pydantic validate and show an ordered set as a list."""
        items = core_schema.list_schema(handler.generate_schema(next(iter(get_args(annotation)), Any)))
        listed = core_schema.no_info_before_validator_function(
            lambda v: list(cls(v)) if isinstance(v, AbstractSet) else v, items
        )
        shown = core_schema.plain_serializer_function_ser_schema(list, return_schema=items)
        return core_schema.no_info_after_validator_function(cls, listed, serialization=shown)


def _as_set(items: Iterable[Any]) -> AbstractSet[Any]:
    return items if isinstance(items, AbstractSet) else set(items)


def _text_of(item: Any) -> str:
    """Return a text for sorting that stays the same when the fields of a record are reordered."""
    if isinstance(item, tuple):
        return f"({', '.join(map(_text_of, item))})"
    # The attributes in which dataclasses, msgspec, attrs and pydantic list the fields of a class.
    tables = ("__dataclass_fields__", "__struct_fields__", "__attrs_attrs__", "model_fields")
    names = {getattr(field, "name", field) for table in tables for field in getattr(type(item), table, ())}
    if not names:
        return repr(item)
    return type(item).__name__ + _text_of(tuple(getattr(item, name, None) for name in sorted(names)))


def _in_order(items: Iterable[Any]) -> Iterable[Any]:
    """Return the items of a plain set in an order that is the same on every node, and other iterables unchanged."""
    if not isinstance(items, set | frozenset):
        return items
    by_text = sorted(items, key=_text_of)
    try:
        # Starting from `by_text` makes the result the same on every node, even if the items are only partly ordered.
        return sorted(by_text)
    except TypeError:  # The items have no order of their own.
        return by_text
