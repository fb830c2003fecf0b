"""What the holder of the addresses tells its node about the command, whose exit the guard cannot see.

A node asks for a channel by setting `CHANNEL`, and the keeper puts the descriptor of a pipe there. Each report is one
of `zraft.hooks.guard.protocol.HOLDER_REPORTS`. Version 0.16 has no channel: its node reads sentences in the output, and
its holder prints them. The package may be replaced under a running node, so these sentences must not change.
"""

import json
import os
import re
from collections.abc import Mapping
from typing import Any

from zraft.floatingip.commandline import (
    CRASHED,
    EXITED,
    KILLED,
    LEFT,
    NONE_LEFT,
    STARTED,
    SUCCEEDED,
    WITH_PROCESSES,
    said,
)
from zraft.system.processtree import describe_crash

CHANNEL = "_ZRAFT_REPORTS"
_NUMBER = "[0-9]{1,15}"
Report = Mapping[str, Any]


class Sender:
    """The holder's end of the channel. No program that the holder starts inherits it."""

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


class Receiver:
    """Finds the holder's reports among those of the guard. No I/O."""

    def __init__(self) -> None:
        self._run_with_channel: int | None = None
        """The newest run whose holder has used the channel. It does so before its command can print anything."""

    def find(self, of_guard: Report) -> Report | None:
        """Return what the holder says in a report of the guard about its run, if anything."""
        report: Report | None = of_guard.get("holder")
        if report is not None:
            self._run_with_channel = of_guard["seq"]
            return report
        if of_guard["kind"] != "output" or of_guard["seq"] == self._run_with_channel:
            return None
        return _from_sentence(of_guard["line"])


def sentence(report: Report) -> str:  # noqa: PLR0911 - a return for each report
    """Return a report in words."""
    match report["kind"]:
        case "started":
            return f"{STARTED}{report['pid']}"
        case "exited":
            return f"{EXITED}{report['exit_code']}"
        case "succeeded":
            rest = WITH_PROCESSES if report["has_processes"] else ""
            return f"{SUCCEEDED}{report['duration_ms']} ms{rest}"
        case "left":
            return LEFT + ", ".join(map(str, report["pids"]))
        case "crashed":
            return CRASHED + describe_crash(report["daemon_crash"])
        case "lost":
            return "floating-ip: an address was lost, so the command gets only the short grace period"
        case _:
            return KILLED if report["were_killed"] else NONE_LEFT


def _from_sentence(line: str) -> Report | None:
    if found := re.match(_NUMBER, said(STARTED, line)):
        return {"kind": "started", "pid": int(found[0])}
    if found := re.match(_NUMBER, said(EXITED, line)):
        return {"kind": "exited", "exit_code": int(found[0])}
    if found := re.match(f"({_NUMBER}) ms({WITH_PROCESSES})?", said(SUCCEEDED, line)):
        return {"kind": "succeeded", "duration_ms": int(found[1]), "has_processes": bool(found[2])}
    if pids := re.findall(_NUMBER, said(LEFT, line)):
        return {"kind": "left", "pids": [int(pid) for pid in pids]}
    if NONE_LEFT in line:
        return {"kind": "gone", "were_killed": KILLED in line}
    return None
