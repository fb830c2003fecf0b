"""The budget of a turn: how long a node works on the replicated state before it looks after heartbeats and messages again.

Applying entries, answering reads, serving watches and starting a snapshot all need the state for themselves. So they are jobs
that take turns, each to the end of an entry or a request. A job that has not ended when the budget is spent pauses where it is
(`zraft.machines.work`), and goes on in the next turn. No other job runs before that, so none sees half an entry.
"""

from collections.abc import Callable, Sequence

from zraft.machines.work import Work

BUDGET_MS = 20
"""How long one turn works. A job also gets so long before the next one has its turn."""

IsLate = Callable[[], bool]
"""Says whether a budget is spent."""
Budget = Callable[[], IsLate]
"""Begins a budget."""
Job = Callable[[IsLate], Work[None]]
"""Does some of what is ready: at least one piece, and no further one once it is late."""


def by_clock(now_ms: Callable[[], float]) -> Budget:
    """Return budgets of `BUDGET_MS` each."""

    def begin() -> IsLate:
        until = now_ms() + BUDGET_MS
        return lambda: now_ms() > until

    return begin


class Worker:
    """Runs jobs in rounds.

    Parameters
    ----------
    budget
        Begins the budget of each job.
    jobs
        In the order of a round: whether a job has anything to do, and the job.
    """

    def __init__(self, budget: Budget, jobs: Sequence[tuple[Callable[[], object], Job]]) -> None:
        self._budget = budget
        self._jobs = jobs
        self._rounds: Work[None] | None = None
        """Where it has paused."""

    def run(self, is_late: IsLate) -> bool:
        """Work until no job is ready, or until it is late; return whether work may be left."""
        work, self._rounds = self._rounds, None
        if work is None:
            if (first := self._next_ready(0)) is None:
                return False
            work = self._run_rounds(first)
        for _ in work:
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
        """Give each job that is ready its turn, from the one at `place` on, until none is."""
        while place is not None:
            _, job = self._jobs[place]
            yield from job(self._budget())
            yield
            place = self._next_ready(place + 1)

    def _next_ready(self, first: int) -> int | None:
        """Return the place of the next job that is ready, in one round from `first` on."""
        count = len(self._jobs)
        for place in range(first, first + count):
            is_ready, _ = self._jobs[place % count]
            if is_ready():
                return place % count
        return None
