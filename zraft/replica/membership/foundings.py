"""Keeps nodes that have lost their data from founding the cluster again, and two foundings apart. No I/O.

Nodes with empty logs *found* a cluster when they elect its first leader. They cannot tell by themselves that it was
founded before, so a majority of them would replace its data. Two rules prevent that:

1. An empty node that learns of the cluster neither stands, nor votes for an empty log (`Policy.is_founded`). Nodes that
   have data tell it so, and it waits a while for their answers (`Settings.founding_wait_ms`). If it was registered with
   another data directory, it records that on disk.
2. If no node with data could answer, there are two foundings. Their terms and indexes look alike, so a node takes no
   message of a leader or candidate before it knows that both are *related*. A leader registers whoever answers, so the
   check comes before any answer.

Two nodes are related if the sender has registered the receiver's data directory. Or the sender has registered so many
of the receiver's voters that every quorum has one of them. That one has had committed entries, and so has founded
nothing since. No verdict is stored: a node without a quorum of its own founding just never gets a leader. But it
records the data directories of the other founding. A recovery makes those former members, which then stay out.

A node that was registered while it was empty may help to found another cluster, and is then registered in both. It has
kept its term, so the two logs begin in different terms. Such logs are not related, which shows until one is compacted.
So it also gives no vote to a voter that its own founding has not registered, unless they share enough other voters.
"""

from collections.abc import Callable, Collection, Iterable
from math import inf
from typing import NamedTuple

from msgspec.structs import replace

from zraft.raft.core import Raft
from zraft.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    PreVote,
    PreVoteResponse,
    RequestVote,
    TimeoutNow,
)
from zraft.raft.quorum import majority
from zraft.raft.types import Entry, EntryKind, Membership, NodeId, Term
from zraft.replica.membership.generations import LASTING_TIMEOUTS, Generations
from zraft.replica.reminders import Reminders
from zraft.wire import split_brain
from zraft.wire.comparison import Inquiry
from zraft.wire.generations import MemberHost, Presence, newest_hosts

FOUNDING_TIMEOUTS = 3
"""For how many election timeouts a majority of a new cluster waits for the other voters."""
FOUNDED = "the cluster exists already"
LOST_DATA = "it is registered with another data directory"
"""The two codes in `PreVoteResponse.reason` for an empty node. Peers compare these bytes, so never reword them."""
_FROM_LEADER = (AppendEntries, InstallSnapshot, TimeoutNow)
_FROM_FOLLOWER = (HeartbeatResponse, AppendEntriesResponse)
_BEFORE_FIRST_COMMIT = (EntryKind.MEMBERSHIP, EntryKind.NOOP, EntryKind.SESSION, EntryKind.TICK)
"""The entries that a leader may append while it has committed nothing."""


def shows_commit(entries: Iterable[Entry]) -> bool:
    """Return whether a log has an entry that no leader appends before its first commit."""
    return any(entry.kind not in _BEFORE_FIRST_COMMIT for entry in entries)


def is_in_every_quorum(disk_ids: Collection[str], membership: Membership) -> bool:
    """Return whether each quorum of a membership has a voter with one of these data directories."""
    shared = sum(membership.disk_ids.get(voter) in disk_ids for voter in membership.voters)
    return shared > len(membership.voters) - majority(len(membership.voters))


class _OtherLeader(NamedTuple):
    """The leader of another founding, and when it was last heard."""

    node: NodeId = ""
    heard_at: float = -inf


class Foundings:
    """Judges each message of this node's generation, before the core gets it."""

    def __init__(
        self,
        raft: Raft,
        generations: Generations,
        send: Callable[[NodeId, PreVoteResponse], object],
        log: Callable[[str, str], None],
    ) -> None:
        self._raft = raft
        self._generations = generations
        self._send = send
        self._reminders = Reminders(lambda warning: log("ERROR", warning))
        self._admitted_at = -inf
        """When a heartbeat was last admitted."""
        self._other_leader = _OtherLeader()
        self._announced_leader = _OtherLeader()
        """Such a leader in another generation. Its messages never get here, so it may have the name of a peer."""
        if generations.mark.has_lost_data:
            raft.set_policy(replace(raft.policy, is_founded=True))

    def admits(self, source: NodeId, message: object, now: float) -> bool:
        """Return whether this node may take this message."""
        if type(message) in _FROM_FOLLOWER:
            return True
        raft = self._raft
        if isinstance(message, _FROM_LEADER):
            # These go only to registered nodes, but an old data directory may have been put back at this start.
            may_follow = self._admitted_at > -inf or raft.leader is not None or not raft.log.last_index
            return may_follow and source != self._other_leader.node
        if isinstance(message, Heartbeat):
            is_admitted = self._admits_leader(source, message, now)
            if is_admitted:
                self._admitted_at = now
                if source == self._other_leader.node:
                    self._other_leader = _OtherLeader()
            return is_admitted
        if isinstance(message, Inquiry):  # A comparison with another founding would outvote this node's data.
            return source == raft.leader and source != self._recent_node(self._other_leader, now)
        if isinstance(message, (PreVote, RequestVote)):
            is_admitted = self._admits_candidate(source, message, now)
            if not is_admitted and self._has_data:
                self._record_rivals(source, message.disk_ids or ())
            return is_admitted
        reason = message.reason if isinstance(message, PreVoteResponse) else ""
        if tells_of_cluster := reason in (FOUNDED, LOST_DATA):
            self._learn_of_cluster(now, has_lost_data=reason == LOST_DATA)
        return not tells_of_cluster

    def _admits_leader(self, source: NodeId, message: Heartbeat, now: float) -> bool:
        """Return whether to follow a leader."""
        raft = self._raft
        if not self._began_otherwise(message.first_term):
            if message.promised_by == raft.settings.disk_id:
                return True
            if not raft.log.last_index:
                if message.promised_by:
                    self._learn_of_cluster(now, has_lost_data=True)
                return True
            if message.disk_ids is None:  # They follow once this node has been silent.
                return not message.promised_by
            if self._is_related(message.disk_ids):
                return True
        if not (self._has_data or raft.hears_leader()):
            raft.forget_log(now)
            return True
        self._other_leader = _OtherLeader(source, now)
        self._record_rivals(source, message.disk_ids or ())
        self._reminders.log(self.warnings(now), now)
        return False

    def _admits_candidate(self, source: NodeId, message: PreVote | RequestVote, now: float) -> bool:
        raft = self._raft
        if not message.last.index:
            if isinstance(message, PreVote) and source in raft.peers and self._has_data:
                reason = LOST_DATA if raft.memberships.has_lost_data(source, message.disk_id) else FOUNDED
                self._send(source, PreVoteResponse(0, False, reason, raft.settings.disk_id))
            return True
        if self._began_otherwise(message.first_term):
            return False
        if message.registered_as == raft.settings.disk_id and not self._may_be_survivor(source):
            return True
        if not raft.log.last_index:
            if message.registered_as and not message.is_founding:
                self._learn_of_cluster(now, has_lost_data=True)
            return True
        return message.disk_ids is None or self._is_related(message.disk_ids)

    def heard(self, source: NodeId, presence: Presence, now: float) -> None:
        """Notice another founding that serves in another generation, if either of the two has the other as a member."""
        generations = self._generations
        side = presence.side
        is_member = source in self._raft.peers or not presence.asks  # A stranger answers only its own members.
        if not (side.leader and is_member and self._has_data) or side.generation == generations.mark.generation:
            return
        if not generations.mark.stays_out_for and not side.is_related(generations.disk_ids()):
            self._announced_leader = _OtherLeader(side.leader, now)
            self._record_rivals(side.leader, side.disk_ids)
            self._reminders.log(self.warnings(now), now)

    def _record_rivals(self, source: NodeId, disk_ids: Iterable[str]) -> None:
        """Store the data directories of another founding, each once, under the name of the node that told of them."""
        mark = self._generations.mark
        known = {host.disk_id for host in mark.rival_hosts}
        hosts = [MemberHost(source, None, each) for each in disk_ids if each not in known]
        self._generations.store(replace(mark, rival_hosts=newest_hosts((*mark.rival_hosts, *hosts))))

    def _may_be_survivor(self, node: NodeId) -> bool:
        """Return whether a voter has never answered this node's founding, and so may have the data of another."""
        own = self._raft.memberships.current
        return node in own.voters and node not in own.disk_ids and self._has_data

    def _learn_of_cluster(self, now: float, *, has_lost_data: bool) -> None:
        """Keep this node from founding a cluster, if it is empty."""
        raft = self._raft
        if raft.log.last_index:
            return
        if not raft.policy.is_founded:
            raft.set_policy(replace(raft.policy, is_founded=True))
        if has_lost_data and not self._generations.mark.has_lost_data:
            self._generations.store(replace(self._generations.mark, has_lost_data=True))
            self._reminders.log([split_brain.about_lost_data()], now)

    def _began_otherwise(self, first_term: Term) -> bool:
        """Return whether the sender's first entry is known to differ from the one that is committed here."""
        own = self._raft.log.first_term
        return own != 0 and first_term not in (0, own) and self._has_data

    def _is_related(self, disk_ids: tuple[str, ...]) -> bool:
        """Return whether the sender of these registered data directories is of this node's founding."""
        own = self._raft.memberships.current
        if self._has_data:
            return is_in_every_quorum(disk_ids, own)
        # Rival first leaders may share only one voter. Its vote shows that their entries differ in the term.
        return any(own.disk_ids.get(voter) in disk_ids for voter in own.voters)

    @property
    def _has_data(self) -> bool:
        """Whether this node's log shows that an entry was committed."""
        log = self._raft.log
        return bool(log.commit_index) or shows_commit(map(log.entry, range(1, log.last_index + 1)))

    def other_leader(self, now: float) -> NodeId:
        """Return the leader of another founding that was heard lately; empty if there is none."""
        return self._recent_node(self._other_leader, now) or self._recent_node(self._announced_leader, now)

    def _recent_node(self, leader: _OtherLeader, now: float) -> NodeId:
        return leader.node if self._is_recent(leader.heard_at, now) else ""

    def _has_own_leader(self, now: float) -> bool:
        """Return whether this node's founding has a leader. A node that cannot stand never forgets a silent one."""
        leader = self._raft.leader
        return leader == self._raft.id or (leader is not None and self._is_recent(self._admitted_at, now))

    def _is_recent(self, heard_at: float, now: float) -> bool:
        return now < heard_at + LASTING_TIMEOUTS * self._raft.settings.election_timeout_upper_ms

    def stays_out(self, now: float) -> str:
        """Return why this node follows no leader although there is one, with the fix; empty if that is not so."""
        other = self.other_leader(now)
        if not other or self._has_own_leader(now):
            return ""
        return split_brain.about_other_founding(self._raft.id, other)

    def warnings(self, now: float) -> list[str]:
        """Return what the operator must know about another founding, or about this node's lost data."""
        raft = self._raft
        if raft.policy.is_founded and not raft.log.last_index and raft.leader is None:
            return [split_brain.about_lost_data()]
        if (other := self.other_leader(now)) and self._has_own_leader(now):
            return [split_brain.about_second_cluster(other)]
        return [*filter(None, [self.stays_out(now)])]
