"""What the screen of ``zraft monitor`` shows, as a function of the events that have arrived.

The same model shows a live cluster, a recording and the events of last night. It has no clock of its own.

Two kinds of input differ. A live cluster publishes each node's status every second, so silence means that a node is
down. The events that nodes have recorded lack that status, so the model derives it from other events.
"""

from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

import msgspec

from zraft.admin.observe.findings import Level, Verdict
from zraft.admin.observe.process_changes import RESUMING_MS, Change, excused
from zraft.admin.observe.verdict import Processes, ProcessState, changing, judge
from zraft.client.observe.elections import ElectionRecord, merged_elections
from zraft.client.observe.leader_periods import JudgedPeriod, judged_periods
from zraft.client.transport.status import newest
from zraft.monitor.cluster_view import DOWN_AFTER_MS, ClusterView, Row
from zraft.monitor.feed_events import OWN_TYPES, FeedBody, GoneEvent, LogPart, SupervisorEvent, feed_body
from zraft.monitor.logs import LogGrid, LogTable
from zraft.monitor.node_row import Cluster, NodeRow, Seen, node_row
from zraft.monitor.tails import Lines, Tails
from zraft.monitor.timeline import Happening, happenings, is_relevant
from zraft.monitor.unrecorded import Unrecorded, blank_status
from zraft.raft.types import Index, NodeId, Role
from zraft.supervisor.process_log import LOST
from zraft.text import in_name_order
from zraft.wire.event_reading import Decoded
from zraft.wire.event_types import (
    CandidacyEvent,
    FaultEvent,
    HookEvent,
    HookState,
    MembershipEvent,
    ProcessEvent,
    RoleEvent,
    VoteEvent,
)
from zraft.wire.events import Event
from zraft.wire.requests import Status
from zraft.wire.run_record import RunRecord
from zraft.wire.script_exit import Result, ScriptExit
from zraft.wire.script_lease import ScriptRun
from zraft.wire.voter_count import groups_of, voter_count

EVENTS_MAX = 3_000
"""How many events are kept for what happened, and how many votes."""
ASKING_MS = 1_000
"""How long it may take until a node answers. Before that, its silence says nothing."""
CUTTING_MS = 1_000
"""How long it may take until all nodes have reported one change of their links."""
NEWS_S = 60.0
"""For how long after an election the cluster's status names the previous leader."""
_INFERRED = "its events of this time are missing"
_PROCESS_STATES = {"started": "running", "resumed": "running", "ended": "backoff"}
"""The state of a process after each event of its supervisor. After other events, it has the event's name."""
_CHANGES = {"started": Change.STARTING, "resumed": Change.RESUMING}
"""The change that begins with an event of the supervisor."""


class Scene(NamedTuple):
    """Everything that the screen can show."""

    wall_ms: int
    verdict: Verdict
    nodes: list[NodeRow]
    happened: list[Happening]
    """Oldest first."""
    elections: list[ElectionRecord]
    """Oldest first."""
    groups: list[list[NodeId]]
    """The nodes that reach each other, if a test has cut the network; else empty."""
    rows: list[NodeRow]
    """Those of `nodes` that are to be shown."""

    majority: int
    """How many votes a leader needs."""
    voters: int
    """How many nodes have a vote."""
    logs: LogGrid = LogGrid()
    """The logs of `rows`; without entries until a view has asked for them."""
    is_supervised: bool = False
    """Whether the supervisor on this host is known to run."""
    lines: Lines | None = None
    """The newest lines of `rows`; None for the events that nodes have recorded, which lack such lines."""
    is_asking: bool = False
    """Whether the first answers are still due, so that the verdict and the rows would be a false alarm."""


class _EventBuffer:
    """The newest events of a kind, each once."""

    def __init__(self) -> None:
        self._events: dict[tuple[NodeId, str, int], Decoded] = {}

    def add(self, each: Decoded) -> bool:
        """Add an event; return False if it is there already."""
        key = each.event.node, each.event.boot_id, each.event.seq
        if key in self._events:
            return False
        self._events[key] = each
        if len(self._events) > EVENTS_MAX:
            oldest = sorted(self._events.items(), key=lambda item: item[1].event.wall_ms)[: EVENTS_MAX // 4]
            for old, _ in oldest:
                del self._events[old]
        return True

    def all(self) -> list[Decoded]:
        """Return the events, in any order."""
        return list(self._events.values())


class MonitorModel:
    """Collects events, and makes scenes of them.

    `only`, unless empty, limits the nodes that are shown; the cluster's status always covers all nodes. With
    `counts_silence`, a node that is silent for some seconds counts as down. That is wrong for recorded events, which
    lack the periodic status.

    `add` sorts each event into the state: what the nodes say of themselves, what the supervisor says of their
    processes, and the history. `scene` then combines the first two into one status for each node, judges the cluster
    by those, and builds the rows.
    """

    def __init__(self, nodes: Iterable[NodeId], *, only: Iterable[NodeId] = (), counts_silence: bool = True) -> None:
        self._view = ClusterView(nodes)
        self._nodes = list(nodes)
        self._only = frozenset(only)
        self._counts_silence = counts_silence
        # What the nodes and the supervisor say of the present.
        self._statuses: dict[NodeId, Status] = {}
        self._status_arrived_at: dict[NodeId, float] = {}
        """When each status arrived."""
        self._status_events: dict[NodeId, Event] = {}
        """The event with each node's newest whole status."""
        self._held: dict[NodeId, Index] = {}
        """Up to which index each node has the committed entries, by its own word or a leader's since."""
        self._job_runs: dict[NodeId, tuple[float, ScriptRun]] = {}
        """For each node, when its job last changed, and the newest run. Only used for recorded events."""
        self._unrecorded = Unrecorded()
        """Only used for recorded events."""
        self._processes: dict[NodeId, ProcessState] = {}
        self._processes_at: dict[NodeId, int] = {}
        """When the supervisor recorded each of `_processes`, in milliseconds since 1970."""
        self._gone: dict[NodeId, NodeId] = {}
        """Disconnected nodes, until their next event; each with the node that now has its address, if any."""
        self._cuts_before: dict[NodeId, list[NodeId]] = {}
        """The nodes from which each node was cut off before the newest change of the links."""
        self._cutting_until = 0.0
        """Until when the reports of that change are awaited."""
        # The history, and what is derived from it.
        self._events = _EventBuffer()
        self._votes = _EventBuffer()
        self._happened: list[Happening] | None = None
        """The cached timeline; None if it must be computed again."""
        self._leader_before: NodeId | None = None
        """The leader before the newest one."""
        self._last_indexes: deque[tuple[float, int]] = deque(maxlen=8)
        """The last index of the leader's log in its recent statuses, each after the time of its arrival."""
        self._leaderless_since: float | None = None
        """Since when scenes have had no leader; used if no event says when the last leadership ended."""
        self._last_led_ms: int | None = None
        """When the last leadership ended, in milliseconds since 1970; None if it has not, as far as is known."""
        self._members: tuple[NodeId, ...] = ()
        """The members, by the newest membership event; empty while they are unknown."""
        self._members_index = 0
        """The log entry that has made them the members."""
        self._begun_ms: float | None = None
        """When a scene was first asked for."""
        # The panes for log entries and for output.
        self._logs = LogTable()
        self._tails = Tails()
        # The supervisor.
        self._has_supervisor = False
        """Whether the supervisor is known to run. Unlike `_is_supervised`, it is False while that is unknown."""
        self._is_supervised = True
        """Whether the supervisor is assumed to run, so that it starts nodes again."""

    def add_node(self, node: NodeId) -> None:
        """Add a node that has joined."""
        if node not in self._nodes:
            self._nodes.append(node)
            self._view.add_node(node)

    def add(self, event: Event, now_ms: float, *, is_past: bool = False) -> None:
        """Take in an event that has arrived at `now_ms`, by any clock that never goes back.

        With `is_past` it only tells what happened, and nothing of the present state.
        """
        self.add_decoded(event, feed_body(event), now_ms, is_past=is_past)

    def add_decoded(self, event: Event, body: FeedBody | None, now_ms: float, *, is_past: bool = False) -> None:
        """Do the same as `add`, for a caller that has the event's body already."""
        match body:
            case SupervisorEvent():
                self._is_supervised = body.runs
                self._has_supervisor = body.runs
            case LogPart():
                self._logs.add(event, body, now_ms)
            case GoneEvent():  # `reached` is the other node that answers at this node's address, if any.
                self._gone[event.node] = body.reached or self._gone.get(event.node, "")
            case ProcessEvent():
                if not is_past:
                    self._update_process(event, body)
                self._keep(Decoded(event, body), is_past=is_past)
            case None:  # The event is of an unknown kind, or its data is invalid.
                is_from_node = event.kind != "process" and event.kind not in OWN_TYPES
                if is_from_node and not is_past:  # Whatever it says, it shows that the node is up.
                    self._update_node(event, body, now_ms)
            case _:
                if not is_past:
                    self._update_node(event, body, now_ms)
                self._keep(Decoded(event, body), is_past=is_past)

    def _update_process(self, event: Event, change: ProcessEvent) -> None:
        """Update the state of a node's process from an event of the supervisor."""
        before = self._processes.get(event.node, ProcessState("running"))
        has_started = change.what == "started"
        # A start keeps the reason for which the process before it has ended.
        reason = before.reason if has_started else change.reason or ""
        restarts = change.planned or (has_started and before.state == "restarting")
        state = "restarting" if restarts else _PROCESS_STATES.get(change.what, change.what)
        self._processes[event.node] = ProcessState(state, reason, _CHANGES.get(change.what, ""))
        self._processes_at[event.node] = event.wall_ms
        if not self._counts_silence:
            self._follow_recorded_process(event.node, change.what, reason)

    def _update_node(self, event: Event, body: FeedBody | None, now_ms: float) -> None:
        """Update the present state of a node from one of its own events."""
        self._gone.pop(event.node, None)
        if event.node in self._processes and event.wall_ms > self._processes_at[event.node]:
            self._note_life(event)
        if isinstance(body, Status):
            self._status_events[event.node] = event
            self._update_held(body)
        self._view.update(event, body, now_ms)
        self._update_status(event.node, body, now_ms)
        if not self._counts_silence:
            self._follow_recorded(event.node, body, now_ms)

    def _note_life(self, event: Event) -> None:
        """Update the state of a process from an event of its node that is newer than the supervisor's."""
        process = self._processes.pop(event.node)
        if not self._counts_silence:
            return
        if process.state == "paused":  # The supervisor's record of that is read a moment later.
            self._processes[event.node] = ProcessState("running", change=Change.RESUMING)
            self._processes_at[event.node] = event.wall_ms
        elif process.change or process.state == "running":  # Otherwise it was started without the supervisor.
            self._processes[event.node] = process._replace(state="running")

    def _follow_recorded(self, node: NodeId, body: FeedBody | None, now_ms: float) -> None:
        """Derive from a recorded event what a live cluster tells in its statuses."""
        match body:
            case HookEvent() if (run := _script_run(body)) is not None:
                self._job_runs[node] = now_ms, run
            case RunRecord():
                self._unrecorded.heard(body, now_ms)
            case RoleEvent():
                self._unrecorded.add(node, body, now_ms)
                if body.leader is not None:
                    self.add_node(body.leader)  # It may have been removed since.
                    self._gone.pop(body.leader, None)

    def _keep(self, each: Decoded, *, is_past: bool) -> None:
        """Keep an event for the lists that show it."""
        event, body = each
        if isinstance(body, MembershipEvent) and body.index > self._members_index:
            self._members_index = body.index
            self._members = (*body.voters, *body.learners)
        if not is_past and (not self._only or event.node in self._only):
            self._tails.add(each)
        if isinstance(body, VoteEvent | CandidacyEvent):
            self._votes.add(each)
        if is_relevant(event, body) and self._events.add(each):
            self._happened = None

    def leader_periods(self) -> list[JudgedPeriod]:
        """Return when each leader led, oldest first."""
        return judged_periods([], self._events.all())

    def scene(self, now_ms: float, wall_ms: int) -> Scene:
        """Return what to show at `now_ms`."""
        rows = {row.node: row for row in self._view.rows(now_ms)}
        statuses = self._present_statuses(now_ms)
        inferred = {} if self._counts_silence else self._inferred_statuses(statuses, now_ms)
        statuses |= inferred
        if self._is_cutting(statuses, now_ms):
            statuses = {
                name: status and msgspec.structs.replace(status, cut_off_from=self._cuts_before.get(name, []))
                for name, status in statuses.items()
            }
        if self._happened is None:
            self._happened = happenings(self._events.all())
            periods = [each.period for each in self.leader_periods()]
            self._leader_before = periods[-2].node if len(periods) > 1 else None
            self._last_led_ms = periods[-1].to_ms if periods else None
        supervised = {
            name: self._with_change(name, each, rows.get(name)) for name, each in self._known_processes.items()
        }
        statuses = excused(statuses, changing(supervised))
        verdict = self._judge(statuses, supervised, now_ms, wall_ms)
        members = self._known_members
        present = frozenset(members or self._nodes)
        groups = _partition(present, statuses)
        # A process that was stopped stays so, also if the supervisor has gone since.
        stopped = {name: process for name, process in self._processes.items() if process.state == "stopped"}
        processes = {**stopped, **supervised}
        cluster = Cluster(statuses, processes, groups, members, voter_count(statuses, members))
        # A former member has a row only while it answers.
        shown = [name for name in self._nodes if not members or name in members or statuses[name] is not None]
        nodes = [node_row(name, self._seen(name, rows[name]), cluster) for name in in_name_order(shown)]
        nodes = [row._replace(about=_INFERRED) if row.name in inferred else row for row in nodes]
        chosen = [row for row in nodes if not self._only or row.name in self._only]
        happened = self._happened
        if self._logs.happened:
            happened = sorted([*happened, *self._logs.happened], key=lambda each: each.at_ms)
        return Scene(
            wall_ms=wall_ms,
            verdict=verdict,
            nodes=nodes,
            happened=happened,
            elections=merged_elections([], (each.event for each in self._votes.all())),
            groups=[list(group) for group in cluster.groups],
            rows=chosen,
            majority=cluster.voter_count.voters.majority,
            voters=len(cluster.voter_count.voters.names),
            logs=self._logs.grid(chosen, now_ms),
            is_supervised=self._has_supervisor,
            lines=self._tails.lines() if self._counts_silence else None,
            is_asking=self._is_asking(verdict, now_ms),
        )

    def _is_asking(self, verdict: Verdict, now_ms: float) -> bool:
        """Return whether a node may yet send its first status. Without a leader, a busy host gets more time."""
        limit_ms = DOWN_AFTER_MS if verdict.level is Level.NO_LEADER else ASKING_MS
        if self._begun_ms is None or now_ms - self._begun_ms >= limit_ms:
            return False
        ended = {name for name, process in self._processes.items() if process.state != "running"}
        return not {*self._nodes} <= {*self._status_arrived_at, *self._gone, *ended}

    @property
    def _known_members(self) -> tuple[NodeId, ...]:
        """The members, according to the log, or else to the most advanced node."""
        return self._members or tuple(next(iter(newest(self._statuses.values())), ()))

    @property
    def _known_processes(self) -> Mapping[NodeId, ProcessState]:
        """What the supervisor says; nothing if it is gone, because it starts no node again."""
        return self._processes if self._is_supervised else {}

    def _with_change(self, name: NodeId, process: ProcessState, row: Row | None) -> ProcessState:
        """Return a process with the change that it is in now. A node shows its end before the supervisor records it."""
        if process.state not in ("running", "restarting"):
            return process
        told = self._status_events.get(name)
        if told is None or told.wall_ms < self._processes_at[name]:  # It has not answered since.
            return process
        if row is not None and row.state == "stopped":
            return process._replace(change=Change.STOPPING)
        if name in self._gone:
            return process._replace(change=Change.DOWN)
        is_resuming = process.change == Change.RESUMING and told.wall_ms < self._processes_at[name] + RESUMING_MS
        return process if is_resuming else process._replace(change="")

    def _last_known(self, name: NodeId) -> Status | None:
        """Return a node's newest status, with the entries that it has acknowledged since."""
        status = self._statuses.get(name)
        held = self._held.get(name, 0)
        if status is None or held <= status.commit_index:
            return status
        return msgspec.structs.replace(status, commit_index=held, last_index=max(held, status.last_index))

    def _seen(self, name: NodeId, row: Row) -> Seen:
        age_s = None if row.age_ms is None else row.age_ms / 1_000
        return Seen(
            behind=self._behind(name),
            age_s=age_s,
            status=self._last_known(name),
            has_stopped=row.state == "stopped",
            reached=self._gone.get(name, ""),
            is_local=name in self._processes_at,
        )

    def _follow_recorded_process(self, node: NodeId, what: str, reason: str) -> None:
        """Handle a recorded event of the supervisor: after a start or an exit, the node's old status is void."""
        self._is_supervised = reason != LOST  # `LOST` says that the supervisor itself has ended.
        if what not in ("paused", "resumed"):
            self._statuses.pop(node, None)
            self._job_runs.pop(node, None)

    # -- what the nodes say --------------------------------------------------------------------------------------------

    def _update_status(self, node: NodeId, body: FeedBody | None, now_ms: float) -> None:
        """Keep the newest status. An event about a role changes it, because recordings of the past have no others."""
        known = self._statuses.get(node)
        match body:
            case Status():
                known = body
            case RoleEvent():
                age_s = (now_ms - self._status_arrived_at.get(node, now_ms)) / 1_000
                known = _with_role(known or blank_status(node), body, age_s)
            case FaultEvent() if known is not None:
                if not self._is_cutting(self._present_statuses(now_ms), now_ms):
                    self._cuts_before = {name: each.cut_off_from for name, each in self._statuses.items()}
                    self._cutting_until = now_ms + CUTTING_MS
                known = msgspec.structs.replace(known, cut_off_from=sorted({*body.lost_to, *body.deaf_to}))
            case _:
                return
        self._statuses[node] = known
        self._status_arrived_at[node] = now_ms
        if known.role == Role.LEADER:
            self._last_indexes.append((now_ms, known.last_index))

    def _update_held(self, status: Status) -> None:
        """Note what a status says of the logs. A leader knows more of a follower than that one's last status."""
        self._held[status.node] = status.commit_index
        for name, index in status.replicated.items():
            if name in self._statuses and self._statuses[name].generation == status.generation:
                self._held[name] = max(self._held.get(name, 0), min(index, status.commit_index))

    def _is_cutting(self, statuses: Mapping[NodeId, Status | None], now_ms: float) -> bool:
        """Return whether only some nodes have reported a change of the links. Such reports would blame wrong nodes."""
        cuts = {name: status.cut_off_from for name, status in statuses.items() if status is not None}
        is_one_sided = any(other in cuts and name not in cuts[other] for name in cuts for other in cuts[name])
        return is_one_sided and now_ms < self._cutting_until

    def _present_statuses(self, now_ms: float) -> dict[NodeId, Status | None]:
        return {row.node: self._status(row.node, row, now_ms) for row in self._view.rows(now_ms)}

    def _inferred_statuses(self, recorded: Mapping[NodeId, Status | None], now_ms: float) -> dict[NodeId, Status]:
        ended = [name for name, process in self._processes.items() if process.state != "running"]
        return self._unrecorded.statuses(recorded, now_ms, members=self._known_members, ended=ended, gone=self._gone)

    def _status(self, name: NodeId, row: Row, now_ms: float) -> Status | None:
        """Return the status of a node as of now; None if it is down."""
        status = self._statuses.get(name)
        process = self._processes.get(name)
        is_silent = row.state == "stopped" or (self._counts_silence and row.state != "up") or name in self._gone
        if status is None or is_silent or (process is not None and process.state != "running"):
            return None
        told = self._status_events.get(name)
        if self._counts_silence and told is not None and told.boot_id != self._view.boot_id(name):
            return None  # The status is that of an earlier process.
        # The row hides a deposed leader by comparing terms, which needs live events of a single generation.
        role = row.role if self._counts_silence and not self._has_generations else status.role
        age_s = (now_ms - self._status_arrived_at[name]) / 1_000
        script = status.script
        if name in self._job_runs:
            since_ms, run = self._job_runs[name]
            script = msgspec.structs.replace(run, ago_ms=int(now_ms - since_ms))
        return msgspec.structs.replace(
            status, role=role, role_s=status.role_s + age_s, uptime_s=status.uptime_s + age_s, script=script
        )

    @property
    def _has_generations(self) -> bool:
        """Whether the nodes are of several generations, whose terms and indexes cannot be compared.

        Each forced recovery of a cluster starts a new generation.
        """
        return len({each.generation for each in self._statuses.values() if each.last_index}) > 1

    def _judge(
        self, statuses: Mapping[NodeId, Status | None], processes: Processes, now_ms: float, wall_ms: int
    ) -> Verdict:
        """Return the status of the whole cluster, and track since when it has had no leader."""
        leaders = [status for status in statuses.values() if status is not None and status.role == Role.LEADER]
        has_new_leader = bool(leaders) and leaders[0].role_s < NEWS_S and self._leader_before != leaders[0].node
        since = self._leaderless_since
        lasted_s = None if since is None else (now_ms - since) / 1_000
        if self._last_led_ms is not None:
            lasted_s = max(0.0, (wall_ms - self._last_led_ms) / 1_000)
        previous_leader = self._leader_before if has_new_leader else None
        # Until the first status arrives, a live cluster gets a moment to answer.
        if not self._status_arrived_at and self._counts_silence and self._begun_ms is None:
            self._begun_ms = now_ms
        if not self._status_arrived_at and self._begun_ms is not None and now_ms - self._begun_ms < ASKING_MS:
            return Verdict(Level.NO_LEADER, "Asking the nodes ...")
        verdict = judge(statuses, processes, members=self._known_members, before=previous_leader, leaderless_s=lasted_s)
        if verdict.level is not Level.NO_LEADER:
            self._leaderless_since = None
        elif since is None:
            self._leaderless_since = now_ms
        return verdict

    def _behind(self, name: NodeId) -> int | None:
        """Return how many entries a node lacked for certain when it told the length of its log."""
        status = self._statuses.get(name)
        told_at = self._status_arrived_at.get(name, 0.0)
        earlier = [index for at_ms, index in self._last_indexes if at_ms <= told_at]
        if status is None or not earlier or self._has_generations:
            return None
        return max(0, earlier[-1] - status.last_index)


def _partition(nodes: frozenset[NodeId], statuses: Mapping[NodeId, Status | None]) -> Sequence[Sequence[NodeId]]:
    """Return the groups of nodes that reach each other, if fault injection has partitioned them; else empty."""
    cuts: dict[NodeId, frozenset[NodeId]] = {}
    for name in nodes:
        status = statuses.get(name)
        cuts[name] = frozenset() if status is None else nodes & {*status.cut_off_from}
    if not any(cuts.values()):
        return []
    groups = groups_of(cuts)
    return groups if len(groups) > 1 else []


def _with_role(status: Status, change: RoleEvent, age_s: float) -> Status:
    """Return a status that is `age_s` old, updated with the role of an event."""
    return msgspec.structs.replace(
        status,
        role=change.role,
        term=change.term,
        leader=change.leader,
        role_s=status.role_s + age_s if change.role == status.role else 0.0,
        uptime_s=status.uptime_s + age_s,
    )


def _script_run(run: HookEvent) -> ScriptRun | None:
    """Return what an event says of the job; None if it says nothing of it."""
    if run.event != "leader":
        return None
    if run.state == HookState.STARTED:
        return ScriptRun("runs", run.term, 0, is_bundled=run.is_bundled)
    if run.state == HookState.SKIPPED:
        return ScriptRun("ended", run.term, 0)
    end = ScriptExit.of_event(run)
    if end is None:
        return None
    if end.result is not Result.FAILED and end.exit_code == 0:
        return ScriptRun("done", run.term, 0, end.ending, is_bundled=run.is_bundled)
    how = f"killed, since its {end.describe()}" if end.is_lost else end.ending
    output = f"health check: {run.check_output}" if run.check_output else run.output
    state = "failed" if end.result is Result.FAILED else "ended"
    return ScriptRun(state, run.term, 0, how, output)
