"""The page on state machines works when it is followed from top to bottom, in an empty directory.

A block of Python whose first line is ``# NAME.py`` is saved under that name, and any other is run. Each block for the shell is run.
"""

import re
import signal
import subprocess
import sys
from collections.abc import Iterator

import pytest

from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster, temporary_cluster
from tests.support.executables import write_script
from tests.support.manual import PAGE_OF, ROOT, environment

PAGE = PAGE_OF["state-machines"].read_text()
BLOCKS = re.findall(r"^```(python|sh|diff)\n(.*?)^```$", PAGE, re.DOTALL | re.MULTILINE)
EXAMPLE = ROOT / "scripts" / "examples" / "jobs"


@pytest.fixture
def reader() -> Iterator[Cluster]:
    """Give an empty directory, with `zraft` and `python` on the path."""
    with temporary_cluster("zp-") as made:
        made.place.chmod(0o755)
        (made.place / "bin").mkdir()
        for name, words in (("zraft", "-P -m zraft"), ("python", "")):
            write_script(made.place / "bin" / name, f'exec {sys.executable} {words} "$@"')
        made.environment = environment(made.place)
        try:
            yield made
        finally:
            made.run("cluster", "down", code=None)


def run(reader: Cluster, *words: str) -> str:
    done = subprocess.run(
        words, cwd=reader.place, env=reader.environment, capture_output=True, text=True, timeout=180, check=False
    )
    assert done.returncode == 0, (words, done.stdout, done.stderr)
    return done.stdout


def work(reader: Cluster, producer: str, worker: str) -> str:
    """Run the producer before the worker, and again while that waits; then press Ctrl-C."""
    printed = run(reader, "sh", "-c", producer)
    command = ["sh", "-c", f"exec {worker}"]
    with subprocess.Popen(
        command, cwd=reader.place, env=reader.environment, stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            printed += "".join(process.stdout.readline() for _ in range(4))
            run(reader, "sh", "-c", producer)
            assert process.stdout.readline() == "working on resize\n"
            process.send_signal(signal.SIGINT)
            assert process.wait(30) == 0
        finally:
            process.kill()
    return printed


def edited(text: str, changes: str) -> str:
    """Return a text with the lines that a diff adds, each part after its line of context."""
    for part in changes.split("@@\n"):
        context, *added = [line[1:] for line in part.splitlines(keepends=True)]
        assert text.count(context) == 1
        text = text.replace(context, context + "".join(added))
    return text


def follow(reader: Cluster, language: str, block: str) -> str:
    if language == "sh" and "worker.py" in block:
        return work(reader, *block.splitlines())
    if language == "sh" and (warns := re.search(r"^zraft status +# warns.*\n", block, re.MULTILINE)):
        printed = follow(reader, language, block[: warns.start()])
        # The leader learns of a restarted node's class with the answer to its next heartbeat.
        printed += eventually(
            "a warning", lambda: "not enabled" in (said := run(reader, "sh", "-c", warns[0])) and said
        )
        return printed + follow(reader, language, block[warns.end() :])
    if language == "sh":
        return run(reader, "sh", "-e", "-c", re.sub(r"--seeds 0\.\.\d+", "--seeds 0..1 --events 500", block))
    if language == "diff":
        (reader.place / "jobs.py").write_text(edited((reader.place / "jobs.py").read_text(), block))
        return ""
    if named := re.match(r"# (\w+\.py)\b", block):
        (reader.place / named[1]).write_text(block)
        return ""
    return run(reader, sys.executable, "-c", block)


@pytest.mark.processes
def test_the_page_from_top_to_bottom(reader: Cluster) -> None:
    printed = "".join(follow(reader, *each) for each in BLOCKS)
    assert "added job 1\nadded jobs [2, 3, 4]\nworking on resize\nworking on mail 0\n" in printed
    assert {*re.findall(r"(n\d) restarted", printed)} == {"n1", "n2", "n3"}
    assert "version 2 of the state machine jobs is not enabled: it is missing on n2, n3" in printed
    assert "\n1\n2\n" in printed, "the program with its own cluster keeps its state"
    assert """b'1' b'2' b'1'\nb'{"Ada": 1, "Bob": 2}'\n""" in printed


@pytest.mark.parametrize("name", ["jobs.py", "producer.py", "worker.py"])
def test_the_page_has_the_files_of_the_example(name: str) -> None:
    assert ("python", (EXAMPLE / name).read_text()) in BLOCKS


def test_the_changes_on_the_page_give_version_2_of_the_example() -> None:
    (changes,) = [block for language, block in BLOCKS if language == "diff"]
    assert edited((EXAMPLE / "jobs.py").read_text(), changes) == (EXAMPLE / "version2" / "jobs.py").read_text()


def test_the_job_of_a_worker_that_vanishes_goes_to_another(tmp_path) -> None:
    program = """
from zraft import Applied
from jobs import HOLD_MS, Jobs, QueueEmpty

def take(time_ms):
    jobs.at = Applied(index=1, term=1, time_ms=time_ms, session=1, leader=None, membership=None)
    try:
        return jobs.take().task
    except QueueEmpty:
        return None

jobs = Jobs()
jobs.add("a"), jobs.add("b")
print(take(0), take(1), jobs.finish(2), take(HOLD_MS - 1), take(HOLD_MS), take(HOLD_MS + 1))
print(jobs.finish(1), jobs.finish(1), take(9 * HOLD_MS))
"""
    variables = environment(tmp_path) | {"PYTHONDONTWRITEBYTECODE": "1"}
    printed = subprocess.check_output([sys.executable, "-c", program], cwd=EXAMPLE, env=variables, text=True)
    assert printed == "a b True None a None\nTrue False None\n"
