"""Tracks pending cleanups: the runs of the leader hook that no follower hook or stop hook has undone yet. No I/O.

Each start of the leader hook adds one, and a cleanup that succeeds removes it. A new run usually takes over that of the
last run, since it uses the same service. But after a deployment has switched a link such as ``current``, a hook that
only starts a service may start a second one, from the new release. Then both remain, and each runs in its own release,
the newest first.

They follow from the `hook` events, so the node's next process finds them by reading those again. Old events are
deleted, and a cleanup may fail for days. So the events of a cleanup also carry those that remain, as ``owed``.

A pending cleanup is *lost* if the node has restarted without its hook. It then counts as failed, until that hook is
back, or the operator says that the service is down.
"""

from collections.abc import Iterable

import msgspec
from msgspec.structs import replace

from zraft.hooks.guard.script_lease import CLEANUP_EVENTS
from zraft.system.links import is_switched
from zraft.wire.decoding import convert
from zraft.wire.event_types import HookEvent, HookState
from zraft.wire.script_exit import Result, result_of

PENDING_MAX = 16
"""The list must fit into an event. Beyond this number the oldest is dropped; the status has long warned of it."""


class PendingCleanup(msgspec.Struct, frozen=True, omit_defaults=True):
    """A pending cleanup: a run of the leader hook that has not been undone. The field names are stored in events."""

    job: int = 0
    """A checksum of the leader hook's definition; 0 if the run needs no cleanup.

    Old data: it is also 0 in the events of 0.17 and earlier.
    """
    event: str = msgspec.field(default="", name="cleaner")
    """The event of the user's hook that undoes it: ``follower``, or else ``stop``; empty if there is neither."""
    cleanup: int = 0
    """A checksum of the definition of that cleanup hook."""
    is_lasting: bool = False
    """Whether the run's effects outlast it: the hook is a oneshot, or is no service and has exited with 0."""
    links: str = ""
    """Where the symbolic links pointed when the run started, as a snapshot of `zraft.system.links`."""
    has_failed: bool = False
    """Whether a cleanup has failed to undo it."""
    is_optional: bool = False
    """Whether the follower hook has ``on_failure: ignore``."""

    def is_lost_for(self, new: PendingCleanup) -> bool:
        """Return whether this cleanup needs a hook that the configuration of `new` no longer has."""
        is_needed = self.event == "follower" or (self.event == "stop" and self.is_lasting)
        return is_needed and not self.is_optional and (not new.event or self.is_given_up_for(new))

    def is_given_up_for(self, new: PendingCleanup) -> bool:
        """Return whether both the leader hook and its cleanup hook have been replaced.

        `new` is the cleanup that a run would need under the current configuration.
        """
        has_other_job = self.job not in (0, new.job)  # 0 is no checksum, so it shows no change.
        has_same_cleanup = self.event and self.cleanup == new.cleanup
        return has_other_job and not has_same_cleanup

    def inherited_by(self, new: PendingCleanup) -> PendingCleanup:
        """Return this cleanup with the checksums of `new`, which stands for the current configuration.

        The links stay, also for a changed cleanup hook: in another release it could succeed, and miss the service.
        """
        is_lasting = self.is_lasting if self.job else new.is_lasting
        return replace(new, is_lasting=is_lasting, links=self.links, has_failed=self.has_failed)


class PendingCleanups:
    """The pending cleanups of a node, at first those of its `earlier` processes. `new` is that of a new run.

    With `ignores_failures`, a cleanup that has failed is not kept beyond the next run.
    """

    def __init__(
        self, new: PendingCleanup, earlier: Iterable[PendingCleanup] = (), *, ignores_failures: bool = False
    ) -> None:
        self.new = new
        self._ignores_failures = ignores_failures
        self._recorded = [*earlier]
        """The list as the last event with ``owed`` has them."""
        self.lost = [each for each in self._recorded if each.is_lost_for(new)]
        """The cleanups that no present hook can run."""
        kept = (each for each in self._recorded if not (each.is_lost_for(new) or each.is_given_up_for(new)))
        self.owed = [each.inherited_by(new) for each in kept]
        """The others, the oldest first."""
        self._cleanup_links = ""
        """The links that the last cleanup has followed."""

    @property
    def all(self) -> tuple[PendingCleanup, ...]:
        """The lost and the owed cleanups."""
        return (*self.lost, *self.owed)

    @property
    def links(self) -> str:
        """The links that the next cleanup must follow."""
        return self.owed[-1].links if self.owed else ""

    def observe(self, event: HookEvent) -> None:
        """Handle a `hook` event, whether it is new or recorded."""
        if event.owed is not None:  # The event has the whole list, as `for_record` has stored it.
            self.owed = convert(event.owed, list[PendingCleanup])
            self.lost = []
        elif event.event == "leader":
            has_ended = event.state in (HookState.ENDED, HookState.KILLED)
            is_unrecorded = has_ended and not self.owed  # The node died as the hook started.
            if event.state == HookState.STARTED or is_unrecorded:
                self._begin(event.links)
        elif event.event in CLEANUP_EVENTS and event.state == HookState.STARTED:
            self._cleanup_links = event.links
            if self.owed and not self.owed[-1].job:  # Only the guard has recorded that run.
                self.owed[-1] = replace(self.owed[-1], links=self._cleanup_links)
        elif event.event in CLEANUP_EVENTS and event.is_over:
            self._cleanup_ended(event.event, has_succeeded=result_of(event) is Result.SUCCEEDED)

    def script_exited(self) -> None:
        """Record that the newest run, of a hook that is no service, has exited with 0."""
        if self.owed and self.new.job:
            self.owed[-1] = replace(self.owed[-1], is_lasting=True)

    def for_record(self, event: HookEvent) -> HookEvent:
        """Return an event with the pending cleanups in ``owed``, if it must record them. Call `observe` first."""
        is_of_run = event.event == "leader" and event.state in (HookState.STARTED, HookState.ENDED)
        is_of_cleanup = event.event in CLEANUP_EVENTS and event.is_over
        if not (is_of_run or is_of_cleanup):
            return event
        if not any(each.job for each in (*self._recorded, *self.owed)):  # No run needs a cleanup, or has needed one.
            return event
        self._recorded = [*self.all]
        return replace(event, owed=msgspec.to_builtins(self._recorded))

    def _begin(self, links: str) -> None:
        """Add a new run's cleanup. It replaces the earlier ones, except for services started from other releases."""
        of_other_releases = [each for each in self.owed if each.is_lasting and is_switched(each.links, links)]
        if self._ignores_failures:
            of_other_releases = [each for each in of_other_releases if not each.has_failed]
        is_lasting = self.new.is_lasting or any(each.is_lasting for each in self.owed)
        cleanup = replace(self.new, is_lasting=is_lasting, links=links)
        self.owed = [*of_other_releases, cleanup][-PENDING_MAX:]
        self.lost = []
        self._cleanup_links = ""

    def _cleanup_ended(self, event: str, *, has_succeeded: bool) -> None:
        """Remove the newest pending cleanup if its hook has succeeded in its release; mark it if the hook failed."""
        if not self.owed:
            return
        cleanup = self.owed[-1]
        if cleanup.is_lasting and event not in ("stop", cleanup.event):
            return  # The bundled follower hook stops nothing.
        if not has_succeeded:
            self.owed[-1] = replace(cleanup, has_failed=True)
        elif not is_switched(cleanup.links, self._cleanup_links):
            self.owed.pop()
