"""The job's past: its output from before a node's start, its crashes, and a stop that outlasts the nodes."""

import json
import os
import time

import pytest

from tests.job.history_events import run, script
from tests.job.job_trials import job
from tests.replica import job_situations as situations
from tests.support.awaiting import eventually
from tests.support.cluster_rig import temporary_cluster
from zraft.admin.job.output import Output
from zraft.cli.job.logs import notes
from zraft.cli.job.status import HOUR_MS, Report, as_keys, as_lines, with_output
from zraft.job.state.job_state import job_state
from zraft.node.reporting import log_tail
from zraft.text import iso
from zraft.wire.endings import Ending


def text(message, at_ms=1_000, node="a"):
    return f"{iso(at_ms)} INFO    {node} leader        t1 {message}\n"


def as_json(message, node="a"):
    return json.dumps({"time": iso(1_000), "node": node, "message": message}) + "\n"


def printed(*lines):
    return "".join(text(f"hook leader #1 | {line}") for line in lines)


def start(log, content):
    log.write_text(content)
    return log_tail.LogTail("a", log, has_output=True)


def read(tail):
    found = tail.read()
    return [line.text for line in found.lines], found.is_whole


@pytest.fixture
def log(tmp_path):
    return tmp_path / "a.log"


@pytest.mark.parametrize("form", [text, as_json])
def test_tail_has_only_the_output_of_the_users_scripts(log, form):
    messages = [
        "hook follower #1 started: bundled script",
        "hook follower #1 | of the sample",
        "hook follower #1 started",
        "hook follower #1 |   mine",
        "hook check #2 | confidential",
        "put hook leader #3 | a value",
        "hook leader #3 | (waiting for process 7 to end)",
    ]
    others = form("hook leader #1 | of b", node="b") + '{"message": "hook lea\n'
    assert read(start(log, others + "".join(map(form, messages)))) == (["  mine"], True)


def test_tail_reaches_into_the_rotated_file(log):
    """The log looked empty just after a rotation in sonic-net/sonic-utilities#159."""
    log.with_suffix(".log.1").write_text(printed("one"))
    assert read(start(log, printed("two"))) == (["one", "two"], True)


def test_tail_survives_a_rotation_after_the_start(log):
    """A rotation hid the latest lines in kizniche/Mycodo#734."""
    tail = start(log, printed("old"))
    log.rename(log.with_suffix(".log.1"))
    log.write_text(printed("new"))
    assert read(tail) == (["old"], False)


def test_tail_leaves_late_lines_to_the_memory(log):
    tail = start(log, printed("old"))
    log.write_text(printed("old", "printed while the node was down"))
    assert read(tail) == (["old"], True)


def test_tail_of_a_truncated_log_repeats_no_new_line(log):
    tail = start(log, printed("old"))
    log.write_text(text("hook leader #1 | new", int(time.time() * 1_000) + 5))
    assert tail.read().lines == []


def test_tail_is_bounded(log, monkeypatch):
    monkeypatch.setattr(log_tail, "BYTES_MAX", len(printed("two")) + 9)
    assert read(start(log, printed("one", "two"))) == (["two"], False)


def test_tail_does_not_read_a_pipe(log):
    os.mkfifo(log)
    assert read(log_tail.LogTail("a", log, has_output=True)) == ([], False)


@pytest.mark.parametrize("cut", [[], ["a"]])
def test_note_needs_missing_lines(cut):
    assert len(list(notes(Output({"a": []}, [], cut), [], wants_more=True))) == len(cut)


def test_headline_counts_the_recent_crashes_of_all_nodes():
    now = time.time()
    runs = [
        run("n1", 91, 0, now - 2 * HOUR_MS / 1_000, Ending.CRASH),
        run("n2", 92, 0, now, Ending.CRASH),
        run("n3", 93, 0, now, Ending.CRASH),
        run("n1", 94, 0, now, Ending.RESTART),
    ]
    report = Report(job_state(situations.running()), runs)
    assert next(as_lines(report)).endswith(", 2 crashes in the last hour")
    assert as_keys(report)["restarts"] == 0


def screen_after(*runs):
    lines = [script(each.term, "output", each.node, each.term, line=f"from term {each.term}") for each in runs]
    report = with_output(Report(job_state(situations.running()), runs), lines)
    return "\n".join(as_lines(report)), [line.data["line"] for line in report.output]


@pytest.mark.parametrize(("release", "is_shown"), [("r1", True), ("r2", False)])
def test_crashes_and_output_are_shown_only_for_the_present_release(release, is_shown):
    crashed = run("n2", 1, 0, time.time(), Ending.CRASH, release=release, output="no database", down_ms=2_000)
    screen, output = screen_after(crashed, run("n1", 2, release="r1"))
    assert ", release r1" in screen
    assert {"1 crash" in screen, "no database" in screen, "from term 1" in output} == {is_shown}
    assert output[-1] == "from term 2"


def test_crashes_and_output_of_another_job_are_not_shown():
    now = time.time()
    screen, output = screen_after(
        run("n1", 1, 0, now, Ending.CRASH), run("n1", 2, 0, now, Ending.CHANGED), run("n1", 3)
    )
    assert ("crash" in screen, output) == (False, ["from term 3"])


def test_last_move_says_how_long_the_job_was_down():
    lost = run("n2", 1, 0, time.time() - 90, Ending.HOST_LOST, is_over=False, down_ms=59_200)
    assert "n2 to n1, 90 s ago (host lost); down for at most 60 s" in screen_after(lost, run("n1", 2))[0]


@pytest.mark.processes
def test_history_and_logs_name_the_release_and_take_since():
    with temporary_cluster("zj") as cluster:
        link = cluster.place / "current"
        for name in ("r1", "r2"):
            (cluster.place / name).mkdir()
        link.symlink_to("r1")
        line = 'echo "$(basename "$PWD")$_ZRAFT_RELEASE_OF"; exec sleep 600'
        cluster.up("--cwd", str(link), "--", "sh", "-c", line, nodes=1)
        eventually("the job has printed", lambda: job(cluster, "logs"))
        cluster.run("job", "stop")
        since = iso(time.time_ns() // 1_000_000)
        assert job(cluster, "history", "--since", since) == []
        link.unlink()
        link.symlink_to("r2")
        cluster.run("job", "start", "--watch", "0")
        assert [each["release"] for each in job(cluster, "history")] == ["r1", "r2"]
        assert [each["line"] for each in job(cluster, "logs")] == ["r1", "r2"]
        assert [each["line"] for each in job(cluster, "logs", "--since", since)] == ["r2"]
        assert [each["release"] for each in job(cluster, "history", "--since", "0s")] == ["r2"]
        assert len(job(cluster, "history", "--since", since)) == 2, "the outage has lasted beyond that time"


@pytest.mark.processes
def test_output_and_stop_outlast_the_process_of_the_node():
    with temporary_cluster("zj") as cluster:

        def await_lines(*lines):
            eventually("each line is there once", lambda: tuple(each["line"] for each in job(cluster, "logs")) == lines)

        cluster.up("--grace", "1", "--", "sh", "-c", "echo one; exec sleep 600", nodes=1)
        await_lines("one")
        cluster.run("job", "set", "--", "sh", "-c", "echo two; exec sleep 600")
        await_lines("one", "two")
        cluster.run("job", "stop", "--reason", "migration")
        cluster.control("kill", "n1")
        cluster.control("down")
        assert "(migration)" in cluster.run(*cluster.up_words("--detach", nodes=1)).stderr
        await_lines("one", "two")
        assert cluster.run("job", "logs").stderr == ""
        cluster.run("job", "start", "--watch", "0")
        (file,) = cluster.place.rglob("events-*.jsonl")
        eventually("the start names its stop", lambda: '"stop_reason":"migration"' in file.read_text())
