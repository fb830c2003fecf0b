"""Limits how long one turn of the event loop works on the replicated state, so that heartbeats are not delayed.

Applying entries, answering reads, serving watches and starting a snapshot all need exclusive access to the state. So
each of them is a `Job`: a generator, which has nothing to do with the user's job. They run round-robin, each to the end
of an entry or a request. A job that has not ended when the budget is spent pauses where it is (`zraft.machines.work`),
and resumes in the next turn. No other job runs before that, so none sees half an entry.
"""

from collections.abc import Callable, Sequence

from zraft.machines.work import Work

BUDGET_MS = 20
"""The time budget of one turn of the event loop, and the time slice of each job."""

IsLate = Callable[[], bool]
"""A function that returns whether a time budget is spent."""
Budget = Callable[[], IsLate]
"""A function that starts a time budget, and returns its `IsLate` check."""
Job = Callable[[IsLate], Work[None]]
"""A generator function that does pending work: at least one item, and no more once its budget is spent."""


def by_clock(now_ms: Callable[[], float]) -> Budget:
    """Return a function that starts a time budget of `BUDGET_MS` on the given clock."""

    def begin() -> IsLate:
        until = now_ms() + BUDGET_MS
        return lambda: now_ms() > until

    return begin


class Worker:
    """Runs jobs round-robin, each within a time budget.

    `jobs` has pairs of a function that says whether the job has work, and the job.
    """

    def __init__(self, budget: Budget, jobs: Sequence[tuple[Callable[[], object], Job]]) -> None:
        self._budget = budget
        self._jobs = jobs
        checks = [(place, is_ready) for place, (is_ready, _) in enumerate(jobs)]
        self._orders = [checks[first:] + checks[:first] for first in range(len(jobs) + 1)]
        """For each starting index, the jobs in round-robin order, as pairs of index and `is_ready` function."""
        self._rounds: Work[None] | None = None
        """The paused generator that runs the jobs; None if no work is paused."""

    def run(self, is_late: IsLate) -> bool:
        """Run jobs until none is ready or the time budget is spent; return whether work may be left."""
        work = self._rounds
        self._rounds = None
        if work is None:
            if (first := self._next_ready(0)) is None:
                return False
            work = self._run_rounds(first)
        for _ in work:  # Each step runs the jobs up to their next `yield`.
            if is_late():
                self._rounds = work
                return True
        return False

    def abandon(self) -> None:
        """End the job that has paused, because a snapshot replaces the state."""
        if self._rounds is not None:
            self._rounds.close()
            self._rounds = None

    def _run_rounds(self, place: int | None) -> Work[None]:
        """Run the ready jobs round-robin, starting at index `place`, until none is ready."""
        while place is not None:
            _, job = self._jobs[place]
            yield from job(self._budget())
            yield
            place = self._next_ready(place + 1)

    def _next_ready(self, first: int) -> int | None:
        """Return the index of the next ready job, searching cyclically from `first`; None if no job is ready."""
        for place, is_ready in self._orders[first]:
            if is_ready():
                return place
        return None
