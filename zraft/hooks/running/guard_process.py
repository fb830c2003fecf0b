"""The node's handle of its guard: starts it, sends orders, receives reports and stops it. Only `close` blocks."""

import os
import select
import subprocess
import sys
import time
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Protocol

from zraft.hooks.guard.protocol import REPORTS, Decoder, Writer, encode
from zraft.hooks.guard.script_lease import CLEANUP_EVENTS
from zraft.hooks.running.guard_reports import (
    Ended,
    Failed,
    GuardReport,
    Pong,
    Ready,
    Renewed,
    Started,
    Stuck,
    Waiting,
    decode,
)
from zraft.system import call_record, family, resources
from zraft.system.clock import boot_ms
from zraft.system.links import SNAPSHOT

GUARD = Path(__file__).parents[1] / "guard" / "guard.py"
READ_BYTES = 1 << 14
"""How much to read from the guard at once: some hundred lines. The node's event loop has other work between reads."""
KEPT_REPORTS_MAX = 2_000
"""More than a burst of output. Beyond this, the pipe fills up, and the guard drops lines."""
BACKLOG_BYTES_MAX = 1 << 20
"""If this many bytes of orders are unread, the guard has hung and is killed."""
EXIT_MARGIN_S = 1.0
"""How much longer than the grace period a guard may take to exit."""
HANGING_S = 10.0
"""How long a stopping guard may leave a ping unanswered before it counts as hung, and is killed."""
NEW_GUARD_S = 10.0
"""For how long an exiting node tries to start a new guard, to run the cleanup that a dead guard has left."""
NEW_GUARD_AGAIN_S = 0.25
"""The pause between two such attempts."""


class HurrySignal(Protocol):
    """A request to stop at once, which may arrive while `GuardProcess.close` waits."""

    def fileno(self) -> int:
        """Return a descriptor that becomes readable when `wanted` may have changed."""

    def wanted(self) -> bool:
        """Return whether to stop waiting. Also reads what made the descriptor readable."""


class GuardProcess:
    """The guard, the child process that runs the hooks; implements `zraft.replica.environment.Guard`.

    `grace_ms` is the longest time between SIGTERM and SIGKILL of any hook; `close` waits accordingly. The file `lock`
    keeps the hooks of two guards from running at once; its directory must exist. `calls` is the descriptor of a
    `zraft.system.call_record`, for `watch`.

    The node sends pings and renewals of the script lease, each with a number, and the guard answers them. `silent_ms`
    and `misses` tell from the missing answers whether the guard hangs. A guard that hangs, exits or sends an invalid
    report is killed, and `closed` then says why. If the job's cleanup is still pending, a new guard is started just for
    that.
    """

    def __init__(self, grace_ms: int, lock: Path, calls: int | None = None) -> None:
        self.grace_ms = grace_ms
        self._owed = _OwedCleanup(lock)
        """The run of the follower hook that must still undo the newest run of the job."""
        self._process = _start(lock, calls=calls)
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._orders = self._process.stdin
        self._reports = self._process.stdout
        os.set_blocking(self._orders.fileno(), False)
        os.set_blocking(self._reports.fileno(), False)
        self._writer = Writer(self._orders.fileno(), BACKLOG_BYTES_MAX)
        self._kept: deque[GuardReport] = deque()
        """Reports that were read, and are not returned yet."""
        self._decoder = Decoder(REPORTS)

        # What the guard has yet to answer.
        self._pings = 0
        """Number of the last ping."""
        self._pinged_ms: float | None = None
        """When the last ping was sent; None once it is answered."""
        self._renewals = 0
        """Sequence number of the last renewal of the script lease."""
        self._unanswered: deque[tuple[int, float]] = deque()
        """Renewals without an answer: their numbers, and when they were sent."""
        self._stuck: list[int] = []
        """Processes that SIGKILL has not ended."""
        self._stopping = False
        """`close` was called, so the guard is expected to exit."""

        # What the node may read.
        self.pid = self._process.pid
        self.ready = False
        """The guard has reported that it works."""
        self.obeys = False
        """Whether the guard has carried out an order. Until then it is starting, and runs no hook to be ended."""
        self.locked = False
        """The memory of the guard is locked, so that it never waits for a disk."""
        self.nice = 0
        """Nice value of the guard."""
        self.late_ms = 0
        """How late the guard woke up at worst, according to its last answer."""
        self.closed: str | None = None
        """Why the guard can no longer be used; None while it can. A node without a guard must not lead."""
        self.died_ms: int | None = None
        """When the guard was found dead, in milliseconds since 1970. Its keepers kill their hooks then."""

    def fileno(self) -> int:
        """Return the descriptor to poll for reading; when it is readable, call `receive`."""
        return self._reports.fileno()

    def tell(self, order: Mapping[str, object]) -> None:
        """Send an order of `zraft.hooks.guard.protocol` without blocking. Does nothing once the guard is `closed`."""
        if self.closed is not None:
            return
        self._owed.ordered(order)
        if not self._writer.offer(order):
            self._kill("the guard does not read its orders")
        elif self._writer.broken:
            self._kill("the guard ended by itself")

    def give_up(self, why: str) -> None:
        """Kill a guard that does not work correctly. Its keeper then kills the hook."""
        self._kill(why)

    def leave_alone(self) -> None:
        """Detach from the guard by closing its pipes. It ends the hooks and cleans up, as if the node had died."""
        if self.closed is None:
            self.closed = "the guard finishes without its node"
            self._orders.close()
            self._reports.close()

    def flush(self) -> None:
        """Write orders that did not fit into the pipe before. Must be called in each turn of the event loop."""
        if self.closed is None:
            self._writer.flush()

    def receive(self, count_max: int | None = None) -> list[GuardReport]:
        """Read a limited amount from the guard; handle its acknowledgements here, and return the other reports.

        Reports beyond `count_max` are kept for the next call. The acknowledgements behind them count at once.
        """
        if self.closed is None and len(self._kept) < KEPT_REPORTS_MAX:
            self._read()
        # A closed guard is not asked again, so all its reports are returned at once.
        count = len(self._kept) if count_max is None or self.closed is not None else min(count_max, len(self._kept))
        return [self._kept.popleft() for _ in range(count)]

    @property
    def has_reports(self) -> bool:
        """Whether `receive` has kept reports, so that it must be called although the pipe may be empty."""
        return bool(self._kept)

    def _read(self) -> None:
        try:
            data = os.read(self.fileno(), READ_BYTES)
        except BlockingIOError:
            return
        if not data:
            self._kill("the guard was stopped" if self._stopping else "the guard ended by itself")
            return
        reports, errors = self._decoder.feed(data)
        if errors:
            self._kill(f"the guard sent an invalid report: {errors[0]}")
        self._kept.extend(filter(self._is_for_node, map(decode, reports)))

    def ping(self, now_ms: float) -> None:
        """Send a ping, unless one is unanswered."""
        self.flush()
        if self._pinged_ms is None and self.closed is None:
            self._pings += 1
            self._pinged_ms = now_ms
            self.tell({"kind": "ping", "n": self._pings})

    def renew(self, seq: int, deadline_ms: int | None, order: Iterable[str], now_ms: float) -> None:
        """Extend the script lease of the `leader` run `seq` to `deadline_ms`, by `boot_ms`; None means no deadline.

        `order` lists the nodes that should campaign if this node dies, the preferred one first. `now_ms` is by the same
        clock as for `misses` and `silent_ms`.
        """
        if self.closed is None:
            self._renewals += 1
            self._unanswered.append((self._renewals, now_ms))
            fields = {"seq": seq, "n": self._renewals, "deadline_ms": deadline_ms, "order": list(order)}
            self.tell({"kind": "renew", **fields})

    def watch(self, limit_ms: int) -> None:
        """Have the guard kill this process if that stops sending pings for `limit_ms`; 0 ends the watch."""
        self.tell({"kind": "watch", "limit_ms": limit_ms})

    def secret(self, keys: list[str]) -> None:
        """Give the guard the secret keys of the nodes. Call this before `peers`."""
        self.tell({"kind": "secret", "keys": keys})

    def peers(self, node: str, boot_id: int, cluster_id: int, endpoints: Mapping[str, str]) -> None:
        """Tell the guard its node's identity, and the peers to notify when a script lease ends.

        Call this before the first run, and after a change.
        """
        self._owed.boot_id = boot_id
        numbers = {"boot_id": f"{boot_id:x}", "cluster_id": f"{cluster_id:x}"}
        self.tell({"kind": "peers", "node": node, **numbers, "endpoints": dict(endpoints), "path": list(sys.path)})

    def silent_ms(self, now_ms: float) -> float:
        """Return how long the oldest ping or renewal has been unanswered; 0 if all are answered."""
        sent = [sent_ms for _, sent_ms in self._unanswered]
        return now_ms - min((*sent, now_ms if self._pinged_ms is None else self._pinged_ms))

    def misses(self, now_ms: float) -> int:
        """Return the number of unanswered renewals sent before `now_ms`.

        A renewal sent at this moment does not count.
        """
        return sum(sent_ms < now_ms for _, sent_ms in self._unanswered) if self._unanswered else 0

    def close(self, timeout_s: float, deliver: Callable[[GuardReport], None], hurry: HurrySignal | None = None) -> None:
        """Stop the guard: a cleanup hook may finish within `timeout_s`, then everything that still runs is ended.

        Returns when the guard has exited, and calls `deliver` with each report that arrives meanwhile. Further calls
        have no effect.

        If `hurry` asks for it, this returns at once; the guard ends the hooks and exits without its node. The same
        happens when the guard cannot kill a process that has changed its user, or cannot start a cleanup yet.
        """
        if self._reports.closed:
            return
        self.tell({"kind": "stop"})
        self._stopping = True
        while self._kept:
            deliver(self._kept.popleft())
        self._receive_until_closed(timeout_s, deliver, hurry)
        if self._owed.is_put_off and not (hurry is not None and hurry.wanted()):
            self.leave_alone()
        if self.closed is None:
            # The second `stop` ends all hooks: SIGTERM, grace period, SIGKILL, exit. That needs no node.
            self.tell({"kind": "stop"})
            self._orders.close()
            self._receive_until_closed(self.grace_ms / 1_000 + EXIT_MARGIN_S, deliver, hurry)
        if self.closed is None and hurry is not None and hurry.wanted():
            self.closed = "the guard finishes without its node"
        self._kill("the guard did not stop, and was killed", cleans=False)
        self._orders.close()
        self._reports.close()
        self._owed.try_again()

    def _receive_until_closed(
        self, timeout_s: float, deliver: Callable[[GuardReport], None], hurry: HurrySignal | None
    ) -> None:
        """Deliver reports until the guard has exited, the time is over, or `hurry` asks. Kill a guard that hangs."""
        until = time.monotonic() + timeout_s
        silent_s = 0.0
        """How long the current ping has been unanswered, without the time in which this process was stopped."""
        poll = select.poll()
        poll.register(self.fileno(), select.POLLIN)
        if hurry is not None:
            poll.register(hurry.fileno(), select.POLLIN)
        while self.closed is None and (left := until - time.monotonic()) > 0:
            if hurry is not None and hurry.wanted():
                return
            if not self._orders.closed:
                self.flush()
            wait_s = min(left, 0.1 if self._writer.backlog_bytes else 1.0)
            is_silent = not poll.poll(wait_s * 1_000)
            silent_s = silent_s + wait_s if is_silent and self._pinged_ms is not None else 0.0
            if silent_s >= HANGING_S:
                self._kill(f"the guard has not answered for {HANGING_S:.0f} s, and was killed")
            elif is_silent and not self._orders.closed:
                self.ping(boot_ms())
            for report in self.receive():
                deliver(report)
            if not all(map(family.may_signal, self._stuck)):
                self.leave_alone()  # The guard keeps trying to kill them, possibly for ever.

    def _begin_to_obey(self) -> None:
        """Mark the guard as started. Renewals sent during its start are answered next, so they count as just sent."""
        self.obeys = True
        newest = max((sent_ms for _, sent_ms in self._unanswered), default=0.0)
        self._unanswered = deque((number, newest) for number, _ in self._unanswered)

    def _is_for_node(self, report: GuardReport) -> bool:
        """Update this handle from a report; return whether the node needs it too, which it does not for an answer."""
        self._owed.reported(report)
        match report:
            case Pong(n=number) if number == self._pings:
                self._pinged_ms = None
            case Renewed():
                self.late_ms = report.late_ms
                # The answer also stands for all renewals with lower numbers.
                while self._unanswered and self._unanswered[0][0] <= report.n:
                    self._unanswered.popleft()
            case Stuck():
                self._stuck = report.pids
            case Ended():
                self._stuck = []
            case Ready():
                self.ready = True
                self.locked = report.locked
                self.nice = report.nice
        if not (self.obeys or isinstance(report, Ready)):
            self._begin_to_obey()
        return not isinstance(report, (Pong, Renewed, Ready))

    def _kill(self, why: str, *, cleans: bool = True) -> None:
        """Kill the guard, whose keeper then kills the hook. With `cleans`, a new guard runs the cleanup hook."""
        if self.closed is not None:
            return
        self.closed = why
        self._process.kill()
        # A guard that has exited with 0 has completed its work, so it does not count as dead.
        self.died_ms = time.time_ns() // 1_000_000 if self._process.wait() else None
        if self.died_ms is not None and cleans:
            try:
                self._owed.pass_on()
            except OSError as error:
                self.closed += f", and no other one can be started now to run the follower hook ({error.strerror})"


class _OwedCleanup:
    """Tracks the cleanup hook due after the newest leader hook, so that it runs even if the guard dies."""

    def __init__(self, lock: Path) -> None:
        self.boot_id = 0
        self._lock = lock
        self._order: dict[str, Any] | None = None
        """The order of the pending cleanup; None if there is none."""
        self._settling: set[int] = set()
        """The numbers of the cleanup runs; once any of them ends, no cleanup is owed."""
        self.is_put_off = False
        """Whether the guard could not start the cleanup hook, and keeps retrying."""
        self._lacks_guard = False
        """Whether starting a replacement guard for the cleanup has failed."""

    def ordered(self, order: Mapping[str, Any]) -> None:
        """Note an order to the guard. That of a leader hook carries its cleanup, as ``afterwards``."""
        if order.get("afterwards") is not None:
            self._order = order["afterwards"]
            self._settling = {order["afterwards"]["seq"]}
        elif self._order is not None and order.get("event") in CLEANUP_EVENTS:
            self._settling.add(order["seq"])
        elif order["kind"] == "forget":
            self._order = None

    def reported(self, report: GuardReport) -> None:
        """Note a report of the guard: the end of the cleanup, or the snapshot of links that it must follow."""
        match report:
            case Ended() if report.seq in self._settling:
                self._order = None
            case Started() if report.links and self._order is not None:
                self._order = self._order | {"env": self._order["env"] | {SNAPSHOT: report.links}}
        if isinstance(report, (Waiting, Started, Ended, Failed)):
            self.is_put_off = isinstance(report, Waiting) and self._order is not None

    def pass_on(self) -> None:
        """Start a new guard to run the cleanup hook, if that is still owed. This guard outlives the node."""
        if self._order is None:
            return
        self._lacks_guard = True  # It stays set if a step below raises, so that `try_again` repeats them.
        order = encode(self._order | {"env": self._order["env"] | {"ZRAFT_REASON": "node_died"}})
        guard = _start(self._lock, f"{self.boot_id:016x}", stdout=subprocess.DEVNULL)
        assert guard.stdin is not None
        with guard.stdin:
            while order:
                order = order[guard.stdin.write(order) :]
        self._lacks_guard = False

    def try_again(self) -> None:
        """Retry a failed start of the replacement guard, until it works or `NEW_GUARD_S` have passed."""
        until = time.monotonic() + NEW_GUARD_S
        while self._lacks_guard and self._order is not None and time.monotonic() < until:
            time.sleep(NEW_GUARD_AGAIN_S)  # Nothing tells when a shortage is over.
            with suppress(OSError):  # The first error is reported.
                self.pass_on()


def _start(lock: Path, *more: str, stdout: int = subprocess.PIPE, calls: int | None = None) -> subprocess.Popen[bytes]:
    """Start a guard with the lock file and `more` arguments."""
    # The guard gets its own session, so that Ctrl-C in a terminal reaches only the node, which decides what happens.
    # -S -E -s: without site-packages and PYTHON* variables the guard starts at once, and no .pth file runs in it.
    process = subprocess.Popen(  # noqa: S603 - a fixed program, run by this interpreter
        [sys.executable, "-S", "-E", "-s", str(GUARD), str(lock.absolute()), *more],
        stdin=subprocess.PIPE,
        stdout=stdout,
        bufsize=0,
        close_fds=True,
        pass_fds=() if calls is None else (calls,),
        env=None if calls is None else {**os.environ, call_record.VARIABLE: str(calls)},
        start_new_session=True,
    )
    resources.restore_file_limit(process.pid)  # Its hooks inherit the limit.
    return process
