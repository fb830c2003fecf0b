# jobs.py
import msgspec

import zraft

HOLD_MS = 10_000
"""How long a worker has for a job. Then another worker gets it."""


class Job(msgspec.Struct):
    number: int
    task: str
    due_ms: int = 0
    tries: int = 0


class QueueEmpty(Exception):
    """No job waits."""


class Jobs(zraft.Replicated):
    version = 2
    errors = (QueueEmpty,)

    added: int = 0
    waiting: list[Job] = []
    taken: dict[int, Job] = {}

    @zraft.command
    def add(self, task: str) -> int:
        """Add a job, and return its number."""
        if self.at.version >= 2:  # A task that waits is not added again.
            for job in self.waiting:
                if job.task == task:
                    return job.number
        self.added += 1
        self.waiting.append(Job(self.added, task))
        return self.added

    @zraft.command
    def take(self) -> Job:
        """Return a job whose worker has vanished, or else the oldest one that waits."""
        job = next((each for each in self.taken.values() if each.due_ms <= self.at.time_ms), None)
        if job is None:
            if not self.waiting:
                raise QueueEmpty
            job = self.waiting.pop(0)
        job.due_ms = self.at.time_ms + HOLD_MS
        job.tries += 1
        self.taken[job.number] = job
        return job

    @zraft.command
    def finish(self, number: int) -> bool:
        """Forget a job; return False if another worker has finished it before."""
        return self.taken.pop(number, None) is not None

    @zraft.command(since=2)
    def cancel(self, task: str) -> None:
        """Remove the jobs that wait with this task."""
        self.waiting = [job for job in self.waiting if job.task != task]

    @zraft.query
    def count(self) -> int:
        """Return how many jobs wait for a worker."""
        return len(self.waiting)
