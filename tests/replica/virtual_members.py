"""The members of a virtual cluster, as its nodes list them."""

import msgspec

from tests.replica.virtual_cluster import VirtualCluster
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
