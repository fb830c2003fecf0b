"""The warning of a check that would find zraft's own command line."""

import pytest

from tests.support.executables import write_script
from zraft.config import Config, HookCheck, HookProgram, Hooks
from zraft.job.checking.process_search import search_warnings

JOB = ("python3", "bot.py")


def warnings_of(check, *, in_foreground=True, leader=None, run=None):
    hooks = Hooks(leader=leader, check=HookCheck(run or ("/bin/sh", "-c", check)))
    own = ("zraft", "cluster", "up", "--check", check, "--", *JOB) if in_foreground else ()
    return search_warnings(Config((), hooks=hooks, path="/srv/shop/.zraft/cluster.yaml"), own)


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
