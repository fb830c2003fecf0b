"""The event loop of the program `guard`. It is apart, because Python compiles a program's own file at each start."""

import errno
import os
import select
import signal
import sys
import time
from contextlib import suppress
from typing import Any, cast

from zraft.hooks.guard import children
from zraft.hooks.guard.executor import Executor
from zraft.hooks.guard.lock import HookLock
from zraft.hooks.guard.protocol import ORDERS, Decoder, LeaseClaim, RunOrder, Writer
from zraft.hooks.guard.reports import Reporter
from zraft.hooks.guard.run_queue import RunQueue
from zraft.hooks.guard.watchdog import LOOK_EVERY_MS, Watchdog
from zraft.system import call_record, family, procfs, resources
from zraft.system.clock import boot_ms
from zraft.system.parent import signal_at_parent_exit
from zraft.system.process_tree import kill_all_descendants
from zraft.system.timer import BootTimer
lazy from zraft.hooks.guard.notices import Notices

READ_BYTES = 1 << 16
REPORT_BACKLOG_BYTES_MAX = 1 << 18
"""Above this backlog, lines of output are dropped. Other reports are few, and are never dropped."""
NODE_END_MS = 100.0
"""How long the node process may take to exit after its pipe has closed. It closes its files first."""
NODE_LOOK_MS = 5.0
"""How often to poll whether the node has exited, on a system without a parent-death signal."""
NICE = -10
POLL_AGAIN_S = 0.01
RESTARTS_MAX = 40
"""How often a guard without a node starts again after an error."""
RESTART_PAUSE_S = 0.25
"""The pause between two such attempts."""
JOURNAL = "hooks.orphan"
"""File beside the lock, for reports written without the node."""


class Guard:
    """The event loop of the guard, the process that runs and kills a node's hooks.

    `orders` and `reports` are the non-blocking pipes from and to the node. `lock` is taken before the first hook.
    `node` is the process id of the node, which is the parent; None if it has exited already.
    `calls` is the descriptor of the node's `zraft.system.call_record`, if the guard has inherited one.

    The loop alternates between `_wait`, which sleeps and then reads orders and reports, and `_turn`, which acts on
    them. `_queue` decides which hook runs, and `_executor` starts and ends the processes.

    The loss of the node has two stages. The guard is *orphaned* as soon as a pipe closes, and then cleans up alone.
    `_node_ended` follows once the process has certainly exited. Only then may the guard publish the lease's second
    secret, ``died``, which proves that exit to the peers.
    """

    def __init__(self, orders: int, reports: int, lock: HookLock, node: int | None, calls: int | None = None) -> None:
        self._calls = calls
        self._watchdog: Watchdog | None = None
        self._orders = orders
        self._reports = reports
        self._lock = lock
        self._node = node
        self._is_told_of_exit = signal_at_parent_exit(signal.SIGCHLD)
        """Whether the kernel sends a signal when the node exits. If not, the guard must poll for that."""
        self._decoder = Decoder(ORDERS)
        self._writer = Writer(reports, REPORT_BACKLOG_BYTES_MAX)
        self._reporter = Reporter(self._writer, os.path.join(os.path.dirname(lock.path), JOURNAL))
        self._timer = BootTimer()
        self._wakeup = children.wakeup()
        """A descriptor that becomes readable when a child process or the node has exited."""
        self._poll = children.poll(orders, self._wakeup)
        self._queue = RunQueue()
        self._executor = Executor(
            queue=self._queue,
            lock=lock,
            reporter=self._reporter,
            poll=self._poll,
            publish=self._publish,
            tell_failure=self._tell_failure,
        )
        self._notices: Notices | None = None
        """Tells the peers when a script lease has ended; None until the node has named them."""
        self._secret: list[str] = []
        """The keys with which notices are encrypted; empty if they are not."""
        self._orphaned = False
        """The node has exited or closed its pipe. The guard finishes its work and exits."""
        self._node_ended = False
        """The node process has certainly exited."""
        self._late_ms = 0
        """The longest delay of the timer since the last report of it."""
        self._idle_since: float | None = None
        """Since when nothing is left to run."""
        self._exit_at: float | None = None
        """Until when an idle guard delays its exit, to reach the peers or to see the node exit."""
        self._poll.register(reports, 0)  # Even without any event, poll reports that the reader has gone.

    def serve(self) -> None:
        """Work until the node has exited or ordered a stop, and no process of a hook is left."""
        locked = resources.lock_memory()
        nice = resources.raise_priority(NICE)
        self._reporter.put({"kind": "ready", "pid": os.getpid(), "locked": locked, "nice": nice})
        self._executor.prepare_keeper(boot_ms())
        while not self._may_exit():
            self._wait()
            self._turn()
        self._executor.leave()
        if self._notices is not None:
            self._notices.close()

    def inherit(self, order: RunOrder, boot_id: str) -> None:
        """Set this guard up to run only the cleanup hook that a dead guard has left. The node is about to exit."""
        self._reporter.life = boot_id
        self._orphan()
        self._queue.inherit(order)

    def clean_up_after_error(self) -> None:
        """After a crash, run the pending cleanup hook, unless the node lives to do so. Kill all hooks first."""
        is_alone = self._orphaned or os.getppid() != self._node
        order = self._queue.abandon() if is_alone else None
        if order is None:
            return
        for _ in range(RESTARTS_MAX):
            with suppress(OSError, MemoryError):  # The caller reports the first error.
                fresh = Guard(self._orders, self._reports, self._lock, None)
                fresh.inherit(self._executor.with_links(order), self._reporter.life)
                fresh.serve()
                return
            kill_all_descendants()
            time.sleep(RESTART_PAUSE_S)  # Nothing tells when a shortage is over.

    def _wait(self) -> None:
        """Wait for the next event and handle it.

        Deadlines come first, so that no late order renews an expired lease.
        """
        notices_ms = None if self._notices is None else self._notices.due_ms()
        polls_for_node_exit = self._orphaned and self._node is not None and not self._is_told_of_exit
        moments = [
            self._executor.due_ms(),
            notices_ms,
            self._exit_at,
            boot_ms() + NODE_LOOK_MS if polls_for_node_exit else None,
        ]
        moments.append(None if self._watchdog is None else self._watchdog.due_ms)
        if self._notices is not None and self._executor.stopping_term is not None:
            moments.append(self._notices.sign_of_life_ms)
        due_ms = min((moment for moment in moments if moment is not None), default=None)
        self._timer.set(due_ms)
        if not self._orphaned:
            self._poll.modify(self._reports, select.POLLOUT if self._writer.backlog_bytes else 0)
        for run in self._executor.runs:
            run.prepare_poll()
        found = self._ready()
        now_ms = boot_ms()
        if due_ms is not None:
            self._late_ms = max(self._late_ms, int(now_ms - due_ms))
        self._queue.expire(now_ms)
        self._executor.carry_out()
        for descriptor, events in found:
            self._handle(descriptor, events)
        # A process gets another parent when its own has exited.
        if self._node not in (None, os.getppid()):
            self._handle_node_exit()

    def _ready(self) -> list[tuple[int, int]]:
        """Poll the descriptors. On a lack of memory or descriptors, return none soon: deadlines still apply."""
        try:
            return self._timer.wait(self._poll)
        except OSError as error:
            if error.errno not in (errno.ENOMEM, errno.EINVAL):
                raise
        time.sleep(POLL_AGAIN_S)
        return []

    def _handle(self, descriptor: int, events: int) -> None:
        if descriptor == self._wakeup:
            os.read(self._wakeup, READ_BYTES)
        elif descriptor not in (self._orders, self._reports):
            for run in self._executor.runs:
                run.ready(descriptor)
            self._executor.note_launch()
        elif self._orphaned:
            return  # Without the node, its last orders are not carried out.
        elif descriptor == self._orders:
            self._read_orders()
        else:
            self._writer.flush()
            if events & select.POLLERR:
                self._orphan()

    def _turn(self) -> None:
        """Continue after any event: handle the active run, release ended leases, then start the next run."""
        now_ms = boot_ms()
        self._executor.act(now_ms)
        if self._writer.broken:
            self._orphan()
        if self._watchdog is not None and self._watchdog.is_hung(now_ms):
            self._kill_node(self._watchdog.limit_ms)
        if self._notices is not None:
            self._notices.act(now_ms)
        self._executor.release(now_ms)
        self._executor.start_next(now_ms)
        if self._notices is not None and (term := self._executor.stopping_term) is not None:
            self._notices.give_sign_of_life(term, now_ms)
        self._reporter.write_journal()
        self._executor.prepare_keeper(now_ms)

    def _may_exit(self) -> bool:
        """Return whether to exit: nothing runs or will run, and all reports and notices are sent."""
        self._exit_at = None
        if not self._queue.closed or not self._queue.idle:
            return False
        now_ms = boot_ms()
        self._idle_since = self._idle_since or now_ms
        self._reporter.write_output()  # The notice is sent. The next node reads the file once its guard has the lock.
        self._lock.release()
        exit_delays = [None if self._notices is None else self._notices.wait_until(now_ms)]
        if self._orphaned and self._node is not None and self._queue.leases.published is not None:
            # Wait a moment for the node's exit, so that the peers also get the secret "died".
            exit_delays.append(self._idle_since + NODE_END_MS)
        self._exit_at = min((at_ms for at_ms in exit_delays if at_ms is not None and at_ms > now_ms), default=None)
        return self._exit_at is None and (self._orphaned or not self._writer.backlog_bytes)

    # Orders

    def _read_orders(self) -> None:
        try:
            data = os.read(self._orders, READ_BYTES)
        except BlockingIOError:
            return
        if not data:
            self._orphan()
            return
        if self._watchdog is not None:
            self._watchdog.heard(boot_ms())
        orders, errors = self._decoder.feed(data)
        for error in errors:
            self._reporter.put({"kind": "rejected", "reason": error})
        for order in orders:
            self._take(order)
            self._executor.carry_out()

    def _take(self, order: dict[str, Any]) -> None:
        kind = order["kind"]
        if kind == "ping":
            self._reporter.answer({"kind": "pong", "n": order["n"]})
        elif kind == "renew":
            self._renew(order)
        elif kind == "run":
            self._queue.take(cast("RunOrder", order), boot_ms())  # The decoder has checked its fields.
            self._executor.start_next(boot_ms())
        elif kind == "end":
            self._queue.end_leader("end")
        elif kind == "finish":
            self._queue.finish(order["seq"], order["grace_ms"])
        elif kind == "forget":
            self._executor.forget_cleanups()
        elif kind == "strays":
            self._executor.expect_strays(order["stop_signal"], order["grace_ms"], after_cleanup=order["after_cleanup"])
        elif kind == "secret":
            self._secret = order["keys"]
        elif kind == "peers":
            self._set_peers(order)
        elif kind == "watch":
            self._watchdog = Watchdog(order["limit_ms"], boot_ms(), self._is_in_call) if order["limit_ms"] else None
        else:
            assert kind == "stop", f"unknown order: {kind}"
            self._watchdog = None
            self._queue.stop(boot_ms())

    def _renew(self, order: dict[str, Any]) -> None:
        lease = self._queue.renew(order["seq"], order["deadline_ms"])
        if lease is not None and lease.claim is not None and lease.deadline_ms is None:
            # This lease never expires, so store its secret in case both node and guard die.
            self._reporter.leave(lease.claim["term"], lease.claim["released"])
        if self._notices is not None:
            self._notices.set_successors(order["order"])  # The nodes that should campaign, the preferred one first.
        self._reporter.answer({"kind": "renewed", "n": order["n"], "late_ms": self._late_ms})
        self._late_ms = 0

    def _set_peers(self, order: dict[str, Any]) -> None:
        """Connect to the peers. ZeroMQ is loaded from the same path as in the node."""
        self._reporter.life = f"{int(order['boot_id'], 16):016x}"
        sys.path += [place for place in order["path"] if os.path.isabs(place) and place not in sys.path]
        try:
            if self._notices is None:
                self._notices = Notices(self._secret)
            self._notices.set_peers(order)
        except (ImportError, ValueError) as error:
            self._reporter.put({"kind": "rejected", "reason": f"peers: {error}"})

    # A node that hangs

    def _is_in_call(self, now_ms: float) -> bool:
        """Return whether the node works in a method of a user's state machine, which a restart would only repeat."""
        if self._calls is None or self._node is None:
            return False
        is_stopped = procfs.status_fields(self._node).get("State", "").startswith("T")
        call = call_record.read(self._calls)
        return not is_stopped and (now_ms < call.until_ms or now_ms - call.ended_ms < LOOK_EVERY_MS)

    def _kill_node(self, silent_ms: float) -> None:
        self._watchdog = None
        if self._node == os.getppid():
            family.send(self._node, signal.SIGKILL)
            line = f"the node has not answered for {silent_ms / 1_000:g} s; its guard has killed it, for a restart\n"
            if select.select([], [2], [], 0)[1]:  # The journal may be what the node hangs in.
                with suppress(OSError):  # There is no other place to say it; systemd logs the signal.
                    # For systemd's journal, the prefix <3> marks the line as an error.
                    os.write(2, f"{'<3>' if 'JOURNAL_STREAM' in os.environ else ''}{line}".encode())

    # End of a lease, and of the node

    def _publish(self, claim: LeaseClaim) -> None:
        """Publish a secret of an ended lease: `released`, or `died` if the node has exited too."""
        self._reporter.show(claim["term"], claim["released"])
        self._announce(claim["term"], claim["died"] if self._node_ended else claim["released"], boot_ms())

    def _tell_failure(self, term: int, failure: str) -> None:
        if self._notices is not None:
            self._notices.announce_failure(term, failure, boot_ms())

    def _announce(self, term: int, secret: str, now_ms: float) -> None:
        if self._notices is not None:
            self._notices.announce(term, secret, now_ms)

    def _handle_node_exit(self) -> None:
        self._node = None
        self._node_ended = True
        published = self._queue.leases.published
        if published is not None and published.claim is not None:
            self._announce(published.claim["term"], published.claim["died"], boot_ms())
        self._orphan()

    def _orphan(self) -> None:
        """Switch to working without the node: stop reading orders, end the hook, and clean up."""
        if self._orphaned:
            return
        self._orphaned = True
        self._watchdog = None
        self._poll.unregister(self._orders)
        self._poll.unregister(self._reports)
        self._reporter.continue_alone()
        self._queue.orphan(boot_ms())
        self._executor.carry_out()
