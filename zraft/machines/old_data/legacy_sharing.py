"""Preserves the identity of shared objects in the snapshots of the `legacy` codec.

Suppose that a state has one record both in a list and in a dict that indexes the list. Plain MessagePack would restore
two copies, and a change through the dict would no longer show in the list. So a snapshot lists the paths of each shared
object. A step of a path is the name of a field, or a position in a list, tuple or dict.
"""

from collections import Counter
from collections.abc import Container, Iterable, Iterator, Sequence
from itertools import chain, groupby
from typing import Any

import msgspec

from zraft.machines.replicated.annotations import PLAIN, Records, set_field

Step = int | str
Path = tuple[Step, ...]
Links = list[list[Path]]
"""For each shared object its paths, in the order of the snapshot."""
_MISSING = sentinel("_MISSING")


class Sharing:
    """Finds and restores the objects that a state refers to more than once. Ignores the fields in `left_out`."""

    def __init__(self, records: Records, left_out: Container[tuple[type, str]] = ()) -> None:
        self._records = records
        self._left_out = left_out
        self._fields: dict[type, dict[Step, str]] = {}
        self._keys: dict[int, list[Any]] = {}
        """The keys of the dicts that `restore` has passed, by the id of each."""

    def find(self, state: object) -> Links:
        """Return the paths of each mutable object that is referred to more than once. The state must have no cycle."""
        paths: dict[int, list[Path]] = {each: [] for each in self._shared(state)}
        waiting: list[tuple[Path, Any]] = [((), state)] if paths else []  # Without shared objects, skip the walk.
        while waiting:
            path, value = waiting.pop()
            known = paths.get(id(value), [])
            known.append(path)
            if len(known) == 1:  # Enter an object only on the first path that leads to it.
                inner = [((*path, step), each) for step, each in self._parts(value) if type(each) not in PLAIN]
                waiting += reversed(inner)
        return [each for each in paths.values() if len(each) > 1]

    def restore(self, state: object, links: Links) -> None:
        """Replace the decoded copies of each shared object by one object.

        Copies of a value that violated its annotations may have different types; they stay separate.
        """
        for first, *others in links:
            shared = self._follow(state, first)[-1]  # The object at the end of the first path.
            for path in others:
                *parents, copy = self._follow(state, path)
                if type(copy) is type(shared) and copy is not _MISSING:
                    self._put(parents, path, shared)

    def _shared(self, state: object) -> list[int]:
        """Return the ids of the shared objects. Most states have none, so this scans level by level, without paths."""
        counts: Counter[int] = Counter()
        level = [state]
        while level:
            below: list[Any] = []
            for kind, group in groupby(level, type):
                values = list(group)
                if self._can_change(kind):
                    counts.update(map(id, values))
                below += [each for each in self._contents(kind, values) if type(each) not in PLAIN]
            level = below
        return [each for each, count in counts.items() if count > 1]

    def _can_change(self, kind: Any) -> bool:
        """Return whether the objects of a class are mutable. Only then does it matter whether they are shared."""
        options = getattr(kind, "__struct_config__", None) or getattr(kind, "__dataclass_params__", None)
        is_frozen = options is not None and options.frozen
        return issubclass(kind, list | dict | bytearray) or (bool(self._fields_of(kind)) and not is_frozen)

    def _contents(self, kind: type, values: list[Any]) -> Iterable[Any]:
        """Return the items or field values of some objects, which are all of type `kind`."""
        if issubclass(kind, list | tuple | dict):
            return chain.from_iterable(map(dict.values, values) if issubclass(kind, dict) else values)
        return [getattr(each, name, None) for name in self._fields_of(kind).values() for each in values]

    def _parts(self, value: Any) -> Iterator[tuple[Step, Any]]:
        """Return the items or field values of an object, each with its step in a path."""
        if isinstance(value, list | tuple | dict):
            return enumerate(value.values() if isinstance(value, dict) else value)
        return ((step, getattr(value, name, None)) for step, name in self._fields_of(type(value)).items())

    def _fields_of(self, kind: type) -> dict[Step, str]:
        """Return the attribute for each field of a record, by its name in a snapshot."""
        if kind not in self._fields:
            fields = msgspec.structs.fields(kind) if issubclass(kind, msgspec.Struct) else self._records.get(kind, ())
            self._fields[kind] = {
                each.encode_name: each.name for each in fields if (kind, each.name) not in self._left_out
            }
        return self._fields[kind]

    def _follow(self, state: object, path: Path) -> list[Any]:
        """Return the values along a path, from the state on; `_MISSING` from where it does not fit."""
        values: list[Any] = [state]
        for step in path:
            parent = values[-1]
            if isinstance(step, int) and isinstance(parent, list | tuple | dict) and step < len(parent):
                values.append(parent[self._key(parent, step)])
            else:
                name = self._fields_of(type(parent)).get(step)
                values.append(_MISSING if name is None else getattr(parent, name))
        return values

    def _key(self, holder: Any, position: Any) -> Any:
        """Return the index or key of the item at a position in a list, tuple or dict."""
        if not isinstance(holder, dict):
            return position
        if id(holder) not in self._keys:
            self._keys[id(holder)] = list(holder)
        return self._keys[id(holder)][position]

    def _put(self, holders: Sequence[Any], path: Path, value: Any) -> None:
        """Put a value at the end of a path; `holders` are the objects along it. A tuple is replaced in its parent."""
        for holder, step in zip(reversed(holders), reversed(path), strict=True):
            if isinstance(step, str):
                set_field(holder, self._fields_of(type(holder))[step], value)
                return
            if not isinstance(holder, tuple):
                holder[self._key(holder, step)] = value
                return
            # A tuple is immutable, so build a new one, or a new NamedTuple, and put that into the next container.
            value = getattr(holder, "_make", tuple)((*holder[:step], value, *holder[step + 1 :]))
