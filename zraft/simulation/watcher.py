"""Runs the watches of a simulated client.

It drives the product's `WatchQueries` in virtual time, as `zraft.client.watching.watcher.Watcher` does.

All watches of a process share one long-running query to one node, which is replaced when the watches change.

An event that has become obsolete returns `STALE`, so that the timeline does not count it.
"""

from zraft.client.calls.operations import Program
from zraft.client.watches import SILENCE_S, Watch, WatchQueries
from zraft.errors import ProtocolError, Unavailable
from zraft.simulation.client_process import ClientProcess, Timer
from zraft.simulation.context import Context
from zraft.simulation.timeline import STALE
from zraft.wire.codec import REPLY_KINDS, Codec
from zraft.wire.requests import Queries, Reply

SETTLE_MS = 2.0
"""How long to wait for more watches before the query is replaced."""


class SimulatedWatcher:
    """All watches of one process."""

    def __init__(self, context: Context, process: ClientProcess, name: str) -> None:
        self._context = context
        self._name = name.encode()
        self._random = context.random.of(f"watcher/{name}")
        self._codec = Codec(context.cluster_id, name, 1)
        self._queries = WatchQueries(self)
        self._watches: dict[Watch, None] = {}
        self._node = self._random.choice(context.ids)
        self._last_closed_query = 0
        """The number of the last query to the previous node. Replies up to it belong to a closed connection."""
        self._ask_timer = Timer(process, self._ask)
        self._silence_timer = Timer(process, self._switch_node)
        """Fires if the node has not answered for too long."""
        process.attach(self._name, self._receive)

    def watch(self, start: bytes, end: bytes, first: int, *, previous: bool) -> Watch:
        """Watch a range of keys from revision `first` on."""
        made = Watch(self, start, end, first, previous=previous)
        self._watches[made] = None
        self.wake()
        return made

    def remove(self, watch: Watch) -> None:
        """Forget a watch."""
        self._watches.pop(watch, None)

    def wake(self) -> None:
        """Rebuild the query and send it, because the watches have changed."""
        self._queries.is_outdated = True
        self.ask_again()

    def ask_again(self) -> None:
        """Send the query again."""
        self._ask_timer.set(self._context.now + SETTLE_MS)

    def catch_up(self, watch: Watch) -> Program[int]:
        """Ask again, and return how far a watch has come so far: no call can wait in virtual time."""
        self.ask_again()
        yield from ()  # The caller expects a generator, but there is nothing to wait for.
        return watch.next - 1

    def _ask(self) -> object:
        """Send a query for the current watches, unless the pending one must not be replaced yet."""
        queries = self._queries
        if not queries.may_be_replaced:
            return STALE
        if queries.must_regroup(len(self._watches)):
            queries.is_outdated = False
            queries.regroup([*self._watches])
        if (request := queries.ask()) is None:
            return STALE
        self._ask_timer.set(None)
        self._send(request)
        return None

    def _send(self, request: Queries) -> None:
        if self._context.network.send(self._name, self._node, self._codec.encode(request)):
            self._silence_timer.set(self._context.now + SILENCE_S * 1_000)
        else:
            self._switch_node()

    def _switch_node(self) -> None:
        """Drop the connection, and ask a random node after a delay."""
        self._queries.disconnected()
        self._node = self._random.choice(self._context.ids)
        self._last_closed_query = self._queries.number
        self._silence_timer.set(None)
        self._ask_timer.set(self._context.now + self._context.plan.client_timeout_ms)

    def _receive(self, frames: list[bytes]) -> None:
        try:
            reply: Reply = self._codec.decode(frames, REPLY_KINDS).message
            if reply.id <= self._last_closed_query:
                return
            follow_up_query = self._queries.received(reply)
        except Unavailable, ProtocolError:
            self._switch_node()
            return
        if follow_up_query is not None:
            self._send(follow_up_query)
        elif not self._queries.is_waiting:
            self._silence_timer.set(None)
            self._ask()
