"""``zraft monitor`` as a process: its output, its speed, and its exit."""

import json
import os
import re
import signal
import sys
import time
from collections.abc import Callable, Iterator

import pytest

from tests.cli.command_process import WAIT_S, Process
from tests.support.awaiting import eventually

pytestmark = pytest.mark.processes


@pytest.fixture
def monitor(cluster_file) -> Iterator[Callable[..., Process]]:
    running: list[Process] = []

    def monitor(*arguments: str, **options) -> Process:
        running.append(Process("--config", str(cluster_file), *arguments, **options))
        return running[-1]

    yield monitor
    for process in running:
        process.close()


def test_monitor_json_prints_role_changes_within_200_ms(start, monitor):
    node = start("n1")
    process = monitor("--json")
    node.wait_for_subscriber()
    delays = []
    for term in range(1, 21):
        node.leads(term)
        process.until(lambda text: text.count("\n") == term, f"the role in term {term}")  # noqa: B023 - used at once
        record = json.loads(process.text.splitlines()[-1])
        assert (record["kind"], record["node"], record["data"]["term"]) == ("role", "n1", term)
        delays.append(time.time() * 1_000 - record["wall_ms"])
    assert sorted(delays)[-2] < 200
    assert process.end() == (0, "")


def test_monitor_continues_when_nodes_stop_and_start(start, monitor):
    process = monitor("--plain")
    for term in (1, 2):
        node = start("n2")
        node.leads(term)
        process.until(lambda text: f"leader in term {term}" in text, f"term {term}")  # noqa: B023 - used at once
        node.publish("stopping", reason="SIGTERM")
        process.until(lambda text: text.count("SIGTERM") == term, "the stop")  # noqa: B023
        node.close()
    assert process.end(signal.SIGTERM) == (0, "")
    assert [line[13:] for line in process.text.splitlines()] == [
        "n2 t0   -             role     leader in term 1 (election, was candidate)",
        "n2 t0   -             stopping SIGTERM",
        "n2 t0   -             role     leader in term 2 (election, was candidate)",
        "n2 t0   -             stopping SIGTERM",
    ]


def test_monitor_prints_tail_of_chosen_node_first(start, monitor):
    first, second = start("n1"), start("n2")
    for number in range(5):
        for node in (first, second):
            node.publish("log", level="INFO", message=f"{node.id} says {number}")
            node.publish("status", term=1)
    second.settle()
    process = monitor("--plain", "--tail", "2", "--node", "n2")
    second.wait_for_subscriber()
    process.until(lambda text: text.count("\n") == 2, "the tail")
    second.publish("log", level="INFO", message="n2 says goodbye")
    process.until(lambda text: text.count("\n") == 3, "what follows")
    assert [line.rpartition("INFO ")[2] for line in process.text.splitlines()] == [
        "n2 says 3",
        "n2 says 4",
        "n2 says goodbye",
    ]
    assert process.end() == (0, "")


def test_monitor_tail_of_idle_node_has_earlier_events(start, monitor):
    node = start("n1")
    for number in range(5):
        node.publish("log", level="INFO", message=f"says {number}")
    for second in range(1_100):
        node.publish("status", uptime_s=second)
    node.settle()
    process = monitor("--json", "--tail", "2", "--node", "n1")
    process.until(lambda text: text.count("\n") == 3, "the tail and the newest status")
    records = [json.loads(line) for line in process.text.splitlines()]
    assert [record["data"] for record in records] == [
        {"level": "INFO", "message": "says 3"},
        {"level": "INFO", "message": "says 4"},
        {"uptime_s": 1_099},
    ]
    assert process.end() == (0, "")


def test_monitor_without_terminal_prints_lines(start, monitor):
    node = start("n1")
    process = monitor()
    node.publish("log", level="INFO", message="hello")
    process.until(lambda text: "INFO hello\n" in text, "the line")
    assert "\x1b" not in process.text


def test_monitor_once_prints_table_and_exits(start, monitor):
    start("n1")
    start("n2").silent = True
    process = monitor("--once")
    code, errors = process.finish()
    assert (code, errors) == (0, "")
    header, first, second, third = process.text.splitlines()
    assert header.split() == ["NODE", "ROLE", "TERM", "LEADER", "COMMIT", "APPLIED", "LAST", "HEALTHY", "UPTIME"]
    assert first.split()[:8] == ["n1", "leader", "3", "n1", "8", "8", "9", "yes"]
    assert second.split() == ["n2", "-", "-", "-", "-", "-", "-", "no", "-"]
    assert third.split()[:2] == ["n3", "-"]


def test_monitor_draws_in_place_and_restores_the_terminal(start, monitor):
    node = start("n1")
    process = monitor(terminal=(80, 24))
    process.until(lambda text: "NODE" in text, "the first picture")
    assert process.text.startswith("\x1b[?1049h\x1b[?25l\x1b[?7l")
    node.wait_for_subscriber()
    node.leads(4)
    process.until(lambda text: "* n1    LEADER" in text, "the row")
    frames = process.text.split("\x1b[H")[1:]
    assert all(frame.count("\r\n") < 24 for frame in frames)
    process.resize(40, 10)
    process.child.send_signal(signal.SIGWINCH)
    process.until(lambda text: is_narrow(text.rpartition("\x1b[H")[2]), "a picture of 40 columns")
    assert process.end() == (0, "")
    assert process.text.endswith("\x1b[?7h\x1b[?25h\x1b[?1049l")
    assert "\x1b[?1049h" not in process.text[10:]


def is_narrow(frame: str) -> bool:
    lines = [line.replace("\x1b[K", "") for line in re.sub(r"\x1b\[\d*m", "", frame).replace("\r", "").split("\n")]
    return len(lines) == 10 and all(len(line.replace("\x1b[J", "")) <= 40 for line in lines)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP, signal.SIGKILL])
def test_monitor_restores_the_terminal_after_any_signal(monitor, number):
    process = monitor(terminal=(80, 24), keyboard=True)
    before = process.modes
    process.until(lambda text: "NODE" in text, "the first picture")
    assert process.modes != before, "keys need no Enter"
    assert process.end(number)[0] == (0 if number != signal.SIGKILL else -signal.SIGKILL)
    process.until(lambda text: text.endswith("\x1b[?7h\x1b[?25h\x1b[?1049l"), "the terminal as before")
    eventually("the modes of before", lambda: process.modes == before)


@pytest.mark.parametrize("flags", [(), ("--plain",)])
def test_monitor_under_honcho_names_the_quiet_flags_unless_a_format_is_chosen(start, monitor, flags):
    node = start("n1")
    process = monitor(*flags, HONCHO_PROCESS_NAME="monitor.1")
    node.wait_for_subscriber()
    assert ("monitor --brief in the Procfile" in process.end(signal.SIGTERM)[1]) == (not flags)


def test_monitor_obeys_keys(start, monitor):
    node = start("n1")
    process = monitor(terminal=(80, 24), keyboard=True)
    node.wait_for_subscriber()
    node.publish("log", level="INFO", message="a line of the log")
    process.press("l")
    process.until(lambda text: "NODE LOGS (/" in text and "INFO a line of the log" in text, "the log")
    process.press("?")
    process.until(lambda text: "KEYS" in text, "the keys")
    process.press("q")
    assert process.finish() == (0, "")


def test_recording_shows_the_same_screen(start, monitor, tmp_path):
    node = start("n1")
    file = tmp_path / "story"
    live = monitor("--record", str(file), terminal=(80, 24), keyboard=True)
    node.wait_for_subscriber()
    node.leads(4)
    live.until(lambda text: "elected leader in term 4" in text, "the leader")
    live.press("q")
    assert live.finish() == (0, "")
    replayed = monitor("--replay", str(file), "--speed", "50", terminal=(80, 24), keyboard=True)
    replayed.until(lambda text: "elected leader in term 4" in text, "the leader again")
    printed = monitor("--replay", str(file), "--once")
    assert printed.finish() == (0, "")
    assert "* n1    LEADER" in printed.text and "elected leader in term 4" in printed.text
    lines = monitor("--replay", str(file), "--plain")
    assert lines.finish() == (0, "") and "leader in term 4" in lines.text
    again = monitor("--record", str(file), terminal=(80, 24))
    code, errors = again.finish()
    assert (code, "exists already" in errors) == (2, True)


def test_monitor_exits_silently_when_reader_closes(start, monitor):
    node = start("n1")
    process = monitor("--json")
    node.wait_for_subscriber()
    node.leads(1)
    process.until(lambda text: "\n" in text, "the first line")
    read_end = process._fd
    process._fd = os.dup(sys.stderr.fileno())
    os.close(read_end)
    node.leads(2)
    _, errors = process.child.communicate(timeout=WAIT_S)
    assert (process.child.returncode, errors) == (141, b"")


@pytest.mark.parametrize(
    ("arguments", "line"),
    [
        (["--node", "n9"], "there is no node 'n9' in it; its nodes are n1, n2, n3"),
        (
            ["--plain", "--json"],
            "--plain, --once and --json exclude each other; for a table as JSON: zraft status --json",
        ),
    ],
)
def test_monitor_refuses_invalid_arguments_in_one_line(monitor, arguments, line):
    code, errors = monitor(*arguments).finish()
    assert code == 2
    assert errors.startswith("zraft: ") and errors.endswith(line + "\n") and errors.count("\n") == 1
