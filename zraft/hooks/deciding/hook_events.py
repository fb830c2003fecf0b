"""Turns a report of the guard into the `hook` event that the node publishes. No I/O."""

from msgspec.structs import replace

from zraft.hooks.deciding.leftovers import processes_text
from zraft.hooks.deciding.ordered_runs import OrderedRun
from zraft.hooks.guard.output import dropped_text
from zraft.hooks.programs import Program
from zraft.hooks.running.guard_reports import Dropped, Ended, Exited, Failed, Output, RunReport, Skipped, Started, Stuck
from zraft.wire.event_types import HookEvent, HookState
from zraft.wire.script_exit import ExitReason


def hook_event(run: OrderedRun, program: Program, report: RunReport, output: str) -> HookEvent:
    """Return the event for a report about a run. `output` is the last line of a hook that has failed."""
    event = HookEvent(
        hook=program.argv[0],
        seq=report.seq,
        event=run.event,
        term=run.term,
        target=run.target,
        state=HookState.OUTPUT.value,
        at_ms=report.at_ms,
        is_bundled=program.is_bundled,
        output=output,
    )
    if isinstance(report, Exited | Ended):
        event = replace(event, exit_code=report.exit_code, signal=report.signal, duration_ms=report.duration_ms)
    match report:
        case Started():
            event = replace(event, state=HookState.STARTED.value, links=report.links, release=report.release)
        case Output():
            event = replace(event, stream=report.stream, line=report.line)
        case Dropped() | Stuck() | Exited():
            event = replace(event, stream="guard", line=_remark(report, program.stop_signal))
        case Ended():
            state = HookState.ENDED if report.reason == ExitReason.EXIT else HookState.KILLED
            event = replace(event, state=state.value, reason=report.reason, cut_short=report.cut_short)
            event = replace(event, needed_sigkill=report.needed_sigkill, ended_leftovers=report.ended_leftovers)
        case Failed():
            event = replace(event, state=HookState.FAILED.value, exit_code=report.exit_code, reason=report.reason)
            event = replace(event, release=report.release)
        case Skipped():
            event = replace(event, state=HookState.SKIPPED.value, reason=report.reason)
    return event


def _remark(report: Dropped | Stuck | Exited, stop_signal: int) -> str:
    """Return the line that stands for a report among the output of the hook."""
    if isinstance(report, Dropped):
        return dropped_text(report.lines)
    if isinstance(report, Stuck):
        return f"(not ended by SIGKILL yet: {processes_text(report.pids)})"
    processes = processes_text(report.left, report.programs)
    if report.signal == stop_signal:  # A shell ends before its command does.
        return f"(waiting for {processes} to end)"
    return f"(the script has exited; still running: {processes})"
