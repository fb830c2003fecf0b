"""Fault injection: `zraft cluster partition`, `isolate` and `heal`, and the faults of the live page and the monitor.

A link is *cut* by telling the nodes at its ends to drop each other's messages. Every command replaces all earlier cuts.

A *side* is a group of nodes whose links to each other stay intact. A *role* is ``leader`` or ``follower``, given in
place of a name.
"""

from collections.abc import Container, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from zraft import config as configuration
from zraft.admin.observe.roles import resolve_role, resolve_roles
from zraft.client.transport.status import ask_all, ask_nodes
from zraft.cluster.launch import patience_s
from zraft.cluster.stop_request import stop_grace_s
from zraft.config import Config
from zraft.errors import InvalidRequest, Unavailable
from zraft.raft.types import NodeId
from zraft.supervisor.control import ControlClient
from zraft.wire.requests import LinkFaults, Outcome, Reply
from zraft.wire.voter_count import groups_of

Links = Mapping[NodeId, tuple[frozenset[NodeId], frozenset[NodeId]]]
"""For each node: the nodes to which it drops all messages, and those from which it does."""
Rows = Mapping[NodeId, Mapping[str, Any]]
"""For each node its row of `zraft cluster status --json`."""
ANSWER_S = 2.0
_STATUS_S = 5.0
_UNDO = "undo with: zraft cluster heal"


class UnansweredError(Unavailable):
    """Some running nodes did not answer; the others have changed their links."""

    def __init__(self, nodes: Sequence[NodeId]) -> None:
        self.nodes = nodes
        self.doubt = f"{', '.join(nodes)} did not answer and may have other links than the rest"
        super().__init__(f"{self.doubt}; see zraft cluster status, and try again when all nodes answer")


def targets(settings: Config, *, is_supervised: bool) -> list[NodeId]:
    """Return the nodes for which the live page and the monitor offer faults: those of the supervisor on this host."""
    return [node.id for node in settings.nodes] if is_supervised and settings.cluster.faults != "disabled" else []


def load(path: str) -> Config:
    """Return the configuration as it is now; raise `InvalidRequest` if it does not allow faults."""
    settings = configuration.load(path or None)
    if settings.discovery.dns is not None:
        raise InvalidRequest("faults need a cluster of zraft cluster up")
    if settings.cluster.faults == "disabled":
        raise InvalidRequest(f"{path}: cluster.faults: disabled")
    return settings


def rows_of(settings: Config) -> Rows:
    """Return what the supervisor says of the process of each node."""
    with ControlClient.of(settings) as control:
        return {row["node"]: row for row in control.ask("status", timeout_s=_STATUS_S).result["nodes"]}


def carry_out(settings: Config, verb: str, node: str) -> str:
    """Run ``zraft cluster VERB NODE`` for the live page or the monitor; return the line about it.

    ``isolate`` and ``reconnect`` change only the links of this node, so that several nodes can be isolated. A node that
    is reconnected joins the largest group.
    """
    if verb not in ("isolate", "reconnect"):
        grace_s = stop_grace_s(rows_of(settings).values()) if verb in ("stop", "restart") else 0
        with ControlClient.of(settings) as control:
            return control.ask(verb, node, timeout_s=patience_s(settings) + grace_s).message
    node = resolve_role(settings, node)
    try:
        return _move(settings, verb, node)
    except UnansweredError as error:
        # One end is enough to cut a link, but both must restore it.
        if node in error.nodes and (verb == "reconnect" or len(error.nodes) > 1):
            raise
        return f"{node} is {'isolated' if verb == 'isolate' else 'reconnected'}; {error.doubt}"


def _move(settings: Config, verb: str, node: NodeId) -> str:
    """Isolate or reconnect a node, and keep the other sides; return the line about it."""
    _, answers = ask_all(settings)
    sides = groups_of({name: frozenset(each.cut_off_from if each else ()) for name, each in answers.items()})
    # The present groups without this node, the largest first.
    others = sorted(filter(None, ([name for name in side if name != node] for side in sides)), key=len, reverse=True)
    if verb == "reconnect" and len(others) <= 1:
        return heal(settings, rows_of(settings))
    # The node gets a side of its own, or joins the largest one.
    sides = [[node], *others] if verb == "isolate" else [[node, *others[0]], *others[1:]]
    return partition(settings, rows_of(settings), [",".join(side) for side in sides], one_way=False)


def partition(settings: Config, rows: Rows, groups: Sequence[str], *, one_way: bool) -> str:
    """Cut the links between groups of nodes, each given as ``n1,n2`` or by roles; return a line about it."""
    nodes = _all_nodes(settings)
    sides = [[name.strip() for name in group.split(",") if name.strip()] for group in groups]
    # Resolve all roles in one call, and then deal the names out to their groups again.
    resolved = iter(resolve_roles(settings, [name for side in sides for name in side]))
    sides = [[next(resolved) for _ in side] for side in sides]
    note = _apply(settings, rows, links_between(nodes, sides, one_way=one_way))
    if len(sides) == 1:
        sides.append([node for node in nodes if node not in sides[0]])
    if one_way:
        others = ", ".join(node for side in sides[1:] for node in side)
        return f"dropping messages from {', '.join(sides[0])} to {others}; {_UNDO}{note}"
    return f"partitioned: {' | '.join(', '.join(side) for side in sides)}; {_UNDO}{note}"


def isolate(settings: Config, rows: Rows, node: str) -> str:
    """Cut all links of one node, which may be given by its role; return a line about it."""
    node = resolve_role(settings, node)
    note = _apply(settings, rows, links_between(_all_nodes(settings), [[node]]))
    return f"isolated {node}; all other links are intact; {_UNDO}{note}"


def heal(settings: Config, rows: Rows) -> str:
    """Restore all links; return a line about it."""
    return "all links restored" + _apply(
        settings, rows, {node.id: (frozenset(), frozenset()) for node in settings.nodes}
    )


def _all_nodes(settings: Config) -> list[NodeId]:
    """Return all nodes of the cluster, also those on other hosts that the configuration need not name."""
    return [node.id for node in ask_all(settings)[0].nodes]


def _apply(settings: Config, rows: Rows, links: Links) -> str:
    """Send the links to the nodes of this configuration; return a note about nodes that are not running.

    One end of a link can cut both directions, so nodes on other hosts are not asked. Links between two of those stay
    intact.
    """
    links = {node.id: links[node.id] for node in settings.nodes}
    not_running = [node for node in links if node not in rows or rows[node]["state"] not in ("running", "paused")]
    silent = cut_links(settings, links, not_running)
    return f" ({', '.join(silent)} not running)" if silent else ""


def links_between(nodes: Sequence[NodeId], groups: Sequence[Sequence[NodeId]], *, one_way: bool = False) -> Links:
    """Return the links to cut so that no message passes between the groups.

    Nodes in no group keep all their links. A single group is separated from all other nodes. With `one_way`, only the
    messages from the first group to the others are dropped.

    Raises
    ------
    InvalidRequest
        A node is unknown or in two groups, or a group is empty.
    """
    named = [node for group in groups for node in group]
    unknown = [node for node in named if node not in nodes]
    if unknown:
        raise InvalidRequest(f"{unknown[0]}: no such node; there are {', '.join(nodes)}")
    repeated = [node for node in nodes if named.count(node) > 1]
    if repeated:
        raise InvalidRequest(f"{repeated[0]}: in two groups; name each node once")
    sides = [frozenset(group) for group in groups]
    if len(sides) == 1:
        sides.append(frozenset(nodes) - sides[0])
    if not all(sides):
        raise InvalidRequest("a group has no nodes; give two groups, such as: n1,n2 n3,n4,n5")
    drops_to: dict[NodeId, frozenset[NodeId]] = dict.fromkeys(nodes, frozenset())
    for number, side in enumerate(sides):
        others = frozenset[NodeId]().union(*(other for other in sides if other is not side))
        for node in side:
            drops_to[node] = others if number == 0 or not one_way else frozenset()
    return {node: (drops_to[node], frozenset(other for other in nodes if node in drops_to[other])) for node in nodes}


def cut_links(config: Config, links: Links, not_running: Container[NodeId] = ()) -> list[NodeId]:
    """Tell all nodes to cut exactly `links`; return those of `not_running` that did not answer.

    Nodes in `not_running` have no process. They need not answer, and start with all links intact.

    Raises
    ------
    InvalidRequest
        Fault injection is not enabled.
    UnansweredError
        A running node did not answer.
    """

    def send(node: NodeId) -> Reply | None:
        # The node drops its messages to `lost_to`, and those from `deaf_to`.
        lost_to, deaf_to = (tuple(sorted(nodes)) for nodes in links[node])
        request = partial(LinkFaults, lost_to=lost_to, deaf_to=deaf_to)
        return ask_nodes(config, request, nodes=[node], timeout_s=ANSWER_S)[node]

    with ThreadPoolExecutor(len(links)) as pool:  # In parallel, so that a silent node does not delay the others.
        replies = dict(zip(links, pool.map(send, links), strict=True))
    for node, reply in replies.items():
        if reply is not None and reply.outcome == Outcome.INVALID:
            raise InvalidRequest(f"{node}: {reply.message}")
    silent = [node for node, reply in replies.items() if reply is None]
    hung = [node for node in silent if node not in not_running]
    if hung:
        raise UnansweredError(hung)
    return silent
