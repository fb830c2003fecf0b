"""Tracks the processes that a script leaves when it exits with 0. No I/O.

The leader hook may start a daemon, which runs until the node stops leading. The guard ends what other hooks leave.
"""

from collections.abc import Mapping
from typing import Any

from zraft.config.job.definition import Mode
from zraft.hooks.programs import Program


class Leftovers:
    """Tracks the run whose script has exited before its processes. Only one script runs at a time."""

    has_processes = False
    """Whether a script has exited with 0, and processes that it started are still running."""
    warning = ""
    """For ``zraft status``; empty unless a script should not have left those processes."""
    lost_run = 0
    """The newest `leader` run whose daemon is gone. Processes that exit within the hook's timeout are only helpers."""

    def reported(self, event: str, program: Program, report: Mapping[str, Any], *, is_past_timeout: bool) -> None:
        """Handle a report about a run of the script of `event`, from the guard or from the holder of floating IPs.

        `is_past_timeout` says that this is the `leader` run in effect, and that it began longer ago than its timeout.
        """
        match report:
            case {"kind": "exited", "exit_code": 0, "left": pids} | {"kind": "left", "pids": pids} if pids:
                self.has_processes = True
                self.warning = _warning(event, program, pids)
            case {"kind": "ended" | "gone"}:
                if event == "leader" and self.has_processes and is_past_timeout:
                    self.lost_run = report["seq"]
                self.has_processes = False
                self.warning = ""


def _warning(event: str, program: Program, pids: list[int]) -> str:
    if event == "leader" and program.mode is not Mode.SERVICE:
        return ""
    when = "when this node stops leading" if event == "leader" else "at the script's timeout"
    return (
        f"the {event} script has exited, but left process {', '.join(map(str, pids))}, which zraft"
        f" ends {when}; run a daemon in the foreground, or start it through the service manager"
    )
