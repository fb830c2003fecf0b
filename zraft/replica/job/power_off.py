"""Decides when a leader runs the power-off hook against the last holder of the script lease. No I/O.

The hook can turn off a healthy machine. So it runs only while all of these hold, and is killed when one no longer does:

* This node leads, and would start the job if the last holder's service were down (`last_holder`).
* That lease holder has been silent until the time of `_due_at`.
* A quorum has answered a heartbeat that was sent after that time. So a minority, or a leader that was itself cut off or
  frozen, powers nothing off.

The *holder* is the node that has the last script lease in the log. A leader *awaits* it while it has no evidence that
the holder's service is down. `yield_after_ms` is how long a lease holder may run the job without contact to a quorum,
and `waits_ms` is the longer time for which a new leader waits until a lease has expired.
"""

from collections.abc import Callable
from math import ceil, inf
from typing import NamedTuple

from msgspec.structs import replace

from zraft.hooks.deciding.guarantee import waits_ms
from zraft.hooks.deciding.last_run import ending
from zraft.hooks.deciding.lifecycle import NodeRole
from zraft.hooks.deciding.scheduler import HookScheduler
from zraft.hooks.guard.protocol import ScriptOrder
from zraft.hooks.guard.script_lease import retry_delay_ms
from zraft.raft.types import NodeId, Term
from zraft.replica.job.consensus import Consensus
from zraft.replica.job.last_holder import LastHolder
from zraft.wire.event_types import HookEvent
from zraft.wire.power_off import HolderState, PowerOffView
from zraft.wire.script_exit import Result, ScriptExit
from zraft.wire.script_lease import ScriptLease


class _Attempt(NamedTuple):
    """The runs of the hook for one lease, since its holder was last heard."""

    term: Term
    """The term of the lease."""
    node: NodeId
    began_at: float
    failures: int = 0
    failure: str = ""
    """How the last failed run has ended, as text."""
    retry_at: float = -inf


class PowerOff:
    """Starts, repeats and kills the power-off hook. It does nothing on a node without that hook."""

    def __init__(
        self, raft: Consensus, scheduler: HookScheduler, holder: LastHolder, log: Callable[[str, str], None]
    ) -> None:
        self._raft = raft
        self._scheduler = scheduler
        self._log = log
        self._holder = holder
        self._attempt: _Attempt | None = None
        self._may_go_off_until = -inf
        """Until when the last run may still take effect although its target has been heard, as a queued request can."""
        self._is_about_to_start = False
        """Whether this node would start the job if the last lease holder's service were down."""
        self._outcome: tuple[PowerOffView, float] | None = None
        """How the last attempt has ended, and when; None once its target is heard again."""

    # -- input ---------------------------------------------------------------------------------------------------------

    def heard(self, node: NodeId, term: Term, now: float) -> bool:
        """Note a sign of life of a node that has reached `term`; return whether that ends an attempt."""
        self._holder.heard(node, term, now)
        if self._outcome is not None:
            view, _ = self._outcome
            if view.node == node:
                self._outcome = None
        if self._attempt is None or self._attempt.node != node:
            return False
        self._attempt = None
        return True

    def reported(self, event: HookEvent, now: float) -> None:
        """Handle an event of the hook. A run counts only for its own lease, and only if the holder stayed silent."""
        end = ScriptExit.of_event(event)
        attempt = self._attempt
        if end is None or attempt is None or end.result is Result.STOPPED:
            return
        if end.result is Result.SUCCEEDED:
            self._holder.powered_off_term = attempt.term
            self._outcome = PowerOffView(attempt.node, HolderState.POWERED_OFF), now
            self._log("WARNING", f"powered off {attempt.node}")
            return
        failures = attempt.failures + 1
        self._attempt = attempt._replace(
            failures=failures, failure=ending(end), retry_at=now + retry_delay_ms(failures)
        )

    def lease_requested(self, now: float) -> None:
        """Note that this leader requests its lease. If it still awaits the holder, it has given up the power-off."""
        attempt = self._attempt_for(self._holder.awaited)
        if attempt is not None:
            self._outcome = PowerOffView(attempt.node, HolderState.UNCONFIRMED, attempt.failure), now
            self._log("WARNING", f"starting the job although {attempt.node} is not powered off; it may still run there")

    # -- one turn ------------------------------------------------------------------------------------------------------

    def blocks(self, now: float) -> bool:
        """Return whether the leader must keep waiting although the last lease has expired."""
        lease = self._holder.awaited
        if lease is None:
            return False
        attempt = self._attempt_for(lease)
        settings = self._scheduler.settings
        if attempt is None or settings.must_power_off:
            return True
        is_hanging = now >= attempt.began_at + waits_ms(settings)
        return not (attempt.failures or is_hanging)

    def advance(self, role: NodeRole, elected_at: float, now: float, *, wants_lease: bool) -> list[ScriptOrder]:
        """Return the orders that start the hook, or that kill it once it is no longer due."""
        scheduler = self._scheduler
        self._is_about_to_start = wants_lease and not scheduler.is_stopping
        lease = self._holder.awaited if self._is_about_to_start else None
        attempt = self._attempt_for(lease)
        if attempt is None:
            self._forget_interrupted_attempt()
        if scheduler.runs.has_any("power_off"):
            return scheduler.runs.kill("power_off") if attempt is None else []
        if lease is None:
            return []
        due_at = self._due_at(lease, elected_at)
        if attempt is not None:
            due_at = max(due_at, attempt.retry_at)
        has_fresh_quorum = now < self._raft.confirmed_at + scheduler.settings.yield_after_ms
        if self._raft.confirmed_at < due_at or not has_fresh_quorum:
            return []
        if scheduler.runs.active:  # The hook starts only once no other one runs.
            return scheduler.runs.kill("candidate", "leader_changed")
        self._attempt = attempt or _Attempt(lease.term, lease.node, now)
        self._may_go_off_until = now + (scheduler.settings.programs["power_off"].timeout_ms or 0)
        self._log("WARNING", f"powering off {lease.node}: it is silent, and the job of term {lease.term} may run there")
        return [scheduler.power_off(lease.node, role)]

    def _forget_interrupted_attempt(self) -> None:
        """Forget an attempt that has not failed, so that it is made again and `blocks` does not take it for hung.

        A failed attempt is kept. Each retry of this node's follower hook interrupts the attempt too, so with the
        setting ``wait`` the leader might otherwise never see the failure after which it may start the job.
        """
        if self._attempt is not None and not self._attempt.failures:
            self._attempt = None

    def _attempt_for(self, lease: ScriptLease | None) -> _Attempt | None:
        if lease is None or self._attempt is None or self._attempt.term != lease.term:
            return None
        return self._attempt

    def _due_at(self, lease: ScriptLease, elected_at: float) -> float:
        """Return when the holder has been silent for long enough.

        After its election, the leader waits as long again as the holder had been silent before, within a short and a
        long limit. A holder that was heard since the election, or in a later term, gets more time.
        """
        if lease.node == self._raft.id:
            return inf
        settings = self._scheduler.settings
        short_ms = max(settings.yield_after_ms, self._raft.settings.election_timeout_upper_ms)
        long_ms = max(short_ms, waits_ms(settings))
        contact = self._holder.contact(lease.node)
        # After a long outage, such as a cold start or the restart of a switch, the holder may be the last to return.
        silence_ms = elected_at - contact.heard_at
        due_at = elected_at + min(max(short_ms, silence_ms), long_ms)
        has_outlived_term = contact.heard_at >= elected_at or contact.term > lease.term
        if not has_outlived_term:
            return due_at
        # Its node is probably only restarting, unless an earlier run has turned it off after all.
        silence_limit_ms = short_ms if contact.heard_at < self._may_go_off_until else long_ms
        return max(due_at, contact.heard_at + silence_limit_ms)

    # -- the status ----------------------------------------------------------------------------------------------------

    def view(self, elected_at: float, free_from: float, now: float) -> PowerOffView | None:
        """Return what this leader knows of the holder; None if there is nothing to say."""
        lease = self._holder.awaited
        if lease is None:
            return self._outcome_view(now)
        return self._view_of(lease, elected_at, free_from, now)

    def _outcome_view(self, now: float) -> PowerOffView | None:
        if self._outcome is None:
            return None
        view, ended_at = self._outcome
        return replace(view, ago_ms=int(now - ended_at)) if view.node in self._raft.peers else None

    def _view_of(self, lease: ScriptLease, elected_at: float, free_from: float, now: float) -> PowerOffView:
        node = lease.node
        attempt = self._attempt_for(lease)
        if attempt is not None and attempt.failures:
            starts_in_ms = _time_until(free_from, now)
            return PowerOffView(node, HolderState.POWER_OFF_FAILED, attempt.failure, starts_in_ms=starts_in_ms)
        if attempt is not None and self._scheduler.runs.has_any("power_off"):
            return PowerOffView(node, HolderState.POWERING_OFF)
        contact = self._holder.contact(node)
        is_own = node == self._raft.id
        failure = self._holder.failure
        if is_own or now < contact.heard_at + self._scheduler.settings.yield_after_ms:
            return PowerOffView(node, HolderState.STOP_FAILED if failure else HolderState.STOPPING, failure)
        due_in_ms = _time_until(self._due_at(lease, elected_at), now) if self._is_about_to_start else None
        return PowerOffView(node, HolderState.SILENT, failure, due_in_ms)


def _time_until(at_ms: float, now: float) -> int | None:
    return None if at_ms == inf else max(0, ceil(at_ms - now))
