"""Tracks the processes that a hook leaves when it exits with 0. No I/O.

The leader hook may start a daemon, which runs until the node stops leading. The guard ends what other hooks leave.
"""

from collections.abc import Sequence

from zraft.config.job.definition import Mode
from zraft.hooks.guard.script_lease import CLEANUP_EVENTS
from zraft.hooks.programs import Program
from zraft.hooks.running.guard_reports import Ended, Exited, RunReport
from zraft.hooks.running.holder_reports import DaemonEnded, HolderReport, ProcessesGone, ProcessesLeft
from zraft.system.process_tree import describe_exit
from zraft.text import one_line

START_IT_ELSEWHERE = "Start that program outside of the hook, for example through the service manager"


class Leftovers:
    """Tracks the run whose hook has exited before its processes. Only one hook runs at a time."""

    has_processes = False
    """Whether a hook has exited with 0, and processes that it started are still running."""
    warning = ""
    """For ``zraft status``; empty unless a hook should not have left those processes."""
    lost_run = 0
    """The newest `leader` run whose daemon is gone; see `ProcessTree.daemon_exit`."""
    crash = ""
    """How the daemon of `lost_run` has ended, such as ``exit code 3``; empty if it has exited with 0."""

    def reported(self, event: str, program: Program, report: RunReport | HolderReport) -> None:
        """Handle a report about a run of the hook of `event`, from the guard or from the holder of floating IPs."""
        match report:
            case Exited() if report.left and report.exit.has_code_0:
                self.has_processes = True
                self.warning = _warning(event, program, processes_text(report.left, report.programs))
            case ProcessesLeft() if report.pids:
                self.has_processes = True
                self.warning = _warning(event, program, processes_text(report.pids))
            case Ended() | ProcessesGone():
                self.has_processes = False
                self.warning = ""

    def look_for_loss(self, seq: int, report: RunReport | HolderReport) -> None:
        """Note if a report about the `leader` run in effect says that its daemon is gone."""
        if isinstance(report, Ended | DaemonEnded) and report.daemon_exit is not None:
            self.lost_run = seq
            self.crash = describe_exit(report.daemon_exit) if report.daemon_exit else ""


def processes_text(pids: Sequence[int], programs: Sequence[str] = ()) -> str:
    """Return processes as in ``process 7, 8 (sleep)``."""
    text = f"process {', '.join(map(str, pids))}"
    return f"{text} ({one_line(', '.join(programs))})" if programs else text


def _warning(event: str, program: Program, processes: str) -> str:
    """Return the warning about the processes that a hook has left; "" for a leader hook that may start a daemon."""
    if event == "leader" and program.mode is not Mode.SERVICE:
        return ""
    if event in CLEANUP_EVENTS:
        return (
            f"the {event} hook exited, but left {processes}. At a start or a handover, the job waits for that"
            f" until zraft ends it at the hook's timeout. {START_IT_ELSEWHERE}"
        )
    when = "when this node stops leading" if event == "leader" else "at the hook's timeout"
    return (
        f"the {event} hook exited, but left {processes}, which zraft"
        f" ends {when}; run a daemon in the foreground, or start it through the service manager"
    )
