"""How the supervisor waits for a job with a stop grace, in virtual time."""

from random import Random
from signal import SIGCONT, SIGKILL, SIGTERM
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from zraft.admin.observe.process_changes import RESUMING_MS
from zraft.cluster.stop_request import ask_to_stop
from zraft.errors import Unavailable
from zraft.signals import ALONE, CLUSTER_STOPS
from zraft.supervisor.commands import steps
from zraft.supervisor.control import BAR_JOB, Request
from zraft.supervisor.finishing_job import ANSWER_MS, FinishingLines, JobFirst
from zraft.supervisor.node_state import Backoff, ManagedNode, State
from zraft.wire.script_lease import Finishing, RunState, ScriptRun

STOP_MS = 8_000
GRACE_MS = 300_000
JOB = ScriptRun(RunState.RUNS, 1, 0, stop_grace_ms=GRACE_MS)


def started(name="n1", stop_grace_ms=GRACE_MS):
    limits = {"hung_after_ms": 5_000, "stop_ms": STOP_MS, "stop_grace_ms": stop_grace_ms}
    node = ManagedNode(name, lambda _: Mock(), Backoff(200, 200, Random(0)), log=Mock(), **limits)
    node.start(0)
    return node


def answer(node, now_ms=0, run=None):
    node.health.record(SimpleNamespace(healthy=True, script=run), now_ms)


def signals(node):
    return [call.args[0] for call in node.process.signal.call_args_list if call.args != (SIGCONT,)]


def exit_now(node):
    node.process.returncode = 0
    node.handle_exit(0)


@pytest.mark.parametrize(("last_answer_ms", "extra_ms"), [(0, 0), (100_000, 100_000), (GRACE_MS + 5_000, GRACE_MS)])
def test_stop_grace_counts_only_while_the_node_answers(last_answer_ms, extra_ms):
    node = started(stop_grace_ms=0)
    node.stop(0)
    answer(node, last_answer_ms, JOB)
    node.tick(STOP_MS + extra_ms - 1)
    assert signals(node) == [SIGTERM]
    node.tick(STOP_MS + extra_ms)
    assert signals(node) == [SIGTERM, SIGKILL]


@pytest.mark.parametrize(("stop_grace_ms", "count"), [(GRACE_MS, 1), (0, 3)])
def test_repeated_long_stop_sends_one_signal(stop_grace_ms, count):
    node = started(stop_grace_ms=stop_grace_ms)
    for command in (node.restart, node.stop, node.stop):
        command(0)
    assert signals(node) == [SIGTERM] * count


@pytest.mark.parametrize(("verb", "state"), [("stop", State.STOPPED), ("restart", State.RUNNING)])
def test_kill_keeps_the_outcome_of_a_long_stop(verb, state):
    node = started()
    getattr(node, verb)(0)
    node.kill(0)
    assert signals(node) == [SIGTERM, SIGKILL]
    exit_now(node)
    assert node.state is state


def test_shutdown_bars_the_standbys_and_stops_only_the_node_with_the_job():
    nodes = {name: started(name) for name in ("holder", "standby", "starting", "restarting")}
    holder, standby, starting, restarting = nodes.values()
    answer(holder, run=JOB)
    answer(standby)
    restarting.restart(0)
    first = JobFirst(nodes, lambda *_: True, is_whole_cluster=True, now_ms=0)
    assert not first.advance(0)
    assert [*map(signals, nodes.values())] == [[CLUSTER_STOPS, ALONE, SIGTERM], [CLUSTER_STOPS, ALONE], [], [SIGTERM]]
    answer(starting)
    exit_now(restarting)
    assert not first.advance(100_000)
    assert (signals(starting), restarting.state) == ([CLUSTER_STOPS, ALONE], State.STOPPED)
    assert (signals(standby)[2:], signals(holder)[3:]) == ([CLUSTER_STOPS], []), "only a standby is told again"
    exit_now(holder)
    assert first.advance(100_000)


def test_shutdown_waits_briefly_for_fresh_answers():
    node = started()
    answer(node)
    first = JobFirst({"n1": node}, lambda *_: False, is_whole_cluster=True, now_ms=0)
    assert not first.advance(ANSWER_MS - 1)
    assert first.advance(ANSWER_MS)


def test_shutdown_of_one_host_lets_the_node_hand_over():
    node = started()
    answer(node, run=JOB)
    assert not JobFirst({"n1": node}, lambda *_: True, is_whole_cluster=False, now_ms=0).advance(0)
    assert signals(node) == [SIGTERM]


@pytest.mark.parametrize(("verb", "advice"), [("stop", "zraft cluster start n1"), ("restart", "starts by itself")])
@pytest.mark.parametrize("stop_grace_ms", [0, GRACE_MS])
def test_start_refuses_a_node_that_is_still_stopping(verb, advice, stop_grace_ms):
    node = started(stop_grace_ms=stop_grace_ms)
    getattr(node, verb)(0)
    cluster = SimpleNamespace(nodes={"n1": node}, stopping=False)
    with pytest.raises(Unavailable, match=f"n1 is still stopping.*{advice}"):
        next(steps(cluster, Request(1, "start", "n1")))


def test_bar_reaches_only_nodes_that_handle_it_and_keeps_their_transfers():
    nodes = {name: started(name) for name in ("standby", "starting", "stopping")}
    answer(nodes["standby"])
    answer(nodes["stopping"])
    nodes["stopping"].stop(0)
    assert list(steps(SimpleNamespace(nodes=nodes, stopping=False), Request(1, BAR_JOB))) == []
    assert [*map(signals, nodes.values())] == [[CLUSTER_STOPS], [], [SIGTERM]]


def test_progress_is_reported_every_ten_seconds():
    said = []
    lines = FinishingLines(said.append)
    for now_ms in range(0, 20_000, 500):
        lines.look("n1", Finishing("shutdown", now_ms, GRACE_MS), now_ms)
    first, second = said
    assert " 1 s of 300 s" in first and " 11 s of 300 s" in second


def test_command_waits_for_the_stop_grace_of_the_running_node(monkeypatch):
    monkeypatch.setattr("zraft.cluster.stop_request._report", Mock())
    control = Mock()
    control.ask.return_value.result = {"nodes": [{}, {"stop_grace_ms": GRACE_MS}]}
    ask_to_stop(control, Mock(), "stop", "n2", 30)
    control.ask.assert_called_with("stop", "n2", timeout_s=330)


def test_stopped_node_stays_stopped_although_it_exits_with_1():
    """That is its exit code after a follower hook has failed."""
    node = started()
    node.stop(0)
    node.process.returncode = 1
    node.handle_exit(0)
    assert (node.state, node.reason, node.deadline_ms) == ("stopped", "", None)


def test_process_is_between_states_until_its_answers_show_otherwise():
    node = started()
    changes = [node.change]
    for step in (
        lambda: answer(node),
        node.pause,
        lambda: node.resume(100),
        lambda: answer(node, 200),
        lambda: answer(node, 100 + RESUMING_MS),
        lambda: node.stop(9_000),
    ):
        step()
        changes.append(node.change)
    assert changes == ["starting", "", "", "resuming", "resuming", "", "stopping"]
