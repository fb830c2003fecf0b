"""Exit codes, and one line on stderr per mistake."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

import zraft
from tests.cli.whole_command import python, run
from zraft.config.validation import LEVELS
from zraft.errors import ConfigError, OutcomeUnknown, StorageError, Unavailable

pytestmark = pytest.mark.processes


def command_program(line: str) -> str:
    """Return a program that runs `line` as the command ``zraft member``."""
    return f"""
import sys, typer, types, zraft.errors, zraft.cli.main
fake = types.ModuleType("fake_noun")
fake.app = typer.Typer(add_completion=False)
@fake.app.command()
def member():
    {line}
sys.modules["zraft.cli.member"] = fake
sys.argv = ["zraft", "member"]
zraft.cli.main.run()
"""


def command_that(raises: str, cwd: Path, **more: str) -> subprocess.CompletedProcess[str]:
    """Run the line `raises` as the command ``zraft status``."""
    return python("-c", command_program(raises), cwd=cwd, **more)


def test_version_is_that_of_the_package(tmp_path):
    done = run("--version", cwd=tmp_path)
    assert (done.returncode, done.stdout, done.stderr) == (0, f"zraft {zraft.__version__}\n", "")


def test_help_lists_commands_and_exit_codes(tmp_path):
    done = run("--help", cwd=tmp_path)
    assert done.returncode == 0
    for word in ("cluster", "status", "monitor", "kv", "node", "4 outcome unknown"):
        assert word in " ".join(done.stdout.split())


@pytest.mark.parametrize(
    ("arguments", "line"),
    [
        (["nod"], "No such command 'nod'"),
        (["node", "run"], "Missing option '--id'"),
        (["node", "run", "--id", "n1", "--colour"], "No such option: --colour"),
        (["node", "run", "--id", "n1", "--status-every", "0"], "must be at least 0.1, not 0"),
        (["node", "run", "--id", "n1", "--status-every", "nan"], "must be a number, not nan"),
        (["node", "run", "--id", "n1", "--supervised", "x"], "'x' is not a whole number"),
        (["monitor", "--tail", "x"], "'--tail'"),
        (["status", "a", "b"], "b"),
    ],
)
def test_usage_error_is_one_line_and_exit_code_2(tmp_path, arguments, line):
    done = run(*arguments, cwd=tmp_path)
    assert (done.returncode, done.stdout) == (2, "")
    assert done.stderr.startswith("zraft: ") and done.stderr.count("\n") == 1
    assert line in done.stderr and "--help" in done.stderr


def test_node_without_its_supervisor_exits_at_once(tmp_path):
    done = run("node", "run", "--id", "n1", "--config", "missing.yaml", "--supervised", str(os.getppid()), cwd=tmp_path)
    assert done.returncode == 1
    assert f"its parent {os.getppid()} is gone" in done.stderr


def test_missing_command_shows_help(tmp_path):
    done = run(cwd=tmp_path)
    assert done.returncode == 2
    assert "Usage: zraft" in done.stdout + done.stderr


@pytest.mark.parametrize("kind", [ConfigError, Unavailable, OutcomeUnknown, StorageError])
def test_zraft_error_is_one_line_and_its_exit_code(tmp_path, kind):
    done = command_that(f"raise zraft.errors.{kind.__name__}('n1: it is so; do this')", tmp_path)
    assert (done.returncode, done.stdout, done.stderr) == (kind.exit_code, "", "zraft: n1: it is so; do this\n")


def test_each_mistake_is_a_line(tmp_path):
    done = command_that("raise zraft.errors.ConfigError('one', 'two')", tmp_path)
    assert (done.returncode, done.stderr) == (2, "zraft: one\nzraft: two\n")


@pytest.mark.parametrize(
    "line", ["raise zraft.errors.ConfigError({})", "print('zraft: ' + {}, file=sys.stderr)"], ids=["raised", "printed"]
)
def test_escape_codes_in_a_message_are_text(tmp_path, line):
    done = command_that(line.format(repr("a\x1b[2J\rb\x9b")), tmp_path)
    assert done.stderr == "zraft: a\\x1b[2J\\x0db\\x9b\n"


def test_progress_bar_keeps_its_escape_codes(tmp_path):
    assert command_that(r"sys.stderr.write('\x1b[?25l')", tmp_path).stderr == "\x1b[?25l"


def test_unexpected_error_is_one_line_with_its_place(tmp_path):
    done = command_that("{}['x']", tmp_path)
    assert done.returncode == 1
    assert done.stderr == "zraft: internal error: KeyError: 'x' (<string>, line 7); ZRAFT_DEBUG=1 shows all of it\n"
    more = command_that("{}['x']", tmp_path, ZRAFT_DEBUG="1")
    assert more.returncode == 1 and "Traceback" in more.stderr


def test_interrupt_is_silent_and_exit_code_130(tmp_path):
    done = command_that("raise KeyboardInterrupt", tmp_path)
    assert (done.returncode, done.stderr) == (130, "")


@pytest.mark.parametrize("code", [0, 1, 3])
def test_exit_code_of_command_is_kept(tmp_path, code):
    assert command_that(f"raise typer.Exit({code})", tmp_path).returncode == code
    assert command_that(f"sys.exit({code})", tmp_path).returncode == code


@pytest.mark.parametrize("line", ["print('x', flush=True)", "print('x')"])
def test_closed_pipe_is_silent(tmp_path, line):
    read_end, write_end = os.pipe()
    os.close(read_end)
    done = python("-c", command_program(line), cwd=tmp_path, stdout=write_end)
    os.close(write_end)
    assert (done.returncode, done.stderr) == (128 + signal.SIGPIPE, "")


def test_full_standard_output_is_reported_with_exit_code_5(tmp_path):
    with open("/dev/full", "w") as full:
        for line in ("print('x', flush=True)", "print('x')"):
            done = python("-c", command_program(line), cwd=tmp_path, stdout=full)
            assert done.returncode == 5
            assert "cannot be written to standard output: No space left on device" in done.stderr
            assert "internal error" not in done.stderr


def test_full_standard_error_leaves_the_exit_code_alone(tmp_path):
    with open("/dev/full", "w") as full:
        assert (
            subprocess.run([sys.executable, "-m", "zraft", "gett"], cwd=tmp_path, stderr=full, check=False).returncode
            == 2
        )


@pytest.mark.parametrize(("closed", "code"), [(">&-", 0), ("2>&-", 0), (">&- 2>&-", 0), ("<&-", 0)])
def test_closed_standard_streams_are_replaced(tmp_path, closed, code):
    script = tmp_path / "it.py"
    script.write_text(
        command_program("print('x', flush=True); print('y', file=sys.stderr); import os; assert os.open('.', 0) > 2")
    )
    shell = f'exec "{sys.executable}" it.py status {closed}'
    done = subprocess.run(["sh", "-c", shell], cwd=tmp_path, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == code
    assert done.stdout == ("" if ">&-" in closed.split() else "x\n")
    assert done.stderr == ("" if "2>&-" in closed else "y\n")


@pytest.mark.parametrize("encoding", ["latin-1", "ascii"])
def test_character_that_output_lacks_is_escaped(tmp_path, encoding):
    done = python("-c", command_program(r"print('\u0444')"), cwd=tmp_path, PYTHONIOENCODING=encoding)
    assert (done.returncode, done.stdout) == (0, "\\u0444\n")


def test_closed_standard_input_is_reported(tmp_path):
    shell = f'exec "{sys.executable}" -m zraft kv put a - <&-'
    done = subprocess.run(["sh", "-c", shell], cwd=tmp_path, capture_output=True, text=True, timeout=60, check=False)
    assert (done.returncode, done.stderr) == (2, "zraft: standard input is closed; use </dev/null for an empty one\n")


def test_python_without_assertions_is_refused(tmp_path):
    done = python("-O", "-m", "zraft", "--version", cwd=tmp_path)
    assert done.returncode == 2
    assert done.stderr.startswith("zraft: python -O removes the assertions") and done.stderr.count("\n") == 1


def test_old_libzmq_is_refused(tmp_path):
    done = command_that("pass", tmp_path)
    assert done.returncode == 0
    program = "import zmq; zmq.zmq_version_info = lambda: (4, 3, 2); zmq.zmq_version = lambda: '4.3.2'\n"
    done = python("-c", program + command_program("pass"), cwd=tmp_path)
    assert done.returncode == 2
    assert done.stderr == "zraft: libzmq 4.3.2 is too old; 4.3.3 or later is needed: pip install --upgrade pyzmq\n"


def test_node_run_does_not_import_other_commands(tmp_path):
    program = (
        "import sys; sys.argv = ['zraft', 'node', 'run', '--help']\n"
        "from zraft.cli.main import run\n"
        "try: run()\nfinally: print(*sys.modules, file=sys.stderr)"
    )
    done = python("-c", program, cwd=tmp_path)
    loaded = set(done.stderr.split())
    assert "zraft.cli.node" in loaded
    for package in (
        "zraft.cli.monitor",
        "zraft.cluster",
        "zraft.cli.kv",
        "rich",
    ):
        assert not {name for name in loaded if name == package or name.startswith(f"{package}.")}


def test_commands_for_a_local_cluster_do_not_import_the_logger(tmp_path):
    """With asyncio and ssl, loguru would add an eighth to the time of each command. Only a supervisor needs it."""
    loaded = python("-c", "import sys, zraft.cli.cluster; print(*sys.modules)", cwd=tmp_path).stdout.split()
    assert "zraft.cluster.launch" in loaded
    assert "loguru" not in loaded


class TestNodeRun:
    """Mistakes are reported before anything is started."""

    def test_unknown_node_is_refused(self, tmp_path):
        file = tmp_path / "c.yaml"
        file.write_text("nodes: [{id: n1, peer: 'ipc://a', client: 'ipc://b', events: 'ipc://c'}]")
        done = run("node", "run", "--id", "n7", "--config", "c.yaml", cwd=tmp_path)
        assert (done.returncode, done.stdout) == (2, "")
        assert done.stderr == "zraft: c.yaml: there is no node 'n7' in it; its nodes are n1\n"

    def test_invalid_configuration_is_refused(self, tmp_path):
        (tmp_path / "c.yaml").write_text("nods: []\nheartbeat: {interval_ms: x}\n")
        done = run("node", "run", "--id", "n1", "--config", "c.yaml", cwd=tmp_path)
        assert done.returncode == 2
        assert [line.split(": ")[:2] for line in done.stderr.splitlines()] == [
            ["zraft", "c.yaml:1"], ["zraft", "c.yaml:2"], ["zraft", "c.yaml"],
        ]  # fmt: skip

    def test_help_lists_log_levels(self, tmp_path):
        done = run("node", "run", "--help", cwd=tmp_path)
        assert (done.returncode, done.stderr) == (0, "")
        assert f"One of {', '.join(LEVELS)}" in " ".join(done.stdout.split())

    def test_log_file_in_missing_directory_is_refused(self, tmp_path):
        (tmp_path / "c.yaml").write_text("nodes: [{id: n1, peer: 'ipc://a', client: 'ipc://b', events: 'ipc://c'}]")
        done = run("node", "run", "--id", "n1", "--config", "c.yaml", "--log-file", "logs/x.log", cwd=tmp_path)
        assert (done.returncode, done.stdout) == (2, "")
        assert done.stderr == (
            "zraft: logs/x.log: there is no such directory; make it, or name another file with --log-file\n"
        )
        assert [path.name for path in tmp_path.iterdir()] == ["c.yaml"]

    def test_unknown_log_level_is_refused(self, tmp_path):
        (tmp_path / "c.yaml").write_text("nodes: [{id: n1, peer: 'ipc://a', client: 'ipc://b', events: 'ipc://c'}]")
        done = run("node", "run", "--id", "n1", "--config", "c.yaml", "--log-level", "LOUD", cwd=tmp_path)
        assert done.returncode == 2
        assert done.stderr.startswith("zraft: --log-level: log.level: must be one of TRACE")

    def test_missing_configuration_is_refused(self, tmp_path):
        done = run("node", "run", "--id", "n1", cwd=tmp_path)
        assert done.returncode == 2
        assert done.stderr == (
            "zraft: no cluster here (neither .zraft/cluster.yaml nor config/cluster.yaml): name the run directory of yours"
            " with --dir DIR, or its file with --config FILE; or start a new one with zraft cluster up\n"
        )

    def test_unwritable_log_is_refused(self, tmp_path):
        (tmp_path / "c.yaml").write_text("nodes: [{id: n1, peer: 'ipc://a', client: 'ipc://b', events: 'ipc://c'}]")
        (tmp_path / "log").touch()
        done = run("node", "run", "--id", "n1", "--config", "c.yaml", cwd=tmp_path)
        assert done.returncode == 2
        assert done.stderr.startswith(f"zraft: {tmp_path}/log/n1.log: cannot write the log there: ")


@pytest.mark.parametrize(
    "words",
    [
        ["kv", "put", "a", "1", "--if-revision"],
        ["kv", "delete", "a", "--if-revision"],
        ["elections", "--term"],
        ["leaders", "--json", "--term"],
        ["status", "n1", "--log"],
    ],
    ids=" ".join,
)
def test_too_large_number_is_a_usage_error(words: list[str], tmp_path: Path) -> None:
    done = run(*words, str(1 << 63), cwd=tmp_path)
    assert done.returncode == 2
    assert f"Invalid value for '{words[-1]}'" in done.stderr
