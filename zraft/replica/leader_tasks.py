"""Entries that a leader proposes without a client request: expired sessions and commands requested by state machines.

A command requested by a state machine is a scheduled command (`zraft.machines.machine.Proactive`). A TICK entry moves
cluster time forward, so that a session can expire while no other entry is written.

Both are due in cluster time, which advances when a quorum answers a heartbeat round. Nothing is polled: the leader
sleeps until a round would advance cluster time far enough, and then starts one, unless a heartbeat is due at the same
time. An idle cluster needs no such rounds.

The replica drives `LeaderTasks` in two steps of each turn. At the end, `plan_next_turn` collects the tasks and finds
when the next one is due. At the start of a later turn, `propose` carries out that plan.
"""

from math import inf
from random import Random

import msgspec

from zraft.machines.keys import commands as keys
from zraft.machines.machine import ScheduledCommand
from zraft.machines.state import OWN_SESSION, Machines
from zraft.raft.core import Raft
from zraft.raft.leader import Leader
from zraft.raft.ready import ReadReady
from zraft.raft.types import EntryKind, Index, Term
from zraft.wire.requests import Batch

TICK_EVERY_MS = 1_000
"""Sessions that expire within the same interval of cluster time share one TICK."""
ROUND = 0
"""The context (the id) of reads that only start a heartbeat round, here and in `commit_poll`.

The contexts of clients' reads start at 1.
"""
_encode = msgspec.msgpack.Encoder().encode


class LeaderTasks:
    """Proposes the leader's own entries: scheduled commands of state machines, and expiry of sessions and tokens."""

    def __init__(self, raft: Raft, machines: Machines, random: Random) -> None:
        self._raft = raft
        self._machines = machines
        self._random = random
        self._term: Term = 0
        """The term to which the tasks belong; they are reset in a new term."""
        self._scheduled: dict[str, ScheduledCommand] = {}
        """Scheduled commands that are not proposed yet, by machine."""
        self._in_flight: dict[str, Index] = {}
        """The log index of each machine's scheduled command that is proposed, but not applied yet."""
        self._collected_at: Index = 0
        """The last applied index when the machines were last asked for scheduled commands."""
        self._due_ms: int | None = None
        """Cluster time of the next task, as of the end of the last turn."""
        self._wakes_at = inf
        """When `propose` has something to do, as of the end of the last turn."""
        self._awaits_round = False
        """Whether a heartbeat round that was started to advance cluster time is still unconfirmed."""
        self._is_blocked = False
        """Whether a task is due but the core accepts no proposals. Every heartbeat tries again."""

    def propose(self, now: float) -> None:
        """Propose the tasks that are due, or start the round that advances cluster time. The first step of a turn."""
        if now < self._wakes_at and not self._is_blocked:
            return
        leader = self._sync_with_term()
        if leader is None or self._due_ms is None:
            return
        self._is_blocked = False
        time_ms = leader.time_ms
        if self._due_ms <= time_ms:
            self._propose_due(time_ms, now)
        elif self._round_due_at(leader, self._due_ms) <= now:
            self._awaits_round = self._raft.read_index(ROUND, now)

    def forget_expired(self, wall_ms: int, now: float) -> None:
        """Propose to delete the expired tokens. Unlike a scheduled command, this is due by the wall clock."""
        if wall_ms < self._machines.keys.next_end_ms or self._sync_with_term() is None:
            return
        if self._in_flight.get(keys.MACHINE, 0) <= self._raft.log.last_applied:  # No such command is in flight.
            data = _encode(Batch(OWN_SESSION, 0, keys.MACHINE, [keys.encode(keys.Forget(wall_ms))]))
            id = self._raft.propose(EntryKind.COMMAND, data, now)
            self._in_flight[keys.MACHINE] = 0 if id is None else id.index

    def confirmed(self, reads: list[ReadReady]) -> list[ReadReady]:
        """Note whether the heartbeat round for cluster time is confirmed; return the reads of other modules."""
        others = [read for read in reads if read.context != ROUND]
        if len(others) < len(reads):
            self._awaits_round = False
        return others

    def plan_next_turn(self, now: float) -> float:
        """Collect the tasks after the entries of this turn, and record when `propose` has work; return that time."""
        leader = self._sync_with_term()
        self._wakes_at = inf if leader is None else self._plan(leader, now)
        return self._wakes_at

    @property
    def polls(self) -> bool:
        """Whether no turn may skip `propose`, since a task waits for a heartbeat's answers or for the wall clock."""
        return (self._due_ms is not None and self._wakes_at == inf) or bool(self._machines.keys.next_end_ms)

    def _plan(self, leader: Leader, now: float) -> float:
        """Update the tasks and `_due_ms`; return when `propose` has work, by the node's clock."""
        self._collect_scheduled()
        due_ms = self._due_ms = self._next_due_ms()
        if due_ms is None or self._is_blocked:
            return inf
        return now if due_ms <= leader.time_ms else self._round_due_at(leader, due_ms)

    def _sync_with_term(self) -> Leader | None:
        """Drop the tasks of an earlier term; return this node's role if it is an established leader, or else None."""
        raft = self._raft
        if not raft.is_established:
            return None
        if self._term != raft.term:
            self._term = raft.term
            self._scheduled = {}
            self._in_flight = {}
            self._collected_at = 0
            self._due_ms = None
            self._awaits_round = False
            self._is_blocked = False
        assert isinstance(raft.role, Leader), "only a leader is established"
        return raft.role

    def _collect_scheduled(self) -> None:
        """Ask each machine for its next scheduled command, unless its previous one is still to be applied."""
        applied = self._raft.log.last_applied
        if applied == self._collected_at:
            return
        self._collected_at = applied
        for name in self._machines.proactive:
            if self._in_flight.get(name, 0) > applied:
                continue
            self._in_flight.pop(name, None)
            scheduled = self._machines.next_scheduled(name, self._random)
            if scheduled is None:
                self._scheduled.pop(name, None)
            else:
                self._scheduled[name] = scheduled

    def _propose_due(self, time_ms: int, now: float) -> None:
        for name, scheduled in list(self._scheduled.items()):
            if scheduled.due_ms <= time_ms:
                self._propose_scheduled(name, scheduled, now)
        tick_due_ms = self._tick_due_ms()
        if tick_due_ms is not None and tick_due_ms <= time_ms:
            id = self._raft.propose(EntryKind.TICK, b"", now)
            self._is_blocked |= id is None

    def _propose_scheduled(self, name: str, scheduled: ScheduledCommand, now: float) -> None:
        data = _encode(Batch(OWN_SESSION, 0, name, [scheduled.command]))
        id = self._raft.propose(EntryKind.COMMAND, data, now)
        if id is None:
            self._is_blocked = True
            return
        del self._scheduled[name]
        self._in_flight[name] = id.index

    def _next_due_ms(self) -> int | None:
        """Return the cluster time of the earliest task; None if there is no task."""
        due_ms = self._tick_due_ms()
        for scheduled in self._scheduled.values():
            if due_ms is None or scheduled.due_ms < due_ms:
                due_ms = scheduled.due_ms
        return due_ms

    def _tick_due_ms(self) -> int | None:
        """Return the cluster time at which a TICK is due; None if an entry in the log already suffices."""
        lives_until_ms = self._machines.sessions.next_expiry_ms
        if lives_until_ms is None or self._raft.log.last_time_ms > lives_until_ms:
            return None
        return (lives_until_ms // TICK_EVERY_MS + 1) * TICK_EVERY_MS

    def _round_due_at(self, leader: Leader, due_ms: int) -> float:
        """Return when to start a round that advances cluster time to `due_ms`; infinite if one is in flight."""
        if self._awaits_round:
            return inf
        moment = leader.earliest_round_for(due_ms)
        # A round sent since then suffices; its answers or the next heartbeat start the next turn.
        return inf if leader.rounds.newest_sent_at >= moment else moment
