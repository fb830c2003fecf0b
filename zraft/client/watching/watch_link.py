"""The connection on which the watches of a client ask one node: sends queries, and waits for replies.

The `monitor` is a second socket, on which ZeroMQ reports a broken connection; `take_reports` returns whether it has.
"""

from collections.abc import Callable, Collection

from zraft.errors import Unavailable
from zraft.system.clock import monotonic
from zraft.system.descriptors import Bell
from zraft.wire import sockets
from zraft.wire.handshakes import RENEW_S
from zraft.wire.link import FIRST_ANSWER_MAX_S, ROUND_TRIP_MAX_S, Channel, Connector
from zraft.wire.requests import Queries, Reply
from zraft.wire.sockets import Socket
from zraft.wire.waiting import OUT, readable, wait

SETTLE_S = 0.002
"""The debounce time, so that many watches started at once need only one new query."""
SETTLE_MAX_S = 0.05
"""The longest time for which debouncing may delay a new query."""
_SETTLE_WATCHES = 500
"""Above this number of watches, both times grow in proportion, as does the cost of a new query."""
_SETTLE_SCALE_MAX = 5.0
"""The largest factor by which they grow."""


class WatchLink(Channel):
    """A blocking connection for watch queries to one node; `bell` interrupts a wait when the query must change."""

    def __init__(self, connector: Connector, endpoint: str, bell: Bell) -> None:
        super().__init__(connector, endpoint)
        self._bell = bell

    def ask(self, request: Queries) -> None:
        """Send a query once there is a connection; raise `Unavailable` if the node stays silent instead."""
        began = monotonic()
        while not sockets.is_connected(self.socket) and self._may_connect(monotonic() - began):
            wait([(self.socket, OUT)], RENEW_S)
            self.renew()
        if self.send(request) is None:
            raise Unavailable("the node is not connected")

    def _may_connect(self, waited_s: float) -> bool:
        """Return whether a connection may still come about after `waited_s`, so that further waiting is worthwhile."""
        return waited_s < ROUND_TRIP_MAX_S or (waited_s < FIRST_ANSWER_MAX_S and self.until_silent_s() > 0)

    def expects_reply(self, within_s: float) -> bool:
        """Return whether a reply arrives in time, or is on its way."""
        until = monotonic() + within_s
        while ready := readable((self.socket, self.monitor), max(0.0, until - monotonic())):
            if self.socket in ready:
                return True
            if self.take_reports():
                raise Unavailable("the node does not answer")
        return self.is_transferring()

    def answer(
        self, silence_s: float, *, hears_bell: bool, watches: int = 0, due_in: Callable[[], float | None] = lambda: None
    ) -> Reply | None:
        """Return the next reply; with `hears_bell`, None if the bell rings first. `watches` scales the debounce time.

        `due_in` returns the time until the query must change, if known. The end of that time counts as a ring.

        Raises
        ------
        Unavailable
            The connection has broken, the node was silent for `silence_s`, or it has sent something else than a reply.
        """
        sources: tuple[Socket | int, ...] = (self.socket, self.monitor)
        if hears_bell:
            sources += (self._bell.fileno(),)
        while (
            ready := self._ready(sources, silence_s, due_in if hears_bell else lambda: None)
        ) or self.is_transferring():
            if self.socket in ready:
                if (reply := self.receive()) is None:
                    raise Unavailable(str(self.mistake))
                return reply
            if self.monitor in ready and self.take_reports():
                break
            if self._bell.fileno() in ready:
                debounce(self._bell, watches)
                return None
        raise Unavailable("the node does not answer")

    def _ready(
        self, sources: tuple[Socket | int, ...], within_s: float, due_in: Callable[[], float | None]
    ) -> Collection[object]:
        """Return the sources that become readable in time; ring the bell once `due_in` returns 0."""
        while (left_s := due_in()) is not None and left_s < within_s:
            if left_s == 0:
                self._bell.ring()
                break
            if ready := readable(sources, left_s):
                return ready
            within_s -= left_s
        return readable(sources, within_s)


def debounce(bell: Bell, watches: int = 0) -> None:
    """Debounce wakeups: drain `bell` until it stays silent for a moment, or a time limit is reached."""
    scale = min(max(1.0, watches / _SETTLE_WATCHES), _SETTLE_SCALE_MAX)
    until = monotonic() + scale * SETTLE_MAX_S
    while monotonic() < until and readable([bell.fileno()], scale * SETTLE_S):
        bell.clear()
