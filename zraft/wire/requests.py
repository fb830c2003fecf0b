"""Requests of clients, and the replies of nodes: the message bodies of a node's client socket.

A request is sent as ``[header, body]``, or as ``[header, body, batch]`` for commands. The client encodes the batch
once. From then on it is opaque bytes: it becomes the `data` of one log entry unchanged, and each node decodes it once,
when it applies the entry. Every answer is a `Reply` with the `id` of its request.

Terms that the fields use:

* "Thesis" is Ongaro's dissertation on Raft, and "paper" the Raft paper.
* The *feature level* is the version of the protocol that all members know.
* "The secret" is the cluster's own key, which may do everything. Other keys belong to clients.
* A *replica* is one of several identically configured nodes that find each other by one DNS name.
* Each recovery of a cluster begins a *generation*, whose nodes are a *side*. A side *serves* while it has a leader.
"""

from enum import IntEnum, StrEnum
from typing import Annotated, Any

import msgspec

from zraft import errors
from zraft.raft.types import Endpoints, EntryId, Index, Membership, NodeId, Term
from zraft.wire.comparison import Difference
from zraft.wire.fitness import Condition
from zraft.wire.generations import ORIGINAL, Generation, Side
from zraft.wire.job_stop import REASON_MAX
from zraft.wire.readiness import Outage
from zraft.wire.script_lease import CleanupResult, HostLoss, LeaseView, ScriptRun
from zraft.wire.slowness import describe_slowness

BATCH_BYTES_MAX = 12 << 20
"""Maximum size of a batch, so that its log entry always fits into one message between nodes."""
ANSWERS_BYTES_MAX = 12 << 20
"""Maximum size of the answer to a query. Once the answers to a batch have this size, its other commands are deferred.

Below feature level 3 these are carried out, and lose their answers."""
ANSWER_BYTES_MAX = 18 << 20
"""Maximum size of the answer to one command, from feature level 3 on.

With the answers before it, it fits into one reply.
"""
CALLS_MAX = 16_384
"""Maximum number of commands in a batch, or of queries in a request."""
SESSION_TTL_MS = 600_000
"""How long an idle session lasts, until the first `SessionChange` sets another limit."""
SESSIONS_MAX = 10_000
"""Maximum number of sessions, until the first `SessionChange` sets another limit."""
OVERTAKEN = "not applied now"
"""The end of the message in the reply to a batch that is older than the newest batch of its session."""
REVOKED = "this key was revoked, or has expired; ask for a new one: zraft key create"
"""The message of a denial. Clients recognize it by its text."""
FOREIGN_SESSION = "this session was opened with another key"
"""The message of another denial that clients recognize by its text."""
IN_PROGRESS = "in progress"
"""The result of a reply that is REFUSED because the node is still working on the answer: ask the same node again."""
QUERY_WATCHES = "machines/changes"
"""In place of a machine: the queries are `zraft.wire.query_watch.Watched`, and wait at the leader."""
QUERY_WATCH_S = 3.0
"""How long they wait at most."""
STORE_WARNED_FROM = 0.8
"""The share of the quota from which nodes warn."""
MEMBERS_MAX = 64
"""Maximum number of nodes in each part of a membership change."""
MemberName = Annotated[NodeId, msgspec.Meta(max_length=64)]
Version = Annotated[str, msgspec.Meta(max_length=64)]


# -- sessions, commands and queries ------------------------------------------------------------------------------------


class Hello(msgspec.Struct, frozen=True, array_like=True):
    """Asks the node to identify itself.

    It is the only request that a client may send as cluster 0, before it knows the cluster's id.
    """

    id: int
    unlisted: tuple[MemberName, int] | None = None
    """Id and boot id of the sender, if it is a replica that its cluster's DNS name does not resolve to."""
    version: Version = ""
    """The sender's version of zraft, which `link.Connector` fills in."""


class OpenSession(msgspec.Struct, frozen=True, array_like=True):
    """Opens a session through the log (thesis §6.3); the result is its number, an int."""

    id: int
    version: Version = ""
    """As in `Hello`."""


class CloseSession(msgspec.Struct, frozen=True, array_like=True):
    """Closes a session through the log."""

    id: int
    session: int


class SessionChange(msgspec.Struct, frozen=True, array_like=True, gc=False, forbid_unknown_fields=True):
    """The `data` of a SESSION entry.

    It also sets the limits of all sessions from this entry on, as the leader was configured. So a replay of the log
    does not depend on how the nodes are configured by then.
    """

    closes: int = 0
    """The session to close; 0 opens a new one, whose number is the index of the entry."""
    ttl_ms: Annotated[int, msgspec.Meta(ge=1, le=(1 << 63) - 1)] = SESSION_TTL_MS
    """How long a session exists without an entry of its own, in cluster time."""
    count_max: Annotated[int, msgspec.Meta(ge=1, le=(1 << 63) - 1)] = SESSIONS_MAX
    """Maximum number of sessions."""


class OwnedSessionChange(SessionChange, frozen=True):
    """The same from feature level 4 on, if a key opens the session."""

    owner: str = ""
    """The public key that alone may use the session; empty if the secret has opened it."""


class Commands(msgspec.Struct, frozen=True, array_like=True):
    """The request that sends a `Batch`, which has its own frame."""

    id: int


class Batch(msgspec.Struct, frozen=True, array_like=True, gc=False, forbid_unknown_fields=True):
    """Commands of one session for one state machine, applied in order, exactly once: the `data` of a COMMAND entry.

    A session has one batch in progress at a time. A retry has the same numbers and the same bytes, and gets the replies
    of the first application. A batch that is older than the session's newest one is never applied (thesis §6.3).
    """

    session: int
    """Number of the session: the index of the entry that opened it."""
    sequence: int
    """Number of the batch within its session; increases with each batch."""
    machine: str
    """Name of the state machine, for example ``kv``."""
    commands: list[bytes]
    """The commands, encoded by the client for that state machine."""


class From(IntEnum):
    """Which node may answer a read, and what its state must contain."""

    LEADER = 0
    """The leader, linearizably (thesis §6.4)."""
    ANY = 1
    """The node that gets the request, also linearizably: a follower asks its leader which index the read must see."""
    STALE = 2
    """The node that gets the request, from its present state, which may be outdated by any amount of time."""


class Queries(msgspec.Struct, frozen=True, array_like=True):
    """Reads of one state machine (thesis §6.4); the results have the same order."""

    id: int
    machine: Annotated[str, msgspec.Meta(max_length=64)]
    queries: Annotated[list[bytes], msgspec.Meta(max_length=CALLS_MAX)]
    source: Annotated[int, msgspec.Meta(ge=0, le=2)] = 0
    """A `From`."""


# -- requests about the cluster ----------------------------------------------------------------------------------------


class StatusRequest(msgspec.Struct, frozen=True, array_like=True):
    """Asks for the node's own view of its state; the result is a `Status` as a map."""

    id: int
    log: int = 0
    """Number of log entries to include, newest first; the reply has fewer if they are too large."""
    until: Index = 0
    """Index of the newest entry to include; 0 for the end of the log."""
    settings: bool = False
    """Whether to include the node's settings. Only the secret and keys with the role ``admin`` get them."""


class TransferRequest(msgspec.Struct, frozen=True, array_like=True):
    """Asks the leader to transfer leadership to `target`, or to the most up-to-date voter (thesis §3.10)."""

    id: int
    target: Annotated[NodeId, msgspec.Meta(max_length=64)] | None = None


class MembersRequest(msgspec.Struct, frozen=True, array_like=True):
    """Asks the leader for the members, linearizably; the result is a `Members` as a map."""

    id: int


class Joining(msgspec.Struct, frozen=True, array_like=True):
    """A node to be added."""

    node: MemberName
    endpoints: Endpoints
    """Complete addresses, ``tcp://host:port`` or ``ipc:///path``, valid for all nodes and clients."""
    replaces: MemberName | None = None
    """The voter that it replaces once it has caught up."""
    http: str | None = None
    """Where its gateway can be reached."""


class MembershipChange(msgspec.Struct, frozen=True, array_like=True):
    """Asks the leader to change the membership; all parts take effect together (paper §6).

    Parts that are already true are ignored, so a client that got no answer may repeat the request. The answer follows
    when the change is committed and a joint membership is completed. The result is the new `Members`.
    """

    id: int
    add: Annotated[tuple[Joining, ...], msgspec.Meta(max_length=MEMBERS_MAX)] = ()
    """Nodes that join as learners."""
    manual: bool = False
    """The joining nodes stay learners until a request promotes them."""
    promote: Annotated[tuple[MemberName, ...], msgspec.Meta(max_length=MEMBERS_MAX)] = ()
    """Learners that become voters."""
    renew: Annotated[tuple[MemberName, ...], msgspec.Meta(max_length=MEMBERS_MAX)] = ()
    """Members that have lost their data and become learners; a member that has its data stays as it is."""
    remove: Annotated[tuple[MemberName, ...], msgspec.Meta(max_length=MEMBERS_MAX)] = ()
    """Members that leave."""


class JoinRequest(msgspec.Struct, frozen=True, array_like=True):
    """Asks the leader to add a learner, and to give it the secret; the result is a `Welcome` as a map.

    The leader refuses the request until the learner is committed. So the client repeats it.
    """

    id: int
    names: Annotated[tuple[MemberName, ...], msgspec.Meta(min_length=1, max_length=8)]
    """The node gets the first that is free. With several, it also accepts the name that an earlier request has got."""
    endpoints: Endpoints


class HooksPause(msgspec.Struct, frozen=True, array_like=True):
    """Asks the leader to pause or resume hooks on role changes; answered once this is committed and applied."""

    id: int
    paused: bool


class DrainRequest(msgspec.Struct, frozen=True, array_like=True):
    """Asks the leader to drain a member, or to end that; answered once this is committed and applied."""

    id: int
    node: MemberName
    is_drained: bool


class JobStopRequest(msgspec.Struct, frozen=True, array_like=True):
    """Asks the leader to stop the job, or to end the stop; answered once this is committed and applied."""

    id: int
    is_stopped: bool
    reason: Annotated[str, msgspec.Meta(max_length=REASON_MAX)] = ""


class JobStopQuery(msgspec.Struct, frozen=True, array_like=True):
    """Asks the leader for a linearizable read of the stop. The result is a `StopView`, or None without a stop."""

    id: int


class AssumeStopped(msgspec.Struct, frozen=True, array_like=True):
    """Says that the job is down on a node, so that no leader waits for it. The result is the term of its lease.

    Without a term, only the leader takes it, and only for the node that it waits for. With that term, the request is
    repeated: to a later leader, and to the node itself, which then drops its pending cleanups.
    """

    id: int
    node: MemberName
    term: Index = 0


class CleanUp(msgspec.Struct, frozen=True, array_like=True):
    """Asks a node that does not have the job to run its follower hook, and then `leader_changed`."""

    id: int


class JobEffect(StrEnum):
    """What a reload does to the job that runs on a node."""

    NONE = "none"
    """No job runs there, or it keeps running."""
    RESTART = "restart"
    REMOVAL = "removal"


class JobReload(msgspec.Struct, frozen=True, array_like=True):
    """Asks a node to take the section ``hooks`` of its own file, if that file has this SHA-256.

    The result says whether the job differs. `Condition.is_changing_job` is set until the new one is in effect.
    """

    id: int
    checksum: str
    is_trial: bool = False
    """Whether to change nothing. The result is then a `JobEffect`, unless the job would be refused."""


class HooksRestart(msgspec.Struct, frozen=True, array_like=True):
    """Asks a node to read each `env_file` again. With a term, the leader of that term also restarts the job.

    The result is then the lowest number that the new run can have, or a `PairRestart`.
    """

    id: int
    term: Index = 0


class QuorumEnds(msgspec.Struct, frozen=True, array_like=True):
    """Tells a node that a command is about to end the quorum, so that it gives the job up while it can.

    The job finishes, its cleanup runs, and the node starts none. That lasts for `signals.CLUSTER_STOPS_MS`, so the
    command repeats the request.
    """

    id: int


class RecentEvents(msgspec.Struct, frozen=True, array_like=True):
    """Asks for the newest events that the node has in memory, so that a late subscriber misses nothing."""

    id: int
    count: int
    only_hooks: bool = False
    """Asks for `hook` events, which others do not displace, and the periodic ones."""


class PastEvents(msgspec.Struct, frozen=True, array_like=True):
    """Asks for events that the node has on disk, oldest first; the result is an `EventsPage` as a map."""

    id: int
    heartbeats: bool = False
    """Return heartbeats, which are stored separately, instead of all other events."""
    kinds: Annotated[tuple[str, ...], msgspec.Meta(max_length=64)] = ()
    """Return only events of these kinds; empty for all kinds."""
    since_ms: Index = 0
    """Return only events that are at least this recent, in milliseconds since 1970."""
    serial: Index = 0
    """Where to begin, with `offset`: the values of the previous page, or 0 for the oldest event."""
    offset: Index = 0


class BackupRequest(msgspec.Struct, frozen=True, array_like=True):
    """Asks for a piece of a backup of the whole replicated state; the result is a `BackupPiece` as a map.

    All pieces show the state at one moment. With `offset` 0, that moment is after everything acknowledged before the
    request. The answer is INVALID if the node no longer has this backup: then restart with another number.
    While the piece is being made, the request is refused with `IN_PROGRESS`.
    """

    id: int
    copy: Annotated[int, msgspec.Meta(ge=0, le=(1 << 63) - 1)]
    """Number of the backup, chosen by the client at random, so that it can ask for the same piece again."""
    offset: Index = 0
    """Where the piece begins: 0, or the end of the previous piece. Only the last piece may be requested again."""
    source: Annotated[int, msgspec.Meta(ge=0, le=1)] = 0
    """A `From`: the state of the leader, or of the node that gets the request."""
    is_stale: bool = False
    """Whether the node saves its own state without asking a leader."""


class LinkFaults(msgspec.Struct, frozen=True, array_like=True):
    """Injects network faults: the node drops messages to some nodes, and messages from some.

    The faults of nodes that are not named end.
    """

    id: int
    lost_to: Annotated[tuple[MemberName, ...], msgspec.Meta(max_length=64)] = ()
    deaf_to: Annotated[tuple[MemberName, ...], msgspec.Meta(max_length=64)] = ()


class CountersRequest(msgspec.Struct, frozen=True, array_like=True):
    """Asks for what the node has counted about itself; the result is a `counters.Counters` as a map."""

    id: int


class VerifyRequest(msgspec.Struct, frozen=True, array_like=True):
    """Asks for a comparison of the states of all members; the result is a `comparison.Verification` as a map.

    The leader begins one, and refuses the request until it has ended. So the client repeats it.
    """

    id: int
    after: Index
    """The comparison must be at a later entry than this."""
    within_ms: Index
    """How long the leader may wait for the nodes."""


# -- replies -----------------------------------------------------------------------------------------------------------


class Outcome(IntEnum):
    """How a request ended."""

    DONE = 0
    """Successful; see `result`."""
    REFUSED = 1
    """Nothing was changed: another node leads (`leader`), no node leads, or this one is busy. The client may try
    again."""
    UNKNOWN = 2
    """It was proposed, but leadership changed before it was applied. The client must repeat it with the same
    sequence."""
    SESSION_EXPIRED = 3
    """The session is not in the replicated state; this request applied nothing."""
    INVALID = 4
    """The request can never succeed; `message` says why."""
    DENIED = 5
    """Nothing was changed: the client's key does not allow the request; `message` says why, and `result` is the key's
    prefix, if it may read under one."""


class BatchHead(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A `Batch` without its commands."""

    session: int
    sequence: int
    machine: str


class Answer(IntEnum):
    """The first byte of each single answer in the result of `Commands` and `Queries`."""

    DONE = 0
    """The result of the state machine follows."""
    INVALID = 1
    """It was not applied and never can be; the reason follows, in UTF-8. Others of the batch may be DONE."""
    DEFERRED = 2
    """The request had taken enough time or room before this one, which was not carried out; send it again."""

    # Refusals with a code (`REFUSALS`), for commands from feature level 3 on.
    COMPACTED = 3
    """The reason ends with the oldest revision that is known."""
    FUTURE_REVISION = 4
    LEASE_NOT_FOUND = 5
    LEASE_EXISTS = 6
    KEY_NOT_FOUND = 7
    EMPTY_KEY = 8
    DUPLICATE_KEY = 9
    TOO_MANY_OPERATIONS = 10
    TOO_LARGE = 11
    STORE_FULL = 12
    ANSWER_TOO_LONG = 13
    """It was applied."""
    DENIED = 14
    """The client's key does not allow it; from feature level 4 on."""
    FAILED = 15
    """A method of the machine has raised an exception; from feature level 5 on."""


REFUSALS: dict[int, type[errors.ZraftError]] = {
    Answer.COMPACTED: errors.Compacted,
    Answer.FUTURE_REVISION: errors.FutureRevision,
    Answer.LEASE_NOT_FOUND: errors.LeaseNotFound,
    Answer.LEASE_EXISTS: errors.LeaseExists,
    Answer.KEY_NOT_FOUND: errors.KeyNotFound,
    Answer.EMPTY_KEY: errors.EmptyKey,
    Answer.DUPLICATE_KEY: errors.DuplicateKey,
    Answer.TOO_MANY_OPERATIONS: errors.TooManyOperations,
    Answer.TOO_LARGE: errors.TooLarge,
    Answer.STORE_FULL: errors.StoreFull,
    Answer.ANSWER_TOO_LONG: errors.AnswerTooLong,
    Answer.DENIED: errors.AccessDenied,
    Answer.FAILED: errors.MachineFailed,
}
"""The error for which each code stands."""


class Header(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The state from which a node has answered commands or queries; for commands, that after their batch."""

    revision: int
    """The revision of the key-value store."""
    term: Term


class Reply(msgspec.Struct, frozen=True, array_like=True):
    """The answer to the request with this `id`."""

    id: int
    outcome: int
    """An `Outcome`."""
    result: Any = None
    """For commands and queries a list of bytes, one `Answer` each; for others see the request.

    A refusal may have a number: the leader works on the request, and the client should repeat it for so many more
    milliseconds.
    """
    leader: NodeId | None = None
    """The leader, as far as the node knows; after a refusal, the node to ask instead."""
    message: str = ""
    """The reason, as text. If the request is done, a warning, such as that of a split brain."""
    header: Header | None = None
    """With the answers to commands and queries; otherwise None."""
    generation: Generation | None = None
    """The node's generation, once that has served; None if the cluster was never recovered."""


class EntryView(msgspec.Struct, frozen=True):
    """One log entry as text."""

    index: int
    term: int
    kind: str
    text: str
    committed: bool
    """Whether it is committed and applied at this node."""
    time_ms: int = 0
    """Cluster time of its creation."""


class MachineView(msgspec.Struct, frozen=True):
    """A user's state machine on one node."""

    version: int
    """The version of the machine's class on this node."""
    in_force: int | None
    """The enabled version; None while the machine waits for other members."""


LAST_RESORT = "if a majority is lost for good, the last resort is zraft cluster recover"
"""The end of the advice for a cluster without a majority, in the log and in the status."""
LAST_RESORT_OF_REPLICAS = 'if a majority is lost for good, see "Lost data" in zraft help containers'
"""The same for identical replicas, which have no ``recover``."""


def lost_data_warning(node: NodeId) -> str:
    """Return a leader's warning on a member in `Status.lost_data`."""
    return f"{node} has lost its data: zraft member replace {node}"


class StallReason(StrEnum):
    """Why a member does not help its leader to commit; the words follow its name."""

    LOST_DATA = "has lost its data"
    NOT_COUNTED = "is not counted by the leader"
    UNHEARD = "does not answer the leader"
    TOO_OLD = "runs a version of zraft that is too old"
    LACKS_MACHINE = "lacks a state machine in the enabled version"
    REFILLED = "has lost log entries, and waits for them"
    STUCK = "gets no further"


class FloatingIpView(msgspec.Struct, frozen=True):
    """A floating IP of a node's job."""

    address: str
    """Without its prefix length."""
    is_here: bool = False
    """Whether an interface of the node's host has the address."""
    is_contested: bool = False
    """Whether another host answers for it too."""


NO_EVENT_FILE = "cannot write its event file"
"""How the cause in `Status.unrecorded` begins if events are lost."""


class Status(msgspec.Struct, frozen=True):
    """One node's own view of its state.

    It has the keys of ``zraft status --json``, except those that the command computes, such as `fitness` or
    `host_loss_ms`.
    """

    node: NodeId
    endpoint: str
    """Its address for clients."""
    role: str | None
    term: int
    leader: NodeId | None
    voted_for: NodeId | None
    commit_index: int
    last_applied: int
    last_index: int
    election_timer_ms: int
    """Time since the election timer was last reset."""
    election_timeout_ms: int
    """The present timeout of that timer."""
    healthy: bool
    """Whether the event loop ran within the last election timeout, and disk thread and guard answer."""
    uptime_s: float
    pid: int
    guard_pid: int | None = None
    """Process id of its guard, for ``zraft cluster status``; not part of ``zraft status --json``."""
    warnings: list[str] = []
    """Problems that an operator should know, such as a node that has lost its data, or a slow disk."""
    first_index: int = 1
    """Index of the first entry in its log; a snapshot covers earlier ones. Not part of ``zraft status --json``."""
    log: list[EntryView] = []
    """The requested log entries, newest first."""
    members: dict[NodeId, Endpoints] = {}
    """Addresses of all members, as far as this node knows. A configuration may lack nodes that joined later."""
    former: dict[NodeId, tuple[Endpoints, ...]] = {}
    """The addresses that members have left."""
    script_lease: LeaseView | None = msgspec.field(default=None, name="office")
    """The script lease; None if no node has ever requested it."""
    version: str = ""
    """Its version of zraft."""
    python: str = ""
    """Its version of Python."""
    feature_level: int = 0
    """The newest feature level that it knows. The cluster can use what all its members know."""
    role_s: float = 0.0
    """How long it has had its role."""
    cut_off_from: list[NodeId] = []
    """Nodes to or from which messages are dropped for a test."""
    script: ScriptRun | None = None
    """The newest run of the job on this node; None if there was none."""
    http: str | None = None
    """Where its gateway can be reached, according to its configuration."""
    mistaken_for: list[NodeId] = []
    """Nodes whose messages have arrived here lately, from other nodes."""
    differences: list[Difference] | None = None
    """The machines in which it differs from other nodes."""
    lost_data: list[NodeId] = []
    """On a leader: the members that have come back without their data. They do not count for a majority."""
    store_bytes: int | None = None
    """What keys, leases and the catalog count for the quota."""
    store_bytes_max: int | None = None
    """The quota in effect; None until the cluster has feature level 3."""
    secrets: list[str] = []
    """The fingerprints of the secrets that it accepts, first the one with which it listens; empty in plain text."""
    machines: dict[str, MachineView] = {}
    """The users' machines that it has, by name."""
    store_is_full: bool = False
    """Whether the quota still has no room for the last write that it has refused.

    Not part of ``zraft status --json``.
    """
    voters: list[NodeId] = []
    """The voters of the node's current membership; empty while the node waits to be added."""
    outgoing: list[NodeId] = []
    """The voters before a change of membership that is not complete."""
    hindered: dict[NodeId, str] = {}
    """On a leader: the members that do not help it to commit, each with a `StallReason`.

    Later versions may send other reasons.
    """
    conflicts: list[str] = []
    """Address conflicts between nodes, each a short sentence with the fix. They are among the `warnings` too."""
    host: str = ""
    """The name of its host, container or pod."""
    hosts: dict[NodeId, str] = {}
    """On a replica that is found by DNS: the host that each replica had when it last answered."""
    has_job: bool | None = msgspec.field(default=None, name="has_script")
    """Whether it has a leader hook other than the bundled one."""
    side: Side | None = None
    """Its generation, as it sees that."""
    rivals: list[Side] = []
    """The related generations that serve, other than its own."""
    stays_out: str = ""
    """Why it takes no part, with the fix; empty if it does. This is among the `warnings` too."""
    settings: dict[str, Any] | None = None
    """A `config.effective.Report` as a map, if that was requested and permitted."""
    condition: Condition | None = None
    """What decides whether it may run the job."""
    drained: tuple[NodeId, ...] = ()
    """The drained members, according to its log."""
    is_cleaning: bool = False
    """Whether its follower or stop hook runs, or waits to run."""
    host_loss: HostLoss | None = None
    """How long the job pauses if its host is lost; None without a job of the user."""
    sync_ms: int = 0
    """The duration of its slowest sync in the last ten seconds, including one in progress."""
    fails_back: bool = True
    """Whether it gives leadership to a node of higher priority: `election.failback_after_ms` is not null."""
    starved_ms: int = 0
    """How long it waited for a CPU at a stretch, if that could have cost an election in the last ten seconds."""
    unconnected: list[NodeId] = []
    """The members to which it has had no TCP connection for some seconds."""
    floating_ips: list[FloatingIpView] | None = None
    """The node's floating IPs."""
    has_service: bool = False
    """Whether a job of the user runs behind its floating IPs."""
    shows_data: bool = True
    """Whether the caller's client key may read data. If not, the entries in `log` come without their values."""
    outage: Outage | None = None
    """How long no node has had a ready job, as far as this node knows."""
    unrecorded: list[str] = []
    """Why it cannot write its text log or its event file at present."""
    last_cleanup: CleanupResult | None = None
    """How its follower or stop hook last undid a run; None if it has not."""
    follower_output: str = ""
    """The last line that its follower hook printed, if that has failed.

    It is also empty for a client key with a prefix, which may not see the output of hooks.
    """
    time_ms: int = 0
    """On a leader: the cluster time, by which TTLs end. Not part of ``zraft status --json``."""
    other_founding: NodeId = ""
    """The leader of another founding that it hears: an unrelated cluster with this id. Not in ``status --json``."""
    job_changes: int = 0
    """How often this process has replaced its job by another. Not part of ``zraft status --json``."""
    replicated: dict[NodeId, int] = {}
    """On a leader: up to which index each member is known to have its log. Not part of ``zraft status --json``."""

    @property
    def slowness(self) -> str:
        """What slows it, in words that follow its name; empty if nothing does."""
        return describe_slowness(self.sync_ms, self.starved_ms)

    @property
    def generation(self) -> Generation:
        """The generation of its data."""
        return ORIGINAL if self.side is None else self.side.generation

    @property
    def office(self) -> LeaseView | None:
        """The script lease, by the name that the manual shows."""
        return self.script_lease


class Member(msgspec.Struct, frozen=True):
    """One member, as the leader sees it; the keys of ``zraft member list --json``."""

    node: NodeId
    role: str
    """``voter``; ``learner``, which gets the log and has no vote; or ``leaving``, a voter that an open change
    removes."""
    leader: bool
    promote: str | None
    """For learners: ``auto`` if the leader promotes it once it has caught up, or ``manual``. None for others."""
    replaces: NodeId | None
    """The voter that this learner replaces."""
    match_index: Index
    """Last index up to which its log is known to match the leader's."""
    answers: bool
    """Whether it has answered the leader within an election timeout."""
    lost_data: bool
    """Whether it has come back with another data directory than the registered one, and so does not count."""
    endpoints: Endpoints | None
    """Its addresses; None if the leader does not know them."""
    too_old: bool = False
    """Whether its version of zraft is too old for the cluster, so that it gets no entries."""
    http: str | None = None
    """Where its gateway can be reached; None if it has none."""
    host: str | None = None
    """The name of the container or pod of a replica, if the leader has heard of it; None for a listed node."""
    priority: int | None = None
    """Its configured priority; None if the leader has not heard it."""
    drained: bool = False
    """Whether it must not run the job until ``zraft member undrain``."""


class Members(msgspec.Struct, frozen=True):
    """The members of the cluster; the result of `MembersRequest` and `MembershipChange`."""

    leader: NodeId
    term: Term
    last_index: Index
    """End of the leader's log, to compare with each `match_index`."""
    changing: bool
    """Whether a membership change is unfinished."""
    members: tuple[Member, ...]
    """Voters first, in the order in which they joined."""


class Welcome(msgspec.Struct, frozen=True):
    """The result of `JoinRequest`."""

    node: NodeId
    """The name of the new learner."""
    members: dict[NodeId, Endpoints]
    settings: dict[str, dict[str, Any]]
    """The options of the leader that all nodes should have alike, by section."""
    secret: tuple[str, ...]
    """The keys in the secret file."""
    has_job: bool = msgspec.field(default=False, name="has_script")
    """Whether the leader has a job of the user."""
    floating_ips: tuple[str, ...] | None = None
    """The leader's floating IPs, without prefix lengths; None from a tie-breaker."""
    has_service: bool = False
    """As in `Status`."""

    def __repr__(self) -> str:
        return f"Welcome({self.node!r}, ...)"


class EventsPage(msgspec.Struct, frozen=True):
    """The result of `PastEvents`: the matching events in a limited part of the file, which may be none."""

    events: list[bytes]
    """Each event as a line of JSON; see `events.read_json`."""
    serial: int
    """Where to continue, with `offset`; valid as long as the node keeps its data directory."""
    offset: int
    more: bool
    """Whether there was more when the page was made."""


class BackupPiece(msgspec.Struct, frozen=True):
    """The result of `BackupRequest`."""

    node: NodeId
    """The node whose state this is; only this node has the other pieces."""
    last: EntryId
    """The last entry applied to the state."""
    time_ms: int
    """Cluster time of that entry."""
    membership: Membership
    """The membership in effect at that entry."""
    offset: Index
    data: bytes
    sha256: bytes | None = None
    """Hash of all pieces together; only in the last one."""
    warning: str = ""
    """Which writes the backup may lack; empty if it has all that were acknowledged."""


Request = (
    Hello
    | OpenSession
    | CloseSession
    | Commands
    | Queries
    | StatusRequest
    | TransferRequest
    | RecentEvents
    | PastEvents
    | MembersRequest
    | MembershipChange
    | JoinRequest
    | LinkFaults
    | BackupRequest
    | HooksPause
    | DrainRequest
    | JobStopRequest
    | AssumeStopped
    | CleanUp
    | JobReload
    | JobStopQuery
    | HooksRestart
    | QuorumEnds
    | CountersRequest
    | VerifyRequest
)


def check_allowed(reply: Reply) -> None:
    """Raise `AccessDenied` if that is the outcome."""
    if reply.outcome == Outcome.DENIED:
        raise denial(reply)


def denial(reply: Reply) -> errors.AccessDenied:
    """Return the error for a reply whose outcome is DENIED."""
    if reply.message == REVOKED:
        return errors.KeyRefused(reply.message)
    return errors.AccessDenied(reply.message)
