"""The jobs of APScheduler as its executors get them from `job_stores`."""

from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Self

from apscheduler.job import Job
from apscheduler.util import iscoroutinefunction_partial

from zraft.contrib.job_runs import LastRun
from zraft.machines.kv.commands import KeyValue


@dataclass(eq=False, repr=False)
class DueJob(Job):  # type: ignore[misc]
    """A proxy for a job that is due. It has only the runs that are not done yet, and its own `misfire_grace_time`."""

    job: Any
    """The job of APScheduler, to which all other attributes are delegated."""
    run_times: list[datetime]
    """The executor gets this very list, so emptying the list cancels the runs."""
    key: bytes
    """The key of the job's record in the cluster."""
    entry: KeyValue | None
    """The entry of that key as it was read; None if it was missing."""
    record: LastRun
    """The record to write for these runs."""
    begin: Callable[[DueJob], bool] | None = None
    """Called when the job leaves the executor's queue; returns whether it may still run."""
    calls: set[object] = field(default_factory=set)
    """Has an element for each call of the job's function that runs now, unless it is a coroutine."""
    coalesce = False  # `run_times` is coalesced already.

    def __getattr__(self, name: str) -> Any:
        return getattr(self.job, name)

    def __reduce__(self) -> tuple[Any, ...]:
        self._may_begin()  # A process pool pickles a job when a worker is about to take it.
        # The worker gets a plain `Job`, with the extended grace time.
        return object.__new__, (Job,), self.job.__getstate__() | {"misfire_grace_time": self.misfire_grace_time}

    @property
    def func(self) -> Any:
        """The function that the executor calls."""
        return self.job.func if self.is_coroutine else self._call

    @property
    def is_coroutine(self) -> bool:
        """Whether the job becomes a task, and so waits in no queue."""
        return bool(iscoroutinefunction_partial(self.job.func))

    def excuse(self, delay_s: float) -> Self:
        """Extend the `misfire_grace_time` by a delay that zraft has caused, unless it is unlimited; return self."""
        grace_s = self.job.misfire_grace_time
        self.misfire_grace_time = grace_s + delay_s if grace_s else grace_s  # None means unlimited.
        return self

    def _get_run_times(self, now: datetime) -> list[datetime]:
        return self.run_times

    def _call(self, /, *arguments: Any, **options: Any) -> Any:
        self.calls.add(call := object())
        try:
            return self.job.func(*arguments, **options) if self._may_begin() else None
        finally:
            self.calls.remove(call)

    def _may_begin(self) -> bool:
        """Call `begin`, if there is one, and return whether the job may still run."""
        return self.begin is None or self.begin(self)
