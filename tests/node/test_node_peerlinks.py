"""`PeerLinks` keeps the connection to a peer that has moved."""

from unittest.mock import Mock

import pytest

from zraft.node.peers import PeerLinks, routing_id
from zraft.wire import sockets

OLD, NEW, THIRD = (f"tcp://127.0.0.1:{port}" for port in (7001, 7002, 7003))


def test_moved_peer_stays_connected_when_members_change(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sockets, "is_connected", lambda socket: socket.endpoint == NEW)
    monkeypatch.setattr(sockets, "waits", lambda socket: False)
    links = PeerLinks(lambda node, endpoint: (Mock(endpoint=endpoint), None))
    links.connect({"n2": OLD})
    for _ in range(2):
        links.heard["n2"] = routing_id("n2", 1, NEW)
        links.renew()
    working = links.socket("n2")
    links.connect({"n2": OLD})  # As after any change of the membership.
    assert links.socket("n2") is working and links.endpoint("n2") == NEW
    links.connect({"n2": THIRD})
    assert links.socket("n2").endpoint == THIRD
