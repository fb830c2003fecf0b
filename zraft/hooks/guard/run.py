"""One run of one script, from its start until no process of it is left. Used by the keeper.

The script leads its own session and process group. The keeper is a subreaper: all processes that the script leaves
behind, in any group or session, stay descendants of the keeper. So the run has ended when the keeper has no children,
and the processes to kill are its descendants. If the script has exited but descendants are left, the run continues,
with the same time limits. A service that has failed is the exception: its descendants are ended at once.

Where the keeper cannot be a subreaper, the process group stands for the descendants. A process that has left the group
cannot be ended. The keeper reports that one is left if it still holds the tether, a pipe that the script has inherited.

Output is split into lines. A script must not wait for the reader of its output, and must not take the processor from
the node by printing, nor push everything else out of the log. So long lines are cut at `LINE_BYTES_MAX`, and lines
beyond `LINES_PER_S_MAX` (after a first burst) are dropped and counted. After each read, there is a pause.
"""

import os
import select
import signal
from typing import Any, NamedTuple

from zraft.hooks.guard.children import KillRounds
from zraft.hooks.guard.protocol import KEEPER_WAIT_MS, Writer
from zraft.hooks.guard.spawn import NOT_NOW, spawn
from zraft.system import family
from zraft.system.clock import boot_ms

READ_BYTES = 1 << 16
DRAIN_BYTES_MAX = 1 << 20
"""How much output is read after the run has ended. Another process may hold the pipe and continue to write."""
LEFT_AFTER_MS = 100.0
"""Delay between the exit of the script and the report of its remaining processes.
The processes of a pipeline exit one after the other."""
LINE_BYTES_MAX = 8_192
LINES_PER_S_MAX = 200
"""The rate limit for a script's output. Each line takes time in the node's loop, which must answer heartbeats."""
BURST_LINES_MAX = 1_000
COUNTED_LENGTH = 256
"""For the output rate limit, a line counts once more for each this many characters that it has in the log."""
TELL_DROPPED_MS = 1_000.0
"""How often the number of dropped lines is reported."""
PAUSE_MS = 10.0
"""Pause after each read of a pipe. A pipe holds 64 KiB, so a script can still print 6 MB a second."""


class Run:
    """A script that runs, or that is being ended.

    `order` is a `run` order as in `protocol.KEEPER_ORDERS`. The run registers its pipes with `poll`, and removes them.
    Raises OSError if the process or its pipes cannot be created.
    """

    def __init__(self, order: dict[str, Any], writer: Writer, poll: select.poll) -> None:
        self.seq: int = order["seq"]
        self.reason: str | None = None
        """Why the script is being ended; None while it may run."""
        self.deadline_ms: int | None = None
        """When the lease ends; None if it has no end. The guard ends the script then, unless it is stopped."""
        self._late_ms = 0
        """How long after the deadline the keeper has ended the script by itself."""
        self._grace_ms: int = order["grace_ms"]
        self._is_service: bool = order.get("is_service", False)
        self._signals_group: bool = order.get("signals_group", False)
        self._writer = writer
        self._poll = poll
        spawned = spawn(order)
        self.pid = spawned.pid
        self._started_ms = boot_ms()
        self._timeout_at = None if order["timeout_ms"] is None else self._started_ms + order["timeout_ms"]
        self._start_pipe: int | None = spawned.failure
        """The pipe for an exec error; open until it is known whether the script could be started."""
        self._failure = b""
        """Why the script could not be started."""
        self._streams = {spawned.stdout: ("stdout", Lines()), spawned.stderr: ("stderr", Lines())}
        """Open output pipes of the script."""
        self._budget = Budget(self._started_ms)
        self._dropped = 0
        """Number of dropped lines that are not reported yet."""
        self._tell_dropped_at = 0.0
        """When the number of dropped lines may be reported next."""
        self._paused: dict[int, float] = {}
        """Output pipes that are not read now, and when they will be read again."""
        self._status: int | None = None
        """Wait status of the script itself, once it has exited."""
        self._exited_ms = self._started_ms
        """When the script itself exited."""
        self._left_at: float | None = None
        """When to report the remaining processes of an exited script."""
        self._tether = spawned.tether
        self._was_stuck = False
        self._rounds = KillRounds()
        """Repeated SIGKILL."""
        self._has_killed_leftovers = False
        """Whether SIGKILL was needed after the script itself had exited."""
        for descriptor in (spawned.failure, *self._streams):
            poll.register(descriptor, select.POLLIN)

    def due_ms(self) -> float | None:
        """Return when to call `act` next, if nothing else happens before."""
        moments = [
            self._left_at,
            self._rounds.due_ms,
            None if self.reason else self._timeout_at,
            None if self.reason or self.deadline_ms is None else self.deadline_ms + KEEPER_WAIT_MS,
            self._tell_dropped_at if self._dropped else None,
            None if self._tether is None or self._status is None else boot_ms() + family.LOOK_EVERY_MS,
            *self._paused.values(),
        ]
        return min((moment for moment in moments if moment is not None), default=None)

    def readable(self, descriptor: int) -> None:
        """Read from a pipe: output, or the result of the start."""
        if descriptor == self._start_pipe:
            self._read_start()
        elif descriptor in self._streams:
            self._read_stream(descriptor)
            if descriptor in self._streams:
                self._paused[descriptor] = boot_ms() + PAUSE_MS
                self._poll.modify(descriptor, 0)

    def end(self, reason: str, grace_ms: int) -> None:
        """End the script: SIGTERM now, SIGKILL after the grace period.

        If called again, the first reason and the shortest period apply.
        """
        self._rounds.begin(boot_ms() + grace_ms)
        if self.reason is None:
            self.reason = reason
            self._terminate()

    def kill(self, reason: str) -> None:
        """Kill the script now."""
        self._rounds.begin(boot_ms())
        self.reason = self.reason or reason

    def act(self, now_ms: float) -> None:
        """Enforce timeout and deadline, repeat SIGKILL, report leftover processes, and resume reading output."""
        if self.reason is None and self._timeout_at is not None and now_ms >= self._timeout_at:
            self.end("timeout", self._grace_ms)
        if self.reason is None and self.deadline_ms is not None and now_ms >= self.deadline_ms + KEEPER_WAIT_MS:
            self._late_ms = int(now_ms - self.deadline_ms)
            self.end("deadline", max(0, self._grace_ms - self._late_ms))  # The next leader does not wait longer.
        began = self._rounds.began
        if stuck := self._rounds.act(now_ms):
            self._was_stuck = True
            self._writer.put({"kind": "stuck", "seq": self.seq, "pids": stuck})
        if self._rounds.began and not began:
            self._has_killed_leftovers = self._status is not None
            self._writer.put({"kind": "killing"})
        if self._left_at is not None and now_ms >= self._left_at:
            self._left_at = None
            left = [abs(pid) for pid in family.own_descendants()]
            self._writer.put({"kind": "exited", "seq": self.seq, **self._result(), "left": left})
        if self._dropped and now_ms >= self._tell_dropped_at:
            self._tell_dropped_at = now_ms + TELL_DROPPED_MS
            if self._writer.offer({"kind": "dropped", "seq": self.seq, "lines": self._dropped}):
                self._dropped = 0
        for descriptor in [each for each, until in self._paused.items() if now_ms >= until]:
            del self._paused[descriptor]
            self._poll.modify(descriptor, select.POLLIN)

    def exited(self, status: int) -> None:
        """Record the exit of the script itself, with its wait status."""
        self._status = status
        self._exited_ms = boot_ms()
        self._left_at = self._exited_ms + LEFT_AFTER_MS
        if self._is_service and status and self.reason is None:
            self.end("exit", self._grace_ms)

    def finish(self) -> None:
        """Report the end of the run. No process of the script is left."""
        if self._start_pipe is not None:
            self._read_start()
        for descriptor in tuple(self._streams):
            self._drain(descriptor)
        if self._dropped:
            self._writer.put({"kind": "dropped", "seq": self.seq, "lines": self._dropped})
        if self._has_escaped():
            self._pass_on("guard", "(a process has left the process group of the script; this system cannot end it)", 0)
            self._writer.put({"kind": "escaped"})
        if self._failure:
            code, _, sentence = self._failure.decode().partition(" ")
            exit_code = None if int(code) == NOT_NOW else int(code)
            self._writer.put({"kind": "failed", "seq": self.seq, "exit_code": exit_code, "reason": sentence})
        else:
            reason, result = self.reason or "exit", self._result()
            if reason != "exit" and result["signal"] == signal.SIGTERM and self._has_killed_leftovers:
                # A shell dies of SIGTERM at once. Its status would hide that the cleanup of its job was cut short.
                result["signal"] = signal.SIGKILL.value
            self._writer.put({"kind": "ended", "seq": self.seq, **result, "reason": reason, "late_ms": self._late_ms})

    def _has_escaped(self) -> bool:
        """Return whether a process may be left although the group of the script is empty, or was given up."""
        if self._tether is None:
            return False
        try:
            return bool(os.read(self._tether, 1)) or self._was_stuck
        except BlockingIOError:
            return True

    def _result(self) -> dict[str, int | None]:
        assert self._status is not None, "the run ended before its script"
        killed = os.WIFSIGNALED(self._status)
        return {
            "exit_code": None if killed else os.WEXITSTATUS(self._status),
            "signal": os.WTERMSIG(self._status) if killed else None,
            "duration_ms": int(self._exited_ms - self._started_ms),
        }

    # Output

    def _read_start(self) -> None:
        assert self._start_pipe is not None
        try:
            data = os.read(self._start_pipe, READ_BYTES)
        except BlockingIOError:
            return
        if data:
            self._failure += data
            return
        self._close(self._start_pipe)
        self._start_pipe = None
        if not self._failure:
            self._writer.put({"kind": "started", "seq": self.seq, "pid": self.pid})

    def _read_stream(self, descriptor: int) -> int:
        """Read once from a pipe; return the number of bytes."""
        name, lines = self._streams[descriptor]
        try:
            data = os.read(descriptor, READ_BYTES)
        except BlockingIOError:
            return 0
        limit = self._budget.left(boot_ms())
        if data:
            whole, dropped = lines.feed(data, limit)
        else:
            whole, dropped = (lines.last(), 0) if limit else ([], len(lines.last()))
            self._close(descriptor)
            del self._streams[descriptor]
        self._budget.spend(sum(_cost(line.text) for line in whole))
        for line in whole:
            self._pass_on(name, line.text, line.cut)
        self._dropped += dropped
        return len(data)

    def _pass_on(self, stream: str, text: str, cut: int) -> None:
        report = {"kind": "output", "seq": self.seq, "stream": stream, "line": text, "cut": cut}
        if not self._writer.offer(report):
            self._dropped += 1

    def _drain(self, descriptor: int) -> None:
        taken = 0
        while taken < DRAIN_BYTES_MAX and (count := self._read_stream(descriptor)):
            taken += count
        if descriptor in self._streams:
            # No process of the script is left, but another one holds the pipe open. The keeper does not wait for it.
            self._close(descriptor)
            del self._streams[descriptor]

    def _close(self, descriptor: int) -> None:
        self._poll.unregister(descriptor)
        self._paused.pop(descriptor, None)
        os.close(descriptor)

    # Signals

    def _terminate(self) -> None:
        """Send SIGTERM to the processes of the script or its group, and SIGCONT, so that stopped ones can handle it."""
        for number in (signal.SIGTERM, signal.SIGCONT):
            found = family.own_descendants()
            outside = [pid for pid in found if family.group_of(pid) != -self.pid]
            # While a descendant is in the group, the group belongs to the script. One signal to the group reaches all
            # members at once.
            if len(outside) < len(found):
                family.send(-self.pid, number)
            for pid in () if self._signals_group else outside:
                family.send(pid, number)


class Line(NamedTuple):
    """One line of output, without its line end."""

    text: str
    cut: int
    """Number of bytes cut off its end."""


class Lines:
    """Splits the bytes of one stream into lines."""

    def __init__(self) -> None:
        self._kept = bytearray()
        """The beginning of the current line, at most `LINE_BYTES_MAX`."""
        self._cut = 0
        """Number of bytes cut off the current line."""

    def feed(self, data: bytes, limit: int) -> tuple[list[Line], int]:
        """Add `data`; return up to `limit` complete lines, and the number of further ones, which are dropped."""
        *pieces, rest = data.split(b"\n", limit)
        lines = [self._complete(piece) for piece in pieces]
        # The rest may contain more lines than `limit` allows. They are only counted.
        dropped = rest.count(b"\n")
        if dropped:
            self._forget()
            rest = rest[rest.rindex(b"\n") + 1 :]
        self._keep(rest)
        return lines, dropped

    def last(self) -> list[Line]:
        """Return the last line if the stream ended without a line end."""
        return [self._complete(b"")] if self._kept else []

    def _complete(self, piece: bytes) -> Line:
        self._keep(piece)
        line = Line(self._kept.decode("utf-8", "replace"), self._cut)
        self._forget()
        return line

    def _keep(self, piece: bytes) -> None:
        limit = LINE_BYTES_MAX - len(self._kept)
        self._kept += piece[:limit]
        self._cut += max(0, len(piece) - limit)

    def _forget(self) -> None:
        self._kept.clear()
        self._cut = 0


def _cost(text: str) -> int:
    """Return a line's cost against the output rate limit. Unprintable characters count as the log escapes them."""
    length = len(text) if text.isprintable() else len(text.encode("unicode_escape"))
    return 1 + length // COUNTED_LENGTH


class Budget:
    """A token bucket for a script's output on both streams: `BURST_LINES_MAX` at once, then `LINES_PER_S_MAX`."""

    def __init__(self, now_ms: float) -> None:
        self._left = float(BURST_LINES_MAX)
        """Number of lines that may pass now; grows with time."""
        self._at_ms = now_ms
        """When `_left` was last updated."""

    def left(self, now_ms: float) -> int:
        """Return the number of lines that may pass now."""
        earned = (now_ms - self._at_ms) * LINES_PER_S_MAX / 1000
        self._left = min(float(BURST_LINES_MAX), self._left + earned)
        self._at_ms = now_ms
        return max(0, int(self._left))

    def spend(self, lines: int) -> None:
        """Subtract `lines` that have passed."""
        self._left -= lines
