"""Finds scripts that have exited with 0 while processes of theirs live on. The guard will end these. No I/O."""

from collections.abc import Mapping
from typing import Any


class Leftovers:
    """Tracks the run whose script has exited before its processes. Only one script runs at a time."""

    warning = ""
    """For ``zraft status``; empty if no processes are left."""
    killed_run = 0
    """The newest `leader` run that has exited with 0, and whose processes were ended at its time limit."""

    def reported(
        self, event: str, report: Mapping[str, Any], *, has_timeout: bool, of_holder: Mapping[str, Any] | None = None
    ) -> None:
        """Handle a report of the guard about a run of the script of `event`.

        The guard cannot see the exit of a command behind floating IPs. `of_holder` is what their holder says of it.
        """
        match of_holder or report:
            case {"kind": "exited", "exit_code": 0, "left": pids} | {"kind": "left", "pids": pids} if pids:
                when = "at the script's timeout" if has_timeout else "when this node stops leading"
                left = ", ".join(map(str, pids))
                self.warning = (
                    f"the {event} script has exited, but left process {left}, which zraft"
                    f" ends {when}; run a daemon in the foreground, or start it through the service manager"
                )
            case {"reason": "timeout", "exit_code": 0} | {"were_killed": True} if event == "leader":
                self.killed_run = report["seq"]
                self.warning = ""
            case {"kind": "ended" | "gone"}:
                self.warning = ""
