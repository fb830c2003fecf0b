"""What the address holder tells its node about the user's command, whose exit the guard cannot see.

A node asks for a channel by setting `CHANNEL`, and the keeper puts the descriptor of a pipe there. Each report is one
of `zraft.hooks.guard.protocol.HOLDER_REPORTS`.
"""

import json
import os
from collections.abc import Mapping
from typing import Any

from zraft.floating_ip.command_line import PREFIX
from zraft.system.process_tree import describe_exit

CHANNEL = "_ZRAFT_REPORTS"
Report = Mapping[str, Any]


class Sender:
    """The address holder's end of the channel. No program that the address holder starts inherits it."""

    def __init__(self) -> None:
        number = os.environ.get(CHANNEL)
        self._descriptor = int(number) if number else None
        if self._descriptor is not None:
            os.set_inheritable(self._descriptor, False)

    def send(self, report: Report) -> None:
        """Send a report with its line for the log; without a channel, print that line."""
        line = sentence(report)
        if self._descriptor is None:
            print(line, flush=True)
            return
        with open(self._descriptor, "w", encoding="ascii", closefd=False) as channel:
            print(json.dumps({**report, "line": line}), file=channel)


def sentence(report: Report) -> str:
    """Return a report as a line of the address holder's output."""
    return PREFIX + _words(report)


def _words(report: Report) -> str:  # noqa: PLR0911 - a return for each report
    match report["kind"]:
        case "started":
            return f"the command has pid {report['pid']}"
        case "exited":
            return f"the addresses stay; the command has ended with exit code {report['exit_code']}"
        case "succeeded":
            rest = ", and has left processes" if report["has_processes"] else ""
            return f"the command has exited with 0 after {report['duration_ms']} ms{rest}"
        case "left":
            return f"the command has exited, but left process {', '.join(map(str, report['pids']))}"
        case "daemon_ended":
            return f"the command's last process has ended: {describe_exit(report['daemon_exit'])}"
        case "lost":
            return "an address was lost, so the command gets only the short grace period"
        case _:
            how = ": they were killed at the time limit" if report["were_killed"] else ""
            return f"those processes have ended{how}"
