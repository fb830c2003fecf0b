"""``zraft leader`` as a process: its output, the command that it runs, and its exit."""

import json
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.cli.command_process import Process
from tests.cli.whole_command import run_short
from tests.support.awaiting import alive, eventually
from tests.support.executables import write_script
from zraft.hooks.running.command_runner import GRACE_MS

pytestmark = pytest.mark.processes

NOTE = 'echo "$ZRAFT_LEADER $ZRAFT_TERM $ZRAFT_LEADER_ENDPOINT $*" >> notes'


class Watch:
    """``zraft leader --watch -- CMD``; CMD writes to a file `notes`."""

    def __init__(self, file: Path, script: str = "", *arguments: str) -> None:
        self.place = file.parent
        command = ()
        if script:
            program = write_script(self.place / "cmd", script)
            command = ("--", str(program), *arguments)
        self.process = Process("--config", str(file), "--watch", *command, command="leader", cwd=self.place)

    def prints(self, line: str) -> None:
        self.process.until(lambda text: f"{line} (" in text, line)

    def notes(self, name: str = "notes") -> list[str]:
        file = self.place / name
        return file.read_text().splitlines() if file.exists() else []

    def noted(self, *notes: str) -> None:
        eventually(f"{notes} and not {self.notes()}", lambda: self.notes() == list(notes))


@pytest.fixture
def watch(cluster_file) -> Iterator[Callable[..., Watch]]:
    running: list[Watch] = []

    def watch(script: str = "", *arguments: str) -> Watch:
        running.append(Watch(cluster_file, script, *arguments))
        return running[-1]

    yield watch
    for each in running:
        each.process.close()


def leader(file: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    return run_short("leader", "--config", str(file), *arguments, cwd=Path.cwd())


def test_leader_prints_node_term_and_endpoint(start, cluster_file):
    for name in ("n1", "n2"):
        start(name)
    endpoint = f"ipc://{cluster_file.parent}/n1.c"
    done = leader(cluster_file)
    assert (done.returncode, done.stdout, done.stderr) == (0, f"n1 leads term 3 ({endpoint})\n", "")
    assert json.loads(leader(cluster_file, "--json").stdout) == {"leader": "n1", "term": 3, "endpoint": endpoint}


def test_leader_exit_code_is_1_without_leader_3_without_answer(start, cluster_file):
    done = leader(cluster_file)
    assert (done.returncode, done.stdout) == (3, "")
    assert done.stderr.startswith("zraft: no node of watched answers")
    start("n2")
    done = leader(cluster_file, "--json")
    assert (done.returncode, json.loads(done.stdout)) == (1, {"leader": None, "term": None, "endpoint": None})
    assert done.stderr == "zraft: there is no leader now; check that a majority of the nodes is up: zraft status\n"


@pytest.mark.parametrize(
    ("arguments", "says"),
    [
        (("--", "true"), "a command needs --watch"),
        (("--watch", "--transfer", "n1"), "exclude each other"),
        (("--transfer", "n9"), "there is no node 'n9' in it"),
        (("--watch", "--", "no-such-program"), "no-such-program: no such command"),
    ],
)
def test_leader_refuses_invalid_arguments(cluster_file, arguments, says):
    done = leader(cluster_file, *arguments)
    assert (done.returncode, done.stdout, len(done.stderr.splitlines())) == (2, "", 1)
    assert says in done.stderr


def test_watch_prints_each_new_leader_until_a_signal(start, watch, cluster_file):
    for number, code in ((signal.SIGINT, 130), (signal.SIGTERM, 0), (signal.SIGHUP, 0)):
        node = start("n1")
        each = watch()
        each.prints("n1 leads term 3")
        node.wait_for_subscriber()
        node.leads(4)
        each.prints("n1 leads term 4")
        assert each.process.end(number) == (code, "")
        endpoint = f"ipc://{cluster_file.parent}/n1.c"
        assert each.process.text == f"n1 leads term 3 ({endpoint})\nn1 leads term 4 ({endpoint})\n"
        node.close()


def test_watch_warns_once_while_no_node_answers(start, watch, cluster_file):
    each = watch()
    says = f"zraft: no node of watched answers ({cluster_file}); watching until one does; see zraft cluster status\n"
    assert each.process.complaint() == says
    node = start("n1")
    each.prints("n1 leads term 3")
    node.close()
    assert each.process.complaint() == says
    assert each.process.end() == (130, "")


def test_command_runs_for_current_and_each_new_leader(start, watch, cluster_file):
    nodes = {name: start(name) for name in ("n1", "n2")}
    each = watch(NOTE, "a word", "--flag")
    each.noted(f"n1 3 ipc://{cluster_file.parent}/n1.c a word --flag")
    for node in nodes.values():
        node.wait_for_subscriber()
    nodes["n2"].leads(5)
    each.noted(
        *(f"{name} {term} ipc://{cluster_file.parent}/{name}.c a word --flag" for name, term in (("n1", 3), ("n2", 5)))
    )
    nodes["n1"].leads(4)
    nodes["n1"].settle()
    nodes["n1"].leads(6)
    each.prints("n1 leads term 6")
    eventually("the run for term 6", lambda: [note.split()[1] for note in each.notes()] == ["3", "5", "6"])


def test_command_runs_once_at_a_time_and_skips_old_leaders(start, watch):
    node = start("n1")
    each = watch('echo "begins $ZRAFT_TERM" >> notes; cat gate > /dev/null; echo "ends $ZRAFT_TERM" >> notes')
    gate = each.place / "gate"
    os.mkfifo(gate)
    each.noted("begins 3")
    node.wait_for_subscriber()
    for term in (4, 5, 6):
        node.leads(term)
    each.prints("n1 leads term 6")
    assert each.notes() == ["begins 3"]
    gate.write_text("go")  # Returns when the command has opened it, and lets it end.
    each.noted("begins 3", "ends 3", "begins 6")
    gate.write_text("go")
    each.noted("begins 3", "ends 3", "begins 6", "ends 6")


def test_failed_command_is_reported_and_retried(start, watch):
    start("n1")
    each = watch(NOTE + "; [ $(wc -l < notes) -ge 2 ] || exit 7")
    assert each.process.complaint() == f"zraft: {each.place}/cmd for n1, term 3: exit code 7; retry in 1 s\n"
    eventually("the second try", lambda: len(each.notes()) == 2)
    assert each.process.end() == (130, "")


def test_failed_command_is_not_retried_for_old_leader(start, watch):
    node = start("n1")
    each = watch('echo "$ZRAFT_TERM" >> notes; [ "$ZRAFT_TERM" = 4 ] || { cat gate > /dev/null; kill -9 $$; }')
    os.mkfifo(each.place / "gate")
    each.noted("3")
    node.wait_for_subscriber()
    node.leads(4)
    each.prints("n1 leads term 4")
    (each.place / "gate").write_text("go")
    assert each.process.complaint().endswith("n1, term 3: ended by SIGKILL; not retried: there is a newer leader\n")
    each.noted("3", "4")


def test_deleted_command_is_reported_and_retried(start, watch):
    node = start("n1")
    each = watch(NOTE)
    eventually("the first run", each.notes)
    (each.place / "cmd").unlink()
    node.wait_for_subscriber()
    node.leads(4)
    assert "term 4: cannot be run: No such file or directory; retry in 1 s" in each.process.complaint()


@pytest.mark.parametrize(("number", "code"), [(signal.SIGINT, 130), (signal.SIGTERM, 0)])
def test_end_of_watch_ends_command_and_its_children(start, watch, number, code):
    start("n1")
    each = watch('echo $$ >> pids; sh -c "trap : TERM; echo \\$\\$ >> pids; while :; do sleep 1; done"')
    pids = eventually("both run", lambda: len(found := each.notes("pids")) == 2 and [int(pid) for pid in found])
    assert each.process.end(number)[0] == code
    eventually("both have ended", lambda: not any(map(alive, pids)), within_s=1)  # SIGKILL takes a moment.


def test_killed_watch_leaves_no_command(start, watch):
    """Otherwise the next watch would run a second one beside it."""
    start("n1")
    each = watch('echo $$ >> pids; sh -c "trap : TERM; echo \\$\\$ >> pids; while :; do sleep 1; done"')
    pids = eventually("both run", lambda: len(found := each.notes("pids")) == 2 and [int(pid) for pid in found])
    try:
        each.process.end(signal.SIGKILL)
        eventually("both have ended", lambda: not any(map(alive, pids)), within_s=5)
    finally:
        for pid in filter(alive, pids):
            os.kill(pid, signal.SIGKILL)


def test_second_ctrl_c_kills_the_command_at_once(start, watch):
    start("n1")
    each = watch('trap "echo asked >> notes" TERM; echo $$ >> pids; while :; do sleep 1; done')
    (pid,) = eventually("it runs", lambda: [int(pid) for pid in each.notes("pids")])
    each.process.child.send_signal(signal.SIGINT)
    each.noted("asked")
    began = time.monotonic()
    assert each.process.end(signal.SIGINT)[0] == 130
    assert time.monotonic() - began < GRACE_MS / 2_000
    assert not alive(pid)


def test_children_of_finished_command_keep_running(start, watch):
    """For example a server that the command has started."""
    node = start("n1")
    each = watch("sleep 60 > /dev/null 2>&1 & echo $! >> pids")
    eventually("it runs", lambda: each.notes("pids"))
    node.wait_for_subscriber()
    node.leads(4)
    pids = eventually("it runs again", lambda: len(found := each.notes("pids")) == 2 and [int(pid) for pid in found])
    try:
        each.process.end()
        assert alive(pids[0]), "its command had ended before the next one began"
    finally:
        for pid in filter(alive, pids):
            os.kill(pid, signal.SIGKILL)
