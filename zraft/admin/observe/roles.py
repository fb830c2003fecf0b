"""Resolves the words ``leader`` and ``follower``, which commands accept in place of a node's name."""

import time
from collections.abc import Iterator, Mapping, Sequence

from zraft.client.transport.status import ask_all
from zraft.config import Config
from zraft.errors import NotFound, Unavailable
from zraft.raft.types import NodeId, Role
from zraft.system.clock import monotonic
from zraft.wire.requests import Status
from zraft.wire.sides import leading

ROLES = (Role.LEADER, Role.FOLLOWER)
_ELECTIONS = 3
"""For how many election timeouts a role may be vacant."""
_PAUSE_S = 0.05


def by_role(statuses: Mapping[NodeId, Status], role: str) -> Iterator[NodeId]:
    """Yield the leader of the newest term, or the nodes that follow it."""
    if (leader := leading(statuses)) is None:
        return
    if role == Role.LEADER:
        yield leader.node
    else:
        yield from (each.node for each in statuses.values() if (each.role, each.leader) == (role, leader.node))


def assign_roles(names: Sequence[str], answers: Mapping[NodeId, Status | None]) -> list[NodeId | None]:
    """Return the node for each name; None for a role that no node has. `answers` has a key for each node.

    Each ``follower`` is another node, and none that the list names.
    """
    statuses = {name: each for name, each in answers.items() if each is not None}
    followers = (node for node in by_role(statuses, Role.FOLLOWER) if node not in names)
    nodes: list[NodeId | None] = []
    for name in names:
        if name in answers or name not in ROLES:  # A node that is itself called "leader" wins over the role.
            nodes.append(name)
        elif name == Role.FOLLOWER:
            nodes.append(next(followers, None))
        else:
            nodes.append(next(by_role(statuses, name), None))
    return nodes


def resolve_roles(config: Config, names: Sequence[str]) -> list[NodeId]:
    """Return the names with nodes in the place of roles; wait for an election. Without a role, no node is asked.

    Raises
    ------
    Unavailable
        No node answers.
    NotFound
        No node has the role.
    """
    roles = [name for name in names if name in ROLES and all(name != node.id for node in config.nodes)]
    if not roles:
        return list(names)
    until = monotonic() + _ELECTIONS * config.election.timeout_upper_ms / 1_000
    while True:
        _, answers = ask_all(config)
        found = assign_roles(names, answers)
        if None not in found:
            return [node for node in found if node is not None]
        if not any(answers.values()):
            raise Unavailable(f"no node answers ({config.source}), so none is {roles[0]}; name a node")
        if monotonic() >= until:
            vacant = names[found.index(None)]
            further = "further " if vacant == Role.FOLLOWER and any(found) else ""
            raise NotFound(f"no {further}node is {vacant} now; name a node, or see zraft status")
        time.sleep(_PAUSE_S)


def resolve_role(config: Config, name: str) -> NodeId:
    """Return the node that one name means; raises like `resolve_roles`."""
    return resolve_roles(config, [name])[0]


def role_word(role: str | None) -> str:
    """Return a role as people see it. A node is a candidate from its pre-vote on; only JSON tells the two apart."""
    return Role.CANDIDATE.value if role == Role.PRE_CANDIDATE else str(role or "-")
