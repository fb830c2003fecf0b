"""One table of awkward children, against each program that uses `ProcessTree`."""

import fcntl
import os
import subprocess
import sys
from contextlib import closing, contextmanager

import pytest

from tests.hooks.holder_rig import HOLDER
from tests.support.awaiting import eventually
from zraft.hooks.running.command_runner import Runner
from zraft.system.process_tree import Exit

JOB = """
import fcntl, os, signal, sys, time
os.chdir(sys.argv[1])
fcntl.flock(os.open("lock", os.O_CREAT | os.O_RDWR), fcntl.LOCK_EX)  # Held until the last process has gone.
def note(name):
    open(name, "w").close()
def clean_up(*_):
    note("cleaned")
    os._exit(0)
if child := os.fork():
    if os.WIFSTOPPED(os.waitpid(child, os.WUNTRACED)[1]):
        note("ready")
else:
    signal.signal(signal.SIGTERM, clean_up)
    exec(sys.argv[2])
time.sleep(100)
note("survived")
"""
FORKS = """
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
note("ready")
signal.sigwait({signal.SIGTERM})
for _ in range(300):
    if os.fork():
        os._exit(0)
    os.setsid()
    time.sleep(0.002)
"""
CHILDREN = [
    pytest.param("signal.signal(signal.SIGTERM, signal.SIG_IGN); note('ready')", False, id="ignores the signal"),
    pytest.param("os.setsid(); note('ready')", True, id="own session"),
    pytest.param("os.kill(os.getpid(), signal.SIGSTOP)", True, id="stopped"),
    pytest.param(FORKS, False, id="forks while it is killed"),
]


@contextmanager
def keeper(command, grace_ms, start_guard):
    guard = start_guard()
    guard.run(1, "leader", *command, grace_ms=grace_ms)
    guard.until("started", seq=1)
    yield
    guard.end()
    guard.until("ended", seq=1)


@contextmanager
def command_guard(command, grace_ms, start_guard):
    with closing(Runner(command, grace_ms=grace_ms, has_input=False, has_terminal=False)) as runner:
        runner.begin({})
        yield
        runner.end()
        assert runner.wait().how == "lost"


@contextmanager
def holder(command, grace_ms, start_guard):
    env = os.environ | {"ZRAFT_GRACE_MS": str(grace_ms)}
    with subprocess.Popen([*HOLDER, *command], env=env, start_new_session=True) as process:
        try:
            yield
        finally:
            process.terminate()
    assert process.returncode == 143


@pytest.mark.processes
@pytest.mark.parametrize("user", [keeper, command_guard, holder])
@pytest.mark.parametrize(("child", "cleans_up"), CHILDREN)
def test_no_process_is_left_at_the_end(user, child, cleans_up, tmp_path, start_guard):
    """Grandchildren survive in Supervisor/supervisor#1101. Stopped ones cannot clean up in daintreehq/daintree#9107."""
    with user([sys.executable, "-S", "-c", JOB, str(tmp_path), child], 10_000 if cleans_up else 100, start_guard):
        eventually("the child is ready", (tmp_path / "ready").exists)
    with (tmp_path / "lock").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    assert (tmp_path / "cleaned").exists() is cleans_up
    assert not (tmp_path / "survived").exists()


@pytest.mark.parametrize(
    ("code", "lasted_ms", "allows"), [(0, 99, True), (0, 100, False), (1, 5, False), (-9, 5, False)]
)
def test_only_an_early_success_allows_a_daemon(code, lasted_ms, allows):
    assert Exit(code, lasted_ms).allows_daemon(100) is allows
