"""Encodes the topic names that the catalog would not accept, using only characters that it does.

Old data: below feature level 2, the catalog refuses even a name such as ``Topic Name -1``. A topic that was
registered at that level keeps its encoded name.

A name that every catalog accepts is stored as it is. Any other name is stored as `_MARK`, followed by the name with
`_20` in place of a space, and so on for each byte in UTF-8 that is neither a letter, a digit, a dot nor a hyphen.

A name that already has this form, and so would be taken for another name, is encoded once more. So no two names
are stored alike.
"""

import re

from zraft.machines.catalog.commands import is_simple_name, is_uuid

_MARK = "sent--"
_ENCODED = re.compile(rf"{_MARK}((?:[A-Za-z0-9.-]|_[0-9A-F]{{2}})*)")
_OUTSIDE_COMMANDS = re.compile(rf"(?<!--topic ){_ENCODED.pattern}")
_BYTE = re.compile(r"_([0-9A-F]{2})")
_KEPT = frozenset(b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789.-")


def stored(name: str) -> str:
    """Return the name under which the catalog stores a topic; it is too long for the catalog if `name` is.

    Raises
    ------
    UnicodeEncodeError
        The name has half of a surrogate pair, so it is no text.
    """
    return name if _is_accepted(name) and _decoded(name) is None else _encoded(name)


def sent(name: str) -> str:
    """Return the name that a client has sent, from the one that the catalog stores."""
    decoded = _decoded(name)
    return name if decoded is None else decoded


def readable(text: str) -> str:
    """Return a message of the catalog with the names in it as clients have sent them, except in commands to type."""
    return _OUTSIDE_COMMANDS.sub(lambda name: sent(name[0]), text)


def _encoded(name: str) -> str:
    return _MARK + "".join(chr(byte) if byte in _KEPT else f"_{byte:02X}" for byte in name.encode())


def _decoded(name: str) -> str | None:
    """Return the name that `stored` has encoded as `name`; None if it never returns `name` for another name."""
    found = _ENCODED.fullmatch(name)
    if found is None:
        return None
    try:
        # Replace each escape by the character of that number; Latin-1 then turns those into the bytes of UTF-8.
        original = _BYTE.sub(lambda byte: chr(int(byte[1], 16)), found[1]).encode("latin-1").decode()
    except UnicodeDecodeError:
        return None
    needs_encoding = not _is_accepted(original) or _decoded(original) is not None
    return original if needs_encoding and _encoded(original) == name else None


def _is_accepted(name: str) -> bool:
    """Return whether every catalog accepts the name as it is."""
    return is_simple_name(name) and not is_uuid(name)
