"""The event streams of `scripts/compare/displays`: those of releases, rare events, simulations, and each exit in each mode.

The last two come from the version under test, so they also show what its nodes publish, log, echo and count.
"""

import io
import json
import tarfile
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple
from unittest import mock

import msgspec
from loguru import logger

from tests.hooks.hooks_rig import as_message
from tests.replica import virtual_cluster
from tests.replica.virtual_environment import Clock
from zraft.config.job.definition import Mode
from zraft.hooks.deciding.previous_runs import ORPHAN
from zraft.hooks.programs import Program
from zraft.hooks.running.guard_reports import decode
from zraft.monitor.feed import Arrival
from zraft.node.hooks import Scripts
from zraft.node.reporting import log_sinks
from zraft.node.reporting.counters import NodeCounters
from zraft.simulation.plan import DISASTER_FAULTS, JOB_FAULTS, draw
from zraft.simulation.run import run
from zraft.wire.event_reading import body_of
from zraft.wire.events import RECORDED, Event, Publisher, as_json, read_json
from zraft.wire.requests import JobStopRequest

Report = dict[str, Any]

_BEGIN_MS = 1_700_000_000_000
_SEEDS = (1, 2, 3)
_STEP_MS = 400
_FOLLOWER = Program(("/stop.sh",), 10_000)
_MODES = {
    "any": Program(("/job.sh",)),
    "oneshot": Program(("/job.sh",), 10_000, Mode.ONESHOT),
    "service": Program(("/job.sh",), mode=Mode.SERVICE),
    "restarting": Program(("/job.sh",), mode=Mode.SERVICE, restarts_on_success=True),
    "cleanup": Program(("/job.sh",), 10_000, Mode.ONESHOT),
}
"""The leader script in each mode. In ``cleanup`` it is the follower script that has the exit."""


class Stream(NamedTuple):
    """The events of one cluster."""

    nodes: list[str]
    arrivals: list[Arrival]
    """What a subscriber receives."""
    recorded: list[Event]
    """What the event files contain."""
    of_nodes: dict[str, list[str]]
    """The lines of each display that is part of a node, such as its log."""


class _Exit(NamedTuple):
    """How a script ends."""

    exit_code: int | None
    signal: int | None = None
    reason: str = "exit"
    kind: str = "ended"
    """That of the guard's report; ``daemon`` if the script leaves a process, and ``lost`` if the guard exits first."""


_EXITS = {
    "0": _Exit(0),
    "1": _Exit(1),
    "75": _Exit(75),
    "127": _Exit(127),
    "cannot-run": _Exit(126, reason="/job.sh: Permission denied", kind="failed"),
    "sigkill": _Exit(None, 9),
    "timeout": _Exit(None, 15, "timeout"),
    "stopped-0": _Exit(0, reason="replaced"),
    "stopped-143": _Exit(143, reason="replaced"),
    "stopped-signal": _Exit(None, 15, "replaced"),
    "daemon": _Exit(0, kind="daemon"),
    "guard-died": _Exit(None, kind="lost"),
}
_LATE_REPORTS = (
    {"kind": "output", "stream": "stderr", "line": "\x1b[31mterminating\x1b[0m", "printed_ms": _BEGIN_MS + 1},
    {"kind": "dropped", "lines": 3, "printed_ms": _BEGIN_MS + 2},
    {"kind": "ended", "exit_code": None, "signal": 15, "reason": "node_died", "duration_ms": 9},
    {"kind": "started", "event": "follower", "seq": 3, "links": "{}"},
    {
        "kind": "ended",
        "event": "follower",
        "seq": 3,
        "exit_code": 1,
        "signal": None,
        "reason": "exit",
        "last_line": "no",
    },
    {"kind": "failed", "event": "follower", "seq": 3, "exit_code": None, "reason": "no such user", "is_said": True},
    {
        "kind": "ended",
        "event": "follower",
        "seq": 3,
        "exit_code": 0,
        "signal": None,
        "reason": "exit",
        "duration_ms": 0,
    },
    {"kind": "ended", "event": "stop", "seq": 4, "exit_code": None, "signal": None, "reason": "keeper_died"},
    {"kind": "skipped", "event": "follower", "seq": 5, "reason": "done"},
)
"""What a guard has written after the exit of its node."""


def streams(archives: Path, directory: Path) -> dict[str, Callable[[], Stream]]:
    """Return what makes each stream, by name. It may write to `directory`."""
    found = {f"archive/{file.name}": partial(_archived, file) for file in sorted(archives.glob("data-*.tar.xz"))}
    found["rare"] = _rare
    found |= {f"simulation/{seed}": partial(_simulated, seed) for seed in _SEEDS}
    found |= {
        f"{mode}/{name}": partial(_ended, mode, end, directory) for mode in _MODES for name, end in _EXITS.items()
    }
    found["late"] = partial(_ended, "service", _EXITS["1"], directory, _LATE_REPORTS)
    return found


def _archived(file: Path) -> Stream:
    with tarfile.open(file) as archive:
        members = (member for member in archive if "/events/events-" in member.name)
        lines = [line for member in members for line in archive.extractfile(member).read().splitlines()]
    events = sorted(map(read_json, lines), key=lambda event: event.wall_ms)
    return _stream([Arrival(event.wall_ms, event.wall_ms, event) for event in events])


def _rare() -> Stream:
    """Return the kinds and keys that the other streams lack, including some that no version knows."""
    arrivals = []
    for seq, line in enumerate(Path(__file__).with_name("display_events.jsonl").read_text().splitlines(), 1):
        node, boot_id, term, role, kind, data = json.loads(line)
        at_ms = _BEGIN_MS + seq * _STEP_MS
        arrivals.append(Arrival(at_ms, at_ms, Event(1, "zraft", node, boot_id, seq, at_ms, term, role, kind, data)))
    return _stream(arrivals)


def _simulated(seed: int) -> Stream:
    arrivals = []
    plan = draw(seed, nodes=3)
    # These faults would only add further clusters, whose events are not recorded.
    unseen = DISASTER_FAULTS | JOB_FAULTS
    faults = {kind: rate for kind, rate in plan.faults.items() if kind not in unseen}
    short = msgspec.structs.replace(plan, events=5_000, clients=1, faults=faults)
    report = run(short, lambda at_ms, event: arrivals.append(Arrival(at_ms, at_ms, _as_received(event))))
    assert not report.violation, report.violation
    return _stream(arrivals)


def _stream(arrivals: list[Arrival]) -> Stream:
    events = [arrival.event for arrival in arrivals]
    nodes = sorted({event.node for event in events if event.node.strip("-")})
    recorded = [event for event in events if event.kind in RECORDED and event.data.get("state") != "output"]
    return Stream(nodes, arrivals, recorded, {})


def _as_received(event: Event) -> Event:
    return read_json(as_json(event))


def _ended(mode: str, end: _Exit, directory: Path, late: Iterable[Report] = ()) -> Stream:
    """Return what three replicas make of one exit of a script."""
    common = {"hook": "/job.sh", "seq": 2, "event": "leader", "term": 0, "life": "00000000000000aa"}
    times = [{} if "printed_ms" in each else {"at_ms": _BEGIN_MS + 10 + place} for place, each in enumerate(late)]
    lines = [json.dumps(common | report | time) for report, time in zip(late, times, strict=True)]
    (directory / ORPHAN).write_text("\n".join(lines))
    trial = _Trial(mode, end, directory)
    echo = io.BytesIO()
    logger.remove()
    logger.add(lambda message: trial.logged.append(f"{message.record['extra']} {message}"), format="{level} {message}")
    with ExitStack() as stack:
        stack.enter_context(mock.patch.object(log_sinks, "_live", SimpleNamespace(echo=echo)))
        stack.enter_context(mock.patch.object(virtual_cluster, "Publisher", trial.publisher))
        stack.enter_context(mock.patch.object(Clock, "wall_ms", lambda _: trial.wall_ms()))
        trial.run()
    logger.remove()
    nodes = trial.cluster.nodes
    of_nodes = {
        "log": [*(f"{name} {level} {line}" for name in nodes for level, line in nodes[name].lines), *trial.logged],
        "echo": echo.getvalue().decode().split("\n"),
        "counters": trial.counts(),
        "recorded": [json.dumps(msgspec.to_builtins(event), sort_keys=True) for event in trial.recorded],
    }
    return Stream(list(nodes), trial.arrivals, trial.recorded, of_nodes)


class _Trial:
    """A virtual cluster in which the first run of the leader script, or the cleanup after it, has a given exit."""

    def __init__(self, mode: str, end: _Exit, directory: Path) -> None:
        self.cluster = virtual_cluster.VirtualCluster()
        self.cluster.programs = {"leader": _MODES[mode], "follower": _FOLLOWER}
        self.arrivals: list[Arrival] = []
        self.recorded: list[Event] = []
        self.logged: list[str] = []
        """The lines that do not come from a replica."""
        self._is_cleanup = mode == "cleanup"
        self._end = end
        self._directory = directory
        self._counters = {node: NodeCounters(node) for node in self.cluster.ids}
        self._scripts: dict[str, Scripts] = {}
        self._awaited: tuple[str, str] | None = None
        """The node and the script whose next end is replaced by the given exit."""

    def wall_ms(self) -> int:
        return _BEGIN_MS + int(self.cluster.now)

    def publisher(self, cluster: str, node: str, boot_id: int, *_: object) -> Publisher:
        return Publisher(cluster, node, boot_id, self.wall_ms, self._emit, record=self._record)

    def run(self) -> None:
        for node in self.cluster.nodes.values():
            node.start(partial(self._connect, node))
        leader = self.cluster.led()
        self.cluster.until(lambda: "leader" in leader.guard.told, "the job")
        self._pass(3)
        self._awaited = leader.id, "follower" if self._is_cleanup else "leader"
        if self._is_cleanup:
            leader.guard.leader_ends(0)
        if self._is_cleanup or self._end.reason == "replaced":
            self.cluster.ask(leader, JobStopRequest(0, True, "migration"))
        else:
            leader.guard.leader_ends(1 if self._end.exit_code is None else self._end.exit_code)
        leader.turn()
        self._pass(5)
        assert self._awaited is None, "the script has not ended"

    def counts(self) -> list[str]:
        views = {node: counters.view() for node, counters in self._counters.items()}
        return [json.dumps([node, view.leader_changes, view.scripts], sort_keys=True) for node, view in views.items()]

    def _pass(self, steps: int) -> None:
        for _ in range(steps):
            for node in self.cluster.running:
                node.replica.publish_status()
            self.cluster.run(_STEP_MS)

    def _connect(self, node: virtual_cluster.VirtualNode) -> None:
        """Let the reports of the guard take the way that they take in a node's process."""
        replica = SimpleNamespace(guard_reported=node.replica.guard_reported, placement=node.replica.placement)
        self._scripts[node.id] = Scripts(replica, node.scheduler, None, node.publisher, self._directory)
        node.replica.guard_reported = partial(self._reported, node)
        node.guard.reports_starts = True

    def _reported(self, node: virtual_cluster.VirtualNode, taken: Any) -> None:
        report = as_message(taken)
        scripts = self._scripts[node.id]
        is_cleanup = report["kind"] == "ended" and not self._is_of_job(node, report)
        is_awaited = report["kind"] == "ended" and self._awaited == (node.id, "follower" if is_cleanup else "leader")
        # A script that cannot be run has no start. The virtual guard reports none for a cleanup.
        cannot_run = self._end.kind == "failed"
        reports = [report]
        if report["kind"] == "started":
            reports = [] if cannot_run and not self._is_cleanup else _start(report["seq"])
        if is_awaited:
            self._awaited = None
            reports = _end(report["seq"], self._end)
        if is_cleanup and not (is_awaited and cannot_run):
            reports = [*_start(report["seq"]), *reports]
        for each in reports:
            scripts.reported(decode(each | {"at_ms": self.wall_ms()} if "seq" in each else each))
        if is_awaited and self._end.kind == "lost":
            scripts.guard_died(self.wall_ms())
            node.up = False

    @staticmethod
    def _is_of_job(node: virtual_cluster.VirtualNode, report: Report) -> bool:
        return any(order.get("event") == "leader" and order["seq"] == report["seq"] for order in node.guard.orders)

    def _emit(self, event: Event) -> None:
        self.arrivals.append(Arrival(event.wall_ms, event.wall_ms, _as_received(event)))

    def _record(self, event: Event) -> None:
        self.recorded.append(_as_received(event))
        self._counters[event.node].record(body_of(event))


def _start(seq: int) -> list[Report]:
    return [
        {"kind": "started", "seq": seq, "pid": 7},
        {"kind": "output", "seq": seq, "stream": "stdout", "line": "working", "cut": 0},
    ]


def _end(seq: int, end: _Exit) -> list[Report]:
    """Return the reports of a guard for an exit."""
    result = {"seq": seq, "exit_code": end.exit_code, "signal": end.signal, "duration_ms": 3 * _STEP_MS}
    exited = {"kind": "exited", **result, "left": [8]}
    ended = {"kind": "ended", **result, "reason": end.reason, "late_ms": 0}
    match end.kind:
        case "failed":
            return [{"kind": "failed", "seq": seq, "exit_code": end.exit_code, "reason": end.reason}]
        case "daemon":
            return [exited | {"duration_ms": 20}]
        case "lost":
            return [{"kind": "dropped", "seq": seq, "lines": 2}, {"kind": "stuck", "seq": seq, "pids": [8]}]
    is_shell_first = end.signal == 15
    return [exited, ended] if is_shell_first else [ended]
