"""Reads YAML into plain values, with the line number of each value and all mistakes in the syntax.

It uses the parser's events directly, for three reasons:

* Events have line numbers.
* It can report duplicate keys, where YAML loaders silently use the last one.
* It can limit the depth. The composer of libyaml recurses without a limit, and deep nesting crashes the process.
"""

import re
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

import yaml

_DEPTH_MAX = 8
_ODD_NUMBER = re.compile(r"[-+]?0[0-9_]+|[^\"]*:[^\"]*")
"""YAML 1.1 reads 0500 as octal, and 10:00 as a number to the base 60."""
_NO_SPACE = re.compile(r"[ -]*([a-z_]+):(?!//)[^\s:]")
"""A key without a space behind its colon; no address such as ``tcp://HOST``."""
_SCALARS = frozenset(f"tag:yaml.org,2002:{name}" for name in ("int", "float", "bool", "null"))
_Loader: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)

Place = tuple[str | int, ...]
"""A path in the document: keys, and positions in lists."""


class Document(NamedTuple):
    """The content of a YAML text."""

    value: Any
    """Maps, lists and scalars; None for an empty text."""
    lines: dict[Place, int]
    """The line of each key and each list item, counted from 1."""
    mistakes: list[tuple[int, str]]
    """Line and description of each mistake."""


def missing_space(text: str) -> str:
    """Return advice for text like ``name:shop``, which YAML does not read as a key and its value; else empty.

    It leaves the value out, which may be a secret key.
    """
    found = _NO_SPACE.match(text)
    return f"; put a space after the colon of {found[1]}" if found else ""


class _Refused(Exception):
    """A mistake after which the rest of the text cannot be read."""

    def __init__(self, line: int, why: str) -> None:
        super().__init__(why)
        self.line = line


def read(text: str) -> Document:
    """Read one YAML document."""
    return _Reader().run(text)


class _Reader:
    """Reads one text, event by event."""

    def __init__(self) -> None:
        self.lines: dict[Place, int] = {}
        self.mistakes: list[tuple[int, str]] = []
        self._resolve: Callable[..., str] = yaml.resolver.Resolver().resolve
        self._construct: Callable[..., Any] = yaml.constructor.SafeConstructor().construct_object

    def run(self, text: str) -> Document:
        value = None
        try:
            events = iter(yaml.parse(text, Loader=_Loader))
            for event in events:
                if isinstance(event, yaml.DocumentStartEvent):
                    value = self._document(event, events, value)
        except _Refused as refused:
            self.mistakes.append((refused.line, str(refused)))
        except yaml.MarkedYAMLError as error:
            mark = error.problem_mark or error.context_mark
            line = mark.line + 1 if mark else 1
            has_tab = "\t" in text.splitlines()[line - 1] if 0 < line <= len(text.splitlines()) else False
            why = "a tab; indent with spaces" if has_tab else error.problem or error.context
            last_two_lines = text.splitlines()[max(0, line - 2) : line]
            advice = next((text for text in map(missing_space, last_two_lines) if text), "")
            self.mistakes.append((line, f"not YAML: {why}{advice}"))
        except yaml.YAMLError as error:
            self.mistakes.append((1, f"not YAML: {' '.join(str(error).split())}"))
        return Document(value, self.lines, self.mistakes)

    def _document(self, start: Any, events: Iterator[Any], before: Any) -> Any:
        if before is not None:
            raise _Refused(_line(start), "a second document begins here; keep one, and remove the '---' lines")
        return self._value(next(events), events, ())

    def _value(self, event: Any, events: Iterator[Any], place: Place) -> Any:
        if isinstance(event, yaml.AliasEvent) or event.anchor is not None:
            raise _Refused(_line(event), "anchors (&) and aliases (*) are not supported; write the value out")
        if len(place) > _DEPTH_MAX:
            raise _Refused(_line(event), f"nested more than {_DEPTH_MAX} levels deep; a configuration needs fewer")
        if isinstance(event, yaml.ScalarEvent):
            return self._scalar(event)
        if event.tag is not None and not event.implicit:
            raise _Refused(_line(event), f"the tag {event.tag} is not supported; remove it")
        if isinstance(event, yaml.SequenceStartEvent):
            return self._sequence(events, place)
        return self._mapping(events, place)

    def _sequence(self, events: Iterator[Any], place: Place) -> list[Any]:
        items: list[Any] = []
        while not isinstance(event := next(events), yaml.SequenceEndEvent):
            here = (*place, len(items))
            self.lines[here] = _line(event)
            items.append(self._value(event, events, here))
        return items

    def _mapping(self, events: Iterator[Any], place: Place) -> dict[str, Any]:
        values: dict[str, Any] = {}
        while not isinstance(event := next(events), yaml.MappingEndEvent):
            if not isinstance(event, yaml.ScalarEvent):
                raise _Refused(_line(event), "a key is a list or a map; use text")
            key = event.value
            here = (*place, key)
            if key in values:
                path = ".".join(map(str, here))
                self.mistakes.append(
                    (_line(event), f"{path}: given twice, first on line {self.lines[here]}; keep one of them")
                )
                here = (*place, f"{key} (again)")
            else:
                self.lines[here] = _line(event)
            value = self._value(next(events), events, here)
            values.setdefault(key, value)
        return values

    def _scalar(self, event: Any) -> Any:
        if event.tag is not None and not any(event.implicit):
            raise _Refused(_line(event), f"the tag {event.tag} is not supported; remove it")
        tag = self._resolve(yaml.ScalarNode, event.value, event.implicit)
        if tag not in _SCALARS:
            return event.value
        if tag.endswith((":int", ":float")) and _ODD_NUMBER.fullmatch(event.value):
            self.mistakes.append(
                (
                    _line(event),
                    f"{event.value} is another number in YAML; write it as a plain decimal number, or in quotes",
                )
            )
            return 1  # Most options accept it, so that this mistake is not reported twice.
        try:
            return self._construct(yaml.ScalarNode(tag, event.value))
        except ValueError:
            # It looks like a number but is not one, or has thousands of digits. The schema then refuses the text.
            return event.value


def _line(event: Any) -> int:
    return int(event.start_mark.line) + 1
