"""What happened to a cluster, in lines: one for each thing that people want to know."""

from typing import Any

import pytest

from tests.wire.whole_events import whole
from zraft.monitor.timeline import CLUSTER, happenings, is_relevant
from zraft.wire.event_reading import body_of
from zraft.wire.events import Event
from zraft.wire.voter_count import groups_of


def event(at: int, node: str, kind: str, **data: Any) -> Event:
    return Event(1, "zraft", node, "b" * 16, at, at, data.get("term", 1), None, kind, whole(kind, data))


def matters(told: Event) -> bool:
    return is_relevant(told, body_of(told))


def won(at: int, node: str, term: int, cause: str = "timeout") -> Event:
    votes = {"votes_for": ["n1", "n2"], "expected": ["n1", "n2", "n3"]}
    return event(at, node, "candidacy", outcome="won", term=term, cause=cause, **votes)


def script(at: int, node: str, seq: int = 2, **data: Any) -> Event:
    return event(at, node, "hook", **({"hook": "./lead", "seq": seq, "event": "leader", "at_ms": at} | data))


def lines(*events: Event) -> list[str]:
    """Return the lines without their times; their order does not depend on that of the events."""
    found = [f"{each.node} {each.text}" for each in happenings(events)]
    assert found == [f"{each.node} {each.text}" for each in happenings(reversed(events))]
    return found


def test_one_line_tells_of_an_election_and_of_the_leader_before() -> None:
    killed = event(5_000, "n1", "process", what="ended", reason="killed by SIGKILL")
    seen = [event(5_100 + at, f"n{at}", "role", role="follower", term=2, leader="n2") for at in (3, 4)]
    assert lines(won(1_000, "n1", 1), killed, won(5_090, "n2", 2, "notice"), *seen) == [
        "n1 elected leader in term 1 with 2 of 3 votes",
        "n1 DOWN: killed by SIGKILL",
        "n2 elected leader in term 2 with 2 of 3 votes (n1 was killed by SIGKILL)",
    ]


@pytest.mark.parametrize(
    ("why", "fate"),
    [
        ("transferred by command", "n1 handed over on request"),
        ("drained", "n1 was drained"),
        ("leader script failed (exit code 3)", "the job failed on n1: exit code 3"),
        ("it has no leader script", "n1 handed over, because other nodes got the job first"),
        ("words of a later version", "n1: words of a later version"),
    ],
)
def test_election_says_why_the_leader_before_handed_over(why: str, fate: str) -> None:
    told = event(5_000, "n1", "transfer", target="n2", done=True, why=why)
    assert lines(won(1_000, "n1", 1), told, won(5_090, "n2", 2, "transfer"))[-1].endswith(f" votes ({fate})")


def test_time_without_a_leader_has_a_line() -> None:
    stopped = event(5_000, "n1", "process", what="stopped", reason="stopped by command")
    assert lines(won(1_000, "n1", 1), stopped)[1:] == [
        "-- no leader",
        "n1 stopped by command",
    ]
    assert len(lines(won(1_000, "n1", 1), stopped, won(5_900, "n2", 2))) == 3, "an election takes so long"
    assert len(lines(won(1_000, "n1", 1), stopped, won(9_000, "n2", 2))) == 4


def test_nodes_that_start_together_are_one_line() -> None:
    starts = [event(1_000 + 100 * at, f"n{at}", "started") for at in range(1, 6)]
    assert lines(*starts, won(1_250, "n1", 1), event(20_000, "n3", "started")) == [
        "-- 5 nodes started",
        "n1 elected leader in term 1 with 2 of 3 votes",
        "n3 started",
    ]


@pytest.mark.parametrize(
    ("data", "text"),
    [
        ({"state": "ended", "exit_code": 0}, ["n1 leader hook succeeded"]),
        ({"state": "ended", "exit_code": 0, "is_bundled": True}, []),
        ({"state": "ended", "exit_code": 2, "is_bundled": True}, ["n1 leader hook FAILED: exit code 2 (./lead)"]),
        ({"state": "ended", "exit_code": 1, "hook": "/bin/sh"}, ["n1 job FAILED: exit code 1"]),
        ({"state": "ended", "exit_code": 32}, ["n1 job FAILED: exit code 32 (./lead)"]),
        ({"state": "ended", "exit_code": None, "signal": 11}, ["n1 job FAILED: signal 11 (./lead)"]),
        ({"state": "killed", "reason": "timeout", "exit_code": None}, ["n1 job FAILED: timeout (./lead)"]),
        ({"state": "failed", "reason": "no such file"}, ["n1 job FAILED: cannot be run: no such file"]),
        ({"state": "killed", "reason": "end", "exit_code": None}, []),
        ({"state": "ended", "exit_code": 3, "event": "follower"}, ["n1 follower hook FAILED: exit code 3 (./lead)"]),
        ({"state": "ended", "exit_code": 0, "event": "follower"}, []),
    ],
)
def test_end_of_a_leader_script(data: dict[str, Any], text: list[str]) -> None:
    assert lines(script(2_000, "n1", **data)) == text


def test_script_that_runs_for_longer_has_a_line() -> None:
    begun = script(2_000, "n1", state="started")
    assert lines(begun) == ["n1 job started"]
    assert lines(begun, script(2_500, "n1", state="ended", exit_code=0)) == ["n1 leader hook succeeded"]
    assert len(lines(begun, script(9_000, "n1", state="ended", exit_code=0))) == 2


def test_failures_in_a_row_are_folded() -> None:
    events = []
    for number in range(20):
        node = f"n{number % 5 + 1}"
        events += [
            won(number * 400, node, number + 1),
            script(number * 400 + 9, node, number, state="ended", exit_code=32),
        ]
    found = lines(*events)
    assert found[:2] == ["n1 elected leader in term 1 with 2 of 3 votes", "n1 job FAILED: exit code 32 (./lead)"]
    assert found[2] == "-- job FAILED 19 more times in 7 s, on n2 n3 n4 n5 n1"
    assert [line.split(" with ")[0] for line in found[3:]] == ["n5 elected leader in term 20"]


def test_crashes_in_a_row_are_folded() -> None:
    events = []
    for number in range(7):
        events.append(
            event(
                10_000 * number, "n3", "process", what="ended", reason="exit code 5: /srv/n3/1.wal is damaged; keep it"
            )
        )
        events.append(event(10_000 * number + 7_000, "n3", "started"))
    assert lines(*events) == [
        "n3 DOWN: exit code 5: 1.wal is damaged",
        "n3 DOWN: exit code 5: 1.wal is damaged (6 more times in 60 s)",
        "n3 started",
    ]


def test_cut_network_is_one_line() -> None:
    def fault(at: int, node: str, *others: str) -> Event:
        return event(at, node, "fault", lost_to=others, deaf_to=others)

    cut = [fault(1_000, "n1", "n3"), fault(1_004, "n2", "n3"), fault(1_010, "n3", "n1", "n2")]
    healed = [fault(9_000 + at, f"n{at}") for at in (1, 2, 3)]
    assert lines(*cut, *healed) == [
        "-- network partitioned by fault injection: n1 n2 | n3",
        "-- network healed",
    ]


def test_cut_whose_reports_end_a_second_after_the_last_cut_began_is_one_line() -> None:
    first = [event(1_000, "n1", "fault", lost_to=["n2"]), event(1_500, "n1", "fault")]
    second = [event(1_998, "n3", "fault", lost_to=["n1", "n2"]), event(2_002, "n2", "fault", lost_to=["n3"])]
    assert lines(*first, *second) == ["-- network partitioned by fault injection: n1 n2 | n3"]


def test_links_that_separate_no_node_are_named() -> None:
    cut = event(1_000, "n1", "fault", lost_to=["n3"], deaf_to=[])
    rest = [event(1_000 + at, f"n{at}", "fault", lost_to=[], deaf_to=[]) for at in (2, 3)]
    assert lines(cut, *rest) == ["-- links cut by fault injection: n1-n3"]


def test_groups_of_nodes_that_reach_each_other() -> None:
    assert groups_of({"n1": frozenset({"n3"}), "n2": frozenset(), "n3": frozenset()}) == [["n1", "n2", "n3"]]
    assert groups_of({"n1": frozenset({"n2"})}) == [["n1"], ["n2"]]


def test_change_of_the_members_is_one_line() -> None:
    def members(at: int, node: str, index: int, *voters: str, **more: Any) -> Event:
        return event(at, node, "membership", index=index, voters=voters, **more)

    events = [members(1_000 + each, f"n{each}", 1, "n1", "n2") for each in (1, 2)]
    events += [members(2_000, "n1", 5, "n1", "n2", "n3", outgoing=("n1", "n2"))]
    events += [members(2_000 + each, f"n{each}", 6, "n1", "n2", "n3") for each in (1, 2)]
    assert lines(*events, members(3_000, "n1", 9, "n1", "n3")) == [
        "-- n3 joined (now 3 voters)",
        "-- n2 was removed (now 2 voters)",
    ]


def test_node_without_supervisor_tells_of_its_stop() -> None:
    stops = event(1_000, "n1", "stopping", reason="SIGTERM")
    assert lines(stops) == ["n1 shutting down (SIGTERM)"]
    assert lines(stops, event(1_100, "n1", "process", what="stopped", reason="stopped by command")) == [
        "n1 stopped by command"
    ]


def test_other_events_are_not_relevant() -> None:
    assert happenings([event(1, "n1", "entry", index=3), event(2, "n1", "log", message="x")]) == []
    assert not matters(event(1, "n1", "entry")) and not matters(script(1, "n1", state="output"))
    assert matters(script(1, "n1", state="ended")) and CLUSTER == "--"


def restart(at: int, node: str) -> list[Event]:
    """Return what node and supervisor record of ``zraft cluster restart``."""
    return [
        event(at, node, "stopping", reason="SIGTERM", planned=True),
        event(at + 100, node, "process", what="ended", reason="any words", planned=True),
        event(at + 110, node, "process", what="started"),
        event(at + 600, node, "started"),
    ]


@pytest.mark.parametrize("known", [2, 3, 4])
@pytest.mark.parametrize("folds", [True, False])
def test_restart_by_command_is_one_calm_line_from_its_beginning(known: int, folds: bool) -> None:
    found = happenings(restart(1_000, "n2")[:known], folds=folds)
    assert [(each.node, each.text, each.is_bad) for each in found] == [("n2", "restarted", False)]


def test_rolling_restart_is_one_line_and_the_next_round_another() -> None:
    first = [*restart(1_000, "n1"), *restart(3_000, "n2"), *restart(5_000, "n3")]
    assert lines(*first, *restart(9_000, "n1")) == [f"{CLUSTER} n1 n2 n3 restarted", "n1 restarted"]


@pytest.mark.parametrize(
    ("planned", "after_ms", "told"),
    [
        (True, 2_000, ["n1 restarted"]),
        (True, 90_000, ["n1 shutting down (SIGTERM)", "n1 started"]),
        (False, 2_000, ["n1 shutting down (SIGTERM)", "n1 started"]),
    ],
)
def test_clean_stop_under_systemd_is_a_restart_if_a_start_follows_soon(planned, after_ms, told) -> None:
    stop = event(1_000, "n1", "stopping", reason="SIGTERM", planned=planned)
    assert lines(stop, event(1_000 + after_ms, "n1", "started")) == told


def test_stop_by_command_stays_an_outage_after_the_start() -> None:
    stop = [
        event(1_000, "n1", "stopping", reason="SIGTERM", planned=True),
        event(1_100, "n1", "process", what="stopped", reason="stopped by command"),
    ]
    assert lines(*stop, event(26_000, "n1", "started")) == ["n1 stopped by command", "n1 started"]


def test_start_of_the_last_node_with_a_cut_link_heals_the_network() -> None:
    cut = event(1_000, "n1", "fault", lost_to=["n2"])
    assert f"{CLUSTER} network healed" in lines(cut, event(9_000, "n1", "started"))


def test_node_that_fails_after_a_restart_is_an_alarm() -> None:
    failed = event(1_500, "n1", "process", what="failed", reason="exit code 2")
    found = happenings([*restart(1_000, "n1")[:3], failed])
    assert [(each.text.split(",")[0], each.is_bad) for each in found] == [("restarted", False), ("FAILED", True)]


def test_follower_hook_that_keeps_failing_has_one_line_and_its_success_another() -> None:
    def ended(at: int, code: int, node: str = "n1") -> Event:
        return script(at, node, seq=at, event="follower", state="ended", exit_code=code)

    failures = [ended(at, 3) for at in range(1_000, 13_000, 1_000)]
    others = [ended(500, 0), won(2_500, "n2", 2), ended(3_500, 0, "n3"), ended(13_000, 0), ended(14_000, 0)]
    assert lines(*failures, *others, ended(15_000, 3)) == [
        "n2 elected leader in term 2 with 2 of 3 votes",
        "n1 follower hook FAILED: exit code 3 (./lead), 12 times in 11 s",
        "n1 follower hook succeeded",
        "n1 follower hook FAILED: exit code 3 (./lead)",
    ]
    assert len(happenings(failures, folds=False)) == 12
