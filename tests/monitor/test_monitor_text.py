"""Event lines, the monitor table, and its frames, as text."""

import json

from tests.wire.whole_events import whole
from zraft.cli.common.event_text import event_as_json, event_as_text, is_shown
from zraft.cli.common.terminal import duration
from zraft.text import one_line
from zraft.wire import events
from zraft.wire.events import Event

WALL_MS = 1_700_000_000_123  # 22:13:20.123 UTC


def event(kind: str, /, **data) -> Event:
    return Event(1, "c", "n1", "00", 7, WALL_MS, 3, "leader", kind, whole(kind, data))


def what(kind: str, /, **data) -> str:
    return event_as_text(event(kind, **data), brief=True).removeprefix(f"22:13:20.123 n1 t3   {kind:<8} ")


def test_event_line_has_time_node_term_role_and_kind():
    line = event_as_text(event("log", level="INFO", message="hello"), width=4)
    assert line == "22:13:20.123 n1   t3   leader        log      INFO hello"


def test_event_line_describes_each_kind():
    assert what("role", role="follower", term=3, leader="n2", reason="higher_term", prev_role="leader") == (
        "follower in term 3, follows n2 (saw a newer term, was leader)"
    )
    assert what("role", role="leader", term=3, leader="n1", reason="election", prev_role=None) == (
        "leader in term 3 (election)"
    )
    assert what("entry", index=12, term=3, kind="command", text="kv put a=1") == "12@3 command kv put a=1"
    assert what("hook", hook="x", seq=2, event="leader", state="output", line="hi") == "leader #2 output: hi"
    assert what("hook", seq=2, event="leader", state="ended", exit_code=0, duration_ms=5) == (
        "leader #2 ended after 0.005 s: exit code 0"
    )
    assert what("vote", what="refused", candidate="n2", reason="its log is old", pre=True, term=3) == (
        "pre-vote refused to n2 in term 3: its log is old"
    )
    assert what("rejected", socket="peer", count=4, reason="magic") == (
        "4 messages dropped on the peer socket; the last: magic"
    )
    assert what("stopping", reason="SIGTERM") == "SIGTERM"
    assert what("started", version="0.1.0", pid=7, entries=12) == "zraft 0.1.0 (pid 7), 12 entries recovered"
    won = {"votes_for": ["n1", "n2"], "votes_against": [], "expected": ["n1", "n2", "n3"], "cause": "timeout"}
    assert what("candidacy", outcome="won", term=3, duration_ms=12, **won) == (
        "won in term 3 after 0.012 s; votes for: n1 n2; voters: n1 n2 n3; cause: election timeout"
    )
    assert what("membership", index=4, voters=["n1"], outgoing=[], learners=["n2"], registered=["n1"]) == (
        "voters n1; learners n2; not heard from yet: n2"
    )
    assert what("transfer", target="n2", done=True) == "told n2 to take over"
    assert what("transfer", target="n2", done=False) == "aborted, since n2 did not catch up in time"
    assert what("data_lost", node="n2") == "n2 has lost its data"
    assert what("heartbeat", what="sent", peer="n2", round=7) == "sent to n2, round 7"
    assert what("heartbeat", what="received", peer="n2", round=7) == "received from n2, round 7"
    assert what("novel", a=1, b=2) == "a=1 b=2"


def test_frequent_kinds_are_not_shown():
    assert {kind for kind in events.KINDS if not is_shown(event(kind))} == {"status", "heartbeat"}


def test_event_without_data_is_one_line():
    for kind in events.KINDS:
        assert "\n" not in event_as_text(event(kind))


def test_event_line_has_date_on_request():
    assert event_as_text(event("log", message="hello"), dated=True).startswith("2023-11-14T22:13:20.123Z n1 t3 ")
    far = Event(1, "c", "n1", "00", 7, 1 << 62, 3, "leader", "log", {})
    assert event_as_text(far, dated=True).startswith("9999-12-31T23:59:59.999Z ")


def test_event_line_escapes_control_characters():
    assert what("log", level="INFO", message="a\nb\x1b[2J\u2028c\td") == "INFO a\\nb\\x1b[2J\\u2028c d"
    assert one_line("ümläut 😀") == "ümläut 😀"


def test_event_json_is_whole_record_on_one_line():
    record = json.loads(event_as_json(event("entry", index=1, text="a\nb", raw=b"\xff")))
    assert list(record) == ["v", "cluster", "node", "boot_id", "seq", "wall_ms", "term", "role", "kind", "data"]
    assert record["data"]["text"] == "a\nb"
    assert "\n" not in event_as_json(event("log", message="a\nb"))


def test_duration_is_short_text():
    assert [duration(seconds) for seconds in (0, 9.94, 59.9, 60, 3_599, 3_600, 86_399, 90_000)] == [
        "0.0s", "9.9s", "59s", "1m00s", "59m59s", "1h00m", "23h59m", "1d01h",
    ]  # fmt: skip
