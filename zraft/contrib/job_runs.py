"""The last run of each job of APScheduler, as a record in the cluster.

A record is the value of a key below ``NAME.runs/``. It tells the next lock holder which runs are done. The key
``NAME.runs/`` itself tells it since when a planned stop has held the runs up.
"""

import re
import zlib
from concurrent.futures import Future
from datetime import UTC, datetime, timedelta
from itertools import count
from typing import Any

import msgspec
from apscheduler.triggers.date import DateTrigger
from apscheduler.triggers.interval import IntervalTrigger

from zraft.client.calls.call import disowned
from zraft.client.client import Client
from zraft.client.transactions import raw
from zraft.contrib.key_names import key_for
from zraft.machines.kv.commands import LEASE_S_MAX, KeyValue
from zraft.wire.decoding import from_json

KEPT_S = 86_400
"""How long a record outlasts the job's next run and its `misfire_grace_time`. So removed jobs are forgotten."""
UNLIMITED_GRACE_S = 30 * 86_400
"""What ``misfire_grace_time=None`` counts as in the TTL of a record."""
RANDOM_ID = re.compile(r"[0-9a-f]{12}4[0-9a-f]{3}[89ab][0-9a-f]{15}")
"""Matches the id that APScheduler generates for a job that was given none."""
ADDRESS = re.compile(r" at 0x\w+")
"""Matches the memory address in a `repr`, which differs between processes."""
_AT_START = timedelta(seconds=10)
"""A one-off job counts as "run at the start" if its date is this close to the start of the process."""


class LastRun(msgspec.Struct):
    """The record of a job. Old data: those of 0.12 have neither `store` nor `arguments`."""

    at: datetime
    """The scheduled time of the last run."""
    trigger: str
    """The job's trigger, as `Records.trigger` describes it."""
    token: int
    """The fencing token of the process that started the run."""
    store: str | None = None
    """The alias of the job store."""
    arguments: int | None = None
    """The job's `arguments_checksum`."""


class Records:
    """Gives each job the same name in all processes, and reads and writes the records of jobs.

    `first_jobs` are the jobs that the scheduler has before it starts.
    """

    def __init__(self, client: Client, name: str, first_jobs: list[Any]) -> None:
        self._client = client
        self._prefix = f"{name}.runs/"
        now = datetime.now(UTC)
        dated = [job for job in first_jobs if isinstance(job.trigger, DateTrigger)]
        # A date with microseconds comes from ``now()``.
        self._at_start = {
            job.id for job in dated if job.trigger.run_date.microsecond and abs(job.trigger.run_date - now) < _AT_START
        }
        """The ids of the one-off jobs that each process schedules for about the time of its own start."""
        self._numbered: dict[str, tuple[str, int]] = {}
        """The name of each job with a random id, by that id: a stem, and a number among the jobs with that stem."""
        self._taken: dict[str, set[int]] = {}
        """The numbers in use, by stem."""

    def name(self, job: Any) -> str:
        """Return the name of a job in memory: its id, or else its function, its trigger and a number."""
        if not RANDOM_ID.fullmatch(job.id):
            return str(job.id)
        if job.id not in self._numbered:
            arguments = ADDRESS.sub("", f"{job.args} {job.kwargs}") if isinstance(job.trigger, DateTrigger) else ""
            stem = f"{job.name}{arguments} {self.trigger(job)}"
            taken = self._taken.setdefault(stem, set())
            # Usually the numbers below the count are all taken, so try the count first. Otherwise search from 0.
            first_candidate = 0 if len(taken) in taken else len(taken)
            number = next(each for each in count(first_candidate) if each not in taken)
            taken.add(number)
            self._numbered[job.id] = stem, number
        return "{} {}".format(*self._numbered[job.id])

    def trigger(self, job: Any, *, is_local: bool = True) -> str:
        """Describe a job's trigger. A time with microseconds comes from ``now()``, and so differs between processes."""
        if isinstance(job.trigger, DateTrigger):
            return "date" if is_local and job.id in self._at_start else str(job.trigger.run_date.astimezone(UTC))
        if isinstance(job.trigger, IntervalTrigger) and not job.trigger.start_date.microsecond:
            return f"{job.trigger} from {job.trigger.start_date.astimezone(UTC)}"
        return ADDRESS.sub("", str(job.trigger))

    def forget(self, job_id: str) -> None:
        """Free the name of a removed job."""
        self._at_start.discard(job_id)
        if job_id in self._numbered:
            stem, number = self._numbered.pop(job_id)
            self._taken[stem].remove(number)
            if not self._taken[stem]:
                del self._taken[stem]

    def key(self, name: str) -> bytes:
        """Return the key of a job's record."""
        return key_for(self._client, self._prefix, name)

    def load(self) -> dict[bytes, KeyValue]:
        """Return all entries. Old data: those that 0.12 has left without a TTL get one."""
        kv = self._client.kv
        ttl_s = UNLIMITED_GRACE_S + KEPT_S
        entries = kv.list(self._prefix)
        without_ttl = [each for each in entries if not each.deadline_ms]
        writes = [kv.submit_compare_and_set(each.key, each.value, each.value, ttl_s=ttl_s) for each in without_ttl]
        for write in [*map(disowned, writes)]:
            write.result()
        return {each.key: each for each in entries}

    def note_stop(self, at: float) -> None:
        """Submit the Unix time since which this process has started no run. The release of its lock follows that."""
        disowned(self._client.kv.submit_put(self._prefix, msgspec.json.encode(at), ttl_s=UNLIMITED_GRACE_S))

    def take_stop(self, entries: dict[bytes, KeyValue]) -> float | None:
        """Return the time of the previous lock holder's `note_stop`, if any. Delete it, so that it counts only once."""
        if (entry := entries.get(raw(self._prefix))) is None:
            return None
        self._client.kv.compare_and_set(entry.key, entry.mod_revision, None)
        return from_json(entry.value, float)

    def read(self, key: bytes) -> Future[KeyValue | None]:
        """Submit the read of an entry."""
        return self._client.kv.submit_entry(key)

    def write(self, key: bytes, entry: KeyValue | None, job: Any, run: LastRun) -> Future[int | None]:
        """Submit a record, on the condition that `entry` is still the current one."""
        next_run = run_after(job, run.at) or run.at
        until_next_s = (next_run - run.at).total_seconds()
        ttl_s = min(until_next_s + (job.misfire_grace_time or UNLIMITED_GRACE_S) + KEPT_S, LEASE_S_MAX)
        revision = None if entry is None else entry.mod_revision
        return disowned(self._client.kv.submit_compare_and_set(key, revision, msgspec.json.encode(run), ttl_s=ttl_s))


def arguments_checksum(job: Any) -> int:
    """Return a number that tells a one-off job from an earlier one with the same id and date."""
    return zlib.crc32(ADDRESS.sub("", ascii((job.args, job.kwargs))).encode())


def last_run(entry: KeyValue | None, store: str) -> LastRun | None:
    """Return the record in an entry, unless it is that of another job store's job with the same id."""
    last = None if entry is None else from_json(entry.value, LastRun)
    return last if last is not None and last.store in (None, store) else None


def run_after(job: Any, last: datetime) -> datetime | None:
    """Return the time of the run that follows the one at `last`."""
    last = last.astimezone(job.next_run_time.tzinfo)
    following: datetime | None = job.trigger.get_next_fire_time(last, last)
    return following
