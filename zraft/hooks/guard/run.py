"""One run of one hook, from its start until no process of it is left. Used by the keeper.

The hook leads its own session and process group. The keeper is a subreaper: all processes that the hook leaves
behind, in any group or session, stay descendants of the keeper. So the run has ended when the keeper has no children,
and the processes to kill are its descendants. If a hook has exited but descendants are left, the run continues. Its
timeout still applies, unless it is the leader hook and has exited with 0, since that hook may start a daemon. If the
leader hook has failed, its descendants are ended after `LINGER_MS`. A service is its main process, so its descendants
are ended whenever it exits. The exception is a daemon that puts itself into the background; see
`zraft.hooks.restart_policy`.

Where the keeper cannot be a subreaper, the process group stands for the descendants. A process that has left the group
cannot be ended. The keeper reports that one is left if it still holds the tether, a pipe that the hook has inherited.

`output` limits what the hook prints. After each read of a pipe, there is a pause. The holder of floating IPs
reports on a channel of its own, which has no such limit.
"""

import os
import select
import signal
from math import inf
from typing import Any

from zraft.hooks.guard.output import Line, Output
from zraft.hooks.guard.protocol import FINISH, HOLDER_REPORTS, KEEPER_WAIT_MS, Decoder, Message, Writer
from zraft.hooks.guard.spawn import NOT_NOW, read_start, spawn
from zraft.system import family
from zraft.system.clock import boot_ms
from zraft.system.process_tree import LEFT_AFTER_MS, LINGER_MS, Exit, ProcessTree, SignalTo, describe_exit

READ_BYTES = 1 << 16
DRAIN_BYTES_MAX = 1 << 20
"""How much output is read after the run has ended. Another process may hold the pipe and continue to write."""
TELL_DROPPED_MS = 1_000.0
"""How often the number of dropped lines is reported."""
PAUSE_MS = 10.0
"""Pause after each read of a pipe. A pipe holds 64 KiB, so a hook can still print 6 MB a second."""
HELD_LINES_MS = 50.0
"""How often lines that the rate limit has held back are tried again."""
PROGRAMS_EVERY_MS = 1_000.0
"""How often to look whether leftover processes run other programs. At first, a process has its parent's name."""


class Run:
    """A hook that runs, or that is being ended.

    `order` is a `run` order as in `protocol.KEEPER_ORDERS`. The run registers its pipes with `poll`, and removes them.
    Raises OSError if the process or its pipes cannot be created.

    The keeper calls `readable` for each ready pipe, and then `act` and `reap`. When `reap` finds no process left, it
    calls `finish`, which sends the last report.

    `reason` is None until something ends the run: an order, the timeout, the lease's deadline, or the hook's own exit.
    The first reason stays, except for `FINISH`, which stands for a planned stop, and which any other reason replaces.
    After a failure of the leader hook, its other processes *linger*: they get a moment to exit before the stop signal.
    """

    _release = ""
    """The name of the job's release, if the order has asked for it."""

    def __init__(self, order: dict[str, Any], writer: Writer, poll: select.poll) -> None:
        self.seq: int = order["seq"]
        self.reason: str | None = None
        """Why the hook is being ended; None while it may run."""
        self.deadline_ms: int | None = None
        """When the lease ends; None if it has no end. The guard ends the hook then, unless it is stopped."""
        self._late_ms = 0
        """How long after the deadline the keeper has ended the hook by itself."""
        self._grace_ms: int = order["grace_ms"]
        self._order = order
        self._is_leader_hook: bool = order["env"].get("ZRAFT_EVENT") == "leader"
        self._ends_at_exit: bool = order.get("ends_at_exit", False)
        self._lingers_until: float | None = None
        """When the processes that a failed hook has left get the stop signal; None unless they are waiting for it."""
        self._has_ended_leftovers = False
        """Whether the timeout has hit only processes that the hook had left, after an exit with 0 that stands."""
        self._writer = writer
        self._poll = poll

        # The hook's start.
        spawned = spawn(order)
        stop_signal = order.get("stop_signal", signal.SIGTERM)
        self._tree = ProcessTree(spawned.pid, stop_signal, SignalTo.of(order), order["argv"])
        self._timeout_at = None if order["timeout_ms"] is None else self._tree.started_ms + order["timeout_ms"]
        self._start_pipe: int | None = spawned.failure
        """The pipe for an exec error; open until it is known whether the hook could be started."""
        self._start_data = b""
        self._failure = b""
        """Why the hook could not be started."""

        # Its output.
        self._streams = {spawned.stdout: "stdout", spawned.stderr: "stderr"}
        """Open output pipes of the hook."""
        self._output = Output(self._tree.started_ms)
        self._report_dropped_at = 0.0
        """When the number of dropped lines may be reported next."""
        self._paused: dict[int, float] = {}
        """Output pipes that are not read now, and when they will be read again."""

        # The processes that it leaves.
        self._left_at: float | None = None
        """When to report the remaining processes of an exited hook."""
        self._programs: list[str] | None = None
        """The names of those processes, as they were last reported."""
        self._tether = spawned.tether  # A pipe that is open while any process is left; None for a subreaper.
        self._was_stuck = False  # Whether a process has survived SIGKILL for a while.
        self._has_killed_leftovers = False
        """Whether SIGKILL was needed after the hook itself had exited."""

        # Only if the hook is the address holder, zraft-floating-ip: the pipe on which it reports.
        self._channel = spawned.channel
        self._is_holder = spawned.channel is not None  # Whether the hook is zraft-floating-ip, the address holder.
        self._has_lost_address = False
        self._decoder = Decoder(HOLDER_REPORTS)
        self._holder_reports: list[Message] = []
        """Reports from the channel that wait for the output which was printed before them."""
        for descriptor in (spawned.failure, *self._streams, self._channel):
            if descriptor is not None:
                poll.register(descriptor, select.POLLIN)

    def due_ms(self) -> float | None:
        """Return when to call `act` next, if nothing else happens before."""
        tree_ms = self._tree.due_ms
        moments = [
            self._left_at,
            self._lingers_until,
            None if tree_ms == inf else tree_ms,
            None if self.reason else self._timeout_at,
            None if self._watched_deadline_ms is None else self._watched_deadline_ms + KEEPER_WAIT_MS,
            self._report_dropped_at if self._output.dropped else None,
            boot_ms() + HELD_LINES_MS if self._output.is_waiting else None,
            *self._paused.values(),
        ]
        return min((moment for moment in moments if moment is not None), default=None)

    @property
    def _watched_deadline_ms(self) -> int | None:
        """The deadline that the keeper must enforce. A planned stop can outlast the lease, so it is no exception."""
        is_watched = self.reason in (None, FINISH) or self._lingers_until is not None
        return self.deadline_ms if is_watched else None

    def readable(self, descriptor: int) -> None:
        """Read from a pipe: output, reports, or the result of the start."""
        if descriptor == self._start_pipe:
            self._read_start()
        elif descriptor == self._channel:
            self._read_channel()
        elif descriptor in self._streams:
            if self._streams[descriptor] == "stderr":  # An error comes after what was printed during the pause.
                for other in self._paused.keys() - {descriptor}:
                    self._read_stream(other)
            self._read_stream(descriptor)
            if descriptor in self._streams:
                self._paused[descriptor] = boot_ms() + PAUSE_MS
                self._poll.modify(descriptor, 0)

    def park(self) -> None:
        """Tell an address holder to give up its addresses. All processes stay until `end`."""
        if self._is_holder and self._tree.exit is None:
            family.send(self._tree.pid, signal.SIGWINCH)

    def end(self, reason: str, grace_ms: int) -> None:
        """End the hook: its stop signal now, SIGKILL after the grace period.

        If called again, the earliest SIGKILL applies, and the first reason other than `FINISH`.
        """
        self._tree.kill_at(boot_ms() + grace_ms)
        if self._is_holder and reason != FINISH and self._tree.exit is None:
            # This is no planned stop. SIGURG tells the address holder to give its command only the short grace period.
            family.send(self._tree.pid, signal.SIGURG)
        if self.reason is None or self._lingers_until is not None:
            self._tree.terminate()  # Only once, because a second signal makes many workers drop their task.
        self._lingers_until = None
        self._set_reason(reason)

    def kill(self, reason: str) -> None:
        """Kill the hook now."""
        self._tree.kill_at(boot_ms())
        self._lingers_until = None
        self._set_reason(reason)

    def _set_reason(self, reason: str) -> None:
        if self.reason in (None, FINISH):
            self.reason = reason

    def act(self, now_ms: float) -> None:
        """Enforce timeout and deadline, repeat SIGKILL, report leftover processes, and resume reading output."""
        if self.reason is None and self._timeout_at is not None and now_ms >= self._timeout_at:
            has_succeeded = self._tree.exit is not None and self._tree.exit.code == 0
            self._has_ended_leftovers = has_succeeded and self._order.get("exit_code_stands", False)
            self.end("exit" if self._has_ended_leftovers else "timeout", self._grace_ms)
        deadline_ms = self._watched_deadline_ms
        if deadline_ms is not None and now_ms >= deadline_ms + KEEPER_WAIT_MS:
            self._late_ms = int(now_ms - deadline_ms)
            self.end("deadline", max(0, self._grace_ms - self._late_ms))  # The next leader does not wait longer.
        if self._lingers_until is not None and now_ms >= self._lingers_until:
            self.end("exit", self._grace_ms)
        was_killed = self._tree.is_killed
        if stuck := self._tree.act(now_ms):
            self._was_stuck = True
            self._writer.put({"kind": "stuck", "seq": self.seq, "pids": stuck})
        if self._tree.is_killed and not was_killed:
            self._has_killed_leftovers = self._tree.exit is not None
            self._writer.put({"kind": "killing"})
        if self._holder_reports:
            self._catch_up()
        if self._left_at is not None and now_ms >= self._left_at:
            self._report_leftovers()
        self._pass_on(self._output.take(now_ms))
        if self._output.dropped and now_ms >= self._report_dropped_at:
            self._report_dropped_at = now_ms + TELL_DROPPED_MS
            if self._writer.offer({"kind": "dropped", "seq": self.seq, "lines": self._output.dropped}):
                self._output.dropped = 0
        for descriptor in [each for each, until in self._paused.items() if now_ms >= until]:
            del self._paused[descriptor]
            self._poll.modify(descriptor, select.POLLIN)

    def reap(self) -> bool:
        """Collect the processes that have exited; return whether any is left."""
        if (ended := self._tree.reap()) is not None:
            self._exited(ended)
        return not self._tree.is_gone

    def _exited(self, ended: Exit) -> None:
        """Handle the exit of the hook's main process: decide what becomes of the processes that it has left."""
        self._left_at = boot_ms() + LEFT_AFTER_MS
        if self._is_leader_hook and ended.code == 0:
            self._timeout_at = None
        allows_daemon = ended.allows_daemon(self._order.get("daemon_within_ms", inf))
        if self._ends_at_exit and not allows_daemon and self.reason is None:
            if ended.code == 0 and not self._tree.is_gone:  # The node must know of them, however fast they end.
                self._report_leftovers()
            self.end("exit", self._grace_ms)
        if self._order.get("ends_at_failure", False) and ended.code != 0 and self.reason is None:
            self.reason = "exit"  # So that neither the timeout nor an order changes the result.
            self._lingers_until = boot_ms() + LINGER_MS
            self._tree.kill_at(self._lingers_until + self._grace_ms)
        # Something else has killed the hook, or it has exited before its processes.
        was_unexpected = not self._tree.is_killed and (ended.code == -signal.SIGKILL or not self._tree.is_gone)
        if self._is_holder and self.reason == FINISH and was_unexpected:  # No process renews the addresses now.
            self.end("fault", self._grace_ms)

    def _report_leftovers(self) -> None:
        """Report that the hook itself has exited, after its last lines.

        If the order asks for the names of the remaining programs, the report is repeated whenever those change.
        """
        self._left_at = None
        names = {}
        if self._order.get("names_programs", False) and self.reason is None:
            self._left_at = boot_ms() + PROGRAMS_EVERY_MS
            programs = self._tree.programs()
            if programs == self._programs:
                return
            self._programs = programs
            names = {"programs": programs}
        elif self._programs is not None:  # They were reported, and are being ended now.
            return
        self._catch_up()
        self._writer.put({"kind": "exited", "seq": self.seq, **self._result(), "left": self._tree.pids(), **names})

    def finish(self) -> None:
        """Report the end of the run. No process of the hook is left."""
        if self._start_pipe is not None:
            self._read_start()
        for descriptor in tuple(self._streams):
            self._drain(descriptor)
        self._catch_up()
        if self._has_lost_address and self.reason == FINISH:
            self.reason = "fault"
        if self._has_escaped():
            text = "(a process has left the process group of the script; this system cannot end it)"
            self._pass_on([("guard", Line(text, 0))])
            self._writer.put({"kind": "escaped"})
        if self._failure:
            # The forked child has written "<exit code> <message>". NOT_NOW stands for a passing shortage.
            code, _, sentence = self._failure.decode().partition(" ")
            exit_code = None if int(code) == NOT_NOW else int(code)
            failed = {"kind": "failed", "seq": self.seq, "exit_code": exit_code, "reason": sentence}
            self._writer.put(failed | {"release": self._release} if self._release else failed)
        else:
            reason = self.reason or "exit"
            result = self._result()
            if reason != "exit" and result["signal"] == self._tree.stop_signal and self._has_killed_leftovers:
                # A shell dies of SIGTERM at once. Its status would hide that the cleanup of its job was cut short.
                result["signal"] = signal.SIGKILL.value
            if self._has_ended_leftovers:
                result["ended_leftovers"] = True
            may_leave_daemon = self._is_leader_hook and not self._ends_at_exit
            if may_leave_daemon and (last := self._tree.daemon_exit) is not None:
                self._pass_on([("guard", Line(f"(the hook's last process has ended: {describe_exit(last)})", 0))])
                result["daemon_exit"] = last
            self._writer.put({"kind": "ended", "seq": self.seq, **result, "reason": reason, "late_ms": self._late_ms})

    def _has_escaped(self) -> bool:
        """Return whether a process may be left although the group of the hook is empty, or was given up."""
        if self._tether is None:
            return False
        try:  # The read finds the end of the pipe only if no process holds its other end any more.
            return bool(os.read(self._tether, 1)) or self._was_stuck
        except BlockingIOError:
            return True

    def _result(self) -> dict[str, int | None]:
        """Return the fields of a report that say how the hook's main process has ended."""
        assert self._tree.exit is not None, "the run ended before its script"
        code = self._tree.exit.code
        return {
            "exit_code": None if code < 0 else code,
            "signal": -code if code < 0 else None,
            "duration_ms": int(self._tree.exit.lasted_ms),
        }

    # Output

    def _catch_up(self) -> None:
        """Pass on the last lines that have been printed, and then what the address holder has reported."""
        if self._start_pipe is not None:
            self._read_start()
        self._read_channel()
        for descriptor in tuple(self._streams):
            self._read_stream(descriptor)
        self._pass_on_last_lines()
        for report in self._holder_reports:
            self._writer.put(report)
        self._holder_reports.clear()

    def _read_channel(self) -> None:
        """Read the address holder's reports. Most wait for `_catch_up`, so that they follow the earlier output."""
        if self._channel is None:
            return
        try:
            data = os.read(self._channel, READ_BYTES)
        except BlockingIOError:
            return
        if not data:
            self._close(self._channel)
            self._channel = None
        messages, mistakes = self._decoder.feed(data)
        if mistakes:  # The address holder may be of a later version.
            self._pass_on([("guard", Line(f"(a report of zraft-floating-ip is ignored: {mistakes[0]})", 0))])
        for message in messages:
            line = Line(message.pop("line"), 0)
            report = self._line_report("stdout", line) | {"holder": message}
            if message["kind"] == "started":
                self._writer.put(report)
            elif message["kind"] == "lost":
                self._has_lost_address = True
                self._writer.put(self._line_report("stderr", line))
            else:
                self._holder_reports.append(report)

    def _read_start(self) -> None:
        """Read from the start pipe. Once it has closed without an error message, report that the hook has started."""
        assert self._start_pipe is not None
        try:
            while data := os.read(self._start_pipe, READ_BYTES):
                self._start_data += data
        except BlockingIOError:
            return
        self._close(self._start_pipe)
        self._start_pipe = None
        snapshot, self._release, self._failure = read_start(self._start_data)
        if not self._failure:
            started = {"kind": "started", "seq": self.seq, "pid": self._tree.pid}
            facts = {"links": snapshot, "release": self._release}
            self._writer.put(started | {name: each for name, each in facts.items() if each})

    def _read_stream(self, descriptor: int) -> int:
        """Read once from a pipe; return the number of bytes."""
        try:
            data = os.read(descriptor, READ_BYTES)
        except BlockingIOError:
            return 0
        self._feed(descriptor, data)
        return len(data)

    def _feed(self, descriptor: int, data: bytes) -> None:
        """Pass on what a pipe has given. Without data, the stream has ended."""
        self._read_channel()  # The node must hear of the channel before the first line of the command.
        now_ms = boot_ms()
        self._output.feed(self._streams[descriptor], data, now_ms)
        self._pass_on(self._output.take(now_ms))
        if not data:
            self._close(descriptor)
            del self._streams[descriptor]

    def _pass_on(self, lines: list[tuple[str, Line]]) -> None:
        for stream, line in lines:
            if not self._writer.offer(self._line_report(stream, line)):
                self._output.dropped += 1

    def _pass_on_last_lines(self) -> None:
        if self._output.dropped:
            self._writer.put({"kind": "dropped", "seq": self.seq, "lines": self._output.dropped})
            self._output.dropped = 0
        for stream, line in self._output.take_all():
            self._writer.put(self._line_report(stream, line))

    def _line_report(self, stream: str, line: Line) -> dict[str, object]:
        return {"kind": "output", "seq": self.seq, "stream": stream, "line": line.text, "cut": line.cut}

    def _drain(self, descriptor: int) -> None:
        """Read the rest of an output pipe, up to `DRAIN_BYTES_MAX`, and close it."""
        taken = 0
        while taken < DRAIN_BYTES_MAX and (count := self._read_stream(descriptor)):
            taken += count
        if descriptor in self._streams:
            # No process of the hook is left, but another one holds the pipe open. The keeper does not wait for it.
            self._feed(descriptor, b"")

    def _close(self, descriptor: int) -> None:
        self._poll.unregister(descriptor)
        self._paused.pop(descriptor, None)
        os.close(descriptor)
