"""A scheduler for Celery beat with warm standbys: ``celery beat -S zraft.contrib.celery:Scheduler``.

A singleton chooses the beat that sends. It stores the time of each run before it sends the task, on the condition that nobody else has
stored one meanwhile. So no run is sent twice, and a beat that dies between the two steps skips one.

The settings ``zraft_config`` and ``zraft_beat_name`` of the app replace ZRAFT_CONFIG and the name ``celery-beat.APP``.
"""

import logging
import threading
from datetime import datetime
from typing import Any

import msgspec
from celery import beat

from zraft.client.client import Client
from zraft.client.patterns.singleton import Singleton
from zraft.errors import Unavailable, ZraftError

LOOK_S = 1.0
"""How long a tick of a standby waits for its turn, and how long after an error the next one comes."""
_log = logging.getLogger("celery.beat")


class _LastRun(msgspec.Struct):
    at: datetime
    count: int


class Scheduler(beat.Scheduler):  # type: ignore[misc]
    """Sends the tasks of ``beat_schedule`` while this beat is the active one."""

    _job: Singleton | None = None

    def setup_schedule(self) -> None:
        """Read the schedule, and stand in line."""
        self.merge_inplace(self.app.conf.beat_schedule)
        self.install_default_entries(self.schedule)
        self._client = Client(self.app.conf.get("zraft_config"))
        self._started = threading.Event()
        self._loaded_for = 0
        """The token of the turn in which the run times were read."""
        self._revisions: dict[str, int | None] = {}
        self._job = self._client.singleton(self._name, self._started.set, self._started.clear)

    @property
    def _name(self) -> str:
        return str(self.app.conf.get("zraft_beat_name") or f"celery-beat.{self.app.main or 'celery'}")

    @property
    def info(self) -> str:
        """The line for the banner."""
        return f"    . zraft -> {self._name}"

    def tick(self, *arguments: Any, **options: Any) -> float:
        """Send a task that is due, unless this is a standby; return how long to sleep."""
        assert self._job is not None, "the schedule is set up"
        if not self._started.wait(LOOK_S):
            return 0
        if not self._job.is_active:
            return LOOK_S
        try:
            if self._loaded_for != (token := self._job.token) or self.schedule.keys() - self._revisions.keys():
                self._load()
                self._loaded_for = token
            return float(super().tick(*arguments, **options))
        except ZraftError as error:
            _log.warning("beat: sends nothing until zraft has stored the run time: %s", error)
            self._loaded_for = 0
            return LOOK_S

    def reserve(self, entry: Any) -> Any:
        """Store the time of a run that is about to be sent."""
        following = next(entry)
        self._store(following)
        self.schedule[entry.name] = following
        return following

    def close(self) -> None:
        """Hand over to a standby."""
        try:
            super().close()
        finally:
            if self._job is not None:
                self._client.close()

    def _load(self) -> None:
        """Take the stored run times. A new entry counts from now on, for all beats."""
        stored = {each.key: each for each in self._client.kv.list(self._key(""))}
        for name, entry in self.schedule.items():
            found = stored.get(self._key(name))
            self._revisions[name] = None if found is None else found.mod_revision
            if found is None:
                self._store(entry)
            else:
                last = msgspec.json.decode(found.value, type=_LastRun)
                zone = last.at.tzinfo and entry.default_now().tzinfo  # A crontab reads the hour of the last run.
                entry.last_run_at, entry.total_run_count = last.at.astimezone(zone) if zone else last.at, last.count
        self._heap = None
        _log.info("beat: active as %s", self._name)

    def _store(self, entry: Any) -> None:
        value = msgspec.json.encode(_LastRun(entry.last_run_at, entry.total_run_count))
        revision = self._client.kv.compare_and_set(self._key(entry.name), self._revisions[entry.name], value)
        if revision is None:
            raise Unavailable(f"another beat has stored a run of {entry.name}")
        self._revisions[entry.name] = revision

    def _key(self, entry: str) -> bytes:
        return f"{self._name}.runs/{entry}".encode()
