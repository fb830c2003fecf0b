"""Warnings and log lines that may show data of a user's machine, such as an argument, or the text of an exception.

A key below the role ``read`` gets the status and the events of a node, but must not see that data. So such a text has a
second, public form. The node's log file always has the first one.
"""

from typing import Self


class Confidential(str):
    """A string that may contain user data, with a redacted form for keys that may not query the state machines.

    Append to it with `extended`: other operations lose the public form.
    """

    __slots__ = ("public",)
    public: str
    """The redacted text, for keys that may not query the state machines."""

    def __new__(cls, text: str, public: str) -> Self:
        """Return `text` with its public form."""
        made = super().__new__(cls, text)
        made.public = public
        return made

    def extended(self, end: str) -> Confidential:
        """Return a copy with `end` appended to both the full and the public text."""
        return Confidential(self + end, self.public + end)


def confidential(text: str) -> Confidential:
    """Mark a text that is about a user's state machine, although the text may have no values."""
    return text if isinstance(text, Confidential) else Confidential(text, text)


def shown(text: str, *, with_values: bool) -> str:
    """Return the full text if `with_values` is set, and otherwise its redacted form, as a plain `str`."""
    return text.public if isinstance(text, Confidential) and not with_values else str(text)
