"""The script leases of the guard: their deadlines and secrets, and the cleanup that must run after them. No I/O.

The order of a `leader` run opens a lease. The node closes it by another order (`leader`, a cleanup hook, `end` or
`stop`). It also closes when its deadline passes or the node dies, but not when the hook exits. A closed lease has
ended when no process of a leader hook is left. If the effects of the hook outlast it (`lasting`), a cleanup
hook must have ended too. Only then is its secret published. Leases end in order: an older lease that has not ended
holds back a newer one, because the secret of the newer one would stand for both. If a process has escaped, on a system
that knows only process groups, the secret is never published, and the next leader waits until the lease has expired.

`afterwards`, the order for a cleanup, is pending from the start of the leader hook until any cleanup hook has
been started. It also stays pending while the leader hook is tried again, and if that fails. The guard runs it by
itself when the deadline has passed or the node has died.

A cleanup that exits with an error has undone nothing for certain. If it is to be repeated, the lease waits for a retry
that succeeds, for the grace period at most. The node orders the retries, with current variables. Once the node has died
or stops, the guard repeats the failed order by itself.

The secret of a run with `needs_clean_stop` is published only after a cleanup has succeeded, however long that takes,
and never if the guard exits before. The same goes for a lease that a cleanup with that field closes.
"""

from zraft.hooks.guard.protocol import LeaseClaim, RunOrder

CLEANUP_EVENTS = ("follower", "stop")
"""The events of the cleanup hooks, which undo a run of the leader hook."""
RETRY_FIRST_MS = 250
RETRY_DOUBLINGS_MAX = 7


def retry_delay_ms(failures: int) -> int:
    """Return the backoff after so many failures in a row of a `follower` or `leader_changed` hook: up to 32 s."""
    return RETRY_FIRST_MS << min(failures - 1, RETRY_DOUBLINGS_MAX)


class FailedCleanup:
    """A cleanup hook that has failed, while a lease waits for its retries."""

    def __init__(self, order: RunOrder, now_ms: float) -> None:
        self.order = order
        self.until_ms = now_ms + order["grace_ms"]
        """When the lease stops waiting."""
        self.failures = 0
        self.retry_at = now_ms
        """When a guard without its node repeats the hook."""


class GuardLease:
    """The lease of one `leader` run."""

    def __init__(self, order: RunOrder) -> None:
        self.seq: int = order["seq"]
        self.deadline_ms: int | None = order["deadline_ms"]
        """When the lease ends unless it is renewed; None if it has no deadline."""
        self.claim: LeaseClaim | None = order["script_lease"]
        """Term and secrets of the lease; None if the run has none."""
        self.afterwards: RunOrder | None = order["afterwards"]
        """The order for the cleanup that the guard starts by itself."""
        self.open = True
        """The node may still hold the lease. Once False, it stays False."""
        self.has_started = False
        """The hook was started, and has not failed to start."""
        self.is_retry = False
        """The hook has run before under this lease, and no cleanup has followed."""


class GuardLeases:
    """Tracks the guard's script leases: the newest one, and the cleanup and release still due for older ones.

    The fields answer two separate questions:

    * Must the guard run a cleanup by itself? `_pending` is set from the start of the leader hook until a cleanup
      starts. That cleanup is due once `_reason` is set too.
    * May a secret be published? A lease waits in `_unpublished` until it is closed, no leader hook runs, and both
      `_uncleaned` and `_unstopped` are empty. `over` then returns it.
    """

    def __init__(self) -> None:
        self.current: GuardLease | None = None
        """The newest lease."""
        self.published: GuardLease | None = None
        """The newest lease whose end was announced, by publishing its secret."""
        self.failed_cleanup: FailedCleanup | None = None
        """The failed cleanup for whose retries a lease waits."""
        self._unpublished: list[GuardLease] = []
        """The leases whose end is not announced yet, oldest first. The newest run of a term stands for all of it."""
        self._uncleaned: set[int] = set()
        """Numbers of the first and the last run with lasting effects that no hook has cleaned up after."""
        self._unstopped: set[int] = set()
        """Like `_uncleaned`, for runs with `needs_clean_stop`. Only a cleanup that succeeds removes them."""
        self._escaped_term = 0
        """The newest term whose hook may have left a process that cannot be ended."""
        self._was_cut_short = False
        """The last cleanup hook was killed before it had finished."""
        self._pending: GuardLease | None = None
        """The lease whose cleanup hook (`afterwards`) has not been started yet."""
        self._reason: str | None = None
        """Why the guard must run the cleanup hook now; None while the cleanup is only pending."""
        self._newest_closed_term = 0
        """The newest term whose lease was closed by the guard. It never opens again."""
        self._cleaned_up_seq: int | None = None
        """The number of the `leader` run whose cleanup hook the guard has started by itself."""
        self._own_cleanup_seq: int | None = None
        """The run number of the cleanup hook that the guard has started by itself."""

    # Orders of the node

    def begin(self, order: RunOrder) -> None:
        """Open the lease of a `leader` run. The lease before it must be closed."""
        assert self.current is None or not self.current.open, "the previous lease is still open"
        self.current = GuardLease(order)
        self.failed_cleanup = None
        if (claim := self.current.claim) is not None:
            self._unpublished = [
                each for each in self._unpublished if each.claim and each.claim["term"] != claim["term"]
            ]
            self._unpublished.append(self.current)
        if self._pending is not None and self._reason is None:
            # The hook is tried again without a cleanup in between, so the new lease takes the pending cleanup over.
            self.current.is_retry, self._pending = True, self.current

    def renew(self, seq: int, deadline_ms: int | None) -> GuardLease | None:
        """Set the deadline of the newest lease and return it. This does not open a closed lease again."""
        if self.current is None or self.current.seq != seq:
            return None
        self.current.deadline_ms = deadline_ms
        # Without a deadline, the next leader would wait for ever, so a cleanup that was killed counts as complete.
        if deadline_ms is None and self._was_cut_short:
            self._uncleaned.clear()
        return self.current

    def close(self, reason: str | None = None) -> None:
        """Close the open lease, if there is one. With a reason, its cleanup hook becomes due."""
        if self.current is not None and self.current.open:
            self.current.open = False
            if reason is not None and self.current.claim is not None:
                self._newest_closed_term = self.current.claim["term"]
            if self._pending is self.current:
                self._reason = reason

    def await_success(self) -> None:
        """Release the open lease only after a cleanup has succeeded, since one that blocks is about to close it."""
        if self.current is not None and self.current.open and self.current.has_started:
            self._unstopped.add(self.current.seq)

    def orphan(self) -> None:
        """Close the lease because the node has died.

        A pending `afterwards` becomes due, even if the node had ordered something else.
        """
        self.close("node_died")
        self._reason = self._reason or "node_died"

    def is_closed(self, order: RunOrder) -> bool:
        """Return whether a run is ordered under a lease that the guard has closed, and whose secret may be public."""
        return order["script_lease"] is not None and order["script_lease"]["term"] <= self._newest_closed_term

    def has_cleaned_up(self, follows: int | None) -> bool:
        """Return whether the guard has started the cleanup after the `leader` run `follows` by itself."""
        return follows is not None and follows == self._cleaned_up_seq

    def cancel_afterwards(self, follows: int | None) -> None:
        """Cancel the automatic cleanup of the `leader` run `follows`, because the node has ordered one itself."""
        if self._pending is not None and self._pending.seq == follows:
            self._reason = None

    def cancel_cleanup(self) -> None:
        """Cancel the pending cleanup, and the retries of a failed one."""
        self.failed_cleanup = None
        self._set_pending(None)

    def forget_cleanups(self) -> None:
        """Let the closed leases end without a cleanup, because the node has changed its job."""
        self.cancel_cleanup()
        self._uncleaned.clear()
        self._unstopped.clear()
        self._was_cut_short = False

    # Events of the hooks

    def started(self, order: RunOrder) -> None:
        """Record that a hook is being started: a `leader` run makes a cleanup pending, and a cleanup clears that."""
        if self.current is not None and order["seq"] == self.current.seq:
            self.current.has_started = True
            if self.current.afterwards is not None:
                self._set_pending(self.current)
            if self.current.claim is not None and self.current.claim["lasting"]:
                # Only the newest run can still fail to start, so one other run is enough.
                self._uncleaned = {min(self._uncleaned, default=order["seq"]), order["seq"]}
                self._was_cut_short = False  # No cleanup has started after this run.
            if order.get("needs_clean_stop"):
                self._unstopped = {min(self._unstopped, default=order["seq"]), order["seq"]}
        elif order["event"] in CLEANUP_EVENTS:
            self._set_pending(None)
            self._was_cut_short = False  # This cleanup has only started.

    def failed(self, seq: int) -> None:
        """Record that a hook could not be started. It has no effects, unless it had run before."""
        self._uncleaned.discard(seq)
        self._unstopped.discard(seq)
        if self.current is not None and self.current.seq == seq:
            self.current.has_started = False
        if seq == self._own_cleanup_seq:
            self._cleaned_up_seq = None  # The node may order this cleanup again.
        if self._pending is not None and self._pending.seq == seq and not self._pending.is_retry:
            self._set_pending(None)

    def escaped(self, order: RunOrder) -> None:
        """Record that a leader hook may have left a process that cannot be ended."""
        if order["script_lease"] is not None:
            self._escaped_term = order["script_lease"]["term"]

    def ended(self, event: str, *, by_itself: bool = True) -> None:
        """Record that no process of a hook is left. A cleanup hook has cleaned up after all earlier runs.

        The effects of a killed cleanup hook are unknown. Then no secret is published, and the next leader waits for
        the whole handover time. If the lease has no deadline, because hooks were paused, that wait would never end,
        so the cleanup counts as complete.
        """
        has_deadline = self.current is None or self.current.deadline_ms is not None
        if event in CLEANUP_EVENTS:
            self._was_cut_short = not by_itself
        if event in CLEANUP_EVENTS and (by_itself or not has_deadline):
            self._uncleaned.clear()
            self.failed_cleanup = None

    def finished(self, order: RunOrder, exit_code: int | None, now_ms: float, *, by_itself: bool) -> None:
        """Record the end of a run as `ended` does, unless it is a failed cleanup whose retries a lease waits for."""
        if order["event"] in CLEANUP_EVENTS and by_itself and exit_code == 0:
            self._unstopped.clear()
        if by_itself:
            has_failed = exit_code != 0
        else:  # A hook that was killed counts as failed only if it was the retry of a failed cleanup.
            has_failed = self.failed_cleanup is not None
        is_awaited = self._uncleaned and self.current is not None and not self.current.open
        if not (has_failed and is_awaited and order["event"] in CLEANUP_EVENTS and order.get("retries")):
            self.ended(order["event"], by_itself=by_itself)
            return
        # Keep the record of the first failure, since the limit of the wait counts from then.
        failed = self.failed_cleanup = self.failed_cleanup or FailedCleanup(order, now_ms)
        failed.order, failed.failures = order, failed.failures + 1
        failed.retry_at = now_ms + retry_delay_ms(failed.failures)

    def give_up_retries(self, now_ms: float) -> None:
        """Let the leases end without a successful cleanup, once they have waited for the grace period."""
        if self.failed_cleanup is not None and now_ms >= self.failed_cleanup.until_ms:
            self.ended(self.failed_cleanup.order["event"])

    # What is due

    def expired(self, now_ms: float) -> float | None:
        """Return how many milliseconds ago the deadline of the open lease has passed; None if it has not."""
        due = self.due_ms()
        return None if due is None or now_ms < due else now_ms - due

    def due_ms(self) -> float | None:
        """Return the deadline of the open lease."""
        return self.current.deadline_ms if self.current is not None and self.current.open else None

    @property
    def cleanup_is_due(self) -> bool:
        """Whether the guard must run the cleanup hook by itself now."""
        return self._pending is not None and self._reason is not None

    def take_afterwards(self) -> RunOrder:
        """Return the cleanup order that is due, with its reason. From now on it counts as started."""
        assert self._pending is not None and self._pending.afterwards is not None, "no cleanup is pending"
        assert self._reason is not None, "the cleanup is not due"
        order = self._pending.afterwards
        reason = self._reason
        self._cleaned_up_seq, self._own_cleanup_seq = self._pending.seq, order["seq"]
        self._set_pending(None)
        return {**order, "env": {**order["env"], "ZRAFT_REASON": reason}}

    @property
    def due_cleanup(self) -> RunOrder | None:
        """The order of the cleanup that the guard must run by itself now; None if there is none."""
        return self._pending.afterwards if self._pending is not None and self._reason is not None else None

    @property
    def closed_term(self) -> int:
        """The term of the newest lease, if that is closed; otherwise 0."""
        lease = self.current
        return 0 if lease is None or lease.open or lease.claim is None else lease.claim["term"]

    @property
    def stopping_term(self) -> int:
        """The term of a closed lease that waits for a cleanup to succeed; 0 if there is none."""
        return self.closed_term if self._unstopped else 0

    @property
    def has_unpublished(self) -> bool:
        """Whether there is a lease whose end is not announced yet."""
        return bool(self._unpublished)

    def over(self, leader_runs: bool) -> list[GuardLease]:
        """Return the leases that have ended since the last call, one per term, oldest first.

        `leader_runs` says whether any process of a leader hook is left.
        """
        if leader_runs or self._uncleaned or self._unstopped or any(lease.open for lease in self._unpublished):
            return []
        terms = {lease.claim["term"]: lease for lease in self._unpublished if lease.claim is not None}
        self._unpublished.clear()
        # Without a deadline, the wait of the next leader would never end.
        if self._escaped_term in terms and terms[self._escaped_term].deadline_ms is not None:
            del terms[self._escaped_term]
        self.published = [self.published, *terms.values()][-1]  # The newest of them; unchanged if there is none.
        return list(terms.values())

    def _set_pending(self, lease: GuardLease | None) -> None:
        self._pending = lease
        self._reason = None
