"""When a node reads each `env_file` again by itself, and when new values come into use. No I/O.

A run may have failed for a value that has been corrected since, so the next run waits for a read. Other nodes do not
read by themselves: their old values are what lets the job come back after a restart with a bad one.
"""

from collections.abc import Callable
from enum import Enum, auto


class _Read(Enum):
    NONE = auto()
    BEGUN = auto()
    ENDED = auto()


class Rereading:
    """Holds a run back until the files are read, and new values until no run needs the old ones."""

    def __init__(self) -> None:
        self.begin: Callable[[], None] | None = None
        """Begins a read, after which `ended` must be called within a time limit; None if there is no file."""
        self._read = _Read.NONE
        self._use: Callable[[], None] | None = None

    def holds_back(self, *, is_needed: bool) -> bool:
        """Return whether a start must wait for a read, and begin that. A read serves only the start that is due now."""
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

    def use_newest(self) -> None:
        """Bring the values into use that have been kept, if there are any."""
        if (use := self._use) is not None:
            self._use = None
            use()
