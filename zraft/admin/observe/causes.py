"""Finds the faults that no single status shows: a leader that this client cannot see, broken links, and slow hosts.

A node is *unseen* if it does not answer this client, although other nodes still reach it.

`nodes` sorts the voters into those that are `answering` and those that are `down`, as this client sees them; `known`
has the statuses. A status lists the nodes to which it is `unconnected`. That of a leader also lists the members that
are `hindered`: they do not help it to commit.
"""

from itertools import combinations

from zraft.raft.types import NodeId, Role
from zraft.wire.requests import Status
from zraft.wire.sides import main_side
from zraft.wire.voter_count import ARRIVING_S, VoterCount

CONNECTING_S = 10.0
"""How long the other nodes may need to connect to a node that has started."""


def witnesses(nodes: VoterCount) -> list[Status]:
    """Return the nodes whose status shows that a leader serves, although it or its majority is unseen.

    Only nodes of the newest term count, and only if less than half of their election timeout has passed.
    """
    side = main_side(nodes.known.values())  # After a split brain, only the statuses of the main side count.
    term = max((each.term for each in side), default=0)
    current = [each for each in side if each.term == term and each.election_timer_ms < each.election_timeout_ms / 2]
    return [each for each in current if each.leader in nodes.down or _has_unseen_majority(each, nodes)]


def broken_links(nodes: VoterCount) -> list[tuple[NodeId, NodeId]]:
    """Return the pairs of voters that cannot connect to each other, although both answer this client or the leader."""
    settled = [nodes.known[name] for name in nodes.answering if nodes.known[name].uptime_s >= CONNECTING_S]
    unseen = [name for name in nodes.down if any(_hears_as_leader(each, name) for each in settled)]
    to_unseen = []
    for one in settled:
        to_unseen += [(one.node, name) for name in unseen if name in one.unconnected]
    among_answering = [
        (one.node, other.node)
        for one, other in combinations(settled, 2)
        if one.generation == other.generation and (one.node in other.unconnected or other.node in one.unconnected)
    ]
    return to_unseen + among_answering


def connected_spare(nodes: VoterCount) -> int:
    """Return how many more voters may fail, counting only voters that all reach each other."""
    broken = broken_links(nodes)
    together: list[NodeId] = []
    # Pick greedily, beginning with the voters that have the fewest broken links.
    for name in sorted(nodes.up, key=lambda name: sum(name in link for link in broken)):
        if not any((name, other) in broken or (other, name) in broken for other in together):
            together.append(name)
    return nodes.voters.spare(together)


def about_links(nodes: VoterCount) -> str:
    """Return the broken links, with advice; empty if there is none."""
    links = ", ".join(f"between {one} and {other}" for one, other in broken_links(nodes))
    if not links:
        return ""
    return f"The link is broken {links}. Check the network and firewalls."


def about_slow_nodes(nodes: VoterCount) -> str:
    """Return which voters are slow, and why; empty if none is."""
    return ", ".join(f"{name} {why}" for name in nodes.answering if (why := nodes.known[name].slowness))


def _hears_as_leader(status: Status, node: NodeId) -> bool:
    """Return whether `status` is that of an established leader which reports no trouble with reaching `node`."""
    reports = status.role == Role.LEADER and node in status.voters and status.role_s >= CONNECTING_S
    return reports and node not in status.hindered and node not in status.unconnected


def _has_unseen_majority(status: Status, nodes: VoterCount) -> bool:
    """Return whether `status` is that of a leader which has a majority only if its unseen voters are counted."""
    if status.role != Role.LEADER or not status.voters or status.role_s < ARRIVING_S:
        return False  # A new leader does not report its silent members yet.
    unseen = [name for name in nodes.down if name not in status.hindered]
    lacks_majority = nodes.spare < 0
    return lacks_majority and nodes.voters.has_majority([*nodes.up, *unseen])
