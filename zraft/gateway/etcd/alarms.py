"""etcd's alarms. zraft stores none: each lasts as long as its cause.

NOSPACE means that the store has reached its quota, and CORRUPT that a node's state has diverged from the others.
"""

from collections.abc import Collection

from zraft.gateway.etcd import messages_pb2 as pb
from zraft.gateway.etcd.failures import Code, Failure
from zraft.gateway.etcd.member import Member
from zraft.wire.requests import Status

_FIXES = {
    pb.NOSPACE: "the store is still full; delete keys, or raise limits.store_bytes_max on all nodes",
    pb.CORRUPT: "the node has diverged from the others; zraft verify names the fix",
}


def alarms_in(member: Member, statuses: Collection[Status]) -> list[pb.AlarmMember]:
    """Return the alarms that these statuses show. All share one store, so each member reports NOSPACE as its own."""
    differing = {node for each in statuses for difference in each.differences or () for node in difference.nodes}
    alarms = [pb.AlarmMember(memberID=member.id_of(node), alarm=pb.CORRUPT) for node in sorted(differing)]
    most_advanced = max(statuses, key=lambda each: each.last_applied)
    if most_advanced.store_is_full:
        alarms.append(pb.AlarmMember(memberID=member.id_of(member.node), alarm=pb.NOSPACE))
    return alarms


async def all_alarms(member: Member) -> list[pb.AlarmMember]:
    """Return the alarms of the cluster; raise `Unavailable` if the member's own node does not answer."""
    own = await member.status()
    others = await member.backend.statuses(is_fresh=True)
    return alarms_in(member, [own, *filter(None, others.values())])


async def check_disarmed(member: Member, request: pb.AlarmRequest) -> None:
    """Raise a `Failure` if the cause of an alarm lasts."""
    for each in await all_alarms(member):
        if each.alarm == request.alarm and (each.alarm == pb.NOSPACE or each.memberID == request.memberID):
            raise Failure(Code.FAILED_PRECONDITION, f"zraft: {_FIXES[each.alarm]}")
