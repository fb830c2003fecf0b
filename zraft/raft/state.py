"""The state that all roles share (paper figure 2), and the operations on it that all roles use.

`core.Raft` adds the changes from role to role. The roles themselves see only this class.
"""

from abc import ABC, abstractmethod
from math import inf
from random import Random
from typing import NamedTuple, Protocol

import msgspec

from zraft.raft.log import Log
from zraft.raft.membership import Memberships
from zraft.raft.messages import InstallSnapshot, Message
from zraft.raft.policy import Policy, Rank, Standing, can_stand_in
from zraft.raft.ready import Note, ReadReady
from zraft.raft.snapshots import Snapshots
from zraft.raft.types import (
    Ballot,
    Cause,
    Endpoints,
    Entry,
    EntryId,
    HardState,
    Index,
    Membership,
    NodeId,
    Role,
    Schemas,
    Snapshot,
    Term,
)

RELUCTANCE_TIMEOUTS = 4
"""How many additional election timeouts a node that should not lead waits before it stands for election."""
ROUND_DOUBLINGS_MAX = 4
"""How often lost rounds double the time for an election."""


class Settings(msgspec.Struct, frozen=True):
    """The settings of one node; constant while it runs."""

    id: NodeId
    """This node's name."""
    disk_id: str
    """The id of its data directory."""
    election_timeout_lower_ms: int = 500
    election_timeout_upper_ms: int = 1_000
    """The bounds of the random election timeout (paper §5.2). A node sets them from its configuration."""
    heartbeat_interval_ms: int = 100
    append_bytes_max: int = 256 << 10
    """Maximum data in one `AppendEntries`; a single larger entry is sent alone."""
    apply_bytes_max: int = 256 << 10
    """Maximum data of committed entries in one `Ready`, so that many entries at once do not delay a heartbeat."""
    inflight_max: int = 64
    """Maximum number of `AppendEntries` in flight to one follower."""
    uncommitted_bytes_max: int = 64 << 20
    """A leader refuses proposals beyond this amount of uncommitted data, for example after it has lost its quorum."""
    priority: int = 1
    """Priority for leadership: the up-to-date node with the highest one should lead. A node of priority 0 votes but
    does not lead, unless it alone holds entries that may be committed. Then it leads until another node has caught
    up."""
    disk_stall_ms: int = 1_000
    """A leader whose disk needs longer than this for a write leaves, if the others are faster; see `disk_stall`."""
    version: str = ""
    python: str = ""
    """The versions of zraft and Python that this node tells its leader."""
    wall_ms_at_zero: int = 0
    """Wall-clock time at `now` = 0, in milliseconds since 1970; only for information."""
    first_sooner: int = 1
    """How many times shorter the election timeout is in a new cluster.

    It never had a leader, so there is none whose messages may be late.
    """
    founding_wait_ms: int = 0
    """How long a majority with empty logs waits for the other voters, which may know that the cluster is not new."""
    endpoints: Endpoints | None = None
    """Where this process is, by its configuration. None where addresses are only hints."""
    is_joined_host: bool = False
    """Its configuration lists no other node, so the others know its address only from the log."""
    failback_after_ms: float | None = None
    """How long a node of higher priority must be fit and connected before it leads; None for the default.

    Infinite for no failback.
    """


class EndedLeader(NamedTuple):
    """A leader whose process has ended, so it will never send another message in its term."""

    term: Term
    """The term that it led; 0 if no leader is known to have ended."""
    notice: bytes
    """Proof of this, opaque to the protocol; requests for votes carry it to the other nodes."""


class RoleState(Protocol):
    """The interface of a role; each role holds its own data."""

    leader: NodeId | None
    """The leader of this term, as far as this role knows."""
    timer_from: float
    """When its timer was last reset."""
    timeout_ms: float
    """The timeout of that timer."""

    @property
    def name(self) -> Role:
        """The role, as status and monitor show it."""

    @property
    def deadline(self) -> float:
        """When to call `tick` next, in milliseconds of the node's clock."""

    def step(self, source: NodeId, message: Message) -> None:
        """Handle a message of the current term."""

    def tick(self) -> None:
        """Do what is due at the current time."""

    def flush(self) -> None:
        """Send what has accumulated; called once per `Ready`."""


class State(ABC):
    """One node's protocol state.

    Invariants: `term` never decreases. `voted_for` changes at most once within a term, from None. A message that
    promises something is sent only after the promise is durable (`promise`). Any other message is sent at once, in a
    term that is durable (`send`).
    """

    confirmed_term: Term = 0
    """The term of the newest heartbeat that this node has received; 0 if its sender was an interim leader."""
    is_leader_unproven = False
    """What the newest heartbeat that this node has received says; see `Policy.is_unproven`."""
    setbacks: dict[NodeId, int] | None = None
    """How often each preferred node has failed lately, by the leader's count; see `failback`."""
    previous_leader: NodeId | None = None
    _newest_leader: NodeId | None = None
    """The last two leaders that this node has known."""
    write_ms = 0.0
    """How long the newest durable write has taken."""
    rounds = 0
    """How many terms this node has begun since it last knew a leader."""
    started_at = 0.0
    """When this process started."""
    could_found_since = inf
    """When a majority first offered its votes for this node's empty log; see `Settings.founding_wait_ms`."""

    def __init__(
        self,
        settings: Settings,
        hard_state: HardState,
        log: Log,
        memberships: Memberships,
        *,
        snapshots: Snapshots,
        random: Random,
    ) -> None:
        self.settings = settings
        self.id = settings.id
        self.term: Term = hard_state.term
        """The latest term seen (paper figure 2, currentTerm)."""
        self.voted_for: NodeId | None = hard_state.voted_for
        """The node that got this node's vote in `term`; cleared only when the term rises."""
        self.log = log
        self.memberships = memberships
        self.snapshots = snapshots
        self.random = random
        self.now = 0.0
        """Time of the current event, in milliseconds; the caller passes it with each event."""
        self.durable = hard_state
        """The newest term and vote known to be on disk."""
        self.acknowledged = EntryId(0, 0)
        """An entry that this node may have acknowledged and that its disk has lost; (0, 0) if nothing is lost."""
        self.writing_since: float = inf
        """When the oldest unreported write was created; infinity if there is none."""
        self.standing = Standing(Rank.FIT if settings.priority else Rank.NEVER, settings.priority)
        """This node's standing under `policy`."""
        self.policy = Policy(self.standing)
        """The newest decisions of the caller; see `Raft.set_policy`."""
        self.heard_time_ms = 0
        """The cluster time of the newest heartbeat, received or sent."""
        self.gone = EndedLeader(0, b"")
        """The newest leader that is known to have ended."""
        self.failed_transfers: dict[NodeId, int] = {}
        """Number of failed transfers to each node of higher priority; reset when that node leads."""
        self.role: RoleState
        self.sends: list[tuple[NodeId, Message]] = []
        """Messages that may be sent at once."""
        self.responses: list[tuple[NodeId, Message]] = []
        """Promises, and messages of `send` whose term is not durable yet. They are sent after the next write, or at
        once if there is nothing to wait for."""
        self.pieces: list[InstallSnapshot] = []
        """Pieces of a received snapshot for the disk, since the last `Ready`."""
        self.pending_install: Snapshot | None = None
        """The snapshot from which the state machines must be restored."""
        self.reads: list[ReadReady] = []
        """Reads confirmed since the last `Ready`."""
        self.lost_reads: list[int] = []
        """Contexts of reads that will not be confirmed here, since the last `Ready`."""
        self.notes: list[Note] = []
        """Events for logs and monitors, since the last `Ready`."""

    def send(self, target: NodeId, message: Message) -> None:
        """Send `message`, which promises nothing, at once; or after the write that makes the current term durable."""
        (self.sends if self.term == self.durable.term else self.responses).append((target, message))

    def promise(self, target: NodeId, message: Message) -> None:
        """Send `message` after everything in this node's current state is durable."""
        self.responses.append((target, message))

    def note(self, kind: str, **data: int | str | bool | tuple[NodeId, ...] | None) -> None:
        """Record an event for logs and monitors."""
        self.notes.append(Note(kind, data))

    @property
    def peers(self) -> list[NodeId]:
        """All members except this node, in a fixed order."""
        return [node for node in self.memberships.current.members if node != self.id]

    @property
    def priority(self) -> int:
        """The current priority for leadership: 0 unless this node is fit. See `Settings.priority`."""
        return self.settings.priority if self.standing.rank is Rank.FIT else 0

    @property
    def accepts_leadership(self) -> bool:
        """Whether this node stands for election in place of a leader that leaves.

        It does not check `Policy.excluded`, because that leader has already done so when it chose this node.
        """
        return can_stand_in(self.policy.standing)

    @property
    def is_voter(self) -> bool:
        """Whether this node has a vote."""
        current = self.memberships.current
        return self.id in current.voters or self.id in current.outgoing

    @property
    def lacks_entries(self) -> bool:
        """Whether the disk has lost entries that this node may have acknowledged, and no leader has sent them again.

        A new leader must hold these entries or their replacements (paper §5.4.1). So this node judges candidates by the
        log that it had, and does not stand for election itself. Once its log ends at or after the last lost entry
        again, it has been restored by a leader of the same or a later term. Then it holds everything that was committed
        by that time (paper §5.4.3).
        """
        return self.acknowledged.index > 0 and self.log.last < self.acknowledged

    @property
    def is_displaced(self) -> bool:
        """Whether this process is at another address than its log has for it. It may be a clone; see `moves`."""
        own = self.settings.endpoints
        return own is not None and self.memberships.current.endpoints.get(self.id, own) != own

    @property
    def waits_for_move(self) -> bool:
        """Whether only a move in the log can make the others and their clients find this process."""
        return self.settings.is_joined_host and not self.policy.is_ordered_here and self.is_displaced

    @property
    def may_stand(self) -> bool:
        """Whether this node may stand for election.

        The node must hold all entries that it has acknowledged, and be where the others look for it. If its log is
        empty, it must have a vote in a cluster that may be new. If not, it must have a vote *under its present data
        directory*, in a membership that is in effect or may be in effect again. Under another directory it may have
        made promises that it does not know. So a node that an uncommitted change removes may stand. The others may need
        its log to continue (thesis §4.2.2), although its own vote does not count then.
        """
        if self.lacks_entries or self.waits_for_move:
            return False
        if self.policy.abstains:
            return False
        if self.log.last_index == 0:
            return self.is_voter and not self.policy.is_founded
        known = self.memberships
        return self._votes_in(known.current) or any(map(self._votes_in, known.others(self.log.commit_index)))

    def _votes_in(self, each: Membership) -> bool:
        return (self.id in each.voters or self.id in each.outgoing) and each.disk_ids.get(
            self.id
        ) == self.settings.disk_id

    def is_unfit(self, offered: Schemas | None) -> bool:
        """Return whether a node with these machines is known to lack a required one. It would stop at their entries."""
        return offered is not None and self.policy.lacks_any(offered, self.policy.required_machines)

    def may_vote_for(self, candidate_last: EntryId, registered_as: str | None) -> str:
        """Return why a candidate with that last entry can't get this node's vote; empty if it can (paper §5.4.1).

        A node that is not registered in its own log accepts `registered_as` from the candidate. If it is the node's
        present data directory, a leader has seen that directory, so no promise made under it is lost. Otherwise nodes
        could not elect a new leader if the first one failed before they received their registration.
        """
        if self.policy.abstains:
            return "another generation of the cluster may serve"
        if self.policy.is_founded and not candidate_last.index:
            return "its log is empty, and the cluster is not new"
        ours = max(self.log.last, self.acknowledged)
        if candidate_last < ours:
            lost = ", of which the disk has lost some" if self.lacks_entries else ""
            return f"its log ends at {candidate_last.index}@{candidate_last.term}, before ours{lost}"
        own = self.settings.disk_id
        known = registered_as == own or self.memberships.is_registered(self.id, own)
        if candidate_last.index and not known:
            return "this node's data directory is blank and not registered yet"
        return ""

    def draw_election_timeout(self) -> float:
        """Return a new random timeout; different timeouts make split votes rare and short (paper §5.2)."""
        lower = self.settings.election_timeout_lower_ms
        upper = self.settings.election_timeout_upper_ms
        sooner = self.settings.first_sooner if self.term == 0 and self.log.last_index == 0 else 1
        timeout_ms = self.random.uniform(lower, upper) / sooner
        standing = self.standing.on_request  # Failed work does not delay an election: it may fail on all nodes.
        if (self.settings.priority and standing.rank is Rank.FIT) or self.memberships.current.voters == (self.id,):
            return timeout_ms
        is_unwilling = standing.rank is Rank.NEVER or standing.declines
        # An unfit node only lets the fit nodes go first: all may be unfit, and the store must not wait for that.
        return timeout_ms + (RELUCTANCE_TIMEOUTS * upper if is_unwilling else upper - lower)

    @property
    def is_storing_vote(self) -> bool:
        """Whether term or vote are not durable yet. No election timer expires meanwhile: the round waits for them."""
        return self.term != self.durable.term or self.voted_for != self.durable.voted_for

    @property
    def disk_allowance_ms(self) -> float:
        """How long to wait for another node's write, beyond a timeout, if its disk is as slow as this node's.

        That write may wait behind another sync.
        """
        return 2 * self.write_ms if self.write_ms > self.settings.heartbeat_interval_ms else 0.0

    def begin_round(self) -> None:
        """Start the timer of an election, now that term and vote are durable. Each lost round doubles its time."""
        self.role.timer_from = self.now
        if self.rounds > 1 or self.disk_allowance_ms:
            lower = self.settings.election_timeout_lower_ms
            upper = self.settings.election_timeout_upper_ms
            more = (1 << min(max(0, self.rounds - 1), ROUND_DOUBLINGS_MAX)) - 1
            self.role.timeout_ms += more * self.random.uniform(lower, upper) + self.disk_allowance_ms

    def found_leader(self, leader: NodeId) -> None:
        """Record that `leader` is the first known leader of this term."""
        self.failed_transfers.pop(leader, None)  # It can be elected after all.
        self.rounds = 0
        self.previous_leader = self._newest_leader
        self._newest_leader = leader
        if self.gone.term < self.term:
            self.gone = EndedLeader(0, b"")  # There is a new leader, so this information is no longer needed.

    def commit(self, index: Index) -> None:
        """Raise the commit index to `index`, if that is higher."""
        if index > self.log.commit_index:
            self.log.commit(index)

    def append(self, entries: list[Entry]) -> None:
        """Add entries at the end of the log, and use the memberships that they contain."""
        self.log.append(entries)
        self.memberships.appended(entries)
        self._note_refilled()

    def _note_refilled(self) -> None:
        if self.acknowledged.index and not self.lacks_entries:
            self.note("refilled", index=self.acknowledged.index)
            self.acknowledged = EntryId(0, 0)

    def truncate(self, first_gone: Index) -> None:
        """Remove a conflicting suffix of the log, and the memberships that it contained (paper §5.3, §6)."""
        self.log.truncate(first_gone)
        self.memberships.truncated(first_gone)

    def install(self, snapshot: Snapshot) -> None:
        """Restart the log after `snapshot`, which is durable here (paper §7).

        If the log holds the last entry of the snapshot, it holds everything that the snapshot covers. It may also hold
        later entries that this node has acknowledged. In that case the log stays as it is (paper figure 13, step 6).
        """
        if self.log.term_at(snapshot.last.index) == snapshot.last.term:
            self.commit(snapshot.last.index)
        elif snapshot.last.index > self.log.commit_index:
            self.log.restart(snapshot.last, snapshot.time_ms)
            self.memberships.restarted(snapshot.last.index, snapshot.membership)
            self.snapshots.installed(snapshot)
            self.pending_install = snapshot
            self._note_refilled()

    @abstractmethod
    def rolled_back(self, promised: EntryId) -> None:
        """Keep the promise of an acknowledged entry that the log lacks, also after a restart; see `lacks_entries`."""

    @abstractmethod
    def become_follower(self, term: Term, leader: NodeId | None, reason: str) -> None:
        """Follow `leader`, or wait for a leader, in `term`."""

    @abstractmethod
    def become_pre_candidate(self, cause: Cause) -> None:
        """Ask whether this node would win an election (thesis §9.6)."""

    @abstractmethod
    def become_candidate(self, cause: Cause, began: float) -> None:
        """Stand for election in the next term (paper §5.2).

        `began` is when the candidacy began, including its pre-vote if there was one.
        """

    @abstractmethod
    def become_leader(self, ballot: Ballot, disk_ids: dict[NodeId, str]) -> None:
        """Lead the current term."""
