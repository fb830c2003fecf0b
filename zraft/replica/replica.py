"""One node without I/O: connects the Raft core with disk, state machines, clients and the job.

Only `Replica._carry_out` carries out a `Ready`. The node process supplies the real clock, network,
disk and guard; a simulator supplies virtual ones. The code between them is the same.

A `Ready` is the list of what the core has decided: messages to send, writes, and entries to apply. A *part* is a
component that works beside the core (`assembly`). A *quiet* turn concerns only the core, and skips the parts. The
*jobs of the `Worker`* are the tasks that use the replicated state, and have nothing to do with the user's job.

A *generation* is the life of a cluster between two forced recoveries. Messages of another generation never reach the
core. A node that a recovery has left behind *stays out*, and one that stays out or may have to *abstains*: it neither
votes nor serves.
"""

from collections import deque
from collections.abc import Callable, Collection
from functools import partial
from math import inf
from typing import Any

import msgspec

from zraft.hooks.deciding.scheduler import HookScheduler
from zraft.hooks.running.guard_reports import Ended, GuardReport
from zraft.machines.keys.commands import Key
from zraft.machines.kv.commands import CHANGES
from zraft.machines.state import Result
from zraft.machines.work import Work
from zraft.raft import invariants
from zraft.raft.core import Raft
from zraft.raft.messages import (
    AppendEntries,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    Message,
    PreVote,
    RequestVote,
    RequestVoteResponse,
)
from zraft.raft.ready import Note, Ready, RoleChange, Write
from zraft.raft.types import Endpoints, Entry, EntryKind, Index, NodeId, Schemas, Term
from zraft.replica import log_text
from zraft.replica.assembly import assemble, schedules
from zraft.replica.budget import IsLate, Job, Worker, by_clock
from zraft.replica.environment import Environment
from zraft.replica.inputs import Options, Stored
from zraft.replica.leader_tasks import ROUND
from zraft.replica.membership import forks
from zraft.replica.parts import Turn
from zraft.replica.quiet import QuietTurns
from zraft.replica.requests.access import sees_private_status, sees_values
from zraft.replica.requests.assumed_stops import assumed_stop
from zraft.wire.comparison import Digests, Inquiry, Report
from zraft.wire.event_types import EntryEvent, HeartbeatEvent, HookEvent, RoleEvent, TransferEvent
from zraft.wire.generations import ORIGINAL, Generation, Presence
from zraft.wire.moves import AddressAnswer, AddressClaim
from zraft.wire.requests import (
    QUERY_WATCHES,
    AssumeStopped,
    BackupRequest,
    CleanUp,
    Commands,
    From,
    Hello,
    Outcome,
    Queries,
    RecentEvents,
    Reply,
    Status,
    StatusRequest,
    VerifyRequest,
)
from zraft.wire.script_lease import NO_SECRET, Notice, PeerMessage
from zraft.wire.transfer_words import STOPPING

ROUNDS_LOST_EVERY_MS = 10_000.0
"""The minimum time between log lines about lost heartbeat rounds. A leader loses several before it steps down."""
ENTRY_KEPT_BYTES_MAX = 16 << 10
"""The event text of a larger entry is made at once; otherwise the queued event would keep the whole entry in memory."""

_IN_OWN_TERM = (Heartbeat, HeartbeatResponse, RequestVote, RequestVoteResponse)
"""Messages whose term their sender has reached. That of a pre-vote is only a proposal."""


def _term_reached(message: object) -> Term:
    """Return the term that the sender has reached; 0 if the message does not say.

    A guard gives signs of life only after its lease has ended, so it counts as being past that term.
    """
    if isinstance(message, Notice) and message.secret == NO_SECRET:
        return message.term + 1
    return message.term if isinstance(message, _IN_OWN_TERM) else 0


class Replica:
    """One member of the cluster: drives the Raft core, the state machines and the hooks, without I/O of its own.

    In each turn, the caller first calls `tick`. It then passes on what has arrived (`receive`, `request`, `disk_done`,
    `guard_reported`), and calls `turn`. Unless `busy` is set, it may then sleep until `deadline`.
    """

    _unlogged_lost_rounds = 0
    """How many lost heartbeat rounds were not logged since the last line about one."""
    _lost_round_logged_at = -ROUNDS_LOST_EVERY_MS
    """When that line was written."""
    _knew_leader = False
    """Whether this node knew a leader at the last role change."""
    _led = False
    """Whether this node was leader at the last role change."""
    _parts_deadline = -inf
    """The next deadline of any part but the core and the script lease."""
    busy = False
    """More work is ready than one turn may do. Call `turn` again at once, after polling the sockets."""

    def __init__(self, options: Options, stored: Stored, environment: Environment, scheduler: HookScheduler) -> None:
        machines = stored.machines
        entries = stored.recovered.entries
        machines.own.check_log((each for each in entries if each.index > machines.index), machines.feature_level)
        self._options = options
        self._environment = environment
        self._machines = machines
        self._publisher = environment.publisher
        self._host = environment.host
        self._log = environment.log
        self._turn = turn = Turn(environment.clock.now_ms())
        self.raft = raft = Raft(
            settings=options.settings,
            recovered=stored.recovered,
            bootstrap=options.bootstrap,
            random=environment.random,
            now=turn.now,
        )
        self._parts = parts = assemble(raft, options, stored, environment, scheduler=scheduler, turn=turn)
        self.pending = parts.pending
        self.placement = parts.placement
        self.lease_holder = parts.lease_holder
        self.generations = parts.generations
        self.moves = parts.moves
        self.comparison = parts.comparison
        self._schedules = schedules(
            raft=raft, machines=machines, parts=parts, turn=turn, wall_ms=environment.clock.wall_ms
        )
        raft.set_policy(msgspec.structs.replace(raft.policy, check_leaving=self._check_leaving))
        self.heartbeats = options.heartbeats
        self.deadline = raft.deadline
        """When to call `tick` and `turn` next, if nothing happens before."""
        self._first_new_index = raft.log.last_index + 1
        """Entries before this index were recovered; their events were published by an earlier process."""
        self._waiting: deque[Write] = deque()
        """Writes whose responses wait for the disk, in order."""
        self._committed = turn.committed
        self._budget = environment.budget or by_clock(environment.clock.now_ms)
        self._worker = self._new_worker()
        self._quiet = QuietTurns()

    def _new_worker(self) -> Worker:
        jobs: list[tuple[Callable[[], object], Job]] = [
            (lambda: self._committed, self._apply_committed),
            (self._parts.compaction.is_due, self._parts.compaction.take),
            (self.pending.has_reads, partial(self.pending.answer_reads, now_ms=self._environment.clock.now_ms)),
            (self.pending.watches.has_work, self.pending.watches.serve),
            (self._parts.query_watches.has_work, self._parts.query_watches.serve),
        ]
        return Worker(self._budget, jobs)

    # -- input ---------------------------------------------------------------------------------------------------------

    def tick(self) -> float:
        """Read the clock, run the core's timers if they are due, and return the time.

        Must come first in every turn, so that no message is handled with an outdated time.
        """
        self._turn.now = self._environment.clock.now_ms()
        if self._turn.now >= self.deadline:
            self.raft.tick(self._turn.now)
            self._parts.stalls.look(self._turn.now)
        return self._turn.now

    def receive(
        self, source: NodeId, message: PeerMessage, address: str = "", generation: Generation = ORIGINAL
    ) -> None:
        """Handle a message from a peer or from its guard. `address` is where the peer says that it is."""
        self._quiet.received(message, is_watched=self.pending.watches.is_waiting)
        if is_followed := self.lease_holder.last_holder.follows(source):
            self.placement.heard_from(source, _term_reached(message))
            self._need_parts_if_stale()
        if isinstance(message, Notice):
            if message.secret == NO_SECRET:
                self.placement.heard_guard(source, message)
            else:
                self.lease_holder.notices.take(source, message)
                self.placement.recorder.heard_notice(source, message)
        elif isinstance(message, Presence):
            self.generations.receive(source, message, self._turn.now)
            self._parts.foundings.heard(source, message, self._turn.now)
        elif generation != self.generations.mark.generation:
            self._quiet.need_parts()
            self.generations.called(source, generation, message, address=address, now=self._turn.now)
        elif not self.generations.mark.stays_out_for:
            self._receive_own(source, message, address, is_followed=is_followed)

    def _receive_own(
        self,
        source: NodeId,
        message: Message | Inquiry | Report | AddressClaim | AddressAnswer,
        address: str,
        *,
        is_followed: bool,
    ) -> None:
        """Handle a message of this node's generation. For `is_followed`, see `LastHolder.follows`."""
        if not self._parts.foundings.admits(source, message, self._turn.now):
            return
        if isinstance(message, (Heartbeat, HeartbeatResponse)):
            if self.moves.admits(source, address, message, self._turn.now):
                self._receive_heartbeat(source, message, is_followed=is_followed)
        elif isinstance(message, (Inquiry, Report)):
            self._parts.verifier.receive(source, message, self._turn.now)
            self._quiet.need_parts(self._parts.verifier.due_at)
        elif isinstance(message, (AddressClaim, AddressAnswer)):
            self.moves.receive(source, message, self._turn.now)
        elif self.moves.admits(source, address, message, self._turn.now):
            if isinstance(message, (PreVote, RequestVote)) and message.notice:
                self.lease_holder.notices.handle_attached(source, message.notice)
            if isinstance(message, AppendEntries) and self._parts.compaction.is_overrun and _has_commands(message):
                return  # Drop the message: the leader sends it again.
            self.raft.step(source, message, self._turn.now)

    def _receive_heartbeat(self, source: NodeId, message: Heartbeat | HeartbeatResponse, *, is_followed: bool) -> None:
        """Handle a heartbeat or its answer, with what they report beside Raft's own fields."""
        if is_followed:
            self._heard_condition(source, message)
        if isinstance(message, Heartbeat):
            self._note_heartbeat("received", source, message.round)
            # An interim leader may still hand over, and an unproven one has not yet shown that it can run the job.
            # The hooks of a follower depend on both.
            confirmed_term = 0 if message.is_interim else message.term
            if self.raft.confirmed_term != confirmed_term or self.raft.is_leader_unproven is not message.is_unproven:
                self.placement.is_stale = True
            if message.required:  # The enabled schemas of the user's machines, sent if this node lacks some.
                self._machines.own.require(message.required)
            self.placement.heard(source, message.report)
        elif message.report:
            self.placement.heard(source, message.report)
        self._need_parts_if_stale()
        self.raft.step(source, message, self._turn.now)

    def _heard_condition(self, source: NodeId, message: Heartbeat | HeartbeatResponse) -> None:
        """Pass on what a peer reports of its job and its hooks, which the wait for the last holder needs."""
        answers_outdated_term = isinstance(message, HeartbeatResponse) and not message.round
        if not answers_outdated_term:  # Such an answer has no report.
            self.placement.heard_condition(source, message.term, message.report or {})
            self._need_parts_if_stale()

    def _check_leaving(self, nodes: Collection[NodeId]) -> None:
        """Raise unless the job lets these members leave. It may have to stop first, so the next turn looks at it."""
        self.placement.is_stale = True
        self._quiet.need_parts()
        self.placement.removals.check(nodes, self._turn.now)

    def _need_parts_if_stale(self) -> None:
        """Prevent a quiet turn if `placement` has to re-evaluate the script lease."""
        if self.placement.is_stale:
            self._quiet.need_parts()

    def request(self, client: bytes, request: Any, batch: bytes | None, key: Key | None = None) -> None:
        """Handle a client's request. A `key` must have passed `Access.check`; None stands for the cluster secret."""
        self._quiet.requested(request)
        match request:
            case Hello():
                hello = self.hello()
                self._environment.network.reply(client, Reply(request.id, Outcome.DONE, hello, self.raft.leader))
            case StatusRequest():
                visibility = {"with_values": sees_values(key), "with_private": sees_private_status(key)}
                status = msgspec.to_builtins(self.status(request.log, request.until, **visibility))
                self._environment.network.reply(client, Reply(request.id, Outcome.DONE, status, self.raft.leader))
            case RecentEvents():
                kept = self._publisher.recent(request.count, only_hooks=request.only_hooks)
                recent = [msgspec.to_builtins(event) for event in kept]
                self._environment.network.reply(client, Reply(request.id, Outcome.DONE, recent, self.raft.leader))
            case BackupRequest() if self.generations.mark.stays_out_for and request.source != From.LEADER:
                # A node that stays out has no leader, but its own state can still be saved.
                self.pending.request(
                    client, msgspec.structs.replace(request, is_stale=True), batch, now=self._turn.now, key=key
                )
            case _ if self.raft.policy.abstains:
                why = self.generations.refusal()
                self._refuse(client, request.id, why, leader=None)
            case Queries() if _reads_own_state(request) and (why := self._parts.commit_record.refusal()):
                self._refuse(client, request.id, why, leader=self.raft.leader)
            case AssumeStopped() | CleanUp():
                self._environment.network.reply(client, self._about_stop(request))
            case VerifyRequest():
                self._parts.verifier.request(client, request, self._turn.now)
            case Queries() if request.machine == QUERY_WATCHES:
                self._parts.query_watches.request(client, request, self._turn.now, key)
            case Commands() if self._parts.compaction.is_overrun:
                why = "busy: its log grows faster than it can write snapshots"
                self._refuse(client, request.id, why, leader=self.raft.leader)
            case _ if self.placement.differs and (why := self._divergence_refusal(request)):
                self._refuse(client, request.id, why, leader=self.raft.leader)
            case _:
                self.pending.request(client, request, batch, now=self._turn.now, key=key)

    def _about_stop(self, request: AssumeStopped | CleanUp) -> Reply:
        """Carry out a request about the stop of the job that needs no log entry."""
        if isinstance(request, AssumeStopped):
            return assumed_stop(request, self.raft, self._machines, self.placement, self._environment)
        self.placement.clean_up()
        return Reply(request.id, Outcome.DONE, None, self.raft.leader)

    def _refuse(self, client: bytes, request_id: int, why: str, *, leader: NodeId | None) -> None:
        self._environment.network.reply(client, Reply(request_id, Outcome.REFUSED, leader=leader, message=why))

    def hello(self) -> dict[str, Any]:
        """Return the answer to a `Hello`."""
        hello = {"node": self.raft.id, "leader": self.raft.leader, "term": self.raft.term, **self._host.hello()}
        current = self.raft.memberships.current
        former = {
            node: [each.client for each in left] for node, left in self._options.addresses.former(current).items()
        }
        optional = {"barred": current.barred, "former": former, "refusal": self.generations.refusal()}
        return hello | {name: each for name, each in optional.items() if each}

    def _divergence_refusal(self, request: Any) -> str:
        """Return why this node must not answer a read or begin a backup; empty if it may, and for other requests."""
        if isinstance(request, Queries):
            return self.comparison.refusal(request.machine)
        if not isinstance(request, BackupRequest) or request.offset:
            return ""
        if request.is_stale and self.generations.forks.is_seen(self._turn.now):
            return ""  # The repair of a fork begins with this backup: what differs is what no other node has.
        return self.comparison.refusal()

    def disk_done(self) -> None:
        """Handle completed writes and snapshots.

        Never call this while a `Ready` is carried out: a finished snapshot of the leader would change the log under it.
        """
        # A write concerns the parts if committed entries wait for it, or if a watch may.
        is_awaited = self.raft.log.commit_index > self.raft.log.stable_index or self.pending.watches.is_waiting
        self._complete_writes()
        if self._parts.compaction.handle_disk_events() or is_awaited:
            self._quiet.need_parts()

    def _complete_writes(self) -> None:
        """Send the responses of completed writes, then report the writes to the core."""
        for place, id in enumerate(self._environment.disk.completed()):
            write = self._waiting.popleft()
            assert write.id == id, f"write {id} completed before {write.id}"
            if write.term == self.raft.term:  # Responses of an older term are dropped.
                self._send(write.responses)
            self.raft.written(id, self._environment.clock.now_ms())
            if place == 0 and write.touches_disk:  # The later ones may have shared its sync.
                self.placement.written()

    def guard_reported(self, report: GuardReport) -> HookEvent | None:
        """Handle a report of the guard: publish, log and return the `hook` event that it describes, if any."""
        event = self.placement.reported(report)
        if event is not None:
            self._publisher.publish(event)
            self.placement.recorder.observe(event, report.late_ms if isinstance(report, Ended) else 0)
            level, line = log_text.hook_line(event)
            if self._environment.log_at is not None and event.at_ms is not None:
                self._environment.log_at(level, line, event.at_ms)
            else:
                self._log(level, line)
        return event

    def stop_hooks(self) -> None:
        """Order the hooks of a clean stop: the job is ended, then the stop hook or the follower hook runs."""
        self.lease_holder.stop()

    def digests_to_keep(self, wait: Callable[[], object]) -> Digests | None:
        """Return the digests that the next process should check its replay with; see `ReplayCheck.digests`."""
        return None if self._committed else self._parts.replay_check.digests(wait)

    def transfer_leadership(self) -> bool:
        """Start a leadership transfer before a clean stop; return False if that is not needed or not possible."""
        self.placement.expect_stop()
        return self.raft.transfer(None, self._environment.clock.now_ms(), STOPPING, is_leaving=True) is not None

    # -- one turn ------------------------------------------------------------------------------------------------------

    def turn(self) -> None:
        """Do all that is due, as far as the budget of a turn allows; see `zraft.replica.budget`.

        A quiet turn is a shortcut with the same effect, for turns that concern only the core; see `quiet`.
        """
        is_quiet = self._begin_turn()

        # 1. Take each `Ready`, in which the core says what it has decided.
        while not self.busy and (ready := self.raft.ready()) is not None:
            # 2. Carry it out.
            is_quiet = is_quiet and self._stays_quiet(ready)
            self._carry_out(ready)
            if is_quiet and ready.write is None:
                break  # Only a completed write would lead to another one.

        # 3. Run the parts: apply entries, answer clients, and order hooks.
        if is_quiet:
            self._run_script_lease_alone()
        else:
            self._run_parts()

    def _begin_turn(self) -> bool:
        """Let the parts propose what is due, unless the turn is quiet; return whether it is."""
        self.busy = False
        now = self._turn.now
        if self._quiet.begin_turn(now):
            # A quiet turn skips `moves`, which must still know when this node last had a leader.
            self.moves.led_at = now if self._led else max(self.moves.led_at, self.raft.role.timer_from)
            return True
        self._turn.is_late = self._budget()
        self._schedules[self._led].run_early(now)
        return False

    def _stays_quiet(self, ready: Ready) -> bool:
        """Return whether a quiet turn can carry out this `Ready`. Otherwise the turn gets a budget for its work."""
        if ready.is_routine:
            invariants.check(self.raft)
            return True
        self._turn.is_late = self._budget()
        return False

    def _run_script_lease_alone(self) -> None:
        """Finish a quiet turn: renew the script lease, and set the next deadline."""
        self._parts.compaction.after_heartbeat = False
        placement = self.placement
        if self._led or placement.is_stale or self._turn.now >= placement.deadline:
            self.busy = placement.turn(self._environment.clock.now_ms(), self._parts.reporter.publish)
        self.deadline = min(self.raft.deadline, placement.deadline, self._parts_deadline)

    def _run_parts(self) -> None:
        """Run the jobs of the `Worker` and the late parts, and plan the next turn."""
        self._run_jobs()
        invariants.check(self.raft)
        now = self._environment.clock.now_ms()
        parts = self._schedules[self._led]
        self.busy = parts.run_late(now) or self.busy  # One of them is `placement`, which orders hooks.
        self._parts_deadline = parts.deadline(now)
        self.deadline = min(self._parts_deadline, self.raft.deadline, self.placement.deadline)
        if self.busy or self.raft.role.leader is None:
            self._quiet.need_parts()
        else:
            self._quiet.need_parts(min(self._parts_deadline, parts.due_at()))

    def _run_jobs(self) -> None:
        """Run the jobs of the `Worker`: apply entries, and answer reads and watches, until the budget is spent."""
        applied = self.raft.log.last_applied
        last = self.raft.log.last_index
        self.busy = self._worker.run(self._turn.is_late) or self.busy
        if self._led and self.pending.answer_keep_alives(self._budget, self._environment.clock.now_ms):
            self.busy = True
        # The core may have a new `Ready` after entries were applied, or after a read has proposed a tick.
        if self.raft.log.last_applied != applied or self.raft.log.last_index != last:
            self.busy = True

    def _carry_out(self, ready: Ready) -> None:
        """Carry out `ready` in the order of its fields. Safety depends on this order."""
        self._send_and_write(ready)
        for piece in ready.pieces:
            self._environment.disk.receive(piece)
        if ready.install is not None:
            self._worker.abandon()
            self._committed.clear()
            self._parts.compaction.install(ready.install)
            self.pending.levels.applied()
            self.comparison.restored()
            self.pending.keys_changed()
        if ready.committed:
            # A backlog begins now, unless earlier entries still wait.
            self._turn.behind_since = self._turn.behind_since if self._committed else self._turn.now
            self._committed += ready.committed
            self._worker.run(self._turn.is_late)
            self.busy = ready.committed[-1].index < self.raft.log.commit_index
        if ready.reads:
            self.pending.confirmed(self._parts.leader_tasks.confirmed(ready.reads))
        if ready.lost_reads:
            self.pending.reads_lost([context for context in ready.lost_reads if context != ROUND])
        for note in ready.notes:
            self.placement.noted(note)
            self._report(note)
        if ready.role_change is not None:
            self._change_role(ready.role_change)

    def _send_and_write(self, ready: Ready) -> None:
        self._send(ready.sends)
        if ready.write is not None:
            self._waiting.append(ready.write)
            self._environment.disk.submit(ready.write)
            self._complete_writes()  # Responses of a small write need not wait for the state machines.

    def _send(self, messages: list[tuple[NodeId, Message]]) -> None:
        for target, message in messages:
            if isinstance(message, Heartbeat):
                self._note_heartbeat("sent", target, message.round)
            if isinstance(message, InstallSnapshot):
                self._parts.compaction.fetch(target, message)
            elif not self._environment.network.send(target, message):
                self.raft.unreachable(target)

    def _note_heartbeat(self, what: str, peer: NodeId, number: int) -> None:
        """Note that a heartbeat was "sent" or "received", and publish that if such events are enabled."""
        self._parts.compaction.after_heartbeat = True
        if self.heartbeats:
            self._publisher.publish(HeartbeatEvent(what=what, peer=peer, round=number))

    def _apply_committed(self, is_late: IsLate) -> Work[None]:
        """Apply committed entries to the state machines until the time budget is spent; a `Job`."""
        while self._committed:
            if self.pending.watches.is_behind():
                yield from self.pending.watches.find_due()
            entry = self._committed[0]
            level = self._machines.feature_level
            schemas = self._machines.own.enabled
            result = yield from self._machines.applying(entry, batch=self.pending.batch_of(entry))
            if self._machines.own.enabled is not schemas:
                self._report_enabled(level, schemas)
            if entry.index == self._parts.replay_check.at:
                self._parts.replay_check.compare(self._turn.now)
            self._committed.popleft()
            self._report_applied(entry, result)
            self.raft.applied(entry.index)
            if is_late():
                return

    def _report_enabled(self, level: int, schemas: Schemas) -> None:
        """Record and log the feature level and schemas that an entry has enabled; the arguments are the old values."""
        self.pending.levels.applied()
        if self._machines.feature_level != level:
            meaning = "the newest set of features that all its nodes support"
            self._log("INFO", f"the cluster has feature level {self._machines.feature_level} now, {meaning}")
        for name, schema in self._machines.own.enabled.items():
            if schema != schemas.get(name):
                self.pending.usage.note(name)
                self._log("INFO", f"version {schema.version} of the state machine {name} is enabled now")

    def _report_applied(self, entry: Entry, result: Result) -> None:
        """Tell the waiting client, the parts and the subscribers that an entry is applied."""
        self.pending.applied(entry, result)
        self.comparison.applied(entry, result, self._turn.now)
        self._parts.query_watches.applied(entry)
        if self._led and self._machines.own.classes:
            self._parts.migrations.applied(entry.id, self._turn.now)
        if (done := self._machines.last_migration) is not None:
            self._parts.migrations.completed(done, is_replayed=entry.index < self._first_new_index)
            self._parts.verifier.compare_soon([done.machine])  # That ends a divergence which was found earlier.
        if len(entry.data) > ENTRY_KEPT_BYTES_MAX and self._machines.last_batch is not None:
            entry = log_text.abridged(entry, self._machines.last_batch)
        if len(entry.data) > ENTRY_KEPT_BYTES_MAX:
            self._publisher.publish(self._entry_event(entry))
        else:
            self._publisher.publish_made(EntryEvent, lambda: self._entry_event(entry))
        if entry.kind == EntryKind.MEMBERSHIP and entry.index >= self._first_new_index:
            self._publisher.publish(log_text.membership_event(entry))

    def _entry_event(self, entry: Entry) -> EntryEvent:
        text = log_text.entry_text(entry, self._options.describers_for(with_values=self._options.events_have_values))
        return EntryEvent(index=entry.index, term=entry.term, kind=EntryKind(entry.kind).name.lower(), text=text)

    def _change_role(self, change: RoleChange) -> None:
        """Tell clients, subscribers and hooks that the role, the term or the leader has changed."""
        leads = change.leader == self.raft.id
        if self._led and not (leads and change.term == self._publisher.term):
            self.pending.leadership_lost()
            self._parts.query_watches.refuse_all("leadership moved")
            self._parts.migrations.close()
        before = self._publisher.role
        has_lost_leader = self._knew_leader and (change.leader is None or change.term != self._publisher.term)
        self._knew_leader = change.leader is not None
        self._led = leads
        self._quiet.need_parts()
        self._publisher.term = change.term
        self._publisher.role = change.role
        event = RoleEvent(
            role=change.role,
            term=change.term,
            leader=change.leader,
            reason=change.reason,
            slow=self._host.why_slow(),
            prev_role=before,
            unheard_ms=round(self.raft.now - self.raft.last_contact_at) if has_lost_leader else None,
        )
        self._publisher.publish(event)
        if before != change.role:
            self._parts.reporter.role_since = self._turn.now
        if change.leader is not None:
            self._parts.leaderless.end()
            self.generations.found_leader(self._turn.now)
        # `placement` is the part that decides on hooks. When `_run_parts` runs it later in this turn, it calls
        # `LeaseHolder.advance`, which orders the hooks that are due.
        self.placement.role_changed(change.reason)
        self.publish_status()

    def _report(self, note: Note) -> None:
        """Log and publish a note of the core. Lines about lost heartbeat rounds are rate-limited."""
        if note.kind in forks.NOTES:
            self.generations.forked(note, self._turn.now)
            return
        if note.kind == "round_lost" and self._turn.now < self._lost_round_logged_at + ROUNDS_LOST_EVERY_MS:
            self._unlogged_lost_rounds += 1
            return
        level, text = log_text.line(note)
        if note.kind == "round_lost":
            remark = f" ({self._unlogged_lost_rounds} more before)" if self._unlogged_lost_rounds else ""
            text += remark
            self._unlogged_lost_rounds = 0
            self._lost_round_logged_at = self._turn.now
        if note.kind in ("round_lost", "candidacy_lost") and (slowness := self._host.why_slow()):
            text += f"; this node {slowness}"
        if not self._parts.leaderless.replaces(note, self._turn.now):
            self._log(level, text)
        event = log_text.event(note)
        if note.kind == "transfer" and isinstance(event, TransferEvent):
            event = self.placement.with_failed_check(event)
        if event is not None:
            self._publisher.publish(event)

    def endpoints(self) -> dict[NodeId, Endpoints]:
        """Return the endpoints of all current members."""
        return self._options.addresses.shown(self.raft.memberships.current)

    # -- status --------------------------------------------------------------------------------------------------------

    def status(self, log: int = 0, until: Index = 0, *, with_values: bool = True, with_private: bool = True) -> Status:
        """Return the status of this node; see `StatusReporter.status`."""
        return self._parts.reporter.status(log, until, with_values=with_values, with_private=with_private)

    def publish_status(self) -> None:
        """Publish `status` as an event; see `StatusReporter.publish`."""
        self._parts.reporter.publish()


def _reads_own_state(request: Queries) -> bool:
    """Return whether a node answers these queries without asking its leader."""
    return request.source == From.STALE or request.machine == CHANGES


def _has_commands(message: AppendEntries) -> bool:
    return any(entry.kind == EntryKind.COMMAND for entry in message.entries)
