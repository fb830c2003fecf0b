"""Real nodes that know each other only by the name."""

import pytest

from tests.awaiting import eventually
from zraft import Client, Unavailable

pytestmark = pytest.mark.processes


def statuses(name, host):
    try:
        with Client(endpoints=[name.endpoint(host)], timeout_s=1) as client:
            return [each for each in client.status().values() if each is not None]
    except Unavailable:
        return []


def all_follow(name, **hosts):
    """Wait until all nodes have one leader, and say that all are at these addresses."""
    wanted = {node: name.endpoint(host) for node, host in hosts.items()}

    def agree():
        found = statuses(name, min(hosts.values()))
        places = [{node: at.client for node, at in each.members.items()} for each in found]
        return (
            places == [wanted] * len(hosts)
            and len({each.leader for each in found} | {None}) == 2
            and all(each.leader and each.endpoint == wanted[each.node] for each in found)
        )

    eventually(lambda: f"{wanted}, not {statuses(name, min(hosts.values()))}", agree)


def test_nodes_find_each_other_at_new_and_at_swapped_addresses(name):
    for hosts in ({"a": 1, "b": 2, "c": 3}, {"a": 4, "b": 5, "c": 6}, {"a": 5, "b": 6, "c": 4}):
        name.kill_nodes(*name.nodes)
        name.has(*hosts.values())
        name.start_nodes(founders="a b c", **hosts)
        all_follow(name, **hosts)
    name.kill_nodes("a", "b")
    name.start_nodes(founders="a b c", a=6, b=5)
    all_follow(name, a=6, b=5, c=4)
