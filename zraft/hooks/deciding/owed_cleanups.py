"""Answers questions about this node's pending cleanups. No I/O.

A cleanup is the run of the follower hook, or of the stop hook, that undoes a run of the leader hook. Until it has
succeeded, it is *owed*. `zraft.hooks.pending_cleanups` keeps the list, also across restarts of the node.

A cleanup is *lasting* if its run has started a service that outlasts the hook. Its `links` say in which release that
has run. The node is the *holder* while it has the script lease; the newest cleanup is then that of the running job.
"""

from msgspec.structs import replace

from zraft.hooks.cleanup_settings import new_cleanup, place_to_repair
from zraft.hooks.deciding.lifecycle import Lifecycle
from zraft.hooks.guard.script_lease import CLEANUP_EVENTS
from zraft.hooks.pending_cleanups import PendingCleanup, PendingCleanups
from zraft.hooks.programs import HookSettings
from zraft.wire.event_types import HookEvent
from zraft.wire.script_exit import ScriptExit


class Cleanups:
    """The runs of the leader hook that no cleanup has undone."""

    def __init__(self, settings: HookSettings, life: Lifecycle) -> None:
        self._settings = settings
        self._are_of_earlier_boot = settings.cleanup.blocks and settings.rebooted_term > 0
        self._life = life
        self.pending = PendingCleanups(
            new_cleanup(settings), settings.pending, ignores_failures=not settings.retries("follower")
        )
        has_opted_out = settings.has_job and bool(settings.cleanup.own) and not settings.cleanup.blocking
        self.is_excused = has_opted_out and bool(self.pending.owed) and not settings.interrupted
        """Whether the earlier job counts as down, although its cleanup has not succeeded: the hook no longer blocks."""
        if self.pending.lost:
            self.is_excused = settings.rebooted_term > 0  # The host counts as powered off.
        if self.is_excused:
            self.pending.lost = []
        self.has_hook = "follower" in settings.cleanup.own
        """Whether there is a follower hook that does more than the bundled one, or than removing floating IPs."""

    @property
    def due(self) -> list[PendingCleanup]:
        """The pending cleanups, without that of the job's current run."""
        return self.pending.owed[:-1] if self._life.is_holder else self.pending.owed

    @property
    def is_owed(self) -> bool:
        """Whether a cleanup is due that matters: its run has left a service, or the user has a follower hook."""
        return bool(self.pending.lost) or any(each.is_lasting or self.has_hook for each in self.due)

    @property
    def lacks_hook(self) -> bool:
        """Whether the leader hook starts a service that outlasts it, and no follower hook of the user stops that."""
        return not self.has_hook and any(each.is_lasting for each in (self.pending.new, *self.pending.owed))

    @property
    def to_repair(self) -> str:
        """The file or directory of the newest due cleanup that has failed; empty if none has."""
        failed = [each for each in self.due if each.has_failed]
        return place_to_repair(self._settings, failed[-1].links) if failed else ""

    def why_left_up(self) -> str:
        """Return why the service may outlast a node that has stopped; empty if no cleanup of the user is pending."""
        if self.pending.lost:
            return "the hook that stops it is no longer configured"
        hooks = " or ".join(self._settings.cleanup.own)
        if not (hooks and self._settings.has_job and self.pending.owed):
            return ""
        has_failed = any(each.has_failed for each in self.pending.owed)
        return f"its {hooks} hook {'failed' if has_failed else 'did not finish'}"

    def uncleaned_releases(self) -> list[str]:
        """Return where a cleanup is owed for runs before the newest one, as `place_to_repair` names it."""
        return [place_to_repair(self._settings, each.links) for each in self.pending.owed[:-1]]

    def follow(self, event: HookEvent, *, has_leader_hook_succeeded: bool) -> HookEvent:
        """Update the pending cleanups from a `hook` event; return the event with those that it must record."""
        self.pending.observe(event)
        if event.event == "leader" and has_leader_hook_succeeded:
            self.pending.script_exited()
        end = ScriptExit.of_event(event)
        self._are_of_earlier_boot &= event.event != "leader"
        if event.event in CLEANUP_EVENTS and end is not None and not end.has_code_0:
            event = replace(event, to_repair=self.to_repair)
            if self._are_of_earlier_boot:  # The host counts as powered off, so one try is enough.
                del self.pending.owed[-1:]
        return self.pending.for_record(event)
