"""``zraft job history``: the runs of the job, and why each has ended."""

import json
from collections.abc import Iterable, Sequence
from typing import Annotated, Any

import typer

from zraft.admin.job.history import JobRun, folded, job_runs, read_job_events
from zraft.admin.job.run_words import cause, details, downtime, why_ended
from zraft.cli.common.history_table import Columns, print_history
from zraft.cli.common.hook_words import with_output
from zraft.cli.common.options import SINCE_HELP, AsJson, ConfigFile, Timeout, since_ms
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

_MARKS = ("cut_short", "grace_expired", "needed_sigkill", "assumed_stopped")
"""The keys that JSON has only if they are true."""


def history(
    *,
    since: Annotated[str | None, typer.Option(metavar="TIME", help=SINCE_HELP)] = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 2.0,
    as_json: AsJson = False,
) -> None:
    """List the job's runs, and why each ended.

    Use it first if the job moved, restarted or was down.

    The oldest run comes first. GAP is how long the job was down afterwards, until the next run was ready. A run that
    never became ready counts as down. A crash loop is one row; --json lists each crash.

    A run counts only as long as a node saw it. If its end is not known, > and < mark the bounds. A gap with ~ spans two
    clocks that no node has compared. zraft hooks history lists the runs of all hooks.

    Exit code 3: no node is reachable, and the list has only what this host recorded.
    """
    begin_ms = since_ms(since)
    config = find_config(config_file)
    found = read_job_events(config, timeout_s=timeout, records=LocalRecords(config))
    config, statuses = ask_all(config)
    job = job_state(statuses)
    runs = job_runs(found.events, statuses)
    # An outage that reaches into the time is shown with the run before it.
    runs = [run for run in runs if run.until_ms + (run.gap_ms or 0) >= begin_ms or run.is_running]
    for note in (*found.notes, *_about_event_files(statuses.values())):
        print_note(note)
    if finishing := finishing_text(job.facts.finishing_run):
        print_note(finishing)
    elif job.stop is not None:
        print_note(f"the job is stopped, {since_text(job.stop)}; to run it again: zraft job start")
    if as_json:
        print(json.dumps([_keys(run) for run in runs]))
    elif runs:
        print_history(*table(runs))
    elif any(statuses.values()):
        print_wrapped("No runs are recorded since then." if since else "No runs are recorded.")
    if not any(statuses.values()):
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


def _keys(run: JobRun) -> dict[str, Any]:
    return {
        "node": run.node,
        "term": run.term,
        "started": iso(run.started_ms),
        "ready": None if run.ready_ms is None else iso(run.ready_ms),
        "ended": None if run.is_running else iso(run.until_ms),
        "duration_ms": run.duration_ms,
        "gap_ms": run.gap_ms,
        "down_ms": run.down_ms,
        "release": run.release or None,
        "restarts": run.restarts,
        "cause": run.ending or None,
        "reason": why_ended(run) or None,
        "output": run.output,
        "estimated": run.is_estimated,
        **{name: True for name in _MARKS if getattr(run, name)},
        **({} if run.power_off is None else {"power_off": run.power_off._asdict()}),
    }


def table(runs: Sequence[JobRun]) -> tuple[Columns, list[Line]]:
    """Return the table, with the column RELEASE only if a run has one."""
    has_release = any(run.release for run in runs)
    lines = []
    for row in folded(runs):
        first = row[0]
        is_bound = any(run.is_estimated for run in row)
        duration = (">" if is_bound else "") + spoken(sum(run.duration_ms for run in row) / 1_000)
        gap = "-" if first.down_ms is None else "".join(downtime(row))
        release = [first.release or "-"] if has_release else []
        lines.append(Line((first.node, iso(first.started_ms), duration, gap, *release, _reason(row)), ""))
    headers = ("NODE", "STARTED", "DURATION", "GAP", *(["RELEASE"] if has_release else []), "REASON")
    return Columns(headers, times=("STARTED",)), lines


def _reason(row: Sequence[JobRun]) -> str:
    run = row[-1]
    if run.ending:
        nodes = len({each.node for each in row})
        count = f" {len(row):,} times" if len(row) > 1 else ""
        count += f" on {nodes} nodes" if nodes > 1 else ""
        text = with_output(cause(run) + count + (f" ({more})" if (more := details(run)) else ""), run.output)
    elif run.is_running:
        text = "(still active)" if run.has_succeeded else "(still running)"
    else:
        text = "(no end recorded)"
    restarts = sum(each.restarts for each in row)
    remarks = {
        run.detail: run.is_running and run.detail,
        f"recycled itself {'once' if restarts == 1 else f'{restarts:,} times'}": restarts,
        "" if run.power_off is None else run.power_off.text: run.power_off,
        "assumed stopped by command": run.assumed_stopped,
    }
    return "; ".join([text, *(remark for remark, applies in remarks.items() if applies)])
