"""The protocol core of one node: messages and time go in, a `Ready` comes out.

The core has no threads, sockets or callbacks. Its caller must follow three rules:

- Pass the current time with every call, and call `tick` first after a pause.
- Carry out each `Ready` in the order of its fields.
- Report what has happened: `written` when a write is durable, `applied` when entries are applied, `stored` and
  `snapshot_taken` for snapshots, and `unreachable` when a socket refuses a message.
"""

from collections.abc import Iterable
from random import Random

from zraft.raft.candidate import Candidate, PreCandidate
from zraft.raft.follower import Follower
from zraft.raft.leader import Leader
from zraft.raft.log import Log, Writes
from zraft.raft.membership import Change, Memberships, NotYet
from zraft.raft.messages import (
    REMOVED,
    AppendEntries,
    AppendEntriesResponse,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    InstallSnapshotResponse,
    Message,
    PreVote,
    PreVoteResponse,
    RequestVote,
    RequestVoteResponse,
)
from zraft.raft.policy import Policy
from zraft.raft.ready import Ready, RoleChange, Write
from zraft.raft.snapshots import Snapshots
from zraft.raft.state import EndedLeader, Settings, State
from zraft.raft.transfer_reason import UNSTATED, Why
from zraft.raft.types import (
    Ballot,
    Cause,
    Endpoints,
    Entry,
    EntryId,
    EntryKind,
    HardState,
    Index,
    Membership,
    NodeId,
    Recovered,
    Role,
    Snapshot,
    Term,
)


class Voter(State):
    """Answers requests for votes, in any role (paper §5.2, §5.4.1, thesis §9.6)."""

    def hears_leader(self) -> bool:
        """Return whether this node leads, or has heard its leader within the shortest election timeout (thesis §4.2.3).

        A leader that is known to have ended does not count, however recently it was heard.
        """
        if isinstance(self.role, Leader):
            return True
        if self.gone.term == self.term:
            return False
        heard_at = self.role.heard_at if isinstance(self.role, Follower) else float("-inf")
        return self.now < heard_at + self.settings.election_timeout_lower_ms

    def leader_ended(self, gone: EndedLeader, wait_ms: float | None, now: float) -> None:
        """Record that the leader of `gone.term` has ended; with `wait_ms`, stand for election after that time.

        Then no node has to wait for that leader: neither for an election timeout nor because of leader stickiness. If
        the report were wrong, the only harm would be an unnecessary election.
        """
        self.now = now
        if gone.term != self.term or isinstance(self.role, Leader):
            return
        self.gone = gone
        if isinstance(self.role, Follower) and wait_ms is not None:
            self.role.leader_ended(wait_ms)

    @property
    def is_removed(self) -> bool:
        """Whether this node was removed from the cluster, according to its own log or to a leader."""
        if isinstance(self.role, PreCandidate) and self.role.is_removed:
            return True
        return self._has_removed(self.id)

    def _has_removed(self, node: NodeId) -> bool:
        current = self.memberships.current
        if node in current.voters or not current.members or node in current.members:
            return False
        return self.memberships.changed_at <= self.log.commit_index

    def answer_pre_vote(self, source: NodeId, message: PreVote) -> None:
        """Answer whether the vote would be granted; changes neither term nor timer (thesis §9.6)."""
        reason = self.may_vote_for(message.last, message.registered_as)
        if message.term <= self.term:
            reason = "its term is over"
        elif self.hears_leader():
            reason = "the leader is alive"
        if isinstance(self.role, Leader) and self._has_removed(source):
            reason = REMOVED  # It was disconnected when it was removed, and does not know it yet.
        if reason:
            self.note("vote_refused", candidate=source, term=message.term, reason=reason, pre=True)
        term = self.term if reason else message.term
        self.send(source, PreVoteResponse(term, not reason, reason, self.settings.disk_id))

    def answer_vote(self, source: NodeId, message: RequestVote) -> None:
        """Grant the term's only vote to the first candidate whose log is up-to-date (paper §5.2, §5.4.1)."""
        reason = self.may_vote_for(message.last, message.registered_as)
        if self.voted_for not in (None, source):
            reason = f"voted for {self.voted_for}"
        if reason:
            self.note("vote_refused", candidate=source, term=message.term, reason=reason)
        else:
            self.voted_for = source
            self.note("vote_granted", candidate=source, term=message.term)
            if isinstance(self.role, Follower):
                self.role.granted_vote()
            else:
                self.become_follower(self.term, None, "election")  # A pre-candidate yields to a candidate.
        self.promise(source, RequestVoteResponse(self.term, not reason, reason, self.settings.disk_id))


class Raft(Voter):
    """One node of a Raft cluster, without any I/O.

    `recovered` is what was found on disk, and `bootstrap` the membership with which the cluster began. `random` is
    seeded for this node. `now` is in milliseconds of a clock that never jumps.
    """

    def __init__(
        self,
        settings: Settings,
        recovered: Recovered,
        bootstrap: Membership,
        random: Random,
        now: float,
    ) -> None:
        base = recovered.base
        memberships = Memberships(recovered.membership or bootstrap, base.index)
        memberships.appended(recovered.entries)
        log = Log(recovered.entries, base, recovered.base_time_ms)
        super().__init__(
            settings, recovered.hard_state, log, memberships, snapshots=Snapshots(recovered.snapshots), random=random
        )
        self.now = self.started_at = now
        self._writes = Writes(recovered.hard_state)
        """The writes in progress."""
        if log.last < recovered.acknowledged:
            self.acknowledged = recovered.acknowledged
        if recovered.snapshots:
            self._begin_from(recovered.snapshots[-1])
        if log.term_at(recovered.committed.index) == recovered.committed.term:
            self.commit(recovered.committed.index)  # A commit is final, so it needs no leader to repeat it.
        self._handed_to_apply = self.log.last_applied
        """Last index that `Ready.committed` has contained."""
        self._reason = "startup"
        """Why the role or term changed last."""
        self._reported_role: tuple[Role, Term, NodeId | None] | None = None
        """Role, term and leader as of the last `Ready`."""
        self.role = Follower(self, None)
        self.last_contact_at = now
        """When it last heard the leader that it knew before, or as that leader a quorum. Only for the history."""

    def _begin_from(self, snapshot: Snapshot) -> None:
        """Continue after `snapshot`, from which the state machines have been restored."""
        if self.log.last_index >= snapshot.last.index and self.log.term_at(snapshot.last.index) == snapshot.last.term:
            self.log.commit(snapshot.last.index)
            self.log.last_applied = snapshot.last.index
        else:
            # The node stopped after it had received the snapshot and before it restarted its log.
            self.install(snapshot)
            self.pending_install = None
            self._writes.begins_after = snapshot

    # -- events --------------------------------------------------------------------------------------------------------

    def tick(self, now: float) -> None:
        """Do what is due at `now`; call this at `deadline`, and before other calls after a pause."""
        self.now = now
        self.role.tick()

    def step(self, source: NodeId, message: Message, now: float) -> None:
        """Handle one message from `source`.

        The term of the message is checked here for all roles (paper §5.1, and figure 2, "all servers").
        """
        self.now = now
        if self.comes_from_lost_data(source, message):
            return
        if message.term > self.term:
            if not self.take_term(source, message):
                return
        elif message.term < self.term:
            self.answer_outdated(source, message)
            return
        match message:
            case PreVote():
                self.answer_pre_vote(source, message)
            case RequestVote():
                self.answer_vote(source, message)
            case _:
                self.role.step(source, message)

    def comes_from_lost_data(self, source: NodeId, message: Message) -> bool:
        """Return whether the message comes from another data directory than the registered one; it is then ignored."""
        disk_id = getattr(message, "disk_id", None)
        if disk_id is None or not self.memberships.has_lost_data(source, disk_id):
            return False
        if isinstance(self.role, Leader):
            self.role.reconfiguration.data_lost(source)
        return True

    def take_term(self, source: NodeId, message: Message) -> bool:
        """Take the newer term of a message; return False if the message needs no further handling."""
        match message:
            case PreVote():
                return True  # No node has taken that term yet; the answer changes nothing (thesis §9.6).
            case PreVoteResponse(granted=True):
                if isinstance(self.role, PreCandidate) and message.term == self.term + 1:
                    self.role.step(source, message)
                return False
            case RequestVote() if self.hears_leader() and not message.transfer:
                # Leader stickiness (thesis §4.2.3): a node that hears its leader neither votes nor takes the term.
                self.note("vote_refused", candidate=source, term=message.term, reason="the leader is alive")
                return False
        led = source if isinstance(message, AppendEntries | Heartbeat | InstallSnapshot) else None
        self.become_follower(message.term, led, "higher_term")
        return True

    def answer_outdated(self, source: NodeId, message: Message) -> None:
        """Answer a message of an older term with the current term (paper §5.1); outdated answers are dropped.

        These refusals promise only their own term, which may not be on disk yet. So all of them wait for writes in
        progress, except the answer to a pre-vote.
        """
        if not isinstance(message, PreVote | RequestVote | Heartbeat | AppendEntries | InstallSnapshot):
            return
        self.note("outdated_term", source=source, term=message.term, current=self.term)
        disk_id = self.settings.disk_id
        match message:
            case PreVote():
                self.send(source, PreVoteResponse(self.term, False, "its term is over", disk_id))
            case RequestVote():
                self.promise(source, RequestVoteResponse(self.term, False, "its term is over", disk_id))
            case Heartbeat():
                self.promise(source, HeartbeatResponse(self.term, 0, disk_id))
            case InstallSnapshot():
                self.promise(source, InstallSnapshotResponse(self.term, message.snapshot.last, 0, disk_id))
            case AppendEntries():
                refusal = AppendEntriesResponse(
                    term=self.term, success=False, match_index=message.prev.index, hint=self.log.last, disk_id=disk_id
                )
                self.promise(source, refusal)

    def written(self, id: int, now: float) -> None:
        """Record that write `id` is durable; call this once for each write, in order."""
        self.now = now
        hard_state = self._writes.reported(id, self.log)
        self.write_ms = now - self.writing_since
        self.writing_since = self._writes.since
        role = self.role
        if hard_state is not None:
            self.durable = hard_state
            if role.leader is None and not self.is_storing_vote:
                self.begin_round()
        if isinstance(role, Leader):
            role.disk.written()
            role.maybe_commit()
        elif isinstance(role, Candidate) and hard_state == HardState(self.term, self.id):
            role.own_vote_durable()

    def rolled_back(self, promised: EntryId) -> None:
        """Keep the promise of an acknowledged entry that the log lacks, also after a restart; see `lacks_entries`."""
        if promised > max(self.acknowledged, self.log.last):
            self.note("rolled_back", index=promised.index, last=self.log.last_index)
            self.acknowledged = self._writes.lost = promised

    def applied(self, index: Index) -> None:
        """Record that the state machine has applied everything up to `index`."""
        assert self.log.last_applied <= index <= self._handed_to_apply, f"applied {index}, never handed out"
        self.log.last_applied = index

    def snapshot_taken(self, snapshot: Snapshot) -> None:
        """Record that a snapshot of the state at `snapshot.last` is on disk; compact the log (paper §7)."""
        assert snapshot.last.index <= self.log.last_applied, f"a snapshot of what is not applied: {snapshot.last}"
        compacts_to = self.snapshots.taken(snapshot)
        if compacts_to is not None and compacts_to.last.index > self.log.base.index:
            self.log.compact(compacts_to.last)
            self.memberships.compacted(compacts_to.last.index)
            self._writes.begins_after = compacts_to

    def stored(self, snapshot: Snapshot, offset: int, now: float) -> None:
        """Record that `offset` bytes of a received snapshot are on disk.

        If `offset` is its size, the snapshot is complete, verified and durable. If it is 0, the transfer must restart.
        """
        self.now = now
        if self.snapshots.stored(snapshot, offset) and isinstance(self.role, Follower):
            self.role.stored(snapshot, offset)

    def unreachable(self, peer: NodeId) -> None:
        """Record that a socket refused a message to `peer`, or that the snapshot for it has been deleted."""
        if isinstance(self.role, Leader):
            self.role.unreachable(peer)

    # -- requests of the caller ----------------------------------------------------------------------------------------

    def propose(self, kind: EntryKind, data: bytes, now: float) -> EntryId | None:
        """Append an entry as leader and return its id, or None if it is refused.

        A node refuses if it is not the leader, is transferring leadership, or has too much uncommitted data. The entry
        is committed when `Ready.committed` contains an entry with this id. After it is applied, the client may be
        answered. If an entry of another term appears at its index, it is lost. If a snapshot covers its index, this
        node can't tell which.
        """
        self.now = now
        role = self.role
        if not isinstance(role, Leader) or role.transfer.current is not None:
            return None
        if self.log.uncommitted_bytes + len(data) > self.settings.uncommitted_bytes_max:
            return None
        return role.append(kind, data)

    def read_index(self, context: int, now: float, *, follower: bool = False) -> bool:
        """Accept a linearizable read with a unique `context`; return False if this node can't serve it.

        A leader can serve it. With `follower`, a follower that knows its leader can too (thesis §6.4). A read is
        dropped when the term or leader changes.
        """
        self.now = now
        role = self.role
        if isinstance(role, Leader) or (follower and isinstance(role, Follower) and role.leader is not None):
            role.read(context)
            return True
        return False

    def change_membership(self, change: Change, now: float) -> EntryId:
        """Begin a membership change as leader; return the entry that puts it into effect (paper §6).

        Raises
        ------
        Refused
            The text says why; also if this node is not the leader, or is transferring leadership.
        """
        role = self._changing_leader(now)
        return role.reconfiguration.change(change, role.first_own_index)

    def move(self, node: NodeId, to: Endpoints, old: Iterable[Endpoints], now: float, *, is_ordered: bool) -> None:
        """Begin to move a member as leader; see `moves`. Raises like `change_membership`."""
        role = self._changing_leader(now)
        role.reconfiguration.move(node, to, old, role.first_own_index, is_ordered=is_ordered)

    def _changing_leader(self, now: float) -> Leader:
        self.now = now
        role = self.role
        if not isinstance(role, Leader) or role.transfer.current is not None:
            raise NotYet("this node is not the leader, or is transferring leadership")
        return role

    def transfer(
        self, target: NodeId | None, now: float, why: Why = UNSTATED, *, is_leaving: bool = False
    ) -> NodeId | None:
        """Begin to transfer leadership to `target`, or to the best successor; return it, or None if impossible.

        Only a leader that `is_leaving` anyway transfers leadership to a node of lower rank.
        Any other leader only plans the transfer while `Policy.must_finish` holds.
        `why` is passed on to the successor, for logs and the history.
        `Ready.role_change` reports the success. After an election timeout the attempt ends, and proposals are accepted
        again.
        """
        self.now = now
        if not isinstance(self.role, Leader):
            return None
        return self.role.transfer.request(target, why, is_leaving=is_leaving)

    def set_policy(self, policy: Policy) -> None:
        """Take the caller's new decisions. A new rank changes the running election timeout."""
        before = self.standing
        self.policy = policy
        self.standing = policy.applied_to(self.id, policy.standing)
        is_barred = policy.abstains or (policy.is_founded and not self.log.last_index)
        if is_barred and not isinstance(self.role, Follower):
            self.become_follower(self.term, None, "startup")
        elif self.standing.rank is not before.rank and not isinstance(self.role, Leader):
            self.role.timeout_ms = self.draw_election_timeout()

    def forget_log(self, now: float) -> None:
        """Drop a log of which nothing is committed, since other nodes have founded the cluster without it."""
        self.now = now
        self.become_follower(self.term, None, "startup")
        self.truncate(1)

    def step_down(self, reason: str, now: float) -> None:
        """Stop leading, for a reason outside the protocol; becoming a follower is always safe."""
        self.now = now
        if isinstance(self.role, Leader):
            self.become_follower(self.term, None, reason)

    def begin_next_term(self, now: float) -> None:
        """Give up this term as its leader, and stand for the next one at once, as the target of a transfer does."""
        self.now = now
        if not isinstance(self.role, Leader):
            return
        if self.id in self.memberships.current.voters and self.role.transfer.successor is None:
            self.become_candidate(Cause.TRANSFER, now)
        else:
            self.become_follower(self.term, None, "transfer")

    def election_order(self) -> list[NodeId]:
        """Return the nodes that should stand for election if this leader ends, in this order.

        The list is empty if this node does not lead.
        """
        return self.role.transfer.heirs() if isinstance(self.role, Leader) else []

    # -- output --------------------------------------------------------------------------------------------------------

    def ready(self) -> Ready | None:
        """Return what the caller must do now, or None; nothing is returned twice."""
        self.role.flush()
        write = self._next_write()
        committed = self._next_committed()
        change = self._role_change()
        if not (
            self.sends or write or self.pieces or committed or self.reads or self.lost_reads or self.notes or change
        ):
            return None
        ready = Ready(
            sends=self.sends,
            write=write,
            pieces=self.pieces,
            install=self.pending_install,
            committed=committed,
            reads=self.reads,
            lost_reads=self.lost_reads,
            notes=self.notes,
            role_change=change,
        )
        self.sends = []
        self.pieces = []
        self.pending_install = None
        self.reads = []
        self.lost_reads = []
        self.notes = []
        return ready

    def _next_write(self) -> Write | None:
        if self.pending_install is not None:
            self._writes.begins_after = self.pending_install
            self._handed_to_apply = self.log.last_applied
        if not self.responses and self._writes.has_all(self.term, self.voted_for, self.log):
            return None
        responses = self.responses
        self.responses = []
        write = self._writes.next(HardState(self.term, self.voted_for), self.log, responses, self.now)
        self.writing_since = self._writes.since
        if write is None:
            self.sends.extend(responses)  # Everything that they promise is already durable.
        return write

    def _next_committed(self) -> list[Entry]:
        log = self.log
        if self._handed_to_apply == log.commit_index:
            return []
        entries = log.slice(self._handed_to_apply + 1, log.commit_index, self.settings.apply_bytes_max)
        self._handed_to_apply = entries[-1].index
        return entries

    def _role_change(self) -> RoleChange | None:
        shown = (self.role.name, self.term, self.role.leader)
        if shown == self._reported_role:
            return None
        has_same_term_and_leader = self._reported_role is not None and self._reported_role[1:] == shown[1:]
        is_by_membership = has_same_term_and_leader and {Role.FOLLOWER, Role.LEARNER} == {
            shown[0],
            self._reported_role[0] if self._reported_role else None,
        }
        self._reported_role = shown
        role, term, leader = shown
        return RoleChange(
            role=role, term=term, leader=leader, reason="membership" if is_by_membership else self._reason
        )

    @property
    def deadline(self) -> float:
        """When to call `tick` if nothing else happens before."""
        return self.role.deadline

    @property
    def role_name(self) -> Role:
        """The role of this node."""
        return self.role.name

    @property
    def commit_index(self) -> Index:
        """The last entry that this node knows to be committed."""
        return self.log.commit_index

    @property
    def leader(self) -> NodeId | None:
        """The leader of the current term, as far as this node knows."""
        return self.role.leader

    @property
    def confirmed_leader(self) -> NodeId | None:
        """The leader of the current term, once it is known to be no interim leader; see `Policy.is_interim`."""
        is_confirmed = not self.policy.is_interim if isinstance(self.role, Leader) else self.confirmed_term == self.term
        return self.role.leader if is_confirmed else None

    @property
    def confirmed_at(self) -> float:
        """When this leader sent the newest heartbeat round that a quorum has answered; -inf if it does not lead."""
        return self.role.rounds.confirmed_sent_at if isinstance(self.role, Leader) else float("-inf")

    @property
    def leader_hint(self) -> NodeId | None:
        """The node that a client should ask instead: the leader, or the node that is likely to be elected next."""
        if isinstance(self.role, Leader):
            return self.role.transfer.successor
        candidate = self.voted_for if isinstance(self.role, Follower) else None
        return self.leader or (candidate if candidate != self.id else None)

    @property
    def is_established(self) -> bool:
        """Whether this node leads and has applied an entry of its own term.

        Then it knows all entries that were ever committed (paper §8).
        """
        return isinstance(self.role, Leader) and self.log.last_applied >= self.role.first_own_index

    # -- changes of role -----------------------------------------------------------------------------------------------

    def become_follower(self, term: Term, leader: NodeId | None, reason: str) -> None:
        """Follow `leader`, or wait for a leader, in `term`."""
        assert term >= self.term, f"term went back: {self.term} -> {term}"
        assert leader != self.id, "a node cannot follow itself"
        self._keep_last_contact()
        self._forget_reads()
        if term > self.term:
            outcome = "higher_term"
        else:
            outcome = "another_leads" if leader else "refused"
        self._end_candidacy(outcome)
        if term > self.term:
            self.note("term_update", term=term, before=self.term)
            self._raise_term(term)
            self.voted_for = None  # A vote belongs to its term, not to a role: it is cleared only here.
        self._reason = reason
        self.role = Follower(self, leader)

    def become_pre_candidate(self, cause: Cause) -> None:
        """Ask whether this node would win an election (thesis §9.6)."""
        self._keep_last_contact()
        self._forget_reads()
        self._end_candidacy("timeout")  # A split vote (paper §5.2).
        self._reason = "election"
        role = PreCandidate(self, cause)
        self.role = role
        role.ask()

    def become_candidate(self, cause: Cause, began: float) -> None:
        """Stand for election in the next term (paper §5.2): take it, vote for this node, and ask the others."""
        self._keep_last_contact()
        self._forget_reads()
        self._raise_term(self.term + 1)
        self.voted_for = self.id
        self._reason = "transfer" if cause is Cause.TRANSFER else "election"
        role = Candidate(self, cause, began)
        self.role = role
        role.ask()

    def become_leader(self, ballot: Ballot, disk_ids: dict[NodeId, str]) -> None:
        """Lead the current term: append its no-op, and replicate (paper §5.2, §8)."""
        assert self.voted_for == self.id, "elected without our own vote"
        assert self.durable.term == self.term, "elected in a term that is not durable"
        self.found_leader(self.id)
        self.role = Leader(self, ballot, disk_ids)

    def _keep_last_contact(self) -> None:
        if isinstance(self.role, Leader):
            self.last_contact_at = self.confirmed_at
        elif isinstance(self.role, Follower) and self.role.leader is not None:
            self.last_contact_at = self.role.heard_at

    def _forget_reads(self) -> None:
        if isinstance(self.role, Follower):
            self.lost_reads += self.role.reads.drop()

    def _end_candidacy(self, outcome: str) -> None:
        if isinstance(self.role, Candidate):
            self.role.lost(outcome)

    def _raise_term(self, term: Term) -> None:
        self.term = term
        self.rounds += 1
        self.responses.clear()  # Promises of the old term that are not part of a write yet are void.
