"""The members of a virtual cluster, as its nodes list them."""

from typing import Any

import msgspec

from tests.replica.virtual_cluster import VirtualCluster, VirtualNode
from zraft.raft.messages import HeartbeatResponse
from zraft.raft.types import Endpoints
from zraft.wire.requests import (
    Member,
    Members,
    MembersRequest,
    Outcome,
    Reply,
)


def at(name: str) -> Endpoints:
    return Endpoints(*(f"ipc:///run/{name}.{role}" for role in ("peer", "client", "events")))


def members_in(reply: Reply) -> Members:
    assert reply.outcome == Outcome.DONE, reply
    return msgspec.convert(reply.result, Members)


def found(members: Members, node: str) -> Member:
    return next(each for each in members.members if each.node == node)


def listed(cluster: VirtualCluster) -> Members:
    return members_in(cluster.call(cluster.led(), MembersRequest(0)))


def pretend_older(node: VirtualNode, level: int = 0) -> None:
    """Let a node say that it knows no higher level, until it starts again."""
    encode_message = node.codec.encode

    def encode_older(message: Any, batch: bytes | None = None) -> list[bytes]:
        if isinstance(message, HeartbeatResponse):
            message = msgspec.structs.replace(message, feature_level=level)
        return encode_message(message, batch)

    node.codec.encode = encode_older  # type: ignore[method-assign]
