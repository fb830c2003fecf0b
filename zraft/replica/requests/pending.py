"""Pending client requests of one node: commands until they are applied, reads until they are confirmed.

Every request gets exactly one reply. If the reply is lost, the client repeats the request with the same session and
sequence number, and gets the result of the first application.

All waiting requests are limited in number and size. So no client can fill the memory of a node or delay other clients
for long. A request beyond a limit is refused, as by a node that does not lead; the client tries again later.

The time of the applied state stands still while nothing is written. If a query at the leader reads it, and it is a
heartbeat interval old, the answer is dropped. The leader commits a tick, unless its last entry is new enough, and then
answers once more. So a query sees only committed time, which never goes back, and there is at most one tick in a
heartbeat interval.
"""

from collections import Counter, deque
from collections.abc import Callable, Collection
from functools import partial
from math import inf
from typing import Annotated, Any

import msgspec

from zraft.machines.failures import MissingZone, refusal_answer
from zraft.machines.keys import commands as keys
from zraft.machines.keys.commands import Key
from zraft.machines.kv.commands import CHANGES, LEASE_TIMES
from zraft.machines.state import Machines, Result, answer_all
from zraft.machines.work import Work
from zraft.raft.candidate import Candidate
from zraft.raft.core import Raft
from zraft.raft.leader import Leader
from zraft.raft.ready import ReadReady
from zraft.raft.types import Entry, EntryId, EntryKind, Index, NodeId
from zraft.replica.budget import Budget, IsLate
from zraft.replica.environment import Environment
from zraft.replica.job.stop_proof import StopProof
from zraft.replica.log_limit import LogLimit
from zraft.replica.membership.addresses import Addresses
from zraft.replica.requests.access import CONTEXTS, Access
from zraft.replica.requests.backup import Backups
from zraft.replica.requests.expiry import Expiry
from zraft.replica.requests.job_stops import JobStops
from zraft.replica.requests.members import MembershipRequests
from zraft.replica.requests.successors import drain_refusal, pause_refusal, why_job_stays, why_not_leader
from zraft.replica.requests.watches import Watches
from zraft.replica.upgrades.feature_level import LevelRaiser
from zraft.replica.usage import Usage
from zraft.wire.requests import (
    BATCH_BYTES_MAX,
    CALLS_MAX,
    REVOKED,
    BackupRequest,
    Batch,
    CloseSession,
    Commands,
    DrainRequest,
    From,
    HooksPause,
    JobStopQuery,
    JobStopRequest,
    MembershipChange,
    MembersRequest,
    OpenSession,
    Outcome,
    Queries,
    Reply,
    TransferRequest,
)
from zraft.wire.script_lease import Drain, Pause, entry_data
from zraft.wire.transfer_words import BY_COMMAND

REQUESTS_MAX = 16_384
"""Limit of requests that wait at one node."""
COMMANDS_MAX = 262_144
"""Limit of commands that wait, over all batches. The core limits their bytes, with all other uncommitted entries."""
QUERIES_MAX = 262_144
"""Limit of queries that wait."""
QUERIES_BYTES_MAX = 64 << 20
"""Limit of the bytes of those queries."""
EARLY_MAX = 256
"""Limit of requests that wait for the end of an election."""
EARLY_BYTES_MAX = 16 << 20
"""Limit of the bytes in the batches of those requests."""
SESSION_BATCHES_MAX = 64
"""Limit of waiting batches per session. A client sends one at a time, and repeats it if there is no reply."""
_encode = msgspec.msgpack.Encoder().encode


class _Proposed(Batch, frozen=True):
    """A batch of commands as accepted from a client.

    The log accepts any batch, so that nodes with different limits read it alike. These limits therefore apply before a
    batch enters the log: they bound the work of one entry.
    """

    session: Annotated[int, msgspec.Meta(ge=1)]
    """Session 0 belongs to the cluster itself."""
    machine: Annotated[str, msgspec.Meta(max_length=64)]
    commands: Annotated[list[bytes], msgspec.Meta(max_length=CALLS_MAX)]


_decode_batch = msgspec.msgpack.Decoder(_Proposed).decode


class _Proposal(msgspec.Struct, frozen=True):
    """A proposed log entry that a client waits for."""

    id: EntryId
    requests: list[tuple[bytes, int]]
    """Client and id of the request, and of each repetition that arrived while the entry waited."""
    batch: Batch | None
    """The decoded data of the entry."""


class _Read(msgspec.Struct, frozen=True):
    """Queries that wait for a heartbeat round, then for their index to be applied."""

    client: bytes
    request: Queries
    led: bool
    """Whether this node led when the queries arrived. If not, the core reports their loss (`reads_lost`)."""
    key: Key | None


class PendingRequests:
    """Tracks the client requests of one node until they are answered.

    A batch of commands waits in `_proposals` until its entry is applied. A read waits in `_reads`, under a number that
    is called its *context*, until a heartbeat round confirms it. It then waits in `_confirmed` until its index is
    applied, and rarely in `_timed` for a newer cluster time. The other kinds of requests have objects of their own.

    With `bars_removed`, a removed member is kept from joining again. `split_brain` returns the warning that a backup
    gets if another part of the cluster has a leader too.
    """

    def __init__(
        self,
        raft: Raft,
        machines: Machines,
        environment: Environment,
        addresses: Addresses,
        *,
        bars_removed: bool,
        split_brain: Callable[[], str],
        log_limit: LogLimit,
        asked_to_lead: Callable[[], None],
        stop_proof: StopProof,
        check_replaced: Callable[[Collection[NodeId]], None],
    ) -> None:
        network = environment.network
        host = environment.host
        self._wall_ms = environment.clock.wall_ms
        self._raft = raft
        self._machines = machines
        self._network = network
        self._proposals: dict[Index, _Proposal] = {}
        self._reads: dict[int, _Read] = {}
        """The reads that wait for a heartbeat round, by context."""
        self._confirmed: deque[tuple[Index, _Read]] = deque()
        """The confirmed reads, each with the index that must be applied before its answer."""
        self._timed: deque[tuple[Index, Leader, _Read]] = deque()
        """Reads that wait for a newer cluster time, each with the index that brings it and the leader role then."""
        self._keep_alives: deque[_Read] = deque()
        """Confirmed keep-alives and TTL queries. They wait for no entry, so that load cannot make a lease expire."""
        # What the limits count.
        self._commands_waiting = 0
        self._batches_waiting: Counter[int] = Counter()
        """The number of waiting batches, by session."""
        self._newest: dict[int, _Proposal] = {}
        """Each session's newest proposal. A retry joins it, since a second entry would make a slow network slower."""
        self._repetitions = 0
        """How many retries of clients have joined a waiting proposal."""
        self._queries_waiting = 0
        self._query_bytes_waiting = 0
        self._next_context = 1
        self._early: list[tuple[bytes, Any, bytes | None, Key | None]] = []
        """Requests received while this node was a candidate: client, request, batch and key."""
        self.deadline = inf
        """When to refuse the requests that wait for the election, if it is still undecided."""
        # The objects that serve the other kinds of requests.
        self._membership_requests = MembershipRequests(
            raft,
            network,
            addresses,
            bars_removed=bars_removed,
            hosts=lambda: host.health().get("hosts", {}),
            check_replaced=check_replaced,
        )
        self._backups = Backups(raft, machines, network, environment.export, split_brain)
        self.expiry = Expiry(raft, machines)
        """Expires leases, and answers keep-alives and TTL queries."""
        self.watches = Watches(raft, machines, network)
        """Queries that wait for changes."""
        self.access = Access(raft, machines, environment)
        """Checks connections and requests of keys."""
        self.levels = LevelRaiser(raft, machines)
        """Raises the feature level, and explains refusals until then."""
        self._stops = JobStops(raft, machines, environment, self.levels, stop_proof)
        self.usage = Usage(machines)
        """Tracks the machines whose states need a comparison."""
        self.log_limit = log_limit
        """Refuses commands if a machine has written no snapshot for too long."""
        self.asked_to_lead = asked_to_lead
        """Called when an operator transfers leadership to this node while it leads."""

    @property
    def count(self) -> int:
        """Number of waiting requests."""
        own = len(self._proposals) + self._repetitions + len(self._reads) + len(self._confirmed) + len(self._early)
        return own + len(self._timed) + len(self._keep_alives) + self._membership_requests.count + self._backups.count

    def request(self, client: bytes, request: Any, batch: bytes | None, now: float, key: Key | None = None) -> None:
        """Dispatch a request about the replicated state, the membership or leadership; `access` has authorized it."""
        if isinstance(self._raft.role, Candidate) and self._may_wait_for_election(request, batch):
            self._early.append((client, request, batch, key))
            self.deadline = min(self.deadline, now + self._raft.settings.heartbeat_interval_ms)
            return
        match request:
            case Commands():
                self._commands(client, request, batch or b"", now)
            case Queries():
                self._queries(client, request, now, key)
            case OpenSession():
                self._session_change(client, request.id, 0, now, key)
            case CloseSession(session=0):
                self._refuse(client, request.id, Outcome.INVALID, "invalid session number 0")
            case CloseSession():
                self._session_change(client, request.id, request.session, now)
            case HooksPause():
                self._pause(client, request, now)
            case DrainRequest():
                self._drain(client, request, now)
            case JobStopRequest() | JobStopQuery():
                self._stop(client, request, now)
            case TransferRequest():
                self._transfer(client, request, now)
            case MembersRequest() | MembershipChange():
                self._membership_requests.request(client, request, now)
            case BackupRequest():
                self._backups.request(client, request, now, key)

    def handle_early(self, now: float) -> None:
        """Handle the requests received during an election, once that has ended or `deadline` has passed.

        Another node directed these clients here because it had voted for this one. Waiting briefly is cheaper for them
        than asking again.
        """
        if self._early and (now >= self.deadline or not isinstance(self._raft.role, Candidate)):
            early = self._early
            self._early = []
            self.deadline = inf
            for client, request, batch, key in early:
                if isinstance(self._raft.role, Candidate):
                    self._refuse(client, request.id, Outcome.REFUSED, "election in progress on this node")
                elif self._machines.keys.is_revoked(key):
                    self._refuse(client, request.id, Outcome.DENIED, REVOKED)
                else:
                    self.request(client, request, batch, now, key)

    def _may_wait_for_election(self, request: Any, batch: bytes | None) -> bool:
        """Return whether a request waits for the end of an election: it needs a leader, and the limits allow it."""
        if isinstance(request, BackupRequest) or (isinstance(request, Queries) and request.source != From.LEADER):
            return False
        waiting = sum(len(data or b"") for _, _, data, _ in self._early)
        return len(self._early) < EARLY_MAX and waiting + len(batch or b"") <= EARLY_BYTES_MAX

    def applied(self, entry: Entry, result: Result) -> None:
        """Answer the client that waits for `entry`, which is now applied."""
        self._membership_requests.applied(entry)
        if self._machines.last_machine == keys.MACHINE:
            self.keys_changed()
        proposal = self._proposals.pop(entry.index, None)
        if proposal is None:
            return
        self._repetitions -= len(proposal.requests) - 1
        if proposal.batch is not None:
            self._count_batch(proposal.batch, -len(proposal.requests))
        if proposal.id != entry.id:
            for client, request in proposal.requests:
                self._refuse(client, request, Outcome.UNKNOWN, "overwritten by an entry of another leader")
            return
        if entry.kind == EntryKind.SCRIPT_LEASE:
            self._stops.applied(entry)
        result = self.levels.explained(result, self._machines.last_machine)
        if self._machines.last_key is not None:
            self.access.note(result)
        for client, request in proposal.requests:
            self._answer(client, request, result)

    def keys_changed(self) -> None:
        """End the watches and subscriptions of revoked access keys, before they see later log entries."""
        self.watches.deny(self._machines.keys.is_revoked)
        self.access.keys_changed()

    def batch_of(self, entry: Entry) -> Batch | None:
        """Return the decoded batch of an entry proposed here, so that it is decoded only once."""
        proposal = self._proposals.get(entry.index)
        return proposal.batch if proposal is not None and proposal.id == entry.id else None

    def confirmed(self, reads: list[ReadReady]) -> None:
        """Handle reads that a heartbeat round has confirmed. Each module takes its own, and returns the rest."""
        reads = self._stops.confirmed(reads)
        reads = self.access.confirmed(reads)
        reads = self._backups.confirmed(reads)
        reads = self._membership_requests.confirmed(reads)
        for read in reads:
            waiting = self._reads.pop(read.context)
            if waiting.request.machine == LEASE_TIMES:
                self._keep_alives.append(waiting)
            else:
                self._confirmed.append((read.index, waiting))

    def has_reads(self) -> bool:
        """Return whether a confirmed read or backup has its index applied."""
        return self._can_answer() or self._backups.can_start

    def _can_answer(self) -> bool:
        """Return whether a confirmed read has its index applied. Indices rise along each queue."""
        # In both queues, an item begins with the index for which it waits.
        if self._timed and self._timed[0][0] <= self._raft.log.last_applied:
            return True
        return bool(self._confirmed) and self._confirmed[0][0] <= self._raft.log.last_applied

    def answer_reads(self, is_late: IsLate, now_ms: Callable[[], float]) -> Work[None]:
        """Answer the confirmed reads, and start the backups, whose read index is applied; a `Job`."""
        self._backups.start(now_ms())
        while self._can_answer():
            if self._timed and self._timed[0][0] <= self._raft.log.last_applied:
                _, waited_as, read = self._timed.popleft()
            else:
                waited_as = None
                _, read = self._confirmed.popleft()
            self._count_queries(read.request, -1)
            if self._is_revoked(read):
                continue
            answering = partial(self._machines.answering, read.request.machine, key=read.key)
            time_queries = self._machines.time_queries
            try:
                result = yield from answer_all(answering, read.request.queries, is_late)
            except GeneratorExit:
                self._refuse(read.client, read.request.id, Outcome.REFUSED, "this node is catching up")
                raise
            self.usage.note(read.request.machine)
            # `time_queries` has risen if a query has read the cluster time.
            if self._machines.time_queries == time_queries or self._settle_time(read, waited_as, now_ms()):
                self._answer_read(read, self.levels.explained(result, read.request.machine, now_ms()))
            if is_late():
                return

    def _settle_time(self, read: _Read, waited_as: Leader | None, now: float) -> bool:
        """Return whether the applied cluster time is fresh enough for a read. If not, requeue or refuse the read.

        `waited_as` is the leader role in which the read has already waited for a newer time; None if it has not.
        """
        if not read.led:
            return True
        leader = self._raft.role
        log = self._raft.log
        interval_ms = self._raft.settings.heartbeat_interval_ms
        if not isinstance(leader, Leader) or waited_as not in (None, leader):
            self._refuse(read.client, read.request.id, Outcome.REFUSED, "leadership moved")
            return False
        if waited_as is leader or leader.time_ms - self._machines.time_ms < interval_ms:
            return True
        if leader.time_ms - log.last_time_ms < interval_ms or self._raft.propose(EntryKind.TICK, b"", now) is not None:
            self._timed.append((log.last_index, leader, read))
            self._count_queries(read.request, 1)
        else:
            self._refuse(read.client, read.request.id, Outcome.REFUSED, "this node accepts no entries at the moment")
        return False

    def _is_revoked(self, read: _Read) -> bool:
        """Deny a read if its access key was revoked while it waited; return whether it was denied."""
        if read.key is None or not self._machines.keys.is_revoked(read.key):
            return False
        self._refuse(read.client, read.request.id, Outcome.DENIED, REVOKED)
        return True

    def _answer_read(self, read: _Read, result: Result) -> None:
        if read.key is not None:
            self.access.note(result)
        self._answer(read.client, read.request.id, result)

    def answer_keep_alives(self, budget: Budget, now_ms: Callable[[], float]) -> bool:
        """Answer the confirmed keep-alives, even in mid-entry; return whether some remain for lack of budget.

        A new leader first applies the entries of its predecessors, which may have ended a lease.
        """
        if not self._keep_alives or not self._raft.is_established:
            return False
        is_late = budget()
        while self._keep_alives:
            read = self._keep_alives.popleft()
            self._count_queries(read.request, -1)
            if not self._is_revoked(read):
                self._answer_read(read, self.expiry.answer(read.request.queries, now_ms(), is_late, read.key))
            if is_late():
                break
        return bool(self._keep_alives)

    def turn(self, now: float) -> None:
        """Time out waiting watches and idle backups. Called at the end of every turn."""
        self.watches.turn(now)
        self._backups.drop_unused(now)

    def close(self) -> None:
        """End the backups in progress, because the node stops."""
        self._backups.close()

    def reads_lost(self, contexts: list[int]) -> None:
        """Refuse reads taken as a follower, whose leader has changed since."""
        # `CONTEXTS` are those of `access`, for whose reads no client waits.
        for context in self._backups.reads_lost([each for each in contexts if each not in CONTEXTS]):
            read = self._reads.pop(context)
            self._count_queries(read.request, -1)
            self._refuse(read.client, read.request.id, Outcome.REFUSED, "leadership moved")

    def leadership_lost(self) -> None:
        """Refuse all requests that need this node as leader. Reads did not happen; commands may still be committed."""
        self._membership_requests.leadership_lost()
        self._backups.leadership_lost()
        self._stops.leadership_lost()
        self.expiry.follow_term()
        proposals = self._proposals
        self._proposals = {}
        self._commands_waiting = 0
        self._repetitions = 0
        self._batches_waiting.clear()
        self._newest.clear()
        for client, request in (each for proposal in proposals.values() for each in proposal.requests):
            self._refuse(client, request, Outcome.UNKNOWN, "leadership moved while it was in flight")
        led = [self._reads.pop(context) for context, read in list(self._reads.items()) if read.led]
        keep_alives = self._keep_alives
        self._keep_alives = deque()
        timed = self._timed
        self._timed = deque()
        for read in (*led, *keep_alives, *(read for _, _, read in timed)):
            self._count_queries(read.request, -1)
            self._refuse(read.client, read.request.id, Outcome.REFUSED, "leadership moved")

    def _commands(self, client: bytes, request: Commands, data: bytes, now: float) -> None:
        """Check a batch of commands, and propose it or refuse it."""
        if len(data) > BATCH_BYTES_MAX:
            self._refuse(
                client,
                request.id,
                Outcome.INVALID,
                f"batch too large: {len(data)} bytes; the limit is {BATCH_BYTES_MAX}",
            )
            return
        try:
            batch = _decode_batch(data)
        except (msgspec.MsgspecError, ValueError, RecursionError) as error:
            self._refuse(client, request.id, Outcome.INVALID, f"not a batch of commands: {error}")
            return
        if (refusal := self.levels.refusal(batch.machine, now) or self.levels.default_refusal(batch)) is not None:
            self._refuse(client, request.id, Outcome(refusal.outcome), refusal.message)
            return
        # A command for a user's class may name a time zone that this host lacks.
        if batch.machine in (classes := self._machines.own.classes) and (
            zone := classes[batch.machine].missing_zone(batch.commands)
        ):
            self._refuse(client, request.id, Outcome.INVALID, str(MissingZone(zone, "the leader's host")))
            return
        if self.log_limit.is_reached and (full := self._refusal_by_log(batch, len(data))) is not None:
            self._answer(client, request.id, full)
            return
        if batch.machine == keys.MACHINE:
            stamped = [keys.stamped(command, self._wall_ms()) for command in batch.commands]
            batch = msgspec.structs.replace(batch, commands=stamped)
            data = _encode(batch)
        self._propose(client, request.id, EntryKind.COMMAND, data, now, batch=batch)

    def _refusal_by_log(self, batch: Batch, size: int) -> Result | None:
        """Return the refusal of a batch while the log is full; None if it may enter.

        A refusal says that nothing was changed, so it must not go to the repetition of a batch that is in the log.
        """
        if not isinstance(self._raft.role, Leader):
            return None
        if not self._raft.is_established:
            return Result(Outcome.REFUSED, message="busy: its log is full")
        waiting = self._newest.get(batch.session)
        if waiting is not None and waiting.batch is not None and waiting.batch.sequence >= batch.sequence:
            return None
        if self._machines.sessions.sequence_of(batch.session) >= batch.sequence:
            return None
        if (error := self.log_limit.admit(batch, size)) is None:
            return None
        return Result(Outcome.DONE, [refusal_answer(error)] * len(batch.commands))

    def _session_change(self, client: bytes, request: int, closes: int, now: float, key: Key | None = None) -> None:
        """Propose to close the session with the number `closes`, or to open a session if that is 0."""
        self._propose(client, request, EntryKind.SESSION, _encode(self._machines.session_change(closes, key)), now)

    def _propose(
        self, client: bytes, request: int, kind: EntryKind, data: bytes, now: float, *, batch: Batch | None = None
    ) -> None:
        """Propose an entry for a client, unless a limit forbids that. A retry joins its waiting proposal."""
        if busy := self._exceeded_limit(kind, batch):
            self._refuse(client, request, Outcome.REFUSED, busy)
            return
        if batch is not None and (first := self._newest.get(batch.session)) is not None and first.batch == batch:
            first.requests.append((client, request))
            self._repetitions += 1
            self._count_batch(batch, 1)
            return
        if (id := self._raft.propose(kind, data, now)) is None:
            self._refuse(client, request, Outcome.REFUSED, "this node does not lead, or is transferring leadership")
            return
        proposal = _Proposal(id, [(client, request)], batch)
        self._proposals[id.index] = proposal
        if batch is not None:
            self._newest[batch.session] = proposal
            self._count_batch(batch, 1)

    def _exceeded_limit(self, kind: EntryKind, batch: Batch | None) -> str:
        """Return the limit that forbids another proposal, as text; empty if there is none."""
        if self.count >= REQUESTS_MAX:
            return f"busy: {self.count:,} requests are waiting"
        # The effect of a pause depends on the lease before it.
        if kind == EntryKind.SCRIPT_LEASE and self._raft.log.has_unapplied(kind):
            return "busy: another change of the script lease is not committed yet"
        return "" if batch is None else self._exceeded_by(batch)

    def _exceeded_by(self, batch: Batch) -> str:
        if self._commands_waiting + len(batch.commands) > COMMANDS_MAX:
            return f"busy: {self._commands_waiting:,} commands are waiting"
        if self._batches_waiting[batch.session] >= SESSION_BATCHES_MAX:
            return f"busy: {SESSION_BATCHES_MAX} batches of session {batch.session} are waiting"
        # A client that gives up batch after batch would otherwise pile up work that nobody waits for.
        earlier = self._newest.get(batch.session)
        log = self._raft.log
        if earlier is not None and log.last_applied < log.commit_index and earlier.batch != batch:
            return f"busy: an earlier batch of session {batch.session} waits to be applied"
        return ""

    def _count_batch(self, batch: Batch, times: int) -> None:
        """Add a batch to the counts of waiting work `times` times; a negative number removes it."""
        self._commands_waiting += times * len(batch.commands)
        self._batches_waiting[batch.session] += times
        if not self._batches_waiting[batch.session]:
            del self._batches_waiting[batch.session], self._newest[batch.session]

    def _queries(self, client: bytes, request: Queries, now: float, key: Key | None) -> None:
        """Pass a watch on, or start the read for other queries, or refuse them."""
        if request.machine == CHANGES:
            self.watches.request(client, request, now, key)
            return
        if request.machine == LEASE_TIMES and request.source != From.LEADER:
            self._refuse(client, request.id, Outcome.INVALID, "only the leader knows how long leases last")
            return
        context = self._next_context
        size = sum(map(len, request.queries))
        if (
            self.count >= REQUESTS_MAX
            or self._queries_waiting + len(request.queries) > QUERIES_MAX
            or self._query_bytes_waiting + size > QUERIES_BYTES_MAX
        ):
            why = f"busy: {self.count:,} requests with {self._queries_waiting:,} queries are waiting"
            self._refuse(client, request.id, Outcome.REFUSED, why)
        elif request.source == From.STALE:
            # Answered from the applied state: there is no index to wait for.
            self._confirmed.appendleft((0, _Read(client, request, False, key)))
            self._count_queries(request, 1)
        elif self._raft.read_index(context, now, follower=request.source == From.ANY):
            self._next_context += 1
            self._reads[context] = _Read(client, request, isinstance(self._raft.role, Leader), key)
            self._count_queries(request, 1)
        else:
            why = "this node knows no leader" if request.source == From.ANY else "this node does not lead"
            self._refuse(client, request.id, Outcome.REFUSED, why)

    def _count_queries(self, request: Queries, one: int) -> None:
        """Add a request to the counts of waiting queries if `one` is 1; remove it if `one` is -1."""
        self._queries_waiting += one * len(request.queries)
        self._query_bytes_waiting += one * sum(map(len, request.queries))

    def _pause(self, client: bytes, request: HooksPause, now: float) -> None:
        if (refusal := pause_refusal(request, self._raft, self._machines)) is not None:
            self._refuse(client, request.id, Outcome(refusal.outcome), refusal.message)
            return
        self._propose(client, request.id, EntryKind.SCRIPT_LEASE, entry_data(Pause(request.paused)), now)

    def _drain(self, client: bytes, request: DrainRequest, now: float) -> None:
        if (refusal := drain_refusal(request, self._raft, self._machines, self.levels, now)) is not None:
            self._refuse(client, request.id, Outcome(refusal.outcome), refusal.message)
            return
        data = entry_data(Drain(request.node, request.is_drained))
        self._propose(client, request.id, EntryKind.SCRIPT_LEASE, data, now)

    def _stop(self, client: bytes, request: JobStopRequest | JobStopQuery, now: float) -> None:
        if isinstance(request, JobStopQuery):
            self._stops.read(client, request, now)
        elif isinstance(found := self._stops.entry_for(request, now), Result):
            self._refuse(client, request.id, Outcome(found.outcome), found.message)
        else:
            self._propose(client, request.id, EntryKind.SCRIPT_LEASE, entry_data(found), now)

    def _transfer(self, client: bytes, request: TransferRequest, now: float) -> None:
        role = self._raft.role
        if not isinstance(role, Leader):
            self._refuse(client, request.id, Outcome.REFUSED, "this node does not lead")
            return
        if request.target == self._raft.id:
            self.asked_to_lead()
        elif why := why_job_stays(role, self._machines):
            self._refuse(client, request.id, Outcome.INVALID, why)
            return
        target = self._raft.transfer(request.target, now, BY_COMMAND)
        if target is None:
            why = "no node can take over" if request.target is None else why_not_leader(request.target, role)
            in_flight = role.transfer.current
            if not why and in_flight is not None:
                why = f"leadership is being transferred to {in_flight.target}; wait for up to one election timeout"
            is_early = role.transfer.awaits_standing(request.target)
            self._refuse(client, request.id, Outcome.REFUSED if is_early else Outcome.INVALID, why)
        else:
            self._network.reply(client, Reply(request.id, Outcome.DONE, target, self._raft.leader))

    def _answer(self, client: bytes, request: int, result: Result) -> None:
        header = self._machines.header
        self._network.reply(
            client, Reply(request, result.outcome, result.value, self._raft.leader, result.message, header)
        )

    def _refuse(self, client: bytes, request: int, outcome: Outcome, message: str) -> None:
        self._network.reply(client, Reply(request, outcome, None, self._raft.leader_hint, message))
