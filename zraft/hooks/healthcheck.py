"""The health check: a script of the user, run again and again, that decides whether the node is fit to lead.

It has its own guard, so that the check and the other scripts never wait for each other.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import msgspec
from loguru import logger

from zraft.hooks.guard.reports import CHECK
from zraft.hooks.guardprocess import GuardProcess
from zraft.hooks.programs import PASSED_THROUGH
from zraft.raft.types import NodeId


class CheckSettings(msgspec.Struct, frozen=True):
    """Settings of the health check."""

    argv: tuple[str, ...]
    """Absolute path and arguments."""
    node: NodeId
    cluster: str
    """Node and cluster name, passed on as ZRAFT_NODE and ZRAFT_CLUSTER."""
    base_env: Mapping[str, str]
    """The node's environment. The check gets the same variables of it as other scripts."""
    cwd: str
    interval_ms: int
    """Time from the start of one run to the start of the next."""
    timeout_ms: int
    """Time limit of a run. A longer run counts as a failure."""
    rise: int
    """Number of successes in a row that make an unfit node fit."""
    fall: int
    """Number of failures in a row that make a fit node unfit."""
    user: Mapping[str, Any] | None = None
    env: Mapping[str, str] = {}
    """The configured environment variables. Like `user`, they come from `ScriptEnvironment`."""


class HealthCheck:
    """Runs the health check. Only `close` blocks.

    If its guard ends, this counts as a failure, and the next run gets a new guard. All these guards share the file
    `lock`, which prevents two of their scripts from running at once.
    """

    def __init__(self, settings: CheckSettings, lock: Path) -> None:
        self._state = CheckState(settings)
        self._lock = lock
        self._guard: GuardProcess | None = None
        self._run = 0
        """Number of the newest run."""

    @property
    def trouble(self) -> str:
        """The reason why the node should not lead; empty if it may."""
        return self._state.trouble

    @property
    def deadline(self) -> float:
        """When the next health check is due, so that `turn` must be called."""
        return self._state.deadline

    def turn(self, now_ms: float) -> bool:
        """Handle the check's reports, and start the next run if due; return whether the node's health has changed.

        Must be called in each turn of the event loop, hence at least once per heartbeat.
        """
        news = ""
        for report in [] if self._guard is None else self._guard.receive():
            news = self._state.reported(report) or news
        if self._guard is not None and self._guard.closed is not None:
            logger.error("guard of the health check failed: {}", self._guard.closed)
            self._guard.close(0, lambda report: None)
            self._guard = None
            lost = {"kind": "failed", "seq": self._run, "exit_code": None, "reason": "its guard has ended"}
            news = self._state.reported(lost) or news
        order = self._state.tick(now_ms)
        if order is not None:
            self._run = order["seq"]
            news = self._start(order) or news
        if self._guard is not None:
            self._guard.flush()
        if news:
            logger.log("ERROR" if self._state.trouble else "INFO", "{}", news)
        return bool(news)

    def _start(self, order: dict[str, Any]) -> str:
        try:
            self._guard = self._guard or GuardProcess(0, self._lock)
        except OSError as error:
            reason = f"cannot start a process: {error.strerror}"
            return self._state.reported({"kind": "failed", "seq": self._run, "exit_code": None, "reason": reason})
        self._guard.tell(order)
        return ""

    def close(self) -> None:
        """End the check that runs."""
        if self._guard is not None:
            self._guard.close(0, lambda report: None)


class CheckState:
    """Decides when the next health check is due, and whether the node is fit to lead. No I/O."""

    def __init__(self, settings: CheckSettings) -> None:
        self._settings = settings
        self.fit = True
        """Whether the node may lead; true until the check has failed often enough."""
        self.deadline = 0.0
        """When the next health check is due, so that `tick` must be called."""
        self._seq = 0
        """Number of the newest run."""
        self._running = False
        self._streak = 0
        """Number of runs in a row that contradict `fit`."""
        self._last_failure = ""
        """The newest failure, as text."""

    def tick(self, now_ms: float) -> dict[str, Any] | None:
        """Return the order for the next run if one is due and no run is active."""
        if now_ms < self.deadline:
            return None
        settings = self._settings
        self.deadline = now_ms + settings.interval_ms
        if self._running:
            return None
        self._seq += 1
        self._running = True
        env = {name: text for name, text in settings.base_env.items() if name in PASSED_THROUGH or name[:3] == "LC_"}
        env |= settings.env
        env |= {"ZRAFT_NODE": settings.node, "ZRAFT_CLUSTER": settings.cluster}
        limits = {"timeout_ms": settings.timeout_ms, "grace_ms": 0, "deadline_ms": None}
        run = {
            "kind": "run",
            "seq": self._seq,
            "event": CHECK,
            "argv": [*settings.argv],
            "env": env,
            "cwd": settings.cwd,
        }
        return {**run, "user": settings.user, **limits, "office": None, "follows": None, "afterwards": None}

    def reported(self, report: Mapping[str, Any]) -> str:
        """Handle a report of the guard; return a log line if the fitness has changed, else an empty string."""
        if report["kind"] not in ("ended", "failed") or report["seq"] != self._seq:
            return ""
        self._running = False
        good = report["kind"] == "ended" and report["exit_code"] == 0 and report["reason"] == "exit"
        if not good:
            self._last_failure = _failure_text(report)
        self._streak = 0 if good is self.fit else self._streak + 1
        if self._streak < (self._settings.fall if self.fit else self._settings.rise):
            return ""
        self.fit, self._streak = good, 0
        if good:
            return "health check passed: this node is fit to lead"
        return f"health check failed: this node is not fit to lead: {self._last_failure}"

    @property
    def trouble(self) -> str:
        """The reason why the node is not fit; empty if it is."""
        return "" if self.fit else f"its health check fails: {self._last_failure}"


def _failure_text(report: Mapping[str, Any]) -> str:
    if report["kind"] == "failed":
        return str(report["reason"])
    if report["reason"] == "timeout":
        return "it exceeded its time limit"
    return f"signal {report['signal']}" if report["exit_code"] is None else f"exit code {report['exit_code']}"
