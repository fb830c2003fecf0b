"""Decides when a node rereads the hooks' `env_file` by itself, and when the new values come into use. No I/O.

A run may have failed because of a value that has been corrected since, so the next run on that node waits until the
files are read again. Nodes without a failed run do not reread by themselves: if the job was restarted with a bad value,
their old values let it come back.
"""

from collections.abc import Callable
from enum import Enum, auto


class _Read(Enum):
    """How far the rereading of the files has come."""

    NONE = auto()
    BEGUN = auto()
    ENDED = auto()


class Rereading:
    """Delays a run until the files are read, and delays new values until no run needs the old ones."""

    def __init__(self) -> None:
        self.begin: Callable[[], None] | None = None
        """Starts to read the files; None if there are none. `ended` must then be called within a time limit."""
        self._read = _Read.NONE
        self._use: Callable[[], None] | None = None
        """The function that brings the newest values into use; None if no new values are waiting."""

    def holds_back(self, *, is_needed: bool) -> bool:
        """Return whether a start must wait for the files to be read, and begin to read them if so.

        `is_needed` says that a start after a failure is due. A finished read counts only for the next call.
        """
        if self._read is _Read.ENDED:
            self._read = _Read.NONE
            return False
        if not is_needed or self.begin is None:
            return False
        if self._read is _Read.NONE:
            self._read = _Read.BEGUN
            self.begin()
        return True

    def ended(self) -> None:
        """Record that the read has succeeded, failed, or taken too long."""
        self._read = _Read.ENDED

    def keep(self, use: Callable[[], None]) -> None:
        """Keep the function that brings the newest values into use."""
        self._use = use

    def forget(self) -> None:
        """Drop the values that are waiting, since the hooks have got newer ones."""
        self._use = None

    def use_newest(self) -> None:
        """Call the function that `keep` has stored, if there is one."""
        if (use := self._use) is not None:
            self._use = None
            use()
