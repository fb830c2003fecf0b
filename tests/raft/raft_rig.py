"""A cluster of cores with virtual time, and with a network and disks that the test controls.

It carries out each `Ready` in the order of its fields, as `replica` does, and reports everything to the witness.
"""

from collections.abc import Callable
from random import Random
from typing import Any, NamedTuple

from msgspec.structs import replace

from tests.raft.raft_disk import Disk, contents, snapshot_of
from tests.raft.raft_witness import Witness
from zraft.raft import describe
from zraft.raft.core import Raft
from zraft.raft.membership import Change, Refused
from zraft.raft.messages import InstallSnapshot, Message, PreVote, flaw
from zraft.raft.ready import Note, Ready, Write
from zraft.raft.state import EndedLeader, Settings
from zraft.raft.types import EntryId, EntryKind, Membership, NodeId
from zraft.wire.fitness import Condition, with_condition

TURNS_MAX = 20_000
"""A cluster that is busy for so many steps without any time passing never becomes quiet."""
NOTES_TOLD = {
    "vote_refused",
    "data_lost",
    "strange",
    "second_leader",
    "contradicted",
    "transfer",
    "membership",
    "membership_change",
    "round_lost",
    "entries_lost",
    "refilled",
    "candidacy_lost",
    "disk_stalled",
    "snapshot_sent",
    "snapshot_installed",
}
"""Notes that the transcript shows; the lines for messages and states already contain the others."""


class Packet(NamedTuple):
    """A message in flight."""

    source: NodeId
    target: NodeId
    message: Message


def set_policy(raft: Raft, **changes: Any) -> None:
    raft.set_policy(replace(raft.policy, **changes))


def set_condition(raft: Raft, **facts: Any) -> None:
    """Rank a node as a replica would, if these are the facts of its `Condition`."""
    raft.set_policy(with_condition(raft.policy, Condition(priority=raft.settings.priority, **facts)))


class Rig:
    """Several cores, their disks, and the network between them.

    Parameters
    ----------
    count
        Number of nodes, n1 to n9.
    registered
        Whether the first membership registers all data directories.
    seed
        Seed of all random generators.
    say
        Called with each line of the transcript; None for no transcript.
    settings
        Fields of `Settings` for every node.
    spare
        Number of additional nodes that are not members yet.
    """

    def __init__(
        self,
        count: int,
        *,
        registered: bool = True,
        seed: int | str = 0,
        say: Callable[[str], None] | None = None,
        spare: int = 0,
        **settings: Any,
    ) -> None:
        self.now = 0.0
        self.ids = [f"n{number}" for number in range(1, count + spare + 1)]
        self.disks = {id: Disk(f"{id}-a") for id in self.ids}
        members = tuple(self.ids[:count])
        known = {id: self.disks[id].disk_id for id in members}
        self.bootstrap = Membership(members, disk_ids=known if registered else {})
        self.witness = Witness(self.bootstrap)
        self.witness.disks = {(id, disk.disk_id): disk for id, disk in self.disks.items()}
        self.rafts: dict[NodeId, Raft] = {}
        """The running nodes."""
        self.network: list[Packet] = []
        """Messages in flight, oldest first."""
        self.cut: set[tuple[NodeId, NodeId]] = set()
        """Links, in one direction each, that lose all messages."""
        self.slow: set[tuple[NodeId, NodeId]] = set()
        """Links that deliver a message only on request."""
        self.priorities: dict[NodeId, int] = {}
        """Priorities of nodes started from now on; others have the default."""
        self.chunk_bytes = 1 << 18
        """Bytes of a snapshot in one message."""
        self.say = say
        self.confirmed: list[int] = []
        """Contexts of confirmed reads."""
        self.turns_now: Callable[[], bool] = lambda: True
        """Whether a node carries out its `Ready` after this event, or processes more events first, as a real loop
        does."""
        self._settings = settings
        self._seed = seed
        self._boots = 0
        self._contexts = 0

    # -- nodes ---------------------------------------------------------------------------------------------------------

    def start(self, id: NodeId) -> Raft:
        """Start a node from its disk."""
        self._boots += 1
        disk = self.disks[id]
        random = Random(f"{self._seed}/{id}/{self._boots}")
        own = {"priority": self.priorities[id]} if id in self.priorities else {}
        settings = Settings(id, disk.disk_id, **self._settings, **own)
        bootstrap = self.bootstrap if id in self.bootstrap.voters else Membership(())
        raft = Raft(settings, disk.recovered, bootstrap, random, self.now)
        set_condition(raft)
        self.rafts[id] = raft
        self.witness.started(raft)
        self._carry_out_all(raft)
        return raft

    def crash(self, id: NodeId, survivors: int = 0) -> None:
        """Stop a node and lose what is not durable."""
        del self.rafts[id]
        self.witness.stopped(id)
        self.disks[id].crash(survivors)

    def wipe(self, id: NodeId) -> None:
        """Give a stopped node a blank data directory."""
        assert id not in self.rafts, "a running node keeps its directory"
        generation = chr(ord(self.disks[id].disk_id[-1]) + 1)
        self.disks[id] = Disk(f"{id}-{generation}")
        self.witness.disks[id, self.disks[id].disk_id] = self.disks[id]

    @property
    def leaders(self) -> list[Raft]:
        """The nodes that believe that they lead, the newest term last."""
        return sorted((raft for raft in self.rafts.values() if raft.role.name == "leader"), key=lambda raft: raft.term)

    # -- events --------------------------------------------------------------------------------------------------------

    def tick(self, id: NodeId) -> None:
        """Process a node's timers."""
        raft = self.rafts[id]
        raft.tick(self.now)
        self._happened(raft)

    def campaign(self, id: NodeId) -> None:
        """Let a node's election timer expire now."""
        self.rafts[id].role.timeout_ms = 0
        self.tick(id)

    def propose(self, id: NodeId, data: bytes) -> EntryId | None:
        """Propose a command at a node."""
        raft = self._awake(id)
        made = raft.propose(EntryKind.COMMAND, data, self.now)
        self._tell(lambda: f"{id}@{raft.term} " + (self._appended(raft, made) if made else "refuses the proposal"))
        self._happened(raft)
        return made

    def change(self, id: NodeId, change: Change) -> EntryId | None:
        """Ask a node for a membership change."""
        raft = self._awake(id)
        made = None
        try:
            made = raft.change_membership(change, self.now)
            self._tell(lambda: f"{id}@{raft.term} {self._appended(raft, made)}")
        except Refused as why:
            self._tell(lambda why=why: f"{id}@{raft.term} refuses the change: {why}")
        self._happened(raft)
        return made

    def read(self, id: NodeId, *, follower: bool = False) -> int | None:
        """Ask a node for a read; return its context, or None if it is refused."""
        raft = self._awake(id)
        self._contexts += 1
        context = self._contexts
        self.witness.read_asked(context)
        taken = raft.read_index(context, self.now, follower=follower)
        self._tell(lambda: f"{id}@{raft.term} {'takes' if taken else 'refuses'} read {context}")
        self._happened(raft)
        return context if taken else None

    def transfer(self, id: NodeId, target: NodeId | None) -> NodeId | None:
        """Ask a node to transfer its leadership."""
        raft = self._awake(id)
        chosen = raft.transfer(target, self.now)
        self._tell(
            lambda: f"{id}@{raft.term} " + (f"transfers leadership to {chosen}" if chosen else "refuses the transfer")
        )
        self._happened(raft)
        return chosen

    def gone(self, id: NodeId, gone: EndedLeader, wait_ms: float | None) -> None:
        """Tell a node that a leader has ended."""
        raft = self._awake(id)
        raft.leader_ended(gone, wait_ms, self.now)
        self._happened(raft)

    def resign(self, id: NodeId, reason: str) -> None:
        """Make a leader step down."""
        raft = self._awake(id)
        raft.step_down(reason, self.now)
        self._happened(raft)

    def begin_next_term(self, id: NodeId) -> None:
        """Make a leader give up its term."""
        raft = self._awake(id)
        raft.begin_next_term(self.now)
        self._happened(raft)

    def snapshot(self, id: NodeId) -> None:
        """Take a snapshot of what a node has applied; its disk has it later."""
        log, disk = self.rafts[id].log, self.disks[id]
        if log.last_applied and log.last_applied > max([0, *(save.snapshot.last.index for save in disk.snapshots)]):
            membership = self.rafts[id].memberships.at(log.last_applied)
            disk.waiting.append(snapshot_of(self.witness.ledger[: log.last_applied], membership))

    def refuse(self, source: NodeId, target: NodeId) -> None:
        """Lose a node's messages to `target`, and report to the node that its socket refused them."""
        self.network = [packet for packet in self.network if packet[:2] != (source, target)]
        raft = self.rafts[source]
        raft.unreachable(target)
        self._happened(raft)

    def deliver(self, packet: Packet) -> None:
        """Deliver a message if its target is running."""
        if packet.target not in self.rafts:
            return
        raft = self._awake(packet.target)
        before = (raft.term, raft.voted_for, raft.role, raft.deadline)
        raft.step(packet.source, packet.message, self.now)
        if isinstance(packet.message, PreVote):
            after = (raft.term, raft.voted_for, raft.role, raft.deadline)
            assert after == before, f"a pre-vote changed {raft.id} (thesis §9.6)"
        self._happened(raft)

    def turn(self, id: NodeId) -> None:
        """Carry out a node's `Ready`."""
        self._carry_out_all(self.rafts[id])

    def disk_step(self, id: NodeId) -> None:
        """Finish the oldest job of a node's disk: send its responses, then report it to the core."""
        job = self.disks[id].complete_next()
        raft = self.rafts[id]
        match job:
            case Write():
                self._written(raft, job)
            case InstallSnapshot():
                raft.stored(job.snapshot, len(self.disks[id].partial), self.now)
            case _:
                self._tell(lambda: f"{id}@{raft.term} disk has a snapshot of all up to {job.snapshot.last.index}")
                raft.snapshot_taken(job.snapshot)
        self._happened(raft)

    def _written(self, raft: Raft, write: Write) -> None:
        id = raft.id
        if write.touches_disk:
            self._tell(lambda: f"{id}@{raft.term} disk has {_written(write)}")
        if write.term == raft.term:
            self._send(raft, write.responses)
        elif write.responses:
            self._tell(lambda: f"{id}@{raft.term} drops {len(write.responses)} messages of term {write.term}")
        raft.written(write.id, self.now)

    # -- time and quiet ------------------------------------------------------------------------------------------------

    def arriving(self) -> list[Packet]:
        """Messages in flight on links that are not slow."""
        return [packet for packet in self.network if (packet.source, packet.target) not in self.slow]

    def stabilize(self) -> None:
        """Finish writes and deliver messages, oldest first, until nothing happens without time."""
        for _ in range(TURNS_MAX):
            busy = [id for id in self.rafts if self.disks[id].waiting and not self.disks[id].held]
            if busy:
                self.disk_step(busy[0])
                continue
            packets = self.arriving()
            if not packets:
                return
            self.network.remove(packets[0])  # It may remove another, equal message.
            self.deliver(packets[0])
        raise AssertionError(f"not still after {TURNS_MAX} turns")

    def elapse(self, span_ms: float, *, flowing: bool) -> None:
        """Let time pass and process timers; with `flowing`, disks and network work too."""
        until = self.now + span_ms
        for _ in range(TURNS_MAX):
            due = min(((raft.deadline, id) for id, raft in self.rafts.items()), default=(until + 1, ""))
            if due[0] > until:
                self.now = until
                return
            self.now = max(self.now, due[0])
            self.tick(due[1])
            assert self.rafts[due[1]].deadline > self.now, f"{due[1]} did at {self.now} nothing about what was due"
            if flowing:
                self.stabilize()
        raise AssertionError(f"timers ran {TURNS_MAX} times within {span_ms} ms")

    # -- carrying out Ready --------------------------------------------------------------------------------------------

    def _awake(self, id: NodeId) -> Raft:
        # A node that handles an event after some time has passed calls tick first.
        raft = self.rafts[id]
        if self.now >= raft.deadline:
            self.tick(id)
        return raft

    def _happened(self, raft: Raft) -> None:
        self.witness.stepped(raft)
        if self.turns_now():
            self._carry_out_all(raft)

    def _carry_out_all(self, raft: Raft) -> None:
        while (ready := raft.ready()) is not None:
            self._carry_out(raft, ready)
            self.witness.stepped(raft)

    def _carry_out(self, raft: Raft, ready: Ready) -> None:
        self._send(raft, ready.sends)
        if ready.write is not None:
            self.disks[raft.id].waiting.append(ready.write)
        self.disks[raft.id].waiting.extend(ready.pieces)
        if ready.install is not None:
            (held,) = (save for save in self.disks[raft.id].snapshots if save.snapshot == ready.install)
            self.witness.installed(raft, contents(held.data))
            self._tell(lambda: f"{raft.id}@{raft.term} restores the snapshot up to {ready.install.last.index}")
        if ready.committed:
            self.witness.applied(raft, ready.committed)
            self._tell(lambda: f"{raft.id}@{raft.term} applies {describe.entries(ready.committed)}")
            raft.applied(ready.committed[-1].index)
        for read in ready.reads:
            self.witness.read_confirmed(raft, read)
            self.confirmed.append(read.context)
            self._tell(lambda read=read: f"{raft.id}@{raft.term} {describe.read(read)}")
        for context in ready.lost_reads:
            self.witness.read_lost(context)
            self._tell(lambda context=context: f"{raft.id}@{raft.term} can't confirm read {context}")
        for note in ready.notes:
            self._tell_note(raft, note)
        change = ready.role_change
        if change is not None:
            self._tell(lambda: describe.role_change(raft.id, change))

    def _send(self, raft: Raft, messages: list[tuple[NodeId, Message]]) -> None:
        for target, asked in messages:
            message = asked
            if isinstance(asked, InstallSnapshot):
                message = self.disks[raft.id].piece(asked, self.chunk_bytes)
                if message is None:
                    self._tell(lambda t=target: f"{raft.id}@{raft.term} has no snapshot for {t} any more")
                    raft.unreachable(target)
                    continue
            assert flaw(message) is None, f"{raft.id} sends an invalid message: {flaw(message)}"
            self.witness.sent(raft, target, message)
            lost = (raft.id, target) in self.cut
            if not lost:
                self.network.append(Packet(raft.id, target, message))
            mark = "  (lost)" if lost else ""
            self._tell(lambda t=target, m=message, k=mark: describe.sent(raft.id, raft.term, t, m) + k)

    # -- the transcript ------------------------------------------------------------------------------------------------

    def _tell(self, line: Callable[[], str]) -> None:
        if self.say is not None:
            self.say(line())

    def _tell_note(self, raft: Raft, note: Note) -> None:
        if note.kind in NOTES_TOLD:
            self._tell(lambda: f"{raft.id}@{raft.term} notes {describe.note(note)}")

    def _appended(self, raft: Raft, id: EntryId) -> str:
        return f"append {describe.entry(raft.log.entry(id.index), bytes.decode)}"


def led(count: int = 3, *, priorities: dict[str, int] | None = None, **options: int) -> Rig:
    """Return a quiet cluster that n1 leads."""
    rig = Rig(count, **options)
    rig.priorities = priorities or {}
    for id in rig.ids:
        rig.start(id)
    rig.campaign("n1")
    rig.stabilize()
    rig.elapse(100, flowing=True)
    return rig


def _written(write: Any) -> str:
    parts = []
    if write.truncate_from is not None:
        parts.append(f"nothing from {write.truncate_from} on")
    if write.begins_after is not None:
        parts.append(f"nothing up to {write.begins_after.last.index}")
    if write.entries:
        parts.append(describe.entries(write.entries))
    if write.hard_state is not None:
        parts.append(f"term={write.hard_state.term} vote={write.hard_state.voted_for or '-'}")
    return ", ".join(parts)
