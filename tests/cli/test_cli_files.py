"""``-``, links and pipes as the FILE of commands, as a shell gives them. Backups, keys and logs have tests of their own."""

import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cli.whole_command import WAIT_S, environment
from zraft.config.secret import read_secret

pytestmark = pytest.mark.processes
NODES = "cluster: {name: piped}\nnodes: [{id: n1, peer: 'ipc://p', client: 'ipc://c', events: 'ipc://e'}]\n"


def shell(place: Path, line: str, code: int = 0) -> subprocess.CompletedProcess[str]:
    script = f'set -eo pipefail; zraft() {{ {shlex.quote(sys.executable)} -m zraft "$@"; }}; {line}'
    done = subprocess.run(
        ["bash", "-c", script],
        cwd=place,
        env=environment(),
        input=NODES,
        capture_output=True,
        text=True,
        timeout=WAIT_S,
        check=False,
    )
    assert done.returncode == code, done.stderr
    return done


def test_secret_goes_to_standard_output_and_through_a_link(tmp_path: Path) -> None:
    shell(tmp_path, "zraft secret create - | cat > piped; ln -s target link; zraft secret create link")
    assert read_secret(tmp_path / "piped") != read_secret(tmp_path / "target")
    assert sorted(each.name for each in tmp_path.iterdir()) == ["link", "piped", "target"]


def test_file_that_the_shell_appends_to_keeps_its_beginning(tmp_path: Path) -> None:
    shell(tmp_path, "echo '# first' > out; ln -s /proc/self/fd/3 link; zraft secret create link 3>> out")
    assert (tmp_path / "out").read_text().startswith("# first\n") and read_secret(tmp_path / "out")


def test_closed_standard_output_is_no_success(tmp_path: Path) -> None:
    assert "standard output: cannot be written" in shell(tmp_path, "zraft secret create - >&-", code=2).stderr


@pytest.mark.parametrize("file", ["-", "<(cat)"])
def test_configuration_of_a_client_may_come_through_a_pipe(tmp_path: Path, file: str) -> None:
    assert "piped" in shell(tmp_path, f"zraft kv get a --timeout 0.1 --config {file}", code=3).stderr


@pytest.mark.parametrize("words", ["node run --config -", "cluster up --config -", "secret add --file -"])
def test_file_that_is_needed_again_is_no_stream(tmp_path: Path, words: str) -> None:
    assert "standard input: the " in shell(tmp_path, f"zraft {words}", code=2).stderr


def test_standard_input_is_not_read_twice(tmp_path: Path) -> None:
    assert "can be read only once" in shell(tmp_path, "zraft kv import - --config -", code=2).stderr


def test_recording_passes_through_a_pipe(tmp_path: Path) -> None:
    done = shell(tmp_path, "zraft simulate --replay 1 --events 2000 --record - | zraft monitor --replay - --once")
    assert "n1" in done.stdout and "1 seed, 0 failed" in done.stderr
