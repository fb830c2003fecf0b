"""The steps of the supervisor's commands, on a node whose process is only a record."""

import signal
from random import Random
from unittest.mock import Mock

from zraft.supervisor.commands import Task, steps
from zraft.supervisor.control import ReceivedRequest, Request
from zraft.supervisor.node_state import Backoff, ManagedNode


def start_command(verb: str) -> tuple[Task, ManagedNode, Mock]:
    """Return a command that waits for its signal to take effect, the node, and the node's process."""
    process = Mock(pid=77, returncode=None, last_error="", was_suspended=lambda: False)
    node = ManagedNode("n1", lambda _: process, Backoff(200, 200, Random(0)), hung_after_ms=0, stop_ms=0, log=Mock())
    node.start(0)
    request = Request(1, verb, "n1")
    cluster = Mock(nodes={"n1": node}, stopping=False, now_ms=lambda: 0)
    task = Task(ReceivedRequest(b"client", request), steps(cluster, request))
    task.advance(0)
    assert not task.ended
    return task, node, process


def test_kill_answers_once_the_process_has_exited() -> None:
    task, node, process = start_command("kill")
    process.signal.assert_any_call(signal.SIGKILL)
    process.returncode = -signal.SIGKILL
    node.handle_exit(1)
    task.advance(1)
    assert task.answer is not None and task.answer.message == "n1 (pid 77) killed; restarting"


def test_pause_answers_once_the_process_is_suspended() -> None:
    task, _, process = start_command("pause")
    process.signal.assert_called_once_with(signal.SIGSTOP)
    process.was_suspended = lambda: True
    task.advance(1)
    assert task.answer is not None and task.answer.message.startswith("n1 (pid 77) paused; ")
