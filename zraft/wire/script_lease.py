"""The script lease: its log entries, its replicated state, and the notices that prove its end.

The node that holds the script lease of a term may run the job. `hooks.deciding.guarantee` says when a node
may acquire the lease, and why the job never runs twice at the same time. This module defines the data.

A `ScriptLease` entry in the log records that a leader has acquired the lease for its term. A `Notice` proves that a
lease has ended. For that, the node draws two secrets, and the log entry contains their SHA-256 hashes. The guard
reveals the first secret when no process of the job is left, and the second when the node's own process has ended
too. So every node can check a notice against the log, no other node can forge one, and a repeated notice does no harm.

A lease is *unbounded* if hooks were paused during its term: its job then has no deadline, and only a notice proves
its end. In stored names and in JSON, "office" means the script lease.
"""

from enum import StrEnum, auto
from typing import Annotated, NamedTuple
lazy from hashlib import sha256

import msgspec

from zraft.raft.messages import Message
from zraft.raft.types import NodeId, Term
from zraft.wire.comparison import Inquiry, Report
from zraft.wire.generations import Presence
from zraft.wire.job_stop import StandingStop, Start, Stop, StopProved, StopView
from zraft.wire.moves import AddressAnswer, AddressClaim
from zraft.wire.power_off import PowerOffView
from zraft.wire.run_record import RunRecord

SECRET_BYTES = 32
NO_SECRET = bytes(SECRET_BYTES)
"""A `Notice` with this secret proves nothing. It is a guard's sign of life while its host stops the service."""
Hash = Annotated[bytes, msgspec.Meta(min_length=SECRET_BYTES, max_length=SECRET_BYTES)]
Secret = Annotated[bytes, msgspec.Meta(min_length=SECRET_BYTES, max_length=SECRET_BYTES)]
Span = Annotated[int, msgspec.Meta(ge=0, le=(1 << 63) - 1)]


class ScriptLease(msgspec.Struct, frozen=True, array_like=True, tag="office"):
    """Data of a SCRIPT_LEASE entry: `node`, the leader of `term`, acquires the script lease."""

    term: Term
    node: NodeId
    handover_ms: Span
    """How long its job may continue after the next leader was elected, by the node's own clock."""
    released_hash: Hash
    """SHA-256 of the secret that proves that no process of the job is left."""
    died_hash: Hash
    """SHA-256 of the secret that proves this, and that the node's process has ended."""


class Pause(msgspec.Struct, frozen=True, array_like=True, tag="pause"):
    """Data of a SCRIPT_LEASE entry: role changes no longer start or stop hooks, or do so again."""

    paused: bool


class Drain(msgspec.Struct, frozen=True, array_like=True, tag="drain"):
    """Data of a SCRIPT_LEASE entry, from feature level 8 on: `node` must not start the job, or may again."""

    node: NodeId
    is_drained: bool


LeaseChange = ScriptLease | Pause | Drain | Stop | StopProved | Start


def kind_word(kind: str) -> str:
    """Return the kind of a log entry as displays name it. The stored name of the entries above is ``office``."""
    return "job" if kind == "office" else kind


class Notice(msgspec.Struct, frozen=True, array_like=True):
    """Proves that the script lease of `term` has ended; sent by the guard, and by the node if it is running."""

    term: Term
    secret: Secret
    order: Annotated[tuple[NodeId, ...], msgspec.Meta(max_length=64)] = ()
    """The nodes that should stand for election if the node has ended, in this order."""
    failure: Annotated[str, msgspec.Meta(max_length=200)] = ""
    """In a sign of life: why the job could not be stopped, if that has failed."""
    runs: Annotated[tuple[RunRecord, ...], msgspec.Meta(max_length=2)] = ()
    """From the node that has released the lease: its last runs of the job."""
    wall_ms: int = 0
    """With `runs`: the time by that node's clock."""


PeerMessage = Message | Notice | Inquiry | Report | AddressClaim | AddressAnswer | Presence
"""A message from a node or its guard to another node."""


class HeldLease(NamedTuple):
    """The last script lease in the log, as part of the replicated state."""

    lease: ScriptLease
    since_ms: int
    """Cluster time of its entry."""
    unbounded: bool
    """Whether hooks were paused in its term, so that its job may continue without a time limit."""


class LeaseView(msgspec.Struct, frozen=True):
    """The script lease, as one node knows it; the key ``office`` of ``zraft status --json``."""

    node: NodeId | None
    """The last node that acquired the lease; None before the first."""
    term: Term
    """The term of that lease; 0 before the first."""
    since_ms: int
    """How long ago that was, in cluster time."""
    held: bool
    """Whether that node still leads that term, as far as is known."""
    waits_for: str = ""
    """What the leader waits for before it can acquire the lease, as text.

    Empty if it does not wait, or has no job of the user.
    """
    paused: bool = False
    """Whether role changes start and stop no hooks."""
    unbounded: bool | None = None
    """Whether a pause has taken the deadline from that node's job, and nothing proves its end."""
    stop: StopView | None = None
    """None unless the job is stopped."""
    power_off: PowerOffView | None = None
    """What a leader knows of the last lease holder, whose job may still be up; None if there is nothing to say."""
    free_in_ms: int | None = None
    """If the leader only waits for the job to stop on `node`: how long that takes at most."""


class HostLoss(msgspec.Struct, frozen=True, omit_defaults=True):
    """How long the job pauses after the loss of the host on which it runs."""

    pause_ms: int
    setting: str
    """The configuration key with the largest share of that time."""
    power_off_ms: int | None = None
    """With a power-off hook: the time until that runs. `pause_ms` then applies only if it fails."""


class CleanupResult(msgspec.Struct, frozen=True):
    """How the newest cleanup on a node has ended. A retry replaces the result of the try before it."""

    term: Term
    """The term of the run that it undoes."""
    has_succeeded: bool
    has_timed_out: bool = False
    """Whether any try to undo that run has timed out. A later success then proves little."""
    has_left_processes: bool = False
    """Whether the hook itself had exited with 0 in time, so that only processes which it left ran into the timeout."""


class PairRestart(msgspec.Struct, frozen=True):
    """The answer of a leader that restarts a service which a pair of hooks (leader and follower) starts and stops."""

    first_term: Term
    """The lowest term that the new run can have."""
    ended_term: Term
    """The term whose run the follower hook now undoes; 0 if the leader had no run."""
    had_failed: bool
    """Whether the leader hook of that run had failed, so that the follower hook may well fail too."""
    limit_ms: int
    """How long both hooks may take together, by the leader's settings."""


class RunState(StrEnum):
    """What the process of the job does."""

    RUNS = "runs"
    DONE = "done"
    """It has exited with 0."""
    FAILED = "failed"
    ENDED = "ended"
    """Its node no longer leads, or its exit counts as no failure."""


class StopCause(StrEnum):
    """What follows once the job has finished."""

    RESTART = auto()
    STOP = auto()
    TRANSFER = auto()
    DRAIN = auto()
    FAILBACK = auto()
    """A transfer to a node that has a higher priority, or is better equipped."""
    SHUTDOWN = auto()
    CHANGE = auto()
    """The node takes another job."""


class StopResult(StrEnum):
    """How a planned stop has ended."""

    FINISHED = auto()
    GRACE_EXPIRED = auto()
    CUT_SHORT = auto()


class Finishing(msgspec.Struct, frozen=True):
    """A planned stop in progress: the job has got its stop signal, and its node waits for it to exit."""

    cause: str
    """A `StopCause`; later versions may send others."""
    elapsed_ms: int
    limit_ms: int
    """When the job is killed, counted from its stop signal."""


class ScriptRun(msgspec.Struct, frozen=True):
    """The newest run of the job at one node."""

    state: str
    """A `RunState`; later versions may send others."""
    term: Term
    ago_ms: int
    """How long it has been in that state."""
    ending: str = ""
    """How it ended, such as ``exit code 32``."""
    output: str = ""
    """The last line that it printed; empty if it runs well or is done."""
    retry_ms: int | None = None
    """In how many milliseconds this node may run it again; None if it needs no other attempt, or waits for a repair."""
    is_bundled: bool = False
    """Whether the leader hook is the example that comes with zraft."""
    readiness: str | None = None
    """A `Readiness`; empty once a run that had not failed is over."""
    why_not_ready: str = ""
    has_lost_processes: bool = False
    """Whether the daemon of the job is gone, and no check has passed since."""
    seq: int = 0
    """The number of the run in its node's process."""
    restarts: int = 0
    """How often ``on_success: restart`` has started the job again in this term."""
    advice: str = ""
    """What to do about a failure that zraft can explain."""
    is_unwatched_daemon: bool = False
    """Whether the service has put itself into the background, and no check shows that it works."""
    grace_ms: int = 0
    """How long a command must allow for the job to exit, with any stop grace."""
    has_been_ready: bool = False
    """Whether a run of this term has been ready, such as the one before a restart."""
    is_in_daemon_loop: bool = False
    """Whether runs keep exiting with 0 and leaving processes that zraft ends, and no check has passed under them."""
    stop_grace_ms: int = 0
    """The node's stop grace, given or by default; 0 if it has none."""
    finishing: Finishing | None = None
    stopped_seq: int = 0
    """The newest run that was told to finish. After a restart, that is the run before this one."""
    stop_result: str = ""
    """A `StopResult`, once that run has ended."""
    daemon_crash: str = ""
    """With `has_lost_processes`: how the daemon has crashed, such as ``exit code 3``; empty if it has not."""
    has_daemon: bool = False
    """Whether the leader hook has exited with 0, and processes that it has left are running."""


_encode = msgspec.msgpack.Encoder().encode
_decode_entry = msgspec.msgpack.Decoder(LeaseChange).decode
_decode_notice = msgspec.msgpack.Decoder(Notice).decode


def entry_data(change: LeaseChange) -> bytes:
    """Return `change` as the data of a SCRIPT_LEASE entry."""
    return _encode(change)


def read_entry(data: bytes) -> LeaseChange:
    """Decode the data of a SCRIPT_LEASE entry; raises msgspec.MsgspecError or ValueError if it is invalid."""
    change: LeaseChange = _decode_entry(data)
    return change


class Claim(NamedTuple):
    """A script lease that a node has requested, with its two secrets."""

    term: Term
    released: bytes
    """Proves that no process of the job is left."""
    died: bytes
    """Proves this, and that the node's process has ended."""

    def entry(self, node: NodeId, handover_ms: int) -> bytes:
        """Return the data of the log entry by which `node` acquires the lease."""
        return entry_data(ScriptLease(self.term, node, handover_ms, hash_secret(self.released), hash_secret(self.died)))


def hash_secret(secret: bytes) -> bytes:
    """Return the hash of a secret, as the log entry of the lease contains it."""
    return sha256(secret).digest()


def shows(notice: Notice, lease: ScriptLease) -> str:
    """Return what `notice` proves about `lease`: ``released``, ``died`` (which implies released), or nothing."""
    if notice.term != lease.term:
        return ""
    return {lease.released_hash: "released", lease.died_hash: "died"}.get(hash_secret(notice.secret), "")


def encode_notice(notice: Notice) -> bytes:
    """Encode a notice, to be attached to a message."""
    return _encode(notice)


def decode_notice(data: bytes) -> Notice | None:
    """Decode an attached notice; None if it is invalid."""
    try:
        return _decode_notice(data)
    except msgspec.MsgspecError, ValueError:
        return None


class LeaseState(msgspec.Struct):
    """The script lease according to the log up to the last applied entry; part of the replicated state.

    Attributes
    ----------
    held
        The last lease; None before the first.
    paused
        Whether role changes start and stop no hooks.
    changes
        Number of changes to this state.
    drained
        The drained members, sorted. Left out if there are none, as in the snapshots of earlier feature levels.
    stop
        The stop of the job. Left out in the same way.
    """

    held: HeldLease | None = None
    paused: bool = False
    changes: int = 0
    drained: tuple[NodeId, ...] | msgspec.UnsetType = msgspec.UNSET
    stop: StandingStop | msgspec.UnsetType = msgspec.UNSET

    @property
    def is_stopped(self) -> bool:
        """Whether the job is stopped, so that no node may start a leader hook."""
        return self.stop is not msgspec.UNSET

    @property
    def standing_stop(self) -> StandingStop | None:
        """The stop; None if there is none."""
        return None if self.stop is msgspec.UNSET else self.stop

    def keep_drains_of(self, members: tuple[NodeId, ...]) -> None:
        """Forget the drains of removed nodes, so that a new node of the same name is not drained."""
        drained = self.drained or ()  # UNSET is false.
        self.drained = tuple(node for node in drained if node in members) or msgspec.UNSET

    def is_held_by(self, node: NodeId, term: Term) -> bool:
        """Return whether the last lease is that of `node` in `term`."""
        return self.held is not None and (self.held.lease.node, self.held.lease.term) == (node, term)

    def keeps_script_running(self, term: Term) -> bool:
        """Return whether the job of that term may continue under another leader, because hooks are paused."""
        held = self.held
        return self.paused and held is not None and held.unbounded and held.lease.term == term

    def apply(self, data: bytes, term: Term, time_ms: int) -> bool:
        """Apply a SCRIPT_LEASE entry; return False if it is invalid, which all nodes decide in the same way."""
        try:
            change = read_entry(data)
        except msgspec.MsgspecError, ValueError:
            return False
        if isinstance(change, ScriptLease):
            if change.term != term:
                return False  # No correct leader writes this.
            is_same_lease = self.held is not None and self.is_held_by(change.node, change.term)
            since_ms = self.held.since_ms if self.held is not None and is_same_lease else time_ms
            # A new lease during a stop is void. It must not hide the earlier lease holder, whose job the stop has to
            # see ended (step 8 in `hooks.deciding.guarantee`).
            if is_same_lease or not self.is_stopped:
                # A new lease during a pause runs no job until hooks are resumed, and then has a time limit.
                is_unbounded = self.paused and is_same_lease
                self.held = HeldLease(change, since_ms, is_unbounded)
        elif isinstance(change, Drain):
            drained = set(self.drained or ())
            if change.is_drained:
                drained.add(change.node)
            else:
                drained.discard(change.node)
            self.drained = tuple(sorted(drained)) or msgspec.UNSET
        elif isinstance(change, Stop | StopProved | Start):
            self._change_stop(change)
        else:  # A `Pause`.
            if change.paused and not self.paused and self.held is not None and self.held.lease.term == term:
                # Only the lease of the present term loses its deadline. An older lease ends as usual: its node may have
                # failed, and with it the only proof of the end.
                self.held = self.held._replace(unbounded=True)
            self.paused = change.paused
        self.changes += 1
        return True

    def _change_stop(self, change: Stop | StopProved | Start) -> None:
        standing = self.standing_stop
        if isinstance(change, Start):
            self.stop = msgspec.UNSET
        elif isinstance(change, Stop) and standing is None:
            # The count of changes serves as the number of the stop.
            self.stop = StandingStop(self.changes, change)
        elif isinstance(change, StopProved) and standing is not None and standing.number == change.number:
            self.stop = msgspec.structs.replace(standing, is_proved=True)
