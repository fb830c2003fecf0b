"""Finds out what earlier processes of this node have left: interrupted hooks, and proofs that leases have ended.

Sources are the recorded `hook` events and the files that a guard writes without its node. Times are not compared,
because clocks are set back, and because a guard may outlive its node and still write while the next process runs.
Processes follow one another and number their runs, so process and number give the order.

A record that cannot be decoded is never skipped, since it may be the only trace of a service that is still up. It
counts as a run of the leader hook, so a cleanup is pending unless a later record settles it.

A guard whose node has died is an *orphan*, and its reports are *late*. A `Notice` has the secret which proves that a
script lease has ended. `life` and `boot_id` both identify one process of the node.
"""

import json
import os
from collections.abc import Iterable
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
from msgspec import UNSET

from zraft.errors import StorageError
from zraft.hooks.deciding.health_check import OUTPUT_MAX
from zraft.hooks.guard.lock import HookLock
from zraft.hooks.guard.output import dropped_text
from zraft.hooks.guard.reports import PRINTED, RELEASED, UNBOUNDED
from zraft.hooks.guard.script_lease import CLEANUP_EVENTS
from zraft.hooks.pending_cleanups import PendingCleanup, PendingCleanups
from zraft.raft.types import Term
from zraft.text import without_colours
from zraft.wire.decoding import convert
from zraft.wire.event_types import HookEvent, HookState
from zraft.wire.events import Event
from zraft.wire.script_exit import ExitReason, Result, result_of
from zraft.wire.script_lease import Notice

ORPHAN = "hooks.orphan"
"""The file for a guard's reports after its node has died: one JSON object per line, with all facts about the run."""
LOCK = "hooks.lock"
"""The file that is locked while any process of a hook may be left."""
_NEVER_RAN = (HookState.SKIPPED, HookState.FAILED)
_UNREADABLE = HookEvent(hook="", seq=0, event="leader", term=0, state=HookState.ENDED)
"""Stands for a record that cannot be decoded. Unlike a start, it replaces no pending cleanup that is known."""


class _JournalLine(msgspec.Struct, frozen=True):
    """A report in the file `ORPHAN`, with the facts about its run. `HookEvent` explains the fields, and checks them.

    A missing field is ``UNSET``. Unlike a null, it is left out of the event.
    """

    kind: Any
    hook: Any
    seq: Any
    event: Any
    term: Any
    life: Any
    at_ms: Any = UNSET
    printed_ms: Any = UNSET
    cut_short: Any = UNSET
    needed_sigkill: Any = UNSET
    ended_leftovers: Any = UNSET
    exit_code: Any = UNSET
    signal: Any = UNSET
    reason: Any = UNSET
    duration_ms: Any = UNSET
    links: Any = UNSET
    target: Any = UNSET
    stream: Any = None
    line: Any = ""
    lines: Any = 0
    """How many lines of output were dropped."""
    last_line: Any = ""
    """The last line with any text that the run has printed."""
    is_said: Any = False
    """Whether the guard has also written the report to systemd's journal."""


_EVENT_FIELDS = ("hook", "seq", "event", "term", "life", "at_ms", "printed_ms")
_RESULT_FIELDS = (
    "cut_short",
    "needed_sigkill",
    "ended_leftovers",
    "exit_code",
    "signal",
    "reason",
    "duration_ms",
    "links",
    "target",
)


class LateReport(NamedTuple):
    """What a guard has recorded after its node had died."""

    event: HookEvent
    is_said: bool
    """Whether the guard has written it to systemd's journal itself."""
    nulls: tuple[str, ...] = ()
    """The keys that the guard has written as null. They are published that way."""

    @property
    def is_readable(self) -> bool:
        """Whether the report could be decoded."""
        return self.event is not _UNREADABLE

    @property
    def is_clean_stop(self) -> bool:
        """Whether this is the end of a cleanup that has succeeded."""
        return self.event.event in CLEANUP_EVENTS and result_of(self.event) is Result.SUCCEEDED


class PreviousRuns(NamedTuple):
    """The interrupted hooks and ended script leases that earlier processes of this node have left."""

    interrupted: bool
    """A leader hook has run, and no cleanup hook has ended after it."""
    alone: list[HookEvent]
    """The `hook` events that the guard recorded after its node had died, without the output."""
    released: Notice | None
    """Proof that this node's last script lease has ended; None if its cleanup was cut short."""
    unbounded: Notice | None
    """Proof of release for the last lease without a deadline; valid once a cleanup has ended in this process."""
    pending: tuple[PendingCleanup, ...] = ()
    """The runs of the leader hook that no cleanup has undone."""
    late: tuple[LateReport, ...] = ()
    """All that the guard recorded after its node had died, for people."""
    recorded: tuple[HookEvent, ...] = ()
    """The `hook` events of the event file."""
    unreadable: int = 0
    """How many records could not be decoded."""
    may_have_strays: bool = False
    """No keeper has reported the end of the last leader hook, so processes of it may be left."""
    term: Term = 0
    """The term of the last leader hook."""
    life: str = ""
    """The process that has ordered that hook."""


class _Run(NamedTuple):
    """A `hook` event, with the process of the node that has ordered the run."""

    boot_id: str
    event: HookEvent


NO_RUNS = PreviousRuns(False, [], None, None)


def read_previous_runs(recorded: Iterable[Event], directory: Path, *, has_cleanup: bool = True) -> PreviousRuns:
    """Read what became of the hooks of earlier node processes, and delete the reports of an orphaned guard.

    `has_cleanup` says whether a cleanup hook runs when the node starts. If not, a lease has ended once no process of
    its hook is left.

    Raises
    ------
    StorageError
        A file of the guard cannot be read or removed.
    """
    late = take_orphan_reports(directory)
    by_guard = _without_output(late)
    by_node = _decoded(recorded)
    runs = _in_order(by_node, by_guard)
    # The guard stores two secrets: that of the last lease that it has released, and that of the last lease without a
    # deadline, as in a pause. The second proves a release only once nothing is left of that lease's job.
    released = _notice(_read(directory / RELEASED))
    unbounded = _notice(_read(directory / UNBOUNDED))
    if unbounded is not None and released is not None and released.term >= unbounded.term:
        unbounded = None  # It would replace the newer proof.
    elif unbounded is not None and not has_cleanup and _is_idle(directory):
        released = unbounded
        unbounded = None
    last = _last_of_leader_hook(runs)
    return PreviousRuns(
        interrupted=_is_interrupted(runs),
        alone=[event for event in by_guard if event is not _UNREADABLE],
        released=released,
        unbounded=unbounded,
        pending=_pending(runs),
        late=tuple(report for report in late if report.is_readable),
        recorded=tuple(run.event for run in by_node if run.event is not _UNREADABLE),
        unreadable=sum(run.event is _UNREADABLE for run in runs),
        may_have_strays=last is not None and _is_unended(last.event),
        term=0 if last is None else last.event.term,
        life="" if last is None else last.boot_id,
    )


def read_pending_cleanups(recorded: Iterable[Event], directory: Path) -> tuple[PendingCleanup, ...]:
    """Return the `PreviousRuns.pending` of a node that is down, and change no file. May raise `StorageError`."""
    late = _late_reports(_read(directory / ORPHAN))
    return _pending(_in_order(_decoded(recorded), _without_output(late)))


def _decoded(recorded: Iterable[Event]) -> list[_Run]:
    """Return the `hook` events among the recorded events."""
    runs = []
    for event in recorded:
        if event.kind == "hook":
            body = _as_hook_event(event.data)
            runs.append(_Run(body.life or event.boot_id, body))
    return runs


def _as_hook_event(data: dict[str, Any]) -> HookEvent:
    """Return the decoded event, or `_UNREADABLE` if it or its list of pending cleanups is invalid."""
    try:
        event = convert(data, HookEvent)
        convert(event.owed or [], list[PendingCleanup])
    except msgspec.ValidationError:
        return _UNREADABLE
    return event


def _without_output(late: Iterable[LateReport]) -> list[HookEvent]:
    return [report.event for report in late if report.event.state != HookState.OUTPUT]


def _in_order(recorded: list[_Run], alone: list[HookEvent]) -> list[_Run]:
    """Merge the recorded runs with those that a guard has reported by itself."""
    # A process without recorded events is older than all processes with some, even if its guard has written recently.
    known = {run.boot_id for run in recorded}
    late = [_Run(event.life or "", event) for event in alone]
    older = [run for run in late if run.boot_id not in known and run.event is not _UNREADABLE]
    newer = [run for run in late if run.boot_id in known or run.event is _UNREADABLE]
    return [*older, *recorded, *newer]


def take_orphan_reports(directory: Path) -> list[LateReport]:
    """Return the reports of an orphaned guard, with each line of output inside its run, and delete their file.

    Raises
    ------
    StorageError
        The file cannot be read or removed.
    """
    return _late_reports(_read(directory / ORPHAN, deletes=True))


def has_late_success(directory: Path) -> bool:
    """Return whether an orphaned guard has reported a cleanup that has succeeded. May raise `StorageError`."""
    return any(report.is_clean_stop for report in _late_reports(_read(directory / ORPHAN)))


def _late_reports(content: bytes) -> list[LateReport]:
    """Decode the file `ORPHAN`. The guard writes output last, so each line is moved before the end of its run."""
    late: list[LateReport] = []
    for line in content.splitlines():
        report = _report(line)
        if report is None:
            continue
        data = _event_data(report)
        event = _as_hook_event(data)
        nulls = tuple(name for name, value in data.items() if value is None)
        place = _end_of_run(event, late) if event.state == HookState.OUTPUT else len(late)
        late.insert(place, LateReport(event, bool(report.is_said), nulls))
    return late


def _end_of_run(output: HookEvent, late: list[LateReport]) -> int:
    """Return the place of the end of the run that has printed a line. The retries of a run have the same number."""
    for place, report in enumerate(late):
        event = report.event
        is_same_run = event.life == output.life and event.seq == output.seq
        if is_same_run and event.is_over and (event.at_ms or 0) >= (output.printed_ms or 0):
            return place
    return len(late)


def _is_idle(directory: Path) -> bool:
    """Return whether no process started by a guard of this node is left."""
    lock = HookLock(str(directory / LOCK))
    try:
        return lock.take()
    finally:
        os.close(lock.fd)


def _is_interrupted(runs: list[_Run]) -> bool:
    """Return whether no cleanup has ended after the last run of the leader hook."""
    boot_order = _boot_order(runs)
    # A place is a pair of the process's position and the run's number. This one precedes all real ones.
    last_leader_run = last_cleanup = (-1, 0)
    for boot_id, run in runs:
        place = boot_order[boot_id], run.seq
        if run.event == "leader" and run.state not in _NEVER_RAN:
            last_leader_run = max(last_leader_run, place)
        elif run.event in CLEANUP_EVENTS and run.is_over and run.reason != ExitReason.GUARD_DIED:
            last_cleanup = max(last_cleanup, place)
    return last_leader_run > last_cleanup


def _last_of_leader_hook(runs: list[_Run]) -> _Run | None:
    """Return the last event of the leader hook's last run."""
    boot_order = _boot_order(runs)
    of_job = [run for run in runs if run.event.event == "leader" and run.event.state not in _NEVER_RAN]
    return max(reversed(of_job), key=lambda run: (boot_order[run.boot_id], run.event.seq), default=None)


def _is_unended(last: HookEvent) -> bool:
    """Return whether no keeper has reported the end of the run whose last event this is."""
    return not last.is_over or last.reason == ExitReason.GUARD_DIED or last is _UNREADABLE


def _pending(runs: list[_Run]) -> tuple[PendingCleanup, ...]:
    """Return the cleanups that are pending after these runs."""
    boot_order = _boot_order(runs)
    pending = PendingCleanups(PendingCleanup())
    for run in sorted(runs, key=lambda run: boot_order[run.boot_id]):
        pending.observe(run.event)
    return tuple(pending.owed)


def _boot_order(runs: list[_Run]) -> dict[str, int]:
    """Return a number for each process of the node, in the order in which they first appear."""
    return {boot_id: place for place, boot_id in enumerate(dict.fromkeys(run.boot_id for run in runs))}


def _read(path: Path, *, deletes: bool = False) -> bytes:
    try:
        data = path.read_bytes()
        if deletes:
            path.unlink(missing_ok=True)
        return data
    except FileNotFoundError:
        return b""
    except OSError as error:
        raise StorageError(f"{path}: {error.strerror}; correct its permissions, or remove it") from error


def _report(line: bytes) -> _JournalLine | None:
    """Return the report in a line; None if a crash has cut the line off, or if it is meant for the next guard."""
    try:
        report = convert(json.loads(line), _JournalLine)
    except ValueError, msgspec.ValidationError:
        return None
    time_ms = report.printed_ms if report.kind in PRINTED else report.at_ms
    return None if time_ms is UNSET else report


def _event_data(report: _JournalLine) -> dict[str, Any]:
    """Return a report of the guard as the data of a `hook` event."""
    fields = {name: getattr(report, name) for name in (*_EVENT_FIELDS, *_RESULT_FIELDS)}
    common = {name: value for name, value in fields.items() if value is not UNSET} | {"by_guard": True}
    if report.kind == "dropped":
        return {**common, "state": "output", "stream": "guard", "line": dropped_text(report.lines)}
    if report.kind == "output":
        return {**common, "state": "output", "stream": report.stream, "line": without_colours(report.line)}
    state = "killed" if report.kind == "ended" and report.reason != ExitReason.EXIT else report.kind
    if report.last_line and report.exit_code != 0:
        return {**common, "output": without_colours(report.last_line)[:OUTPUT_MAX], "state": state}
    return {**common, "state": state}


def _notice(data: bytes) -> Notice | None:
    """Return the stored notice; None if a crash has cut it off."""
    try:
        notice = json.loads(data)
        return Notice(notice["term"], bytes.fromhex(notice["secret"]))
    except ValueError, TypeError, KeyError:
        return None
