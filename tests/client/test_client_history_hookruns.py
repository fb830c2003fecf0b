"""Runs of hooks computed from events."""

from typing import Any

from zraft.client.history import HookRun, hook_runs
from zraft.wire.events import Event


def told(node: str, seq: int, state: str, at: int, boot: str = "a", **data: Any) -> Event:
    known = {"hook": "/l", "seq": seq, "event": "leader", "term": 2, "state": state}
    return Event(1, "c", node, boot, at, at, 2, "leader", "hook", known | data)


def test_hook_runs_are_listed_in_order_of_start() -> None:
    found = hook_runs(
        [
            told("n1", 1, "started", 10),
            told("n2", 1, "started", 20, event="follower"),
            told("n1", 1, "output", 25, line="hello"),
            told("n1", 1, "killed", 30, signal=9, reason="deadline", duration_ms=20),
            told("n2", 1, "ended", 40, exit_code=0, reason="exit", duration_ms=20),
        ]
    )
    assert found == [
        HookRun("n1", 1, "leader", 2, 10, 30, None, 9, "deadline"),
        HookRun("n2", 1, "follower", 2, 20, 40, 0, None, "exit"),
    ]


def test_same_number_in_another_process_is_another_run() -> None:
    found = hook_runs([told("n1", 1, "started", 10), told("n1", 1, "started", 50, boot="b")])
    assert [(run.started, run.ended) for run in found] == [(10, None), (50, None)]


def test_run_that_did_not_start_has_no_start_time() -> None:
    failed = told("n1", 1, "failed", 10, exit_code=127, reason="/l: No such file", duration_ms=0)
    (run, skipped) = hook_runs([failed, told("n1", 2, "skipped", 20, reason="newer")])
    assert (run.started, run.ended, run.exit_code) == (None, 10, 127)
    assert (skipped.started, skipped.ended, skipped.reason) == (None, 20, "newer")


def test_missing_start_is_computed_from_the_duration() -> None:
    (run,) = hook_runs([told("n1", 7, "ended", 500, exit_code=0, reason="exit", duration_ms=120)])
    assert (run.started, run.ended) == (380, 500)


def test_output_and_other_events_are_not_runs() -> None:
    other = Event(1, "c", "n1", "a", 1, 1, 2, "leader", "role", {"role": "leader", "seq": 1, "state": "started"})
    assert hook_runs([other, told("n1", 1, "output", 5, line="x")]) == []


def test_runs_ended_by_the_guard_belong_to_their_process() -> None:
    found = hook_runs(
        [
            told("n1", 2, "started", 10),
            told("n1", 2, "started", 25, boot="b", event="follower"),
            told("n1", 2, "killed", 100, boot="c", life="a", signal=9, reason="node_died", at_ms=30),
            told("n1", 3, "started", 100, boot="c", life="a", event="follower", at_ms=31),
            told("n1", 3, "ended", 100, boot="c", life="a", event="follower", exit_code=0, at_ms=40),
        ]
    )
    assert [(run.event, run.seq, run.started, run.ended) for run in found] == [
        ("leader", 2, 10, 30),
        ("follower", 2, 25, None),
        ("follower", 3, 31, 40),
    ]


def test_run_whose_node_and_guard_died_together_does_not_look_active():
    events = [told("n1", 2, "started", 10), told("n2", 2, "started", 20, boot="c")]
    assert [run.reason for run in hook_runs(events)] == [None, None]
    events += [told("n1", 1, "started", 50, boot="b"), told("n1", 1, "ended", 60, boot="b", reason="exit")]
    events.append(told("n1", 1, "started", 70, boot="d"))
    found = [(run.reason, run.ended) for run in hook_runs(events)]
    assert found == [("end_unknown", None), (None, None), ("exit", 60), (None, None)]
