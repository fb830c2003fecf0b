"""A scheduler for Celery beat with warm standbys: ``celery beat -S zraft.contrib.celery:Scheduler``.

The beats queue for a singleton, and only the lock holder sends tasks. It stores the time of each run before it sends
the task, on the condition that no other beat has stored one meanwhile. So no run is sent twice, and a beat that exits
between the two steps skips one.

A beat that cannot reach its broker gives up its lock, by the rule of `rounds`. It connects before it stores a run, so
the next beat sends that run. A send that fails later may have reached the broker. That run is skipped, and so the beat
hands over at once.

The settings ``zraft_config`` and ``zraft_beat_name`` of the app replace ZRAFT_CONFIG and the name ``celery-beat.APP``.
"""

import copy
import logging
import threading
import traceback
from datetime import datetime
from functools import cached_property
from typing import Any

import msgspec
from celery import beat
from celery.result import denied_join_result
from kombu.common import ignore_errors
from kombu.exceptions import ChannelError, EncodeError, OperationalError

from zraft.client.client import Client
from zraft.client.patterns.singleton import Singleton
from zraft.contrib.key_names import key_for
from zraft.contrib.rounds import Rounds
from zraft.errors import ConfigError, Unavailable, ZraftError
from zraft.wire.decoding import from_json

LOOK_S = 1.0
"""How long a standby's tick waits to become the active beat, and the delay of the next tick after an error."""
BROKER_TIMEOUT_S = 5.0
"""How long the broker may be silent, unless ``broker_transport_options`` has its own timeouts."""
_TIMEOUTS = {"redis": ("socket_timeout", "socket_connect_timeout"), "amqp": ("read_timeout", "write_timeout")}
"""The names of the timeout options, by the driver of the broker."""
_COMPARE_EVERY = 3
"""After how many ticks a standby compares its schedule with that of the active beat."""
_MISMATCHES_MAX = 4
"""After how many mismatches in a row a standby exits. They take longer than the lock of a killed beat lasts."""
_BUILT_IN = "celery.backend_cleanup"
"""The entry that Celery adds to the schedule of every project."""
_SUFFIX_BYTES = 40
"""The room that a key needs after the beat's name: for the number of a lease, or for ``.runs/`` and a hash."""
_BROKER_ERRORS = (OperationalError, ChannelError, OSError)
_ENTRY_ERRORS = (TypeError, ValueError, LookupError, EncodeError)
"""Errors that an entry's arguments or options cause. Every beat would get them, so a handover would not help."""
_log = logging.getLogger("celery.beat")


class _LastRun(msgspec.Struct):
    """The stored value for one entry of the schedule: the time of its last run, and the number of its runs."""

    at: datetime
    count: int


class _CannotSend(Exception):
    """The beat cannot reach its broker."""


class _RunSkipped(_CannotSend):
    """A send has failed, and may have reached the broker."""


class Scheduler(beat.Scheduler):  # type: ignore[misc]
    """Sends the tasks of ``beat_schedule`` while this beat is the active one."""

    _job: Singleton | None = None
    """The singleton that chooses the active beat; None until `setup_schedule`."""

    def setup_schedule(self) -> None:
        """Read the schedule, and join the queue of standby beats."""
        self._warn_of_replaced_scheduler()
        self.merge_inplace(self.app.conf.beat_schedule)
        self.install_default_entries(self.schedule)
        self._client = Client(self.app.conf.get("zraft_config"))
        self._started = threading.Event()
        """Set while this beat holds the lock."""
        self._loaded_for = 0
        """The fencing token under which the run times were read."""
        self._revisions: dict[str, int | None] = {}
        """The revision of each entry's key when this beat last read or wrote it; None if the key is missing."""
        self._lock_name = key_for(self._client, "", self._name, spare_bytes=_SUFFIX_BYTES).decode()
        self._standby_ticks = 0
        self._mismatches = 0
        """How many comparisons in a row found no entry in common with the active beat."""
        self._announced = 0
        """The fencing token for which this beat has logged that it is active."""
        self._rounds = Rounds("beat")
        self._job = self._client.singleton(self._lock_name, self._started.set, self._started.clear, fast_handover=True)
        self._job._obstacle = self._rounds.obstacle

    def _warn_of_replaced_scheduler(self) -> None:
        configured = self.app.conf.beat_scheduler
        own = {"zraft.contrib.Scheduler", *map(_class_name, (beat.PersistentScheduler, *type(self).mro()))}
        if configured and _class_name(configured) not in own:
            _log.warning(
                "beat: sends only the tasks of beat_schedule, since it replaces the beat_scheduler %s;"
                " to keep that one, drop -S and run: zraft lock beat -- celery -A APP beat",
                configured,
            )

    @property
    def _name(self) -> str:
        return str(self.app.conf.get("zraft_beat_name") or f"celery-beat.{self.app.main or 'celery'}")

    @property
    def info(self) -> str:
        """The line for the banner."""
        return f"    . zraft -> {self._name}"

    @cached_property
    def connection(self) -> Any:
        """The connection to the broker, with timeouts."""
        connection = self.app.connection_for_write()
        for option in _TIMEOUTS.get(connection.get_transport_cls().driver_type, ()):
            connection.transport_options.setdefault(option, BROKER_TIMEOUT_S)
        return connection

    def tick(self, *arguments: Any, **options: Any) -> float:
        """Send a task that is due, unless this is a standby; return how long to sleep.

        A beat that has newly acquired the lock, and so has a new fencing token, first loads the stored run times. Then
        Celery's own `tick` calls `reserve` and `apply_entry` for a task that is due. After an error the times are
        loaded again. Each tick is a *round* for `Rounds`, whose `obstacle` says when this beat must hand over.
        """
        assert self._job is not None, "the schedule is set up"
        if not self._started.wait(LOOK_S):
            self._compare_schedules()
            return 0
        self._mismatches = 0
        if not self._job.is_active or self._rounds.obstacle(token := self._job.token):
            return LOOK_S
        self._rounds.begin(token)
        if self._announced != token:
            self._announced = token
            _log.info("beat: active as %s", self._name)
        try:
            if self._loaded_for != token or self.schedule.keys() != self._revisions.keys():
                self._load()
                self._loaded_for = token
            if (pause_s := float(super().tick(*arguments, **options))) > 0:
                self._disconnect()  # Only a new connection shows whether the broker is still there.
            return pause_s
        except (_CannotSend, ZraftError) as error:
            if self._rounds.fail(error, at_once=isinstance(error, _RunSkipped)):
                what = "zraft has stored the run time" if isinstance(error, ZraftError) else "its broker answers"
                _log.warning("beat: sends nothing until %s: %s", what, error)
            self._disconnect()
            self._loaded_for = 0
            return LOOK_S

    def reserve(self, entry: Any) -> Any:
        """Store the time of a run that is about to be sent."""
        self._connect()
        following = next(entry)  # Celery returns a copy of the entry, with this run counted.
        self._store(following)
        self.schedule[entry.name] = following
        return following

    def apply_entry(self, entry: Any, producer: Any = None) -> None:
        """Send a task that `reserve` has stored."""
        _log.info("Scheduler: Sending due task %s (%s)", entry.name, entry.task)
        single = copy.copy(entry)
        single.options = {"retry": False, **entry.options}  # A retry may send the task twice.
        try:
            with denied_join_result():  # Otherwise Celery subscribes to the result, and waits for a silent backend.
                self.apply_async(single, producer=producer, advance=False)
        except Exception as error:
            causes = _causes(error)
            # The last of the causes is the original error.
            if isinstance(causes[-1], _ENTRY_ERRORS) and not any(isinstance(each, _BROKER_ERRORS) for each in causes):
                _log.exception("Message Error: %s", error)
                return
            if _is_unsent(causes) and not (single.options["retry"] or self.app.conf.task_send_sent_event):
                self._store(entry)  # Undo `reserve`: this is the entry from before the run.
                raise _CannotSend(f"{error}; this run stays due") from error
            raise _RunSkipped(f"{error}; the broker may have this run, so no beat repeats it") from error

    def _connect(self) -> None:
        """Connect to the broker, trying each of its URLs once; raise `_CannotSend` if that fails."""
        try:
            retries = max(0, len(self.connection.alt) - 1)
            self.connection.ensure_connection(max_retries=retries, interval_start=0, interval_step=0)
        except Exception as error:
            raise _CannotSend(f"{self.connection.as_uri()}: {error}") from error

    def _disconnect(self) -> None:
        """Close the connection, and drop the cached properties that hold it, so that the next use connects again."""
        self.__dict__.pop("producer", None)
        if (connection := self.__dict__.pop("connection", None)) is not None:
            ignore_errors(connection, connection.release)

    def _compare_schedules(self) -> None:
        """Raise `ConfigError` if this beat has the default name, and the active one has none of its entries.

        The active beat then belongs to another project, so this one would never send its tasks.
        """
        if self.app.conf.get("zraft_beat_name") or self._job is None or not self._job.was_standby:
            return
        self._standby_ticks += 1
        if self._standby_ticks % _COMPARE_EVERY:
            return
        own = {self._key(name) for name in self.schedule if name != _BUILT_IN}
        try:
            is_foreign = bool(own) and own.isdisjoint(each.key for each in self._client.kv.list(self._key("")))
        except ZraftError:  # The singleton reports an outage.
            is_foreign = False
        self._mismatches = self._mismatches + 1 if is_foreign else 0
        if self._mismatches >= _MISMATCHES_MAX:
            raise ConfigError(
                f"this beat would send nothing: the active beat of {self._name} has no entry in common with it; "
                "give each project a zraft_beat_name of its own, or, if both are of one project, "
                f'set zraft_beat_name = "{self._name}"'
            )

    def close(self) -> None:
        """Hand over to a standby."""
        try:
            super().close()
        finally:
            if self._job is not None:
                self._client.close()

    def _load(self) -> None:
        """Load the stored run times, and delete those of entries that the schedule no longer has.

        An entry without a stored time is scheduled from now on, for all beats.
        """
        stored = {each.key: each for each in self._client.kv.list(self._key(""))}
        self._revisions = {}
        for name, entry in self.schedule.items():
            found = stored.pop(self._key(name), None)
            self._revisions[name] = None if found is None else found.mod_revision
            if found is None:
                if entry.total_run_count or not self.app.conf.beat_schedule.get(name, {}).get("last_run_at"):
                    # The entry may not be new: one release of the app may have sent it, and another deleted its key.
                    entry.last_run_at = entry.default_now()
                self._store(entry)
            else:
                last = from_json(found.value, _LastRun)
                # A crontab reads the hour of the last run, so that time must be in the zone of the schedule.
                zone = entry.default_now().tzinfo if last.at.tzinfo else None
                entry.last_run_at = last.at.astimezone(zone) if zone else last.at
                entry.total_run_count = last.count
        for removed in stored.values():  # No entry of the schedule has taken these. None deletes the key.
            self._client.kv.compare_and_set(removed.key, removed.mod_revision, None)
        self.populate_heap()

    def _store(self, entry: Any) -> None:
        """Store the last run of an entry; raise `Unavailable` if another beat has stored one since."""
        value = msgspec.json.encode(_LastRun(entry.last_run_at, entry.total_run_count))
        revision = self._client.kv.compare_and_set(self._key(entry.name), self._revisions[entry.name], value)
        if revision is None:
            raise Unavailable(f"another beat has stored a run of {entry.name}")
        self._revisions[entry.name] = revision

    def _key(self, entry: str) -> bytes:
        return key_for(self._client, f"{self._lock_name}.runs/", entry)


def _class_name(kind: str | type) -> str:
    """Return the dotted name of a class, which may also be given as ``module:Class``."""
    return kind.replace(":", ".") if isinstance(kind, str) else f"{kind.__module__}.{kind.__name__}"


def _causes(error: BaseException | None) -> list[BaseException]:
    """Return an exception and those that have led to it."""
    found: list[BaseException] = []
    while error is not None and error not in found:
        found.append(error)
        error = error.__cause__ or error.__context__
    return found


def _is_unsent(causes: list[BaseException]) -> bool:
    """Return whether the broker certainly lacks a task: the transport could not open its file or socket."""
    frames = traceback.walk_tb(causes[-1].__traceback__)
    is_from_transport = any(frame.f_globals["__name__"].startswith("kombu.transport.") for frame, _ in frames)
    return is_from_transport and isinstance(causes[-1], FileNotFoundError | NotADirectoryError)
