"""The connections to peers follow the membership."""

from pathlib import Path
from unittest.mock import Mock

from tests.support.stopped_nodes import MEMBERSHIP, StoppedNodes
from zraft.node.network.peers import PeerMembership


def test_peers_are_connected_again_only_after_a_change(tmp_path: Path) -> None:
    links = Mock()
    raft = Mock()
    raft.memberships.current = MEMBERSHIP
    peers = PeerMembership(StoppedNodes(tmp_path).config, "n1", links, Mock(), Mock())
    peers.connect_new(raft)
    peers.connect_new(raft)
    assert [sorted(call.args[0]) for call in links.connect.call_args_list] == [["n2", "n3"]]
    peers.addresses.orders = {}
    peers.connect_new(raft)
    peers.connect_new(raft)
    assert links.connect.call_count == 2
