"""Asks the other members before a recovery: the logs of one host cannot tell whether the cluster goes on elsewhere."""

import time
from collections.abc import Iterator, Sequence

from zraft.client.transport.sides import side_of
from zraft.client.transport.status import TIMEOUT_S, ask, elected, read_status
from zraft.config import Config
from zraft.config.secret import keyring_of
from zraft.errors import InvalidRequest, KeyRefused
from zraft.raft.types import NodeId
from zraft.wire.generations import MemberHost
from zraft.wire.requests import Status, StatusRequest

AGAIN_S = 0.1
PATIENCE_TIMEOUTS = 2
"""For how many election timeouts a node may still name a leader that has just lost its quorum."""


def refuse_if_served(config: Config, hosts: Sequence[MemberHost]) -> list[str]:
    """Raise `InvalidRequest` if a related side serves at these hosts; return warnings about nodes that run there."""
    until = time.monotonic() + PATIENCE_TIMEOUTS * config.election.timeout_upper_ms / 1_000
    unplaced = sorted({host.node for host in hosts} - {host.node for host in hosts if host.endpoints is not None})
    while True:
        warnings = [f"{node} was not asked whether it serves, since this host lacks its address" for node in unplaced]
        statuses = list(_related(config, hosts, warnings))
        leader = next(filter(None, (side_of(each).leader for each in statuses)), None)
        if leader is None:
            running = dict.fromkeys(each.node for each in statuses if not each.stays_out and each.last_index)
            return warnings + [
                f"{node} still runs; stop it, or it may lead old members that return" for node in running
            ]
        if elected({each.node: each for each in statuses}, len(hosts)) or time.monotonic() >= until:
            raise InvalidRequest(
                f"the quorum is not lost: {leader} leads; start this node, and see zraft status. To go on with the data"
                f" here instead, first save a backup of {leader}, and stop all nodes of its side"
            )
        time.sleep(AGAIN_S)  # Nothing tells another host when a node has given up its leader.


def _related(config: Config, hosts: Sequence[MemberHost], warnings: list[str]) -> Iterator[Status]:
    """Yield the status of each node that answers and is no stranger. A node up to version 0.11 counts as related."""
    disk_ids = {host.disk_id for host in hosts if host.disk_id}
    left = {(host.node, host.endpoints.client) for host in hosts if host.endpoints is not None}
    while left:
        asked: dict[NodeId, str] = dict(sorted(left))  # A name may have had several addresses.
        left -= {*asked.items()}
        try:
            replies = ask(config.cluster_id, asked, StatusRequest, TIMEOUT_S, keyring=keyring_of(config))
        except KeyRefused:
            warnings.append(
                f"a node with another secret runs at an address of {', '.join(asked)}; if this cluster has got a new"
                " secret, it may still serve there"
            )
            continue
        for status in (read_status(reply.result) for reply in replies.values() if reply is not None):
            if status is not None and (status.side is None or not disk_ids or status.side.is_related(disk_ids)):
                yield status
