"""``zraft job status``: puts the state of the job into words, with its last move, its standbys and its last lines.

The `JobState` is the conclusion from all statuses: the job's phase, its node, and the cause of any trouble. Its `facts`
are what the nodes have reported, such as their statuses (`facts.nodes.known`) and the script lease. A run's `told` is
that run as its node has reported it. A run is *finishing* while it uses the grace period of a planned stop. A *standby*
is any member, seen as a candidate to take over the job.

`as_lines` and `output_lines` make the screen from a `Report`, and `as_keys` makes the JSON.
"""

import json
import time
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import takewhile
from typing import Any, NamedTuple

from msgspec.structs import asdict

from zraft.admin.job.history import FAILURES, JobRun, job_runs, last_move, outage_before_last, read_job_events
from zraft.admin.job.output import read_output
from zraft.admin.job.run_words import down_for, why_ended, why_moved
from zraft.admin.observe import drift
from zraft.cli.common.fields import Field, aligned
from zraft.cli.common.options import AsJson, ConfigFile, Timeout
from zraft.cli.common.status_text import job_of
from zraft.cli.common.streams import print_note, print_wrapped
from zraft.cli.common.target import client_config, unanswered
from zraft.cli.job.logs import line_keys, line_text
from zraft.cli.job.place import how_to_give
from zraft.client.transport.status import ask_all
from zraft.cluster.job.unapplied import edited_samples
from zraft.cluster.local_records import LocalRecords
from zraft.config import Config
from zraft.errors import AccessDenied, ZraftError
from zraft.job import compare
from zraft.job.checking.summary import what_hooks_get
from zraft.job.hook_names import name_in
from zraft.job.state import holder_words
from zraft.job.state.command_words import command_text
from zraft.job.state.job_state import Cause, JobState, Phase, job_state
from zraft.job.state.job_words import explain, failed_followers
from zraft.job.state.standbys import Standby, Takeover, standbys_of
from zraft.raft.types import NodeId
from zraft.text import iso, one_line, spoken
from zraft.wire.endings import Ending
from zraft.wire.event_reading import decoded
from zraft.wire.event_types import (
    HookEvent,
)
from zraft.wire.events import Event
from zraft.wire.job_stop import StopView
from zraft.wire.requests import Status
from zraft.wire.script_lease import RunState

LAST_LINES = 5
HOUR_MS = 3_600_000
TAKEOVER_WORDS = {
    Takeover.HOLDER: "has the job",
    Takeover.ABLE: "could take over",
    Takeover.NEEDS_HOLDER: "could take over, but has no majority if the job's host is lost",
    Takeover.SILENT: "cannot take over: it does not answer",
    Takeover.LEARNER: "cannot take over: it is a learner",
    Takeover.TIE_BREAKER: "cannot take over: it is a tie-breaker (priority 0)",
    Takeover.DRAINED: "cannot take over: it is drained",
    Takeover.LACKS_JOB: "cannot take over: it has no job",
    Takeover.STALLED: "cannot take over: it {detail}",
    Takeover.UNFIT: "is unfit to take over: {detail}",
    Takeover.NO_MAJORITY: "cannot take over: too few voters are up for a majority",
    Takeover.PAUSED: "cannot take over: hooks are paused until zraft hooks resume",
}
"""The ``message`` of each node in JSON."""
OBSTACLES = {
    Takeover.SILENT: "unreachable",
    Takeover.LEARNER: "learner",
    Takeover.TIE_BREAKER: "tie-breaker (priority 0)",
    Takeover.DRAINED: "drained",
    Takeover.LACKS_JOB: "no job is set there",
    Takeover.STALLED: "it {detail}. Run: zraft status",
    Takeover.UNFIT: "{detail}",
    Takeover.NO_MAJORITY: "no quorum",
    Takeover.PAUSED: "hooks are paused. Run: zraft hooks resume",
}
"""Why a node cannot take over, on the screen."""
_OBSTACLES_WHILE_FINISHING = OBSTACLES | {Takeover.PAUSED: "hooks are paused"}
"""Without the advice to resume, which could cut the stop short."""
_RUN_WORDS = {
    RunState.RUNS: "started",
    RunState.DONE: "the leader hook succeeded",
    RunState.FAILED: "the last run failed",
}
"""What has last happened to the job, by the state of its run, for the headline."""


class Report(NamedTuple):
    """All that the command shows."""

    job: JobState
    runs: Sequence[JobRun] = ()
    output: Sequence[Event] = ()
    file: str = ""
    """The path of the configuration, on which the advice depends."""
    edits: Sequence[str] = ()
    """Notes on a sample hook that was edited while its nodes ran."""

    @property
    def present_runs(self) -> list[JobRun]:
        """The runs of the release that has run last, since the job itself was last changed."""
        since_change = takewhile(lambda run: run.ending != Ending.CHANGED, reversed(self.runs))
        return [run for run in since_change if run.release == self.runs[-1].release][::-1]

    @property
    def crashes(self) -> int:
        """How many of the `present_runs` have crashed in the last hour, on any node."""
        since_ms = time.time() * 1_000 - HOUR_MS
        return sum(run.ending == Ending.CRASH and run.until_ms >= since_ms for run in self.present_runs)

    @property
    def status(self) -> Status | None:
        """The status of the job's node; None if the job has no node."""
        return None if self.job.node is None else self.job.facts.nodes.known[self.job.node]

    @property
    def restarts(self) -> int | None:
        """How often the job was started again since it came to its node. The node counts only automatic restarts."""
        if self.job.run is None:
            return None
        reported = self.job.run.told
        recorded = {run.seq: 1 + run.restarts for run in self.runs if run.term == reported.term}
        return max(reported.restarts, sum(recorded.values()) - 1)

    @property
    def standbys(self) -> list[Standby]:
        """For each member, whether it could take over the job."""
        run = self.job.run or self.job.facts.finishing_run
        holder = run.node if run is not None and run.is_current else None
        return standbys_of(self.job.facts.nodes, holder, is_paused=self.job.is_paused)


def status(config_file: ConfigFile = None, timeout: Timeout = 1.0, as_json: AsJson = False) -> None:
    """Show where the job runs, and who could take over.

    The output also says why the job last moved, and what it printed last. Its first word is the phase: running if the
    job is ready, and otherwise starting, waiting, degraded, failing, stopped, unknown, or none if there is no job.

    Exit code 1: the job is not ready. Exit code 3: no node is reachable.
    """
    config, statuses = ask_all(client_config(config_file), settings=True, timeout_s=timeout)
    report = Report(job_state(statuses), file=config.path, edits=edited_samples(config, statuses))
    if not any(statuses.values()):
        if as_json:
            print(json.dumps(as_keys(report)))
        raise unanswered(config)
    if report.job.phase is not Phase.NONE:
        report = _with_past(report, config, statuses)
    if as_json:
        print(json.dumps(as_keys(report)), flush=True)
    else:
        for line in as_lines(report):
            print_wrapped(one_line(line))
        for line in output_lines(report):
            print(one_line(line), flush=True)
    if report.job.phase is not Phase.RUNNING:
        raise ZraftError(_message(report) if report.job.phase is Phase.NONE else "the job is not ready")


def _with_past(report: Report, config: Config, statuses: Mapping[NodeId, Status | None]) -> Report:
    """Return the report with the past runs and the last output of the job, if the caller may read them."""
    try:
        output = read_output(config, statuses)
        history = read_job_events(config, records=LocalRecords(config))
    except AccessDenied as error:
        print_note(f"the crashes, the last move and the output are left out: {error}")
        return report
    if all(statuses.values()):  # Otherwise, the list of nodes says who does not answer.
        for note in history.notes:
            print_note(note)
    return with_output(report._replace(runs=job_runs(history.events, statuses)), output.lines)


def with_output(report: Report, lines: Iterable[Event]) -> Report:
    """Return the report with the last lines of the job, apart from those of another release."""
    present = {run.key for run in report.present_runs}

    def is_present(line: HookEvent) -> bool:
        count = bisect_right(report.runs, (line.term, line.seq), key=lambda run: run.key[:2])
        return not count or report.runs[count - 1].key in present

    own = [(line, body) for line, body in decoded(lines) if isinstance(body, HookEvent) and body.event == "leader"]
    return report._replace(output=[line for line, body in own if is_present(body)][-LAST_LINES:])


def as_lines(report: Report) -> Iterator[str]:
    """Yield the screen, up to the output of the job."""
    job = report.job
    yield _headline(report)
    if job.phase is Phase.NONE:
        return
    if problem := _problem(report):
        yield f"  {problem}"
    fields = [*_command_fields(report), *_move_fields(report), *_power_off_fields(report)]
    yield from aligned([*fields, *_standby_fields(report), *_follower_output_fields(job)])
    yield from _about_failed_hook(report)
    for edit in report.edits:
        yield f"warning: {edit}"
    if not report.edits and (difference := drift.job_warning(job.facts.nodes.known)):
        yield f"warning: {difference}"


def output_lines(report: Report) -> Iterator[str]:
    """Yield the last lines of the job.

    A line from an earlier process of a node, which has no `boot_id`, may be that of another release, and is left out.
    """
    lines = [line for line in report.output if line.boot_id]
    width = max((len(line.node) for line in lines), default=0)
    if lines:
        yield "Last output (for more, run zraft job logs):"
    for line in lines:
        yield f"  {line_text(line, width)}"


def _headline(report: Report) -> str:
    """Return the first line: the job's phase, its node and its age, and any recent crashes."""
    job = report.job
    age = spoken((job.since_ms or 0) / 1_000)
    if job.stop is not None and job.facts.finishing_run is not None:
        text = f"{job.phase} (requested {age} ago, not complete yet)"
    elif job.run is None or report.status is None:
        text = f"{job.phase} ({age} so far)" if job.since_ms else str(job.phase)
    else:
        host = report.status.host
        _, pid = job_of(report.status)
        host_text = f"host {host}" if host else ""
        pid_text = f"pid {pid}" if pid else ""
        place = ", ".join(filter(None, (host_text, pid_text)))
        where = f"{job.node} ({place})" if place else job.node
        text = f"{job.phase} on {where}; {_RUN_WORDS.get(job.run.state, 'the last run ended')} {age} ago"
        text += f", release {report.runs[-1].release}" if report.runs and report.runs[-1].release else ""
    if crashes := report.crashes:
        text += f", {crashes:,} {'crash' if crashes == 1 else 'crashes'} in the last hour"
    return text


def _problem(report: Report) -> str:
    """Return the line below the headline: `_message`, with advice that suits the screen."""
    job = report.job
    if job.cause is Cause.NO_LEADER:
        return f"{_message(report)}, and the cluster has no leader. Run: zraft status"
    if job.fault is not None:
        # The details of a crash loop are left out if the headline has counted all of its crashes.
        is_counted = job.cause is Cause.CRASH_LOOP and report.crashes >= job.facts.crashes.count
        return _message(report, with_details=not is_counted)
    if job.phase is Phase.UNKNOWN:
        return "the job is not running on any reachable node. Run: zraft status"
    return _message(report)


def _command_fields(report: Report) -> Iterator[Field]:
    """Yield what the job's node runs, or else the leader, if the caller may see the settings."""
    node = report.status or report.job.facts.leader
    command, _ = job_of(node)
    if command is None:
        return
    # `reports` takes statuses by name, and the name does not matter here.
    job = compare.reported_job(drift.reports({"": node})[""])
    yield name_in(job, "leader"), command
    if job.follower is not None and job.follower.command is not None and job.managed is None:
        yield name_in(job, "follower"), command_text(job.follower)


def _about_failed_hook(report: Report) -> Iterator[str]:
    """Yield what the hooks get, if one of them has failed and the caller may see the settings."""
    job = report.job
    node = report.status or job.facts.leader
    has_failed = job.cause in (Cause.RUN_FAILED, Cause.CRASH_LOOP) or failed_followers(job)
    if has_failed and job_of(node)[0] is not None:
        yield from what_hooks_get(compare.reported_job(drift.reports({"": node})[""]))


def _move_fields(report: Report) -> Iterator[Field]:
    """Yield the last move, unless it was a failure of another release."""
    runs = report.runs
    move = last_move(runs)
    if move is None or (move.ending in FAILURES and move not in report.present_runs):
        return
    when = spoken(max(0, time.time() - move.until_ms / 1_000))
    # The outage has ended with the first run on the new node that became ready.
    end = next((at for at in range(runs.index(move) + 1, len(runs)) if runs[at].ready_ms is not None), None)
    down = "" if end is None else f"; {down_for(outage_before_last(runs[: end + 1]))}"
    yield "Last move", f"{move.node} to {runs[-1].node}, {when} ago ({why_moved(move)}){down}"
    if move.output:
        yield "", f"last output on {move.node}: {move.output}"


def _power_off_fields(report: Report) -> Iterator[Field]:
    """Yield how the power-off before the newest run has ended. `_problem` tells of one that the job waits for."""
    power_off = report.job.facts.lease.power_off
    if power_off is not None:
        lines = [*holder_words.outcome(power_off)]
    else:  # The history has a power-off with the run that it has ended, which is the one before the newest.
        lines = [run.power_off.text for run in report.runs[-2:-1] if run.power_off is not None]
    for at, line in enumerate(lines):
        label = "" if at else "Power-off"
        yield label, line


def _standby_fields(report: Report) -> Iterator[Field]:
    """Yield the nodes that could take over, and a line for each reason why others could not."""
    standbys = report.standbys
    candidates = ", ".join(each.node for each in standbys if each.can_take_over)
    is_stopped = report.job.stop is not None
    if candidates and is_stopped:
        yield "Standbys", f"{candidates} (once the job is started)"
    elif not candidates and any(each.is_last_resort for each in standbys):
        yield "Standbys", "none that is ready"
    else:
        yield "Standbys", candidates or "none"
    if any(each.takeover is Takeover.NEEDS_HOLDER for each in standbys):
        yield "", "but if the job's host is lost, there is no quorum and no failover. Run: zraft status"
    names_by_obstacle: dict[tuple[str, bool], list[NodeId]] = {}
    obstacles = OBSTACLES if report.job.facts.finishing_run is None else _OBSTACLES_WHILE_FINISHING
    for each in standbys:
        if each.takeover in obstacles:
            obstacle = obstacles[each.takeover].format(detail=_obstacle_detail(each))
            names_by_obstacle.setdefault((obstacle, each.is_last_resort), []).append(each.node)
    for (obstacle, is_last_resort), names in names_by_obstacle.items():
        ability = "would take over only as a last resort" if is_last_resort else "cannot take over"
        yield "", f"{', '.join(names)} {ability}: {obstacle}"


def _obstacle_detail(standby: Standby) -> str:
    """Return why a node is stalled or unfit. The words for a backoff also suit several nodes on one line."""
    if not standby.awaits_retry:
        return standby.detail
    how = f" ({standby.failure})" if standby.failure else ""
    return f"the leader hook failed{how}; waiting to retry"


def _follower_output_fields(job: JobState) -> Iterator[Field]:
    """Yield the last lines of the follower hooks that have failed, apart from the one that `_problem` quotes."""
    outputs = {name: each.follower_output for name, each in job.facts.nodes.known.items() if each.follower_output}
    explained = failed_followers(job)
    quoted = outputs.get(explained[0]) if explained else None
    others = {name: [line] for name, line in outputs.items() if name not in explained or line != quoted}
    for line, names in drift.by_text(others).items():
        yield "", f"last output of the follower hook on {names}: {line}"


def _message(report: Report, *, with_details: bool = True) -> str:
    """Return what is wrong with the job, or what it waits for."""
    job = report.job
    if words := explain(job):
        return f"{words.line}.{words.details}" if words.details and with_details else words.line
    if job.run is not None:
        return job.run.why_not_ready
    if job.phase is Phase.NONE:
        return "; ".join(report.edits) or f"no node has a job; {how_to_give(report.file)}"
    if job.phase is Phase.UNKNOWN:
        return "the job is not running on any reachable node. Run: zraft status"
    if job.facts.leader and (power_off := holder_words.wait_text(job.facts.leader.node, job.facts.lease.power_off)):
        return power_off
    return f"it waits for {job.facts.lease.waits_for or 'its start'}"


def _takeover_text(standby: Standby) -> str:
    return TAKEOVER_WORDS[standby.takeover].format(detail=standby.detail)


def as_keys(report: Report) -> dict[str, Any]:
    """Return the report for JSON."""
    job = report.job
    command, pid = job_of(report.status)
    move = last_move(report.runs)
    power_off = job.facts.lease.power_off
    differences = compare.differences(drift.job_reports(job.facts.nodes.known))
    return {
        "phase": job.phase,
        "node": job.node,
        "cause": job.cause,
        "message": _message(report),
        "command": command,
        "pid": pid,
        "age_ms": job.since_ms,
        "restarts": report.restarts,
        "stop": None if job.stop is None else _stop_keys(job.stop),
        **_finishing_keys(job),
        **({} if power_off is None else {"power_off": asdict(power_off)}),
        "last_move": None if move is None else _move_keys(move, report.runs[-1].node),
        "nodes": [_standby_keys(each) for each in report.standbys],
        "differences": [each._asdict() for each in differences],
        "output": [line_keys(line) for line in report.output],
    }


def _finishing_keys(job: JobState) -> dict[str, Any]:
    run = job.facts.finishing_run
    if run is None or run.told.finishing is None:
        return {}
    return {"finishing": {"node": run.node, **asdict(run.told.finishing)}}


def _stop_keys(stop: StopView) -> dict[str, Any]:
    """Return a ``zraft job stop`` for JSON. It is *proved* once the leader awaits no more evidence of the job's end."""
    return {"since": iso(stop.at_ms), "reason": stop.reason, "proved": stop.awaits is None}


def _move_keys(move: JobRun, to: NodeId) -> dict[str, Any]:
    ended = iso(move.until_ms)
    reason = why_ended(move)
    power_off = {} if move.power_off is None else {"power_off": move.power_off._asdict()}
    return {"from": move.node, "to": to, "time": ended, "ending": move.ending, "reason": reason, **power_off}


def _standby_keys(standby: Standby) -> dict[str, Any]:
    return {
        "node": standby.node,
        "can_take_over": standby.can_take_over,
        "takeover": standby.takeover,
        "message": _takeover_text(standby),
    }
