"""A check that searches command lines finds none of zraft's, or else is warned of."""

import os
import subprocess

import pytest

from tests.support.executables import write_script
from zraft.config import Config, HookCheck, HookProgram, Hooks
from zraft.errors import ConfigError
from zraft.job.checking.process_search import search_warnings
from zraft.job.script_env import with_hidden_line

JOB = ("python3", "bot.py")


def warnings_of(check, *, in_foreground=True, leader=None, run=None, flag=""):
    hooks = Hooks(leader=leader, check=HookCheck(run or ("/bin/sh", "-c", check)))
    own = ("zraft", "cluster", "up", "--check", check, "--", *JOB) if in_foreground else ()
    return search_warnings(Config((), hooks=hooks, path="/srv/shop/.zraft/cluster.yaml"), own, flag)


@pytest.mark.parametrize(
    "check",
    [
        "exec pgrep -f shop-1.py",
        "pgrep -af 'python3 .*bot' 2>/dev/null",
        "pgrep -u app --full '[b]ot.py' >/dev/null || exit 1",
        "test -d /srv && /usr/bin/pkill -0 -f bot.py",
        "sh -c 'pgrep -f bot.py'",
    ],
)
def test_search_that_finds_a_start_in_the_foreground_is_warned_of(check):
    (warning,) = warnings_of(check)
    assert "-f also finds the command line of this command" in warning and "bot" not in warning
    assert warnings_of(check, in_foreground=False) == []


@pytest.mark.parametrize(
    "check",
    [
        "pgrep bot.py",
        "pgrep -f '^python3 bot'",
        "pgrep -xf 'python3 bot.py'",
        "pgrep -f '[n]ginx'",
        "pgrep -f '('",
        "'",
    ],
)
def test_search_that_cannot_find_zraft_gets_no_warning(check):
    assert warnings_of(check) == []


def test_search_in_a_script_is_read_too(tmp_path):
    script = write_script(tmp_path / "check", "# pgrep -f zraft\npgrep -f bot.py")
    assert warnings_of(str(script), run=(str(script),))
    assert not warnings_of(str(script), run=(str(script),), in_foreground=False)


def test_nodes_and_the_holder_of_an_address_are_found_without_a_foreground():
    assert "of a node" in warnings_of("pgrep -f shop", in_foreground=False)[0]
    holder = HookProgram(("/usr/bin/env", "zraft-floating-ip", "10.0.0.9/24", "--", *JOB))
    assert "holder of the floating IP" in warnings_of("pgrep -f bot.py", in_foreground=False, leader=holder)[0]


def test_flag_that_is_certain_to_find_the_start_is_refused():
    with pytest.raises(ConfigError, match="--check: pgrep -f also finds the command line of this command"):
        warnings_of("pgrep -f bot.py", flag="--check")
    assert warnings_of("pgrep -u app -f bot.py", flag="--check"), "zraft may have another user"
    assert warnings_of("pgrep -f shop", in_foreground=False, flag="--check")


@pytest.mark.parametrize(
    "words",
    [
        ['echo "$0" "$#" "$@"'],
        ['echo "$0" "$#" "$@"', "name", "a b", ""],
        ["exec echo 'one  word' \\$HOME; echo never"],
        ["# comment\ncat <<END\n$1\nEND\nexit 7", "name", "first"],
        ["false || exit"],
        ["set -e; false; echo never"],
    ],
)
def test_hidden_line_runs_as_it_is_written(words):
    def outcome(argv, env):
        done = subprocess.run(argv, env=env, capture_output=True, check=False)
        return done.returncode, done.stdout

    plain = ["/bin/sh", "-c", *words], {"PATH": os.defpath}
    argv, env = with_hidden_line(*plain)
    assert words[0] not in " ".join(argv)
    assert outcome(argv, env) == outcome(*plain)


@pytest.mark.parametrize(
    "argv", [["/usr/bin/python3", "-c", "pass"], ["/bin/sh", "file"], ["/bin/sh", "-c", "-e", "x"]]
)
def test_other_commands_stay_as_they_are(argv):
    assert with_hidden_line(argv, {}) == (argv, {})
