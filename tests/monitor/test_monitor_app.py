"""The keys of ``zraft monitor``, its frozen screen, and recordings, without a terminal."""

from pathlib import Path

import pytest

from tests.monitor.monitor_rig import NODES, app, leads, lines, other
from zraft.cli.common.recording import QUIET_MS, Player, Recorder, read
from zraft.cli.common.screen import Screen, read_keys
from zraft.cli.monitor.interactive import MonitorApp
from zraft.errors import ConfigError


def test_frames_fit_every_terminal() -> None:
    long = f"node-{'x' * 40}"
    shown = app([leads(1_000, 1), leads(2_000, 2, long), *(other(at, "log", message="y" * 300) for at in range(99))])
    for keys in ((), ("l",), ("r",), ("v",), ("?",), ("escape", "down", "enter")):
        lines(shown, *keys)
        for columns, height in ((80, 24), (120, 40), (20, 5), (200, 60), (80, 3), (10, 1)):
            frame = lines(shown, columns=columns, height=height)
            assert len(frame) <= height and max(map(len, frame)) <= columns


def test_long_names_leave_room_for_the_state() -> None:
    name = f"database-server-{'x' * 17}"
    frame = lines(app([leads(1_000, 1, name)], nodes=[name, "n2"]))
    assert "LEADER" in next(line for line in frame if "database-" in line)


def test_keys_choose_what_to_see() -> None:
    entries = [other(5_000, "entry", node, index=7, text="kv put a=1") for node in NODES]
    shown = app([leads(1_000, 3), other(4_000, "log", level="INFO", message="hello"), *entries])
    assert "WHAT HAPPENED (newest last)" in lines(shown)
    log = lines(shown, "l")
    assert "NODE LOGS (/: filter)" in log and any("INFO hello" in line for line in log)
    raw = lines(shown, "r")
    assert sum("kv put a=1" in line for line in raw) == 1, "all nodes report the entry, and one line shows it"
    assert not any("INFO hello" in line for line in raw)
    assert any("LAST ELECTIONS" in line or "ELECTION IN PROGRESS" in line for line in lines(shown, "v"))
    assert "KEYS" in lines(shown, "?")
    assert "NODE n1" in lines(shown, "escape", "down", "enter")
    assert "WHAT HAPPENED (newest last)" in lines(shown, "escape")


def test_frozen_screen_goes_step_by_step() -> None:
    shown = app([leads(1_000, 1), leads(5_000, 2, "n2"), leads(9_000, 3, "n3")])
    frozen = lines(shown, "space")
    assert "FROZEN" in "".join(frozen[:4])
    shown.take([leads(12_000, 4)])
    assert lines(shown) == frozen
    assert not any("term 3" in line for line in lines(shown, "left"))
    assert any("term 2" in line for line in lines(shown))
    assert not any("term 2" in line for line in lines(shown, "left"))
    assert any("term 1" in line for line in lines(shown, "left", "left")), "the first event stays"
    assert any("term 4" in line for line in lines(shown, "right", "right", "right", "right"))
    assert "FROZEN" not in "".join(lines(shown, "space")[:4])


def test_frozen_recording_goes_on_by_steps() -> None:
    arrivals = [leads(1_000, 1), leads(99_000, 2, "n2")]
    player = Player(arrivals)
    shown = MonitorApp(player, Screen(), NODES, refresh_ms=250, colour=False)
    shown.take(player.take([]))
    assert not any("term 2" in line for line in lines(shown, "space"))
    assert any("term 2" in line for line in lines(shown, "right"))
    assert player.is_over


def test_text_in_events_cannot_move_the_cursor() -> None:
    shown = app([other(1_000, "process", what="ended", reason="\x1b[2J\nexit"), other(2_000, "log", message="\x1b[H")])
    for key in ("", "l", "r"):
        assert not any("\x1b" in line or "\n" in line for line in lines(shown, *filter(None, [key])))


def test_ten_thousand_events_cost_no_more_memory() -> None:
    shown = app([])
    for number in range(10_000):
        shown.take(
            [
                other(number, "log", message=str(number)),
                other(number, "hook", event="leader", state="started", seq=number),
            ]
        )
    assert len(shown._scene().lines.log) == 500 and len(shown._model._events.all()) <= 3_000


# -- keys --------------------------------------------------------------------------------------------------------------


def test_keys_are_read_from_what_terminals_send() -> None:
    sent = b"q\x1b[A\x1bOB \r\x1b[5~\x1b[1;5C?\x1b"
    assert read_keys(sent) == ["q", "up", "down", "space", "enter", "page up", "?", "escape"]


# -- recordings --------------------------------------------------------------------------------------------------------


def test_recording_is_read_as_written(tmp_path: Path) -> None:
    arrivals = [leads(1_000, 1), leads(2_000, 2)._replace(is_past=True)]
    with Recorder(tmp_path / "story", "zraft", NODES) as recorder:
        recorder.add(arrivals)
    assert read(tmp_path / "story") == ("zraft", NODES, arrivals)
    with (tmp_path / "story").open("ab") as file:
        file.write(b'{"at_ms":3000,"ev')  # The monitor was killed.
    assert read(tmp_path / "story")[2] == arrivals


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (None, "cannot be read: No such file or directory"),
        (b"", "not a recording of zraft monitor --record"),
        (b"[1]\n", "not a recording of zraft monitor --record"),
        (b'{"zraft_recording":2,"cluster":"c","nodes":[]}\n', "a newer version of zraft has written this recording"),
        (b'{"zraft_recording":1,"cluster":"c","nodes":[]}\n{"at_ms":1}\n', ":2: not an event: "),
        (b'{"zraft_recording":1,"cluster":"c","nodes":[]}\n' + b"[" * 9_999 + b"\n", ":2: not an event: "),
    ],
)
def test_other_files_are_no_recordings(tmp_path: Path, content: bytes | None, message: str) -> None:
    if content is not None:
        (tmp_path / "file").write_bytes(content)
    with pytest.raises(ConfigError, match=message):
        read(tmp_path / "file")


def test_player_cuts_long_pauses_on_request() -> None:
    arrivals = [leads(1_000, 1), leads(9_000_000, 2)]
    slow, quick = Player(arrivals), Player(arrivals, skips_pauses=True)
    for player in (slow, quick):
        assert player.take([]) == arrivals[:1]
    assert slow.now()[0] < 10_000
    assert 9_000_000 - quick.now()[0] <= QUIET_MS


def test_long_list_says_how_much_is_hidden() -> None:
    shown = app([leads(term * 1_000, term) for term in range(1, 4)])
    assert "WHAT HAPPENED (newest last)" in lines(shown)
    shown = app([other(at * 1_000, "violation", text="x") for at in range(1, 41)])
    visible = sum("BROKEN" in line for line in lines(shown))
    assert f"WHAT HAPPENED (newest last; {40 - visible} older: PgUp)" in lines(shown)
    assert f"WHAT HAPPENED (newest last; {40 - visible} newer: PgDn)" in lines(shown, *["page up"] * 9)


def test_frame_is_drawn_once_in_each_refresh_interval(monkeypatch: pytest.MonkeyPatch) -> None:
    frames: list[list[str]] = []
    monkeypatch.setattr(Screen, "draw", lambda _, frame: frames.append(frame))
    shown = app([leads(1_000, 1)])
    for now_ms, count in ((1_000, 1), (1_249, 1), (1_250, 2)):
        monkeypatch.setattr("zraft.cli.monitor.interactive._real_ms", lambda now_ms=now_ms: now_ms)
        shown.draw_if_due()
        assert len(frames) == count
