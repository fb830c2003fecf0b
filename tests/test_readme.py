"""The examples in the README and the reference pages work as written."""

import json
import os
import re
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.manual import PAGES, ROOT, TEXT, blocks, environment
from zraft.cli.help import show, topics
from zraft.hooks.programs import REASONS, VARIABLES

ZRAFT = [sys.executable, "-m", "zraft"]


@pytest.fixture(scope="module")
def place() -> Iterator[Path]:
    """Give a directory in which a cluster of three runs, and a `zraft` on the path."""
    with tempfile.TemporaryDirectory(prefix="zr-") as folder:
        here = Path(folder)
        program = here / "bin" / "zraft"
        program.parent.mkdir()
        program.write_text(f'#!/bin/sh\nexec {sys.executable} -m zraft "$@"\n')
        program.chmod(0o755)
        run(here, *ZRAFT, "cluster", "up", "--nodes", "3", "--detach")
        try:
            yield here
        finally:
            run(here, *ZRAFT, "cluster", "down")


def run(place: Path, *words: str) -> str:
    """Run a program there and return what it prints; it must succeed."""
    done = subprocess.run(
        words, cwd=place, env=environment(place), capture_output=True, text=True, timeout=180, check=False
    )
    assert done.returncode == 0, (words, done)
    return done.stdout


@pytest.mark.processes
def test_readme_python_example(place: Path) -> None:
    (example,) = [block for block in blocks("python") if "settings" in block]
    run(place, *ZRAFT, "kv", "put", "settings/workers", "8")
    assert run(place, sys.executable, "-c", example) == "8\n"
    assert run(place, *ZRAFT, "kv", "get", "settings/colour").strip() == '"blue"'
    run(place, *ZRAFT, "kv", "delete", "settings/", "--prefix")


@pytest.mark.processes
def test_page_python_example(place: Path) -> None:
    (example,) = [block for block in blocks("python") if "submit_put" in block]
    printed = run(place, sys.executable, "-c", example).splitlines()
    assert printed[:2] == ["b'1'", "b'1'"], "by the leader, and by another"
    assert "create_revision" in printed[2]
    assert int(printed[3]) >= 1_002, "a thousand and one changes, after those of other examples"
    assert printed[4] == "['colour', 'numbers'] None"
    assert printed[5] == "True green"


@pytest.mark.processes
def test_page_of_coordination(place: Path) -> None:
    (example,) = [block for block in blocks("python") if "client.lock" in block]
    token, *changes = run(place, sys.executable, "-c", example).splitlines()
    assert re.fullmatch(r"token \d+ lost False", token)
    assert changes == ["b'config/colour' b'blue' False", "b'config/size' b'3' False"]
    run(place, *ZRAFT, "kv", "delete", "config/colour")
    (locks,) = [block for block in blocks("sh") if "zraft lock backup" in block]
    assert re.fullmatch(r"running with token \d+\n", run(place, "sh", "-e", "-c", locks))
    (leases,) = [block for block in blocks("sh") if "zraft lease grant" in block]
    printed = run(place, "sh", "-e", "-c", leases).splitlines()
    assert printed[1:] == ["SUCCESS", "", "OK", "workers/7"]
    (export,) = [block for block in blocks("sh") if "zraft kv export" in block]
    assert re.fullmatch(r"imported [1-9] keys? \(format: zraft\)\n", run(place, "sh", "-e", "-c", export))


@pytest.mark.processes
def test_page_of_counters(place: Path) -> None:
    (example,) = [block for block in blocks("python") if "client.semaphore" in block]
    assert run(place, sys.executable, "-c", example) == "5\nslot 0\n"


@pytest.mark.processes
def test_readme_second_terminal(place: Path) -> None:
    (commands,) = [block for block in blocks("sh") if "kv put greeting" in block]
    lines = [line for line in commands.splitlines() if "activate" not in line and "monitor" not in line]
    assert len(lines) == len(commands.splitlines()) - 2
    printed = run(place, "sh", "-e", "-c", "\n".join(lines))
    assert "hello" in printed, "the value outlives the leader"
    assert "all 3 nodes agree" in printed


@pytest.mark.processes
def test_page_of_commands(place: Path) -> None:
    (commands,) = [block for block in blocks("sh") if "zraft elections" in block]
    printed = run(place, "sh", "-e", "-c", commands)
    assert all(header in printed for header in ("HEALTHY", "CANDIDATE", "role"))


@pytest.mark.processes
def test_the_commands_of_the_catalog(place: Path) -> None:
    (commands,) = [block for block in blocks("sh") if "zraft catalog" in block]
    *_, fetch, header, register, change = run(place, "sh", "-e", "-c", commands).splitlines()
    assert header.split() == ["REVISION", "TIME", "TERM", "VERB", "KIND", "KEY"]
    assert [line.split()[3:] for line in (register, change)] == [["register", "broker", "1"], ["change", "broker", "1"]]
    fetched = json.loads(fetch)
    assert fetched["revision"] == 5
    assert [(each["isr"], each["leader"], each["partition_epoch"]) for each in fetched["partitions"]] == [
        ([1, 3], 3, 1)
    ]
    assert [each["status"] for each in fetched["registration_changes"]] == ["FENCED"]
    assert fetched["topics"] == []


@pytest.mark.processes
def test_the_commands_of_the_escort(place: Path) -> None:
    (commands,) = [block for block in blocks("sh") if "zraft escort" in block]
    printed = run(place, "sh", "-e", "-c", commands).splitlines()
    assert printed[0].endswith(" at [3, -1]")
    assert printed[2] == "arrived at [10, 0] after 8 steps"
    assert printed[3].split() == ["NODE", "ROLE", "POSITION"]
    assert printed[-1].endswith(" [10, 0]")
    example = "zraft escort positions --json; zraft escort history --json"
    positions, history = map(json.loads, run(place, "sh", "-e", "-c", example).splitlines())
    assert all(f'"{key}"' in commands for key in (*positions[0], *history[0])), "the keys are those of the README"


@pytest.mark.processes
def test_the_command_that_follows_the_leader(place: Path) -> None:
    (command,) = [block for block in blocks("sh") if "zraft leader --watch" in block]
    watch = subprocess.Popen(
        ["sh", "-c", f"exec {command}"], cwd=place, env=environment(place), stdout=subprocess.PIPE, text=True
    )
    try:
        assert watch.stdout is not None
        told, echoed = watch.stdout.readline(), watch.stdout.readline()
        found = re.fullmatch(r"(n\d leads term \d+) \((ipc://.+)\)\n", told)
        assert found is not None
        assert echoed == f"{found[1]}, clients reach it at {found[2]}\n"
        watch.send_signal(signal.SIGINT)
        assert watch.wait(20) == 130
    finally:
        watch.kill()
        watch.communicate()


def test_readme_names_the_test_command() -> None:
    assert "`scripts/test` runs the tests" in TEXT
    assert "scripts/test\n" in (ROOT / ".ci" / "run").read_text()


@pytest.mark.parametrize(("words", "length"), [([], "two to three minutes"), (["--all"], "more than 15 minutes")])
def test_test_command_says_how_long_it_takes(tmp_path: Path, words: list[str], length: str) -> None:
    """It uses a Python that does nothing."""
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin" / "python").write_text("#!/bin/sh\n")
    (tmp_path / "bin" / "python").chmod(0o755)
    done = subprocess.run(
        [ROOT / "scripts" / "test", *words],
        env={"PATH": os.environ["PATH"], "ZRAFT_VENV": str(tmp_path)},
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    assert length in done.stdout.splitlines()[0]


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.stem)
def test_relative_links_exist(page: Path) -> None:
    links = re.findall(r"\]\((?!https?:)([^)#]*)(?:#([^)]*))?\)", page.read_text())
    for link, anchor in links:
        target = page.parent / link if link else page
        assert target.exists()
        if anchor:
            headings = re.findall(r"^#+ (.*)$", target.read_text(), re.MULTILINE)
            assert anchor in [re.sub(r"[^\w -]", "", each).lower().replace(" ", "-") for each in headings], link


def test_each_variable_of_scripts_and_commands_is_in_a_table() -> None:
    """The code sets them as keys of dicts. So are all reasons of a run."""
    files = [*(ROOT / "zraft" / "hooks").rglob("*.py"), *(ROOT / "zraft" / "cli").glob("*watch.py")]
    variables = {name for file in files for name in re.findall(r'"(ZRAFT_\w+)":', file.read_text())}
    assert variables >= {*VARIABLES, "ZRAFT_KEY"}
    in_tables = re.findall(r"`(\w+)`", "\n".join(line for line in TEXT.splitlines() if line.startswith("|")))
    assert {*variables, *REASONS} - {*in_tables} == set()


def test_help_lists_and_prints_every_page(capfd: pytest.CaptureFixture[str]) -> None:
    assert topics().keys() == {"configuration", *(page.stem for page in PAGES[1:])}
    show()
    listed = capfd.readouterr().out
    assert max(map(len, listed.splitlines())) <= 80
    for page in PAGES[1:]:
        assert re.search(rf"^{page.stem} +\S", listed, re.MULTILINE)
        assert f"]({page.relative_to(ROOT)})" in PAGES[0].read_text(), "the README has a link to each page"
        show([page.stem])
        assert capfd.readouterr().out == page.read_text()
