"""The snapshot process: what it inherits, how its result is reported, and that it dies with the node."""

import ctypes
import errno
import gc
import json
import os
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.awaiting import alive, eventually
from tests.support.linux_only import needs_prctl, needs_proc
from zraft.errors import StorageError
from zraft.node.disk import snapshot_child
from zraft.node.disk.snapshot_child import SnapshotChild
from zraft.storage.write_queue import Unsaved

PR_GET_PDEATHSIG = 2
ROOT = Path(__file__).parents[3]


def ended(child: SnapshotChild) -> snapshot_child.Outcome:
    """Wait for the exit of the child, close it, and return the result."""
    eventually("the child ends", child.has_ended)
    outcome = child.outcome()
    child.close()
    return outcome


def told(tmp_path: Path, what: Callable[[], object]) -> str:
    """Return the result of `what` in a child."""
    file = tmp_path / "told"
    assert ended(SnapshotChild(lambda: file.write_text(str(what())) and None)) is None
    return file.read_text()


@pytest.fixture
def gate(tmp_path: Path) -> Path:
    """Return a named pipe; opening it for reading blocks until it is opened for writing."""
    path = tmp_path / "gate"
    os.mkfifo(path)
    return path


# -- what it has -------------------------------------------------------------------------------------------------------


def open_files() -> dict[int, str]:
    return {int(name): os.path.realpath(f"/proc/self/fd/{name}") for name in os.listdir("/proc/self/fd")}


@needs_proc
def test_child_has_no_descriptors_of_node(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as port, (tmp_path / "lock").open("w") as lock:
        os.set_inheritable(port.fileno(), True)
        far = os.dup2(lock.fileno(), os.sysconf("SC_OPEN_MAX") - 1)
        try:
            assert len(open_files()) > 5
            found = dict(json.loads(told(tmp_path, lambda: json.dumps([*open_files().items()]))))
        finally:
            os.close(far)
    assert {fd: path for fd, path in found.items() if path == "/dev/null"} == dict.fromkeys(range(3), "/dev/null")
    (listing,) = set(found) - {0, 1, 2}
    assert found[listing].startswith("/proc/"), "what it lists them by"


@pytest.mark.medium
def test_output_of_child_is_discarded(capfd: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    def prints() -> str:
        os.write(1, b"from a state machine")
        os.write(2, b"from below")
        return "done"

    assert told(tmp_path, prints) == "done"
    assert capfd.readouterr() == ("", "")


@needs_prctl
def test_child_dies_with_parent_and_has_low_priority(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    nicer: list[int] = []
    monkeypatch.setattr(os, "nice", nicer.append)  # The tests may run at the lowest priority already.

    def particulars() -> tuple[int, bool, list[int]]:
        number = ctypes.c_int()
        ctypes.CDLL(None).prctl(PR_GET_PDEATHSIG, ctypes.byref(number), 0, 0, 0)
        return number.value, gc.isenabled(), nicer

    assert gc.isenabled()
    assert told(tmp_path, particulars) == str((signal.SIGKILL.value, False, [19]))


def test_child_ignores_only_stop_signals(tmp_path: Path) -> None:
    def handlers() -> list[tuple[int, int]]:
        catchable = signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}
        odd = [(int(each), signal.getsignal(each)) for each in catchable if signal.getsignal(each) != signal.SIG_DFL]
        return [*sorted(odd), *signal.pthread_sigmask(signal.SIG_BLOCK, ())]  # type: ignore[list-item]

    before = signal.signal(signal.SIGUSR1, lambda *_: None)
    try:
        expected = [(each.value, signal.SIG_IGN) for each in (signal.SIGINT, signal.SIGTERM)]
        assert told(tmp_path, handlers) == str(expected)
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert signal.pthread_sigmask(signal.SIG_BLOCK, ()) == set(), "and here they are as they were"


def test_child_has_state_as_of_fork(tmp_path: Path, gate: Path) -> None:
    state = {"as": "it was"}

    def write() -> None:
        gate.read_bytes()
        (tmp_path / "told").write_text(str(state))

    child = SnapshotChild(write)
    state["as"] = "it became"
    gate.write_bytes(b"")
    assert ended(child) is None
    assert (tmp_path / "told").read_text() == "{'as': 'it was'}"


def test_only_main_thread_may_fork() -> None:
    """The kernel kills the child with the thread that forked it, not with the process."""
    raised: list[BaseException] = []

    def elsewhere() -> None:
        try:
            SnapshotChild(lambda: None)
        except AssertionError as error:
            raised.append(error)

    thread = threading.Thread(target=elsewhere)
    thread.start()
    thread.join()
    assert raised


# -- how it ends -------------------------------------------------------------------------------------------------------


def raising(error: BaseException) -> Callable[[], None]:
    def write() -> None:
        raise error

    return write


@pytest.mark.parametrize("code", [errno.ENOSPC, errno.EIO, errno.EROFS, errno.EDQUOT])
def test_system_error_is_returned_with_errno(code: int) -> None:
    outcome = ended(SnapshotChild(raising(OSError(code, "said the disk", "/a/file"))))
    assert isinstance(outcome, OSError)
    assert (outcome.errno, outcome.strerror) == (code, os.strerror(code))


class Unspeakable(Exception):
    def __str__(self) -> str:
        raise ValueError("not even this")


@pytest.mark.parametrize(
    ("error", "words"),
    [
        (ValueError("a state\0 that\ud800 can't be written"), r"ValueError: a state that\ud800 can't be written"),
        (SystemExit(0), "SystemExit: 0"),
        (KeyError("x" * 100_000), "KeyError: 'xxx"),
        (OSError("no number"), "OSError: no number"),
        (Unspeakable(), "Unspeakable"),
    ],
    ids=["text", "exit", "long", "no errno", "unspeakable"],
)
def test_exception_is_returned_with_message(error: BaseException, words: str) -> None:
    outcome = ended(SnapshotChild(raising(error)))
    assert isinstance(outcome, StorageError)
    assert str(outcome).startswith(f"cannot write a snapshot: {words}")


@pytest.mark.parametrize("error", [MemoryError(), OSError(errno.ENOMEM, "Cannot allocate memory")])
def test_memory_error_is_not_a_disk_failure(error: BaseException) -> None:
    assert ended(SnapshotChild(raising(error))) == Unsaved("the snapshot process ran out of memory")


@pytest.mark.parametrize(
    "number", [signal.SIGKILL, signal.SIGSEGV, *([signal.SIGRTMIN + 3] if hasattr(signal, "SIGRTMIN") else [])]
)
def test_killing_signal_is_reported(gate: Path, number: int) -> None:
    name = {signal.SIGKILL: "SIGKILL", signal.SIGSEGV: "SIGSEGV"}.get(number, f"signal {int(number)}")  # type: ignore[call-overload]
    child = SnapshotChild(lambda: gate.read_bytes() and None)
    assert not child.has_ended()
    os.kill(child.pid, number)
    assert ended(child) == Unsaved(f"the snapshot process was killed by {name}")


def test_stop_signals_are_left_to_the_node(tmp_path: Path, gate: Path) -> None:
    ready = tmp_path / "ready"

    def write() -> None:
        ready.touch()
        gate.read_bytes()

    child = SnapshotChild(write)
    eventually("it has come to its work", ready.exists)
    os.kill(child.pid, signal.SIGINT)
    os.kill(child.pid, signal.SIGTERM)
    gate.write_bytes(b"")
    assert ended(child) is None


def test_exit_is_noticed_with_sigchld_ignored() -> None:
    before = signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    try:
        assert ended(SnapshotChild(lambda: None)) is None
    finally:
        signal.signal(signal.SIGCHLD, before)


def test_close_kills_child(gate: Path) -> None:
    child = SnapshotChild(lambda: gate.read_bytes() and None)
    child.close()
    assert not Path(f"/proc/{child.pid}").exists(), "not even as a zombie that was not collected"


def test_unwatchable_child_is_killed(gate: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    pids: list[int] = []

    def refuse(thread: threading.Thread) -> None:
        pids.extend(thread._args[0].args)
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(threading.Thread, "start", refuse)
    with pytest.raises(OSError, match="can't start new thread"):
        SnapshotChild(lambda: gate.read_bytes() and None)
    assert not Path(f"/proc/{pids[0]}").exists()


def test_child_of_dead_node_does_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patched:
        patched.setattr(os, "getpid", lambda: 1 << 22)
        child = SnapshotChild((tmp_path / "told").touch)
    outcome = ended(child)
    assert isinstance(outcome, OSError) and outcome.errno == errno.ESRCH
    assert not (tmp_path / "told").exists()


FORKS = """
import sys, time
from pathlib import Path
from zraft.node.disk.snapshot_child import SnapshotChild
child = SnapshotChild(lambda: Path(sys.argv[1]).read_bytes() and None)
print(child.pid, flush=True)
time.sleep(60)
"""


@pytest.mark.processes
def test_child_dies_with_killed_node(gate: Path) -> None:
    command = [sys.executable, "-c", FORKS, str(gate)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, env={**os.environ, "PYTHONPATH": str(ROOT)}) as node:
        assert node.stdout is not None
        pid = int(node.stdout.readline())
        assert alive(pid)
        node.kill()
        eventually("its child is gone", lambda: not alive(pid), within_s=5)
