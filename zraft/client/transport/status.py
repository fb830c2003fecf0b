"""Asks nodes for their status, and finds the leader and newly joined nodes in the answers.

`ask_nodes` sends any other request to many nodes at once, in the same way.

A *generation* is one life of the cluster, and a restore begins a new one. If statuses of several generations arrive,
`main_side` keeps those of the one that counts. A `Misdirected` answer comes from another node than the one asked.
"""

import functools
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import NamedTuple

import msgspec

from zraft.client.transport.kept_channels import channels_for
from zraft.client.transport.own_nodes import use_own_nodes
from zraft.config import Config, Node
from zraft.config.secret import keyring_of
from zraft.errors import InvalidRequest, ProtocolError
from zraft.keys import Keyring
from zraft.raft.types import Endpoints, NodeId, Role
from zraft.releases import FULL_STOP, is_old_release
from zraft.system.clock import monotonic
from zraft.text import one_line, size_text
from zraft.wire import names, requests, split_brain
from zraft.wire.addressing import Misdirected, OtherCluster
from zraft.wire.comparison import Difference
from zraft.wire.decoding import convert
from zraft.wire.handshakes import RENEW_S
from zraft.wire.link import FIRST_ANSWER_MAX_S, check_cluster, check_keys, may_be_refused
from zraft.wire.requests import STORE_WARNED_FROM, MachineView, Status, StatusRequest
from zraft.wire.sides import leading, main_side, rival_sides
from zraft.wire.voters import voters_of
from zraft.wire.waiting import readable
lazy from zraft.discovery.finding import relocated
lazy from zraft.discovery.members import node_of

TIMEOUT_S = 0.5
"""How long to wait for a status. ``zraft status`` then asks the silent nodes again."""
_Answer = requests.Reply | ProtocolError | None


def ask_statuses(
    config: Config, nodes: Iterable[NodeId], log: int = 0, *, settings: bool = False, timeout_s: float = TIMEOUT_S
) -> dict[NodeId, Status | None]:
    """Return the status of each node, with its newest `log` log entries; None for a node that does not answer."""
    return _statuses(_ask_for_statuses(config, nodes, log, timeout_s, settings=settings))


def _ask_for_statuses(
    config: Config, nodes: Iterable[NodeId], log: int, timeout_s: float, *, is_all: bool = False, settings: bool = False
) -> dict[NodeId, _Answer]:
    use_own_nodes(config)
    endpoints = {name: config.node(name).client for name in nodes}
    return _answers(
        config.cluster_id,
        endpoints,
        functools.partial(StatusRequest, log=log, settings=settings),
        timeout_s,
        keyring=keyring_of(config),
        is_all=is_all,
    )


def _statuses(answers: Mapping[NodeId, _Answer]) -> dict[NodeId, Status | None]:
    return {
        name: read_status(each.result) if isinstance(each, requests.Reply) else None for name, each in answers.items()
    }


def ask_all(
    config: Config, log: int = 0, *, settings: bool = False, timeout_s: float = TIMEOUT_S
) -> tuple[Config, dict[NodeId, Status | None]]:
    """Ask all nodes for their status, including nodes that joined later and are missing in the configuration.

    A node that has answered at the address of another one is asked again there.

    Returns
    -------
    tuple
        The configuration with these nodes added and these addresses exchanged, and what `ask_statuses` returns.

    Raises
    ------
    ClusterReplaced
        Another cluster answers in place of this one.
    """
    config = refreshed(config)
    first = _ask_for_statuses(
        config, [node.id for node in config.nodes], log, timeout_s, is_all=True, settings=settings
    )
    answers = _statuses(first)
    # For each node that has answered in place of another one: the node at whose address it has answered.
    met = {each.reached: name for name, each in first.items() if isinstance(each, Misdirected)}
    if moved := {node: other for node, other in met.items() if node in answers and answers[node] is None}:
        config = _exchanged(config, moved)
        answers |= ask_statuses(config, moved, log, settings=settings, timeout_s=timeout_s)
    whole = grown(config, answers.values())
    new = [node.id for node in whole.nodes if node not in config.nodes]
    if new:
        answers |= ask_statuses(whole, new, log, settings=settings, timeout_s=timeout_s)
    if sides := rival_sides(answers):
        split_brain.note(split_brain.warning(sides))
    return whole, answers


def refreshed(config: Config) -> Config:
    """Return the configuration with the current members if it uses DNS discovery; raises like `finding.relocated`."""
    if config.discovery.dns is None:
        return config
    return relocated(config)


def _exchanged(config: Config, moved: Mapping[NodeId, NodeId]) -> Config:
    """Return the configuration in which each node of `moved` has the addresses of the node that it maps to.

    The displaced nodes get the addresses that become free.
    """
    vacated = iter([node for node in moved if node not in moved.values()])
    # For each node, the node whose configured addresses it gets.
    places = {**{node: next(vacated) for node in moved.values() if node not in moved}, **moved}
    nodes = []
    for node in config.nodes:
        there = config.node(places.get(node.id, node.id))
        nodes.append(msgspec.structs.replace(node, client=there.client, events=there.events))
    return msgspec.structs.replace(config, nodes=tuple(nodes))


def read_status(result: object) -> Status | None:
    """Decode the result of a `StatusRequest`; return None if the node runs another version."""
    try:
        return convert(result, Status)
    except msgspec.ValidationError:
        return None


def about_old_leader(statuses: Iterable[Status | None]) -> str:
    """Return what to do if the leader's release is too old for this version's commands; else an empty text."""
    for status in statuses:
        if status is not None and status.role == Role.LEADER and is_old_release(status.version):
            version = one_line(status.version)
            return f"the leader {status.node} runs zraft {version}, too old for this command; {FULL_STOP}"
    return ""


def refuse_old_leader(statuses: Iterable[Status | None]) -> None:
    """Raise `InvalidRequest` if the leader's release is too old. It may misread a request, or not answer at all."""
    if why := about_old_leader(statuses):
        raise InvalidRequest(why)


class Elected(NamedTuple):
    """A leader that can commit, and its followers."""

    leader: NodeId
    term: int
    agreeing: tuple[NodeId, ...]
    """The nodes that name this leader in this term, including the leader itself."""


def elected(statuses: Mapping[NodeId, Status], total: int) -> Elected | None:
    """Return the leader of the newest term, if it has committed an entry and a majority of the voters follows it.

    If the leader reports no members, the majority is one of `total` nodes.
    """
    leader = leading(statuses)
    if leader is None:
        return None
    agreeing = tuple(
        name
        for name, status in statuses.items()
        if status.term == leader.term and leader.node in (status.leader, status.node)
    )
    knows_members = bool(leader.members or leader.voters)
    is_followed = voters_of(statuses).has_majority(agreeing) if knows_members else 2 * len(agreeing) > total
    if leader.commit_index == 0 or not is_followed:
        return None
    return Elected(leader.node, leader.term, agreeing)


def differences(statuses: Iterable[Status | None]) -> list[Difference]:
    """Return the divergences between replicas that members report, each once, oldest first.

    Reports of removed nodes are ignored, since such nodes do no harm.
    """
    known = [status for status in statuses if status is not None]
    found = {
        each for status in known if status.differences and not is_removed(status, known) for each in status.differences
    }
    return sorted(found, key=lambda each: (each.at, each.text))


# -- nodes that joined after the configuration was written -------------------------------------------------------------


def grown(config: Config, statuses: Iterable[Status | None]) -> Config:
    """Return the configuration updated from the statuses: with new members, and the endpoints of moved members."""
    best = _most_advanced(statuses)
    if best is None:
        return config
    nodes = [followed(node, best.members, best.former) for node in config.nodes]
    nodes += newcomers(config, best.members, [node.id for node in nodes])
    return config if tuple(nodes) == config.nodes else msgspec.structs.replace(config, nodes=tuple(nodes))


def followed(node: Node, members: Mapping[NodeId, Endpoints], former: Mapping[NodeId, Iterable[Endpoints]]) -> Node:
    """Return a node's configuration entry with its current endpoints, if it has moved from the configured ones.

    `members` has each member's present endpoints, and `former` those that it has left.
    """
    if node.id not in members or all(each.client != node.client for each in former.get(node.id, ())):
        return node
    at = members[node.id]
    return msgspec.structs.replace(node, peer=at.peer, client=at.client, events=at.events, listen=None)


def newest(statuses: Iterable[Status | None]) -> list[Mapping[NodeId, Endpoints]]:
    """Return the members that the most advanced node reports, in a list of one; an empty list if no node does."""
    best = _most_advanced(statuses)
    return [] if best is None else [best.members]


def _most_advanced(statuses: Iterable[Status | None]) -> Status | None:
    """Return the status with the highest term and applied index, among those that report members."""
    reporting = [status for status in main_side(statuses) if status.members]
    return max(reporting, key=lambda status: (status.term, status.last_applied), default=None)


def is_removed(status: Status, others: Iterable[Status | None]) -> bool:
    """Return whether a node was removed from the cluster.

    A node that waits to be added is no member either, but its log is empty. Other generations do not count.
    """
    known = [other for other in others if other is not None and other.generation == status.generation]
    members = newest([other for other in known if other.role == Role.LEADER] or known)
    return bool(members) and status.last_index > 0 and status.node not in members[0]


def newcomers(config: Config, members: Mapping[NodeId, Endpoints], known: Collection[NodeId]) -> list[Node]:
    """Return the members that are not in `known`, as entries of `config`."""
    if config.discovery.dns is not None:
        return [node_of(config, name) for name in members if name not in known]
    return [Node(name, at.peer, at.client, at.events, join=True) for name, at in members.items() if name not in known]


# -- one request to many nodes -----------------------------------------------------------------------------------------


def ask_nodes(
    config: Config,
    request: Callable[[int], requests.Request],
    *,
    nodes: Iterable[NodeId] | None = None,
    timeout_s: float = 0.8,
) -> dict[NodeId, requests.Reply | None]:
    """Send the same request to many nodes at once; return when all have answered or the time is up.

    `request` builds the request from its id, as the class ``requests.StatusRequest`` does. `nodes` defaults to all
    nodes of `config`; an unknown name raises KeyError. `timeout_s` applies to a silent node. A distant node that is
    still answering gets up to 2.5 s more, and the first lookup of host names up to 6 s before.

    The replies are in the order of `nodes`. A reply is None if the node did not answer in time, or if another node
    answered at its address.
    """
    use_own_nodes(config)
    asked = [node.id for node in config.nodes] if nodes is None else list(nodes)
    return ask(
        config.cluster_id,
        {name: config.node(name).client for name in asked},
        request,
        timeout_s,
        keyring=keyring_of(config),
    )


def ask(
    cluster_id: int,
    endpoints: Mapping[NodeId, str],
    request: Callable[[int], requests.Request],
    timeout_s: float,
    *,
    keyring: Keyring | None = None,
    is_all: bool = False,
) -> dict[NodeId, requests.Reply | None]:
    """Send one request to many client endpoints at once, like `ask_nodes`. An empty node name means any node.

    If these are all nodes (`is_all`), and another cluster answers in their place, raise `ClusterReplaced`.
    """
    answers = _answers(cluster_id, endpoints, request, timeout_s, keyring=keyring, is_all=is_all)
    return {name: each if isinstance(each, requests.Reply) else None for name, each in answers.items()}


def other_node_at(cluster_id: int, node: NodeId, endpoint: str, keyring: Keyring | None = None) -> NodeId | None:
    """Return the node that answers at a client endpoint in place of `node`; None if `node` does, or none."""
    answer = _answers(cluster_id, {node: endpoint}, requests.Hello, TIMEOUT_S, keyring=keyring)[node]
    return answer.reached if isinstance(answer, Misdirected) else None


def _answers(
    cluster_id: int,
    endpoints: Mapping[NodeId, str],
    request: Callable[[int], requests.Request],
    timeout_s: float,
    *,
    keyring: Keyring | None = None,
    is_all: bool = False,
) -> dict[NodeId, _Answer]:
    """Send a request to all `endpoints`, and collect the answers; wait past the timeout for active connections."""
    names.wait_for_most(endpoints.values())
    began = monotonic()
    answers: dict[NodeId, _Answer] = dict.fromkeys(endpoints)
    with channels_for(cluster_id, keyring) as opened:
        channels = {}
        deadlines = {}
        for name, endpoint in endpoints.items():
            channels[name], patience_s = opened.to(name, endpoint)
            deadlines[name] = began + max(timeout_s, patience_s)
        ids = {name: channel.send(request(0)) for name, channel in channels.items()}
        waiting = dict(channels)
        while waiting and (now := monotonic()) < began + timeout_s + FIRST_ANSWER_MAX_S:
            deadline = max(map(deadlines.__getitem__, waiting))
            # After the deadline, go on only while a connection still shows activity, or a refusal of the key may
            # follow.
            left_s = deadline - now if now < deadline else max(each.until_silent_s() for each in waiting.values())
            if not left_s and not may_be_refused(channels.values()):
                break
            readable([channel.socket for channel in waiting.values()], min(left_s or RENEW_S, RENEW_S))
            check_keys(channels.values())
            for name, channel in list(waiting.items()):
                channel.renew()
                reply = next((reply for reply in channel.replies() if reply.id == ids[name]), None)
                if reply is not None:
                    requests.check_allowed(reply)
                    opened.answered(name, endpoints[name])
                if reply is not None or isinstance(channel.mistake, Misdirected | OtherCluster):
                    answers[name] = reply or channel.mistake
                    del waiting[name]
        if is_all:
            check_cluster(channels.values(), waits=True)
    return answers


class StoreUse(NamedTuple):
    """How full the store is, as one node says."""

    used_bytes: int
    bytes_max: int | None

    @classmethod
    def of(cls, statuses: Iterable[Status | None]) -> StoreUse | None:
        """Return the store's usage according to the node with the highest applied index; None if none reports it."""
        known = [each for each in main_side(statuses) if each.store_bytes is not None]
        best = max(known, key=lambda status: status.last_applied, default=None)
        return None if best is None else cls(best.store_bytes or 0, best.store_bytes_max)

    @property
    def is_nearly_full(self) -> bool:
        """Whether the store has reached the share of its quota at which nodes warn."""
        return bool(self.bytes_max and self.used_bytes >= STORE_WARNED_FROM * self.bytes_max)

    @property
    def figure(self) -> str:
        """The size and the quota, for people."""
        if not self.bytes_max:
            return f"{size_text(self.used_bytes)}, no quota yet"
        percent = 100 * self.used_bytes // self.bytes_max
        return f"{size_text(self.used_bytes)} of {size_text(self.bytes_max)} ({percent} %)"

    @property
    def advice(self) -> str:
        """What to do about a nearly full store; otherwise empty."""
        return "delete keys, or raise limits.store_bytes_max" if self.is_nearly_full else ""

    def __str__(self) -> str:
        return f"{self.figure}; {self.advice}" if self.advice else self.figure


def machine_texts(statuses: Iterable[Status | None]) -> list[str]:
    """Return name and version of each of the users' state machines, on the node that has applied most."""
    best = max(main_side(statuses), key=lambda status: status.last_applied, default=None)
    return [_machine_text(name, each) for name, each in best.machines.items()] if best else []


def _machine_text(name: str, machine: MachineView) -> str:
    waits = " (not enabled)" if machine.in_force is None else f" (enabled: {machine.in_force})"
    remark = "" if machine.in_force == machine.version else waits
    return one_line(f"{name} version {machine.version}{remark}")
