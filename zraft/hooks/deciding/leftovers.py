"""Finds scripts that have exited with 0 while processes of theirs live on. The guard will end these. No I/O."""

from collections.abc import Mapping
from typing import Any

from zraft.floatingip.commandline import KILLED, LEFT, NONE_LEFT, said


class Leftovers:
    """Tracks the run whose script has exited before its processes. Only one script runs at a time."""

    warning = ""
    """For ``zraft status``; empty if no processes are left."""
    killed_run = 0
    """The newest `leader` run that has exited with 0, and whose processes were ended at its time limit."""

    def reported(self, event: str, report: Mapping[str, Any], *, has_timeout: bool) -> None:
        """Handle a report of the guard about a run of the script of `event`."""
        line, left = report.get("line", ""), ""
        if report["kind"] == "exited" and report["exit_code"] == 0:
            left = ", ".join(map(str, report["left"]))
        elif LEFT in line:  # The guard cannot see the exit of a command behind floating IPs.
            left = said(LEFT, line)
        if event == "leader" and (KILLED in line or (report.get("reason"), report.get("exit_code")) == ("timeout", 0)):
            self.killed_run = report["seq"]
        if left:
            when = "at the script's timeout" if has_timeout else "when this node stops leading"
            self.warning = (
                f"the {event} script has exited, but left process {left}, which zraft"
                f" ends {when}; run a daemon in the foreground, or start it through the service manager"
            )
        elif report["kind"] == "ended" or NONE_LEFT in line:
            self.warning = ""
