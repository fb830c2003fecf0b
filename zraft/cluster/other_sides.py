"""Asks the other members before a recovery or restore: one host cannot tell whether the cluster goes on elsewhere.

Each recovery begins a new generation of the cluster, and the nodes of one generation are a *side*. A side is *related*
if it shares a data directory, by its disk id, with the members that this host knows. It *serves* if it has a leader.

A node *stays out* if it takes no part, because a recovery has superseded its data.
"""

import time
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from zraft.client.transport.status import TIMEOUT_S, ask, elected, read_status
from zraft.config import Config
from zraft.config.members import read_members, with_recorded_id
from zraft.config.secret import keyring_of
from zraft.errors import ConfigError, InvalidRequest, KeyRefused
from zraft.raft.types import NodeId
from zraft.wire.generations import MemberHost
from zraft.wire.requests import Status, StatusRequest
from zraft.wire.sides import side_of

AGAIN_S = 0.1
"""The time between two rounds of questions."""
PATIENCE_TIMEOUTS = 2
"""For how many election timeouts a node may still name a leader that has just lost its quorum."""


class _Answers(NamedTuple):
    leader: NodeId | None
    """The leader of a related side that serves."""
    running: list[NodeId]
    """The nodes that answer, and could elect one."""
    warnings: list[str]


def refuse_if_served(config: Config, hosts: Sequence[MemberHost]) -> list[str]:
    """Raise `InvalidRequest` if a related side serves at these hosts; return warnings about nodes that run there."""
    leader, running, warnings = _ask_until_settled(config, hosts)
    if leader is not None:
        raise InvalidRequest(
            f"the quorum is not lost: {leader} leads; start this node, and see zraft status. To go on with the data"
            f" here instead, first save a backup of {leader}, and stop all nodes of its side"
        )
    return warnings + _still_running(running)


def refuse_restore_if_served(config: Config) -> list[str]:
    """Do as `refuse_if_served`, before a restore into a member's directory. Failing to ask is only a warning."""
    if config.membership.file is None:
        return []
    node = config.nodes[0].id
    try:
        recorded = with_recorded_id(config)
        members = read_members(recorded)
        hosts = [MemberHost(name, endpoints, "") for name, endpoints in members.items()]
        leader, running, warnings = _ask_until_settled(recorded, hosts)
    except FileNotFoundError:  # This node has never been a member.
        return []
    except (OSError, ValueError, ConfigError) as error:
        return [f"the members in {config.membership.file} were not asked whether they still serve: {error}"]
    if leader == node and [*members] == [node]:  # This node is the whole cluster, so there can be no second one.
        return []
    if leader is None:
        if silent := " ".join(sorted(members.keys() - {node, *running})):
            warnings.append(f"no answer from {silent}; if they return with their data, the job may run twice")
        return warnings + _still_running(running)
    undo = ""
    if recorded.cluster_id != config.cluster_id:
        undo = f'set cluster.id back to "{recorded.cluster.id}" in {config.path}; '
    raise InvalidRequest(
        f"the members still serve, and {leader} leads, so nothing was restored: that would make a second cluster, with"
        f" a second copy of the job. To repair {node} and keep all writes: stop it, if it runs; {undo}move"
        f" {config.data_directory(node)} aside, if it is there; start it (zraft cluster up --detach); and run zraft"
        f" member replace {node}. To roll the whole cluster back, and lose all writes since the backup, first stop all"
        " members: see zraft help backup"
    )


def _still_running(nodes: Sequence[NodeId]) -> list[str]:
    return [f"{node} still runs; stop it, or it may lead old members that return" for node in nodes]


def _ask_until_settled(config: Config, hosts: Sequence[MemberHost]) -> _Answers:
    """Wait for a leader without a quorum to step down, and for a majority without a leader to elect one."""
    until = time.monotonic() + PATIENCE_TIMEOUTS * config.election.timeout_upper_ms / 1_000
    without_address = sorted(
        {host.node for host in hosts} - {host.node for host in hosts if host.endpoints is not None}
    )
    while True:
        warnings = [
            f"{node} was not asked whether it serves, since this host lacks its address" for node in without_address
        ]
        statuses = list(_related(config, hosts, warnings))
        leader = next(filter(None, (side_of(each).leader for each in statuses)), None)
        # A node without a log cannot help to elect a leader.
        running = [*dict.fromkeys(each.node for each in statuses if not each.stays_out and each.last_index)]
        if leader is None:  # Settled if no majority runs that could still elect one.
            is_settled = 2 * len(running) <= len(hosts)
        else:  # Settled if a majority follows it.
            is_settled = elected({each.node: each for each in statuses}, len(hosts)) is not None
        if is_settled or time.monotonic() >= until:
            return _Answers(leader, running, warnings)
        time.sleep(AGAIN_S)  # Nothing tells another host when a node has given up its leader.


def _related(config: Config, hosts: Sequence[MemberHost], warnings: list[str]) -> Iterator[Status]:
    """Yield the status of each node of a related side that answers; raise `InvalidRequest` if a stranger leads."""
    # The directories of another founding are recorded without an address.
    disk_ids = {host.disk_id for host in hosts if host.disk_id and host.endpoints is not None}
    unasked = {(host.node, host.endpoints.client) for host in hosts if host.endpoints is not None}
    while unasked:
        asked: dict[NodeId, str] = dict(sorted(unasked))  # A name may have had several addresses.
        unasked -= {*asked.items()}
        try:
            replies = ask(config.cluster_id, asked, StatusRequest, TIMEOUT_S, keyring=keyring_of(config))
        except KeyRefused:
            warnings.append(
                f"a node with another secret runs at an address of {', '.join(asked)}; if this cluster has got a new"
                " secret, it may still serve there"
            )
            continue
        for status in (read_status(reply.result) for reply in replies.values() if reply is not None):
            if status is None:
                continue
            if not disk_ids or side_of(status).is_related(disk_ids):
                yield status
            elif leader := side_of(status).leader:
                raise InvalidRequest(
                    f"{leader} leads another cluster with this id, as after nodes have lost their data. To keep the"
                    f" data here, first save a backup of {leader}, and stop its side; see zraft help backup"
                )
