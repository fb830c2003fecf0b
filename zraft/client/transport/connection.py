"""Chooses the thread that runs the event loop of a client.

A client has one I/O thread. If only that thread ran the loop, each blocking call would cost two thread switches. That
is a tenth of the time of a write. So if nothing else is in flight, a thread that makes a blocking call runs the loop
itself, until its call is answered. It does not if a signal handler may interrupt it: the handler's own calls, and those
of other threads, would wait for the handler's end.

A lock decides which thread runs the loop. Other threads append to the queues of the `ClientSession` and wake the loop
if it sleeps. If no thread runs the loop, they wake the I/O thread.

Closing has three stages. `abandon` lets the calls in flight end first, and `close` does not. Both lead to
`_is_stopping`, at which the I/O thread sends the last calls and closes the session. Then it sets `_has_ended`.
"""

import os
import sys
import threading
import weakref
from collections import deque
from collections.abc import Iterable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from typing import Any

from zraft.client.calls.call import Call
from zraft.client.transport.event_loop import Alarm, EventLoop, Interrupted
from zraft.client.transport.session import ClientSession
from zraft.client.transport.topology import Topology
from zraft.errors import OutcomeUnknown, TooLarge, Unavailable, ZraftError
from zraft.keys import Keyring
from zraft.system.clock import monotonic
from zraft.system.host import halt_unless, may_run_handlers, this_process, wait_hearing_signals
from zraft.system.own_threads import own_thread
from zraft.wire import names, requests

CLOSE_S = 0.2
"""How long `Connection.close` waits for the cluster to close the session."""
LAST_CALLS_S = 2.0
"""How long `Connection.close` waits for its last calls, which release the locks: long enough for an election."""
_BATCH_OVERHEAD_BYTES = 64


class Connection:
    """The connection of one client to its cluster.

    Without a `topology`, it learns the cluster from the endpoints `seeds`, connecting with `keyring`. If the topology
    has no endpoints, its resolver finds them. `patience_s` is the timeout of one attempt, after which another node is
    asked; `timeout_s` is that of a whole call.
    """

    def __init__(
        self,
        topology: Topology | None,
        seeds: list[str],
        patience_s: float,
        timeout_s: float,
        keyring: Keyring | None = None,
    ) -> None:
        # For the nodes of this host, connect to their listen addresses in place of the advertised ones.
        names.shortcuts.update({} if topology is None else topology.shortcuts)
        self._keyring = keyring
        self.timeout_s = timeout_s
        self.process = this_process()
        self.topology = topology if topology is not None and topology.endpoints else None
        """The cluster's id, endpoints and limits; None until they are known."""
        self.known = threading.Event()
        """The event that is set once the cluster's topology is known."""
        self._targets = topology or seeds
        self._patience_s = patience_s
        self._session = ClientSession(patience_s, sequence_base=int.from_bytes(os.urandom(4)))
        self._loop: EventLoop | None = None
        self._alarm: Alarm | None = Alarm()
        """Wakes the thread that sleeps inside the event loop; None once the I/O thread has ended."""
        self._loop_lock = threading.Lock()
        """Held by the thread that runs the loop."""
        self._loop_thread: int | None = None
        """The id of the thread that runs the event loop now, if any."""
        self._is_broken = False
        """Whether an interrupt left an iteration unfinished. The loop must then be created again."""
        self._idle = threading.Lock()
        """The lock on which the idle I/O thread sleeps. Unlike an event, a lock is safe to use in a signal handler."""
        self._last_calls: Iterable[Call[Any]] = ()
        self._before_writes: dict[requests.From | None, weakref.ref[Call[Any]]] = {}
        """For each source, the newest query for which later calls must wait. Older ones are answered before it."""
        self._is_abandoned = False
        """Whether to close as soon as no call is left."""
        self._is_stopping = False
        """Set by `close`. No call is accepted after that."""
        self._has_ended = False
        """Set by the I/O thread when no thread reads the queues any more."""
        self._io_thread = own_thread("zraft-client", self._run)

    @property
    def header(self) -> requests.Header | None:
        """The store's revision and the term in the newest answer from a node."""
        return self._session.header

    @property
    def exclusion(self) -> ZraftError | None:
        """The last error that shut this client out, such as a refused key or a replaced cluster; None if none has."""
        return self._session.exclusion

    @property
    def absence(self) -> str:
        """Why DNS discovery has not found the cluster; empty if it has, or is not used."""
        return self._session.route.absence

    def start(self) -> None:
        """Connect to the nodes and start the I/O thread."""
        self._loop = self._new_loop()
        self._io_thread.start()

    def submit[Result](self, call: Call[Result]) -> Call[Result]:
        """Append a call to its queue, and return it at once. Any thread may do this."""
        if sys.is_finalizing():
            raise shutdown_error()
        queue = self._admit(call)
        queue.append(call)
        if (alarm := self._alarm) is not None and alarm.is_needed:
            # Otherwise the call is sent with the next batch, when an answer wakes the loop.
            if self._session.sends_at_once(queue):
                alarm.ring()
        elif not self._loop_lock.locked():
            self._wake()
        # The I/O thread may have ended since `_admit`, and then would never see this call.
        if self._has_ended:
            self._session.fail_queued()
        return call

    def submit_before_writes(self, query: Call[Any]) -> None:
        """Submit a query; later commands, and later reads from the same source, wait so as not to overtake it."""
        query.holds_back_writes = True
        self.submit(query)
        self._before_writes[query.source] = weakref.ref(query)

    def _admit(self, call: Call[Any]) -> deque[Call[Any]]:
        """Check that a call can be sent, set its deadline, and return the queue to which it belongs."""
        if self._is_stopping:
            raise closed_error()
        if len(call.payload) > requests.BATCH_BYTES_MAX - _BATCH_OVERHEAD_BYTES:
            raise TooLarge(f"the request has {len(call.payload):,} bytes; the limit is {requests.BATCH_BYTES_MAX:,}")
        call.page_s = self.timeout_s + call.extra_s
        call.deadline, call.process = monotonic() + call.page_s, self.process  # An interrupt leaves both or neither.
        if self._before_writes and call.source is None:  # A call without a source is a command.
            queries = [reference() for reference in self._before_writes.copy().values()]
            call.waits_for = tuple(filter(None, queries))  # A query that was freed is None.
        if call.source is None:
            return self._session.writes
        queue = self._session.queue_of(call.machine, call.source, holds_back_writes=call.holds_back_writes)
        earlier = self._before_writes[call.source]() if call.source in self._before_writes else None
        if earlier is not None and queue is self._session.queue_of(earlier.machine, call.source):
            call.waits_for = (earlier,)  # Otherwise a change between this read and the start of a watch is missed.
        return queue

    def check_open(self) -> None:
        """Raise `Unavailable` if the client is closed."""
        if self._is_stopping:
            raise closed_error()

    def perform[Result](self, call: Call[Result]) -> Result:
        """Submit a call, and return its result; run the loop until it is answered, unless another thread does."""
        self._check_outside_loop()
        if may_run_handlers() or not self._loop_lock.acquire(blocking=False):
            return self.submit(call).result()
        loop = self._loop
        runs_here = False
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
                self._wake()
        return (call if runs_here else self.submit(call)).result()

    def wait[Result](self, future: Future[Result], timeout_s: float | None = None) -> Result | None:
        """Wait for a future, and return its result; None on timeout."""
        self._check_outside_loop()
        if sys.is_finalizing() and not future.done():
            raise OutcomeUnknown("Python is shutting down, so this call gets no answer")
        return future.result() if wait_hearing_signals(partial(_has_ended, future), timeout_s) else None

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

    @property
    def is_inherited(self) -> bool:
        """Whether this process is a fork of the one that has connected. It must not touch anything then."""
        return self.process != this_process()

    def close(self, last_calls: Iterable[Call[Any]]) -> None:
        """Fail all calls, send the commands `last_calls`, close the session, and wait for the I/O thread to end."""
        self._last_calls = last_calls
        self._is_stopping = True
        self._interrupt()
        if not self.is_inside_loop:
            self._io_thread.join()

    def abandon(self, last_calls: Iterable[Call[Any]]) -> None:
        """Have the I/O thread send `last_calls` and close once the calls in flight have ended; return at once."""
        self._last_calls = last_calls
        self._is_abandoned = True
        self._interrupt()

    def _interrupt(self) -> None:
        """Wake the thread that sleeps in the event loop, and the I/O thread if it is idle."""
        if (alarm := self._alarm) is not None:
            alarm.ring()
        self._wake()

    def _wake(self) -> None:
        """Wake the I/O thread if it is idle."""
        with suppress(RuntimeError):  # The I/O thread is already awake.
            self._idle.release()

    # The I/O thread

    def _run(self) -> None:
        halt_unless(self.process)
        try:
            while not self._is_stopping:
                with self._loop_lock:
                    self._run_while_busy()
                if self._is_abandoned and not self._session.is_busy:
                    self._is_stopping = True
                elif not self._session.is_busy:  # After the release, as in `perform`.
                    self._idle.acquire()
                    halt_unless(self.process)
            with self._loop_lock:
                self._close_session()
        finally:
            self._has_ended = True
            self._session.close()
            if self._loop is not None:
                self._loop.close()
            self._loop = self._alarm = None  # The alarm is closed with its last reference.

    def _run_while_busy(self) -> None:
        self._loop_thread = threading.get_ident()
        if self._is_broken:
            self._restart()
        loop = self._loop
        assert loop is not None, "the I/O thread runs without a loop"
        while not self._is_stopping and (self._session.is_busy or not (loop.knows_cluster or self._is_abandoned)):
            loop.run_once()
        self._loop_thread = None

    def _close_session(self) -> None:
        self._loop_thread = threading.get_ident()
        if self._is_broken:
            self._restart()
        self._session.fail_calls()
        until = monotonic() + min(self.timeout_s, LAST_CALLS_S)
        self._session.writes.extend(self._last_calls)
        self._run_until_idle(until)
        self._session.close()
        self._run_until_idle(monotonic() + CLOSE_S)

    def _run_until_idle(self, until: float) -> None:
        assert self._loop is not None, "the I/O thread runs without a loop"
        while self._session.is_busy and monotonic() < until:
            self._loop.run_once(until)

    def _restart(self) -> None:
        """Create loop and session again after an interrupt. The outcome of the calls in flight is unknown."""
        self._session = self._session.restart()
        if self._loop is not None:
            self._loop.close()
        self._loop = self._new_loop()
        self._is_broken = False

    def _new_loop(self) -> EventLoop:
        assert self._alarm is not None, "the I/O thread has ended"
        targets = self.topology or self._targets
        return EventLoop(
            targets,
            self._session,
            self._alarm,
            patience_s=self._patience_s,
            on_topology=self._set_topology,
            keyring=self._keyring,
        )

    def _set_topology(self, topology: Topology) -> None:
        self.topology = topology
        self.known.set()


def _has_ended(future: Future[Any], within_s: float) -> bool:
    """Wait at most `within_s` for a future; return whether it is done."""
    with suppress(TimeoutError):
        future.exception(within_s)
    return future.done()


def closed_error() -> Unavailable:
    """Return the error for a call of a client that is closed."""
    return Unavailable("this client is closed; nothing happened; open another one")


def shutdown_error() -> Unavailable:
    """Return the error for a call that needs a thread of the client after Python has stopped those threads."""
    return Unavailable("Python is shutting down, so nothing was sent; use a with block or atexit instead of __del__")
