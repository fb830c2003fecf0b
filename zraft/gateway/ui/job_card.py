"""What the job's card needs beyond the nodes' statuses: the command, and the output of the newest run."""

from collections.abc import Mapping
from concurrent.futures import Executor, Future
from typing import NamedTuple

from zraft.admin.job.output import read_output
from zraft.admin.observe import drift
from zraft.client.transport.status import ask_all
from zraft.config import Config
from zraft.config.job.definition import Hook
from zraft.job.compare import reported_job
from zraft.raft.types import NodeId, Term
from zraft.text import one_line
from zraft.wire.event_reading import data_as, happened_ms
from zraft.wire.event_types import (
    HookEvent,
)
from zraft.wire.events import Event
from zraft.wire.requests import Status

OUTPUT_MAX = 30
"""How many lines of the job the page shows."""


class Line(NamedTuple):
    """A line that the job has printed."""

    at_ms: int | None
    text: str


class NewestRun:
    """The last lines of the job's newest run, from events that may arrive twice, and in any order."""

    def __init__(self) -> None:
        self._run: tuple[Term, int, NodeId] = 0, 0, ""
        """The term, the number and the node of the newest run."""
        self._lines: dict[tuple[int, int], Line] = {}
        """Its lines, by their time and the number of their event."""
        self.file = ""
        """What the guard has started; empty for a bundled sample hook."""

    def add(self, event: Event, body: object) -> None:
        """Take in an event of any kind."""
        if not isinstance(body, HookEvent) or body.event != "leader":
            return
        term = body.term or event.term
        run = term, body.seq, event.node
        if run < self._run:
            return
        if run > self._run:
            self._lines.clear()
        self._run = run
        self.file = "" if body.is_bundled else body.hook
        if body.is_user_output and body.line:
            at_ms = happened_ms(event, body)
            self._lines[at_ms, event.seq] = Line(at_ms, one_line(body.line))
        if len(self._lines) > OUTPUT_MAX:
            del self._lines[min(self._lines)]

    def lines_on(self, node: NodeId) -> list[Line]:
        """Return the lines, oldest first, if the run is one of this node."""
        _, _, run_node = self._run
        return [self._lines[key] for key in sorted(self._lines)] if node == run_node else []


class Edition(NamedTuple):
    """Names one job of a node. A restart of the node may bring another, and ``zraft job set`` does."""

    boot_id: str
    changes: int

    @classmethod
    def of(cls, event: Event, status: Status) -> Edition:
        """Return the edition that a status tells of."""
        return cls(event.boot_id, status.job_changes)


class NodeJob(NamedTuple):
    """What a node has reported about one edition of its job."""

    node: NodeId
    edition: Edition
    script: Hook | None
    """Its leader hook; None without a job, or if the gateway's key may not see the settings."""
    events: list[Event]


class JobReader:
    """Asks a node once for each `Edition` of its job: for the command, which no event has, and for earlier output.

    The questions run in `executor`, one round at a time.
    """

    def __init__(self, config: Config, executor: Executor) -> None:
        self._config = config
        self._executor = executor
        self._read: dict[NodeId, Edition] = {}
        """For each node, the edition for which it has answered."""
        self._wanted: dict[NodeId, Edition] = {}
        """For each node with a job, the edition in its newest status since the last `take`."""
        self._answers: Future[list[NodeJob]] | None = None

    def add(self, event: Event) -> None:
        """Take in an event of any kind. A node that has not answered is asked again after its next status."""
        status = data_as(event, Status) if event.kind == "status" else None
        if status is not None and status.has_job:
            self._wanted[event.node] = Edition.of(event, status)

    def take(self) -> list[NodeJob]:
        """Return the answers that have arrived, and send the questions that are due. Never waits."""
        if self._answers is not None and not self._answers.done():
            return []
        found = [] if self._answers is None else self._answers.result()
        self._read |= {each.node: each.edition for each in found}
        # The nodes whose current job is not known yet.
        due = dict(self._wanted.items() - self._read.items())
        self._wanted.clear()
        self._answers = self._executor.submit(self._ask, due) if due else None
        return found

    def _ask(self, editions: Mapping[NodeId, Edition]) -> list[NodeJob]:
        config, statuses = ask_all(self._config, settings=True)
        scripts = {node: reported_job(report).leader for node, report in drift.reports(statuses).items()}
        output = read_output(config, {node: statuses.get(node) for node in editions})
        return [NodeJob(node, editions[node], scripts.get(node), events) for node, events in output.events.items()]
