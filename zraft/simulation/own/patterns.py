"""Draws strings for a regular expression, as in ``Annotated[str, Meta(pattern=...)]``.

It walks the tree of Python's own parser, `re._parser`. A pattern is a list of parts. Each part is a pair of an opcode,
whose name is called `kind` here, and the opcode's argument, called `detail`.
"""

import re
import string
from random import Random
from re import _parser  # type: ignore[attr-defined]
from typing import Any

_REPEATS_MAX = 3
"""A part is repeated at most this many times more than its minimum."""
_ALPHABET = string.ascii_letters + string.digits + string.punctuation + " "
_CATEGORIES = {"DIGIT": r"\d", "NOT_DIGIT": r"\D", "WORD": r"\w", "NOT_WORD": r"\W", "SPACE": r"\s", "NOT_SPACE": r"\S"}


def matching(pattern: str, random: Random) -> str:
    """Return a string that is likely to match. Lookarounds and references to groups are left out, so check it."""
    return _sequence(_parser.parse(pattern), random)


def _sequence(parts: Any, random: Random) -> str:
    """Draw a string for each of the parts, and join them."""
    return "".join(_part(kind.name, detail, random) for kind, detail in parts)


def _part(kind: str, detail: Any, random: Random) -> str:
    """Draw a string for one part: a repetition, an alternative, a group, a character class or a character."""
    if kind.endswith("_REPEAT"):
        least, most, parts = detail
        return "".join(_sequence(parts, random) for _ in range(random.randint(least, min(most, least + _REPEATS_MAX))))
    if kind in ("BRANCH", "SUBPATTERN"):
        # The last item of `detail` is the list of alternatives of a branch, or the parts of a group.
        return _sequence(random.choice(detail[-1]) if kind == "BRANCH" else detail[-1], random)
    # A character class is a list of parts. In ``[^...]``, the first of them has the opcode NEGATE.
    if kind == "IN" and detail[0][0].name == "NEGATE":
        excluded = "".join(_characters(each.name, value) for each, value in detail[1:])
        return random.choice([each for each in _ALPHABET if each not in excluded] or ["é"])
    if kind == "IN":
        return _sequence([random.choice(detail)], random)
    return random.choice(_characters(kind, detail) or [""])


def _characters(kind: str, detail: Any) -> str:
    """Return characters that a part matches; empty for parts that match none, such as anchors."""
    match kind:
        case "LITERAL":
            return chr(detail)
        case "RANGE":
            # `detail` is the first and the last code point. Take at most 256 characters.
            return "".join(map(chr, range(detail[0], min(detail[1], detail[0] + 255) + 1)))
        case "CATEGORY":
            return "".join(re.findall(_CATEGORIES[detail.name.removeprefix("CATEGORY_")], _ALPHABET))
        case "ANY" | "NOT_LITERAL":
            return "".join(each for each in string.ascii_lowercase if ord(each) != detail)
    return ""
