"""Command lines as scripts: what is refused at the start, what is noted, and what passes.

The real shell is the model: a line passes exactly if it runs without an error.
"""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.executables import write_program, write_script
from zraft import config
from zraft.job.checking.shell_check import check_commands

NODES = "nodes: [{id: n1, peer: 'ipc://p', client: 'ipc://c', events: 'ipc://e'}]\n"
SOUND = [
    "sh job.sh",
    "sh -x 'my job.sh' --flag",
    r"sh my\ job.sh",
    "./tool --fast 2>&1 | cat >> out.log",
    "./plain",
    "cd app && ./inner",
    "cd app || exit 1; sh ../job.sh",
    "(cd app; ./inner); ./tool",
    "(cd app; echo); ./tool",
    "COLOUR=blue exec ./tool",
    "env -u HOME ./tool",
    "> out.log ./tool",
    "PATH=app:$PATH inner",
    "export PATH=$PWD/app:$PATH; inner",
    ". ./activate && inner",
    "~/tool",
    '"$PWD/tool" "$(echo "a; b")"',
    'app/"$(echo inner)"',
    "echo 'one; two' \"| three\" \\; four # five; six",
    "for word in one two; do echo $word; done",
    "while false; do sleep 1; done",
    "if command -v rare; then rare; fi",
    "case a in a) true;; rare) false;; esac",
    "go() { true; }; go",
    "sh -c 'exit 0'",
    "cat <<END\nrare words\nEND",
    "./tool \\\n  rare",
    "./too?",
    "nice -n 5 nice ./tool rare",
    "nice -5 ./tool",
    "nice",
]
MISTYPED = {
    "shh job.sh": "shh: no such program is on the PATH",
    "sh jbo.sh": "/jbo.sh: there is no such file for sh",
    "sh -x job": "/job: there is no such file for sh",
    "./toll --fast": "/toll: there is no such file",
    "./my jbo.sh": "/my: there is no such file",
    "./a=b/tool": "/a=b/tool: there is no such file",
    "tool --fast": "write ./tool",
    "./job.sh --fast": "is not executable; run: chmod +x",
    "./app --fast": "is a directory",
    "./windows --fast": "has Windows line endings",
    "./tool | caat": "caat: no such program",
    "./tool | ./toll": "/toll: there is no such file",
    "./tool; ./tool && caat": "caat: no such program",
    "A=1 exec nohup caat": "caat: no such program",
    "while true; do caat || exit; done": "caat: no such program",
    ". ./activat && inner": "/activat: there is no such file for the shell",
    "cd ap && ./inner": "there is no directory",
    "cd app && ./tool": "/app/tool: there is no such file",
    "echo start; ~/toll": "/toll: there is no such file",
    "echo 'open": "no command for /bin/sh",
    "nice -n 5 caat": "caat: no such program",
    "nice sh jbo.sh": "/jbo.sh: there is no such file for sh",
}


@pytest.fixture
def place(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / "app").mkdir()
    for name in ("tool", "app/inner"):
        write_script(tmp_path / name)
    for name in ("job.sh", "my job.sh"):
        (tmp_path / name).write_text("true\n")
    write_program(tmp_path / "plain", "true\n")
    write_program(tmp_path / "windows", "#!/bin/sh\r\n")
    (tmp_path / "activate").write_text("PATH=$PWD/app:$PATH\n")
    return tmp_path


def checked(place: Path, line: str, *, is_flag: bool = True, more: str = "", **fields: object) -> tuple[list, list]:
    hook = json.dumps({"run": ["/bin/sh", "-c", line], "cwd": str(place), **fields})
    settings = config.load(place / "c.yaml", text=f"{NODES}hooks: {{leader: {hook}, {more}}}", env={})
    return check_commands(settings, {"leader": "--leader-script"} if is_flag else {})


def runs(place: Path, line: str) -> bool:
    return not subprocess.run(["/bin/sh", "-c", line], cwd=place, capture_output=True, check=False).returncode


@pytest.mark.parametrize("line", SOUND)
def test_command_that_runs_passes(place: Path, line: str) -> None:
    """With a tilde, as in cooperative-computing-lab/cctools#764; with a PATH of its own, as in magicant/yash-rs#530."""
    assert checked(place, line) == ([], [])
    assert runs(place, line)


@pytest.mark.parametrize(("line", "why"), MISTYPED.items())
def test_command_that_cannot_run_is_refused(place: Path, line: str, why: str) -> None:
    (error,), _ = checked(place, line)
    assert error.startswith("--leader-script: ") and why in error
    assert not runs(place, line)


@pytest.mark.skipif(sys.platform != "linux", reason="needs the programs of GNU")
@pytest.mark.parametrize("wrapper", ["stdbuf -oL", "stdbuf -o L -e0", "timeout 1.5m", "timeout 9 stdbuf -oL"])
def test_program_behind_a_wrapper_is_checked(place: Path, wrapper: str) -> None:
    assert checked(place, f"{wrapper} ./tool rare") == ([], []) and runs(place, f"{wrapper} ./tool rare")
    assert "caat: no such program" in checked(place, f"{wrapper} caat")[0][0]


def test_source_is_refused_with_the_word_that_the_shell_knows(place: Path) -> None:
    errors, _ = checked(place, "source ./activate && true")
    assert ["(a dot)" in each for each in errors] == ([] if runs(place, "source ./activate") else [True])


def test_path_with_a_variable_is_named_as_the_cause(place: Path) -> None:
    (place / ".env").write_text("PATH=/opt/x:$PATH\n")
    assert "not expanded" in checked(place, "sh job.sh", env_file=str(place / ".env"))[0][0]


def test_check_runs_nothing(place: Path) -> None:
    checked(place, "touch one; echo $(touch two) `touch three` > four")
    assert not {"one", "two", "three", "four"} & {*os.listdir(place)}


@pytest.mark.parametrize("line", ["cp tool copy && ./copy", "echo true > made.sh; sh made.sh"])
def test_file_that_an_earlier_command_may_create_is_only_noted(place: Path, line: str) -> None:
    errors, (warning,) = checked(place, line)
    assert not errors and "unless its earlier commands change that" in warning
    assert runs(place, line)


def test_program_is_looked_for_on_the_path_of_the_script(place: Path) -> None:
    """As in Supervisor/supervisor#787, where only the PATH of the supervisor counted."""
    (place / "vars").write_text(f"PATH={place}/app\n")
    assert checked(place, "inner --fast", env_file="vars") == ([], [])
    assert checked(place, "cat x", env_file="vars")[0]
    assert checked(place, "zraft status", env_file="vars") == ([], [])


def test_command_in_a_file_is_never_refused(place: Path) -> None:
    """Released versions started with it."""
    errors, (warning,) = checked(place, "caat x", is_flag=False)
    assert not errors and warning.startswith("hooks.leader: caat: no such program")


@pytest.mark.parametrize(("line", "file"), [("./tool -v", "tool"), ("sh job.sh", "job.sh")])
def test_file_that_others_can_replace_is_noted(place: Path, line: str, file: str) -> None:
    (place / file).chmod(0o777)
    errors, (warning,) = checked(place, line)
    assert not errors and f"{place / file} is writable by every user" in warning
    assert checked(place, line, more="check_permissions: false") == ([], [])
