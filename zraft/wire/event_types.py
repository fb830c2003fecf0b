"""One struct for each kind of event. It is the typed form of `Event.data`, which we call the event's *body*.

A field with a default is left out of the data while it has that value. A new key needs a default, since event files
of earlier releases lack it. If such a key must always be sent, writers must never use its default value. Fields that
name a value of an enum are plain strings, because a later version may send other values.

``zraft/docs/reference/events.md`` has the same keys in a table. `zraft.wire.event_reading` decodes events.
"""

from collections.abc import Mapping
from enum import StrEnum, auto
from typing import Any

import msgspec

from zraft.raft.transfer_reason import Why
from zraft.raft.types import Index, NodeId, Term
from zraft.wire.requests import Status
from zraft.wire.run_record import RunRecord
from zraft.wire.transfer_words import classified


class RoleEvent(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The node's role, term or leader has changed."""

    role: str
    """The new `Role`."""
    term: Term
    """The new term."""
    leader: NodeId | None
    """The leader of that term; None while it is unknown."""
    reason: str
    """What caused the change, such as ``higher_term``."""
    slow: str = ""
    """What slows the node at this moment, in words that follow its name."""
    prev_role: str | None
    """The role before; None at the node's start."""
    unheard_ms: int | None = None
    """If the node knew a leader until now: how long ago it last heard that leader, or as the leader a quorum."""


class EntryEvent(msgspec.Struct, frozen=True, kw_only=True):
    """The node has applied a log entry."""

    index: Index
    """The entry's position in the log."""
    term: Term
    """The term in which it was appended."""
    kind: str
    """The name of its `EntryKind`, in lower case."""
    text: str
    """Its content, on one line."""


class LogEvent(msgspec.Struct, frozen=True, kw_only=True):
    """The node has logged a line. In the event file, it stands for events that could not be written."""

    level: str
    """The name of the log level, such as ``WARNING``."""
    message: str
    """The line, without its prefix."""


class HookState(StrEnum):
    """What a `HookEvent` reports."""

    STARTED = auto()
    OUTPUT = auto()
    ENDED = auto()
    """The hook has exited without a request from zraft, and no process of it is left."""
    KILLED = auto()
    """zraft has ended the hook, or has lost track of it."""
    SKIPPED = auto()
    """A newer order has replaced the run before it started."""
    FAILED = auto()
    """The hook could not be started."""


ASSUMED = "assumed_stopped"
"""The reason in the event of a cleanup that the operator has made unnecessary."""


class HookEvent(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A run of a hook has started, printed a line, or ended."""

    hook: str
    """The program that is run."""
    seq: int
    """The number of the run within its node's process."""
    event: str
    """The hook's key under ``hooks``, such as ``leader``."""
    term: Term
    """The term for which the hook runs."""
    state: str
    """A `HookState`."""
    line: str | None = None
    """A line of output, which may be empty."""
    stream: str | None = None
    """Where that line comes from: ``stdout``, ``stderr``, or ``guard`` for a remark by zraft."""
    exit_code: int | None = None
    """The hook's exit code; None if a signal ended it. With the state ``output``, other processes still run."""
    signal: int | None = None
    """The number of the signal that ended the hook."""
    reason: str | None = None
    """Why the run ended or was skipped; with the state ``failed``, why the hook could not be started."""
    duration_ms: int | None = None
    """How long the hook itself ran."""
    at_ms: int | None = None
    """When this happened, in milliseconds since 1970. A frozen node publishes it later."""
    links: str = ""
    """Where the symbolic links of the job's paths led for this run, as a snapshot of `zraft.system.links`."""
    is_bundled: bool = False
    """Whether the hook is an unchanged sample of zraft."""
    output: str = ""
    """The last line of a hook that did not exit with 0."""
    owed: list[dict[str, Any]] | None = None
    """The node's pending cleanups, each a `PendingCleanup`. An empty list settles them all, while None says nothing."""
    to_repair: str = ""
    """The file, or else the directory, of a cleanup that has failed."""
    check_failure: str = ""
    """How the health check failed, if the node gave the job up meanwhile."""
    check_output: str | None = None
    """The last line of that check. It is confidential, so only the event file has it."""
    starts_again: bool | None = None
    """For a service that has exited with 0: whether it is restarted at once.

    Old data: None in event files up to 0.16.
    """
    planned_stop: str = ""
    """At the end of a job that was told to finish: the `StopCause`."""
    called_off: bool = False
    """Whether that plan was given up while the job was finishing."""
    grace_expired: bool = False
    """Whether the job was killed at the end of its stop grace."""
    cut_short: bool = False
    """Whether the job was finishing for a planned stop, and a fault left it only the short grace period."""
    needed_sigkill: bool = False
    """Whether zraft had to end a process of the run with SIGKILL."""
    ended_leftovers: bool = False
    """Whether the hook had exited with 0, and zraft ended the processes that it left at its timeout."""
    by_guard: bool = False
    """Whether the guard recorded this after its node had died."""
    life: str | None = None
    """With `by_guard`: the `Event.boot_id` of that node."""
    printed_ms: int | None = None
    """With `by_guard`: when the line was printed, in milliseconds since 1970."""
    target: str = ""
    """For the hook ``power_off``: the node whose host it turns off."""
    target_answered: bool = False
    """At the end of that hook: whether its target answered while it ran."""
    not_powered_off: str = ""
    """At the start of the leader hook: a former lease holder whose host the power-off hook has failed to turn off."""
    release: str = ""
    """At the start of the job, or if that has failed: the target of the link behind which its directory is."""

    @property
    def is_over(self) -> bool:
        """Whether the run has ended, successfully or not. A skipped run never began."""
        return self.state in (HookState.ENDED, HookState.KILLED, HookState.FAILED)

    @property
    def is_user_output(self) -> bool:
        """Whether this is a line that one of the user's hooks has printed."""
        # With a signal, the line only says that the shell around a command has ended before the command.
        return self.state == HookState.OUTPUT and not self.is_bundled and self.signal is None

    @property
    def late_ms(self) -> int | None:
        """When this happened, if the node was down at that time; else None."""
        if self.printed_ms is not None:
            return self.printed_ms
        return self.at_ms if self.by_guard else None


class JobChange(StrEnum):
    """What a `JobEvent` reports."""

    STOPPED = auto()
    STARTED = auto()
    RESTARTED = auto()
    CHANGED = auto()
    """The leader takes another job."""
    ASSUMED_STOPPED = auto()
    """The operator has said that the job is down on a node."""


class JobEvent(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The leader has committed a stop or a start of the job, or ends its term to restart or change it."""

    what: str
    """A `JobChange`."""
    reason: str | None = None
    """For a stop, the reason that the operator gave, which may be empty."""
    ends_term: bool | None = None
    """For a stop, whether the leader gives up its term for it."""
    stopped_ms: int | None = None
    """For a start, when the job was stopped, in milliseconds since 1970. Old data: None in event files of 0.17."""
    stop_reason: str | None = None
    """For a start, the `reason` of the stop that it ends."""
    node: NodeId | None = None
    """The node on which the job is assumed to be stopped."""


class VoteEvent(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The node has requested, granted or refused a vote."""

    what: str
    """``requested``, ``granted`` or ``refused``."""
    pre: bool
    """Whether it is a pre-vote."""
    candidate: NodeId | None = None
    """The node that asked for the vote; None in this node's own request."""
    term: Term
    """The term of the election."""
    reason: str | None = None
    """Why the vote was refused."""
    transfer: bool | None = None
    """For a request for real votes, whether the leader has asked this node to take over."""


class CandidacyEvent(msgspec.Struct, frozen=True, kw_only=True):
    """An election in which the node was a candidate has ended."""

    term: Term
    """The term of the election."""
    outcome: str
    """``won``, or why it was lost: ``timeout``, ``refused``, ``another_leads`` or ``higher_term``."""
    votes_for: tuple[NodeId, ...]
    """The voters that granted their vote, including the candidate."""
    votes_against: tuple[NodeId, ...]
    """The voters that refused."""
    expected: tuple[NodeId, ...]
    """All voters."""
    cause: str
    """The `Cause` of the election."""
    duration_ms: int
    """How long the election took."""


class MembershipEvent(msgspec.Struct, frozen=True, kw_only=True):
    """A change of the membership is committed."""

    index: Index
    """The position of its entry in the log."""
    term: Term
    """The term of that entry."""
    voters: tuple[NodeId, ...]
    """The voters from now on."""
    outgoing: tuple[NodeId, ...]
    """The earlier voters, during a joint consensus."""
    learners: tuple[NodeId, ...]
    """The members that do not vote."""
    registered: tuple[NodeId, ...]
    """The members whose data directory is known."""


class TransferEvent(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The leader has offered leadership to another node, or this node has received such an offer."""

    target: NodeId | None = None
    """On the leader: the node that should take over."""
    done: bool
    """Whether the target was told to take over. If not, it did not catch up in time."""
    leader: NodeId | None = None
    """On the target: the leader that made the offer."""
    why: str | None = None
    """The leader's reason as text, which may be empty. Old data: None in the earliest event files."""
    reason: str = ""
    """A `TransferReason`; empty if the leader gave no reason. Old data: event files up to 0.21 lack it."""
    failure: str = ""
    """With the reason ``job_failed``: how the job has failed, such as ``exit code 3``."""
    check_failure: str = ""
    """As in `HookEvent`."""
    check_output: str | None = None
    """As in `HookEvent`."""

    @property
    def cause(self) -> Why:
        """The leader's reason with all its parts, also if only its text was recorded."""
        return classified(Why(self.reason, self.why or "", self.failure))


class DataLostEvent(msgspec.Struct, frozen=True, kw_only=True):
    """The leader has found that a member returned without its data."""

    node: NodeId
    """That member."""


class DifferenceEvent(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a machine on this node differs from that of other nodes, or no longer does."""

    what: str
    """``found`` or ``ended``."""
    machine: str
    """The name of the machine."""
    text: str
    """The difference, in words."""
    standing: list[dict[str, Any]]
    """All differences that the node has now, each a `Difference`."""


class HeartbeatEvent(msgspec.Struct, frozen=True, kw_only=True):
    """The node has sent or received a heartbeat."""

    what: str
    """``sent`` or ``received``."""
    peer: NodeId
    """The other node."""
    round: int
    """The number of the leader's heartbeat round."""


class RejectedEvent(msgspec.Struct, frozen=True, kw_only=True):
    """The node has dropped input."""

    socket: str
    """The socket that received it."""
    count: int
    """How many messages were dropped."""
    reason: str
    """What was wrong with the last one."""


class FaultEvent(msgspec.Struct, frozen=True, kw_only=True):
    """Fault injection has changed which links of the node are cut."""

    lost_to: list[NodeId]
    """The peers that do not get this node's messages."""
    deaf_to: list[NodeId]
    """The peers whose messages this node drops."""


class StartedEvent(msgspec.Struct, frozen=True, kw_only=True):
    """The node has begun to serve."""

    version: str
    """The version of zraft."""
    pid: int
    """The node's process."""
    entries: int
    """How many log entries it has loaded."""


class StoppingEvent(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The node is shutting down."""

    reason: str
    """The name of the signal, or another cause."""
    planned: bool | None = None
    """Whether an operator asked for it; None after an internal error. Old data: None in early event files."""


class ProcessEvent(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Something has happened to the process of a node. The supervisor records this, and no node publishes it."""

    what: str
    """``started``, ``paused``, ``resumed``, ``ended``, ``stopped`` or ``failed``."""
    reason: str | None = None
    """The cause, in words."""
    planned: bool = False
    """Whether an operator asked for it."""


class ViolationEvent(msgspec.Struct, frozen=True, kw_only=True):
    """The simulator has found a broken guarantee. Only its recordings have this kind, so it is not among `TYPES`."""

    text: str
    """What was violated."""


Body = (
    RoleEvent
    | Status
    | EntryEvent
    | LogEvent
    | HookEvent
    | JobEvent
    | RunRecord
    | VoteEvent
    | CandidacyEvent
    | MembershipEvent
    | TransferEvent
    | DataLostEvent
    | DifferenceEvent
    | HeartbeatEvent
    | RejectedEvent
    | FaultEvent
    | StartedEvent
    | StoppingEvent
    | ProcessEvent
)
TYPES: Mapping[str, type[Body]] = {
    "role": RoleEvent,
    "status": Status,
    "entry": EntryEvent,
    "log": LogEvent,
    "hook": HookEvent,
    "vote": VoteEvent,
    "candidacy": CandidacyEvent,
    "membership": MembershipEvent,
    "transfer": TransferEvent,
    "data_lost": DataLostEvent,
    "heartbeat": HeartbeatEvent,
    "rejected": RejectedEvent,
    "fault": FaultEvent,
    "started": StartedEvent,
    "stopping": StoppingEvent,
    "process": ProcessEvent,
    "difference": DifferenceEvent,
    "job": JobEvent,
    "run": RunRecord,
}
"""The struct for each `Event.kind`. A tagged union would not do, since the data of ``entry`` has its own key kind."""
KIND_OF: Mapping[type, str] = {struct: kind for kind, struct in TYPES.items()}


def data_of(body: Body) -> dict[str, Any]:
    """Return the `Event.data` for a body. The log entries of a status are left out."""
    data: dict[str, Any] = msgspec.to_builtins(body)
    if isinstance(body, Status):
        del data["log"]
    return data
