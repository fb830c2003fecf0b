"""Tracks the processes that a hook leaves when it exits with 0. No I/O.

The leader hook may start a daemon, which runs until the node stops leading. The guard ends what other hooks leave.
"""

from collections.abc import Sequence

from zraft.config.job.definition import Mode
from zraft.hooks.guard.script_lease import CLEANERS
from zraft.hooks.programs import Program
from zraft.hooks.running.guard_reports import Ended, Exited, RunReport
from zraft.hooks.running.holder_reports import DaemonCrashed, HolderReport, ProcessesGone, ProcessesLeft
from zraft.system.process_tree import describe_crash
from zraft.text import one_line

START_IT_ELSEWHERE = "Start that program outside of the hook, for example through the service manager"


class Leftovers:
    """Tracks the run whose hook has exited before its processes. Only one hook runs at a time."""

    has_processes = False
    """Whether a hook has exited with 0, and processes that it started are still running."""
    warning = ""
    """For ``zraft status``; empty unless a hook should not have left those processes."""
    lost_run = 0
    """The newest `leader` run whose daemon is gone: it has crashed, or has exited after the hook's timeout.

    Other processes that exit within that timeout are only helpers.
    """
    has_outlived_timeout = False
    """Whether the processes of `lost_run` have lasted longer than the hook's timeout."""
    crash = ""
    """How the daemon of `lost_run` has crashed, such as ``exit code 3``; empty if it has not."""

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

    def look_for_loss(self, seq: int, report: RunReport | HolderReport, *, is_past_timeout: bool) -> None:
        """Note if a report about the `leader` run in effect says that its daemon is gone. Call it before `reported`."""
        if isinstance(report, Ended | DaemonCrashed) and report.daemon_crash is not None:
            self._lose(seq)
            self.crash = describe_crash(report.daemon_crash)
        if isinstance(report, Ended | ProcessesGone) and self.has_processes and is_past_timeout:
            self._lose(seq)
            self.has_outlived_timeout = True

    def _lose(self, seq: int) -> None:
        """Make this run the `lost_run`, and forget the details of an earlier one."""
        if seq != self.lost_run:
            self.lost_run = seq
            self.has_outlived_timeout = False
            self.crash = ""


def processes_text(pids: Sequence[int], programs: Sequence[str] = ()) -> str:
    """Return processes as in ``process 7, 8 (sleep)``."""
    text = f"process {', '.join(map(str, pids))}"
    return f"{text} ({one_line(', '.join(programs))})" if programs else text


def _warning(event: str, program: Program, processes: str) -> str:
    """Return the warning about the processes that a hook has left; "" for a leader hook that may start a daemon."""
    if event == "leader" and program.mode is not Mode.SERVICE:
        return ""
    if event in CLEANERS:
        return (
            f"the {event} hook exited, but left {processes}. At a start or a handover, the job waits for that"
            f" until zraft ends it at the hook's timeout. {START_IT_ELSEWHERE}"
        )
    when = "when this node stops leading" if event == "leader" else "at the script's timeout"
    return (
        f"the {event} hook exited, but left {processes}, which zraft"
        f" ends {when}; run a daemon in the foreground, or start it through the service manager"
    )
