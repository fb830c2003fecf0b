"""Finds out what earlier processes of this node have left: interrupted scripts, and proofs that leases have ended.

Sources are the recorded `hook` events and the files that a guard writes without its node. Times are not compared,
because clocks are set back, and because a guard may outlive its node and still write while the next process runs.
Processes follow one another and number their runs, so process and number give the order.
"""

import json
import os
from collections.abc import Iterable
from pathlib import Path
from typing import Any, NamedTuple

from zraft.errors import StorageError
from zraft.hooks.deciding.debts import Debt, Debts
from zraft.hooks.deciding.healthcheck import OUTPUT_MAX
from zraft.hooks.guard.lock import HookLock
from zraft.hooks.guard.output import dropped_text
from zraft.hooks.guard.reports import PRINTED, RELEASED, UNBOUNDED
from zraft.hooks.guard.scriptlease import CLEANERS
from zraft.text import without_colours
from zraft.wire.events import Event
from zraft.wire.scriptlease import Notice

ORPHAN = "hooks.orphan"
"""The file for a guard's reports after its node has died: one JSON object per line, with all facts about the run."""
LOCK = "hooks.lock"
"""The file that is locked while any process of a script may be left."""
OVER = ("ended", "killed", "failed")
"""States of a run that has ended, successfully or not."""
GUARD_DIED = "guard_died"
"""The reason for the end of a run that its guard could not report. Such a cleanup is still owed."""
_NEVER_RAN = ("skipped", "failed")
_EVENT_FIELDS = ("hook", "seq", "event", "term", "life")
_RESULT_FIELDS = ("exit_code", "signal", "reason", "duration_ms", "links")


class LateReport(NamedTuple):
    """What a guard has recorded after its node had died."""

    data: dict[str, Any]
    """The data of the `hook` event."""
    is_said: bool
    """Whether the guard has written it to systemd's journal itself."""


class PreviousRuns(NamedTuple):
    """The interrupted scripts and ended script leases that earlier processes of this node have left."""

    interrupted: bool
    """A `leader` script has run, and no cleanup script has ended after it."""
    alone: list[dict[str, Any]]
    """Data of the `hook` events that the guard recorded after its node had died, without the output."""
    released: Notice | None
    """Proof that this node's last script lease has ended; None if its cleanup was cut short."""
    unbounded: Notice | None
    """Proof of release for the last lease without a deadline; valid once a cleanup has ended in this process."""
    debts: tuple[Debt, ...] = ()
    """The runs of the `leader` script that no cleanup has undone."""
    late: tuple[LateReport, ...] = ()
    """All that the guard recorded after its node had died, for people."""


NO_RUNS = PreviousRuns(False, [], None, None)


def read_previous_runs(recorded: Iterable[Event], directory: Path, *, has_cleanup: bool = True) -> PreviousRuns:
    """Read what became of the scripts of earlier node processes, and delete the reports of an orphaned guard.

    `has_cleanup` says whether a cleanup script runs when the node starts. If not, a lease has ended once no process of
    its script is left.

    Raises
    ------
    StorageError
        A file of the guard cannot be read or removed.
    """
    late = take_orphan_reports(directory)
    alone = [report.data for report in late if report.data["state"] != "output"]
    runs = _in_order(recorded, alone)
    released, unbounded = (_notice(_read(directory / name)) for name in (RELEASED, UNBOUNDED))
    if unbounded is not None and released is not None and released.term >= unbounded.term:
        unbounded = None  # It would replace the newer proof.
    elif unbounded is not None and not has_cleanup and _is_idle(directory):
        released, unbounded = unbounded, None
    return PreviousRuns(_is_interrupted(runs), alone, released, unbounded, _debts(runs), tuple(late))


def read_debts(recorded: Iterable[Event], directory: Path) -> tuple[Debt, ...]:
    """Return the `PreviousRuns.debts` of a node that is down, and change no file. May raise `StorageError`."""
    events = map(_event, filter(None, map(_report, _read(directory / ORPHAN).splitlines())))
    return _debts(_in_order(recorded, [data for data in events if data["state"] != "output"]))


def _in_order(recorded: Iterable[Event], alone: list[dict[str, Any]]) -> list[tuple[str, dict[str, Any]]]:
    """Return the data of the recorded `hook` events and of a guard's own reports, each with its node's process."""
    runs = [(str(event.data.get("life", event.boot_id)), event.data) for event in recorded if event.kind == "hook"]
    # A process without recorded events is older than all processes with some, even if its guard has written recently.
    known = {boot for boot, _ in runs}
    runs = [*((data["life"], data) for data in alone if data["life"] not in known), *runs]
    return runs + [(data["life"], data) for data in alone if data["life"] in known]


def take_orphan_reports(directory: Path) -> list[LateReport]:
    """Return the reports of an orphaned guard, with each line of output inside its run, and delete their file.

    Raises
    ------
    StorageError
        The file cannot be read or removed.
    """
    lines = _read(directory / ORPHAN, deletes=True).splitlines()
    late: list[LateReport] = []
    for report in filter(None, map(_report, lines)):
        data = _event(report)
        place = _end_of_run(data, late) if data["state"] == "output" else len(late)
        late.insert(place, LateReport(data, bool(report.get("is_said"))))
    return late


def _end_of_run(output: dict[str, Any], late: list[LateReport]) -> int:
    """Return the place of the end of the run that has printed a line. The retries of a run have the same number."""
    for place, (data, _) in enumerate(late):
        is_same_run = data["life"] == output["life"] and data["seq"] == output["seq"]
        if is_same_run and data["state"] in OVER and data["at_ms"] >= output["printed_ms"]:
            return place
    return len(late)


def _is_idle(directory: Path) -> bool:
    """Return whether no process started by a guard of this node is left."""
    lock = HookLock(str(directory / LOCK))
    try:
        return lock.take()
    finally:
        os.close(lock.fd)


def _is_interrupted(runs: list[tuple[str, dict[str, Any]]]) -> bool:
    boot_order = {boot: place for place, boot in enumerate(dict.fromkeys(boot for boot, _ in runs))}
    led, cleaned = (-1, 0), (-1, 0)
    for boot, run in runs:
        place = boot_order[boot], int(run.get("seq", 0))
        if run.get("event") == "leader" and run.get("state") not in _NEVER_RAN:
            led = max(led, place)
        elif run.get("event") in CLEANERS and run.get("state") in OVER and run.get("reason") != GUARD_DIED:
            cleaned = max(cleaned, place)
    return led > cleaned


def _debts(runs: list[tuple[str, dict[str, Any]]]) -> tuple[Debt, ...]:
    boot_order = {boot: place for place, boot in enumerate(dict.fromkeys(boot for boot, _ in runs))}
    debts = Debts(Debt())
    for _, run in sorted(runs, key=lambda each: boot_order[each[0]]):
        debts.observe(run)
    return tuple(debts.owed)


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


def _report(line: bytes) -> dict[str, Any] | None:
    """Return the report in a line; None if a crash has cut the line off, or if it is meant for the next guard."""
    try:
        report = json.loads(line)
    except ValueError:
        return None
    if not isinstance(report, dict):
        return None
    time_field = "printed_ms" if report.get("kind") in PRINTED else "at_ms"
    return report if report.keys() >= {"kind", time_field, *_EVENT_FIELDS} else None


def _event(report: dict[str, Any]) -> dict[str, Any]:
    kind = report["kind"]
    data = {name: report[name] for name in (*_EVENT_FIELDS, "at_ms", "printed_ms", *_RESULT_FIELDS) if name in report}
    data["by_guard"] = True
    if kind == "dropped":
        return data | {"state": "output", "stream": "guard", "line": dropped_text(report["lines"])}
    if kind == "output":
        return data | {"state": "output", "stream": report["stream"], "line": without_colours(report["line"])}
    if report.get("last_line") and report.get("exit_code") != 0:
        data["output"] = without_colours(report["last_line"])[:OUTPUT_MAX]
    return data | {"state": "killed" if kind == "ended" and report.get("reason") != "exit" else kind}


def _notice(data: bytes) -> Notice | None:
    """Return the stored notice; None if a crash has cut it off."""
    try:
        notice = json.loads(data)
        return Notice(notice["term"], bytes.fromhex(notice["secret"]))
    except (ValueError, TypeError, KeyError):
        return None
