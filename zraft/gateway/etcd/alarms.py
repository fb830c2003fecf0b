"""etcd's alarms. zraft stores none: each lasts as long as its cause."""

from grpc import StatusCode as Code

from zraft.gateway.etcd import messages_pb2 as pb
from zraft.gateway.etcd.failures import Failure
from zraft.gateway.etcd.member import Member
from zraft.wire.requests import Status

FULL_FROM = 0.99
"""The share of the quota from which the store counts as full, though this gateway has seen no write refused."""


class Alarms:
    """The alarms that one gateway reports."""

    def __init__(self, member: Member) -> None:
        self._member = member
        self._refused_at: tuple[int, int] | None = None
        """Size and quota of the store when it has last refused a write of this gateway."""

    def note_refusal(self, status: Status) -> None:
        """Report NOSPACE until the store shrinks, its quota changes, or the alarm is disarmed."""
        self._refused_at = status.store_bytes or 0, status.store_bytes_max or 0

    def of(self, status: Status) -> list[pb.AlarmMember]:
        """Return the alarms of the cluster, as far as the status of one node tells."""
        size, quota = status.store_bytes or 0, status.store_bytes_max or 0
        if self._refused_at is not None and (size < self._refused_at[0] or quota != self._refused_at[1]):
            self._refused_at = None
        alarms = [(node, pb.CORRUPT) for difference in status.differences or () for node in difference.nodes]
        if self._refused_at is not None or (quota and size >= FULL_FROM * quota):
            alarms.append((status.node, pb.NOSPACE))
        return [pb.AlarmMember(memberID=self._member.id_of(node), alarm=kind) for node, kind in dict.fromkeys(alarms)]

    def disarm(self, status: Status, alarm: pb.AlarmMember) -> list[pb.AlarmMember]:
        """End an alarm, and return it if there was one; raise a `Failure` while its cause lasts."""
        if alarm not in self.of(status):
            return []
        if alarm.alarm == pb.CORRUPT:
            raise Failure(Code.FAILED_PRECONDITION, "zraft: the node still differs; zraft verify names the cure")
        self._refused_at = None
        if alarm in self.of(status):
            reason = "the store is still full; delete keys, or raise limits.store_bytes_max on all nodes"
            raise Failure(Code.FAILED_PRECONDITION, f"zraft: {reason}")
        return [alarm]
