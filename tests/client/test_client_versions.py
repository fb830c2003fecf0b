"""A client tells its version, and commands do not rely on a leader whose release is too old."""

import pytest
from msgspec.structs import replace

from tests.client.fake_cluster import FakeCluster
from tests.support.statuses import status
from zraft import __version__
from zraft.client.transport.status import ask_nodes, refuse_old_leader
from zraft.errors import InvalidRequest
from zraft.releases import PREVIOUS
from zraft.wire.requests import Hello, OpenSession


def test_client_tells_its_version(cluster: FakeCluster, connect):
    cluster.start()
    connect().kv.put("a", "1")
    ask_nodes(cluster.config, Hello, timeout_s=10)
    assert {each.request.version for each in cluster.of(Hello)} == {__version__}
    assert {each.request.version for each in cluster.of(OpenSession)} == {__version__}


def test_only_an_old_leader_is_refused():
    old_follower = replace(status("a", "follower", 2, "b"), version="0.20.0")
    leader = replace(status("b", "leader", 2, "b"), version=f"{PREVIOUS}.0")
    refuse_old_leader([None, old_follower, leader])
    with pytest.raises(InvalidRequest, match="the leader b runs zraft 0.20.0, too old .*; stop all nodes"):
        refuse_old_leader([None, old_follower, replace(leader, version="0.20.0")])
