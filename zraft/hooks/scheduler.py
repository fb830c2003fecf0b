"""Decides which script is due, and when a leader may acquire the script lease. No I/O.

For scripts, a node leads or follows. A lost election, or a new leader elsewhere, changes nothing. `follower` is due
when the node starts and whenever it stops leading. `leader` is due when the node leads and holds the script lease, once
per term. A term has one leader, and a node that leads again does so in a newer term. So at most one `leader` script is
started per term in the whole cluster. A failed `follower` or `leader_changed` script is repeated on followers.

The **script lease** of a term prevents two `leader` scripts from running at once. Elections alone cannot do this:
leadership moves within milliseconds, but a script needs seconds to end. Why the lease is safe:

1. The guard ends a `leader` script ``yield_after_ms`` after the *sending* of the last heartbeat round that a quorum
   answered in its term. At most ``grace_ms + kill_margin_ms`` later, it has killed the script and everything that the
   script has started.
2. A voter that has voted in a newer term answers no heartbeat round of an older one. The quorum that answers a round
   and the quorum that elects a leader have a voter in common. So every round that counted for an old leader was sent
   before the next leader won.
3. Hence, once a leader has won and ``handover_ms`` (the sum of these times) has passed, the scripts of all earlier
   leaders are gone. Clock rates may differ, so the leader waits longer by the largest permitted difference
   (`free_from`).
4. By then the leader has applied an entry of its own term, so its log contains every lease ever committed (leader
   completeness). No script runs under an uncommitted lease, because the guard gets its order only after the entry is
   committed and applied.
5. Only the last lease matters: its holder had waited for the one before. By induction this covers all earlier leases.
6. A notice ends the wait earlier. It proves that the guard has found no process of the script left, and it cannot be
   forged.

This needs neither synchronised clocks nor leader leases. It does need votes to survive a crash (step 2).
"""

import math
from collections.abc import Collection, Mapping
from signal import SIGTERM
from typing import Any, NamedTuple

import msgspec

from zraft.config.schema import RETRIED_EVENTS
from zraft.hooks.guard.protocol import EndReport, RunOrder, ScriptOrder, as_end_report
from zraft.hooks.guard.scriptlease import CLEANERS
from zraft.hooks.healthcheck import CheckContext, CheckResult
from zraft.hooks.lastrun import LastRun, ending
from zraft.hooks.programs import HookSettings, Mode, OnFailure, RunContext, run_order
from zraft.hooks.retries import Retry
from zraft.raft.fitness import Condition
from zraft.raft.types import Index, NodeId, Role, Term
from zraft.wire.scriptlease import HeldLease, ScriptRun

RUN_AGAIN = 75
"""Exit code of a script that asks to be run again (EX_TEMPFAIL of sysexits)."""
CANNOT_RUN = (126, 127)
"""Exit codes of a script that cannot be run at all."""
RETRY_DELAY_LOWER_MS = 1_000.0
RETRY_DELAY_UPPER_MS = 300_000.0
"""The backoff after a failure of the `leader` script; doubles from the lower to the upper value."""
_STATES = {"started": "started", "output": "output", "exited": "output", "dropped": "output", "stuck": "output"}
_NOT_FAILURES = ("end", "replaced", "stop", "deadline", "node_died")
"""Reasons for ending a script that are not failures of the script."""


class NodeRole(NamedTuple):
    """Role and term of a node, and what else decides which script is due."""

    role: Role | None
    term: Term
    leader: NodeId | None
    """The leader of `term`, if it is known and no interim leader."""
    established: bool
    """This node leads `term` and has applied its no-op of that term."""
    commit_index: Index
    reason: str
    """Reason for the current role and term, from the last `RoleChange`."""
    holds_lease: bool = False
    """This node holds the script lease of `term`: the entry is committed and applied here."""
    paused: bool = False
    """Scripts are paused: no script is started or ended for a change of role."""
    may_start: bool = True
    """As leader, this node may start the `leader` script, by the rule of `zraft.raft.fitness`."""


class _OrderedRun(NamedTuple):
    """A run that was ordered and has not ended."""

    event: str
    hook: str
    term: Term
    leader: NodeId | None


class HookScheduler:
    """Turns roles of the node into orders for its guard, and reports of the guard into events.

    `observe` may be called at any time. It returns only orders that were not given before.
    """

    check_context = CheckContext()
    """What the health check must know of the other scripts."""
    _check = CheckResult(is_unchecked=True)
    """The last known result of the health check."""
    _check_failed_term: Term = 0
    """See `Condition.check_failed_term`."""
    _role_retry_at = math.inf
    """When the next retry of a `follower` or `leader_changed` script is due, if only time holds it back."""

    def __init__(self, settings: HookSettings) -> None:
        self.settings = settings
        self._role: str | None = None
        """The role that scripts were last run for, `leader` or `follower`; None before the first run."""
        self._leader_term: Term = 0
        """The newest term in which `leader` was due here."""
        self._leader_run: int | None = None
        """Number of the newest `leader` run, until its `follower` run is ordered."""
        self._leader: NodeId | None = None
        """The last known leader."""
        self._leader_before: NodeId | None = None
        """The leader before the last known one."""
        self._seq = 0
        """Number of the last ordered run."""
        self._active: dict[int, _OrderedRun] = {}
        """Ordered runs that the guard has not reported as ended: the active one and those that wait."""
        self._automatic_cleanup: dict[int, _OrderedRun] = {}
        """The cleanup run that the guard may start by itself after the newest `leader` run."""
        self._notifications: dict[str, RunContext] = {}
        """The newest pending run of the `candidate` and `leader_changed` scripts, by event.

        They have the lowest priority, and wait until no run is active.
        """
        self._campaigned: Term = 0
        """The newest term in which `candidate` was due."""
        self.is_stopping = False
        """Whether the node is stepping down to shut down. The `stop` script then runs when its leadership ends."""
        self._stopped = False
        """`stop` was called; later changes of role have no effect."""
        self._retry_delay_ms = RETRY_DELAY_LOWER_MS
        """The backoff after the next failure of the `leader` script."""
        self._retry_at: float | None = None
        """When the failed `leader` script may run again; infinite if it cannot be run at all."""
        self._retries_here = False
        """The failed script is to run again on this node, not on another one."""
        self._retry_is_due = False
        """Whether the backoff has passed, and the failed `leader` script has not run since."""
        self._wants_transfer = False
        """The script has failed, and leadership should be transferred."""
        self._failed_term: Term = 0
        """The term in which a failed `leader` script asked for a transfer; 0 if the script has run again since."""
        self.failure = ""
        """How the `leader` script failed last, such as ``exit code 1``."""
        self.cleanup_failure = ""
        """How the newest `follower` script failed, such as ``exit code 1``; empty if it did not."""
        self._last_run = LastRun()
        self._retries = {event: Retry() for event in RETRIED_EVENTS}
        self._first_tries: dict[str, RunContext] = {}
        """The context of the newest run of each script that is no retry. Retries keep its reason and previous role."""
        self._failed_cleanup: dict[int, _OrderedRun] = {}
        """The newest failed `follower` run. The guard of a stopping node repeats it under the same number."""
        self._owes_cleanup = settings.owes_cleanup
        """Whether the `leader` script has run here, and no `follower` script has succeeded since."""

    def condition(self, check: CheckResult, priority: int, *, is_drained: bool) -> Condition:
        """Return what decides whether this node may run the `leader` script."""
        follower, is_holder = self._retries["follower"], self._role == "leader"
        unfinished = {*self._notifications, *(run.event for run in self._active.values())}
        awaits_leader = self._leader is None and "leader_changed" in self.settings.programs
        is_unconfirmed = check.confirmed_run < self.check_context.role_run
        return Condition(
            priority=priority,
            is_drained=is_drained,
            is_unchecked=check.is_unchecked,
            check_failure=check.failure,
            is_check_required=check.is_required,
            is_starting=check.is_starting,
            is_unproven=check.is_unproven,
            check_failed_term=self._check_failed_term,
            follower_failure=follower.failure,
            leader_changed_failure=self._retries["leader_changed"].failure,
            is_cleanup_stuck=self._owes_cleanup and follower.count > 1 and not is_holder,
            is_pending=awaits_leader or is_unconfirmed or not unfinished.isdisjoint(RETRIED_EVENTS),
            is_holder=is_holder,
            has_script=self.has_script,
        )

    def check_changed(self, check: CheckResult) -> None:
        """Follow the health check. When it recovers, repeat failed role scripts at once: their service may be up."""
        before, self._check = self._check, check
        passes_again = before.confirmed_run < 0 <= check.confirmed_run and not before.is_unchecked
        has_followed = "leader_changed" in self._first_tries and self.settings.retries("leader_changed")
        if self._role == "leader":
            self._check_failed_term = self._leader_term if check.failure else 0
        elif passes_again and check.is_required and has_followed:
            # A database that has restarted may have forgotten its primary.
            self._retries["leader_changed"].due_at = -math.inf
        if check.recoveries != before.recoveries:
            for retry in self._retries.values():
                retry.hurry()

    @property
    def is_cleaning(self) -> bool:
        """Whether a cleanup script runs here, or waits to run."""
        return any(run.event in ("follower", "stop") for run in self._active.values())

    @property
    def lease_term(self) -> Term:
        """The term whose `leader` script runs here, or may run again; 0 if there is none."""
        return self._leader_term if self._role == "leader" else 0

    def wants_lease(self, now: NodeRole, now_ms: float) -> bool:
        """Return whether this node should acquire the script lease as soon as it is free."""
        leads = now.role == Role.LEADER and now.established and not now.paused and not self._stopped
        able = "leader" in self.settings.programs and not self.is_cleaning and not self._is_delayed(now_ms)
        return leads and able and now.may_start and now.term > self._leader_term

    def is_reluctant(self, now_ms: float) -> bool:
        """Return whether another node should lead, because the `leader` script failed here recently.

        Not while this node holds the lease and will run the script again.
        """
        return self._is_delayed(now_ms) and not (self._retries_here and self._role == "leader")

    def _is_delayed(self, now_ms: float) -> bool:
        return self._retry_at is not None and now_ms < self._retry_at

    def retry_text(self, now_ms: float) -> str:
        """Return what must happen before the `leader` script runs again, as text; empty if nothing must."""
        if not self._is_delayed(now_ms) or self._retry_at is None:
            return ""
        if self._retry_at == float("inf"):
            return "a repair of its leader script, which cannot be run; see its log, then restart the node"
        return (
            f"the next attempt to run its leader script, which has failed, in {(self._retry_at - now_ms) / 1_000:.1f} s"
        )

    def last_run(self, now_ms: float) -> ScriptRun | None:
        """Return the newest run of the `leader` script at this node, for people; None if there was none."""
        return self._last_run.view(now_ms, self._retry_at, is_bundled=not self.has_script)

    @property
    def has_script(self) -> bool:
        """Whether there is a `leader` script other than the bundled one."""
        program = self.settings.programs.get("leader")
        return program is not None and not program.is_bundled

    def take_transfer_request(self) -> bool:
        """Return whether to transfer leadership because the `leader` script has failed; true only once per failure."""
        wants_transfer, self._wants_transfer = self._wants_transfer, False
        return wants_transfer

    def is_automatic_cleanup(self, seq: int) -> bool:
        """Return whether this is the cleanup run that the guard starts by itself when the lease has ended."""
        return seq in self._automatic_cleanup

    @property
    def deadline(self) -> float:
        """When the backoff of a failed script ends, so that `observe` must be called; otherwise infinite."""
        leader_retry_at = math.inf if self._retry_at is None else self._retry_at
        return math.inf if self._stopped else min(leader_retry_at, self._role_retry_at)

    def observe(self, now: NodeRole, now_ms: float) -> list[ScriptOrder]:
        """Return the guard's orders to run or end scripts for this role: none after `stop`, hardly any in a pause."""
        if self._stopped:
            return []
        self._observe_leader(now)
        orders: list[ScriptOrder] = []
        self._role_retry_at = math.inf
        if self._role is None:
            reason = "recovery" if self.settings.interrupted else "startup"
            orders += self._change("follower", now._replace(reason=reason))
        if self._retry_at is not None and now_ms >= self._retry_at:
            self._retry_at, self._retry_is_due = None, True
        if now.paused:
            return orders
        leads = now.role == Role.LEADER
        if self._role == "leader" and not (leads and now.term == self._leader_term):
            if self.is_stopping:
                return orders + self.stop(now)
            failed = self._failed_term == self._leader_term
            orders += self._change("follower", now._replace(reason="hook_failed") if failed else now)
        serves = now.holds_lease if "leader" in self.settings.programs else now.established
        if leads and serves and now.may_start and now.term > self._leader_term:
            self._leader_term = now.term
            orders += self._change("leader", now)
        elif self._retry_is_due and now.may_start and self._role == "leader":
            self._failed_term, self._retry_is_due = 0, False
            orders += [self._run("leader", "leader", now)]
        return orders or self._next_notification(now) or self._next_retry(now, now_ms)

    def stop(self, now: NodeRole) -> list[ScriptOrder]:
        """Return the orders of a clean stop: `leader` is ended, then `stop` runs, or `follower` if there is no `stop`.

        Only one of them runs, because the guard skips all waiting runs but the newest.
        """
        if self._stopped:
            return []
        self._stopped = True
        last = now._replace(reason="shutdown")
        self._observe_leader(last)
        if "stop" in self.settings.programs:
            previous, self._role = self._role, "follower"
            return [self._run("stop", previous, last)]
        return self._change("follower", last) if self._role == "leader" else []

    def reported(self, report: Mapping[str, Any], now_ms: float) -> dict[str, Any] | None:
        """Handle a report of the guard; return the data of the `hook` event for it, or None."""
        seq = report.get("seq", 0)
        if seq in self._automatic_cleanup:
            self._active[seq] = self._automatic_cleanup.pop(seq)
        run = self._active.get(seq) or self._failed_cleanup.get(seq)
        if run is None:
            return None
        kind = report["kind"]
        if kind == "started" and run.event == "leader":
            self.cleanup_failure = ""  # What was not undone is in use again.
            self._owes_cleanup = True
            self._set_leader_run(seq if self._role == "leader" else 0)
        output = self._last_run.reported(seq, run.event, run.term, report, now_ms)
        if kind in ("ended", "skipped", "failed"):
            self._active.pop(seq, None)
        if (end := as_end_report(report)) is not None and run.event == "leader":
            self._handle_leader_end(run, end, now_ms)
        elif end is not None and run.event in RETRIED_EVENTS:
            self._handle_role_script_end(run, end, now_ms)
        data = {"hook": run.hook, "seq": seq, "event": run.event, "term": run.term, "state": _state(report)}
        for name in ("line", "stream", "exit_code", "signal", "reason", "duration_ms", "at_ms"):
            if report.get(name) is not None:
                data[name] = report[name]
        if self.settings.programs[run.event].is_bundled:
            data["is_bundled"] = True
        if output:
            data["output"] = output
        if kind in ("exited", "dropped", "stuck"):
            data |= {"stream": "guard", "line": _report_text(report)}
        return data

    # Failures

    def _handle_role_script_end(self, run: _OrderedRun, report: EndReport, now_ms: float) -> None:
        if report["reason"] in _NOT_FAILURES:
            return
        failure = "" if (report["reason"], report["exit_code"]) == ("exit", 0) else ending(report)
        if run.event == "follower":
            self.cleanup_failure, self._owes_cleanup = failure, self._owes_cleanup and bool(failure)
            self._failed_cleanup = {report["seq"]: run} if failure else {}
        elif run.leader != self._leader or run.leader == self.settings.node:
            return  # Such a run does not show whether this node follows the current leader.
        if not failure:
            self.check_context = self.check_context._replace(role_run=report["seq"])
        if self.settings.retries(run.event):
            self._retries[run.event].finished(failure, now_ms)

    def _next_retry(self, now: NodeRole, now_ms: float) -> list[ScriptOrder]:
        """Return the order that repeats a failed role script, if that is due and holds up no other script."""
        if self._role == "leader" or self._active or (now.role == Role.LEADER and now.may_start):
            return []
        events = RETRIED_EVENTS if now.leader not in (None, self.settings.node) else ("follower",)
        event = min(events, key=lambda each: self._retries[each].due_at)
        if now_ms < self._retries[event].due_at:
            self._role_retry_at = self._retries[event].due_at
            return []
        self._retries[event].ordered(is_retry=True)
        first = self._first_tries[event]
        return [self._order(event, self._context(first.previous, now._replace(reason=first.reason)), None)]

    def _handle_leader_end(self, run: _OrderedRun, report: EndReport, now_ms: float) -> None:
        program = self.settings.programs["leader"]
        if (
            report["reason"] in _NOT_FAILURES
            or self._role != "leader"
            or run.term != self._leader_term
            or self._stopped
        ):
            return
        code = report["exit_code"]
        if code == 0 and program.mode is not Mode.SERVICE:
            self._retry_delay_ms = RETRY_DELAY_LOWER_MS
            return
        self.failure = ending(report)
        self._last_run.failed()
        if report.get("duration_ms", 0) > RETRY_DELAY_UPPER_MS:
            self._retry_delay_ms = RETRY_DELAY_LOWER_MS  # The script had worked for longer than the longest delay.
        retries = code == RUN_AGAIN or (program.on_failure is OnFailure.RETRY and code not in CANNOT_RUN)
        if program.on_failure is OnFailure.IGNORE and not retries and code not in CANNOT_RUN:
            return
        self._set_leader_run(0)
        self._retry_at = float("inf") if code in CANNOT_RUN else now_ms + self._retry_delay_ms
        self._retry_delay_ms = min(RETRY_DELAY_UPPER_MS, 2 * self._retry_delay_ms)
        self._retries_here, self._wants_transfer = retries, not retries
        if self._wants_transfer:
            self._failed_term = run.term

    def _set_leader_run(self, seq: int) -> None:
        self.check_context = self.check_context._replace(leader_run=seq)

    # Orders

    def _change(self, role: str, now: NodeRole) -> list[ScriptOrder]:
        previous, self._role = self._role, role
        self._retry_is_due = False
        self._set_leader_run(now.term if role == "leader" and role not in self.settings.programs else 0)
        if role == "leader":
            self._retries["leader_changed"] = Retry()
        if role in self.settings.programs:
            return [self._run(role, previous, now)]
        # No run replaces the leader script, so it is ended explicitly.
        return [{"kind": "end"}] if previous == "leader" and "leader" in self.settings.programs else []

    def _run(self, event: str, previous: str | None, now: NodeRole) -> RunOrder:
        follows, self._leader_run = self._leader_run, None
        order = self._first_try(event, self._context(previous, now), follows)
        if event == "leader":
            self._leader_run = self._seq
            self._retries["follower"].ordered(is_retry=False)
            if "follower" in self.settings.programs:
                order["afterwards"] = self._afterwards(now)
        return order

    def _afterwards(self, now: NodeRole) -> RunOrder:
        """Return the cleanup run that the guard starts by itself if this node dies or loses its quorum as leader."""
        order = self._order("follower", self._context("leader", now, role="follower"), self._leader_run)
        del order["env"]["ZRAFT_REASON"]  # The guard adds the reason.
        self._automatic_cleanup = {order["seq"]: self._active.pop(order["seq"])}
        return order

    def _first_try(self, event: str, now: RunContext, follows: int | None) -> RunOrder:
        self._first_tries[event] = now
        return self._order(event, now, follows)

    def _order(self, event: str, now: RunContext, follows: int | None) -> RunOrder:
        if event in CLEANERS and now.leader == self.settings.node:  # It leads no longer when this script runs.
            now = msgspec.structs.replace(now, leader=None, leader_before=now.leader)
        self._seq += 1
        self._active[self._seq] = _OrderedRun(event, self.settings.programs[event].argv[0], now.term, now.leader)
        return run_order(self.settings, event, self._seq, now, follows=follows)

    def _context(self, previous: str | None, now: NodeRole, role: str | None = None) -> RunContext:
        before = self._leader_before if now.leader else self._leader
        new_role = role or self._role or "follower"
        return RunContext(new_role, previous, now.term, now.reason, now.leader, before, now.commit_index)

    # Notifications: `candidate` and `leader_changed`

    def _observe_leader(self, now: NodeRole) -> None:
        if (now.leader or "") != self.check_context.leader:
            host = self.settings.host_of(now.leader)
            self.check_context = self.check_context._replace(leader=now.leader or "", leader_host=host)
        if now.leader is not None and now.leader != self._leader:
            self._retries["leader_changed"].ordered(is_retry=False)
            self._leader_before, self._leader = self._leader, now.leader
            self._add_notification("leader_changed", now)
        if now.role == Role.CANDIDATE and now.term > self._campaigned:
            self._campaigned = now.term
            self._add_notification("candidate", now)

    def _add_notification(self, event: str, now: NodeRole) -> None:
        if event in self.settings.programs and self._role is not None:
            self._notifications[event] = self._context(self._role, now)

    def _next_notification(self, now: NodeRole) -> list[ScriptOrder]:
        """Return the order for a `candidate` or `leader_changed` script, but only if it would replace no run."""
        event = next((each for each in self._notifications if each == "candidate" or now.leader is not None), None)
        if event is None or self._active:
            return []
        return [self._first_try(event, self._notifications.pop(event), None)]


def _state(report: Mapping[str, Any]) -> str:
    """Return the state of the run for the `hook` event."""
    kind: str = report["kind"]
    if kind == "ended":
        return "ended" if report["reason"] == "exit" else "killed"
    return _STATES.get(kind, kind)


def _report_text(report: Mapping[str, Any]) -> str:
    """Return the text of a report that is neither output of the script nor its end."""
    if report["kind"] == "dropped":
        return f"({report['lines']} lines of output dropped)"
    pids = ", ".join(map(str, report["left"] if report["kind"] == "exited" else report["pids"]))
    if report["kind"] == "exited" and report.get("signal") == SIGTERM:  # A shell ends before its command does.
        return f"(waiting for process {pids} to end)"
    if report["kind"] == "exited":
        return f"(the script has exited; still running: process {pids})"
    return f"(not ended by SIGKILL yet: process {pids})"


def free_from(held: HeldLease | None, since_ms: float, shown: bool, others: Collection[NodeId], drift: float) -> float:
    """Return the time from which a leader may acquire the script lease, given the last lease in the log, `held`.

    `since_ms` is when that lease ended at the latest, by this leader's clock: when this leader won, or later, when it
    noticed that the holder was removed. `shown` says that a notice proves that nothing is left of the lease's script.
    `drift` is `clock_drift_max`.

    `others` are the other members. An old lease of this node itself never causes an endless wait, because the lock of
    its guards keeps its scripts apart.
    """
    if held is None or shown:
        return since_ms
    if held.unbounded and held.lease.node in others:
        # The script may run without a deadline. Only a notice or the removal of its node ends the wait.
        return float("inf")
    return since_ms + held.lease.handover_ms * (1 + drift) / (1 - drift)


class Part(NamedTuple):
    """One named part of the longest time that the next leader waits before it runs its script."""

    what: str
    ms: int


def parts(settings: HookSettings) -> list[Part]:
    """Return the parts that add up to `HookSettings.handover_ms`."""
    end = [Part("grace", settings.grace_ms), Part("kill margin", settings.kill_margin_ms)]
    found = [Part("yield after", settings.yield_after_ms), *end]
    if settings.cleaner is not None:
        found += [Part(settings.cleaner, settings.programs[settings.cleaner].timeout_ms or 0), *end]
    assert sum(part.ms for part in found) == settings.handover_ms, "the parts do not add up to handover_ms"
    return found


def waits_ms(settings: HookSettings) -> int:
    """Return how long the next leader waits at most before it runs its script, allowing for clock drift."""
    drift = settings.clock_drift_max
    return math.ceil(settings.handover_ms * (1 + drift) / (1 - drift))


def sentence(settings: HookSettings) -> str:
    """Return a sentence that explains how long the next leader waits before it runs its script."""
    total = " + ".join(f"{part.what} {part.ms:,} ms" for part in parts(settings))
    handover, drift = settings.handover_ms, settings.clock_drift_max
    unless = "unless a notice proves earlier that nothing is left"
    if drift == 0:
        return f"{total} = handover {handover:,} ms; the next leader waits that long, {unless}"
    return (
        f"{total} = handover {handover:,} ms; if clock rates deviate by {100 * drift:g} % the next leader waits"
        f" {waits_ms(settings):,} ms ({handover:,} x {1 + drift:g} / {1 - drift:g}), {unless}"
    )
