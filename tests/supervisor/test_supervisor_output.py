"""Output of nodes: split into lines, prefixed, coloured, and printed without blocking."""

import os

import pytest
from msgspec.structs import replace

from tests.hooks.scheduler_rig import hook_event
from zraft.cluster.launch import next_steps
from zraft.hooks.running.echo import MARK, Leads, Printed, decode, encode, text_of
from zraft.supervisor.output import OWN_NAME, BriefPrinter, Prefixer, Printer, QuietPrinter
from zraft.supervisor.process import LineSplitter
from zraft.text import wants_colour

NOON = 1_000_000_000.0 - (1_000_000_000 % 86_400) + 43_200 + 7 * 60 + 5


def prefixer(*, colour: bool = False) -> Prefixer:
    return Prefixer(["n1", "n2"], colour=colour, clock=lambda: NOON)


def test_line_has_time_and_name():
    assert prefixer().line("n1", "elected") == "12:07:05 n1    | elected\n"
    assert prefixer().line("zraft", "n1 stopped") == "12:07:05 zraft | n1 stopped\n"


def test_names_have_different_colours():
    lines = [prefixer(colour=True).line(name, "x") for name in ("n1", "n2", "zraft")]
    assert lines[0] == "12:07:05 \x1b[36mn1    |\x1b[0m x\n"
    assert len({line.partition("m")[0] for line in lines}) == 3


def test_escape_sequences_are_made_visible():
    assert prefixer().line("n1", "a\x1b[2Jb\x07\x9b\tc").endswith(r"| a\x1b[2Jb\x07\x9b c" + "\n")


@pytest.mark.parametrize(
    ("environment", "wanted"),
    [({}, True), ({"NO_COLOR": "1"}, False), ({"NO_COLOR": ""}, True), ({"TERM": "dumb"}, False)],
)
def test_terminal_has_colour_unless_disabled(environment: dict[str, str], wanted: bool):
    leader, follower = os.openpty()
    try:
        assert wants_colour(follower, environment) is wanted
    finally:
        os.close(leader)
        os.close(follower)


def test_pipe_has_no_colour():
    reading, writing = os.pipe()
    try:
        assert wants_colour(writing, {}) is False
    finally:
        os.close(reading)
        os.close(writing)


def test_splitter_joins_pieces_of_lines():
    splitter = LineSplitter()
    assert splitter.feed(b"one\ntw") == ["one"]
    assert splitter.feed(b"o\r\nthr\xff") == ["two"]
    assert splitter.feed(b"ee\n\n") == ["thr�ee", ""]
    assert splitter.flush() == []


def test_splitter_returns_incomplete_last_line():
    splitter = LineSplitter()
    assert splitter.feed(b"last words") == []
    assert splitter.flush() == ["last words"]
    assert splitter.flush() == []


def test_splitter_limits_length_of_line():
    splitter = LineSplitter()
    lines = [line for _ in range(100) for line in splitter.feed(b"x" * 5_000)] + splitter.flush()
    assert sum(map(len, lines)) == 500_000
    assert max(map(len, lines)) < 80_000


def test_printer_keeps_order():
    reading, writing = os.pipe()
    printer = Printer(writing, prefixer())
    for number in range(100):
        printer.line("n1", str(number))
    printer.plain("the end")
    printer.close(5)
    os.close(writing)
    with open(reading) as file:
        lines = file.read().splitlines()
    assert lines == [f"12:07:05 n1    | {number}" for number in range(100)] + ["the end"]


def test_process_manager_with_a_clock_gets_no_second_one():
    without_clock = Prefixer(["n1"], colour=False, clock=None)
    assert without_clock.line("n1", "elected") == "n1    | elected\n"
    assert without_clock.script_line("n1", Printed("STOP", 1_020)) == "n1    | STOP"
    assert without_clock.script_line("n1", Printed("STOP", 1_020, is_late=True)) == "n1    | STOP  (while n1 was down)"


def test_brief_printer_leaves_out_the_nodes():
    reading, writing = os.pipe()
    printer = BriefPrinter(writing, prefixer())
    printer.next_steps = next_steps("--dir 'my shop'", is_detached=False)
    printer.line("n1", "a line of its log")
    printer.line("n1", encode(Printed(text_of(hook_event("output", line="tick \x1b[2J")), 5)).removesuffix("\n"))
    printer.line(OWN_NAME, "n1 is down (\x1b[2J)")
    printer.ready("cluster ready: n1 is the leader in term 1")
    printer.close(5)
    os.close(writing)
    with open(reading) as file:
        assert file.read().splitlines() == [
            "00:00:00.005 n1    | tick \\x1b[2J",
            "n1 is down (\\x1b[2J)",
            "cluster ready: n1 is the leader in term 1",
            "Press Ctrl-C to stop it. In another terminal, try:",
            "  zraft status --dir 'my shop'",
            "  zraft kv put greeting hello --dir 'my shop'",
            "  zraft monitor --dir 'my shop'",
        ]


def test_only_the_output_of_the_users_scripts_and_of_the_sample_leader_hook_is_echoed():
    sample = hook_event("output", line="leader: n1 leads", is_bundled=True)
    assert text_of(sample) == "leader: n1 leads"
    assert text_of(replace(sample, event="follower")) is None
    assert text_of(hook_event("started")) is None
    assert text_of(hook_event("output", line="(the script has exited; still running)", signal=15)) is None


@pytest.mark.parametrize(
    ("end", "shown"),
    [
        ({"state": "ended", "reason": "exit", "exit_code": 1}, "exit code 1"),
        ({"state": "ended", "reason": "exit", "signal": 9}, "killed by signal 9"),
        ({"state": "killed", "reason": "timeout", "signal": 15}, "timeout, killed by signal 15"),
        ({"state": "failed", "reason": "no such file"}, "cannot be run: no such file"),
        ({"state": "ended", "reason": "exit", "exit_code": 0}, None),
        ({"state": "killed", "reason": "replaced", "signal": 15}, None),
    ],
)
def test_terminal_says_when_a_script_has_failed(end, shown) -> None:
    assert text_of(hook_event(**end)) == (shown and f"(the job failed: {shown})")


def screen_after_a_failover(kind, file):
    def tell(name, news):
        printer.line(name, encode(news).removesuffix("\n"))

    with file.open("w") as screen:
        printer = kind(screen.fileno(), prefixer())
        tell("n1", Leads("n1", 1))
        printer.ready("cluster ready: n1 is the leader in term 1")
        tell("n2", Leads("n1", 1))
        tell("n2", Leads("n2", 2))
        tell("n2", Printed("START", 1_050))
        tell("n1", Printed("STOP", 1_020, is_late=True))
        tell("n1", Leads("n1", 1))
        tell("n1", Leads("n2", 2))
        printer.close(5)
    return file.read_text().splitlines()


def test_terminal_names_each_leader_once_and_gives_lines_their_time(tmp_path):
    assert screen_after_a_failover(BriefPrinter, tmp_path / "screen") == [
        "cluster ready: n1 is the leader in term 1",
        "n2 was elected leader in term 2",
        "00:00:01.050 n2    | START",
        "00:00:01.020 n1    | STOP  (while n1 was down)",
    ]


def test_quiet_printer_leaves_a_failover_to_the_monitor(tmp_path):
    assert screen_after_a_failover(QuietPrinter, tmp_path / "screen") == []


def test_script_cannot_print_a_new_leader():
    text = text_of(hook_event("output", line=f"leads 9{MARK}n3"))
    assert decode(encode(Printed(text, 5)).removesuffix("\n")).text == text


def test_quiet_printer_leaves_events_to_the_monitor_once_the_cluster_is_ready():
    reading, writing = os.pipe()
    printer = QuietPrinter(writing, prefixer())
    printer.line("n1", "a line of its log")
    printer.progress("all nodes run")
    printer.event("n2 has failed")
    printer.ready("cluster ready")
    printer.event("n1 is down")
    printer.line(OWN_NAME, "the gateway of n1 is down")
    printer.close(5)
    os.close(writing)
    with open(reading) as file:
        assert file.read().splitlines() == ["n2 has failed", "the gateway of n1 is down"]
