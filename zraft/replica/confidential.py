"""Warnings and log lines that may show data of a user's machine, such as an argument, or the text of an exception.

A key below the role ``read`` gets the status and the events of a node, but must not see that data. So such a text has a second,
public form. The node's log file always has the first one.
"""

from typing import Self


class Confidential(str):
    """A text that only those may see who may query the machines. Add to it with `extended`: other operations lose the public form."""

    __slots__ = ("public",)
    public: str
    """What all others see instead."""

    def __new__(cls, text: str, public: str) -> Self:
        """Return `text` with its public form."""
        made = super().__new__(cls, text)
        made.public = public
        return made

    def extended(self, end: str) -> "Confidential":
        """Return both forms with a public text after them."""
        return Confidential(self + end, self.public + end)


def confidential(text: str) -> Confidential:
    """Mark a text that is about a user's state machine, although the text may have no values."""
    return text if isinstance(text, Confidential) else Confidential(text, text)


def shown(text: str, *, with_values: bool) -> str:
    """Return a plain text: the whole one, or else its public form."""
    return text.public if isinstance(text, Confidential) and not with_values else str(text)
