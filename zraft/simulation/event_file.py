"""What a simulated host keeps for the job's history: the `run` events, and the reports of guards without their node."""

from zraft.simulation.timeline import Timeline
from zraft.wire.event_reading import Decoded, decoded
from zraft.wire.event_types import HookEvent
from zraft.wire.events import Event
from zraft.wire.run_record import RunRecord

SYNC_MS = 1_000.0
"""How long an event may wait for a sync, as on a real node."""


class SimulatedEventFile:
    """Takes the place of `EventFile`, and of the file that an orphaned guard writes."""

    def __init__(self, timeline: Timeline) -> None:
        self._timeline = timeline
        self._written_at: list[float] = []
        self.events: list[Decoded] = []
        self.late: list[HookEvent] = []
        """The reports of orphaned guards that no process has read."""
        self.job_life = ""
        """The process that has last started the job."""

    def record(self, event: Event) -> None:
        """Write an event, if the history needs it."""
        if event.kind == "run":
            self.events += decoded([event])
            self._written_at.append(self._timeline.now)

    def records(self) -> list[RunRecord]:
        """Return the records for a process that starts."""
        return [body for _, body in self.events if isinstance(body, RunRecord)]

    def take_late(self) -> list[HookEvent]:
        """Return the reports of orphaned guards, and delete them."""
        late = self.late
        self.late = []
        return late

    def lose(self, last_ms: float) -> None:
        """Lose the events of the last time, and the reports of guards, which are never synced."""
        self.late = []
        while self._written_at and self._written_at[-1] > self._timeline.now - last_ms:
            self._written_at.pop()
            self.events.pop()
