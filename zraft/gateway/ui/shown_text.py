r"""Keys and values as the data view shows them.

Text stays as it is, with its backslashes, joiners and special spaces. Only control characters, those that override the
direction of the text, and bytes that are not UTF-8 become *escapes*, such as ``\n``. The page draws those in a style of
their own.
"""

import re
from collections.abc import Iterator

from zraft.machines.kv.commands import printable

Shown = str | list[str]
"""A text without escapes, or a list in which plain text and escapes alternate."""
_HIDDEN = re.compile(r"([\x00-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069\udc80-\udcff])")


def shown(text: str | bytes) -> Shown:
    """Return a text with its escapes set apart."""
    if isinstance(text, bytes):
        text = text.decode("utf-8", "surrogateescape")
    pieces = _HIDDEN.split(text)
    pieces[1::2] = [printable(char.encode("utf-8", "surrogateescape")) for char in pieces[1::2]]
    return pieces if len(pieces) > 1 else text


def literal(value: object) -> Iterator[str]:
    """Yield a decoded value piece by piece as Python prints it, but with the text in its strings as it is."""
    match value:
        case str():
            yield f'"{value}"' if "'" in value else f"'{value}'"
        case bytes():
            yield "b"
            yield from literal(value.decode("utf-8", "surrogateescape"))
        case list() | tuple():
            yield "["
            for at, item in enumerate(value):
                yield ", " if at else ""
                yield from literal(item)
            yield "]"
        case dict():
            yield "{"
            for at, (key, item) in enumerate(value.items()):
                yield ", " if at else ""
                yield from literal(key)
                yield ": "
                yield from literal(item)
            yield "}"
        case _:
            yield repr(value)
