"""Random runs with all faults that the core must survive; the witness checks every step.

The seed decides which faults occur and how often. A failure prints the command that repeats the run. For more runs::

    ZRAFT_SEEDS=2000 python -m pytest tests/raft/test_raft_schedules.py
    ZRAFT_SEED=1234 python -m pytest tests/raft/test_raft_schedules.py
"""

import os
from collections.abc import Callable
from math import inf
from random import Random

import pytest

from tests.raft.raft_rig import Packet, Rig
from zraft.raft.membership import Change
from zraft.raft.types import Endpoints

pytestmark = pytest.mark.long

SEEDS = int(os.environ.get("ZRAFT_SEEDS", "40"))
ONE_SEED = os.environ.get("ZRAFT_SEED")
STEPS = 1_500
"""Actions in one run before all faults end."""
TIMEOUT_MAX_MS = 1_000.0
"""The longest election timeout."""
HEAL_WITHIN_MS = 10 * TIMEOUT_MAX_MS
"""There must be a leader within this time after the last fault, and after a round of voting that is under way."""


class Chaos:
    """One run: a cluster, and random actions on it."""

    def __init__(self, seed: int) -> None:
        self.dice = dice = Random(seed)
        count = dice.choice((1, 2, 3, 3, 3, 4, 5))
        self.rig = Rig(
            count,
            spare=dice.choice((0, 0, 1, 3)),
            registered=dice.random() < 0.7,
            seed=seed,
            inflight_max=dice.choice((1, 2, 64)),
            append_bytes_max=dice.choice((1, 20, 1 << 18)),
            apply_bytes_max=dice.choice((1, 1 << 18)),
        )
        self.rig.chunk_bytes = dice.choice((20, 100, 1 << 18))
        if dice.random() < 0.3:
            self.rig.priorities = {id: dice.choice((0, 1, 1, 2)) for id in self.rig.ids} | {"n1": 1}
        for id in self.rig.ids:
            self.rig.start(id)
        if dice.random() < 0.6:
            self.rig.campaign("n1")  # Some runs begin with an election.
            self.rig.stabilize()
        turns = dice.choice((1, 0.5, 0.1))
        self.rig.turns_now = lambda: dice.random() < turns
        faults: dict[Callable[[], None], float] = {
            self.lose: 4,
            self.duplicate: 4,
            self.crash: 1,
            self.split: 0.7,
            self.stall: 1,
            self.hand_over: 0.5,
            self.doze: 1,
            self.refuse: 1,
            self.alter: dice.choice((0.5, 2)),
            self.lose_disk: 0.2,
            self.lose_entries: 1,
        }
        life: dict[Callable[[], None], float] = {
            self.deliver: 60,
            self.write_disk: 25,
            self.pass_time: 10,
            self.turn: 10,
            self.propose: 6,
            self.read: 3,
            self.restart: 5,
            self.mend: 4,
            self.compact: dice.choice((0, 1, 4)),
        }
        drawn = {act: weight * dice.choice((0.1, 0.5, 2)) for act, weight in faults.items() if dice.random() < 0.6}
        self.acts = life | drawn
        self.proposed = 0
        self.wiped: str | None = None
        """The node that has lost its data; only one per run, because more could lose committed entries."""

    def run(self) -> None:
        """Run with faults, then without them."""
        acts, weights = list(self.acts), list(self.acts.values())
        for act in self.dice.choices(acts, weights, k=STEPS):
            act()
        self.heal()

    # -- normal operation ----------------------------------------------------------------------------------------------

    def deliver(self) -> None:
        """Deliver one message: usually the oldest, sometimes any other."""
        if self.rig.network:
            self.rig.deliver(self._take())

    def write_disk(self) -> None:
        busy = [id for id in self.rig.rafts if self.rig.disks[id].waiting and not self.rig.disks[id].held]
        if busy:
            self.rig.disk_step(self.dice.choice(busy))

    def turn(self) -> None:
        if self.rig.rafts:
            self.rig.turn(self.dice.choice(sorted(self.rig.rafts)))

    def pass_time(self) -> None:
        """Let time pass until the next deadline, or for a short time."""
        due = min((raft.deadline, id) for id, raft in self.rig.rafts.items()) if self.rig.rafts else (0.0, "")
        if due[1] and self.dice.random() < 0.7 and due[0] < float("inf"):
            self.rig.now = max(self.rig.now, due[0])
            self.rig.tick(due[1])
        else:
            self.rig.now += self.dice.expovariate(1 / 20)

    def propose(self) -> None:
        for leader in self.rig.leaders[-2:]:
            self.proposed += 1
            self.rig.propose(leader.id, f"{self.proposed}".encode() * self.dice.choice((1, 10)))

    def read(self) -> None:
        for leader in self.rig.leaders:  # All nodes that believe that they lead, especially deposed ones.
            self.rig.read(leader.id)
        if self.rig.rafts:
            self.rig.read(self.dice.choice(sorted(self.rig.rafts)), follower=True)

    def restart(self) -> None:
        down = [id for id in self.rig.ids if id not in self.rig.rafts]
        if down:
            self.rig.start(self.dice.choice(down))

    def compact(self) -> None:
        """Let a node take a snapshot; after the second one, its log is compacted."""
        if self.rig.rafts:
            raft = self.rig.rafts[self.dice.choice(sorted(self.rig.rafts))]
            if raft.memberships.at(raft.log.last_applied).voters:  # As in `zraft.replica.compaction`.
                self.rig.snapshot(raft.id)

    def mend(self) -> None:
        """End the partition and one stall."""
        self.rig.cut.clear()
        held = [disk for disk in self.rig.disks.values() if disk.held]
        if held:
            self.dice.choice(held).held = False

    # -- faults --------------------------------------------------------------------------------------------------------

    def lose(self) -> None:
        if self.rig.network:
            self._take()

    def duplicate(self) -> None:
        """Insert a copy of a message anywhere in the queue, so that it may arrive long after the original."""
        if self.rig.network:
            copy = self.dice.choice(self.rig.network)
            self.rig.network.insert(self.dice.randint(0, len(self.rig.network)), copy)

    def crash(self) -> None:
        """Stop a node; the first few of its unfinished writes may have become durable."""
        if self.rig.rafts:
            id = self.dice.choice(sorted(self.rig.rafts))
            self.rig.crash(id, self.dice.randint(0, len(self.rig.disks[id].waiting)))

    def split(self) -> None:
        """Cut a random set of links, in one or both directions."""
        both = self.dice.random() < 0.7
        side = {id for id in self.rig.ids if self.dice.random() < 0.5}
        pairs = [(a, b) for a in self.rig.ids for b in self.rig.ids if (a in side) > (b in side)]
        self.rig.cut = {*pairs, *((b, a) for a, b in pairs if both)}

    def stall(self) -> None:
        self.rig.disks[self.dice.choice(self.rig.ids)].held = True

    def hand_over(self) -> None:
        for leader in self.rig.leaders:
            self.rig.transfer(leader.id, self.dice.choice([None, *self.rig.ids]))

    def doze(self) -> None:
        """Let time pass while no node's loop runs."""
        self.rig.now += self.dice.uniform(0, 1.5 * TIMEOUT_MAX_MS)

    def refuse(self) -> None:
        """Let a node's socket refuse a message."""
        for leader in self.rig.leaders:
            self.rig.refuse(leader.id, self.dice.choice(self.rig.ids))

    def alter(self) -> None:
        """Ask a leader for a random membership change."""
        for leader in self.rig.leaders:
            current = leader.memberships.current
            members = [*current.voters, *current.learners]
            others = [id for id in self.rig.ids if id not in members]
            verb = self.dice.choice(("add", "add", "replace", "promote", "demote", "remove", "remove", "renew"))
            nowhere = Endpoints("", "", "")
            if verb in ("add", "replace") and others:
                new = self.dice.choice(others)
                old = {new: self.dice.choice(current.voters)} if verb == "replace" and current.voters else {}
                change = Change(add={new: nowhere}, replacing=old, manual=self.dice.random() < 0.2)
            elif verb == "renew" and self.wiped in members:
                change = Change(renew=(self.wiped,))
            elif self.wiped is None:  # Otherwise one voter less could be too many.
                some = tuple(self.dice.sample(members, self.dice.choice((1, 1, 2)))) if len(members) > 1 else ()
                change = Change(**{verb: some}) if verb in ("promote", "demote", "remove") else Change()
            else:
                continue
            self.rig.change(leader.id, change)

    def lose_disk(self) -> None:
        """Let one node come back without its data."""
        # Every log must register all nodes. Before that, blank nodes cannot distinguish this from a new cluster.
        if self._may_lose_data():
            self.wiped = self.dice.choice(sorted(self.rig.rafts))
            self.rig.crash(self.wiped)
            self.rig.wipe(self.wiped)

    def lose_entries(self) -> None:
        """Let a node come back without the end of its log; one at a time, or no node might be able to lead."""
        rig = self.rig
        if not self._may_lose_data():
            return
        id = self.dice.choice(sorted(rig.rafts))
        rig.crash(id)
        disk = rig.disks[id]
        first = (disk.begins_after.last.index if disk.begins_after else 0) + 1
        disk.lose(self.dice.randint(first, len(disk.entries) + 1))

    def _may_lose_data(self) -> bool:
        rig = self.rig
        lacking = any(disk.lacks_entries for disk in rig.disks.values())
        return self.wiped is None and not lacking and len(rig.rafts) == len(rig.ids) and self._is_spared()

    def _is_spared(self) -> bool:
        """Return whether one more node may fail.

        Every membership that may be used must register all nodes, and have a quorum without any one of them.
        """
        memberships = [raft.memberships.current for raft in self.rig.rafts.values()]
        return all(
            len(known.voters) > 2 and not known.outgoing and {*known.voters} <= known.disk_ids.keys()
            for known in memberships
            if known.voters
        )

    # -- after the last fault ------------------------------------------------------------------------------------------

    def heal(self) -> None:
        """End all faults: soon there must be a leader that commits, and all logs must become equal."""
        rig = self.rig
        rig.cut.clear()
        rig.turns_now = lambda: True
        for disk in rig.disks.values():
            disk.held = False
        for id in rig.ids:
            if id not in rig.rafts:
                rig.start(id)
            rig.turn(id)
        rig.stabilize()
        until = self._round_ends_at() + HEAL_WITHIN_MS
        while not self._is_writable() and rig.now < until:
            rig.elapse(50, flowing=True)
        assert self._is_writable(), f"no leader takes proposals {HEAL_WITHIN_MS:.0f} ms after the last fault"
        rig.elapse(50, flowing=True)  # Nodes whose loop was paused run again.
        while not self._is_settled() and rig.now < until:
            rig.elapse(50, flowing=True)
        assert self._is_settled(), "members differ though all are connected"
        leader = rig.leaders[-1]
        made = rig.propose(leader.id, b"at last")
        context = rig.read(leader.id)
        rig.elapse(1_000, flowing=True)
        assert context in rig.confirmed, "a read on a healthy leader is not confirmed"
        assert made in {entry.id for entry in rig.witness.ledger}, "a healthy leader does not commit"
        if rig.leaders[-1:] != [leader]:  # A failback has just added an entry.
            rig.elapse(1_000, flowing=True)
        assert self._is_settled(), "what a healthy leader commits does not reach all nodes"

    def _round_ends_at(self) -> float:
        """Return when the votes that are under way are given up. Lost rounds and slow writes have lengthened that."""
        deadlines = [raft.deadline for raft in self.rig.rafts.values() if raft.rounds and raft.deadline < inf]
        return max([self.rig.now, *deadlines])

    def _is_settled(self) -> bool:
        # Every member that counts has applied the same log, and no membership change is unfinished.
        if not self._is_writable():
            return False
        leader = self.rig.leaders[-1]
        current = leader.memberships.current
        members = [self.rig.rafts[id] for id in (*current.voters, *current.learners) if id != self.wiped]
        logs = {tuple(self.rig.witness.log(raft)) for raft in members}
        applied = {raft.log.last_applied for raft in members}
        return len(logs) == 1 and applied == {len(self.rig.witness.ledger)} and not current.outgoing

    def _is_writable(self) -> bool:
        # There must be a leader that is established and is not transferring leadership.
        leaders = self.rig.leaders
        return bool(leaders) and leaders[-1].is_established and leaders[-1].role.transfer.current is None

    def _take(self) -> Packet:
        position = 0 if self.dice.random() < 0.7 else self.dice.randrange(len(self.rig.network))
        return self.rig.network.pop(position)


@pytest.mark.parametrize("seed", [int(ONE_SEED)] if ONE_SEED else range(SEEDS))
def test_random_history(seed: int) -> None:
    try:
        Chaos(seed).run()
    except AssertionError as failure:
        failure.add_note(f"replay: ZRAFT_SEED={seed} python -m pytest {os.path.relpath(__file__)}")
        raise
