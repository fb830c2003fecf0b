"""The state machine of a singleton. It uses no thread, socket or clock; `Singleton` drives it.

::

    QUEUED -> GRANTED -> RUNNING -> STOPPING -> OVERDUE
      ^ |        |                     |           |
      | v        v                     v           v
    RELEASED <-------------------------------------+
        |
        v
     CLOSED

The *callbacks* are the user's `on_start`, `on_stop` and `run`. The singleton stays in QUEUED during one blocking
attempt to get the lock, so `advance` sees that state only when the attempt has succeeded or failed.
"""

from enum import Enum, auto
from math import inf
from typing import NamedTuple

DELAY_MIN_MS = 1_000
"""The first delay of the exponential backoff after a singleton's failure."""
DELAY_MAX_MS = 60_000
"""The longest delay of that backoff. A run that lasts this long resets the backoff."""
RETRY_MS = 500
"""How long a singleton waits before it queues again while the cluster is unavailable."""


class State(Enum):
    """The lifecycle states of a singleton. `Singleton` acts once on entering each state."""

    QUEUED = auto()
    """The singleton waits for its lock."""
    GRANTED = auto()
    """The lock is held, but its lease may be too old for a start."""
    RUNNING = auto()
    STOPPING = auto()
    """The work was told to stop, and has the grace period for that."""
    OVERDUE = auto()
    """A callback has outlasted the grace period."""
    RELEASED = auto()
    """The lock is released, or left to a `LateHandover`.

    The singleton queues again once its delay is over and its callbacks have returned.
    """
    CLOSED = auto()


class Facts(NamedTuple):
    """The inputs of a singleton's state machine: the current state of its lock and of its work."""

    now_ms: float
    is_closing: bool = False
    is_refused: bool = False
    """Whether the cluster has refused to add the singleton to the lock's queue."""
    has_lock: bool = False
    may_run_until_ms: float = -inf
    """When the work must be told to stop, unless the lease is renewed."""
    has_quit: bool = False
    """Whether the work has failed, or `run` has returned by itself."""
    gives_way: bool = False
    """Whether the work has quit for an obstacle outside the program. No backoff delays its return then."""
    has_callbacks: bool = False
    """Whether a callback runs, or is still to come."""
    may_have_work: bool = False
    """Whether threads, tasks or children may go on with the work after the callbacks."""


class Lifecycle:
    """Decides the next state of a singleton."""

    def __init__(self, grace_ms: float) -> None:
        self.state = State.QUEUED
        self.due_ms = inf
        """The deadline of the current state, at which a timeout may cause a transition."""
        self.keeps_key_until_ms = -inf
        """The end of the grace period, if the singleton closes before that while its work may go on."""
        self._grace_ms = grace_ms
        self._started_ms = 0.0
        self._delay_ms = 0

    def advance(self, facts: Facts) -> bool:
        """Make at most one transition; return whether the state has changed."""
        before = self.state
        self.state, self.due_ms = self._next(facts)
        return self.state is not before

    def _next(self, facts: Facts) -> tuple[State, float]:  # noqa: PLR0911 - a return for each transition
        """Return the next state, which may be the current one, and its deadline."""
        now = facts.now_ms
        is_due = facts.now_ms >= self.due_ms
        may_run = facts.has_lock and not facts.is_closing and now < facts.may_run_until_ms
        match self.state:
            case State.QUEUED if facts.has_lock:
                return State.GRANTED, inf
            case State.QUEUED:
                return State.RELEASED, now + (self._longer_delay() if facts.is_refused else RETRY_MS)
            case State.GRANTED if may_run:
                self._started_ms = now
                return State.RUNNING, facts.may_run_until_ms
            case State.GRANTED if facts.is_closing or not facts.has_lock:
                return State.RELEASED, now
            case State.RUNNING if may_run and not facts.has_quit:
                return State.RUNNING, facts.may_run_until_ms
            case State.RUNNING:
                return State.STOPPING, now + self._grace_ms
            case State.STOPPING if not facts.has_callbacks and (is_due or not facts.may_have_work):
                return self._end_holding(facts)
            case State.STOPPING if not facts.has_callbacks and facts.is_closing:
                self.keeps_key_until_ms = self.due_ms
                return self._end_holding(facts)
            case State.STOPPING if is_due:
                return State.OVERDUE, inf
            case State.OVERDUE if facts.is_closing or facts.has_quit or not facts.has_callbacks:
                return self._end_holding(facts)
            case State.RELEASED if facts.is_closing:
                return State.CLOSED, inf
            case State.RELEASED if is_due and not facts.has_callbacks:
                return State.QUEUED, inf
        return self.state, self.due_ms

    def _end_holding(self, facts: Facts) -> tuple[State, float]:
        """Return the transition to RELEASED after a run, with a backoff if the work has quit."""
        if facts.gives_way or facts.now_ms - self._started_ms >= DELAY_MAX_MS:
            self._delay_ms = 0
        return State.RELEASED, facts.now_ms + (self._longer_delay() if facts.has_quit else 0)

    def _longer_delay(self) -> int:
        """Double the backoff, within its limits, and return it."""
        self._delay_ms = min(DELAY_MAX_MS, max(DELAY_MIN_MS, 2 * self._delay_ms))
        return self._delay_ms
