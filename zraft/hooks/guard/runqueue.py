"""Runs one script at a time: the active run, the run that waits, and the keeper started in advance.

Orders, script leases (`scriptlease`) and time decide which run is next. The event loop of the guard calls this class.
"""

import os
import select

from zraft.hooks.guard.keeperprocess import ActiveRun, KeeperProcess
from zraft.hooks.guard.lock import HookLock
from zraft.hooks.guard.protocol import RunOrder
from zraft.hooks.guard.reports import Reporter
from zraft.hooks.guard.scriptlease import CLEANERS, FailedCleanup, GuardLease, GuardLeases
from zraft.system import family
from zraft.system.clock import boot_ms

_ROLE_EVENTS = ("leader", *CLEANERS)
"""Events for a role of the node: a run for one of them ends an earlier lease.
The others, `candidate` and `leader_changed`, only notify."""
NOTIFICATION_MS = 500.0
"""How long a `candidate` or `leader_changed` script may go on while a role's script waits. Most finish earlier."""
ORPHAN_GRACE_MS_MAX = 4_000
"""Longest grace period of a ``leader`` script after the node has died, since no other process controls it then."""
KEEPER_DELAY_MS = 200.0
"""Delay between the start of a run and the start of the next keeper.
Most runs start while leadership changes, and clients wait for that; other work must not compete for the processors."""
KEEPER_RETRY_MS = 1_000.0
"""Delay after a keeper could not be started."""
CLEANUP_RETRY_MS = 250.0
"""Delay before retrying a cleanup script for which no process could be created."""
INTERRUPTIONS_MAX = 10
"""How often an interrupted cleanup script is tried before the cause counts as permanent. The backoff totals 11 s."""
LOCK_RETRY_MS = 20.0
"""How often to try to take a lock that another guard holds."""


class RunQueue:
    """Runs the scripts that the node orders, one after the other. Takes `lock` before the first script."""

    def __init__(self, lock: HookLock, reporter: Reporter, poll: select.poll) -> None:
        self.leases = GuardLeases()
        """The script leases, and the cleanup that is due after them."""
        self.closed = False
        """No further order is accepted. The guard exits once nothing runs or waits."""
        self._lock = lock
        self._reporter = reporter
        self._poll = poll
        self._nice = os.getpriority(os.PRIO_PROCESS, 0)
        """Nice value of the scripts."""
        self._next_keeper: KeeperProcess | None = None
        """The keeper for the next run, started in advance."""
        self._next_keeper_at = 0.0
        """When to start the keeper process for the next run, if there is none yet."""
        self._run: ActiveRun | None = None
        """The run whose script runs, or has left processes."""
        self._notification_until: float | None = None
        """When to end the active notification script, because another run waits."""
        self._waiting: RunOrder | None = None
        """The newest `run` order that is not started yet."""
        self._owed: RunOrder | None = None
        """The order of a cleanup script to retry until it starts, after a transient error such as lack of memory."""
        self._owed_at = 0.0
        """When to retry the cleanup script that could not start."""
        self._unfinished: RunOrder | None = None
        """The cleanup that is being started, or runs."""
        self._interruptions = 0
        """How many attempts at the present cleanup were interrupted."""
        self._retry_at: float | None = None
        """When to try to take the lock again."""
        self._lock_missed = False
        """The node was told that another guard holds the lock."""

    @property
    def idle(self) -> bool:
        """Whether no run is active, waiting or due."""
        return not (self._run or self._waiting or self._owed or self.leases.cleanup_is_due or self._own_retry)

    @property
    def _own_retry(self) -> FailedCleanup | None:
        """The failed cleanup that the guard repeats next, because its node orders no more runs."""
        return self.leases.failed_cleanup if self.closed and not (self._run or self._owed) else None

    def over(self, now_ms: float) -> list[GuardLease]:
        """Return the leases that have ended since the last call.

        No process of their ``leader`` scripts is left, under any guard.
        """
        if not self.leases.has_unpublished or not self._has_lock(now_ms):
            return []  # Another guard of this node may still run the script of an older lease.
        if self.idle:
            self.leases.expect_no_cleanup()
        return self.leases.over(self._run is not None and self._run.event == "leader")

    def due_ms(self) -> float | None:
        """Return when to call `act` or `expire` next, if nothing else happens before."""
        next_keeper_at = (
            self._next_keeper_at if self._next_keeper is None and not self.closed and self._can_start_keeper else None
        )
        moments = [
            self.leases.due_ms(),
            None if self.leases.failed_cleanup is None else self.leases.failed_cleanup.until_ms,
            None if self._own_retry is None else self._own_retry.retry_at,
            self._retry_at,
            None if self._owed is None or self._run is not None or self._retry_at else self._owed_at,
            next_keeper_at,
            self._notification_until,
            None if self._run is None else self._run.due_ms(),
        ]
        return min((moment for moment in moments if moment is not None), default=None)

    def prepare_poll(self) -> None:
        """Prepare the poll object: an order that did not fit into the pipe of a keeper waits for space."""
        if self._run is not None:
            self._run.prepare_poll()

    def ready(self, descriptor: int) -> None:
        """Handle a descriptor of the active run that is ready."""
        if self._run is not None:
            self._run.ready(descriptor)

    def act(self, now_ms: float) -> None:
        """Continue the active run, and report its end."""
        self._retry_at = None
        self.leases.give_up_retries(now_ms)
        if self._notification_until is not None and now_ms >= self._notification_until:
            self._notification_until = None
            self._end_run("replaced")
        if self._run is not None:
            self._run.act(now_ms, self._spared())
        self._reap()
        if self._run is not None and self._run.over(self._spared()):
            self._finish(self._run)

    # Orders

    def take(self, order: RunOrder) -> None:
        """Handle a `run` order. It starts at once if no run is active or waiting."""
        if self.leases.has_cleaned_up(order["follows"]):
            self._skip(order, "done")
            return
        if self.leases.is_closed(order):
            self._skip(order, "deadline")
            return
        is_role_event = order["event"] in _ROLE_EVENTS
        if is_role_event:
            self.leases.close()
        if order["event"] == "leader":
            self.leases.begin(order)
        if self.closed:
            self.leases.close()
            self._skip(order, "stop")
            return
        self.leases.cancel_afterwards(order["follows"])
        if self._waiting is not None:
            self._skip(self._waiting, "newer")
        self._waiting = order
        self._owed = None if order["event"] in CLEANERS else self._owed  # One cleanup is enough.
        now_ms = boot_ms()
        if is_role_event and self._run is not None:
            if self._run.event == "leader":
                self._run.end("replaced")
            elif self._notification_until is None:
                # The handover time does not allow for notification scripts before a cleanup.
                self._notification_until = now_ms + (NOTIFICATION_MS if order["follows"] is None else 0)
        self.expire(now_ms)
        # Start it now, so that the next order in the same batch finds it active, not waiting.
        self.next(now_ms)

    def renew(self, seq: int, deadline_ms: int | None) -> GuardLease | None:
        """Set the deadline of the newest lease, and return the lease. Its keeper also gets to know the deadline."""
        lease = self.leases.renew(seq, deadline_ms)
        if lease is not None and lease.open:
            self._pass_deadline_on(lease)
        return lease

    def _pass_deadline_on(self, lease: GuardLease) -> None:
        if self._run is not None and self._run.seq == lease.seq:
            self._run.set_deadline(lease.deadline_ms)

    def expire(self, now_ms: float) -> None:
        """Close the lease if its deadline has passed, and end its script or drop its waiting run."""
        late_ms = self.leases.expired(now_ms)
        lease = self.leases.current
        if late_ms is None or lease is None:
            return
        self.leases.close("quorum_lost")
        if self._waiting is not None and self._waiting["seq"] == lease.seq:
            self._skip(self._waiting, "deadline")
            self._waiting = None
        self._end_run("deadline", late_ms=int(late_ms))

    def end_leader(self, reason: str) -> None:
        """Close the lease, and end its script."""
        self.leases.close()
        if self._waiting is not None and self._waiting["event"] == "leader":
            self._skip(self._waiting, reason)
            self._waiting = None
        if self._run is not None and self._run.event == "leader":
            self._run.end(reason)

    def stop(self) -> None:
        """Accept no further orders, and end notification scripts soon. A second call ends every script."""
        self.end_leader("stop")
        if self._run is not None and self._run.event not in _ROLE_EVENTS and self._notification_until is None:
            self._notification_until = boot_ms() + NOTIFICATION_MS
        if self.closed:
            self.leases.cancel_cleanup()
            for order in (self._owed, self._waiting):
                if order is not None:
                    self._skip(order, "stop")
            self._owed = self._waiting = None
            if self._run is not None:
                self._run.end("stop")
        self.closed = True

    def orphan(self) -> None:
        """Continue without the node: drop the waiting run, and let the cleanup that is due start.

        The active script is ended, unless it cleans up.
        """
        self.closed = True
        self._waiting = None
        self.leases.orphan()
        self._end_run("node_died", ORPHAN_GRACE_MS_MAX)

    def abandon(self) -> RunOrder | None:
        """Return the order of the cleanup still due after all scripts were killed, if any. Invalidates the queue."""
        self.leases.orphan()
        return self.leases.take_afterwards() if self.leases.cleanup_is_due else self._owed or self._unfinished

    def inherit(self, order: RunOrder) -> None:
        """Queue the cleanup script that a dead guard did not finish."""
        self._owed = order

    def _end_run(self, reason: str, grace_ms_max: int | None = None, late_ms: int = 0) -> None:
        """End the active script unless it cleans up."""
        if self._run is not None and self._run.event not in CLEANERS:
            self._run.end(reason, grace_ms_max, late_ms)

    def leave(self) -> None:
        """Stop the unused keeper."""
        if self._next_keeper is not None:
            self._next_keeper.stop_keeper()
            self._next_keeper = None

    # Scripts

    def next(self, now_ms: float) -> None:
        """Start the next run if none is active: first a cleanup that is due, then the waiting run."""
        if self._run is not None or self.idle or not self._has_lock(now_ms):
            return
        if self._owed is not None and now_ms < self._owed_at:
            return
        self._next_keeper_at = now_ms + KEEPER_DELAY_MS
        if self._owed is not None:
            order, self._owed = self._owed, None
            self._start(order)
        elif self.leases.cleanup_is_due:
            self._start(self.leases.take_afterwards())
        elif self._waiting is not None:
            order, self._waiting = self._waiting, None
            if order["env"].get("ZRAFT_REASON") == "recovery" and self._reporter.was_cleaned_up():
                # The previous guard has cleaned up since the node read the journal, so nothing is left to recover.
                order["env"]["ZRAFT_REASON"] = "startup"
            self._start(order)
        elif self._own_retry is not None and now_ms >= self._own_retry.retry_at:
            self._start(self._own_retry.order)

    def _has_lock(self, now_ms: float) -> bool:
        """Take the lock if it is free. Otherwise report this once, and try again soon."""
        if self._lock.take():
            return True
        self._retry_at = now_ms + LOCK_RETRY_MS
        if not self._lock_missed:
            self._reporter.put({"kind": "waiting", "what": f"a script of another guard still runs: {self._lock.path}"})
        self._lock_missed = True
        return False

    @property
    def _can_start_keeper(self) -> bool:
        """Whether no script is about to start. Starting a keeper at the same time would slow it down."""
        return self._waiting is None and not self.leases.cleanup_is_due if self._run is None else self._run.started

    def prepare_keeper(self, now_ms: float) -> None:
        """Start a keeper in advance when it is time to."""
        if self._next_keeper is None and self._can_start_keeper and not self.closed and now_ms >= self._next_keeper_at:
            try:
                self._next_keeper = KeeperProcess(self._lock.fd)
            except OSError:
                # The next run starts its own keeper, and reports the error if that fails.
                self._next_keeper_at = now_ms + KEEPER_RETRY_MS

    def _start(self, order: RunOrder) -> None:
        self._unfinished = order if order["event"] in CLEANERS else None
        self._reporter.begin(order)
        self._reap()  # Finds out whether the prepared keeper has been killed; the run would be lost with it.
        keeper, self._next_keeper = self._next_keeper, None
        try:
            keeper = keeper or KeeperProcess(self._lock.fd)
        except OSError as error:
            reason = f"{order['argv'][0]}: cannot start a keeper process: {error.strerror}"
            if order["event"] in CLEANERS:
                self._put_off(order, reason)
                return
            self._reporter.put({"kind": "failed", "seq": order["seq"], "exit_code": None, "reason": reason})
            self.leases.failed(order["seq"])
            self.leases.ended(order["event"], by_itself=False)
            return
        self._run = ActiveRun(order, keeper, self._nice, self._reporter, self._poll)
        self.leases.started(order)
        if self.leases.current is not None:
            self._pass_deadline_on(self.leases.current)

    def _put_off(self, order: RunOrder, why: str) -> None:
        """Try a cleanup again in a moment: what a ``leader`` script has done must be undone."""
        self._owed, self._owed_at = order, boot_ms() + CLEANUP_RETRY_MS * max(1, self._interruptions)
        self.leases.failed(order["seq"])  # So the node may order it again meanwhile.
        self._reporter.put({"kind": "waiting", "what": f"another attempt to start the cleanup: {why}"})

    def _finish(self, run: ActiveRun) -> None:
        family.forget_groups()
        self._unfinished = None
        self._interruptions += run.was_interrupted
        undoes_something = run.order["env"].get("ZRAFT_REASON") != "startup"
        may_repeat = undoes_something and run.was_interrupted and self._interruptions < INTERRUPTIONS_MAX
        why = "it was killed, or its keeper has ended" if may_repeat else run.lacked_process
        if why is not None and run.event in CLEANERS:
            self._run = self._notification_until = None
            self._put_off(run.order, why)
            return
        self._interruptions = 0
        run.finish()
        self._run = self._notification_until = None
        if run.event in CLEANERS and run.started and not run.was_interrupted:
            self._reporter.cleaned()
        if run.has_escaped and run.event == "leader":
            self.leases.escaped(run.order)
        if run.order["office"] is not None and run.order["office"]["lasting"] is None and run.has_exited:
            self.leases.exited(run.seq)
        if run.failed:
            self.leases.failed(run.seq)
        self.leases.finished(run.order, run.exit_code, boot_ms(), by_itself=run.is_done)

    def _reap(self) -> None:
        for pid, status in family.ended_children():
            if pid is not None and self._next_keeper is not None and pid == self._next_keeper.pid:
                self._next_keeper.close_pipes()
                self._next_keeper = None
            elif pid is not None and self._run is not None:
                self._run.child_ended(pid, status)

    def _skip(self, order: RunOrder, reason: str) -> None:
        self._reporter.put({"kind": "skipped", "seq": order["seq"], "reason": reason})

    def _spared(self) -> list[int]:
        return [] if self._next_keeper is None else [self._next_keeper.pid]
