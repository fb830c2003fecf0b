"""The interface by which a node times the calls of state machines, which have no clock themselves."""

from typing import Protocol

# The kinds of calls.
COMMAND = "command"
QUERY = "query"
RESTORE = "restore"


class Watch(Protocol):
    """A stopwatch for the calls of machines that cannot pause."""

    def begin(self, machine: str, kind: str, data: bytes) -> None:
        """Note that a call begins. Only for a query, this may raise `InvalidRequest`: then there is no call."""

    def goes_on(self, command: bytes) -> bool:
        """Go on to the next command without `end` and `begin`; return False instead if a pause is due."""

    def end(self) -> None:
        """Note that the call has ended, in whatever way; may raise as `begin` does."""


class Unwatched:
    """A `Watch` that does nothing."""

    def begin(self, machine: str, kind: str, data: bytes) -> None:
        """Do nothing."""

    def goes_on(self, command: bytes) -> bool:
        """Allow a pause after each command."""
        return False

    def end(self) -> None:
        """Do nothing."""
