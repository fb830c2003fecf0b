"""`Singleton`: work that runs in one process at a time, and moves when that process goes.

A thread stands in the line of a lock. With its turn it starts the work, and stops it `grace_s` before the lease can have run out.
"""

import atexit
import inspect
import sys
import threading
from collections.abc import Callable
from math import inf
from types import TracebackType
from typing import Self

from zraft.client.caller import Caller
from zraft.client.leases import Lease
from zraft.client.lockholders import SINGLETON
from zraft.client.locks import Lock, Turn
from zraft.client.locktimes import LockTimes
from zraft.client.patterns.runs import Run, log
from zraft.client.transactions import raw
from zraft.errors import ClusterReplaced, OutcomeUnknown, SessionExpired, Unavailable, WrongArgument, ZraftError
from zraft.machines.kv.commands import printable
from zraft.system.clock import boot_ms
from zraft.system.host import halt_unless, this_process, wait_hearing_signals

DELAY_MIN_MS, DELAY_MAX_MS = 1_000, 60_000
"""The delay after a failure doubles from one to the other. A run that has lasted the longer time resets it."""
RETRY_MS = 500
"""The delay during an outage."""
_SLEEP_MAX_MS = 500
"""A sleep does not count the time in which the host is suspended."""
running: set["Singleton"] = set()
"""Those that have started, and are not closed."""


def check_callbacks(*, takes_coroutines: bool, **callbacks: object) -> None:
    """Refuse callbacks that could only fail later, in another thread."""
    for name, each in callbacks.items():
        if each is not None and not callable(each):
            raise WrongArgument(f"{name} must be a function, not {type(each).__name__}; pass it without ()")
        if inspect.iscoroutinefunction(each) and not takes_coroutines:
            raise WrongArgument(f"{name} is a coroutine function; use AsyncClient.singleton")


class Singleton:
    """Work that runs in one process at a time; see `Client.singleton`. A forked process has no part in it.

    Attributes
    ----------
    token : int
        The fencing token of the present or the last turn; 0 before the first.
    """

    def __init__(
        self,
        caller: Caller,
        name: str | bytes,
        ttl_s: float,
        times: LockTimes,
        new_run: Callable[[str, Callable[[], None]], Run],
    ) -> None:
        self._lock = Lock(caller, name, ttl_s, kind=SINGLETON)
        self._caller, self._name, self._times, self._new_run = caller, printable(raw(name)), times, new_run
        self.token = 0
        self._process = this_process()
        self._closing, self._woken, self._closed = threading.Event(), threading.Event(), threading.Event()
        self._active: Lease | None = None
        self._run: Run | None = None
        self._thread = threading.Thread(target=self._main, name=f"zraft-singleton-lock {self._name}", daemon=True)

    def start(self) -> Self:
        """Begin to stand in line."""
        self._caller.connection.check_open()
        self._caller.closing_first.append(self.close)
        running.add(self)
        atexit.register(self.close)
        if (util := sys.modules.get("multiprocessing.util")) is not None:  # Its children may skip `atexit`.
            util.Finalize(None, self.close, exitpriority=0)
        self._thread.start()
        return self

    @property
    def is_active(self) -> bool:
        """Whether the work may run here now. It looks at the clock, so it is right also after the process has stood still."""
        lease = self._active
        return lease is not None and self._may_run(lease)

    def uses(self, endpoint: str) -> bool:
        """Return whether its cluster has a node with this client endpoint."""
        topology = self._caller.connection.topology
        return topology is not None and endpoint in topology.endpoints.values()

    def close(self) -> None:
        """Stop the work, and hand over to the next in line. A callback may call this too, and then does not wait."""
        if self._process != this_process():
            return
        self.begin_closing()
        is_inside = threading.current_thread() is self._thread or (self._run is not None and self._run.is_caller)
        if self._thread.is_alive() and not is_inside:
            wait_hearing_signals(self._closed.wait, None)

    def begin_closing(self) -> None:
        """Do the same, and return at once."""
        self._lock.give_up(self._closing)
        self._woken.set()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    # -- its thread --------------------------------------------------------------------------------------------------------

    def _main(self) -> None:
        try:
            self._take_turns()
        finally:
            self._caller.closing_first.remove(self.close)
            running.discard(self)
            atexit.unregister(self.close)
            self._closed.set()

    def _take_turns(self) -> None:
        delay_ms, is_in_outage = 0, False
        while not self._closing.is_set() and self._caller.is_open:
            try:
                has_failed, lasted_ms = self._take_turn()
            except ZraftError as error:
                if (
                    isinstance(error, Unavailable | OutcomeUnknown | SessionExpired)
                    and type(error) is not ClusterReplaced
                ):
                    if not is_in_outage and not self._closing.is_set():
                        log.warning("singleton %s waits for the cluster: %s", self._name, error)
                    is_in_outage = True
                    self._sleep(self._closing.is_set, boot_ms() + RETRY_MS)
                    continue
                log.error("singleton %s cannot join the lock's queue, and retries: %s", self._name, error)
                has_failed, lasted_ms = True, 0
            is_in_outage, delay_ms = False, delay_ms if lasted_ms < DELAY_MAX_MS else 0
            if has_failed:
                delay_ms = min(DELAY_MAX_MS, max(DELAY_MIN_MS, 2 * delay_ms))
                self._sleep(self._closing.is_set, boot_ms() + delay_ms)
            self._sleep(lambda: self._closing.is_set() or self._run is None or self._run.has_ended, inf)

    def _take_turn(self) -> tuple[bool, float]:
        """Wait for a turn, and work during it; return whether the work has failed, and how long it has run."""
        turn = self._lock.join(b"", None, self._closing)
        halt_unless(self._process)
        if turn is None:
            return False, 0
        began_ms = boot_ms()
        try:
            return self._serve(turn), boot_ms() - began_ms
        finally:
            try:
                self._lock.end(turn)
            except ZraftError as error:
                log.info("singleton %s could not hand over, and its client goes on trying: %s", self._name, error)

    def _serve(self, turn: Turn) -> bool:
        lease = turn.lease
        lease.on_renewal = self._woken.set
        self._sleep(lambda: self._closing.is_set() or lease.lost.is_set() or self._may_run(lease), inf)
        if self._closing.is_set() or lease.lost.is_set():
            return False
        run = self._run = self._new_run(self._name, self._woken.set)
        self.token, self._active = turn.token, lease
        log.info("singleton %s starts, with the token %d", self._name, turn.token)
        run.begin()
        while self._may_run(lease) and not (self._closing.is_set() or run.has_failed):
            self._nap(self._stops_ms(lease))
        self._active = None
        if not (self._closing.is_set() or run.has_failed):
            log.warning("singleton %s stops, since its lock is lost or could not be renewed in time", self._name)
        self._stop(run)
        return run.has_failed

    def _stop(self, run: Run) -> None:
        """Wait for the end of the work. Only a close does not wait beyond the grace."""
        ends_ms = boot_ms() + self._times.grace_ms
        run.stop()
        self._sleep(lambda: run.has_ended, ends_ms)
        if not run.has_ended or boot_ms() > ends_ms + self._times.margin_ms:
            log.error("singleton %s has not stopped within grace_s, so it may overlap with the next", self._name)
        self._sleep(lambda: run.has_ended or self._closing.is_set(), inf)

    def _stops_ms(self, lease: Lease) -> float:
        return self._times.until_ms(lease.confirmed_ms, lease.ttl_s) - self._times.grace_ms

    def _may_run(self, lease: Lease) -> bool:
        return not lease.lost.is_set() and boot_ms() < self._stops_ms(lease)

    def _sleep(self, is_over: Callable[[], bool], until_ms: float) -> None:
        while not is_over() and boot_ms() < until_ms:
            self._nap(until_ms)

    def _nap(self, until_ms: float) -> None:
        self._woken.wait(max(0.0, min(until_ms - boot_ms(), _SLEEP_MAX_MS)) / 1_000)
        self._woken.clear()
        halt_unless(self._process)
