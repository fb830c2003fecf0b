"""The states of the leader hook on one node, and the transitions between them. No I/O.

The main transitions are::

    NEW -> STANDBY <-> SERVING <-> FAILED or RETRYING        any state -> STOPPED
              ^         ^   |              |
              |         |   +-> FINISHING  |
              |         v           |      |
              |      RESTARTING <---+      |
              +--------- BACKOFF <---------+

`restart_policy` decides what an exit of the hook asks for.
`HookScheduler` gives the guard its orders on entering a state. `guarantee` explains why no two nodes serve at once.
"""

from copy import copy
from enum import Enum, auto
from typing import NamedTuple

from zraft.hooks.restart_policy import OTHER_BACKOFF_MAX_MS, Backoff, Outcome
from zraft.raft.types import Index, NodeId, Role, Term


class State(Enum):
    """What the leader hook does on a node."""

    NEW = auto()
    """The node has just started."""
    STANDBY = auto()
    """The follower hook was ordered. As leader, the node may acquire the script lease."""
    SERVING = auto()
    """The leader hook was ordered under the script lease: it runs, or has done its work."""
    FINISHING = auto()
    """The job has got its stop signal for a planned stop. The node keeps leading, and renews the lease."""
    RESTARTING = auto()
    """The job has finished, or has exited with 0. It starts again under the same lease if the node may start it."""
    RETRYING = auto()
    """The hook has failed. The node keeps the lease, and runs the hook again after the backoff."""
    FAILED = auto()
    """The hook has failed, and another node should lead. If none does, it runs again after the backoff."""
    BACKOFF = auto()
    """Like ``STANDBY``, but the node declines to lead until the backoff has passed."""
    STOPPED = auto()


IN_SERVICE = (State.SERVING, State.FINISHING, State.RESTARTING)
"""The states in which the node has the job, and the job has not failed."""
HOLDING = (*IN_SERVICE, State.RETRYING, State.FAILED)
"""The states in which the guard holds a script lease for the node."""


def role_in(state: State) -> str | None:
    """Return the role that hooks are told in a state; None before the first."""
    if state is State.NEW:
        return None
    return "leader" if state in HOLDING else "follower"


class NodeRole(NamedTuple):
    """Role and term of a node, and what else decides which hook is due."""

    role: Role | None
    term: Term
    leader: NodeId | None
    """The leader of `term`, if it is known and no interim leader."""
    established: bool
    """This node leads `term` and has applied its no-op of that term."""
    commit_index: Index
    reason: str
    """Reason for the current role and term, from the last `RoleChange`."""
    holds_lease: bool = False
    """This node holds the script lease of `term`: the entry is committed and applied here."""
    paused: bool = False
    """Hooks are paused: no hook is started or ended for a change of role."""
    may_start: bool = True
    """As leader, this node may start the leader hook, by the rule of `zraft.wire.fitness`."""
    is_leader_unproven: bool = False
    """The leader says that its job has not come up in this term."""
    may_restart: bool = True
    """Whether an automatic restart of the job is permitted; it is not on a node that is drained or hands over."""


class Observed(NamedTuple):
    """The periodic event: what the node knows of its role now."""

    now_ms: float
    led_term: Term = 0
    """The term that the node leads; 0 if it follows."""
    has_lease: bool = False
    """Whether the script lease of that term is committed, or none is needed."""
    may_start: bool = True
    is_paused: bool = False
    is_stopping: bool = False
    may_restart: bool = True
    """False on a node that is drained or hands over, and on one that may not start the hook for its fitness."""


class RunEnded(NamedTuple):
    """The leader hook has ended by itself, or has finished."""

    now_ms: float
    outcome: Outcome
    duration_ms: float = 0
    """How long the run has lasted, including the earlier runs that it continued by automatic restarts."""
    how: str = ""
    """How it has ended, such as ``exit code 1``."""


class Cleared(NamedTuple):
    """The cause of a failure may be gone: the health check has recovered, or an operator asks this node to lead."""


class Restart(NamedTuple):
    """An operator restarts the hook under the same lease."""


class Finish(NamedTuple):
    """A planned stop begins."""


class Stop(NamedTuple):
    """The node shuts down."""


Event = Observed | RunEnded | Cleared | Restart | Finish | Stop


class Lifecycle:
    """Decides the next state of the leader hook."""

    def __init__(self, backoff_max_ms: float = OTHER_BACKOFF_MAX_MS) -> None:
        self.state = State.NEW
        self.term: Term = 0
        """The newest term in which the node has served."""
        self.retry_at: float | None = None
        """When the backoff of the failed hook ends; None if there is none."""
        self.failure = ""
        """How the hook failed last, such as ``exit code 1``."""
        self._wants_transfer = False
        """Whether the hook has failed so that another node should lead, until `take_transfer_request` reads this."""
        self._backoff = Backoff(backoff_max_ms)

    @property
    def is_holder(self) -> bool:
        """Whether the guard holds a script lease for this node."""
        return self.state in HOLDING

    @property
    def lease_term(self) -> Term:
        """The term whose hook runs here, or may run again; 0 if there is none."""
        return self.term if self.is_holder else 0

    @property
    def is_finishing(self) -> bool:
        """Whether the job has got its stop signal for a planned stop, and has not exited yet."""
        return self.state is State.FINISHING

    @property
    def awaits_restart(self) -> bool:
        """Whether the job has finished or exited with 0, and the node may not start it again at the moment."""
        return self.state is State.RESTARTING

    @property
    def is_stopped(self) -> bool:
        """Whether the node has ordered its last hook."""
        return self.state is State.STOPPED

    def advance(self, event: Event) -> bool:
        """Make at most one transition; return whether the state has changed."""
        if isinstance(event, Cleared | Restart):
            self.retry_at = None
            self._backoff.reset()
        elif isinstance(event, Observed) and not self.is_delayed(event.now_ms):
            self.retry_at = None
        if isinstance(event, Restart):
            self._wants_transfer = False
        if isinstance(event, RunEnded) and event.outcome not in (Outcome.DONE, Outcome.RESTART):
            self.failure = event.how
        before = self.state
        self.state = self._next(event)
        if isinstance(event, RunEnded) and before is State.SERVING and self.state in (State.RETRYING, State.FAILED):
            self._wants_transfer = self.state is State.FAILED
        return self.state is not before

    def would_start(self, seen: Observed) -> bool:
        """Return whether this event leads to a new run of the hook, other than an automatic restart."""
        if self.state in IN_SERVICE:
            return False
        trial = copy(self)  # Try the event on a copy, so that this object does not change.
        while trial.advance(seen):
            if trial.state is State.SERVING:
                return True
        return False

    def is_delayed(self, now_ms: float) -> bool:
        """Return whether the backoff of a failed hook is still running."""
        return self.retry_at is not None and now_ms < self.retry_at

    def is_reluctant(self, now_ms: float) -> bool:
        """Return whether another node should lead, because the hook failed here recently."""
        return self.is_delayed(now_ms) and self.state is not State.RETRYING

    def end_backoff(self) -> None:
        """Let a failed hook run again at once, and its next backoff begin at the first value."""
        self.advance(Cleared())

    def take_transfer_request(self) -> bool:
        """Return whether to transfer leadership because the hook has failed; true only once per failure.

        `Placement._leave_if_unable` asks this, and carries the transfer out.
        """
        wants_transfer = self._wants_transfer
        self._wants_transfer = False
        return wants_transfer

    def _next(self, event: Event) -> State:  # noqa: PLR0911, PLR0912 - a return for each transition
        """Return the state that follows an event. The first case that matches applies."""
        match self.state, event:
            case (State.STOPPED, _) | (_, Stop()):
                return State.STOPPED
            case State.SERVING, RunEnded() as ended:
                return self._after(ended)
            case State.SERVING, Finish():
                return State.FINISHING
            case State.FINISHING, RunEnded() as ended:
                return self._after(ended._replace(outcome=Outcome.RESTART))
            case State.FINISHING | State.RESTARTING | State.RETRYING | State.FAILED, Restart():
                return State.SERVING
            case State.NEW, Observed():
                return State.STANDBY
            case State.BACKOFF, Observed() if self.retry_at is None:
                return State.STANDBY
            # In a pause, the job starts again here even if another node leads by now.
            case State.RESTARTING, Observed(may_restart=True, is_stopping=False) as seen if (
                seen.is_paused or seen.led_term == self.term
            ):
                return State.SERVING
            # During a pause, a change of role starts and ends no hook.
            case _, Observed(is_paused=True):
                return self.state
            # The node no longer leads the term of its lease.
            case state, Observed(led_term=term, is_stopping=is_stopping) if state in HOLDING and term != self.term:
                if is_stopping:
                    return State.STOPPED
                return State.STANDBY if self.retry_at is None else State.BACKOFF
            # The node leads a new term, and has got its lease.
            case State.STANDBY, Observed(led_term=term, has_lease=True, may_start=True) if term > self.term:
                self.term = term
                return State.SERVING
            # The backoff is over, and the node still leads.
            case State.RETRYING | State.FAILED, Observed(may_start=True) if self.retry_at is None:
                return State.SERVING
        return self.state

    def _after(self, ended: RunEnded) -> State:
        """Return the state that follows the end of a run, and start the backoff if the run has failed."""
        self._backoff.served(ended.duration_ms)
        if ended.outcome is Outcome.DONE:
            self._backoff.reset()
        if ended.outcome is Outcome.RESTART:
            return State.RESTARTING
        if ended.outcome in (Outcome.DONE, Outcome.IGNORED):
            return State.SERVING
        self.retry_at = ended.now_ms + self._backoff.next_wait_ms()
        return State.RETRYING if ended.outcome is Outcome.RETRY else State.FAILED
