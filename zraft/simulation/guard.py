"""The guard of a simulated process, and the hooks that it runs, in virtual time.

Like the real guard, it takes the orders and sends the reports of `hooks.guard.protocol`, and is independent of its
node. It continues while the node is paused, and ends the script lease at its deadline by the host's clock. When the
node has exited, it ends the running hook and runs the follower hook. When no process of a hook is left, it sends a
notice to all other nodes; if the follower hook blocks, it sends signs of life until then, and tells of a failure. It
may miss a deadline by as much as the configuration allows. The product's `RunQueue` makes all decisions; this module
carries out its actions.

Hooks run for a while and end by themselves, fail, or ignore SIGTERM until they are killed. A leader hook may leave a
daemon, which is *parked* while its follower hook runs.

* An *order* is a message from the node to the guard, and a *report* goes the other way. In a renewal, "order" also is
  the list of the preferred next leaders.
* A *notice* proves to the other nodes that a lease has ended, by a secret that only this host knew.
* The guard is *orphaned* once its node has exited unexpectedly.
* A *long stop* is a planned stop of the job, which may use the whole stop grace. Its reason is `FINISH`.
* The *keeper* is the real guard's helper process, which kills the hooks if the guard fails. It is not simulated.
* An event that has become obsolete returns `STALE`, so that the timeline does not count it.
* `context.hits` counts faults and other notable events. `context.healed` is set once all faults have ended.
"""

from collections.abc import Callable, Container, Iterable, Mapping
from random import Random
from typing import Any, cast

from zraft.config.job.definition import Mode
from zraft.hooks.guard.notices import SIGN_OF_LIFE_MS
from zraft.hooks.guard.protocol import FINISH, LeaseClaim, RunOrder
from zraft.hooks.guard.run_queue import (
    End,
    EndParked,
    Finish,
    Park,
    Release,
    RunEnd,
    RunQueue,
    Skip,
    Start,
    TellFailure,
)
from zraft.hooks.guard.script_lease import CLEANUP_EVENTS
from zraft.raft.types import NodeId
from zraft.simulation.context import Context
from zraft.simulation.event_file import SimulatedEventFile
from zraft.simulation.plan import KILL_MARGIN_MS
from zraft.simulation.run_checker import Moment, RealRun
from zraft.simulation.script_checker import ScriptChecker
from zraft.simulation.timeline import STALE, Action, HostClock, chance, log_uniform
from zraft.wire.codec import Codec
from zraft.wire.event_types import HookEvent, HookState
from zraft.wire.run_record import REFRESH_MS
from zraft.wire.script_lease import NO_SECRET, Notice

PIPE_MS = 0.2
"""Delay of an order or report."""
RUN_MS = 300.0
"""Mean run time of a hook; 20 times as long for the leader hook."""
STUBBORN_SHARE = 0.2
"""Share of hooks that ignore SIGTERM, or leave a descendant that does."""
DAEMON_SHARE = 0.5
"""Share of the successful leader hooks that leave a daemon, if the follower hook blocks."""
NOTICE_DELAYS_MS = (0.0, 20.0, 100.0, 500.0)
"""A notice is sent once after each of these delays."""
ROUNDING_MS = 0.001
"""A timer fires so much later, since the conversion to true time may round it down."""


class SimulatedGuard:
    """The guard of one process; implements `replica.environment.Guard`.

    `predecessor` is the guard of the previous process. Its hooks must have ended before this guard starts its first.
    `broken` has the events whose hooks fail on this host at the moment. Once orphaned, it writes its reports to
    `event_file`, under the name `life` of its process.

    Each order, timer and end of a hook updates the `RunQueue` and then calls `_turn`, which carries out what the queue
    asks for. A hook begins in `_run`, gets its fate in `_play`, and ends in `_ended`: by itself through `_exit`, or by
    a signal through `_end`.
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
        predecessor: SimulatedGuard | None,
        broken: Container[str],
        checker: ScriptChecker,
        event_file: SimulatedEventFile,
        life: str,
    ) -> None:
        self._node = node
        self._clock = clock
        self._codec = codec
        self._context = context
        self._scripts = context.checker.scripts
        """Checks the leader hooks of all hosts against each other."""
        self._random = random
        self._broken = broken
        self._checker = checker
        """Checks the hooks of this process."""
        self._deliver_report = report
        self._event_file = event_file
        self._life = life
        self._orders: dict[int, RunOrder] = {}
        """The orders of the runs whose end is not reported yet, by their number."""
        self._real_run: RealRun | None = None
        """The last run of the job here."""
        self._predecessor = predecessor
        self._when_idle: list[Action] = []
        """Actions of the next guard, which waits for this one."""
        self._queue = RunQueue()
        self._planned_ms: float | None = None
        """The newest time at which the queue has asked for a turn."""
        self._stubborn = False
        """Whether the running hook ignores SIGTERM."""
        self._ending = ""
        """Why the running hook is being ended; empty if it is not."""
        self._started_ms = 0.0
        """When the running hook has started."""
        self._end_report: dict[str, Any] | None = None
        """The report of the hook that has ended, until the queue lets the guard send it."""
        self._ended_event = ""
        """The event of that hook."""
        self._parked_report: dict[str, Any] = {}
        """The report for the end of the parked run."""
        self._candidates: tuple[NodeId, ...] = ()
        """Preferred next leaders if the node exits."""
        self._has_given_sign = False
        """Whether a sign of life was sent too recently for another."""
        self._orphaned = False
        self._killed = False
        self._asleep_since: Moment | None = None
        """Since when the host is suspended; None if it is not."""
        self._late_ms = 0
        """How long the host has stayed suspended after the deadline of the running hook."""
        self._missed: list[Action] = []
        """Actions that became due while the host was suspended."""

    # -- the interface Guard -------------------------------------------------------------------------------------------

    def tell(self, order: Mapping[str, object]) -> None:
        """Send an order to the guard."""
        if order.get("event") == "leader":
            self._checker.leader_ordered()
        self._after(PIPE_MS, lambda: self._take(dict(order)))

    def renew(self, seq: int, deadline_ms: int | None, order: Iterable[NodeId], now_ms: float) -> None:
        """Send a renewal of the script lease."""
        self.tell({"kind": "renew", "seq": seq, "n": 0, "deadline_ms": deadline_ms, "order": list(order)})

    # -- events --------------------------------------------------------------------------------------------------------

    def orphaned(self) -> object:
        """React to an unexpected exit of the node: end its hook, and then run only the follower hook."""
        if self._killed or self._orphaned:
            return STALE
        self._orphaned = True
        self._queue.orphan(self._clock.now_ms())
        self._turn()
        return None

    def retire(self) -> object:
        """React to a clean stop of the node: carry out the orders that are left."""
        if not (self._killed or self._orphaned):
            self._queue.stop(self._clock.now_ms())
            self._turn()
        return None

    def kill(self) -> None:
        """Kill the guard. Its keeper then kills the running hook at once."""
        self._killed = True
        self._scripts.guard_killed(self)
        self._end_real_run()
        self._notify_next_guard()

    def sleep(self) -> None:
        """Suspend the guard with its host."""
        self._asleep_since = self._context.runs.now(self._clock)
        self._scripts.suspended(self)

    def wake(self) -> None:
        """Resume the guard. Timers that expired in the meantime fire now."""
        if self._asleep_since is not None:
            self._judge_suspension(self._asleep_since)
        self._asleep_since = None
        missed = self._missed
        self._missed = []
        for action in missed:
            action()

    def _judge_suspension(self, since: Moment) -> None:
        """If the lease has expired meanwhile, record that the job has not served since the host was suspended.

        That does not apply if the node has exited, or if the suspension fits between the node's last look at the job
        and a punctual deadline.
        """
        deadline = self._queue.leases.due_ms()
        if deadline is None or deadline > self._clock.now_ms():
            return
        self._late_ms = int(self._clock.now_ms() - deadline)
        plan = self._context.plan
        unnoticed_ms = REFRESH_MS + plan.election_upper_ms * plan.yield_timeouts + KILL_MARGIN_MS
        if not self._orphaned and self._clock.wall_ms() - since.wall_ms > unnoticed_ms:
            self._end_real_run(since)

    # -- orders --------------------------------------------------------------------------------------------------------

    def _take(self, order: dict[str, Any]) -> object:
        """Handle an order that has arrived from the node."""
        if self._killed or self._orphaned:
            return STALE
        queue = self._queue
        now_ms = self._clock.now_ms()
        queue.expire(now_ms)  # First, so that no late order renews an expired lease.
        match order["kind"]:
            case "renew":
                self._candidates = tuple(order["order"])
                queue.renew(order["seq"], order["deadline_ms"])
            case "end":
                queue.end_leader("end")
            case "forget":
                queue.leases.forget_cleanups()
            case "finish":
                queue.finish(order["seq"], order["grace_ms"])
            case "run":
                queue.take(cast("RunOrder", order), now_ms)
        self._carry_out()
        if order["kind"] == "renew" or order.get("event") == "leader":
            self._watch_deadline()
        return self._turn()

    def _turn(self) -> object:
        """Continue after any event: release the leases that have ended, and start the next hook."""
        if self._killed:
            return STALE
        queue = self._queue
        now_ms = self._clock.now_ms()
        queue.expire(now_ms)
        queue.tick(now_ms)
        if self._has_lock():
            queue.release()
            queue.start_next(now_ms)
        self._carry_out()
        self._give_sign_of_life()
        if (due_ms := queue.due_ms()) is not None and due_ms != self._planned_ms:
            self._planned_ms = due_ms
            self._at(due_ms, self._turn)
        self._notify_next_guard()
        return None

    def _carry_out(self) -> None:
        """Carry out the actions of the queue, except those for the keeper and for a host that lacks resources."""
        for action in self._queue.take_actions():
            match action:
                case Start(order):
                    self._run(order)
                case End(reason, grace_ms) if reason == FINISH:
                    self._begin_long_stop(grace_ms)
                case End(reason, grace_ms):
                    self._end(self._queue.active, reason, grace_ms)
                case Finish():
                    self._finish_run()
                case Park(reason):
                    self._park(reason)
                case EndParked(grace_ms):
                    self._signal_daemon(grace_ms)
                case TellFailure(term, failure):
                    self._context.hits["failures_told"] += 1
                    self._announce(Notice(term, NO_SECRET, (), failure))
                case Skip(seq, reason):
                    self._report({"kind": "skipped", "seq": seq, "reason": reason})
                case Release(claim):
                    self._release(claim)

    # -- the script lease ----------------------------------------------------------------------------------------------

    def _watch_deadline(self) -> None:
        """Plan the end of the lease at its deadline, or slightly later with the fault `guard_late`."""
        deadline = self._queue.leases.due_ms()
        if deadline is None:
            return
        late_ms = KILL_MARGIN_MS * self._random.random() if self._fault_happens("guard_late") else 0.0

        def expire() -> object:
            if self._queue.leases.due_ms() == deadline:
                return self._turn()
            return STALE  # The lease was renewed, or has ended.

        self._at(deadline + late_ms, expire)

    def _release(self, lease: LeaseClaim) -> None:
        """Report that the lease has ended, and send the notice that proves it."""
        self._checker.released(lease["term"], self._clock.now_ms())
        # A lease has two secrets. The one that is revealed tells the peers whether the node has exited.
        secret = bytes.fromhex(lease["died"] if self._orphaned else lease["released"])
        notice = Notice(lease["term"], secret, self._candidates if self._orphaned else ())
        self._scripts.notices.append(notice)
        self._announce(notice)
        self._report({"kind": "released", "term": lease["term"], "secret": lease["released"]})

    def _announce(self, notice: Notice) -> None:
        for delay in NOTICE_DELAYS_MS:
            self._after(delay, lambda: self._send(notice))

    def _give_sign_of_life(self) -> None:
        """Tell the peers that this host is still stopping its service, if it is."""
        term = self._queue.stopping_term
        if term is None or self._has_given_sign:
            return
        self._has_given_sign = True
        self._context.hits["signs_of_life"] += 1
        self._after(0, lambda: self._send(Notice(term, NO_SECRET)))
        self._after(SIGN_OF_LIFE_MS, self._repeat_sign_of_life)

    def _repeat_sign_of_life(self) -> object:
        self._has_given_sign = False
        return self._turn()

    def _send(self, notice: Notice) -> object:
        if self._killed:
            return STALE
        frames = self._codec.encode(notice)
        for target in self._context.ids:
            if target != self._node:
                self._context.network.send(self._node, target, frames)
        return None

    # -- hooks ---------------------------------------------------------------------------------------------------------

    def _has_lock(self) -> bool:
        """Return whether this guard may run hooks, which it may once all earlier guards of the host have finished.

        If one is still busy, plan a turn for when it has finished.
        """
        while (before := self._predecessor) is not None:
            if before.is_busy:
                before._when_idle.append(lambda: self._after(0, self._turn))
                return False
            self._predecessor = before._predecessor
        return True

    def _run(self, order: RunOrder) -> None:
        """Start the hook of an order, and tell the checkers and the node."""
        self._checker.started(order)
        self._orders[order["seq"]] = order
        self._ending = ""
        self._late_ms = 0
        self._started_ms = self._clock.now_ms()
        self._stubborn = self._random.random() < STUBBORN_SHARE
        if order["event"] in ("leader", *CLEANUP_EVENTS):
            self._end_real_run()
        if order["event"] == "leader":
            term = int(order["env"]["ZRAFT_TERM"])
            self._real_run = self._context.runs.started(self._node, term, order["seq"], self._clock)
            self._event_file.job_life = self._life
            # The guarantee covers effects that outlive the leader hook only if the lease has time for their cleanup.
            lasting = order.get("needs_clean_stop", False) or self._checker.plan.leader_mode == Mode.ONESHOT
            self._scripts.started(self, self._node, int(order["env"]["ZRAFT_FENCING_TOKEN"]), lasting=lasting)
        self._report({"kind": "started", "seq": order["seq"], "pid": 1})
        self._play(order)

    def _end_real_run(self, at: Moment | None = None) -> None:
        """Record that the service is gone: now, unless it has ended earlier."""
        if self._real_run is not None:
            self._real_run.end = min(self._real_run.end, at or self._context.runs.now(self._clock))

    def _play(self, order: RunOrder) -> None:
        """Schedule the exit or the timeout of a hook that has just started."""
        runs_ms = self._random.expovariate(1 / RUN_MS)
        if order["event"] == "leader" and "leader" not in self._broken:
            runs_ms *= 20
        limit_ms = order["timeout_ms"] or runs_ms
        if limit_ms < runs_ms and self._fails(order):
            self._after(limit_ms, lambda: self._end(order, "timeout", order["grace_ms"]))
        else:
            self._after(min(runs_ms, limit_ms), lambda: self._exit(order))

    def _fails(self, order: RunOrder) -> bool:
        return order["event"] in self._broken or self._fault_happens("hook_fails")

    def _exit(self, order: RunOrder) -> object:
        """Let a hook exit by itself. For a service that is a fault, so it no longer happens once faults have ended."""
        is_service = order["event"] == "leader" and self._context.plan.leader_mode == Mode.SERVICE
        goes_on = is_service and self._context.healed and "leader" not in self._broken
        if self._queue.active is not order or self._ending or goes_on:
            return STALE
        exit_code = int(self._fails(order))
        cleanup = order.get("afterwards")
        if not exit_code and cleanup and cleanup.get("spares_daemon") and chance(self._random, DAEMON_SHARE):
            self._leave_daemon(order)
            return None
        return self._ended(order, "exit", exit_code)

    def _leave_daemon(self, order: RunOrder) -> None:
        """Let the leader hook exit with 0, while its run goes on in a daemon."""
        self._report(
            {"kind": "exited", "seq": order["seq"], "exit_code": 0, "duration_ms": self._lasted_ms, "left": [2]}
        )
        self._queue.launched()

    def _park(self, why: str) -> None:
        """Leave the daemon alone. Unless it is stubborn, it may exit soon, as if the follower hook had stopped it."""
        order = self._queue.parked
        assert order is not None, "no run is parked"
        self._context.hits["parked"] += 1
        result = {"exit_code": 0, "signal": None, "duration_ms": self._lasted_ms}
        self._parked_report = {"kind": "ended", "seq": order["seq"], **result, "reason": why, "late_ms": 0}
        self._checker.parked()
        if not self._stubborn:
            self._after(self._random.expovariate(1 / RUN_MS), lambda: self._daemon_ended(order))

    def _signal_daemon(self, grace_ms: int) -> None:
        """Send SIGTERM to the parked daemon, and SIGKILL after the grace period."""
        order = self._queue.parked
        self._context.hits["parked_signalled"] += 1
        self._after(grace_ms, lambda: self._daemon_ended(order))

    def _daemon_ended(self, order: RunOrder | None) -> object:
        if self._killed or order is None or self._queue.parked is not order:
            return STALE
        self._checker.daemon_ended()
        self._report(self._parked_report)
        self._queue.parked_ended(RunEnd(0), self._clock.now_ms())
        return self._turn()

    def _end(self, order: RunOrder | None, why: str, grace_ms: int) -> object:
        """Send SIGTERM to a hook if it still runs, and SIGKILL after the grace period."""
        if order is None or self._queue.active is not order or self._ending not in ("", FINISH):
            return STALE
        if self._ending == FINISH:  # The job gets no second signal, so it keeps working.
            self._context.hits[f"long_stop_cut_{why}"] += 1
            self._ending = why
            self._after(grace_ms, lambda: self._ended(order, why, None))
            return None
        self._ending = why
        if why == "timeout" and order["event"] in CLEANUP_EVENTS and self._queue.parked is None:
            self._scripts.ended(self, order["event"])  # The lease does not cover the grace period of such a cleanup.
        delay = order["grace_ms"] if self._stubborn else self._random.uniform(0, order["grace_ms"])
        self._after(min(delay, grace_ms), lambda: self._ended(order, why, None))
        return None

    def _begin_long_stop(self, stop_grace_ms: int) -> None:
        """Send SIGTERM to the job, which then finishes its task, or works until it is killed."""
        order = self._queue.active
        if order is None or self._ending:
            return
        self._ending = FINISH
        self._context.hits["long_stops"] += 1
        task_ms = stop_grace_ms if self._stubborn else log_uniform(self._random, RUN_MS, stop_grace_ms)
        self._after(task_ms, lambda: self._end_long_stop(order))

    def _end_long_stop(self, order: RunOrder) -> object:
        if self._queue.active is order and self.is_finishing:
            self._context.hits["long_stop_used_up" if self._stubborn else "long_stop_finished"] += 1
        return self._ended(order, self._ending, None)

    @property
    def is_finishing(self) -> bool:
        """Whether the job is in a planned stop that has not been cut short."""
        return self._queue.active is not None and self._ending == FINISH and not self._killed

    def _ended(self, order: RunOrder, why: str, exit_code: int | None, **more: int) -> object:
        """Record and report the end of a hook. `exit_code` is None if a signal has ended it."""
        if self._killed or self._queue.active is not order or self._end_report is not None:
            return STALE
        now_ms = self._clock.now_ms()
        by_itself = why == "exit"
        self._ended_event = order["event"]
        self._checker.ended(order["event"], exit_code, now_ms)
        if order["event"] == "leader" and (exit_code != 0 or self._checker.plan.leader_mode == Mode.SERVICE):
            self._end_real_run()
        signal = None if by_itself else 15  # SIGTERM
        result = {"exit_code": exit_code, "signal": signal, "duration_ms": self._lasted_ms, **more}
        self._end_report = {"kind": "ended", "seq": order["seq"], **result, "reason": why, "late_ms": self._late_ms}
        self._queue.ended(RunEnd(exit_code, is_done=by_itself), now_ms)
        return self._turn()

    def _finish_run(self) -> None:
        """Report the end of a hook. For a cleanup, the queue allows that only once the parked daemon is gone too."""
        assert self._end_report is not None, "no hook has ended"
        self._scripts.ended(self, self._ended_event)
        self._report(self._end_report)
        self._end_report = None

    @property
    def _lasted_ms(self) -> int:
        return int(self._clock.now_ms() - self._started_ms)

    @property
    def is_busy(self) -> bool:
        """Whether a hook runs, or may still start."""
        return not self._killed and not (self._queue.closed and self._queue.idle)

    def _notify_next_guard(self) -> None:
        """Let the next guard start its hook if this one has finished."""
        if not self.is_busy:
            waiting = self._when_idle
            self._when_idle = []
            for action in waiting:
                action()

    def _fault_happens(self, kind: str) -> bool:
        context = self._context
        happens = not context.healed and self._random.random() < context.plan.faults.get(kind, 0.0)
        context.hits[kind] += int(happens)  # Adding 0 makes the report list the kind.
        return happens

    # -- time ----------------------------------------------------------------------------------------------------------

    def _report(self, report: dict[str, Any]) -> None:
        """Send a report to the node, or write it down for the next process."""
        if "seq" in report:
            report = report | {"at_ms": self._clock.wall_ms()}
        if report["kind"] in ("started", "ended"):
            self._write_if_orphaned(report)

        def arrive() -> object:
            if self._killed or self._orphaned:
                return STALE
            self._deliver_report(report)
            return None

        self._after(PIPE_MS, arrive)

    def _write_if_orphaned(self, report: dict[str, Any]) -> None:
        """Write down the start or the end of a hook, if the node has exited."""
        is_end = report["kind"] == "ended"
        order = self._orders.pop(report["seq"]) if is_end else self._orders[report["seq"]]
        if not self._orphaned:
            return
        end_state = HookState.ENDED if report.get("reason") == "exit" else HookState.KILLED
        event = HookEvent(
            hook=order["argv"][0],
            event=order["event"],
            term=int(order["env"].get("ZRAFT_TERM", 0)),
            state=end_state if is_end else HookState.STARTED,
            by_guard=True,
            life=self._life,
            seq=report["seq"],
            at_ms=report["at_ms"],
            exit_code=report.get("exit_code"),
            signal=report.get("signal"),
            reason=report.get("reason"),
        )
        self._event_file.late.append(event)

    def _at(self, time_ms: float, action: Action) -> None:
        """Carry out `action` once the host's clock shows `time_ms`, also if the clock slows down until then."""
        self._after(
            time_ms - self._clock.now_ms() + ROUNDING_MS,
            lambda: action() if self._clock.now_ms() >= time_ms else self._at(time_ms, action),
        )

    def _after(self, delay_ms: float, action: Action) -> None:
        """Carry out `action` after a delay by the host's clock, or when the host resumes."""

        def due() -> object:
            if self._asleep_since:
                self._missed.append(action)
                return STALE
            return action()

        self._context.timeline.at(self._clock.true_time(self._clock.now_ms() + max(0.0, delay_ms)), due)
