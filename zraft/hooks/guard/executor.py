"""Carries out the actions of the guard's queue with processes: the active run, and the keeper started in advance.

A keeper is a process between the guard and one hook. All processes that the hook leaves behind become the keeper's
children, so it can end them, also if the guard is killed. One is started in advance, since Python takes time to load.
"""

import os
import select
from collections.abc import Callable
from contextlib import suppress
from functools import cached_property

from zraft.hooks.guard.keeper_process import ActiveRun, KeeperProcess
from zraft.hooks.guard.lock import HookLock
from zraft.hooks.guard.protocol import LeaseClaim, RunOrder
from zraft.hooks.guard.reports import Reporter
from zraft.hooks.guard.run_queue import (
    Action,
    End,
    EndParked,
    Finish,
    FinishParked,
    Park,
    PutOff,
    Release,
    RunEnd,
    RunQueue,
    SetDeadline,
    Skip,
    Start,
    Survivors,
    TellFailure,
)
from zraft.hooks.guard.script_lease import CLEANUP_EVENTS
from zraft.hooks.guard.strays import MARK, Strays, mark_of
from zraft.system import family, procfs
from zraft.system.clock import boot_ms
from zraft.system.links import SNAPSHOT

KEEPER_DELAY_MS = 200.0
"""Delay between the start of a run and the start of the next keeper.
Most runs start while leadership changes, and clients wait for that; other work must not compete for the processors."""
KEEPER_RETRY_MS = 1_000.0
"""Delay after a keeper could not be started."""
STRAYS_LOOK_MS = 100.0
LOCK_RETRY_MS = 20.0
"""How often to try to take a lock that another guard holds."""


class Executor:
    """Starts and ends the hooks of `queue`. Takes `lock` before the first hook. `publish` gets each ended lease.

    `tell_failure` gets the term and the cause if the job of a lease could not be stopped.

    In each turn, the guard calls `act`, `release`, `start_next` and `prepare_keeper`, in this order. Each tells the
    queue what has happened, and `carry_out` then performs what the queue asks for.

    A *cleanup* is the run of the follower hook or the stop hook that undoes a run of the leader hook. It must run in
    the same release, so it gets that run's `links`: a snapshot of where the symbolic links pointed at its start.
    """

    def __init__(
        self,
        queue: RunQueue,
        lock: HookLock,
        reporter: Reporter,
        poll: select.poll,
        *,
        publish: Callable[[LeaseClaim], None],
        tell_failure: Callable[[int, str], None],
    ) -> None:
        self._queue = queue
        self._lock = lock
        self._reporter = reporter
        self._poll = poll
        self._publish = publish
        self._tell_failure = tell_failure
        self._nice = os.getpriority(os.PRIO_PROCESS, 0)
        """Nice value of the hooks."""
        self.run: ActiveRun | None = None
        """The processes of the queue's active run."""
        self._is_end_told = False
        """Whether the queue knows that the active run is over. It may wait for the parked one before it acts."""
        self._parked: ActiveRun | None = None
        """The processes of the queue's parked run."""
        self._owed_links = ""
        """The snapshot of symbolic links from the last ``leader`` run, until a cleanup has succeeded."""
        self._unstarted: dict[str, object] = {}
        """The report for an active run that has got no keeper."""
        self._next_keeper: KeeperProcess | None = None
        """The keeper for the next run, started in advance."""
        self._next_keeper_at = 0.0
        """When to start the keeper process for the next run, if there is none yet."""
        self._retry_at: float | None = None
        """When to try to take the lock again, or to look for strays."""
        self._lock_missed = False
        """The node was told that another guard holds the lock."""
        self._mark = mark_of(lock)
        self._strays: Strays | None = None
        """What may be left of the job of an earlier guard; None once nothing is."""
        self._spares_strays = False
        """Whether they get their signal only after the first cleanup."""

    def expect_strays(self, stop_signal: int, grace_ms: int, *, after_cleanup: bool) -> None:
        """End what is left of an earlier guard's job before the first hook starts, or before the first cleanup ends."""
        self._spares_strays = after_cleanup
        self._strays = Strays(
            self._mark, stop_signal, grace_ms, lambda text: self._reporter.put({"kind": "strays", "text": text})
        )

    @property
    def stopping_term(self) -> int | None:
        """The term for a sign of life, as `RunQueue.stopping_term`. It is 0 while strays are being ended."""
        return 0 if self._strays is not None and self._strays.may_run else self._queue.stopping_term

    @property
    def runs(self) -> list[ActiveRun]:
        """The parked run and the active one, as far as they exist."""
        return [each for each in (self._parked, self.run) if each is not None]

    def due_ms(self) -> float | None:
        """Return when the guard must take its next turn, if nothing else happens before."""
        moments = [
            self._queue.leases.due_ms(),
            self._retry_at or self._queue.due_ms(),  # Without the lock, a run that is due cannot start.
            self._next_keeper_at if self._wants_keeper else None,
            *(each.due_ms() for each in self.runs),
        ]
        return min((moment for moment in moments if moment is not None), default=None)

    def act(self, now_ms: float) -> None:
        """Continue the runs, and tell the queue of their ends."""
        self._retry_at = None
        self._queue.tick(now_ms)
        self.carry_out()
        for run in self.runs:
            run.act(now_ms, self._spared_by(run))
        self._reap()
        self.note_launch()
        if self._parked is not None and self._parked.over(self._spared_by(self._parked)):
            self._queue.parked_ended(self._parked.outcome(), boot_ms())
            self.carry_out()
        if self.run is not None and not self._is_end_told and self.run.over(self._spared_by(self.run)):
            self._spares_strays &= self.run.event not in CLEANUP_EVENTS
            if self._may_go_on(now_ms):
                self._is_end_told = True
                self._queue.ended(self.run.outcome(), boot_ms())
                self.carry_out()
        self._look_at_survivors()

    def forget_cleanups(self) -> None:
        """Wait for no cleanup of an earlier job any more."""
        self._queue.leases.forget_cleanups()
        self._owed_links = ""
        self._spares_strays = False

    def note_launch(self) -> None:
        """Tell the queue if the active hook has exited with 0. Call this before an order that may end its run."""
        if self.run is not None and self.run.has_launched:
            self._queue.launched()

    def _look_at_survivors(self) -> None:
        """Tell the queue why processes are left after SIGKILL, if any are."""
        killed = [each for each in self.runs if each.was_killed]
        if killed and not all(map(family.may_signal, family.own_descendants())):
            self._queue.survived(Survivors.FOREIGN)
        elif any(each.is_stuck for each in self.runs):
            self._queue.survived(Survivors.HUNG)
        self.carry_out()

    def release(self, now_ms: float) -> None:
        """Publish the leases that have ended. Another guard of this node may still run the hook of an older one."""
        if self._queue.leases.has_unpublished and self._has_lock(now_ms):
            self._queue.release()
            self.carry_out()

    def start_next(self, now_ms: float) -> None:
        """Start the next run if none is active."""
        has_work = not self._queue.idle or self._strays is not None
        if self._queue.active is None and has_work and self._has_lock(now_ms) and self._may_go_on(now_ms):
            self._queue.start_next(now_ms)
        self.carry_out()

    def carry_out(self) -> None:
        """Carry out the actions of the queue. Call this after each event of the queue."""
        while actions := self._queue.take_actions():
            for action in actions:
                self._perform(action)

    def _perform(self, action: Action) -> None:
        match action:
            case Start(order):
                self._start(order)
            case End(reason, grace_ms, late_ms) if self.run is not None:
                self.run.end(reason, grace_ms, late_ms)
            case SetDeadline(deadline_ms) if self.run is not None:
                self.run.set_deadline(deadline_ms)
            case Skip(seq, reason):
                self._reporter.put({"kind": "skipped", "seq": seq, "reason": reason})
            case Finish():
                self._finish()
            case Park(reason, late_ms, until_ms) if self.run is not None:
                self.run.park(reason, late_ms, until_ms)
                self._owed_links = self.run.links
                self._parked = self.run
                self.run = None
            case EndParked(grace_ms) if self._parked is not None:
                self._parked.end_parked(grace_ms)
            case FinishParked() if self._parked is not None:
                self._parked.finish()
                self._parked = None
                self._forget_groups()
            case TellFailure(term, failure):
                self._tell_failure(term, failure)
            case PutOff(why):
                self.run = None
                self._forget_groups()
                self._reporter.put({"kind": "waiting", "what": f"another attempt to start the cleanup: {why}"})
            case Release(claim):
                self._publish(claim)

    def _forget_groups(self) -> None:
        if not self.runs:
            family.forget_groups()

    def _may_go_on(self, now_ms: float) -> bool:
        """End the strays, unless they are spared; return False while some are left. The lock must be held."""
        if self._strays is None or self._spares_strays:
            return True
        if self._strays.end(now_ms):
            self._strays = None
            return True
        self._retry_at = now_ms + STRAYS_LOOK_MS
        return False

    def _has_lock(self, now_ms: float) -> bool:
        """Take the lock if it is free. Otherwise report this once, and try again soon."""
        if self._lock.take():
            return True
        self._retry_at = now_ms + LOCK_RETRY_MS
        if not self._lock_missed:
            self._reporter.put({"kind": "waiting", "what": f"a script of another guard still runs: {self._lock.path}"})
        self._lock_missed = True
        return False

    def _start(self, order: RunOrder) -> None:
        """Have a keeper run the hook: the spare one, or else a new one. `ActiveRun` sends it the order."""
        self._next_keeper_at = boot_ms() + KEEPER_DELAY_MS
        if order["env"].get("ZRAFT_REASON") == "recovery" and self._reporter.was_cleaned_up():
            # The previous guard has cleaned up since the node read the journal, so nothing is left to recover.
            order["env"]["ZRAFT_REASON"] = "startup"
        self._reporter.begin(order)
        self._reap()  # Finds out whether the prepared keeper has been killed; the run would be lost with it.
        keeper = self._next_keeper
        self._next_keeper = None
        try:
            keeper = keeper or KeeperProcess(self._lock.fd)
        except OSError as error:
            reason = f"{order['argv'][0]}: cannot start a keeper process: {error.strerror}"
            self._unstarted = {"kind": "failed", "seq": order["seq"], "exit_code": None, "reason": reason}
            self._queue.ended(RunEnd(has_failed=True, lacked=reason), boot_ms())
            return
        order = self.with_links(order)
        if order["event"] == "leader":
            order = {**order, "env": order["env"] | {MARK: self._mark}}
        self._is_end_told = False
        self.run = ActiveRun(order=order, keeper=keeper, nice=self._nice, reporter=self._reporter, poll=self._poll)

    def with_links(self, order: RunOrder) -> RunOrder:
        """Return a cleanup with the links of the run that it undoes. The node may order it before it knows them."""
        # Prefer the links of the active run, and else take those of the last leader hook.
        links = self.run.links if self.run is not None and self.run.links else self._owed_links
        if order["event"] not in CLEANUP_EVENTS or not links:
            return order
        return {**order, "env": order["env"] | {SNAPSHOT: links}}

    def _finish(self) -> None:
        """Report the end of the active run, and remember what its cleanup will need."""
        run = self.run
        self.run = None
        self._forget_groups()
        if run is None:
            self._reporter.put(self._unstarted)
            return
        run.finish()
        end = run.outcome()
        if run.event == "leader" and run.started:
            self._owed_links = run.links
        elif run.event in CLEANUP_EVENTS and end.is_done and end.exit_code == 0:
            self._owed_links = ""
        if run.event in CLEANUP_EVENTS and run.started and not run.was_interrupted:
            self._reporter.cleaned()

    # The keeper for the next run

    @property
    def _wants_keeper(self) -> bool:
        """Whether a keeper is missing, and no hook is about to start. A keeper's start would slow that down."""
        queue = self._queue
        if self.run is None:
            is_calm = queue.waiting is None and not queue.leases.cleanup_is_due
        else:
            is_calm = self.run.started
        return self._next_keeper is None and not queue.closed and is_calm

    def prepare_keeper(self, now_ms: float) -> None:
        """Start a keeper in advance when it is time to."""
        if self._wants_keeper and now_ms >= self._next_keeper_at:
            try:
                self._next_keeper = KeeperProcess(self._lock.fd)
            except OSError:
                # The next run starts its own keeper, and reports the error if that fails.
                self._next_keeper_at = now_ms + KEEPER_RETRY_MS

    def leave(self) -> None:
        """Stop the unused keeper."""
        if self._next_keeper is not None:
            self._next_keeper.stop_keeper()
            self._next_keeper = None

    def _reap(self) -> None:
        """Collect the children that have exited: the spare keeper, or processes of the active run."""
        for pid, status in family.ended_children():
            if pid is not None and self._next_keeper is not None and pid == self._next_keeper.pid:
                self._next_keeper.close_pipes()
                self._next_keeper = None
            elif pid is not None:
                for run in self.runs:
                    run.child_ended(pid, status)

    def _spared_by(self, run: ActiveRun) -> _Spared:
        """Return the descendants of the guard that are no part of `run`, and so must not be killed with it."""
        keepers = [each.keeper.pid for each in self.runs if each is not run and not each.is_keeper_gone]
        return _Spared(keepers + ([] if self._next_keeper is None else [self._next_keeper.pid]))


class _Spared:
    """Some keepers with their descendants. Those are looked up only if the guard itself has to kill processes."""

    def __init__(self, keepers: list[int]) -> None:
        self._keepers = keepers

    def __contains__(self, pid: object) -> bool:
        return pid in self._keepers or pid in self._descendants

    @cached_property
    def _descendants(self) -> set[int]:
        found: set[int] = set()
        for keeper in self._keepers:
            with suppress(OSError, MemoryError):  # To kill too much is safer than to kill nothing.
                found.update(procfs.descendants(keeper))
        return found
