"""Processes that the guard may not end: which of them cause a warning, and how messages name them."""

import os
import subprocess
from collections.abc import Iterator

import pytest

from tests.support.linux_only import needs_proc
from zraft.hooks.running.foreign_processes import ForeignProcessWatch, describe_process
from zraft.system import family


@pytest.fixture
def child(monkeypatch: pytest.MonkeyPatch) -> Iterator[subprocess.Popen[bytes]]:
    """Start a process that may not be signalled, and that ends when its input closes."""
    with subprocess.Popen(["/bin/cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as process:
        assert process.stdin is not None and process.stdout is not None
        process.stdin.write(b"up\n")
        assert process.stdout.readline() == b"up\n"  # The process has its name only now.
        monkeypatch.setattr(family, "may_signal", lambda pid: pid != process.pid)
        yield process


@needs_proc
def test_foreign_process_causes_one_warning(child: subprocess.Popen[bytes]) -> None:
    lines: list[str] = []
    watch = ForeignProcessWatch(os.getpid(), lines.append)
    watch.look()
    assert watch.warning == "", "a short sudo command does no harm"
    for _ in range(3):
        watch.look()
    assert lines == [watch.warning]
    assert f"process {child.pid} (cat, user {os.geteuid() or 'root'})" in watch.warning


@needs_proc
def test_ended_process_causes_no_warning(child: subprocess.Popen[bytes]) -> None:
    """The script may wait for the process later; until then, the process is a zombie."""
    watch = ForeignProcessWatch(os.getpid(), print)
    watch.look()
    watch.look()
    assert watch.warning
    assert child.stdin is not None
    child.stdin.close()
    os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
    watch.look()
    assert watch.warning == ""


def test_hidden_process_is_named_by_its_number() -> None:
    assert describe_process(1 << 30) == f"process {1 << 30}"
