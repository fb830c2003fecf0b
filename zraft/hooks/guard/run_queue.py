"""The guard's queue: decides which hook runs, when it is ended, and when a script lease is released. No I/O.

Orders of the node, ends of runs and time go in; actions come out. `executor` carries the actions out with processes,
and the simulator in virtual time. After each event, the caller carries out `RunQueue.take_actions`.

One hook runs at a time, and one run waits at most. Only the daemon that a leader hook has left may outlast the start of
the next hook, its cleanup: the leader hook's run is then *parked* (step 12 in `zraft.hooks.deciding.guarantee`).
`script_lease` tracks the leases, and the cleanup after them.

A *cleanup hook* is the follower hook or the stop hook. A *notification* is a run of `candidate` or `leader_changed`.
"""

from enum import Enum, auto
from typing import NamedTuple

from zraft.hooks.guard.protocol import FINISH, LeaseClaim, RunOrder
from zraft.hooks.guard.script_lease import CLEANUP_EVENTS, FailedCleanup, GuardLease, GuardLeases

_ROLE_EVENTS = ("leader", *CLEANUP_EVENTS)
"""Events for a role of the node: a run for one of them ends an earlier lease.
The others, such as `candidate` and `leader_changed`, leave the lease alone."""
NOTIFICATION_MS = 500.0
"""How long a `candidate` or `leader_changed` hook may go on while a role's hook waits. Most finish earlier."""
ORPHAN_GRACE_MS_MAX = 4_000
"""Longest grace period of a leader hook after the node has died, since no other process controls it then."""
CLEANUP_RETRY_MS = 250.0
"""Delay before retrying a cleanup hook for which no process could be created."""
INTERRUPTIONS_MAX = 10
"""How often an interrupted cleanup hook is tried before the cause counts as permanent. The backoff totals 11 s."""


class RunEnd(NamedTuple):
    """How the active run has ended. No process of it is left, unless one `has_escaped`."""

    exit_code: int | None = None
    is_done: bool = False
    """The hook has exited without being ended."""
    has_failed: bool = False
    """The hook could not be started."""
    lacked: str | None = None
    """Why the hook could not be started, if a later attempt may succeed."""
    was_interrupted: bool = False
    """Its keeper has died, or a foreign SIGKILL has hit the hook."""
    has_escaped: bool = False
    """The hook may have left a process that cannot be killed."""

    @property
    def failure(self) -> str:
        """How a cleanup has failed, in the words of a node's report; empty if it has succeeded."""
        if self.exit_code is not None and (self.is_done or self.has_failed):
            return f"exit code {self.exit_code}" if self.exit_code else ""
        return "it was killed, or has timed out"


class Survivors(Enum):
    """Why processes of a hook are left after SIGKILL."""

    HUNG = auto()
    """They hang in the kernel, and run no more code."""
    FOREIGN = auto()
    """They belong to another user, so they keep running."""


CANNOT_KILL = "a process of the job belongs to another user, and cannot be killed"
"""The failure that the peers are told for `Survivors.FOREIGN`."""


class Start(NamedTuple):
    """Start a hook, and call `RunQueue.ended` when nothing of it is left."""

    order: RunOrder


class End(NamedTuple):
    """Send SIGTERM to the active hook, and SIGKILL after the grace period.

    If this is repeated, the earliest SIGKILL applies, and the first reason other than `FINISH`.
    """

    reason: str
    grace_ms: int
    late_ms: int
    """How long ago the deadline has passed; the grace period is shorter by that."""


class SetDeadline(NamedTuple):
    """Tell the keeper of the active hook when its lease ends."""

    deadline_ms: int | None


class Skip(NamedTuple):
    """Report that a run will not start."""

    seq: int
    reason: str


class Finish(NamedTuple):
    """Report the end of the run that was active."""


class PutOff(NamedTuple):
    """Report that the cleanup that was active will be started again."""

    why: str


class Release(NamedTuple):
    """Publish the secret of a lease that has ended."""

    claim: LeaseClaim


class Park(NamedTuple):
    """Leave the processes of the active run alone, and call `RunQueue.parked_ended` when nothing of it is left."""

    reason: str
    """Why the run ends, also if its cleanup ends the processes."""
    late_ms: int
    until_ms: int
    """When its keeper must end it at the latest."""


class EndParked(NamedTuple):
    """Send the parked run its stop signal, and SIGKILL after the grace period."""

    grace_ms: int


class FinishParked(NamedTuple):
    """Report the end of the run that was parked."""


class TellFailure(NamedTuple):
    """Tell the peers that the job of `term` could not be stopped here, so that no time ends their wait."""

    term: int
    failure: str


Action = Start | End | SetDeadline | Skip | Finish | PutOff | Release | Park | EndParked | FinishParked | TellFailure


class RunQueue:
    """Runs the hooks that the node orders, one after the other.

    A run is first `waiting`, and then `active` until `ended` is called. When none is active, the next one is the first
    of these that exists:

    1. A cleanup that could not start or was interrupted (`_unstarted_cleanup`).
    2. The cleanup that the guard must run by itself, because a lease has expired or the node has died.
    3. The waiting run.
    4. The retry of a failed cleanup, if the node orders no more runs (`_own_retry`).

    In an order, ``follows`` is the number of the leader hook's run that it comes after.
    """

    def __init__(self) -> None:
        self.leases = GuardLeases()
        """The script leases, and the cleanup that is due after them."""
        self.closed = False
        """No further order is accepted. The guard exits once nothing runs or waits."""
        self.active: RunOrder | None = None
        """The run whose hook runs, or has left processes."""
        self._has_launched = False
        """Whether the active run is a leader hook that has exited with 0, and is not being ended."""
        self.parked: RunOrder | None = None
        """The run of the leader hook whose processes wait for the end of their cleanup."""
        self._parked_until: float | None = None
        """When the parked run gets its stop signal at the latest; None once it has got it."""
        self._cleanup_end: RunEnd | None = None
        """How the active cleanup has ended. That counts only once the parked run is over too."""
        self._survivors: Survivors | None = None
        self.waiting: RunOrder | None = None
        """The newest `run` order that is not started yet."""
        self._notification_until: float | None = None
        """When to end the active notification hook, because another run waits."""
        self._unstarted_cleanup: RunOrder | None = None
        """The order of a cleanup hook to retry until it starts, after a transient error such as lack of memory."""
        self._cleanup_retry_at = 0.0
        """When to retry the cleanup hook that could not start."""
        self._interruptions = 0
        """How many attempts at the present cleanup were interrupted."""
        self._actions: list[Action] = []

    def take_actions(self) -> list[Action]:
        """Return what the caller must do now, in order; nothing is returned twice."""
        actions = self._actions
        self._actions = []
        return actions

    @property
    def idle(self) -> bool:
        """Whether no run is active, waiting or due."""
        has_processes = self.active or self.parked
        is_cleanup_due = self._unstarted_cleanup or self.leases.cleanup_is_due or self._own_retry
        return not (has_processes or self.waiting or is_cleanup_due)

    @property
    def stopping_term(self) -> int | None:
        """The term for which the peers get signs of life, because this guard is still stopping a service; else None.

        It is 0 for the last cleanup of a node without a lease, since an earlier process may have started the service.
        A guard that has nothing left to try gives none, so that the host of a node that hangs is powered off.
        Nor does one whose processes hang in the kernel, so that a dead disk blocks no failover.
        """
        if self.idle or self._survivors is Survivors.HUNG:
            return None
        if self._survivors is Survivors.FOREIGN and self.leases.closed_term:
            return self.leases.closed_term
        needs_clean_stop = self.active is not None and self.active.get("needs_clean_stop", False)
        is_last_cleanup = self.closed and self._active_event in CLEANUP_EVENTS and needs_clean_stop
        return self.leases.stopping_term or (0 if is_last_cleanup else None)

    @property
    def _own_retry(self) -> FailedCleanup | None:
        """The failed cleanup that the guard repeats next, because its node orders no more runs."""
        if self.closed and not (self.active or self._unstarted_cleanup):
            return self.leases.failed_cleanup
        return None

    @property
    def _active_event(self) -> str | None:
        return None if self.active is None else self.active["event"]

    def due_ms(self) -> float | None:
        """Return when to call `tick` and `start_next`. The deadline for `expire` is that of `leases`."""
        moments = [
            None if self.leases.failed_cleanup is None else self.leases.failed_cleanup.until_ms,
            None if self._own_retry is None else self._own_retry.retry_at,
            None if self._unstarted_cleanup is None or self.active is not None else self._cleanup_retry_at,
            self._notification_until,
            self._parked_until,
        ]
        return min((moment for moment in moments if moment is not None), default=None)

    # Orders of the node

    def take(self, order: RunOrder, now_ms: float) -> None:
        """Handle a `run` order. Call `start_next` before the next order, so that this one is not skipped for it."""
        # The guard runs only the follower hook by itself, and the stop hook may do more than that.
        if order["event"] != "stop" and self.leases.has_cleaned_up(order["follows"]):
            self._skip(order, "done")
            return
        if self.leases.is_closed(order):
            self._skip(order, "deadline")
            return
        is_role_event = order["event"] in _ROLE_EVENTS
        if order["event"] in CLEANUP_EVENTS and order.get("needs_clean_stop"):
            self.leases.await_success()
        if is_role_event:
            self.leases.close()
        if order["event"] == "leader":
            self.leases.begin(order)
        if self.closed:
            self.leases.close()
            self._skip(order, "stop")
            return
        self.leases.cancel_afterwards(order["follows"])
        if self.waiting is not None:
            self._skip(self.waiting, "newer")
        self.waiting = order
        # One cleanup is enough, so a new one replaces one that has not started.
        self._unstarted_cleanup = None if order["event"] in CLEANUP_EVENTS else self._unstarted_cleanup
        if is_role_event and self._active_event == "leader":
            self._park_or_end(order, "replaced", now_ms)
        elif is_role_event and self.active is not None and self._notification_until is None:
            # The handover time does not allow for notification hooks before a cleanup.
            self._notification_until = now_ms + (NOTIFICATION_MS if order["follows"] is None else 0)
        self.expire(now_ms)

    def renew(self, seq: int, deadline_ms: int | None) -> GuardLease | None:
        """Set the deadline of the newest lease, and return the lease."""
        lease = self.leases.renew(seq, deadline_ms)
        if lease is not None and lease.open:
            self._pass_deadline_on(lease)
        return lease

    def finish(self, seq: int, grace_ms: int | None) -> None:
        """End a run for a planned stop, and leave its lease open. Without `grace_ms`, cut that stop short."""
        if self.active is None or self.active["seq"] != seq:
            return
        if grace_ms is None:
            self._end("fault")
        else:
            self._has_launched = False
            self._actions.append(End(FINISH, grace_ms, 0))

    def end_leader(self, reason: str) -> None:
        """Close the lease, and end its hook."""
        self.leases.close()
        if self.waiting is not None and self.waiting["event"] == "leader":
            self._skip(self.waiting, reason)
            self.waiting = None
        if self._active_event == "leader":
            self._end(reason)

    def stop(self, now_ms: float) -> None:
        """Accept no further orders, and end notification hooks soon. A second call ends every hook."""
        self.end_leader("stop")
        if self._active_event not in (None, *_ROLE_EVENTS) and self._notification_until is None:
            self._notification_until = now_ms + NOTIFICATION_MS
        if self.closed:
            self.leases.cancel_cleanup()
            for order in (self._unstarted_cleanup, self.waiting):
                if order is not None:
                    self._skip(order, "stop")
            self._unstarted_cleanup = None
            self.waiting = None
            self._end("stop")
            self._end_parked()
        self.closed = True

    # The end of the node, or of a guard

    def orphan(self, now_ms: float) -> None:
        """Continue without the node: drop the waiting run, and let the cleanup that is due start.

        The active hook is ended, unless it cleans up.
        """
        self.closed = True
        self.waiting = None
        self.leases.orphan()
        if self._active_event not in CLEANUP_EVENTS:
            self._park_or_end(self.leases.due_cleanup, "node_died", now_ms, ORPHAN_GRACE_MS_MAX)

    def abandon(self) -> RunOrder | None:
        """Return the order of the cleanup still due after all hooks were killed, if any. Invalidates the queue."""
        self.leases.orphan()
        unfinished = self.active if self._active_event in CLEANUP_EVENTS else None
        if self.leases.cleanup_is_due:
            return self.leases.take_afterwards()
        return self._unstarted_cleanup or unfinished

    def inherit(self, order: RunOrder) -> None:
        """Queue the cleanup hook that a dead guard did not finish."""
        self._unstarted_cleanup = order

    # Time

    def expire(self, now_ms: float) -> None:
        """Close the lease if its deadline has passed, and end its hook or drop its waiting run."""
        late_ms = self.leases.expired(now_ms)
        lease = self.leases.current
        if late_ms is None or lease is None:
            return
        self.leases.close("quorum_lost")
        if self.waiting is not None and self.waiting["seq"] == lease.seq:
            self._skip(self.waiting, "deadline")
            self.waiting = None
        if self._active_event not in CLEANUP_EVENTS:
            self._park_or_end(self.leases.due_cleanup, "deadline", now_ms, late_ms=int(late_ms))

    def tick(self, now_ms: float) -> None:
        """End the waits of a parked run, for a failed cleanup and for a notification hook, if their time is over."""
        self.leases.give_up_retries(now_ms)
        if self._parked_until is not None and now_ms >= self._parked_until:
            self._end_parked(late_ms=int(now_ms - self._parked_until))
        if self._notification_until is not None and now_ms >= self._notification_until:
            self._notification_until = None
            if self._active_event not in CLEANUP_EVENTS:
                self._end("replaced")

    # Hooks. Until the caller has the lock of the node, a hook of another guard may run.

    def release(self) -> None:
        """Release the leases that have ended. The caller must have the lock."""
        if not self.leases.has_unpublished:
            return
        for lease in self.leases.over(self._active_event == "leader" or self.parked is not None):
            assert lease.claim is not None, "only runs under a lease are returned"
            self._actions.append(Release(lease.claim))

    def start_next(self, now_ms: float) -> None:
        """Start a run if none is active: a cleanup that is due, else the waiting run. The caller must have the lock."""
        if self.active is not None:
            return
        if self.parked is not None and not self._is_cleanup_next:
            self._end_parked()  # Its cleanup was dropped, and no other hook may run beside it.
            return
        if (order := self._take_next(now_ms)) is None:
            return
        self.active = order
        self._actions.append(Start(order))
        self.leases.started(order)
        if self.leases.current is not None:
            self._pass_deadline_on(self.leases.current)

    @property
    def _is_cleanup_next(self) -> bool:
        waits = self.waiting is not None and self.waiting["event"] in CLEANUP_EVENTS
        return waits or self._unstarted_cleanup is not None or self.leases.cleanup_is_due

    def _take_next(self, now_ms: float) -> RunOrder | None:
        if self._unstarted_cleanup is not None:  # Nothing else may start before it, even while it waits for its retry.
            # If its retry is due, take it out and return it. Otherwise leave it in place, and return None.
            order, self._unstarted_cleanup = (
                (self._unstarted_cleanup, None) if now_ms >= self._cleanup_retry_at else (None, self._unstarted_cleanup)
            )
            return order
        if self.leases.cleanup_is_due:
            return self.leases.take_afterwards()
        if self.waiting is not None:
            order = self.waiting
            self.waiting = None
            return order
        retry = self._own_retry
        return retry.order if retry is not None and now_ms >= retry.retry_at else None

    def launched(self) -> None:
        """Note that the hook of the active run has exited with 0 by itself, and has left processes."""
        self._has_launched = self._active_event == "leader"

    def survived(self, survivors: Survivors) -> None:
        """Note that SIGKILL has not ended all processes of the active or the parked run."""
        is_job = self._active_event == "leader" or self.parked is not None
        if survivors is Survivors.FOREIGN and not (is_job and self.leases.closed_term):
            return
        if survivors is Survivors.FOREIGN and self._survivors is not survivors:
            self._actions.append(TellFailure(self.leases.closed_term, CANNOT_KILL))
        self._survivors = survivors

    def parked_ended(self, end: RunEnd, now_ms: float) -> None:
        """Handle the end of the parked run, and then that of its cleanup if that has waited for it."""
        order = self.parked
        assert order is not None, "no run is parked"
        self.parked = None
        self._parked_until = None
        self._survivors = None
        self._actions.append(FinishParked())
        if end.has_escaped:
            self.leases.escaped(order)
        cleanup_end = self._cleanup_end
        self._cleanup_end = None
        if cleanup_end is not None:
            self.ended(cleanup_end, now_ms)

    def ended(self, end: RunEnd, now_ms: float) -> None:
        """Handle the end of the active run.

        A cleanup that was interrupted, or could not start for a passing reason, is put off and tried again. Any other
        run is reported as finished, and the leases learn how it has ended.
        """
        order = self.active
        assert order is not None, "no run is active"
        is_tried_again = end.was_interrupted or end.lacked is not None
        if self.parked is not None and not is_tried_again:
            self._cleanup_end = end
            self._end_parked()
            return
        self.active = None
        self._has_launched = False
        self._survivors = None
        self._notification_until = None
        self._interruptions += end.was_interrupted  # Counts 1 if it was.
        undoes_something = order["env"].get("ZRAFT_REASON") != "startup"
        may_repeat = undoes_something and end.was_interrupted and self._interruptions < INTERRUPTIONS_MAX
        why_put_off = "it was killed, or its keeper has ended" if may_repeat else end.lacked
        if why_put_off is not None and order["event"] in CLEANUP_EVENTS:  # What a leader hook has done must be undone.
            self._unstarted_cleanup, self._cleanup_retry_at = (
                order,
                now_ms + CLEANUP_RETRY_MS * max(1, self._interruptions),
            )
            self.leases.failed(order["seq"])  # So the node may order it again meanwhile.
            self._actions.append(PutOff(why_put_off))
            return
        self._interruptions = 0
        self._actions.append(Finish())
        if end.has_escaped and order["event"] == "leader":
            self.leases.escaped(order)
        if end.has_failed:
            self.leases.failed(order["seq"])
        self.leases.finished(order, end.exit_code, now_ms, by_itself=end.is_done)
        if order["event"] in CLEANUP_EVENTS and self.leases.stopping_term:
            self._actions.append(TellFailure(self.leases.stopping_term, end.failure))

    def _pass_deadline_on(self, lease: GuardLease) -> None:
        if self.active is not None and self.active["seq"] == lease.seq:
            self._actions.append(SetDeadline(lease.deadline_ms))

    def _park_or_end(
        self, cleanup: RunOrder | None, reason: str, now_ms: float, grace_ms_max: int | None = None, late_ms: int = 0
    ) -> None:
        """Park the active run if `cleanup` must find its daemon alive; otherwise end it."""
        if cleanup is None or not (self._has_launched and cleanup.get("spares_daemon")):
            self._end(reason, grace_ms_max, late_ms)
            return
        self.parked = self.active
        self.active = None
        self._has_launched = False
        # `HookSettings.handover_ms` leaves only the daemon's own grace period after this.
        self._parked_until = now_ms - late_ms + (cleanup["timeout_ms"] or 0)
        self._actions.append(Park(reason, late_ms, int(self._parked_until)))

    def _end_parked(self, late_ms: int = 0) -> None:
        if self.parked is not None and self._parked_until is not None:
            self._parked_until = None
            self._actions.append(EndParked(max(0, self.parked["grace_ms"] - late_ms)))

    def _end(self, reason: str, grace_ms_max: int | None = None, late_ms: int = 0) -> None:
        """End the active hook, if any. A delay shortens the grace period: the next leader does not wait longer."""
        self._has_launched = False
        if self.active is not None:
            grace_ms = self.active["grace_ms"] if grace_ms_max is None else min(self.active["grace_ms"], grace_ms_max)
            self._actions.append(End(reason, max(0, grace_ms - late_ms), late_ms))

    def _skip(self, order: RunOrder, reason: str) -> None:
        self._actions.append(Skip(order["seq"], reason))
