"""Builds the JSON from which the live page draws.

A *scene* is the state of the cluster at one moment. It consists of named *parts*, such as the nodes or the elections. A
*move* is a message between two nodes, which the page animates.

The page keeps the parts that it has, and gets only those that change. So a part has no value that changes by itself,
such as an age, unless the page shows it.

`Picture` feeds the events into the monitor's model, and converts that model's `Scene` to parts. The job's card is
made from a `JobState`: its `phase` says what the job does, its `cause` what is wrong, and its `facts` have what the
nodes have reported. In a `Run` of the job, `told` is the report of its node, as it was sent.
"""

from collections.abc import Iterable, Mapping, Sequence
from itertools import pairwise
from typing import Any

import msgspec

from zraft.client.observe.elections import WON, Candidacy, ElectionRecord
from zraft.client.observe.leader_periods import JudgedPeriod
from zraft.client.transport.status import StoreUse, machine_texts
from zraft.cluster import faults
from zraft.config import Config
from zraft.config.job.definition import Arguments, Script
from zraft.gateway.ui.job_card import OUTPUT_MAX, Edition, Line, NewestRun, NodeJob
from zraft.job.state import holder_words
from zraft.job.state.command_words import arguments_text, program_text
from zraft.job.state.job_state import Cause as JobCause
from zraft.job.state.job_state import JobState, Phase, job_state
from zraft.job.state.job_words import explain, handover
from zraft.job.state.runs import Run
from zraft.job.state.sentences import sentence
from zraft.monitor.drill import is_target, offers
from zraft.monitor.election_words import election_cause, leader_fate, vote_count
from zraft.monitor.feed import Arrival
from zraft.monitor.feed_events import GoneEvent, feed_body
from zraft.monitor.logs import Box, LogGrid
from zraft.monitor.model import MonitorModel, Scene
from zraft.monitor.node_row import NodeRow
from zraft.raft.types import NodeId, Role, Term
from zraft.text import spoken
from zraft.wire.event_reading import decoded
from zraft.wire.event_types import (
    ProcessEvent,
    VoteEvent,
)
from zraft.wire.events import Event
from zraft.wire.hook_output import event_without_output
from zraft.wire.requests import Status
from zraft.wire.script_lease import RunState

ELECTIONS_MAX = 60
"""How many elections the page shows."""
HAPPENED_MAX = 150
"""How many lines it shows of what happened."""
COMMAND = "command"
"""The part with the job's arguments, which not every page may get."""
NO_SCRIPT = "None. To add one, run: zraft job set -- CMD"
MOVES_MAX = 200
"""How many messages between nodes are kept until they are sent."""
NEWS_MS = 5_000
"""An event that is older than this on arrival is not animated, since a node first sends its past events."""
JUST_MS = 1_000
"""Anything more recent than this is described as "just now"."""
_SILENT = ("DOWN", "FAILED", "stopped", "paused", "restarting", "starting", "resuming")
"""The states of a node that does not answer."""
_ENDED = ("ended", "stopped", "paused", "failed")
"""What the supervisor says of a process that will not answer."""
_OUTCOMES = {
    WON: "won",
    "timeout": "lost",
    "refused": "lost",
    "another_leads": "lost",
    "higher_term": "gave up for a newer term",
}
_encode = msgspec.json.Encoder().encode


def refused_parts(config: Config, why: str) -> dict[str, bytes]:
    """Return the scene of a gateway that the cluster does not let in.

    It shows no nodes, since nothing is known of them.
    """
    verdict = {"level": "KEY REFUSED", "text": "The cluster refuses the key of this gateway.", "advice": why}
    return Picture(config).parts(0.0, 0) | {"verdict": _encode(verdict), "nodes": _encode([])}


class Picture:
    """Collects events, and returns what the page shows of them.

    With `hides_output`, it takes in nothing that a hook has printed, so that no part of the page can quote that.
    """

    def __init__(self, config: Config, *, hides_output: bool = False) -> None:
        self._hides_output = hides_output
        self._config = config
        self._model = MonitorModel([node.id for node in config.nodes])
        self._heard: set[NodeId] = set()
        """The nodes whose current state is known."""
        self.has_status = False
        """Whether any node has told its status."""
        self._run = NewestRun()
        self._jobs: dict[NodeId, NodeJob] = {}
        """The job of each node that was asked."""
        self._editions: dict[NodeId, Edition] = {}
        """The edition of each node's job, by its newest status."""
        self._moves: dict[tuple[str, NodeId, NodeId], dict[str, Any]] = {}
        """The moves that were not sent yet, by their kind, sender and receiver."""
        self._reasons: dict[Term, str] = {}
        """For each term, why its election took place."""
        self._leaders: dict[Term, NodeId] = {}
        """Who led in each term; a node that was removed no longer tells of its election."""
        self._reasons_of: object = None
        """The value of `Scene.happened` for which `_reasons` and `_leaders` were computed."""

    @property
    def is_complete(self) -> bool:
        """Whether something is known of each node in the configuration."""
        return self._heard >= {node.id for node in self._config.nodes}

    def add(self, arrival: Arrival) -> None:
        """Take in an event."""
        event = self._shown(arrival.event)
        if event.node.strip("-"):  # An event about the whole cluster has "-", or nothing, in place of a node.
            self._model.add_node(event.node)
        body = feed_body(event)
        self._model.add_decoded(event, body, arrival.now_ms, is_past=arrival.is_past)
        self._run.add(event, body)
        if arrival.is_past:  # It is from the node's history, and says nothing of the present.
            return
        if event.kind == "status":
            self.has_status = True
        if isinstance(body, Status):
            self._editions[event.node] = Edition.of(event, body)
        has_ended = isinstance(body, ProcessEvent) and body.what in _ENDED
        if event.kind == "status" or isinstance(body, GoneEvent) or has_ended:
            self._heard.add(event.node)
        is_news = arrival.wall_ms - event.wall_ms < NEWS_MS
        move = move_of(event, body, self._config.heartbeat.interval_ms) if is_news else None
        if move is not None and len(self._moves) < MOVES_MAX:
            self._moves[move["what"], move["from"], move["to"]] = move

    def add_job(self, answer: NodeJob) -> None:
        """Take in what a node has said of its job. After its first answer, all its lines come as events."""
        if answer.node not in self._jobs:
            for event, body in decoded(map(self._shown, answer.events)):
                self._run.add(event, body)
        self._jobs[answer.node] = answer._replace(events=[])

    def _shown(self, event: Event) -> Event:
        return event_without_output(event) if self._hides_output else event

    def take_moves(self) -> list[dict[str, Any]]:
        """Return the messages that have travelled since the last call, each kind once for each link."""
        moves = self._moves
        self._moves = {}
        return list(moves.values())

    def parts(self, now_ms: float, wall_ms: int) -> dict[str, bytes]:
        """Return each part of the scene, encoded."""
        scene = self._model.scene(now_ms, wall_ms)
        if self._reasons_of != scene.happened:
            self._reasons_of = scene.happened
            periods = self._model.leader_periods()
            self._reasons = reasons(periods)
            self._leaders = {each.period.term: each.period.node for each in periods}
        found = {
            "cluster": self._config.cluster.name,
            "verdict": scene.verdict.as_keys() | {"advice": paragraph(scene.verdict.statements)},
            "majority": scene.majority,
            "groups": scene.groups,
            "nodes": [node_part(node, wall_ms) for node in scene.nodes],
            "store": store_part(StoreUse.of(node.status for node in scene.nodes)),
            "machines": machine_texts(node.status for node in scene.nodes),
            **self._job_parts(scene),
            "elections": [
                election_part(self._with_leader(each), self._reasons) for each in scene.elections[-ELECTIONS_MAX:]
            ],
            "happened": [each._asdict() for each in scene.happened[-HAPPENED_MAX:]],
            "faults": faults.targets(self._config, is_supervised=scene.is_supervised),
            "offers": self._offers(scene),
        }
        return {name: _encode(part) for name, part in found.items()}

    def _with_leader(self, election: ElectionRecord) -> ElectionRecord:
        """Add the winner from the history. An event that told of it may have been lost."""
        leader = election.leader or self._leaders.get(election.term)
        if leader == election.leader:
            return election
        known = [
            msgspec.structs.replace(each, outcome=WON) if each.node == leader else each for each in election.candidacies
        ]
        return msgspec.structs.replace(election, leader=leader, candidacies=tuple(known))

    def _offers(self, scene: Scene) -> dict[NodeId, list[dict[str, str]]]:
        """Return the faults that can be injected into each node from this host."""
        targets = faults.targets(self._config, is_supervised=scene.is_supervised)
        return {
            node.name: [each._asdict() for each in offers(node, scene.groups, len(scene.nodes))]
            for node in scene.nodes
            if is_target(node, targets)
        }

    def logs(self, now_ms: float, wall_ms: int) -> LogGrid:
        """Return the logs of the nodes."""
        return self._model.scene(now_ms, wall_ms).logs

    def _job_parts(self, scene: Scene) -> dict[str, Any]:
        """Return two parts: the job's card, and the job's arguments."""
        node, text, is_bad, output = script_state(scene.nodes)
        lines = self._run.lines_on(node)
        # Append the last output of a failed run, unless the lines have it already. The status may have cut it short
        # with an ellipsis.
        if output and not any(line.text.startswith(output.removesuffix("..").removesuffix("…")) for line in lines):
            lines = [*lines, Line(None, output)][-OUTPUT_MAX:]
        job = _present_job(scene.nodes)
        has_job = not _lacks_job(job, scene.nodes)
        if has_job and self._hides_output:
            lines = [Line(None, "This gateway hides the job's output. Run: zraft job logs")]
        # If the job has no node, show the command of the first node that is up. The others may have missed a change.
        asked = [each.name for each in scene.nodes if each.is_up and each.name in self._jobs]
        known = self._jobs.get(node or min(asked, default=""))
        # A command that was replaced is not shown, even before its successor is known.
        has_command = has_job and (known is None or known.edition == self._editions.get(known.node))
        script = None if known is None else known.script
        shown_script = script or Script(Arguments(self._run.file))
        card = {
            "node": node,
            "text": text,
            "is_bad": is_bad,
            "phase": job.phase if has_job else Phase.NONE,
            "run_node": job.node,
            "program": program_text(shown_script) if has_command else "",
            "output": [line.text for line in lines],
            "printed_ms": [line.at_ms for line in lines],
        }
        return {"script": card, COMMAND: arguments_text(script) if script and has_command else ""}


def paragraph(statements: Iterable[str]) -> str:
    """Join statements. One that ends with a command or with output has no full stop, so its line ends there."""
    return "".join(f"{each} " if each.endswith(".") else f"{each}\n" for each in statements if each).rstrip()


def store_part(use: StoreUse | None) -> dict[str, Any]:
    """Return what the page says of the size of the store."""
    if use is None:
        return {"text": "", "is_bad": False, "size": "", "share": None, "figure": "", "advice": ""}
    share = round(use.used_bytes / use.bytes_max, 3) if use.bytes_max else None
    whole = {"text": f"Store: {use}", "is_bad": use.is_nearly_full, "size": str(use), "share": share}
    return whole | {"figure": use.figure, "advice": use.advice}


def move_of(event: Event, body: object, heartbeat_ms: int) -> dict[str, Any] | None:
    """Return the message between two nodes that an event tells of; None if it tells of none.

    Each follower says once a second when its election timer was last reset. If that is not longer ago than two
    heartbeats take, the leader's heartbeat has just arrived. Events for each single heartbeat are published only with
    `events.heartbeats`, and would cost more.
    """
    match body:
        case VoteEvent(what="requested"):
            return {"what": "asks", "from": event.node, "to": "", "term": body.term, "pre": body.pre}
        case VoteEvent():
            what = "yes" if body.what == "granted" else "no"
            return {"what": what, "from": event.node, "to": body.candidate or "", "term": body.term, "pre": body.pre}
        case Status(role=Role.FOLLOWER | Role.LEARNER) if body.leader and body.election_timer_ms < heartbeat_ms * 2:
            return {"what": "heartbeat", "from": body.leader, "to": event.node}
    return None


def node_part(node: NodeRow, wall_ms: int) -> dict[str, Any]:
    """Return what the page shows of a node."""
    status = node.status
    is_silent = node.state in _SILENT
    # Rounded to seconds, so that the part does not change with each scene.
    last_heard_ms = None if node.seen_s is None or not is_silent else round(wall_ms / 1_000 - node.seen_s) * 1_000
    return {
        "name": node.name,
        "host": node.host,
        "mark": node.mark.strip(),
        "state": node.state,
        "fitness": node.fitness,
        "about": node.about,
        "behind": node.behind,
        "term": None if status is None else status.term,
        "last_index": None if status is None else status.last_index,
        "heard_ms": last_heard_ms,
    }


def logs_part(grid: LogGrid, count: int) -> dict[str, Any]:
    """Return the logs for a page with room for `count` boxes in a row."""
    columns = grid.columns(count)
    rows = [
        {
            "name": row.node.name,
            "is_up": row.node.is_up,
            "note": grid.note(row),
            "boxes": [_box_part(row.boxes.get(index or 0)) for index in columns],
        }
        for row in grid.rows
    ]
    return {"columns": columns, "rows": rows}


def _box_part(box: Box | None) -> dict[str, Any] | None:
    if box is None:
        return None
    term = box.entry.term
    marks = {"committed": box.entry.committed, "replaced": bool(box.replaced)}
    return {"term": box.short_term, "colour": term, "line": box.line, **marks}


def _present_job(nodes: Sequence[NodeRow]) -> JobState:
    return job_state({node.name: None if node.state in _SILENT else node.status for node in nodes})


def _lacks_job(job: JobState, nodes: Sequence[NodeRow]) -> bool:
    """Return whether there is no job, also by the last statuses of the nodes that do not answer."""
    if job.phase not in (Phase.NONE, Phase.UNKNOWN) or job.fault is not None or job.is_paused:
        return False
    return job_state({node.name: node.status for node in nodes}).phase is Phase.NONE


def script_state(nodes: Sequence[NodeRow]) -> tuple[NodeId, str, bool, str]:
    """Return what the job's card says, as four values.

    They are the job's node, its state in words, whether that state is bad, and the last output if the run has
    failed. The words are up to three sentences: what the job does, how a power-off has ended, and what is wrong.
    """
    job = _present_job(nodes)
    if _lacks_job(job, nodes):
        return "", NO_SCRIPT, False, ""
    if job.fault is not None and job.cause is JobCause.RUN_FAILED:
        failed = job.facts.runs[job.fault.node]
        return failed.node, run_text(failed), True, failed.told.output
    node = job.node or job.facts.last_node or job.facts.lease.node or ""
    is_finishing = job.facts.finishing_run is not None
    has_finished = node in job.facts.runs and job.facts.runs[node].has_finished
    # The job has finished for a planned stop, and now no node is fit to take it over.
    is_stranded = has_finished and job.cause is JobCause.NO_FIT_NODE
    has_advice = job.phase in (Phase.STARTING, Phase.STOPPED) or is_finishing or is_stranded or job.is_blocked
    is_explanation_enough = job.phase is Phase.STOPPED or is_stranded or job.is_blocked
    sentences = [] if is_explanation_enough else [_phase_text(job)]
    sentences += holder_words.outcome(job.facts.lease.power_off)
    explanation = None if job.has_just_started else explain(job)
    if explanation is not None:
        sentences += explanation.statements if has_advice else [sentence(explanation.text)]
    elif job.is_paused:
        sentences.append("Hooks are paused, so there is no failover.")
    is_bad = explanation is not None and job.cause is not JobCause.FINISHING
    return node, paragraph(sentences), is_bad, ""


def _phase_text(job: JobState) -> str:  # noqa: PLR0911 - a return for each state
    """Return a sentence about what the job does now, or last did."""
    facts = job.facts
    if job.run is not None:
        is_starting = job.phase is Phase.STARTING and (job.fault is None or job.has_just_started)
        text = _present_run_text(job.run)
        return f"{text} The job is not ready yet." if is_starting else text
    if facts.leader is not None and (power_off := holder_words.wait_text(facts.leader.node, facts.lease.power_off)):
        return power_off
    if facts.last_node in facts.nodes.down:
        ends = (
            " It will stop there before it starts elsewhere." if facts.leader is not None and not job.is_paused else ""
        )
        return f"Last ran on {facts.last_node}, which is unreachable.{ends}"
    if facts.leader is not None and facts.lease.waits_for and not job.is_paused:
        return paragraph(handover(facts).advice)
    if job.phase is Phase.UNKNOWN:
        return "Unknown, because nodes are unreachable."
    if job.phase is Phase.NONE:
        return ""
    newest = max(facts.runs.values(), key=lambda run: run.told.term, default=None)
    return "The job has not run since the nodes started." if newest is None else run_text(newest)


def _present_run_text(run: Run) -> str:
    """Return what the current run does. The card's heading names its node."""
    if run.state is RunState.RUNS:
        return f"Started {_when(run)}."
    if run.state is RunState.DONE:
        return f"The leader hook succeeded {_when(run)}."
    return run_text(run)


def _when(run: Run) -> str:
    ago_ms = run.told.ago_ms
    return f"{spoken(ago_ms / 1_000)} ago" if ago_ms >= JUST_MS else "just now"


def run_text(run: Run) -> str:
    """Return what a run of the job does, or how it ended."""
    told = run.told
    when = _when(run)
    if run.state is RunState.RUNS:
        return f"Started on {run.node} {when}."
    if run.state is RunState.DONE and not run.has_finished:
        return f"The leader hook succeeded on {run.node} {when}."
    if run.state is RunState.FAILED:
        again = "" if told.retry_ms is None else f" Next try in {spoken(told.retry_ms / 1_000)}."
        return f"Failed on {run.node} {when}: {told.ending}.{again}"
    return f"Stopped on {run.node} {when}: {told.ending or 'the node stepped down'}."


def reasons(periods: Iterable[JudgedPeriod]) -> dict[Term, str]:
    """Return for each term with a leader why it was elected: what became of the leader before."""
    return {after.period.term: leader_fate(before) for before, after in pairwise(periods) if before.period.why}


def election_part(election: ElectionRecord, known: Mapping[Term, str]) -> dict[str, Any]:
    """Return what the page shows of an election."""
    candidacies = election.candidacies
    winner = next((each for each in candidacies if each.node == election.leader), None)
    first = winner or min(candidacies, key=lambda each: each.wall_ms)
    why = known.get(election.term) if winner is not None else None
    return {
        "term": election.term,
        "leader": election.leader,
        "at_ms": first.wall_ms,
        "took_ms": None if winner is None else winner.duration_ms,
        "why": why or election_cause(first.cause),
        "candidates": [candidate_part(each) for each in candidacies],
    }


def candidate_part(candidacy: Candidacy) -> dict[str, Any]:
    """Return what the page shows of a candidate."""
    return {
        "node": candidacy.node,
        "outcome": _OUTCOMES.get(candidacy.outcome, "asked for votes"),
        "count": vote_count(candidacy.votes_for, candidacy.expected),
        "for": candidacy.votes_for,
        "against": candidacy.votes_against,
    }
