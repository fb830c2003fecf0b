"""Drives the watches of a client, by long-polling a node for their changes.

The watches are divided into two *lanes*: those that are current, and those that catch up; see `watch_lanes`. Each lane
has a thread, and a connection to one node (`watch_link`). If that node fails, the thread moves on to the next.

The node answers a query when it has changes, or at once when a newer query *replaces* it.
"""

import logging
import threading
import weakref
from collections import deque
from collections.abc import Callable
from math import inf
from random import SystemRandom
from typing import Any

from zraft.client.calls.future import Wakeup
from zraft.client.calls.operations import Program, Wait
from zraft.client.transport.connection import Connection, closed_error
from zraft.client.watches import SILENCE_S, Watch, WatchQueries, revision_call
from zraft.client.watching.watch_arrivals import Arrivals
from zraft.client.watching.watch_check import ClusterCheck
from zraft.client.watching.watch_lanes import Lanes
from zraft.client.watching.watch_link import WatchLink, debounce
from zraft.errors import AccessDenied, ClusterReplaced, ProtocolError, Unavailable
from zraft.system.clock import monotonic
from zraft.system.descriptors import Bell
from zraft.system.host import halt_unless
from zraft.system.own_threads import own_thread
from zraft.text import one_line
from zraft.wire.link import FIRST_ANSWER_MAX_S, Connector
from zraft.wire.requests import Queries, Reply
from zraft.wire.waiting import readable

ANSWER_S = 1.0
"""The timeout for the answer to a replaced watch query, which a node sends at once. Then the watches fail over."""
AGAIN_S = 0.1
"""How long to wait before the next node is asked, after all have failed."""
PROGRESS_S = 0.05
"""The first interval at which the catch-up query is resent, to learn its progress. The interval then doubles.

A node holds back the answer to a query that has found no changes.
"""
PROGRESS_MAX_S = 0.8
"""The longest such interval."""
_log = logging.getLogger("zraft.client")


class _LaneThread:
    """The state of one thread that long-polls for changes: for the current watches, or for those that catch up."""

    def __init__(self, queries: WatchQueries) -> None:
        self.queries = queries
        self.bell: Bell | None = None
        """Wakes the thread, while there is one."""
        self.thread: threading.Thread | None = None
        self.is_moving = False
        """Whether the watches have left a node, and no other has answered yet."""
        self.answer_by = inf
        """The deadline for the node's answer to replaced queries, after which the watches fail over."""

    def start(self, run: Callable[[_LaneThread, Bell], None]) -> None:
        """Start the thread, unless that was done."""
        if self.thread is None:
            self.bell = Bell()
            self.thread = own_thread("zraft-watches", run, self, self.bell)
            self.thread.start()

    def ring(self) -> None:
        """Wake the thread."""
        if (bell := self.bell) is not None:
            bell.ring()


class Watcher:
    """All watches of one client, and the threads that ask for their changes: one for each lane.

    They share no lock with the threads that begin and end watches, where a signal handler may interrupt and then wait.
    """

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._lanes = Lanes(WatchQueries(self), WatchQueries(self))
        self._current = _LaneThread(self._lanes.current)
        self._behind = _LaneThread(self._lanes.behind)
        self._arrivals = Arrivals()
        self._deciding = threading.Lock()
        """Held by the thread that uses the lanes or `_check`."""
        self._progress_s = PROGRESS_S
        """How long the catch-up lane now waits before it sends its query again."""
        self._check = ClusterCheck(connection, revision_call, self._end_all)
        self._catching_up: deque[Wakeup] = deque()
        """The wakeups of the `catch_up` calls that wait for a node's next answer."""
        self._watches: weakref.WeakValueDictionary[int, Watch] = weakref.WeakValueDictionary()
        """The open watches, held weakly, so that a watch which the program drops without closing is removed."""
        self._starting = threading.RLock()
        self._is_closed = False

    @property
    def is_in_use(self) -> bool:
        """Whether this client has ever started a watch."""
        return self._current.thread is not None

    def watch(self, start: bytes, end: bytes, first: int, **options: Any) -> Watch:
        """Watch a range of keys from revision `first` on. An empty `end` is unbounded; for options, see `Watch`."""
        made = Watch(self, start, end, first, **options)
        self._check.watch_begins(is_first=not self._watches)
        self._watches[id(made)] = made
        with self._starting:
            if self._is_closed:  # Only now: `close` ends the watches that it finds.
                raise closed_error()
            self._current.start(self._run)
        if self._arrivals.add(monotonic()):
            self._current.ring()
        return made

    def remove(self, watch: Watch) -> None:
        """Forget a watch."""
        self._watches.pop(id(watch), None)

    def wake(self) -> None:
        """Make the watch thread rebuild its query, since a watch has resumed."""
        self._lanes.current.is_outdated = True
        self.ask_again()

    def ask_again(self) -> None:
        """Make the watch thread resend its query, so that the node reports its progress."""
        self._current.ring()

    def catch_up(self, watch: Watch) -> Program[int]:
        """Ask for progress until a watch has come to the store's present revision; see `Watch.progress`."""
        until = monotonic() + self._connection.timeout_s
        revision: int = yield revision_call()
        while watch.next <= revision and not (watch.is_closed or watch.is_full):
            if monotonic() >= until:
                raise Unavailable(
                    f"the watch has not come to revision {revision} in time; is a node behind? zraft status"
                )
            self._catching_up.append(answered := Wakeup())
            self.ask_again()
            yield Wait(answered, AGAIN_S)  # Nothing is answered while a connection is being made.
        return min(revision, watch.next - 1)

    def close(self) -> None:
        """End all watches, and have the threads end."""
        self._is_closed = True
        self._current.ring()
        self._behind.ring()
        for watch in self._present():
            watch.end_with(None)

    def join(self) -> None:
        """Wait for the watch threads to end, unless the caller is one of them, as in a callback.

        The wait has a timeout, since a thread may be waiting for a caller that is a signal handler. A thread that is
        just starting finds the watcher closed, and ends by itself.
        """
        threads = self._current.thread, self._behind.thread
        if threading.current_thread() in threads:
            return
        for thread in threads:
            if thread is not None and thread.is_alive():
                thread.join(FIRST_ANSWER_MAX_S)

    def _present(self) -> list[Watch]:
        """Return the open watches. Other threads may add and remove watches meanwhile."""
        return [watch for each in self._watches.valuerefs() if (watch := each()) is not None]

    def _end_all(self, why: ClusterReplaced | AccessDenied) -> None:
        if watches := self._present():
            _log.warning("all watches end: %s", why)
        for watch in watches:
            self.remove(watch)
            watch.end_with(type(why)(str(why)))
        self.wake()

    # -- the threads ---------------------------------------------------------------------------------------------------

    def _run(self, own: _LaneThread, bell: Bell) -> None:
        """Serve one lane until the watcher is closed. After each failure, move on to the next node."""
        halt_unless(self._connection.process)
        connector = Connector("watch", 0)
        link: WatchLink | None = None
        turn = first_turn = first_node()  # Counts up with each failure, and selects the node.
        while not self._is_closed:
            topology = self._connection.topology
            request = None if topology is None else self._next_request(own)
            if request is None or topology is None:
                # Sleep until a watch needs a query. Nothing rings when the topology becomes known, so poll for that.
                idle_s = self._until_rebuild_s() if own is self._current else None
                _sleep(bell, idle_s if topology is not None else AGAIN_S)
                continue
            if link is None:
                endpoints = [*topology.endpoints.values()]
                connector.set_cluster(topology.cluster_id, topology.newest)
                connector.keyring = topology.keyring
                link = WatchLink(connector, endpoints[turn % len(endpoints)], bell)
            if not self._ask(own, link, request):
                link.close()
                own.queries.disconnected()
                self._check.is_needed = True
                link = None
                turn = turn + 1
                own.answer_by = inf
                if not (turn - first_turn) % len(topology.endpoints):  # Each node has failed once more.
                    _sleep(bell, AGAIN_S)
        connector.close()
        own.bell = None  # It is closed with its last reference.

    def _next_request(self, own: _LaneThread) -> Queries | None:
        """Return the next query of a lane, after regrouping the watches if necessary; None if it has no watches."""
        lanes = self._lanes
        with self._deciding:
            if own is self._behind:
                self._progress_s = min(2 * self._progress_s, PROGRESS_MAX_S) if own.queries.is_waiting else PROGRESS_S
                request = lanes.ask_behind()
            else:
                if self._until_rebuild_s() == 0 or lanes.current.must_regroup(len(self._watches)):
                    lanes.current.is_outdated = False
                    self._arrivals.clear()
                    lanes.regroup(self._present())
                    if lanes.has_apart:
                        self._behind.start(self._run)
                        self._behind.ring()
                request = lanes.current.ask()
            if request is not None:
                self._check.advance()
        return request

    def _until_rebuild_s(self) -> float | None:
        """Return how long it is until new watches join the current lane; None if there are none."""
        due_at = self._arrivals.due_at(len(self._watches))
        return None if due_at == inf else max(0.0, due_at - monotonic())

    def _ask(self, own: _LaneThread, link: WatchLink, request: Queries) -> bool:
        """Long-poll for changes until they arrive or the thread is woken; return False to try another node."""
        try:
            link.ask(request)
            while own.queries.is_waiting and (reply := self._receive(own, link)) is not None:
                if (rest := self._pass_on(own, reply)) is not None:
                    link.ask(rest)
                if own.is_moving:
                    _log.info("the watches go on at %s", link.endpoint)
                own.is_moving = False
        except (Unavailable, ProtocolError) as error:
            if not own.is_moving:
                _log.info("the watches leave %s (%s); trying other nodes", link.endpoint, one_line(str(error)))
            own.is_moving = True
            return False
        return True

    def _pass_on(self, own: _LaneThread, reply: Reply) -> Queries | None:
        """Deliver a reply to the watches; if it has only a part of a revision, return the request for the rest."""
        with self._deciding:
            self._check.answered(reply)
            rest = self._lanes.received(own.queries, reply)
            while self._catching_up:
                self._catching_up.popleft().ring()
        if self._lanes.current.is_outdated and (own is self._behind or own.queries.is_waiting):
            self._current.ring()
        return rest

    def _receive(self, own: _LaneThread, link: WatchLink) -> Reply | None:
        """Wait for the next reply; return None if the query is to be sent again instead."""
        now = monotonic()
        queries = own.queries
        own.answer_by = min(own.answer_by, now + ANSWER_S) if queries.awaits_replaced else inf
        # The catch-up lane sends its query again after a pause, to learn its progress. The current lane does so when
        # its bell rings. Neither may while a revision arrives in parts.
        may_ask_again = own is self._behind and queries.may_be_replaced and not queries.awaits_replaced
        if may_ask_again and not (len(queries) and link.expects_reply(self._progress_s)):
            return None
        silence_s = max(0.0, min(SILENCE_S, own.answer_by - now))
        hears_bell = own is self._current and queries.may_be_replaced and silence_s > 0
        reply = link.answer(silence_s, hears_bell=hears_bell, watches=len(queries), due_in=self._until_rebuild_s)
        if reply is not None:
            own.answer_by = inf
        return reply


def _sleep(bell: Bell, timeout_s: float | None) -> None:
    if readable([bell.fileno()], timeout_s):
        debounce(bell)


def first_node() -> int:
    """Return a random index of the node at which a client's watches start, to spread the load over all nodes."""
    return SystemRandom().getrandbits(16)
