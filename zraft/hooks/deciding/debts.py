"""Tracks the runs of the `leader` script that no cleanup has undone. No I/O.

Each start of that script is a debt, and a cleanup that succeeds settles it. A new run usually takes the debt of the
last one over, since it uses the same service. But a start script in another release may start a second service. Then
both debts stand, and each needs a cleanup in its own release, the newest first.

The debts follow from the `hook` events, so the node's next process finds them by reading those again. Old events are
deleted, and a cleanup may fail for days. So the events of a cleanup also carry the debts that remain, as ``owed``.
"""

from collections.abc import Iterable

import msgspec
from msgspec.structs import replace

from zraft.hooks.guard.script_lease import CLEANERS
from zraft.system.links import is_switched
from zraft.wire.decoding import convert
from zraft.wire.event_types import HookEvent, HookState
from zraft.wire.script_exit import Result, result_of

DEBTS_MAX = 16
"""They must fit into an event. Beyond this the oldest is dropped, of which the status has long warned."""


class Debt(msgspec.Struct, frozen=True, omit_defaults=True):
    """A run of the `leader` script that no cleanup has undone."""

    job: int = 0
    """Stands for the definition of that script; 0 if the run needs no cleanup, or was recorded up to 0.17."""
    cleaner: str = ""
    """The event of the user's script that undoes it: ``follower``, or else ``stop``; empty if there is neither."""
    cleanup: int = 0
    """Stands for the definition of that script."""
    is_lasting: bool = False
    """Whether it was the run of a start script: a oneshot, or a script without a mode that has exited with 0."""
    links: str = ""
    """The snapshot of `zraft.system.links` from its start."""
    has_failed: bool = False
    """Whether a cleanup has failed to undo it."""

    def is_given_up_for(self, new: "Debt") -> bool:
        """Return whether a node with the definitions of `new` has neither the script of this run nor its cleanup."""
        return self.job not in (0, new.job) and not (self.cleaner and self.cleanup == new.cleanup)

    def inherited_by(self, new: "Debt") -> "Debt":
        """Return this debt under the definitions of `new`. Another cleanup script need not exist in the old release."""
        links = self.links if self.cleanup in (0, new.cleanup) else ""
        is_lasting = self.is_lasting if self.job else new.is_lasting
        return replace(new, is_lasting=is_lasting, links=links, has_failed=self.has_failed)


class Debts:
    """The debts of a node, which begins with those of its `earlier` processes. `new` is the debt of a new run.

    With `ignores_failures`, a cleanup that has failed is not kept beyond the next run.
    """

    def __init__(self, new: Debt, earlier: Iterable[Debt] = (), *, ignores_failures: bool = False) -> None:
        self.new = new
        self._ignores_failures = ignores_failures
        self._recorded = [*earlier]
        self.owed = [each.inherited_by(new) for each in self._recorded if not each.is_given_up_for(new)]
        """The oldest comes first."""
        self._cleanup_links = ""
        """The links that the last cleanup has followed."""

    @property
    def links(self) -> str:
        """The links that the next cleanup must follow."""
        return self.owed[-1].links if self.owed else ""

    def observe(self, event: HookEvent) -> None:
        """Handle a `hook` event, whether it is new or recorded."""
        if event.owed is not None:
            self.owed = convert(event.owed, list[Debt])
        elif event.event == "leader":
            has_ended = event.state in (HookState.ENDED, HookState.KILLED)
            is_unrecorded = has_ended and not self.owed  # The node died as the script started.
            if event.state == HookState.STARTED or is_unrecorded:
                self._begin(event.links)
        elif event.event in CLEANERS and event.state == HookState.STARTED:
            self._cleanup_links = event.links
            if self.owed and not self.owed[-1].job:  # Only the guard has recorded that run.
                self.owed[-1] = replace(self.owed[-1], links=self._cleanup_links)
        elif event.event in CLEANERS and event.is_over:
            self._cleanup_ended(event.event, has_succeeded=result_of(event) is Result.SUCCEEDED)

    def script_exited(self) -> None:
        """Record that the newest run, of a script without a mode, has exited with 0."""
        if self.owed and self.new.job:
            self.owed[-1] = replace(self.owed[-1], is_lasting=True)

    def for_record(self, event: HookEvent) -> HookEvent:
        """Return a new event with the debts that it must record, once it is observed."""
        is_of_run = event.event == "leader" and event.state in (HookState.STARTED, HookState.ENDED)
        is_of_cleanup = event.event in CLEANERS and event.is_over
        if not (is_of_run or is_of_cleanup) or not any(each.job for each in (*self._recorded, *self.owed)):
            return event
        self._recorded = [*self.owed]
        return replace(event, owed=msgspec.to_builtins(self.owed))

    def _begin(self, links: str) -> None:
        others = [each for each in self.owed if each.is_lasting and is_switched(each.links, links)]
        if self._ignores_failures:
            others = [each for each in others if not each.has_failed]
        is_lasting = self.new.is_lasting or any(each.is_lasting for each in self.owed)
        self.owed = [*others, replace(self.new, is_lasting=is_lasting, links=links)][-DEBTS_MAX:]
        self._cleanup_links = ""

    def _cleanup_ended(self, event: str, *, has_succeeded: bool) -> None:
        if not self.owed:
            return
        debt = self.owed[-1]
        if debt.is_lasting and event not in ("stop", debt.cleaner):
            return  # The bundled follower script stops nothing.
        if not has_succeeded:
            self.owed[-1] = replace(debt, has_failed=True)
        elif not is_switched(debt.links, self._cleanup_links):
            self.owed.pop()
