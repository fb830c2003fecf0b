"""What became of the newest `leader` script of a node, for people: status, monitor and history."""

from collections.abc import Mapping
from math import inf
from typing import Any

from zraft.raft.types import Term
from zraft.wire.scriptlease import ScriptRun

OUTPUT_MAX = 200
"""How many characters of the last line of output are kept."""


class LastRun:
    """Tracks the state and the last output of the newest `leader` script, from the guard's reports."""

    def __init__(self) -> None:
        self._lines: dict[int, str] = {}
        """The last non-empty line of output, by run number."""
        self._leader: ScriptRun | None = None
        """The newest run of the `leader` script."""
        self._changed_at = 0.0
        """When the newest `leader` run last changed its state."""

    def reported(self, seq: int, event: str, term: Term, report: Mapping[str, Any], now_ms: float) -> str:
        """Handle a report; return the last line of output if the run has ended without success."""
        kind = report["kind"]
        if kind == "output":
            self._lines[seq] = str(report["line"]).strip()[:OUTPUT_MAX] or self._lines.get(seq, "")
        if kind == "started" and event == "leader":
            self._set(ScriptRun("runs", term, 0), now_ms)
        if kind not in ("ended", "failed", "skipped"):
            return ""
        line = self._lines.pop(seq, "")
        worked = kind == "ended" and report["exit_code"] == 0
        if event == "leader" and kind != "skipped":
            self._set(ScriptRun("done" if worked else "ended", term, 0, ending(report), "" if worked else line), now_ms)
        return "" if worked else line

    def failed(self) -> None:
        """Record that the end of the newest `leader` run was a failure."""
        assert self._leader is not None, "no run has ended"
        run = self._leader
        self._leader = ScriptRun("failed", run.term, 0, run.ending, run.output)

    def has_died(self, term: Term, report: Mapping[str, Any], now_ms: float) -> None:
        """Record that a service has failed, although processes of it are left."""
        self._set(ScriptRun("failed", term, 0, ending(report), self._lines.get(report["seq"], "")), now_ms)

    def view(self, now_ms: float, retry_at: float | None, *, is_bundled: bool) -> ScriptRun | None:
        """Return the newest run of the `leader` script; None if there was none. `retry_at` is when it may run again."""
        run = self._leader
        if run is None:
            return None
        wait_ms = None if retry_at is None or retry_at == inf else max(0, int(retry_at - now_ms))
        ago_ms = max(0, int(now_ms - self._changed_at))
        return ScriptRun(run.state, run.term, ago_ms, run.ending, run.output, wait_ms, retry_at == inf, is_bundled)

    def _set(self, run: ScriptRun, now_ms: float) -> None:
        self._leader, self._changed_at = run, now_ms


def ending(report: Mapping[str, Any]) -> str:
    """Return how a run has ended, such as ``exit code 32`` or ``timeout, killed by signal 9``."""
    reason = str(report.get("reason") or "")
    if report["kind"] == "failed":
        return f"cannot be run: {reason}"[:OUTPUT_MAX]
    how = f"killed by signal {report['signal']}" if report.get("signal") else f"exit code {report.get('exit_code')}"
    return how if reason in ("", "exit") else f"{reason.replace('_', ' ')}, {how}"
