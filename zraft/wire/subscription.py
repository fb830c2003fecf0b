"""The events of one node as they happen, and a channel to ask it for what a subscriber has missed."""

from collections.abc import Collection
from typing import NamedTuple

import zmq

from zraft.errors import ProtocolError
from zraft.raft.types import NodeId
from zraft.wire import events, names, sockets
from zraft.wire.addressing import Misdirected, OtherCluster
from zraft.wire.events import Event
from zraft.wire.link import Channel, ConnectionWatch, Connector
from zraft.wire.requests import Reply

QUEUE_MAX = 20_000
"""The queue holds the events of some seconds of a busy cluster."""
_OPTIONS = sockets.CONNECTING | {zmq.RCVHWM: QUEUE_MAX}
_MESSAGES_PER_TURN = 500


class Heard(NamedTuple):
    """What has arrived from a node."""

    node: NodeId
    has_connected: bool
    """Whether there is a new connection. Events and requests from before it may be lost."""
    events: list[Event]
    replies: list[Reply]


class Subscription:
    """The sockets that receive the events of one node. They reconnect without limit.

    `client` and `events` are the node's endpoints for requests and for events.

    `kinds`, unless empty, selects the events. Nodes do not even make events that no subscriber wants.
    """

    def __init__(self, connector: Connector, node: NodeId, client: str, events: str, kinds: Collection[str]) -> None:
        self._node = node
        self.is_connected = False
        """Whether events can arrive."""
        self.questions = Channel(connector, client, node)
        """The channel for requests to the same node."""
        self._handshakes = 0
        """How many connections both sockets had made at the last `take`."""
        self._socket = connector.open(zmq.SUB, events, _OPTIONS)
        self.watch = ConnectionWatch(self._socket, events, connector.keyring)
        """Follows the connection for events."""
        self.sockets = (self._socket, self.watch.monitor, self.questions.socket, self.questions.monitor)
        """Call `take` when one of these is readable."""
        for kind in kinds or [""]:
            self.subscribe(kind)
        names.connect(self._socket, events)

    @property
    def is_failing(self) -> bool:
        """Whether handshakes fail, so that `renew` has something to do soon."""
        return self.watch.failures.is_failing or self.questions.failures.is_failing

    def subscribe(self, kind: str) -> None:
        """Receive events of one more kind; for an empty one, all."""
        topic = f"{self._node}/{kind}" if kind else ""
        self._socket.subscribe(topic)

    def renew(self) -> None:
        """Connect to the present address of the node. To be called often."""
        names.renew(self._socket)
        names.renew(self.questions.socket)
        for each in (self.watch, self.questions):
            if not sockets.waits(each.monitor):  # Otherwise `take` must read the monitor's reports first.
                each.failures.renew()

    def take(self) -> Heard:
        """Return the events that have arrived, up to a limit, and the node's replies to `questions`."""
        questions = self.questions
        questions.read_reports()
        earlier_mistake = questions.mistake
        replies = list(questions.replies())
        if isinstance(questions.mistake, Misdirected | OtherCluster) and questions.mistake is not earlier_mistake:
            # A reply has just come from the wrong node or cluster, so the socket for events leads there too.
            names.connect_again(self._socket)
        self.watch.read_reports()
        self.is_connected = self.watch.absent_since is None
        earlier_handshakes = self._handshakes
        self._handshakes = questions.handshakes + self.watch.handshakes
        has_connected = self._handshakes > earlier_handshakes
        published = self._published()
        # Events have no cluster id. Only `questions` can find out that another cluster runs at this address.
        return Heard(self._node, has_connected, [] if questions.is_foreign else published, replies)

    def close(self) -> None:
        """Close the sockets."""
        self.questions.close()
        self.watch.close()
        self._socket.close()

    def _published(self) -> list[Event]:
        found: list[Event] = []
        for _ in range(_MESSAGES_PER_TURN):
            try:
                event = events.decode(sockets.receive(self._socket))
            except zmq.Again:
                break
            except ProtocolError:  # From another version of zraft, or not from a node.
                event = None
            if event is not None and event.node == self._node:
                found.append(event)
        return found
