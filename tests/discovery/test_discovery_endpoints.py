"""The endpoints of a node that is discovered by DNS."""

from zraft import config
from zraft.discovery.members import endpoints_of
from zraft.wire.names import endpoint_of


def test_node_has_three_consecutive_ports():
    settings = config.load(None, env={"ZRAFT_DISCOVERY_DNS": "replicas.test", "ZRAFT_DISCOVERY_PORT": "7100"})
    at = endpoints_of(settings, "0123abcd")
    expected = [endpoint_of("0123abcd", "replicas.test", port) for port in (7100, 7101, 7102)]
    assert [at.peer, at.client, at.events] == expected
