"""Decides when a node may exchange its hooks for those of a new job, as after ``zraft job set``. No I/O.

From the moment at which new settings wait, the node *retires* the old job: it starts no run of it, and gives up its
script lease (`LeaseHolder.must_end_term`). It keeps the old hooks until no run is active, and no cleanup is pending.
See step 14 in `guarantee`.
"""

from zraft.hooks.deciding.lifecycle import Lifecycle
from zraft.hooks.deciding.ordered_runs import OrderedRuns
from zraft.hooks.deciding.owed_cleanups import Cleanups
from zraft.hooks.deciding.retries import Retry
from zraft.hooks.guard.protocol import ScriptOrder
from zraft.hooks.guard.script_lease import CLEANUP_EVENTS
from zraft.hooks.programs import HookSettings


class Retirement:
    """The settings that wait to replace those of the present job, and what they wait for."""

    successor: HookSettings | None = None
    """The settings of the new job; None if no change waits."""

    def __init__(self, settings: HookSettings, life: Lifecycle, runs: OrderedRuns, cleanups: Cleanups) -> None:
        self._settings = settings
        self._life = life
        self._runs = runs
        self._pending = cleanups.pending
        self.stop_hook = Retry()
        """The retries of the stop hook, if `needs_stop_hook`."""

    def use(self, settings: HookSettings) -> None:
        """Continue the same job with these settings."""
        self._settings = settings

    @property
    def needs_stop_hook(self) -> bool:
        """Whether the old job has no follower hook of the user, so that its stop hook must undo it."""
        return self.successor is not None and self._settings.cleanup.hook == "stop"

    @property
    def awaits_stop_hook(self) -> bool:
        """Whether that hook has yet to succeed."""
        return self.needs_stop_hook and self._keeps_cleanup

    def is_stop_hook_due(self, now_ms: float) -> bool:
        """Return whether to run the stop hook for a job that the node has given up already."""
        is_waiting = self.stop_hook.failure and now_ms < self.stop_hook.due_at
        is_idle = not (self._life.is_holder or self._runs.active)
        return self.awaits_stop_hook and is_idle and not is_waiting

    @property
    def is_free(self) -> bool:
        """Whether a change waits, and the old hooks have nothing more to do than to end."""
        return self.successor is not None and not (self._life.is_holder or self._keeps_cleanup)

    @property
    def is_over(self) -> bool:
        """Whether nothing of the old job is left."""
        return self.is_free and not (self._runs.active or self._life.is_stopped)

    def end_needless_runs(self) -> list[ScriptOrder]:
        """Return the orders that end the hooks which undo no run, or whose failed work passes to the new job."""
        owed = self._pending.owed
        is_undoing = self._runs.has_any("leader") or (bool(owed) and not owed[-1].has_failed)
        needed = ("leader", *CLEANUP_EVENTS) if is_undoing else ()
        needless = [run.event for run in self._runs.active.values() if run.event not in needed]
        return self._runs.kill(*needless, grace_ms=self._settings.grace_ms)

    @property
    def _keeps_cleanup(self) -> bool:
        """Whether the old hooks must stay for a pending cleanup."""
        owed = [each for each in self._pending.owed if each.event]
        new = self.successor
        return bool(owed) and not (owed[-1].has_failed and new is not None and passes_failure_on(self._settings, new))


def passes_failure_on(old: HookSettings, new: HookSettings) -> bool:
    """Return whether a new job may take over a failed cleanup: it repairs the hook, or that hook has opted out."""
    is_repair = new.programs.get("leader") == old.programs.get("leader") and bool(new.cleanup.own)
    has_same_hook = new.programs.get("follower") == old.programs.get("follower")
    return is_repair or (not old.cleanup.blocking and (has_same_hook or not old.retries("follower")))
