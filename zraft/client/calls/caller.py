"""`Caller`: executes the operations of all parts of a client, over their shared connection.

Each process that uses a client has its own connection, session, leases and watches. So a forked child reconnects at its
first call, and never touches what it has inherited.

Every object that a client hands to the program refers to the `Caller`, and no thread of the client does. So the
`Caller` is freed with the last such object, and then stops the threads. A lease that is kept alive counts as one.
"""

import sys
import warnings
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import closing
from typing import Any, cast

from zraft.client.calls.call import Call
from zraft.client.calls.operations import Wait, Work
from zraft.client.calls.submitted import SubmittedWrites, report_with, waits_for_writes
from zraft.client.patterns.owners import Runner, current_runner
from zraft.client.patterns.servers import warn_of_uwsgi
from zraft.client.transport.connection import Connection, closed_error
from zraft.client.transport.keepalive import LeaseKeeper
from zraft.client.transport.topology import Topology
from zraft.client.watching.watcher import Watcher
from zraft.config import Limits
from zraft.errors import Unavailable, ZraftError
from zraft.keys import Keyring
from zraft.system.clock import monotonic
from zraft.system.host import this_process


class _Connected:
    """A client's connection, lease keeper and watcher in one process."""

    def __init__(self, connection: Connection) -> None:
        warn_of_uwsgi()
        connection.start()
        self.connection = connection
        self.keeper = LeaseKeeper(connection)
        self.watcher = Watcher(connection)
        self.writes = SubmittedWrites(connection.timeout_s)
        self.closing_first: list[Callable[[], None]] = []
        self.unread_errors: dict[object, ZraftError] = {}

    def close(self) -> None:
        """Release the locks, and stop all threads."""
        last_calls = self.keeper.close()
        self.watcher.close()
        self.connection.close(last_calls)
        self.watcher.join()

    def abandon(self) -> None:
        """Release the locks and stop the threads without blocking, since the garbage collector runs in any thread."""
        self.connection.abandon(self.keeper.close())
        self.watcher.close()


class Caller:
    """The connection of a client, with its leases and its watches; the parameters are those of `Connection`."""

    _is_open = False
    _closer: Runner | None = None
    """The thread or task whose `close` has released the locks."""
    has_left_block = False
    """Whether the client closes at the end of its ``with`` block."""

    def __init__(
        self,
        topology: Topology | None,
        seeds: list[str],
        patience_s: float,
        timeout_s: float,
        keyring: Keyring | None = None,
    ) -> None:
        self._given = topology
        self._seeds = seeds
        self.patience_s = patience_s
        self._keyring = keyring
        self._newest = _Connected(Connection(topology, seeds, patience_s, timeout_s, keyring))
        """The connection that was made last, perhaps by the parent process. It has the newest topology."""
        self._by_process = {this_process(): self._newest}
        self._is_open = True

    def _own(self) -> _Connected:
        """Return the connection, lease keeper and watcher of the current process; create them after a fork."""
        if (own := self._by_process.get(this_process())) is not None:
            return own
        if not self._is_open:
            raise closed_error()
        made = _Connected(Connection(*self._arguments()))
        own = self._newest = self._by_process.setdefault(this_process(), made)
        if own is not made:  # Another thread was faster.
            made.abandon()
        return own

    @property
    def connection(self) -> Connection:
        """The connection to the cluster."""
        return self._own().connection

    @property
    def keeper(self) -> LeaseKeeper:
        """The `LeaseKeeper` that renews this process's leases."""
        return self._own().keeper

    @property
    def watcher(self) -> Watcher:
        """The `Watcher` that fetches the changes for this process's watches."""
        return self._own().watcher

    @property
    def closing_first(self) -> list[Callable[[], None]]:
        """The callbacks that `close` runs before it releases the locks."""
        return self._own().closing_first

    @property
    def unread_errors(self) -> dict[object, ZraftError]:
        """The error of each singleton that could never start, until the program reads it."""
        return self._own().unread_errors

    def raise_unread_error(self) -> None:
        """Raise the first of the `unread_errors`, if any."""
        own = self._by_process.get(this_process())
        if own is not None and (errors := [*own.unread_errors.values()]):
            raise errors[0]

    @property
    def is_open(self) -> bool:
        """Whether `close` has not been called."""
        return self._is_open

    @property
    def was_closed_here(self) -> bool:
        """Whether the calling thread or task has closed the client, and so knows that its locks are released."""
        return self._closer is not None and current_runner().includes(self._closer)

    @property
    def timeout_s(self) -> float:
        """How long each call may take before it fails."""
        return self._newest.connection.timeout_s

    @property
    def limits(self) -> Limits | None:
        """The cluster's limits for keys and values; None until a node has reported them."""
        topology = self._newest.connection.topology
        return None if topology is None else topology.limits

    def topology(self) -> Topology:
        """Return the cluster's id, endpoints and limits once they are known; raise `Unavailable` if no node answers."""
        connection = self.connection
        connection.check_open()
        if connection.topology is None and not connection.known.wait(self.timeout_s):
            raise connection.exclusion or Unavailable(
                connection.absence or "none of the endpoints answered; is the cluster running? zraft cluster up"
            )
        assert connection.topology is not None, "known without a topology"
        return connection.topology.present()

    def submit[Result](self, call: Call[Result]) -> Future[Result]:
        """Send a call, and return its future at once."""
        # This is `self.connection.submit(call)`, with two function calls less in the usual case.
        return (self._by_process.get(this_process()) or self._own()).connection.submit(call)

    def submit_for_program[Result](self, call: Call[Result]) -> Future[Result]:
        """Send a call whose future the program gets. If it is a write, `close` waits for it and reports its error."""
        own = self._by_process.get(this_process()) or self._own()
        if call.source is not None:
            return own.connection.submit(call)
        writes = call.submitted_in = own.writes
        if not writes.is_in_use:
            writes.begin()
        try:
            writes.unfinished.add(call)
            return own.connection.submit(call)
        except BaseException:  # The program gets this error in place of a future.
            writes.unfinished.discard(call)
            raise

    def wait[Result](self, future: Future[Result]) -> Result:
        """Wait for a future of this client and return its result."""
        return cast(Result, self.connection.wait(future))

    def perform[Result](self, work: Work[Result]) -> Result:
        """Run a `Call` or a multi-step `Program` in the calling thread, and return its result."""
        connection = self.connection
        if isinstance(work, Call):
            return connection.perform(work)
        # Drive the generator. `resume` passes it the `outcome` of its last step: by `send` a result, by `throw` an
        # error.
        resume: Any = work.send
        outcome: Any = None
        with closing(work):  # Ctrl-C may come between two steps.
            while True:
                try:
                    step = resume(outcome)
                except StopIteration as end:
                    return cast(Result, end.value)
                try:
                    resume = work.send
                    outcome = connection.wait(*step) if isinstance(step, Wait) else connection.perform(step)
                except BaseException as error:  # noqa: BLE001 - the program cleans up, and raises it again
                    resume = work.throw
                    outcome = error

    def close(
        self, *, finishes_writes: bool = False, failure: BaseException | None = None, closer: Runner | None = None
    ) -> None:
        """Release the locks, fail all calls in flight, and free the client's resources in this process.

        With `finishes_writes`, first wait for the writes that the program has submitted, and in the end raise the error
        that `SubmittedWrites.end` returns. That error is reported with the `failure` that ends the client's block, or
        with the exception that interrupts the wait. After a `failure`, `waits_for_writes` decides whether to wait.
        `closer` is the task for which this thread closes the client, if any.
        """
        if sys.is_finalizing():  # Python has stopped the threads that would do this.
            return
        own = self._by_process.get(this_process())
        if own is None:
            self._is_open = False
            return
        for close in own.closing_first.copy():
            close()
        error = None
        try:
            waits = finishes_writes or waits_for_writes(failure)
            if waits and self._is_open and not own.connection.is_inside_loop:
                own.writes.wait(monotonic())
        except BaseException as interruption:
            failure = interruption
            raise
        finally:
            was_open = self._is_open
            self._is_open = False
            if was_open:
                self._closer = closer or current_runner()
                error = own.writes.end()
                if failure is not None and error is not None:
                    report_with(failure, error)
                own.close()
        if finishes_writes and error is not None:
            raise error

    def __reduce__(self) -> tuple[type[Caller], tuple[Any, ...]]:
        return Caller, self._arguments()

    def _arguments(self) -> tuple[Topology | None, list[str], float, float, Keyring | None]:
        """Return the arguments for another `Caller` or `Connection` to the same cluster."""
        topology = self._newest.connection.topology or self._given
        return topology, self._seeds, self.patience_s, self.timeout_s, self._keyring

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        # At the exit, the globals of this module may be gone.
        if self._is_open and not is_finalizing() and (own := self._by_process.get(this_process())) is not None:
            own.abandon()
            warnings.warn("unclosed zraft client; call close(), or use a with block", ResourceWarning, stacklevel=2)
