"""The completion scripts, run by the shells that are installed."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from zraft.cli import commands
from zraft.errors import ConfigError

CONFIGURATION = """
cluster:
  id: "0011223344556677"
nodes:
  - {id: n1, peer: ipc://run/n1.peer}
  - {id: "n2", peer: "ipc://run/n2.peer", join: true}
  - id: n3
    peer: ipc://run/n3.peer
"""
CASES = [
    ("zraft ", {"cluster", "kv", "completion"}, {"--version", "put"}),
    ("zraft k", {"kv"}, {"cluster"}),
    ("zraft kv ", {"put", "get", "delete", "list"}, {"--help", "kv"}),
    ("zraft kv get a --", {"--node", "--json", "--dir"}, {"n1"}),
    ("zraft cluster kill ", {"n1", "n2", "n3"}, {"0011223344556677", "--dir"}),
    ("zraft kv get a --node ", {"n1", "n2", "n3"}, {"get", "--json"}),
    ("zraft kv get a --timeout ", set(), {"n1", "--json"}),
    ("zraft status --config ", {"mine.yaml", "my file.yaml"}, {"n1"}),
    ("zraft status --config=my", {"my file.yaml"}, {"mine.yaml"}),
    ("zraft kv get a --node=", {"n1", "n2", "n3"}, {"mine.yaml"}),
    ("zraft kv import my", {"my file.yaml"}, {"mine.yaml"}),
]
IN_BASH = 'COMP_WORDS=("${@}"); COMP_CWORD=$(($# - 1)); _zraft; printf "%s\\n" "${COMPREPLY[@]}"'


@pytest.fixture
def place(tmp_path: Path) -> Path:
    """Return a directory with the configuration of a cluster, and another file."""
    (tmp_path / ".zraft").mkdir()
    (tmp_path / ".zraft" / "cluster.yaml").write_text(CONFIGURATION)
    (tmp_path / "mine.yaml").touch()
    (tmp_path / "my file.yaml").touch()
    return tmp_path


def script(shell: str, capsys: pytest.CaptureFixture[str]) -> str:
    commands.run(["completion", shell])
    return capsys.readouterr().out


def shell_output(words: list[str], cwd: Path) -> set[str]:
    done = subprocess.run(
        words,
        check=False,
        cwd=cwd,
        env={"HOME": str(cwd), "PATH": os.environ["PATH"]},
        capture_output=True,
        text=True,
        timeout=30,
    )
    assert (done.returncode, done.stderr) == (0, "")
    return {line.partition("\t")[0] for line in done.stdout.splitlines()}


@pytest.mark.processes
@pytest.mark.parametrize(("line", "offered", "not_offered"), CASES, ids=[case[0] for case in CASES])
def test_completion_in_bash(
    place: Path, capsys: pytest.CaptureFixture[str], line: str, offered: set[str], not_offered: set[str]
) -> None:
    program = script("bash", capsys) + IN_BASH
    words = [*line.replace("=", " = ").split(), *([""] if line.endswith(" ") else [])]
    found = shell_output(["bash", "-c", program, "bash", *words], place)
    assert offered <= found and not found & not_offered


@pytest.mark.processes
@pytest.mark.skipif(shutil.which("fish") is None, reason="fish is not installed")
@pytest.mark.parametrize(("line", "offered", "not_offered"), CASES, ids=[case[0] for case in CASES])
def test_completion_in_fish(
    place: Path, capsys: pytest.CaptureFixture[str], line: str, offered: set[str], not_offered: set[str]
) -> None:
    program = f"{script('fish', capsys)}\ncomplete -C '{line}'"
    found = {each.rpartition("=")[2] for each in shell_output(["fish", "-c", program], place)}
    assert offered <= found and not found & not_offered


@pytest.mark.processes
@pytest.mark.skipif(shutil.which("zsh") is None, reason="zsh is not installed")
def test_completion_script_is_valid_zsh(place: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (place / "_zraft").write_text(script("zsh", capsys))
    assert shell_output(["zsh", "-n", "_zraft"], place) == set()


def test_completion_in_zsh_has_descriptions(capsys: pytest.CaptureFixture[str]) -> None:
    text = script("zsh", capsys)
    assert text.startswith("#compdef zraft\n")
    assert "get:Print the value of KEY." in text


def test_completion_for_unknown_shell_is_refused() -> None:
    with pytest.raises(ConfigError, match="SHELL: must be one of bash, zsh, fish, not 'sh'"):
        commands.run(["completion", "sh"])
