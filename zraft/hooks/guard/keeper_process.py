"""The guard's handles of a keeper: `KeeperProcess` before its run, `ActiveRun` while it has one.

A *keeper* is the process between the guard and one hook. It starts the hook, reports on it, and ends all its processes.
The guard passes those reports on to the node, and kills the processes itself if the keeper is late or dead.

`FINISH` is the reason of a planned stop, in which the job may finish its work. It has nothing to do with
`ActiveRun.finish`, which closes any run.
"""

import os
import select
import signal
from collections import deque
from collections.abc import Container
from typing import Any

from zraft.hooks.guard.output import LAST_LINES, STREAMS
from zraft.hooks.guard.protocol import FINISH, KEEPER_REPORTS, KEEPER_WAIT_MS, SCRIPT_OPTIONS, Decoder, RunOrder, Writer
from zraft.hooks.guard.reports import CHECK, Reporter
from zraft.hooks.guard.run_queue import RunEnd
from zraft.hooks.guard.spawn import spawn_keeper
from zraft.system import family
from zraft.system.clock import boot_ms
from zraft.system.process_tree import KillRounds

READ_BYTES = 1 << 16
ORDER_BACKLOG_BYTES_MAX = 1 << 22
KEEPER_MARGIN_MS = 200.0
"""How late a keeper may report SIGKILL. After that, the guard kills the processes itself."""
_FIELDS = ("seq", "argv", "env", "cwd", "user", "timeout_ms", "grace_ms", *SCRIPT_OPTIONS)
"""Fields of a `run` order that the keeper gets. The secrets stay with the guard."""


class KeeperProcess:
    """A keeper, the child process that will supervise one hook, started in advance.

    `lock` is the descriptor of the locked file that the keeper shares. Raises OSError if the process cannot be started.
    """

    def __init__(self, lock: int) -> None:
        self.pid, self.orders, self.reports = spawn_keeper(lock)

    def stop_keeper(self) -> None:
        """Kill the keeper and wait for its exit. This is quick, since the keeper has no run."""
        family.send(self.pid, signal.SIGKILL)
        family.wait_for_child(self.pid)
        self.close_pipes()

    def close_pipes(self) -> None:
        """Close the pipes to the keeper."""
        os.close(self.orders)
        os.close(self.reports)


class ActiveRun:
    """The guard's view of a hook that runs under a keeper, until no process of the hook is left.

    `order` is the node's `run` order, and `nice` the hook's nice value.

    A run goes through these steps:

    1. The keeper reports ``started``, and then the hook's output.
    2. The guard may call `end`, which sets `_end_reason`. Any later reason replaces that of a planned stop, so
       `_was_finishing` remembers that there was one.
    3. If the hook exits and leaves processes, the keeper reports ``exited``, which sets `_exit_status`. An exit that
       the guard has not caused also sets `has_exited`.
    4. Once no process is left, the keeper sends `_final_report`, and exits. If it dies before that, the guard kills the
       remaining processes itself.
    5. The run is then `over`. `outcome` tells the queue how it has ended, and `finish` tells the node. Without a final
       report, `finish` makes one from `_exit_status` and `_end_reason`.
    """

    _parked_for: str | None = None
    """Why the run was parked. It is reported as ended for that reason, also if its cleanup ends the daemon."""
    _has_command_succeeded = False
    """Whether the command behind floating IPs has exited with 0. The hook, their holder, runs on."""

    def __init__(
        self, order: RunOrder, keeper: KeeperProcess, nice: int, reporter: Reporter, poll: select.poll
    ) -> None:
        self.seq = order["seq"]
        self.event = order["event"]
        self.started = False
        """The hook has been started."""
        self.links = ""
        """Where symbolic links such as ``current`` pointed at the hook's start. Its cleanup must follow them."""
        self.has_escaped = False
        """Whether the hook may have left a process that cannot be killed. Then nothing proves its lease's end."""
        self.has_exited = False
        """The hook has exited by itself, even if processes of it were left."""
        self.was_killed = False
        """Whether SIGKILL was sent, because a process has outlasted its grace period."""
        self.is_stuck = False
        """Whether a process has survived SIGKILL for a while."""
        self.keeper = keeper
        self._reporter = reporter
        self._poll = poll
        self._decoder = Decoder(KEEPER_REPORTS)
        self._writer = Writer(keeper.orders, ORDER_BACKLOG_BYTES_MAX)

        # The hook, and how it ends.
        self._began_ms = boot_ms()
        self._pid: int | None = None
        """Process id of the hook."""
        self._exit_status: dict[str, Any] = {"exit_code": None, "signal": None, "duration_ms": 0}
        """Exit code or signal of the hook itself, as far as known."""
        self._final_report: dict[str, Any] | None = None
        """The last report of the keeper: no process of the hook is left."""
        self._end_reason: str | None = None
        """Why the hook is being ended."""
        self._late_ms = 0
        """How long after the deadline of its lease the guard has ended the hook."""
        self._was_finishing = False
        """Whether the hook has got its stop signal for a planned stop."""
        self._keeper_deadline_ms: int | None = None
        """The lease deadline that was last sent to the keeper."""

        # Output on its way to the node.
        self._unsent_lines: deque[dict[str, Any]] = deque()
        """The newest lines for which the pipe to the node had no room."""
        self._dropped = 0
        """Number of dropped lines that are not reported yet."""

        # The keeper and its pipes.
        self._listening = True
        """The keeper has not closed its pipe for reports."""
        self._awaits_space = False
        """An order waits for space in the pipe to the keeper."""
        self.is_keeper_gone = False
        self._kill_due_at: float | None = None
        """When the keeper must have reported SIGKILL."""
        self._rounds = KillRounds()
        """The rounds of SIGKILL that the guard sends itself if the keeper is late or dead."""
        poll.register(keeper.reports, select.POLLIN)
        self._writer.put(
            {"kind": "run", **{name: value for name, value in order.items() if name in _FIELDS}, "nice": nice}
        )

    @property
    def has_launched(self) -> bool:
        """Whether the hook has exited with 0 by itself, and its other processes are not being ended."""
        has_succeeded = self.has_exited and self._exit_status["exit_code"] == 0
        return (has_succeeded or self._has_command_succeeded) and self._end_reason is None

    def due_ms(self) -> float | None:
        """Return when to call `act` next, if nothing else happens before."""
        return self._kill_due_at if self._rounds.due_ms is None else self._rounds.due_ms

    def prepare_poll(self) -> None:
        """Register the pipe to the keeper for writing while an order waits for space in it."""
        if self.is_keeper_gone:
            return
        waits = self._writer.backlog_bytes > 0
        if waits and not self._awaits_space:
            self._poll.register(self.keeper.orders, select.POLLOUT)
        elif self._awaits_space and not waits:
            self._poll.unregister(self.keeper.orders)
        self._awaits_space = waits

    def ready(self, descriptor: int) -> None:
        """Read reports or write orders, depending on the descriptor."""
        if self.is_keeper_gone:
            return  # Its descriptors are closed, and another run may have their numbers.
        if descriptor == self.keeper.reports:
            self._read()
        elif descriptor == self.keeper.orders:
            self._writer.flush()

    def set_deadline(self, deadline_ms: int | None) -> None:
        """Tell the keeper when the lease ends, so that it can end the hook if the guard is frozen then.

        The keeper waits for `KEEPER_WAIT_MS` beyond the deadline that it knows. So an extension by at most that time
        needs no order, which saves one for most heartbeats. An earlier deadline, or None for no deadline, is always
        sent.
        """
        known_ms = self._keeper_deadline_ms
        if self.is_keeper_gone or deadline_ms == known_ms:
            return
        needs_order = (
            deadline_ms is None or known_ms is None or not known_ms <= deadline_ms <= known_ms + KEEPER_WAIT_MS
        )
        if needs_order:
            self._keeper_deadline_ms = deadline_ms
            self._writer.put({"kind": "until", "deadline_ms": deadline_ms})

    def park(self, reason: str, late_ms: int, until_ms: int) -> None:
        """Leave the processes alone until `end_parked`. The keeper ends them at `until_ms` if the guard is frozen."""
        self._parked_for = reason
        self._late_ms = late_ms
        self.set_deadline(until_ms)
        if not self.is_keeper_gone:
            self._writer.put({"kind": "park"})

    def end_parked(self, grace_ms: int) -> None:
        """End a parked run, for the reason for which it was parked."""
        assert self._parked_for is not None, "the run is not parked"
        self.end(self._parked_for, grace_ms, self._late_ms)

    def end(self, reason: str, grace_ms: int, late_ms: int) -> None:
        """End the hook: SIGTERM, the grace period, SIGKILL. `late_ms` says how long ago its deadline has passed.

        After several calls, the earliest SIGKILL applies, and the first reason other than `FINISH`.
        """
        if self._end_reason in (None, FINISH):
            self._end_reason = reason
            self._late_ms = late_ms
            self._was_finishing |= reason == FINISH
        if self.is_keeper_gone:
            return
        self._writer.put({"kind": "end", "reason": reason, "grace_ms": grace_ms})
        kill_due_at = boot_ms() + grace_ms + KEEPER_MARGIN_MS
        self._kill_due_at = kill_due_at if self._kill_due_at is None else min(self._kill_due_at, kill_due_at)

    def act(self, now_ms: float, spared: Container[int]) -> None:
        """Kill a keeper that does not kill in time, and everything that it leaves, except the processes `spared`."""
        if self._kill_due_at is not None and now_ms >= self._kill_due_at:
            self._kill_due_at = None
            self.was_killed = True
            self._rounds.begin(now_ms)
        if stuck := self._rounds.act(now_ms, spared):
            self.is_stuck = True
            self._reporter.put({"kind": "stuck", "seq": self.seq, "pids": stuck})

    def child_ended(self, pid: int, status: int) -> None:
        """Handle the exit of a child of the guard: the keeper, or a hook whose keeper has died."""
        if pid == self.keeper.pid:
            self._lose_keeper()
        elif pid == self._pid:
            killed = os.WIFSIGNALED(status)
            self._exit_status = {
                "exit_code": None if killed else os.WEXITSTATUS(status),
                "signal": os.WTERMSIG(status) if killed else None,
                "duration_ms": int(boot_ms() - self._began_ms),
            }

    def over(self, spared: Container[int]) -> bool:
        """Return whether no process of the run is left.

        Without a report of the keeper, the guard must have no descendants except `spared`.
        """
        if not self.is_keeper_gone:
            return False
        return self._final_report is not None or all(pid in spared for pid in family.own_descendants())

    def outcome(self) -> RunEnd:
        """Return how the run has ended, once it is `over`."""
        final = self._final_report
        if final is None:  # Only the keeper could have told whether a process has escaped.
            is_unknown = family.knows_only_groups()
            return RunEnd(was_interrupted=self.was_interrupted, has_escaped=is_unknown)
        has_failed = final["kind"] == "failed"
        return RunEnd(
            exit_code=final["exit_code"],
            is_done=final.get("reason") == "exit" and not self.was_interrupted,
            has_failed=has_failed,
            # A failure without an exit code is a passing shortage, as of memory, so another try may succeed.
            lacked=final["reason"] if has_failed and final["exit_code"] is None and self._end_reason is None else None,
            was_interrupted=self.was_interrupted,
            has_escaped=self.has_escaped,
        )

    @property
    def was_interrupted(self) -> bool:
        """Whether the keeper died before its hook, or a foreign SIGKILL, as of the OOM killer, hit the hook."""
        if self._end_reason is not None:
            return False
        final = self._final_report or {"reason": "keeper_died"}
        return final["reason"] == "keeper_died" or (final["reason"], final.get("signal")) == ("exit", signal.SIGKILL)

    def finish(self) -> None:
        """Send the node the remaining output, and the report that the run has ended."""
        if self._dropped:
            self._reporter.put({"kind": "dropped", "seq": self.seq, "lines": self._dropped})
        for line in self._unsent_lines:
            self._reporter.put(line)
        if self._final_report is None:
            reason = "keeper_died" if self._end_reason in (None, FINISH) else self._end_reason
            self._final_report = {"kind": "ended", "seq": self.seq, **self._exit_status, "reason": reason, "late_ms": 0}
        if self._parked_for is not None:
            self._final_report["reason"] = self._parked_for
        if self.was_killed and self._final_report["kind"] == "ended" and self.event != CHECK:
            self._final_report["needed_sigkill"] = True
        if self._final_report["kind"] == "ended" and self._final_report["reason"] == "deadline":
            # The delay of whichever process ended the hook.
            self._final_report["late_ms"] = self._final_report["late_ms"] or self._late_ms
        if (
            self._was_finishing
            and self._final_report["kind"] == "ended"
            and self._final_report["reason"] not in (FINISH, "exit")
        ):
            self._final_report["cut_short"] = True  # Another reason has replaced the planned stop.
        self._reporter.put(self._final_report)

    def _read(self) -> bool:
        """Read and handle some reports of the keeper; return whether there may be more."""
        try:
            data = os.read(self.keeper.reports, READ_BYTES)
        except BlockingIOError:
            return False
        if not data:
            self._close_reports()
            return False
        reports, mistakes = self._decoder.feed(data)
        assert not mistakes, f"invalid report of a keeper: {mistakes[0]}"
        for report in reports:
            self._handle_report(report)
        return True

    def _handle_report(self, report: dict[str, Any]) -> None:
        """Record what a report of the keeper says. Pass it on, unless it is only for the guard or must wait."""
        kind = report["kind"]
        # The hook has exited by itself if "exited" comes before any order to end it, or if the final reason is "exit".
        self.has_exited |= self._end_reason is None if kind == "exited" else report.get("reason") == "exit"
        self.is_stuck |= kind == "stuck"
        if kind == "killing":
            self._kill_due_at = None
            self.was_killed = True
        elif kind == "escaped":
            self.has_escaped = True
        elif kind in ("ended", "failed"):
            self._final_report = report
        # A line with "holder" carries a report of zraft-floating-ip. It must not be dropped, so it takes the last
        # branch.
        elif kind == "output" and "holder" not in report:
            self._pass_on(report)
        elif kind == "dropped":
            self._dropped += report["lines"]
        else:
            if kind == "started":
                self.started, self._pid = True, report["pid"]
                self.links = report.get("links", "")
                # The negative pid is the hook's process group, which the guard must kill if the keeper dies.
                family.follow(-report["pid"])
            elif kind == "exited":
                self._exit_status = {name: report[name] for name in self._exit_status}
            elif report.get("holder") == {"kind": "exited", "exit_code": 0}:
                self._has_command_succeeded = True
            self._reporter.put(report)

    def _pass_on(self, line: dict[str, Any]) -> None:
        """Pass on a line. If the node is too far behind, keep the newest ones: they may be the last of the run."""
        if self._dropped and self._reporter.offer({"kind": "dropped", "seq": self.seq, "lines": self._dropped}):
            self._dropped = 0
        self._unsent_lines.append(line)
        while self._unsent_lines and self._reporter.offer(self._unsent_lines[0]):
            self._unsent_lines.popleft()
        if len(self._unsent_lines) > LAST_LINES * len(STREAMS):
            self._unsent_lines.popleft()
            self._dropped += 1

    def _lose_keeper(self) -> None:
        """Read the last reports of a keeper that has exited.

        Kill what it has left, unless it reported that nothing is left.
        """
        self.is_keeper_gone = True
        self._kill_due_at = None
        while self._listening and self._read():
            continue
        self._close_reports()
        if self._awaits_space:
            self._poll.unregister(self.keeper.orders)
            self._awaits_space = False
        self.keeper.close_pipes()
        if self._final_report is None:
            self._rounds.begin(boot_ms())

    def _close_reports(self) -> None:
        if self._listening:
            self._poll.unregister(self.keeper.reports)
            self._listening = False
