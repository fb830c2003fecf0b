"""Finds the subclasses of an annotated class: the only other classes that received data can instantiate."""

from collections import defaultdict
from collections.abc import Callable, Iterator
from operator import attrgetter

_LIBRARIES = ("zraft", "msgspec")


def subclasses_of(base: type, name_of: Callable[[type], str] = attrgetter("__name__")) -> dict[str, type]:
    """Return the subclasses that this process has defined so far, by name. Ambiguous names are left out.

    Of classes with the same definition the newest counts: ``dataclass(slots=True)`` leaves the original class behind.
    """
    # By name, the classes with that name. Each is keyed by where it is defined: its module and its enclosing scope.
    found: defaultdict[str, dict[tuple[str, str], type]] = defaultdict(dict)
    for each in _descendants(base):
        package = each.__module__.partition(".")[0]
        if package not in _LIBRARIES:
            found[name_of(each)][each.__module__, each.__qualname__.rpartition(".")[0]] = each
    # Take the only class of each name that has just one.
    return {name: namesakes.popitem()[1] for name, namesakes in sorted(found.items()) if len(namesakes) == 1}


def _descendants(base: type) -> Iterator[type]:
    direct: list[type] = type.__subclasses__(base)
    for each in direct:
        yield each
        yield from _descendants(each)
