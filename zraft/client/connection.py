"""Chooses the thread that runs the event loop of a client.

A client has one I/O thread. If only that thread ran the loop, each blocking call would cost two thread switches. That
is a tenth of the time of a write. So if nothing else is under way, a thread that makes a blocking call runs the loop
itself, until its call is answered.

A lock decides which thread runs the loop. Other threads append to the queues of the `ClientSession` and wake the loop
if it sleeps. If no thread runs the loop, they wake the I/O thread.
"""

import threading
import time
from collections import deque
from concurrent.futures import Future
from typing import Any

from zraft.client.eventloop import Alarm, EventLoop, Interrupted
from zraft.client.session import Call, ClientSession, Result
from zraft.client.topology import Topology
from zraft.errors import TooLarge, Unavailable, ZraftError
from zraft.wire import requests

CLOSE_S = 0.2
"""How long `Connection.close` waits for the cluster to close the session."""
_BATCH_OVERHEAD_BYTES = 64


class Connection:
    """The connection of one client to its cluster.

    Parameters
    ----------
    topology
        The cluster, or None to learn it from `seeds`.
    seeds
        Endpoints to learn the cluster from.
    patience_s
        How long an attempt may stay unanswered before another node is asked.
    timeout_s
        How long each call may take before it fails.
    """

    def __init__(self, topology: Topology | None, seeds: list[str], patience_s: float, timeout_s: float) -> None:
        self.timeout_s = timeout_s
        self.topology = topology
        """The cluster; None until it is known."""
        self.known = threading.Event()
        """Set once `topology` is."""
        self._targets = topology or seeds
        self._patience_s = patience_s
        self._session = ClientSession(patience_s)
        self._loop: EventLoop | None = None
        self._alarm = Alarm()
        self._loop_lock = threading.Lock()
        """Held by the thread that runs the loop."""
        self._loop_thread: int | None = None
        """The id of that thread."""
        self._is_broken = False
        """Whether an interrupt left an iteration unfinished. The loop must then be created again."""
        self._has_work = threading.Event()
        """Wakes the I/O thread to check for work."""
        self._is_stopping = False
        """Set by `close`. No call is accepted after that."""
        self._has_ended = False
        """Set by the I/O thread when no thread reads the queues any more."""
        self._io_thread = threading.Thread(target=self._run, name="zraft-client", daemon=True)

    @property
    def header(self) -> requests.Header | None:
        """That of the newest answer."""
        return self._session.header

    def start(self) -> None:
        """Connect to the nodes and start the I/O thread."""
        self._loop = self._new_loop()
        self._io_thread.start()

    def submit(self, call: Call[Result]) -> Call[Result]:
        """Append a call to its queue, and return it at once. Any thread may do this."""
        queue = self._admit(call)
        queue.append(call)
        if self._alarm.is_needed:
            # Otherwise the call is sent with the next batch, when an answer wakes the loop.
            if self._session.sends_at_once(queue):
                self._alarm.ring()
        elif not self._loop_lock.locked():
            self._has_work.set()
        if self._has_ended:
            self._session.fail_queued()
        return call

    def _admit(self, call: Call[Any]) -> deque[Call[Any]]:
        """Begin the time of a call, and return its queue."""
        self.check_open()
        if len(call.payload) > requests.BATCH_BYTES_MAX - _BATCH_OVERHEAD_BYTES:
            raise TooLarge(f"the request has {len(call.payload):,} bytes; the limit is {requests.BATCH_BYTES_MAX:,}")
        call.deadline = time.monotonic() + self.timeout_s
        return self._session.queue_of(call.machine, call.source)

    def check_open(self) -> None:
        """Raise `Unavailable` if the client is closed."""
        if self._is_stopping:
            raise Unavailable("this client is closed; nothing happened; open another one")

    def perform(self, call: Call[Result]) -> Result:
        """Submit a call, and return its result; run the loop until it is answered, unless another thread does."""
        self._check_outside_loop()
        if not self._loop_lock.acquire(blocking=False):
            return self.submit(call).result()
        loop, runs_here = self._loop, False
        try:
            is_free = not (self._is_stopping or self._is_broken or self._session.is_busy)
            runs_here = loop is not None and loop.knows_cluster and is_free
            if runs_here and loop is not None:
                self._loop_thread = threading.get_ident()
                self._admit(call).append(call)
                self._run_until_done(call, loop)
        finally:
            self._loop_thread = None
            self._loop_lock.release()
            # After the release: a thread that found the lock taken has appended its call before, so it is seen here.
            if self._is_broken or self._is_stopping or self._session.is_busy:
                self._has_work.set()
        return (call if runs_here else self.submit(call)).result()

    def wait(self, future: Future[Result], timeout_s: float | None = None) -> Result | None:
        """Return the result of a future; None if it has none in time."""
        self._check_outside_loop()
        try:
            future.exception(None if timeout_s is None else min(timeout_s, threading.TIMEOUT_MAX))
        except TimeoutError:
            return None
        return future.result()

    def _check_outside_loop(self) -> None:
        if self.is_inside_loop:
            raise ZraftError("a blocking call inside a client callback would deadlock; use the submit_* methods")

    def _run_until_done(self, call: Call[Any], loop: EventLoop) -> None:
        try:
            while not (call.done() or self._is_stopping):
                loop.run_once()
        except Interrupted as error:
            assert error.__cause__ is not None, "interrupted without a cause"
            raise error.__cause__ from None
        except BaseException:
            self._is_broken = True
            raise

    @property
    def is_inside_loop(self) -> bool:
        """Whether the calling thread runs the loop, as in a callback. It must not wait for a call then."""
        return self._loop_thread == threading.get_ident()

    def close(self) -> None:
        """Close the session, fail all calls, and wait for the I/O thread to end."""
        self._is_stopping = True
        self._alarm.ring()
        self._has_work.set()
        if not self.is_inside_loop:
            self._io_thread.join()

    # The I/O thread

    def _run(self) -> None:
        try:
            while not self._is_stopping:
                self._has_work.clear()
                with self._loop_lock:
                    self._run_while_busy()
                if not (self._session.is_busy or self._is_stopping):  # After the release, as in `perform`.
                    self._has_work.wait()
            with self._loop_lock:
                self._close_session()
        finally:
            self._has_ended = True
            self._session.close()
            if self._loop is not None:
                self._loop.close()

    def _run_while_busy(self) -> None:
        self._loop_thread = threading.get_ident()
        if self._is_broken:
            self._restart()
        loop = self._loop
        assert loop is not None, "the I/O thread runs without a loop"
        while not self._is_stopping and (self._session.is_busy or not loop.knows_cluster):
            loop.run_once()
        self._loop_thread = None

    def _close_session(self) -> None:
        self._loop_thread = threading.get_ident()
        if self._is_broken:
            self._restart()
        self._session.close()
        until = time.monotonic() + CLOSE_S
        loop = self._loop
        assert loop is not None, "the I/O thread runs without a loop"
        while self._session.is_closing and time.monotonic() < until:
            loop.run_once(until)

    def _restart(self) -> None:
        """Create loop and session again after an interrupt. The outcome of the calls under way is unknown."""
        self._session = self._session.restart()
        if self._loop is not None:
            self._loop.close()
        self._loop = self._new_loop()
        self._is_broken = False

    def _new_loop(self) -> EventLoop:
        targets = self.topology or self._targets
        return EventLoop(
            targets, self._session, self._alarm, patience_s=self._patience_s, on_topology=self._set_topology
        )

    def _set_topology(self, topology: Topology) -> None:
        self.topology = topology
        self.known.set()
