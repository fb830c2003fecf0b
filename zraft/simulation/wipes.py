"""A majority loses its data, while the *survivors* are up, down or partitioned (I39 to I41, and L13).

Empty nodes that hear no survivor found a second cluster, with the same terms and indexes as the first. So this runs in
a cluster of its own. Its checker does not use the registered data directories, as the nodes do. It identifies a
*founding* by its first entry.
"""

from collections import Counter, defaultdict
from collections.abc import Callable

import msgspec

from zraft.machines.state import Machines, Result
from zraft.raft.messages import InstallSnapshot
from zraft.raft.ready import Write
from zraft.raft.types import Entry, EntryKind, Index, NodeId, Snapshot, Term
from zraft.replica.membership.foundings import FOUNDING_TIMEOUTS
from zraft.simulation.disasters import SETTLE_TIMEOUTS, STEADY_TIMEOUTS, Operated, side_plan
from zraft.simulation.faults import Nemesis
from zraft.simulation.invariants import InvariantChecker, LeaderScripts, Observed, StateDigests
from zraft.simulation.network import between
from zraft.simulation.plan import LASTING_FAULTS, Plan
from zraft.simulation.timeline import chance
from zraft.simulation.violation import Violation
from zraft.wire.script_lease import PeerMessage

FATES = ("up", "down", "partitioned")
"""Where the survivors are when the others start without their data."""
SNAPSHOT_BYTES_MAX = 1_000
"""So that a second founding soon has a snapshot to send."""


def wipe_plan(plan: Plan) -> Plan:
    """Return the plan of this cluster: three or five voters, which wait for each other as long as real ones do."""
    base = side_plan(plan)
    return msgspec.structs.replace(
        base,
        nodes=(count := 5 if plan.nodes > 3 else 3),  # noqa: PLR2004
        spare=0,
        priorities=(1,) * count,
        faults={kind: rate for kind, rate in base.faults.items() if kind not in LASTING_FAULTS},
        snapshot_bytes=min(plan.snapshot_bytes, SNAPSHOT_BYTES_MAX),
        founding_wait_ms=int(FOUNDING_TIMEOUTS * base.election_upper_ms),
    )


class FoundingChecker(InvariantChecker):
    """Replaces the checks that need one committed log by checks for each founding."""

    def __init__(self, digest_entries: int, empty_state: Callable[[], Machines]) -> None:
        super().__init__(digest_entries, empty_state)
        self.foundings: list[Entry] = []
        """The foundings that have committed an entry, oldest first."""
        self.founding_of: dict[str, Entry] = {}
        """The founding of each data directory that has a committed entry."""
        self._commit_of: Counter[str] = Counter()
        """The commit index of each data directory after its last turn."""
        self._writers: defaultdict[Entry, set[Entry]] = defaultdict(set)
        """The foundings whose leaders have written an entry."""
        self._senders: dict[bytes, Entry] = {}
        """The founding that has sent a snapshot, by its digest."""
        self._applied: dict[tuple[Entry, Index], Entry] = {}
        self.scripts = _Jobs(self)
        self.states = _Uncompared(self.committed, self.checked, digest_entries, empty_state)

    def is_outsider(self, process: Observed) -> bool:
        """Return whether a process has the data of a founding after which there was another."""
        return self.founding_of.get(process.durable.disk_id) in self.foundings[:-1]

    def _founding(self, process: Observed) -> Entry:
        """Return the founding of a log that is not empty."""
        if known := self.founding_of.get(process.durable.disk_id):
            return known
        if not process.raft.log.base.index:
            return process.raft.log.entry(1)
        newest = process.raft.snapshots.newest
        assert newest is not None, "a log that begins later has a snapshot"
        return self._senders[newest.sha256]

    def check_message(self, process: Observed, target: NodeId, message: PeerMessage) -> None:
        """Record which founding sends a snapshot."""
        if isinstance(message, InstallSnapshot):
            self._senders[message.snapshot.sha256] = self._founding(process)

    def check_write(self, process: Observed, write: Write) -> None:
        """Check that a node keeps its committed entries, and stores nothing of another founding (I39)."""
        disk_id = process.durable.disk_id
        if process.raft.leader == process.id:
            for entry in write.entries:
                self._writers[entry].add(self._founding(process))
        if (own := self.founding_of.get(disk_id)) is None:
            return
        self.checked["I39"] += 1
        if write.truncate_from is not None and write.truncate_from <= self._commit_of[disk_id]:
            raise Violation("I39", f"{process.id} removes its committed entry {write.truncate_from}")
        if write.begins_after is not None and self._senders.get(write.begins_after.sha256, own) != own:
            raise Violation("I39", f"{process.id} installs a snapshot of another founding")
        for entry in write.entries:
            if own not in self._writers.get(entry, {own}):
                raise Violation("I39", f"{process.id} stores {entry} of another founding")

    def check_commit(self, process: Observed) -> None:
        """Record that a founding has committed an entry."""
        process.notes.commit_index = process.raft.log.commit_index
        founding = self._founding(process)
        if founding not in self.foundings:
            self.foundings.append(founding)

    def check_applied(self, process: Observed, entry: Entry, result: Result, batch: tuple[int, int] | None) -> None:
        """Check that the nodes of a founding apply the same entries (I5)."""
        if (known := self._applied.setdefault((self._founding(process), entry.index), entry)) != entry:
            raise Violation("I5", f"{process.id} applies {entry}; another node of its founding has applied {known}")

    def check_turn(self, process: Observed) -> None:
        """Tie a data directory to its founding, once it has applied an entry that is on its disk."""
        disk_id = process.durable.disk_id
        self._commit_of[disk_id] = process.raft.log.commit_index
        if process.machines.index and process.durable.last_index:
            self.founding_of[disk_id] = self._founding(process)


class _Jobs(LeaderScripts):
    """Checks that a survivor starts no job beside another founding (I41). Two foundings give the same tokens."""

    def __init__(self, checker: FoundingChecker) -> None:
        super().__init__(checker.leaders, checker.committed, checker.checked)
        self._checker = checker

    def started(self, guard: object, node: NodeId, token: Term, *, lasting: bool) -> None:
        self._checked["I41"] += 1
        process = self._checker.running.get(node)
        if process is not None and self._checker.is_outsider(process):
            raise Violation("I41", f"{node} starts a script with the token {token}")


class _Uncompared(StateDigests):
    """Compares no snapshots: those of two foundings differ at the same index."""

    def check_saved(self, process: Observed, snapshot: Snapshot) -> None:
        pass

    def check_restored(self, process: Observed) -> None:
        pass


class Wipes(Operated):
    """A simulated cluster, of which a majority loses its data."""

    def __init__(self, plan: Plan) -> None:
        super().__init__(wipe_plan(plan))
        self.checker = self.context.checker = FoundingChecker(plan.digest_entries, self.context.empty_state)
        self._random = self.context.random.of("wipes")
        self._nemesis = Nemesis(self.simulation)
        self.fate = self._random.choice(FATES)

    def run(self) -> None:
        """Found a cluster, and empty a majority; raise `Violation` if an invariant does not hold."""
        ids = self.context.ids
        self.boot(*ids)
        self._write(self.context.plan.heartbeat_ms)
        unfilled = self._halt_a_founder() if chance(self._random, 0.3) else []
        filled = [id for id in ids if id not in unfilled]
        self._nemesis.start()
        self._wait(STEADY_TIMEOUTS * self._random.random())
        if not self._soon(lambda: all(map(self._has_data, filled))):
            return
        survivors = self._random.sample(filled, self._random.randint(1, len(ids) // 2))
        wiped = [id for id in filled if id not in survivors]
        self.context.hits["wipe_majority"] += 1
        if self.fate == "up":
            self._wipe_beside(survivors, wiped)
        else:
            self._wipe_without(survivors, wiped)

    def _halt_a_founder(self) -> list[NodeId]:
        """Halt a node that the first leader has registered, before it has an entry. It is empty, and not wiped."""
        if not self._soon(lambda: any(self.simulation.leaders())):
            return []
        leader = next(self.simulation.leaders())
        halted = [id for id in leader.raft.memberships.current.disk_ids if id != leader.id][:1]
        self.halt(*halted)
        return halted

    def _wipe_beside(self, survivors: list[NodeId], wiped: list[NodeId]) -> None:
        """Check that nothing is founded while the survivors answer, nor later by the nodes that have heard them."""
        self._end_faults(self._nemesis)
        self.boot(*survivors)
        self._wait(STEADY_TIMEOUTS)
        self._wipe(wiped)
        self.boot(*self.context.ids)
        self._wait(FOUNDING_TIMEOUTS + STEADY_TIMEOUTS)
        self.halt(*self.context.ids)
        self.boot(*(id for id in self.context.ids if id not in survivors))
        self._wait(FOUNDING_TIMEOUTS + STEADY_TIMEOUTS)
        self.checker.checked["I40"] += 1
        if len(self.checker.foundings) > 1:
            raise Violation("I40", f"{', '.join(wiped)} found a cluster, although {', '.join(survivors)} answered")

    def _wipe_without(self, survivors: list[NodeId], wiped: list[NodeId]) -> None:
        """Let the others found a cluster. Then bring the survivors back, also during an election."""
        others = [id for id in self.context.ids if id not in survivors]
        reconnect = self.context.network.cut(between(survivors, others))
        if self.fate == "down":
            self.halt(*survivors)
        self._wipe(wiped)
        self.boot(*others)
        if not self._soon(lambda: len(self.checker.foundings) > 1 and all(map(self._has_data, others))):
            return
        self.context.hits["second_founding"] += 1
        self._wait(STEADY_TIMEOUTS * self._random.random())
        reconnect()
        self.boot(*survivors)
        self._wait(STEADY_TIMEOUTS * self._random.random())
        self.halt(*self._random.sample(others, self._random.randint(1, len(others))))
        self._wait(1)
        self._end_faults(self._nemesis)
        self.boot(*self.context.ids)
        self.checker.checked["L13"] += 1
        if not self._soon(lambda: self._stay_out(survivors)):
            raise Violation("L13", f"the survivors are {', '.join(survivors)}")
        self._wait(STEADY_TIMEOUTS)

    def _stay_out(self, survivors: list[NodeId]) -> bool:
        """Return whether the second founding serves, and all survivors say that they stay out."""
        if not any(each.raft.is_established and each.id not in survivors for each in self.simulation.leaders()):
            return False
        processes = [self.simulation.nodes[id].process for id in survivors]
        return all(each is not None and each.replica.status().stays_out for each in processes)

    def _has_data(self, id: NodeId) -> bool:
        """Return whether a node has applied an entry, and has stored a script lease or a snapshot to show it."""
        durable = self.simulation.nodes[id].durable
        if durable is None or durable.disk_id not in self.checker.founding_of:
            return False
        return durable.base.index > 0 or any(each.kind == EntryKind.SCRIPT_LEASE for each in durable.after([]).entries)

    def _wipe(self, ids: list[NodeId]) -> None:
        for id in ids:
            self.simulation.nodes[id].wipe()

    def _wait(self, timeouts: float) -> None:
        self.simulation.run_for(timeouts * self._timeout_ms)

    def _soon(self, condition: Callable[[], object]) -> bool:
        return self.simulation.run_until(condition, SETTLE_TIMEOUTS * self._timeout_ms)
