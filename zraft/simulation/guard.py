"""The guard of a simulated process, and the scripts that it runs, in virtual time.

Like the real guard, it takes the orders and sends the reports of `hooks.guard.protocol`, and is independent of its
node. It continues while the node is paused, and ends the script lease at its deadline by the host's clock. When the
node has exited, it ends the running script and runs the cleanup script. When nothing of a script is left, it sends a
notice to all other nodes. It may miss a deadline by as much as the configuration allows.

Scripts run for a while and end by themselves, fail, or ignore SIGTERM until they are killed.
"""

from collections.abc import Callable, Iterable, Mapping
from random import Random
from typing import Any

from zraft.raft.types import NodeId, Term
from zraft.simulation.context import Context
from zraft.simulation.plan import KILL_MARGIN_MS
from zraft.simulation.timeline import STALE, Action, HostClock
from zraft.wire.codec import Codec
from zraft.wire.scriptlease import Notice

PIPE_MS = 0.2
"""Delay of an order or report."""
RUN_MS = 300.0
"""Mean run time of a script; 20 times as long for the `leader` script."""
STUBBORN_SHARE = 0.2
"""Share of scripts that ignore SIGTERM, or leave a descendant that does."""
NOTICE_DELAYS_MS = (0.0, 20.0, 100.0, 500.0)
"""A notice is sent once after each of these delays."""
CLEANUP_EVENTS = ("follower", "stop")
"""Scripts for these events undo what the `leader` script has done."""


class SimulatedGuard:
    """The guard of one process; implements `replica.environment.Guard`.

    `predecessor` is the guard of the previous process. Its scripts must have ended before this guard starts its first.
    """

    def __init__(
        self,
        node: NodeId,
        clock: HostClock,
        codec: Codec,
        context: Context,
        *,
        random: Random,
        report: Callable[[dict[str, Any]], None],
        predecessor: "SimulatedGuard | None",
    ) -> None:
        self._node, self._clock, self._codec, self._context = node, clock, codec, context
        self._scripts = context.checker.scripts
        self._random = random
        self._deliver_report = report
        self._predecessor = predecessor
        self._when_idle: list[Action] = []
        """Actions of the next guard, which waits for this one."""
        self._running: dict[str, Any] | None = None
        """The order whose script runs, or has descendants left."""
        self._stubborn = False
        """Whether the running script ignores SIGTERM."""
        self._ending = ""
        """Why the running script is being ended; empty if it is not."""
        self._waiting: dict[str, Any] | None = None
        """The newest order that has not started."""
        self._lease: dict[str, Any] | None = None
        """The current script lease, with the number of its run."""
        self._deadline: float | None = None
        """When the lease ends unless it is renewed, by the host's clock; None for never."""
        self._closing = ""
        """Why the lease is being ended; empty if it is not."""
        self._lapsed: Term = 0
        """The newest term whose lease was ended by this guard and not by the node."""
        self._cleanup: dict[str, Any] | None = None
        """The order to carry out after the `leader` script if the node sends no other."""
        self._cleaned_up: int | None = None
        """Number of the run after which `_cleanup` was carried out."""
        self._candidates: tuple[NodeId, ...] = ()
        """Preferred next leaders if the node exits."""
        self._orphaned = self._stopping = self._killed = False
        self._asleep = False
        """Whether the host is suspended."""
        self._missed: list[Action] = []
        """Actions that became due while the host was suspended."""

    # -- the interface Guard -------------------------------------------------------------------------------------------

    def tell(self, order: Mapping[str, object]) -> None:
        """Send an order to the guard."""
        self._after(PIPE_MS, lambda: self._take(dict(order)))

    def renew(self, seq: int, deadline_ms: int | None, order: Iterable[NodeId], now_ms: float) -> None:
        """Send a renewal of the script lease."""
        self.tell({"kind": "renew", "seq": seq, "n": 0, "deadline_ms": deadline_ms, "order": list(order)})

    # -- events --------------------------------------------------------------------------------------------------------

    def orphaned(self) -> object:
        """React to an unexpected exit of the node: end its script, and then run only the cleanup script."""
        if self._killed or self._orphaned:
            return STALE
        self._orphaned, self._waiting = True, None
        self._end_lease("node_died")
        self._notify_next_guard()
        return None

    def retire(self) -> object:
        """React to a clean stop of the node: carry out the orders that are left."""
        if not (self._killed or self._orphaned):
            self._stopping = True
            self._end_lease("stop")
            self._notify_next_guard()
        return None

    def kill(self) -> None:
        """Kill the guard. Its keeper then kills the running script at once."""
        self._killed, self._running = True, None
        self._scripts.guard_killed(self)
        self._notify_next_guard()

    def sleep(self) -> None:
        """Suspend the guard with its host."""
        self._asleep = True
        self._scripts.suspended(self)

    def wake(self) -> None:
        """Resume the guard. Timers that expired in the meantime fire now."""
        self._asleep = False
        missed, self._missed = self._missed, []
        for action in missed:
            action()

    # -- orders --------------------------------------------------------------------------------------------------------

    def _take(self, order: dict[str, Any]) -> object:
        if self._killed or self._orphaned:
            return STALE
        match order["kind"]:
            case "renew":
                self._renew(order)
            case "end":
                self._skip("end")
                self._end_lease("end")
            case "run":
                self._take_run(order)
        return None

    def _take_run(self, order: dict[str, Any]) -> None:
        if order["follows"] is not None and order["follows"] == self._cleaned_up:
            self._report({"kind": "skipped", "seq": order["seq"], "reason": "done"})
            return
        if order["office"] and order["office"]["term"] <= self._lapsed:
            self._report({"kind": "skipped", "seq": order["seq"], "reason": "deadline"})
            return
        self._skip("newer")
        self._waiting = order
        same_lease = order["office"] and self._lease and order["office"]["term"] == self._lease["term"]
        if not same_lease:
            self._end_lease("replaced")
        self._start()

    def _renew(self, order: dict[str, Any]) -> None:
        if self._lease is None or self._closing or order["seq"] != self._lease["seq"]:
            return
        self._candidates = tuple(order["order"])
        self._deadline = order["deadline_ms"]
        self._watch_deadline()

    def _skip(self, reason: str) -> None:
        """Drop the order that waits."""
        if self._waiting is not None:
            self._report({"kind": "skipped", "seq": self._waiting["seq"], "reason": reason})
            self._waiting = None

    # -- the script lease ----------------------------------------------------------------------------------------------

    def _begin_lease(self, order: dict[str, Any]) -> None:
        self._lease = {**order["office"], "seq": order["seq"]}
        self._closing = ""
        self._cleanup, self._deadline = order["afterwards"], order["deadline_ms"]
        self._watch_deadline()

    def _watch_deadline(self) -> None:
        """Plan the end of the lease at its deadline, or slightly later with the fault `guard_late`."""
        deadline, lease = self._deadline, self._lease
        if deadline is None:
            return
        late_ms = KILL_MARGIN_MS * self._random.random() if self._fault_happens("guard_late") else 0.0

        def expire() -> object:
            if self._killed or self._lease is not lease or self._deadline != deadline:
                return STALE
            self._end_lease("deadline")
            return None

        self._after(deadline + late_ms - self._clock.now_ms(), expire)

    def _end_lease(self, why: str) -> None:
        """End the script lease, and the script that runs under it."""
        if self._lease is not None and not self._closing:
            self._closing = why
            if why in ("deadline", "node_died"):
                self._lapsed = self._lease["term"]
        if self._running is not None and self._running["event"] not in CLEANUP_EVENTS:
            self._end_script(why)
        self._settle()

    def _settle(self) -> None:
        """Continue when no script runs: release an ended lease, clean up, and start the order that waits."""
        if self._killed or self._running is not None:
            return
        lease = self._lease
        if lease is not None and self._closing:
            cleanup, self._cleanup = self._cleanup, None
            remove_node = self._orphaned or self._closing in ("deadline", "node_died")
            own_cleanup = cleanup if remove_node and self._waiting is None else None
            if not (lease["lasting"] and (own_cleanup or self._cleanup_waits())):
                self._release(lease)  # Otherwise it is released after the cleanup.
            if own_cleanup:
                self._cleaned_up = lease["seq"]
                self._run(own_cleanup)
        self._start()

    def _cleanup_waits(self) -> bool:
        return self._waiting is not None and self._waiting["event"] in CLEANUP_EVENTS

    def _release(self, lease: dict[str, Any]) -> None:
        """Report that the lease has ended, and send the notice that proves it."""
        self._lease = None
        secret = bytes.fromhex(lease["died" if self._orphaned else "released"])
        notice = Notice(lease["term"], secret, self._candidates if self._orphaned else ())
        self._scripts.notices.append(notice)
        for delay in NOTICE_DELAYS_MS:
            self._after(delay, lambda: self._send(notice))
        self._report({"kind": "released", "term": lease["term"], "secret": lease["released"]})

    def _send(self, notice: Notice) -> object:
        if self._killed:
            return STALE
        frames = self._codec.encode(notice)
        for target in self._context.ids:
            if target != self._node:
                self._context.network.send(self._node, target, frames)
        return None

    # -- scripts -------------------------------------------------------------------------------------------------------

    def _start(self) -> None:
        """Start the order that waits, unless a script runs, also one of the previous guard."""
        if self._waiting is None or self._running is not None or self._killed:
            return
        before = self._predecessor
        if before is not None and before.is_busy:
            before._when_idle.append(self._start)
            return
        self._predecessor = None
        order, self._waiting = self._waiting, None
        if order["office"]:
            if order["deadline_ms"] is not None and order["deadline_ms"] <= self._clock.now_ms():
                self._report({"kind": "skipped", "seq": order["seq"], "reason": "deadline"})
                self._begin_lease(order)
                self._end_lease("deadline")
                return
            self._begin_lease(order)
        self._run(order)

    def _run(self, order: dict[str, Any]) -> None:
        self._running, self._ending = order, ""
        self._stubborn = self._random.random() < STUBBORN_SHARE
        if order["event"] == "leader":
            lasting = bool(order["office"] and order["office"]["lasting"])
            self._scripts.started(self, self._node, int(order["env"]["ZRAFT_FENCING_TOKEN"]), lasting=lasting)
        self._report({"kind": "started", "seq": order["seq"], "pid": 1})
        runs_ms = self._random.expovariate(1 / RUN_MS) * (20 if order["event"] == "leader" else 1)
        if order["timeout_ms"] and order["timeout_ms"] < runs_ms:
            self._after(order["timeout_ms"], lambda: self._time_out(order))
        else:
            self._after(runs_ms, lambda: self._ended(order, "exit"))

    def _time_out(self, order: dict[str, Any]) -> object:
        if self._running is not order or self._killed:
            return STALE
        self._end_script("timeout")
        return None

    def _end_script(self, why: str) -> None:
        """Send SIGTERM to the running script, and SIGKILL after the grace period."""
        order = self._running
        if order is None or self._ending:
            return
        self._ending = why
        delay = order["grace_ms"] if self._stubborn else self._random.uniform(0, order["grace_ms"])
        self._after(delay, lambda: self._ended(order, why))

    def _ended(self, order: dict[str, Any], why: str) -> object:
        if self._running is not order or self._killed or (why == "exit" and self._ending):
            return STALE
        self._running = None
        self._scripts.ended(self, order["event"])
        failed = why == "exit" and self._fault_happens("hook_fails")
        result = {"exit_code": int(failed), "signal": None} if why == "exit" else {"exit_code": None, "signal": 15}
        self._report({"kind": "ended", "seq": order["seq"], **result, "duration_ms": 1, "reason": why, "late_ms": 0})
        if order["event"] in CLEANUP_EVENTS and self._lease is not None and self._closing:
            self._release(self._lease)
        self._settle()
        self._notify_next_guard()
        return None

    @property
    def is_busy(self) -> bool:
        """Whether a script runs, or may still start."""
        at_work = self._running is not None or self._waiting is not None
        return not self._killed and (at_work or not (self._orphaned or self._stopping))

    def _notify_next_guard(self) -> None:
        """Let the next guard start its script if this one has finished."""
        if not self.is_busy:
            waiting, self._when_idle = self._when_idle, []
            for action in waiting:
                action()

    def _fault_happens(self, kind: str) -> bool:
        context = self._context
        happens = not context.healed and self._random.random() < context.plan.faults.get(kind, 0.0)
        context.hits[kind] += happens
        return happens

    # -- time ----------------------------------------------------------------------------------------------------------

    def _report(self, report: dict[str, Any]) -> None:
        """Send a report to the node."""

        def arrive() -> object:
            if self._killed or self._orphaned:
                return STALE
            self._deliver_report(report)
            return None

        self._after(PIPE_MS, arrive)

    def _after(self, delay_ms: float, action: Action) -> None:
        """Carry out `action` after a delay by the host's clock, or when the host resumes."""

        def due() -> object:
            if self._asleep:
                self._missed.append(action)
                return STALE
            return action()

        self._context.timeline.at(self._clock.true_time(self._clock.now_ms() + max(0.0, delay_ms)), due)
