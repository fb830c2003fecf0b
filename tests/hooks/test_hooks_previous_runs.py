"""What a node knows about the scripts of its earlier processes."""

import json
import os
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from tests.hooks.scheduler_rig import scheduler
from zraft.errors import StorageError
from zraft.hooks.deciding.previous_runs import LOCK, ORPHAN, read_pending_cleanups, read_previous_runs
from zraft.hooks.guard.lock import HookLock
from zraft.hooks.guard.reports import RELEASED, UNBOUNDED
from zraft.node.hooks import publish_late
from zraft.wire.events import Event, Publisher
from zraft.wire.script_lease import Notice


def seen(event: str, state: str, seq: int, term: int = 3, *, life: str = "a") -> Event:
    data = {"hook": f"/{event}", "seq": seq, "event": event, "term": term, "state": state}
    return Event(1, "c", "n1", life, seq, 0, term, None, "hook", data)


STARTED, ENDED = seen("leader", "started", 2), seen("leader", "ended", 2)


def noted(kind: str, event: str, seq: int, *, life: str = "a", **more: Any) -> dict[str, Any]:
    """Return a line as a guard writes it."""
    run = {"life": life, "seq": seq, "event": event, "term": 3, "hook": f"/{event}"}
    return run | {"kind": kind, "at_ms": 5} | more


def alone(directory: Path, *reports: Any) -> None:
    (directory / ORPHAN).write_bytes(b"".join(json.dumps(report).encode() + b"\n" for report in reports))


@pytest.mark.parametrize(
    ("recorded", "interrupted"),
    [
        ([], False),
        ([seen("follower", "ended", 1)], False),
        ([STARTED], True),
        ([STARTED, ENDED], True),
        ([STARTED, ENDED, seen("follower", "started", 4)], True),
        ([STARTED, ENDED, seen("follower", "skipped", 4)], True),
        ([STARTED, ENDED, seen("follower", "ended", 4)], False),
        ([STARTED, seen("leader", "killed", 2), seen("stop", "killed", 4)], False),
        ([STARTED, ENDED, seen("follower", "ended", 4), seen("leader", "started", 5)], True),
        ([STARTED, ENDED, seen("follower", "failed", 4)], False),
    ],
)
def test_leader_run_is_complete_after_cleanup(tmp_path: Path, recorded: list[Event], interrupted: bool) -> None:
    assert read_previous_runs(recorded, tmp_path)[:4] == (interrupted, [], None, None)


def test_runs_of_guard_alone_count_and_are_reported_once(tmp_path: Path) -> None:
    result = {"exit_code": None, "signal": 15, "duration_ms": 9, "reason": "node_died", "late_ms": 0}
    alone(
        tmp_path,
        noted("ended", "leader", 2, **result),
        noted("started", "follower", 3, pid=7),
        noted("ended", "follower", 3, exit_code=0, signal=None, duration_ms=1, reason="exit"),
        {"kind": "cleaned"},
    )
    past = read_previous_runs([STARTED], tmp_path)
    assert not past.interrupted
    assert [(each.event, each.seq, each.term, each.state, each.life) for each in past.alone] == [
        ("leader", 2, 3, "killed", "a"),
        ("follower", 3, 3, "started", "a"),
        ("follower", 3, 3, "ended", "a"),
    ]
    assert read_previous_runs([STARTED], tmp_path)[:4] == (True, [], None, None), "the file is gone"


def test_follower_run_ended_after_node_death_counts(tmp_path: Path) -> None:
    alone(tmp_path, noted("ended", "follower", 4, reason="exit"))
    assert not read_previous_runs([STARTED, ENDED, seen("follower", "started", 4)], tmp_path).interrupted


def test_truncated_lines_are_ignored(tmp_path: Path) -> None:
    whole = json.dumps(noted("started", "follower", 3)).encode()
    (tmp_path / ORPHAN).write_bytes(whole + b'\n{"kind": "started", "seq": 3}\n[1]\n{"ki')
    past = read_previous_runs([STARTED], tmp_path)
    assert [each.seq for each in past.alone] == [3]
    assert past.interrupted


@pytest.mark.parametrize("damage", [{"seq": "two"}, {"owed": [{"job": "x"}]}, {"term": None}])
def test_event_that_cannot_be_decoded_counts_as_a_pending_cleanup(tmp_path: Path, damage) -> None:
    damaged = replace(STARTED, data=STARTED.data | damage)
    past = read_previous_runs([damaged], tmp_path)
    assert (past.unreadable, len(past.pending), past.recorded) == (1, 1, ())
    assert read_pending_cleanups([damaged], tmp_path) == past.pending
    cleanup = seen("follower", "ended", 3)
    cleanup.data["exit_code"] = 0
    assert read_previous_runs([damaged, cleanup], tmp_path).pending == ()


def test_event_that_cannot_be_decoded_keeps_the_release_of_a_known_cleanup(tmp_path: Path) -> None:
    known = replace(STARTED, data=STARTED.data | {"links": '{"/current": "/1"}'})
    (cleanup,) = read_previous_runs([known, replace(ENDED, data={})], tmp_path).pending
    assert cleanup.links == known.data["links"]


def test_report_of_a_guard_that_cannot_be_decoded_counts_as_a_pending_cleanup(tmp_path: Path) -> None:
    alone(tmp_path, noted("ended", "leader", 2, exit_code="zero"))
    past = read_previous_runs([seen("follower", "started", 1)], tmp_path)
    assert (past.unreadable, len(past.pending), past.late) == (1, 1, ())


def test_nulls_of_a_guard_are_kept_for_publishing(tmp_path: Path) -> None:
    alone(tmp_path, noted("ended", "leader", 2, exit_code=None, signal=9, reason="node_died"))
    published = []
    publisher = Publisher("c", "n1", 1, lambda: 0, published.append)
    publish_late(read_previous_runs([], tmp_path).late, scheduler().settings, publisher)
    assert (published[0].data["exit_code"], published[0].data["signal"]) == (None, 9)


def test_unreadable_file_is_reported(tmp_path: Path) -> None:
    (tmp_path / ORPHAN).mkdir()
    with pytest.raises(StorageError, match=r"hooks\.orphan: Is a directory"):
        read_previous_runs([], tmp_path)


def test_late_run_of_old_guard_belongs_to_earlier_process(tmp_path: Path) -> None:
    """Each process numbers its runs from 1, so run 3 of the previous process does not clean up after the next one."""
    later = [seen("follower", "ended", 1, 4, life="b"), seen("leader", "started", 2, 4, life="b")]
    alone(tmp_path, noted("ended", "leader", 2, reason="node_died"), noted("ended", "follower", 3, reason="exit"))
    assert read_previous_runs([STARTED, *later], tmp_path).interrupted, "the leader run of the last life"


def test_process_without_records_is_older_than_recorded_ones(tmp_path: Path) -> None:
    alone(tmp_path, noted("ended", "follower", 3, life="long ago", reason="exit"))
    assert read_previous_runs([STARTED], tmp_path).interrupted


def test_runs_are_ordered_by_process_and_number_not_time(tmp_path: Path) -> None:
    cleaned, again = seen("follower", "ended", 3), seen("leader", "started", 4)
    times = [(STARTED, 1_000), (cleaned, 500), (again, 600)]
    recorded = [msgspec.structs.replace(event, wall_ms=moment) for event, moment in times]
    assert not read_previous_runs(recorded[:2], tmp_path).interrupted
    assert read_previous_runs(recorded, tmp_path).interrupted


def test_proof_of_ended_lease_is_kept(tmp_path: Path) -> None:
    secret = "ab" * 32
    (tmp_path / RELEASED).write_text(json.dumps({"term": 7, "secret": secret}))
    for _ in range(2):
        assert read_previous_runs([], tmp_path).released == Notice(7, bytes.fromhex(secret))
    (tmp_path / RELEASED).write_text('{"term": 7, "sec')
    (tmp_path / UNBOUNDED).write_text(json.dumps({"term": 8, "secret": secret}))
    assert read_previous_runs([], tmp_path)[2:4] == (None, Notice(8, bytes.fromhex(secret)))


def test_older_proof_does_not_replace_newer_one(tmp_path: Path) -> None:
    for name, term in ((UNBOUNDED, 8), (RELEASED, 9)):
        (tmp_path / name).write_text(json.dumps({"term": term, "secret": "ab" * 32}))
    assert read_previous_runs([], tmp_path)[2:4] == (Notice(9, bytes.fromhex("ab" * 32)), None)


def test_proof_is_valid_when_idle_without_cleanup_script(tmp_path: Path) -> None:
    proof = Notice(8, bytes(32))
    (tmp_path / UNBOUNDED).write_text(json.dumps({"term": 8, "secret": proof.secret.hex()}))
    lock = HookLock(str(tmp_path / LOCK))
    assert lock.take()
    assert read_previous_runs([], tmp_path, has_cleanup=False)[2:4] == (None, proof)
    lock.release()
    assert read_previous_runs([], tmp_path, has_cleanup=False)[2:4] == (proof, None)
    (tmp_path / RELEASED).write_text(json.dumps({"term": 9, "secret": proof.secret.hex()}))
    assert read_previous_runs([], tmp_path, has_cleanup=False)[2:4] == (Notice(9, bytes(32)), None)
    os.close(lock.fd)


def test_cleanup_that_died_with_its_guard_is_still_owed(tmp_path: Path) -> None:
    cut_short = seen("follower", "killed", 4)
    cut_short.data["reason"] = "guard_died"
    assert read_previous_runs([STARTED, ENDED, cut_short], tmp_path).interrupted
