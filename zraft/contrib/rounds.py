"""The rule by which a scheduler that holds its singleton counts as unable to work, and hands over to a standby.

A *round* is one attempt of the scheduler to run what is due. It hands over if all its rounds fail for `FAILING_S`, or
if one call to its job store or broker takes `HANGING_S`.
"""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from math import inf

from zraft.errors import OutcomeUnknown, Unavailable

FAILING_S = 5.0
"""How long all rounds may fail."""
HANGING_S = 15.0
"""How long one call may take. That is longer, since a large job store would be just as slow for a standby."""


def cause(error: Exception) -> str:
    """Describe an error. The `repr` of some, such as those of Redis, lacks the text."""
    return f"{type(error).__name__}: {error}"


class Rounds:
    """The outcomes of a scheduler's rounds with one job store or broker. The singleton's thread asks for `obstacle`."""

    def __init__(self, subject: str) -> None:
        self.has_failed = False
        """Whether this round has had an error."""
        self._had_failed = False
        """Whether the previous round had one."""
        self._subject = subject
        self.token = 0
        """The fencing token of this round."""
        self._cause = ""
        self._began = self._gives_way_at = self._hangs_at = inf
        """Monotonic times: the start of this round, and the deadlines for failing rounds and for the current call.

        A deadline is inf while there is none. `_gives_way_at` is -inf once the handover is decided.
        """

    def begin(self, token: int) -> None:
        """Start a round of the lock holder with this fencing token."""
        if not self.has_failed or token != self.token:
            self._gives_way_at = inf
        # Shift this round's outcome to the previous round's, and start the new one without an error.
        self._had_failed, self.has_failed, self.token, self._began = self.has_failed, False, token, time.monotonic()

    def fail(self, error: Exception, *, at_once: bool = False) -> bool:
        """Note an error; return whether it is the first of a series.

        With `at_once`, the error leads to a handover immediately. An outage of the cluster never does: then the expiry
        of the lease decides.
        """
        is_first = not (self.has_failed or self._had_failed)
        self.has_failed = True
        if not isinstance(error, Unavailable | OutcomeUnknown):
            self._cause = f"{self._subject} fails: {cause(error)}"
            self._gives_way_at = min(self._gives_way_at, self._began + FAILING_S)
            if at_once or time.monotonic() >= self._gives_way_at:
                self._gives_way_at = -inf
        return is_first

    @contextmanager
    def calling(self) -> Iterator[None]:
        """Watch a call that may have no timeout."""
        self._hangs_at = time.monotonic() + HANGING_S
        try:
            yield
        finally:
            self._hangs_at = inf

    @property
    def hangs(self) -> bool:
        """Whether a call has taken too long, and has not returned."""
        return time.monotonic() >= self._hangs_at

    def obstacle(self, token: int) -> str:
        """Return why the lock holder with this fencing token must hand over; empty if it can work."""
        if self.hangs:
            return f"{self._subject} has not answered for {HANGING_S:g} s"
        return self._cause if token == self.token and self._gives_way_at == -inf else ""
