"""Reports a cluster as lines that are printed once: the screen's timeline, the output of scripts, and readiness.

The screen rewrites its lines as it learns more. A printed line cannot be taken back, so each one waits a moment first.
"""

from collections.abc import Hashable, Iterable, Iterator, Sequence
from math import inf

import msgspec

from zraft.client.transport.status import elected
from zraft.monitor.feed_events import OwnBody, feed_body
from zraft.monitor.timeline import (
    CLUSTER,
    LEADERLESS_MS,
    TOGETHER_MS,
    Happening,
    fold_starts,
    happenings,
    is_relevant,
)
from zraft.raft.types import NodeId
from zraft.supervisor.status import ready_line, ready_line_with
from zraft.wire import splitbrain
from zraft.wire.event_reading import Decoded, happened_ms, is_output
from zraft.wire.event_types import (
    HookEvent,
)
from zraft.wire.events import Event
from zraft.wire.requests import Status
from zraft.wire.sides import split_brain

SETTLE_MS = 200.0
"""How long a line waits for the events of other nodes."""
EVENTS_MAX = 2_000
"""With more events than this, the older half is forgotten."""


class Chronicle:
    """Turns events into lines. No I/O.

    `began_ms` is when the monitor was started, by the clock of `add` and `take`.
    """

    def __init__(self, nodes: Sequence[NodeId], began_ms: float) -> None:
        self._nodes = nodes
        self._began_ms = began_ms
        self._events: list[Decoded] = []
        self._is_stale = False
        self._known: dict[Hashable, tuple[float, Happening]] = {}
        """The lines that `_events` yield, and when each is due; never if it has been returned."""
        self._others: list[tuple[float, Happening]] = []
        """The lines that will not change, and when each is due."""
        self._statuses: dict[NodeId, Status] = {}
        self._is_ready = False
        self._alarms: dict[NodeId, str] = {}
        """What each node has last said about other generations."""
        self._unheard = {*nodes}
        self._started: set[NodeId] = set()
        """The nodes of which a start has been returned."""
        self._patient_until_ms = inf
        """How long to wait for nodes that are still starting."""
        self._held_until_ms = inf
        """Until then all lines wait, so that one line tells of all starts, and comes first."""

    def add(self, event: Event, now_ms: float) -> None:
        """Take in an event."""
        self._wait_for_nodes(event, now_ms)
        body = feed_body(event)
        if body is None or isinstance(body, OwnBody):
            return
        if isinstance(body, HookEvent) and not body.by_guard and not is_output(body):
            # Output from a node of 0.16 has the time at which the node read it. The end must not come before that.
            body = msgspec.structs.replace(body, at_ms=event.wall_ms)
        match body:
            case _ if is_relevant(event, body):
                self._events.append(Decoded(event, body))
                self._is_stale = True
            case HookEvent():
                self._others.append((now_ms + SETTLE_MS, _output(event, body)))
            case Status():
                self._statuses[event.node] = body
                if not self._look_at_sides(body, event.wall_ms, now_ms) and not self._is_ready:
                    self._look_whether_ready(event.wall_ms, now_ms)

    def take(self, now_ms: float) -> list[Happening]:
        """Return the lines that are due, oldest first."""
        if self._is_stale:
            self._update(now_ms)
        if now_ms < self._held_until_ms:
            return []
        due = {key: line for key, (due_ms, line) in self._known.items() if due_ms <= now_ms}
        self._known |= {key: (inf, line) for key, line in due.items()}
        lines = [line for due_ms, line in self._others if due_ms <= now_ms] + self._folded(due.values())
        self._others = [each for each in self._others if each[0] > now_ms]
        return sorted(lines, key=lambda line: line.at_ms)

    def _wait_for_nodes(self, event: Event, now_ms: float) -> None:
        """Hold the first lines back for as long as one node after another comes up."""
        # The supervisor records a start before the node has one to report.
        if event.kind != "process" and event.node in self._unheard:
            if now_ms < self._held_until_ms or self._unheard == {*self._nodes}:
                self._patient_until_ms = inf
                self._held_until_ms = inf
            self._unheard.remove(event.node)
        self._patient_until_ms = min(self._patient_until_ms, now_ms + TOGETHER_MS)
        self._held_until_ms = min(
            self._held_until_ms, self._patient_until_ms if self._unheard else now_ms + 2 * SETTLE_MS
        )

    def _folded(self, due: Iterable[Happening]) -> list[Happening]:
        """Merge the first starts among lines that are due together, so that no later line counts them again."""
        starts: list[Happening] = []
        others: list[Happening] = []
        for line in due:
            if line.kind == "started" and line.node not in self._started:
                self._started.add(line.node)
                starts.append(line)
            else:
                others.append(line)
        return [*fold_starts(starts), *others]

    def _look_at_sides(self, status: Status, wall_ms: int, now_ms: float) -> bool:
        """Add a line if a node newly reports a split brain, or that it stays out; return whether it reports either."""
        sides = split_brain({status.node: status})
        alarm = f"{splitbrain.warning(sides)} See zraft status" if sides else status.stays_out
        if alarm and alarm != self._alarms.get(status.node):
            self._others.append((now_ms + SETTLE_MS, Happening(wall_ms, status.node, alarm, is_bad=True)))
        self._alarms[status.node] = alarm
        return bool(alarm)

    def _look_whether_ready(self, wall_ms: int, now_ms: float) -> None:
        found = elected(self._statuses, len(self._nodes))
        if found is not None and (len(found.agreeing) >= len(self._nodes) or now_ms >= self._patient_until_ms):
            self._is_ready = True
            total = max(len(self._nodes), len(found.agreeing))
            watched_s = (now_ms - self._began_ms) / 1_000
            leader = self._statuses.get(found.leader)
            was_running = leader is not None and leader.role_s > watched_s
            if was_running:
                text = ready_line_with(found, total, "already running")
            else:
                text = ready_line(found, total, watched_s)
            self._others.append((now_ms + 2 * SETTLE_MS, Happening(wall_ms, CLUSTER, text)))

    def _update(self, now_ms: float) -> None:
        self._is_stale = False
        before = self._known
        self._known = {}
        for key, line in self._lines():
            # An election, or a script that exits at once, makes these needless.
            may_vanish = line.kind in ("leaderless", "runs")
            due_ms = before[key][0] if key in before else now_ms + SETTLE_MS + may_vanish * LEADERLESS_MS
            self._known[key] = due_ms, line
        if len(self._events) > EVENTS_MAX:
            self._others += [each for each in self._known.values() if each[0] < inf]
            del self._events[: -EVENTS_MAX // 2]
            self._known = {key: (inf, line) for key, line in self._lines()}

    def _lines(self) -> Iterator[tuple[Hashable, Happening]]:
        """Yield the lines, each with what stays the same when later events change its time or its words."""
        for line in happenings(self._events, folds=False):
            yield (line.kind, line.term) if line.term else line, line


def _output(event: Event, printed: HookEvent) -> Happening:
    """Return a line of a script. A late one says why it stands below newer lines."""
    text = printed.line or ""
    if printed.printed_ms is not None:
        text += f"  (while {event.node} was down)"
    return Happening(happened_ms(event, printed), event.node, text, "output")
