"""The progress and the result of a planned stop. `zraft.replica.job.planned_stop` decides on one. No I/O.

In a planned stop, such as a restart or a drain, the job gets its stop signal and may *finish* its work within the stop
grace. The node keeps the script lease meanwhile.
"""

from msgspec.structs import replace

from zraft.hooks.deciding.lifecycle import Lifecycle
from zraft.wire.event_types import HookEvent
from zraft.wire.script_exit import ExitReason
from zraft.wire.script_lease import Finishing, StopCause, StopResult


class StopProgress:
    """Tracks the newest `leader` run that was ordered to finish."""

    def __init__(self, life: Lifecycle) -> None:
        self._life = life
        self.begin(0, StopCause.RESTART, 0, 0)  # Sets all fields. No run has the number 0.

    def begin(self, seq: int, cause: StopCause, now_ms: float, grace_ms: int) -> None:
        """Record that the run of this number gets its stop signal."""
        self.seq = seq
        self.cause = cause
        self._planned_cause = cause
        """The same as `cause`, unless the stop was called off. `cause` is then a restart, and this is the old cause."""
        self._signalled_at = now_ms
        self._killed_at = now_ms + grace_ms
        """When SIGKILL is due."""
        self.result: StopResult | None = None

    def change_cause(self, cause: StopCause) -> None:
        """Record why the job is finishing now."""
        self.cause = cause
        if cause is not StopCause.RESTART:
            self._planned_cause = cause

    def shorten(self, killed_at: float) -> bool:
        """Move SIGKILL forward for a job that is finishing; return whether that is earlier than before."""
        is_earlier = self._life.is_finishing and killed_at < self._killed_at
        if is_earlier:
            self._killed_at = killed_at
        return is_earlier

    def finishing(self, now_ms: float) -> Finishing | None:
        """Return the progress; None if the job is not finishing."""
        if not self._life.is_finishing:
            return None
        elapsed_ms = max(0, int(now_ms - self._signalled_at))
        return Finishing(self.cause, elapsed_ms, round(self._killed_at - self._signalled_at))

    def with_cause(self, event: HookEvent) -> HookEvent:
        """Return an event with the cause of the planned stop, if it ends the run that was told to finish."""
        if not (event.is_over and event.event == "leader" and event.seq == self.seq):
            return event
        return replace(
            event,
            planned_stop=self._planned_cause.value,
            called_off=self._planned_cause is not self.cause,
            cut_short=event.reason not in (ExitReason.FINISH, ExitReason.EXIT),
        )

    def follow(self, event: HookEvent, now_ms: float) -> HookEvent:
        """Note if an event ends the planned stop, and return the event with what it must record of that.

        The exit status cannot tell whether the time has expired, since SIGKILL may hit only a child.
        """
        event = self.with_cause(event)
        if not event.planned_stop:
            return event
        if event.cut_short:
            self.result = StopResult.CUT_SHORT
        elif now_ms >= self._killed_at:
            self.result = StopResult.GRACE_EXPIRED
        else:
            self.result = StopResult.FINISHED
        return replace(event, grace_expired=self.result is StopResult.GRACE_EXPIRED)
