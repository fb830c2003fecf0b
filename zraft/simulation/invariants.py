"""Checks the invariants of `violation` during a simulation, and raises `Violation` at the first breach.

The checker sees every message, write, step, applied entry, request and answer, on all nodes. It compares each with what
is durable and what is committed. Checks are incremental: an entry is checked when it is written, and a commit index
when it moves. Logs are not compared in pairs, but each with one table of all entries ever written.

`checked` counts how often each invariant was checked. The invariants here, by their numbers:

* I1: one leader per term. I2: logs match. I3: a leader has all committed entries.
* I4: the same entries give the same results and state. I5: a committed entry never changes.
* I6: a committed entry is durable on a quorum. I7: what a message promises is durable.
* I8: term, vote and indexes never go back. I9: no node is assumed to have more entries than its disk.
* I10: only a leader commits, through an entry of its term. I11: memberships change safely.
* I13: a read sees all that was committed. I15: a batch is applied once. I16: a snapshot restores the state.
* I17: recovery finds what was durable. I18: a process sends nothing after its disk has failed.
* I20: at most one answer per request. I21: queues are bounded. I23: the job runs on one node at a time.
* I24: a transfer ends in time. I25: equal states report no difference. I26: a node handles only its own messages.

A `Durable` is the simulator's model of what one disk holds. A *clone* is a second process on a copy of a node's disk.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from hashlib import blake2b
from typing import Any, NamedTuple, Protocol

import msgspec

from zraft.errors import StorageError
from zraft.machines.kv.commands import LEASE_TIMES
from zraft.machines.state import Machines, Result
from zraft.raft import invariants as core
from zraft.raft.core import Raft
from zraft.raft.leader import Leader
from zraft.raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    Heartbeat,
    PreVote,
    PreVoteResponse,
    RequestVote,
    RequestVoteResponse,
)
from zraft.raft.progress import Progress
from zraft.raft.ready import Write
from zraft.raft.types import (
    Ballot,
    Entry,
    EntryId,
    EntryKind,
    HardState,
    Index,
    Membership,
    NodeId,
    Role,
    Snapshot,
    Term,
    decode_membership,
)
from zraft.simulation.durable import Durable, Image
from zraft.simulation.violation import Violation
from zraft.wire.comparison import Inquiry
from zraft.wire.requests import From, Outcome, Queries, Reply
from zraft.wire.script_lease import Notice, PeerMessage

DEEP_CHECK_TURNS = 256
"""The whole log of a node is checked every this many turns of its event loop."""
RESTORE_EVERY = 4
"""One in this many compared states is also restored from its snapshot."""
ALL_BYTES = 1 << 62
"""No limit for `Log.slice`."""


class NodeState(NamedTuple):
    """The state of a node that the checker compares from turn to turn."""

    term: Term
    voted_for: NodeId | None
    role: Role
    last: EntryId
    commit_index: Index
    last_applied: Index


def state_of(raft: Raft) -> NodeState:
    """Return the current state of a node."""
    log = raft.log
    return NodeState(raft.term, raft.voted_for, raft.role.name, log.last, log.commit_index, log.last_applied)


class Notes:
    """What the checker remembers of one process.

    Attributes
    ----------
    previous : NodeState
        State after the previous turn.
    commit_index : int
        Commit index at the last check; it may have moved since.
    matches : dict
        For each follower, as this leader last had them: its `Progress` object, and the match index in it. The index may
        fall only if the leader has replaced the object.
    requests : dict
        By client and request id: how much was committed when each copy of the request arrived; 0 if that does not
        matter.
    turns : int
        Number of turns so far.
    """

    def __init__(self, raft: Raft) -> None:
        self.previous = state_of(raft)
        self.commit_index: Index = raft.log.commit_index
        self.matches: dict[NodeId, tuple[Progress, Index]] = {}
        self.requests: dict[tuple[bytes, int], list[Index]] = {}
        self.turns = 0


class Fallible(Protocol):
    """The part of a disk thread that the checker reads."""

    failure: StorageError | None


class Observed(Protocol):
    """The part of a simulated process that the checker reads."""

    id: NodeId
    address: str
    raft: Raft
    durable: Durable
    notes: Notes

    def address_of(self, node: NodeId) -> str | None:
        """Return where it sends the messages for a node."""

    @property
    def machines(self) -> Machines:
        """The replicated state."""

    @property
    def disk_thread(self) -> Fallible:
        """The disk thread."""


class InvariantChecker:
    """Checks everything that must hold on and between nodes.

    The states of nodes are compared every `digest_entries` entries.

    Attributes
    ----------
    committed : list of Entry
        All committed entries, from index 1. It only grows.
    leaders : dict
        The leader of each term.
    checked : Counter
        How often each invariant was checked.
    running : dict
        The running processes, by address.
    durables : dict
        Every data directory that ever existed, with its clones, by node and disk id.
    scripts : LeaderScripts
        Checks on which nodes the job runs.
    states : StateDigests
        Compares replicated states and snapshots.
    """

    def __init__(self, digest_entries: int, empty_state: Callable[[], Machines]) -> None:
        self.committed: list[Entry] = []
        self.leaders: dict[Term, NodeId] = {}
        self.checked: Counter[str] = Counter()
        self.running: dict[NodeId, Observed] = {}
        self.durables: dict[tuple[NodeId, str], list[Durable]] = {}
        self.scripts = LeaderScripts(self.leaders, self.committed, self.checked)
        self.states = StateDigests(self.committed, self.checked, digest_entries, empty_state)
        self._leading: dict[Term, str] = {}
        """The address of the leader of each term."""
        self._committed_in: list[Term] = []
        """Term of the leader that committed each entry; never falls."""
        self._entries: dict[EntryId, tuple[EntryId, Entry]] = {}
        """Every entry that was ever written, with the id of the entry before it."""
        self._results: list[Result] = []
        """Result of each committed entry, from index 1."""
        self._applied_at: dict[tuple[int, int], Index] = {}
        """Index at which each batch was applied, by session and sequence number."""

    def _others(self, process: Observed) -> Iterator[Observed]:
        return (other for other in self.running.values() if other is not process)

    # -- disk ----------------------------------------------------------------------------------------------------------

    def check_write(self, process: Observed, write: Write) -> None:
        """Check a write before it is queued: its entries against all others, and the entries that it removes."""
        # With `begins_after`, a snapshot covers the removed entries.
        if write.truncate_from is not None and write.begins_after is None:
            self._check_truncation(process, write.truncate_from)
        if not write.entries:
            return
        self.checked["I2"] += len(write.entries)
        log = process.raft.log
        entries = self._entries
        first = write.entries[0].index
        before = EntryId(log.term_at(first - 1) or 0, first - 1)
        for entry in write.entries:
            id = entry.id
            known = entries.get(id)
            if known is None:
                entries[id] = (before, entry)
                self._check_ballot(entry)
            elif known[0] != before or known[1] != entry:  # It differs in its predecessor, or in its content.
                raise Violation("I2", f"{process.id} has {entry} after {before}; another node has {known}")
            if entry.index != before.index + 1 or entry.term < before.term:
                raise Violation("I2", f"{process.id} has {id} after {before}")
            if entry.kind == EntryKind.MEMBERSHIP:
                self.checked["I11"] += 1
                check_membership_change(process.raft, entry)
            before = id

    def _check_ballot(self, entry: Entry) -> None:
        """Check that the votes which a new leader has counted were given to it."""
        if entry.kind != EntryKind.NOOP:
            return
        ballot = msgspec.msgpack.decode(entry.data, type=Ballot)
        disks = [(node, disk) for (node, _), copies in self.durables.items() for disk in copies]
        given = {node for node, disk in disks if disk.votes.get(entry.term) == ballot.leader}
        if others := sorted({*ballot.votes_for} - given):
            raise Violation("I1", f"{ballot.leader} has won term {entry.term} with votes that {others} did not give it")

    def _check_truncation(self, process: Observed, first_removed: Index) -> None:
        """Check that a node removes no entry that its leader counts as replicated there (I9)."""
        self.checked["I9"] += 1
        for other in self._others(process):
            role = other.raft.role
            progress = role.progress.get(process.id) if isinstance(role, Leader) else None
            if other.address_of(process.id) != process.address:
                continue
            if progress is not None and other.raft.term == process.raft.term and progress.match_index >= first_removed:
                raise Violation(
                    "I9",
                    f"{process.id} removes {first_removed}; leader {other.id} has match index {progress.match_index}",
                )

    def check_recovery(self, node: NodeId, durable: Durable, found: Image, interrupted: list[Write]) -> None:
        """Check that a node found what was durable, and the interrupted writes completely or not at all."""
        self.checked["I17"] += 1
        if found not in (durable.after([]), durable.after(interrupted)):
            last = found.entries[-1].id if found.entries else found.base
            raise Violation(
                "I17",
                f"{node} found {found.hard_state} and entries after {found.base} up to {last}; durable: "
                f"{durable.hard_state} and entries after {durable.base} up to {durable.id_at(durable.last_index)}; "
                f"interrupted writes: {interrupted}",
            )
        vote = found.hard_state
        if vote.voted_for is not None and durable.votes.get(vote.term, vote.voted_for) != vote.voted_for:
            raise Violation("I8", f"{node} found the vote {vote}; it voted for {durable.votes[vote.term]}")

    def check_damaged_recovery(self, node: NodeId, durable: Durable, found: Image, acknowledged: EntryId) -> None:
        """Check that a node with a damaged disk found only real entries, and knows which it acknowledged last."""
        self.checked["I17"] += 1
        last = found.entries[-1].id if found.entries else found.base
        if found.hard_state != durable.hard_state or max(last, acknowledged) != durable.last:
            raise Violation(
                "I17",
                f"{node} found {found.hard_state}, entries up to {last} and acknowledged entries up to {acknowledged}; "
                f"durable: {durable.hard_state} and entries up to {durable.last}",
            )
        for entry in found.entries:
            if (written := self._entries.get(entry.id)) is None or written[1] != entry:
                raise Violation("I17", f"{node} found {entry}; written: {written}")

    # -- messages ------------------------------------------------------------------------------------------------------

    def check_message(self, process: Observed, target: NodeId, message: PeerMessage) -> None:
        """Check that what `message` promises is durable at its sender."""
        self.checked["I7"] += 1
        if process.raft.log.commit_index != process.notes.commit_index:
            self.check_commit(process)
        if process.disk_thread.failure is not None:
            raise Violation("I18", f"{process.id} sends {message} after {process.disk_thread.failure}")
        durable = process.durable.hard_state
        match message:
            case AppendEntries() | Heartbeat():
                if message.commit_index > len(self.committed):
                    raise Violation("I5", f"{process.id} sends commit index {message.commit_index}")
            case AppendEntriesResponse(success=True):
                found = process.durable.id_at(message.match_index)
                if found != message.hint and message.match_index >= process.durable.base.index:
                    raise Violation("I7", f"{process.id} acknowledges {message.hint}; durable: {found}")
            case RequestVote():
                if durable != HardState(message.term, process.id):
                    raise Violation("I7", f"{process.id} requests votes in term {message.term}; durable: {durable}")
            case RequestVoteResponse(granted=True):
                if durable != HardState(message.term, target):
                    raise Violation("I7", f"{process.id} votes for {target} in term {message.term}; durable: {durable}")
            case PreVote() | PreVoteResponse(granted=True):
                return  # Their term is not the sender's, but the next one.
        if message.term > durable.term:
            raise Violation("I7", f"{process.id} sends {message}; durable: {durable}")

    def check_received(self, process: Observed, addressee: object, message: PeerMessage) -> None:
        """Check a message that a node is about to handle."""
        self.checked["I26"] += 1
        if addressee != process.id:
            raise Violation("I26", f"{process.id} handles {message}, which was sent to {addressee}")

    def check_findings(self, process: Observed, inquiry: Inquiry) -> None:
        """Check that a leader's comparison of states has found no difference. A real one would have violated I4."""
        self.checked["I25"] += 1
        unequal = [each for each in inquiry.findings if len({*each.values.values()}) > 1]
        if inquiry.disputed or unequal:
            raise Violation("I25", f"{process.id} disputes the entries {inquiry.disputed}, and has found {unequal}")

    def note_request(self, process: Observed, client: bytes, request: object, id: int) -> None:
        """Remember a request, and what was committed when it arrived."""
        waiting = process.notes.requests.setdefault((client, id), [])
        # The times of leases are not read from the log; `checkers.leases` judges them.
        linearizable = isinstance(request, Queries) and request.source != From.STALE and request.machine != LEASE_TIMES
        waiting.append(len(self.committed) if linearizable else 0)

    def check_reply(self, process: Observed, client: bytes, reply: Reply) -> None:
        """Check an answer to a client."""
        self.checked["I20"] += 1
        waiting = process.notes.requests.get((client, reply.id))
        if not waiting:
            raise Violation("I20", f"{process.id} answers {client!r}, which waits for no answer: {reply}")
        # A duplicated request is answered twice, not always in order: the later copy may be refused first.
        committed_before = waiting.pop(0 if reply.outcome == Outcome.DONE else -1)
        if not waiting:
            del process.notes.requests[client, reply.id]
        if committed_before and reply.outcome == Outcome.DONE:
            self.checked["I13"] += 1
            if process.machines.index < committed_before:
                raise Violation(
                    "I13",
                    f"{process.id} answers a read at index {process.machines.index}; {committed_before} was committed",
                )

    # -- commit and apply ----------------------------------------------------------------------------------------------

    def check_commit(self, process: Observed) -> None:
        """Check the newly committed entries of a node. This must be called right after the step that committed them.

        Entries that another node has committed before must be the same. If this node is the first to commit an entry,
        it must be the leader, the entry must be durable on a quorum, and all newer leaders must have it.
        """
        raft = process.raft
        notes = process.notes
        log = raft.log
        upto = raft.log.commit_index
        first = max(notes.commit_index, log.base.index) + 1
        if upto < notes.commit_index:
            raise Violation("I8", f"the commit index of {process.id} falls from {notes.commit_index} to {upto}")
        self.checked["I5"] += 1
        known_count = len(self.committed)
        base = log.base
        if base.index > notes.commit_index and (base.index > known_count or self.committed[base.index - 1].id != base):
            raise Violation("I5", f"{process.id} has a snapshot up to {base}, which is not committed")
        entries = log.slice(first, upto, ALL_BYTES)
        notes.commit_index = upto
        expected = self.committed[first - 1 : upto]
        if entries[: len(expected)] != expected:
            # The first pair that differs: this node's entry, and the one that was committed before.
            differs = next((mine, theirs) for mine, theirs in zip(entries, expected, strict=False) if mine != theirs)
            raise Violation("I5", f"{process.id} commits {differs[0]}; already committed there: {differs[1]}")
        if upto <= known_count:
            return
        leads = isinstance(raft.role, Leader)
        self.checked["I10"] += 1
        # A leader that commits its own removal steps down at once, so its previous role counts too.
        if not leads and notes.previous.role is not Role.LEADER:
            raise Violation(
                "I10", f"{process.id} commits {upto} as {raft.role.name}; the leader has committed {known_count}"
            )
        if leads and log.term_at(upto) != raft.term:
            raise Violation("I10", f"{process.id} leads term {raft.term} and commits {log.entry(upto).id}")
        self.committed += entries[known_count + 1 - first :]
        self._committed_in += [raft.term] * (upto - known_count)
        self._check_durable_quorum(process, self.committed[known_count:])
        for other in self._others(process):
            if isinstance(other.raft.role, Leader) and other.raft.term > raft.term:
                self._check_completeness(other)

    def _check_durable_quorum(self, process: Observed, entries: list[Entry]) -> None:
        """Check that newly committed entries are durable on a majority of each set of voters (I6)."""
        self.checked["I6"] += 1
        current = process.raft.memberships.current
        # Voters, and the entries that a majority of them must have.
        majorities = [(current.voters, entries), (current.outgoing, entries)]
        disk_ids = dict(current.disk_ids)
        role = process.raft.role
        # Nodes that lost their data do not count, as soon as the leader knows it.
        lost = role.reconfiguration.lost if isinstance(role, Leader) else ()
        for position, entry in enumerate(entries, start=1):
            membership = decode_membership(entry.data) if entry.kind == EntryKind.MEMBERSHIP else current
            if membership.outgoing and membership is not current:
                # This joint membership may have been left in the same step that committed it. It decided about entries
                # up to its own. Later ones may be committed by the next membership alone; both need a majority of the
                # new voters.
                majorities += [(membership.voters, entries[:position]), (membership.outgoing, entries[:position])]
                disk_ids = {**membership.disk_ids, **disk_ids}
        for voters, decided in majorities:
            disks = [self.durables.get((voter, disk_ids.get(voter, "")), []) for voter in voters if voter not in lost]
            if not voters:  # Only a joint membership has outgoing voters.
                continue
            for entry in decided:
                # A voter counts if its own disk has the entry, or that of a clone.
                durable_on = sum(any(disk.holds(entry) for disk in copies) for copies in disks)
                if durable_on <= len(voters) // 2:
                    raise Violation("I6", f"{process.id} commits {entry.id}, durable on {durable_on} of {voters}")

    def check_applied(self, process: Observed, entry: Entry, result: Result, batch: tuple[int, int] | None) -> None:
        """Check an applied entry and its result.

        `batch` is the session and sequence number if the entry's commands were carried out; None if it has none, or
        was a duplicate.
        """
        index = entry.index
        if index > len(self.committed):
            self.check_commit(process)
        self.checked["I4"] += 1
        if index > len(self.committed) or self.committed[index - 1] != entry:
            raise Violation("I5", f"{process.id} applies {entry}, which is not committed")
        if batch is not None:
            self.checked["I15"] += 1
            if self._applied_at.setdefault(batch, index) != index:
                raise Violation("I15", f"{process.id} applies {batch} at {index} and at {self._applied_at[batch]}")
        if index == len(self._results) + 1:
            self._results.append(result)
        elif index <= len(self._results) and self._results[index - 1] != result:
            raise Violation(
                "I4", f"{entry.id} has the result {result} on {process.id}, and {self._results[index - 1]} elsewhere"
            )
        self.states.check_applied(process, index)

    # -- turns ---------------------------------------------------------------------------------------------------------

    def check_turn(self, process: Observed) -> None:
        """Check a node after a turn of its event loop."""
        raft = process.raft
        notes = process.notes
        log = raft.log
        previous = notes.previous
        role = raft.role
        if log.commit_index != notes.commit_index:
            self.check_commit(process)
        self.checked["I8"] += 1
        if (
            raft.term < previous.term
            or log.commit_index < previous.commit_index
            or log.last_applied < previous.last_applied
        ):
            raise Violation("I8", f"{process.id} goes from {previous} to {state_of(raft)}")
        if not log.last_applied <= log.commit_index <= log.last_index:
            raise Violation(
                "I9", f"{process.id}: applied {log.last_applied}, committed {log.commit_index}, last {log.last_index}"
            )
        if raft.term == previous.term and previous.voted_for not in (None, raft.voted_for):
            raise Violation(
                "I8", f"{process.id} votes for {previous.voted_for} and {raft.voted_for} in term {raft.term}"
            )
        self._check_stable(process)
        if isinstance(role, Leader):
            self._check_leader(process, role)
        notes.previous = state_of(raft)
        notes.turns += 1
        if notes.turns % DEEP_CHECK_TURNS == 0:
            self.checked["I21"] += 1
            core.check_deep(raft)

    def _check_stable(self, process: Observed) -> None:
        """Check that what a node considers durable is on its disk."""
        raft = process.raft
        durable = process.durable
        stable = raft.log.stable_index
        newest = raft.snapshots.newest
        covered = max(durable.base.index, newest.last.index if newest else 0)  # Snapshots are stored outside the log.
        if stable > covered and durable.id_at(stable) != (raft.log.term_at(stable), stable):
            raise Violation("I9", f"{process.id} considers {stable} durable; its disk has {durable.id_at(stable)}")
        if raft.durable.term > durable.hard_state.term:
            raise Violation("I9", f"{process.id} considers {raft.durable} durable; its disk has {durable.hard_state}")

    def _check_leader(self, process: Observed, role: Leader) -> None:
        """Check that a leader is the only one of its term, only appends, and keeps transfer deadlines."""
        raft = process.raft
        previous = process.notes.previous
        log = raft.log
        if previous.role is not Role.LEADER or previous.term != raft.term:
            self.checked["I1"] += 1
            if self.leaders.setdefault(raft.term, raft.id) != raft.id:
                raise Violation("I1", f"{raft.id} and {self.leaders[raft.term]} both lead term {raft.term}")
            if self._leading.setdefault(raft.term, process.address) != process.address:
                raise Violation("I1", f"{raft.id} and its clone both lead term {raft.term}")
            self._check_completeness(process)
            process.notes.matches = {}
        elif previous.last.index > log.base.index and log.term_at(previous.last.index) != previous.last.term:
            raise Violation(
                "I2",
                f"leader {raft.id} replaces {previous.last} by an entry of term {log.term_at(previous.last.index)}",
            )
        transfer = role.transfer.current
        if transfer is not None:
            self.checked["I24"] += 1
            if transfer.deadline < raft.now:
                raise Violation(
                    "I24",
                    f"{raft.id} still transfers leadership to {transfer.target} at {raft.now}; "
                    f"the deadline was {transfer.deadline}",
                )
        matches = process.notes.matches
        disk_ids = raft.memberships.current.disk_ids
        for peer, progress in role.progress.items():
            known = matches.get(peer)
            # Check a follower only if its `Progress` object or the match index in it has changed.
            if (known is None or known[0] is not progress or known[1] != progress.match_index) and peer in disk_ids:
                self._check_match(process, peer, disk_ids[peer], progress)

    def _check_match(self, process: Observed, peer: NodeId, disk_id: str, progress: Progress) -> None:
        """Check that a follower's match index never falls, and is not ahead of its disk (I9)."""
        self.checked["I9"] += 1
        matches = process.notes.matches
        known = matches.get(peer)
        index = progress.match_index
        index_on_disk = max((each.acknowledged_index for each in self.durables.get((peer, disk_id), ())), default=0)
        matches[peer] = progress, index
        if index_on_disk < index:
            raise Violation("I9", f"{process.id} has match index {index} for {peer}, whose disk has {index_on_disk}")
        if known is not None and known[0] is progress and index < known[1]:
            raise Violation("I9", f"the match index of {peer} at {process.id} falls from {known[1]} to {index}")

    def _check_completeness(self, process: Observed) -> None:
        """Check that a leader has all entries that were committed in earlier terms (I3)."""
        self.checked["I3"] += 1
        # Only entries committed in earlier terms count. A delayed vote can elect a leader whose term is already over.
        log = process.raft.log
        term = process.raft.term
        upto = bisect_left(self._committed_in, term)
        base = log.base.index
        if log.last_index < upto or log.slice(base + 1, max(base, upto), ALL_BYTES) != self.committed[base:upto]:
            raise Violation("I3", f"{process.id} leads term {term} with a log up to {log.last}; {upto} were committed")


def check_membership_change(raft: Raft, entry: Entry) -> None:
    """Check a membership entry when a node writes it (I11).

    Raises
    ------
    Violation
        The membership is not a valid successor of the previous one, or the node does not use it.
    """
    new = decode_membership(entry.data)
    known = raft.memberships
    if known.changed_at < entry.index or (known.changed_at == entry.index and known.current != new):
        raise Violation("I11", f"{raft.id} has {new} at {entry.index}, and uses {known.current}")
    before = _membership_before(raft, entry.index)
    if before is None or not before.voters:
        return  # The node was just added, or its log begins after the previous membership.
    # A change may enter a joint membership, leave one, or keep the voters as they are.
    entering = new.outgoing == before.voters and not before.outgoing
    leaving = bool(before.outgoing) and not new.outgoing and new.voters == before.voters
    same = (set(new.voters), set(new.outgoing)) == (set(before.voters), set(before.outgoing))
    if not (entering or leaving or same):
        raise Violation(
            "I11", f"{raft.id} goes from {before} to {new} at {entry.index}: their quorums need not intersect"
        )
    leads = isinstance(raft.role, Leader) and entry.term == raft.term
    if entering and leads and isinstance(raft.role, Leader) and raft.log.commit_index < raft.role.first_own_index:
        raise Violation("I11", f"{raft.id} begins a change before it has committed an entry of term {raft.term}")


def _membership_before(raft: Raft, index: Index) -> Membership | None:
    """Return the membership in effect before `index`; None if this log does not contain it."""
    log = raft.log
    for earlier in range(index - 1, log.base.index, -1):
        found = log.entry(earlier)
        if found.kind == EntryKind.MEMBERSHIP:
            return decode_membership(found.data)
    return None


class StateDigests:
    """Compares replicated states and snapshots of all nodes, by the index of their last entry (I4, I16).

    States are compared every `digest_entries` entries. `committed` and `checked` are shared with the
    `InvariantChecker`.

    Attributes
    ----------
    by_value : bool
        Whether to compare only the digests of the machines, as real nodes do. A user's machine may write a pickle, gzip
        or links, whose bytes differ for equal states.
    """

    def __init__(
        self,
        committed: Sequence[Entry],
        checked: Counter[str],
        digest_entries: int,
        empty_state: Callable[[], Machines],
    ) -> None:
        self._committed = committed
        self._checked = checked
        self._digest_entries = digest_entries
        self._empty_state = empty_state
        self._states: dict[Index, bytes] = {}
        self._snapshots: dict[Index, bytes] = {}
        self.by_value = False

    def comparable(self, machines: Machines) -> bytes:
        """Return bytes that are equal for equal states."""
        return msgspec.msgpack.encode(machines.digests()) if self.by_value else b"".join(machines.snapshot())

    def check_applied(self, process: Observed, index: Index) -> None:
        """Compare the state of a node after it has applied `index`, if a comparison is due there."""
        if index % self._digest_entries:
            return
        state = self.comparable(process.machines)
        self._compare(process, index, state)
        if len(self._states) % RESTORE_EVERY == 1:
            self._checked["I16"] += 1
            restored = self._empty_state()
            restored.restore(process.machines.snapshot())
            if self.comparable(restored) != state:
                raise Violation("I16", f"the snapshot of {process.id} at {index} restores another state")

    def check_restored(self, process: Observed) -> None:
        """Compare the state that a node has restored from a snapshot."""
        self._checked["I4"] += 1
        self._compare(process, process.machines.index, self.comparable(process.machines))

    def check_saved(self, process: Observed, snapshot: Snapshot) -> None:
        """Compare a stored snapshot with those of other nodes at the same index."""
        self._checked["I16"] += 1
        index = snapshot.last.index
        if index > len(self._committed) or self._committed[index - 1].id != snapshot.last:
            raise Violation("I16", f"{process.id} has a snapshot up to {snapshot.last}, which is not committed")
        if not self.by_value and self._snapshots.setdefault(index, snapshot.sha256) != snapshot.sha256:
            raise Violation(
                "I16", f"the snapshot of {process.id} up to {snapshot.last} differs from that of another node"
            )

    def _compare(self, process: Observed, index: Index, state: bytes) -> None:
        digest = blake2b(state, digest_size=16).digest()
        if self._states.setdefault(index, digest) != digest:
            raise Violation("I4", f"the state of {process.id} at {index} differs from that of another node")


@dataclass
class _Run:
    """A leader hook that runs, or whose effects last."""

    node: NodeId
    token: Term
    lasting: bool
    """Its effects last after it has ended, until a follower hook or stop hook has undone them."""
    suspended: bool = False
    """The hook's host was suspended during the run. An overlap with it is allowed."""


class LeaderScripts:
    """Checks that the job never runs on two nodes at once, in true time (I23).

    Attributes
    ----------
    tokens : dict
        Every fencing token that a leader hook has received, with the guard that started it.
    notices : list of Notice
        Every notice that a guard has sent.
    overlaps : int
        How often the job started while it ran on another node. Counted only if `strict` is False.
    strict : bool
        Whether an overlap is a violation. It is, while clocks keep to the drift that nodes are told.
    """

    def __init__(self, leaders: Mapping[Term, NodeId], committed: Sequence[Entry], checked: Counter[str]) -> None:
        self._leaders = leaders
        self._committed = committed
        self._checked = checked
        self._runs: dict[Any, _Run] = {}
        """The runs that are in effect, by their guard."""
        self.tokens: dict[Term, object] = {}
        self.notices: list[Notice] = []
        self.overlaps = 0
        self.strict = True

    def started(self, guard: object, node: NodeId, token: Term, *, lasting: bool) -> None:
        """Check the fencing token of a leader hook that starts, and that no other leader hook is in effect."""
        self._checked["I23"] += 1
        # A failed hook may run again under the same lease.
        if self._leaders.get(token) != node or self.tokens.get(token, guard) is not guard:
            leader = self._leaders.get(token)
            raise Violation("I23", f"{node} starts a script with token {token}; the leader of that term was {leader}")
        if not self._is_committed(token):
            raise Violation("I23", f"{node} starts a script with token {token}, whose lease is not committed")
        if self.tokens and token < max(self.tokens):
            raise Violation("I23", f"{node} starts a script with token {token} after token {max(self.tokens)}")
        self.tokens[token] = guard
        others = [run for other, run in self._runs.items() if other is not guard and not run.suspended]
        if others and self.strict:
            raise Violation("I23", f"{node} starts a script with token {token} during {others[0]}")
        if others:
            self.overlaps += 1
        self._runs[guard] = _Run(node, token, lasting)

    def in_effect(self) -> list[NodeId]:
        """Return the nodes whose leader hook runs or has left effects, except hosts that were suspended meanwhile."""
        return [run.node for run in self._runs.values() if not run.suspended]

    def _is_committed(self, token: Term) -> bool:
        """Return whether an entry of the script lease is committed in the term `token`."""
        for entry in reversed(self._committed):
            if entry.term < token:
                break
            if entry.kind == EntryKind.SCRIPT_LEASE and entry.term == token:
                return True
        return False

    def ended(self, guard: object, event: str) -> None:
        """Record that a hook and all its descendants have ended. `event` is the event for which the hook ran."""
        run = self._runs.get(guard)
        undone = event in ("follower", "stop")
        # A lasting run ends when a hook has undone its effects. Any other ends with its leader hook.
        if run is not None and (undone if run.lasting else event == "leader"):
            del self._runs[guard]

    def guard_killed(self, guard: object) -> None:
        """Record that a guard was killed. Its hooks end with it."""
        self._runs.pop(guard, None)

    def suspended(self, guard: object) -> None:
        """Record that the host of a guard is suspended."""
        if guard in self._runs:
            self._runs[guard].suspended = True
