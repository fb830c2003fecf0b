"""The history of a simulation: what clients requested, and what they were told.

The checkers trust only this history and the committed log. Only clients write it, so it says nothing about the true
outcome of an operation. Each invocation and each return has its own number from one sequence, so the order of any two
of them is certain.
"""

from enum import Enum

import msgspec


class Kind(Enum):
    """Kind of an operation."""

    OPEN = "open"
    """Opens a session. Its answer is the number of the session, also in `Operation.session`."""
    CLOSE = "close"
    """Closes a session."""
    WRITE = "write"
    """One command of a batch."""
    READ = "read"
    """One linearizable query."""
    STALE = "stale"
    """One query of any node's state. It may return an earlier state, but not one that never existed."""


class Ending(Enum):
    """What a client knows about the end of its operation."""

    PENDING = "pending"
    """It has not ended. Checkers treat it as `UNKNOWN`."""
    OK = "ok"
    """It took effect once, between `invoked` and `returned`. `answer` has the result, `index` the place in the log."""
    FAILED = "failed"
    """It took no effect, and never will."""
    UNKNOWN = "unknown"
    """It may take effect once, at any time after `invoked`, or never."""


class Operation(msgspec.Struct):
    """One operation of a client: a session opened or closed, a command, or a query."""

    number: int
    """Its position in the history."""
    client: bytes
    kind: Kind
    invoked: int
    """The number of its invocation, in the history's one sequence of invocations and returns."""
    machine: str = ""
    """Name of the state machine; empty for sessions."""
    request: bytes = b""
    """The command or query, as encoded for the machine."""
    session: int = 0
    sequence: int = 0
    """Sequence number of the command's batch in its session."""
    position: int = 0
    """Position of a command in its batch, or of a query in its request."""
    ending: Ending = Ending.PENDING
    returned: int | None = None
    """The number of its return in the history's sequence; None if it is pending or ended as UNKNOWN."""
    answer: bytes = b""
    """The answer if it ended as OK: a `requests.Answer`, followed by the result."""
    index: int = 0
    """The last entry that the node had applied when it answered, if the operation ended as OK."""
    term: int = 0
    """The term of that entry."""
    invoked_ms: float = 0.0
    """True time of its invocation. Checkers do not use times."""

    @property
    def is_ok(self) -> bool:
        """Whether its client knows that it took effect."""
        return self.ending is Ending.OK

    @property
    def writes(self) -> bool:
        """Whether it has a log entry if it takes effect."""
        return self.kind in (Kind.OPEN, Kind.CLOSE, Kind.WRITE)


class History:
    """All operations of all clients, in the order of their invocation.

    Attributes
    ----------
    operations : list of Operation
        Sorted by `Operation.number`.
    pending : int
        Number of operations that have not ended.
    """

    def __init__(self) -> None:
        self.operations: list[Operation] = []
        self.pending = 0
        self._last_number = 0
        """The newest sequence number of an invocation or return."""

    def invoke(
        self,
        client: bytes,
        kind: Kind,
        now_ms: float,
        *,
        machine: str = "",
        request: bytes = b"",
        session: int = 0,
    ) -> Operation:
        """Record that a client invokes an operation, and return it."""
        self._last_number += 1
        operation = Operation(
            len(self.operations),
            client,
            kind,
            self._last_number,
            machine,
            request,
            session=session,
            invoked_ms=now_ms,
        )
        self.operations.append(operation)
        self.pending += 1
        return operation

    def succeed(self, operation: Operation, answer: bytes, term: int, index: int) -> None:
        """Record the answer to an operation, with term and index of the last entry that the node had applied."""
        operation.answer = answer
        operation.term = term
        operation.index = index
        self._end(operation, Ending.OK)

    def fail(self, operation: Operation) -> None:
        """Record that an operation took no effect and never will."""
        self._end(operation, Ending.FAILED)

    def lose(self, operation: Operation) -> None:
        """Record that the outcome of an operation is unknown."""
        self._end(operation, Ending.UNKNOWN)

    def _end(self, operation: Operation, ending: Ending) -> None:
        assert operation.ending is Ending.PENDING, f"operation {operation.number} has already ended: {operation}"
        operation.ending = ending
        self.pending -= 1
        if ending is not Ending.UNKNOWN:
            self._last_number += 1
            operation.returned = self._last_number
