"""``zraft job history``: the runs of the job, and why each has ended."""

import json
import time
from collections.abc import Iterable
from typing import Any

from zraft.admin.job.history import Ending, JobRun, read_job_runs, why_ended
from zraft.cli.common.history_table import Columns, print_history
from zraft.cli.common.options import AsJson, ConfigFile, Timeout
from zraft.cli.common.run_words import cause_text, with_output
from zraft.cli.common.streams import print_note, print_wrapped
from zraft.cli.common.target import find_config
from zraft.cli.common.terminal import Line
from zraft.client.transport.status import ask_all
from zraft.cluster.local_records import LocalRecords
from zraft.errors import Unavailable
from zraft.job.state.finishing import finishing_text
from zraft.job.state.job_state import job_state
from zraft.job.state.stop_words import since_text
from zraft.text import iso, spoken
from zraft.wire.requests import NO_EVENT_FILE, Status

_COLUMNS = Columns(("NODE", "STARTED", "DURATION", "GAP", "REASON"), times=("STARTED",))


def history(config_file: ConfigFile = None, timeout: Timeout = 2.0, as_json: AsJson = False) -> None:
    """List the job's runs, and why each ended.

    Use it first if the job moved, restarted or was down.

    The oldest run comes first. GAP is the time until the next run started. After a crash or a failed health check, the
    reason includes the last line of output. If hooks start and stop your service, a run lasts while it is active.

    A time with ~ is an estimate. If a node is unreachable, the others still know when it was the leader, and each such
    period is listed as one run, unless the job was stopped. A note says if runs may be missing. zraft hooks history
    lists the runs of all hooks.

    Exit code 3: no node is reachable, and the list has only what this host recorded.
    """
    config, statuses = ask_all(find_config(config_file))
    has_job = any(map(_knows_of_job, statuses.values()))
    job = job_state(statuses)
    stop = job.stop
    found = read_job_runs(config, timeout_s=timeout, records=LocalRecords(config), has_job=has_job, stop=stop)
    for note in (*found.notes, *found.holes, *_about_event_files(statuses.values())):
        print_note(note)
    if finishing := finishing_text(job.facts.finishing_run):
        print_note(finishing)
    elif stop is not None:
        print_note(f"the job is stopped, {since_text(stop)}; to run it again: zraft job start")
    now_ms = time.time_ns() // 1_000_000
    if as_json:
        print(json.dumps([_keys(run, now_ms) for run in found.runs]))
    elif found.runs:
        print_history(_COLUMNS, [_line(run, now_ms, has_answer=found.has_answer) for run in found.runs])
    elif found.has_answer:
        print_wrapped("No runs are recorded.")
    if not found.has_answer:
        raise Unavailable(f"none of {', '.join(statuses)} answers; is the cluster running? zraft cluster up")


def _about_event_files(statuses: Iterable[Status | None]) -> list[str]:
    """Return a line about each node that cannot write its event file at present."""
    return [
        f"runs may be missing: {status.node} {cause}"
        for status in filter(None, statuses)
        # Why the node cannot write its text log or its event file. Only the second matters here.
        for cause in status.unrecorded
        if cause.startswith(NO_EVENT_FILE)
    ]


def _knows_of_job(status: Status | None) -> bool:
    """Return whether a node has a job, or knows of a run on another node, as a tie-breaker does."""
    if status is None or status.condition is None:
        return False
    newest = status.condition.runs  # The node's summary of the newest run anywhere.
    return status.condition.has_job or (newest is not None and bool(newest.node))


def _keys(run: JobRun, now_ms: int) -> dict[str, Any]:
    keys: dict[str, Any] = {
        "node": run.node,
        "term": run.term,
        "started": iso(run.started_ms),
        "ended": None if run.ended_ms is None else iso(run.ended_ms),
        "duration_ms": run.duration_ms(now_ms),
        "gap_ms": run.gap_ms,
        "cause": run.ending,
        "reason": why_ended(run, with_output=True) or None,
        "output": run.output,
        "estimated": run.is_estimated,
    }
    if run.cut_short:
        keys["cut_short"] = True
    if run.grace_expired:
        keys["grace_expired"] = True
    if run.needed_sigkill:
        keys["needed_sigkill"] = True
    if run.assumed_stopped:
        keys["assumed_stopped"] = True
    if run.power_off is not None:
        keys["power_off"] = run.power_off._asdict()
    return keys


def _line(run: JobRun, now_ms: int, *, has_answer: bool) -> Line:
    mark = "~" if run.is_estimated else ""
    duration = mark + spoken(run.duration_ms(now_ms) / 1_000)
    gap = "-" if run.gap_ms is None else mark + spoken(run.gap_ms / 1_000)
    reason = _reason(run, has_answer=has_answer)
    if run.power_off is not None:
        cause = "host lost" if run.ending is Ending.HOST_LOST else reason  # The power-off names the node.
        reason = f"{cause}; {run.power_off.text}"
    if run.assumed_stopped:
        reason += "; assumed stopped by command"
    return Line((run.node, iso(run.started_ms), duration, gap, reason), "")


def _reason(run: JobRun, *, has_answer: bool) -> str:
    """Return the column REASON. `has_answer` says whether any node has answered; if not, a run may be over."""
    if run.ending is not None:
        return with_output(f"{cause_text(run)} ({run.detail})" if run.detail else cause_text(run), run.output)
    if not (has_answer and run.is_recorded):
        return "(no end recorded)"
    return "(still active)" if run.has_succeeded else "(still running)"
