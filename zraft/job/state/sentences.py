"""Builds the sentences of a status.

Advice is a sequence of statements, each of which can get a line of its own. It is joined only for printing or JSON, and
never split again, because a statement can quote a path or the output of a job.
"""

from collections.abc import Iterable

LAST_OUTPUT = "Last output: "
_BETWEEN = ".  "


def joined(*parts: str) -> str:
    """Return the statements as one text, without the empty ones."""
    statements = [part for part in parts if part]
    *first, last = statements or [""]
    return _BETWEEN.join([*(part.removesuffix(".") for part in first), last])


def capitalized(text: str) -> str:
    """Return a text with a capital first letter. It must not begin with the name of a node."""
    return text[:1].upper() + text[1:]


def sentence(clause: str) -> str:
    """Return a clause as a sentence; empty for an empty one. It must not begin with the name of a node."""
    if not clause:
        return clause
    return f"{capitalized(clause).removesuffix('.')}."


def listed(names: Iterable[str], conjunction: str = "and") -> str:
    """Return names as in ``n1, n2 and n3``."""
    *first, last = [*names] or [""]
    return f"{', '.join(first)} {conjunction} {last}" if first else last


def are(names: Iterable[str]) -> str:
    """Return ``n1 is`` or ``n1 and n2 are``."""
    subjects = [*names]
    return f"{listed(subjects)} {'is' if len(subjects) == 1 else 'are'}"


def first_sentence(text: str) -> str:
    """Return the first sentence of one of zraft's own texts, without its full stop."""
    return text.partition(". ")[0].removesuffix(".")
