"""When leaderships ended, and why, for each way in which they end."""

from typing import Any

import pytest

from tests.wire.whole_events import whole
from zraft.client.observe.leader_periods import leader_periods
from zraft.machines.history.commands import Leadership
from zraft.wire.events import Event


def event(at: int, node: str, kind: str, **data: Any) -> Event:
    return Event(1, "zraft", node, "b" * 16, at, at, data.get("term", 1), None, kind, whole(kind, data))


def role(at: int, node: str, term: int, leader: str | None, name: str = "follower", **more: Any) -> Event:
    return event(at, node, "role", role=name, term=term, leader=leader, **more)


def stepped_down(at: int, node: str, reason: str = "quorum_lost") -> Event:
    return role(at, node, 1, None, prev_role="leader", reason=reason)


def process(at: int, node: str, what: str, reason: str = "") -> Event:
    return event(at, node, "process", what=what, reason=reason)


def ended(*events: Event, cause: str | None = "timeout") -> tuple[int | None, str]:
    """Return when and why the leadership of n1 ended, which began at 1,000; with a `cause`, n2 was elected at 9,000."""
    leaders = [Leadership("n1", 1, 1_000, 0, None if cause is None else 9_000, None, cause)]
    if cause is not None:
        leaders.append(Leadership("n2", 2, 9_000, 0, None, None, None))
    first, *_ = leader_periods(leaders, events)
    assert (first.node, first.term, first.from_ms, first.confirmed) == ("n1", 1, 1_000, leaders[0])
    return first.to_ms, first.why


CUT = event(2_000, "n1", "fault", lost_to=["n2", "n3"], deaf_to=["n2", "n3"])
HEALED = event(8_000, "n1", "fault", lost_to=[], deaf_to=[])
TOLD = event(3_000, "n1", "transfer", target="n2", done=True, why="stopping")


@pytest.mark.parametrize(
    ("events", "cause", "to_ms", "why"),
    [
        ([], None, None, ""),
        ([], "timeout", 9_000, "became unreachable"),
        ([], "notice", 9_000, "process ended"),
        ([], "transfer", 9_000, "transferred"),
        ([process(2_500, "n1", "ended", "killed by command")], "notice", 2_500, "killed by command"),
        ([process(2_500, "n1", "ended", "killed by SIGKILL")], None, 2_500, "killed by SIGKILL"),
        ([TOLD, process(3_400, "n1", "ended", "stopped by command")], "transfer", 3_000, "stopped by command"),
        ([TOLD, event(2_900, "n1", "stopping", reason="SIGTERM")], "transfer", 3_000, "stopped: SIGTERM"),
        ([event(2_900, "n1", "stopping", reason="SIGTERM")], None, 2_900, "stopped: SIGTERM"),
        ([process(4_000, "n1", "paused", "paused by command")], "timeout", 4_000, "paused by command"),
        ([process(4_000, "n1", "paused", "x"), process(5_000, "n1", "resumed")], "timeout", 9_000, "became unreachable"),
        (
            [process(4_000, "n1", "paused", "paused by command"), process(7_000, "n1", "resumed"), stepped_down(7_100, "n1")],
            "timeout", 4_000, "paused by command",
        ),
        ([CUT, stepped_down(3_500, "n1"), HEALED], "timeout", 3_500, "partitioned from n2 n3"),
        ([CUT], "timeout", 9_000, "partitioned from n2 n3"),
        ([stepped_down(3_500, "n1")], "timeout", 3_500, "lost quorum"),
        ([stepped_down(3_500, "n1", "disk_stalled")], None, 3_500, "disk has stalled"),
        ([event(4_000, "n1", "started")], "timeout", 4_000, "process ended"),
    ],
)  # fmt: skip
def test_end_of_a_leadership(events: list[Event], cause: str | None, to_ms: int | None, why: str) -> None:
    assert ended(*events, cause=cause) == (to_ms, why)
    assert ended(*reversed(events), cause=cause) == (to_ms, why), "the order of the answers does not matter"


def test_failed_script_is_known_to_the_successor_too() -> None:
    why = "leader script failed (exit code 32)"
    own = event(8_900, "n1", "transfer", target="n2", done=True, why=why)
    told = event(8_950, "n2", "transfer", leader="n1", done=True, why=why)
    assert ended(own, cause="transfer") == (8_900, "the job failed (exit code 32)")
    assert ended(told, cause="transfer") == (8_950, "the job failed (exit code 32)"), "the events of n1 are missing"


def test_node_whose_script_failed_gives_way_to_any_other() -> None:
    script = event(1_500, "n1", "hook", event="leader", state="ended", exit_code=32, seq=2)
    told = event(3_000, "n1", "transfer", target="n2", done=True, why="unable to run its scripts")
    assert ended(script, told, cause="transfer") == (3_000, "the job failed (exit code 32)")
    worked = event(1_600, "n1", "hook", event="leader", state="ended", exit_code=0, seq=3)
    assert ended(script, worked, told, cause="transfer") == (3_000, "it cannot run the job")


def test_transfer_that_did_not_happen_ended_nothing() -> None:
    told = event(3_000, "n1", "transfer", target="n2", done=True, why="transferred by command")
    assert ended(told, process(7_000, "n1", "ended", "killed by SIGKILL"), cause="notice") == (
        7_000,
        "killed by SIGKILL",
    )


def test_later_end_of_a_process_explains_no_earlier_leadership() -> None:
    leaders = [Leadership("n1", 1, 1_000, 0, 9_000, None, "timeout"), Leadership("n2", 2, 9_000, 0, None, None, None)]
    assert leader_periods(leaders, [process(20_000, "n1", "ended", "killed by command")])[0].why == "became unreachable"


def test_events_of_other_versions_do_no_harm() -> None:
    events = [
        event(1_000, "n1", "candidacy", outcome="won", term=1),
        event(2_000, "n2", "candidacy", outcome="won", term=2, cause="?"),
    ]
    assert [(each.node, each.why) for each in leader_periods([], events)] == [
        ("n1", "cause unknown"),
        ("n2", ""),
    ]


def test_leaders_are_known_without_the_log() -> None:
    events = [
        event(1_000, "n1", "candidacy", outcome="won", term=1, cause="timeout"),
        role(1_010, "n2", 1, "n1"),
        role(5_000, "n2", 1, None, "pre_candidate"),
        role(5_100, "n3", 1, None, "pre_candidate"),
    ]
    assert leader_periods([], events) == [(1, "n1", 1_000, 5_000, "became unreachable", None)]
    still_followed = [*events[:3], role(1_020, "n3", 1, "n1")]
    assert leader_periods([], still_followed) == [(1, "n1", 1_000, None, "", None)]
    assert leader_periods([], [role(1_010, "n2", 4, "n1")]) == [(4, "n1", 1_010, None, "", None)]


def test_slow_node_is_named_if_it_explains_the_silence() -> None:
    late = role(11_000, "n1", 2, "n2", prev_role="leader", slow="was starved")
    assert ended(late)[1] == "became unreachable (n1 was starved)"
    assert ended(late, cause="transfer")[1] == "transferred"
    follower = role(8_500, "n3", 2, None, slow="was starved")
    assert ended(stepped_down(8_000, "n1"), follower)[1] == "lost quorum (n3 was starved)"
    assert ended(follower)[1] == "became unreachable"
