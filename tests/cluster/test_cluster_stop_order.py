"""Which node ``zraft cluster stop`` stops first, without processes."""

from types import SimpleNamespace
from unittest.mock import MagicMock, Mock

import pytest

from zraft.cluster import stop_order
from zraft.cluster.stop_order import ends_quorum, job_first, node_with_job
from zraft.wire.fitness import Condition
from zraft.wire.job_stop import Cleanup
from zraft.wire.requests import Outcome, Reply, Status
from zraft.wire.script_lease import RunState, ScriptRun


def status(node, voters="abc", **more):
    role = "leader" if node == "a" else "follower"
    more |= {"healthy": True, "uptime_s": 1.0, "pid": 1, "guard_pid": 2, "voters": list(voters)}
    return Status(node, "", role, 1, "a", "a", 1, 1, 1, 0, 500, **more)


@pytest.mark.parametrize(
    ("voters", "up", "down", "named", "expected"),
    [
        pytest.param("abc", "abc", "", "a", False, id="minority"),
        pytest.param("abc", "abc", "", "bc", True, id="majority"),
        pytest.param("abcd", "abcd", "", "ab", True, id="half"),
        pytest.param("abcde", "abcde", "", "ab", False, id="minority of five"),
        pytest.param("abcde", "abcd", "e", "ab", True, id="minority while another node is down"),
        pytest.param("abc", "ab", "c", "c", False, id="stopped node"),
        pytest.param("abc", "abcd", "", "ad", False, id="learner is named"),
        pytest.param("abc", "abcde", "", "ab", True, id="learners remain"),
        pytest.param("abc", "a", "", "a", False, id="other hosts"),
        pytest.param("abc", "a", "bc", "a", False, id="no quorum before"),
        pytest.param("abc", "", "abc", "abc", False, id="no answer"),
    ],
)
def test_quorum_ends_if_too_few_voters_remain(voters, up, down, named, expected):
    statuses = {node: status(node, voters) for node in up} | dict.fromkeys(down)
    assert ends_quorum(statuses, list(named)) is expected


def test_job_is_found_on_a_follower():
    ended = ScriptRun(RunState.DONE, 1, 0, stop_grace_ms=20_000)
    running = ScriptRun(RunState.RUNS, 1, 0, stop_grace_ms=20_000)
    assert node_with_job({"a": status("a", script=ended), "b": None, "c": status("c", script=running)}) == "c"


@pytest.mark.parametrize(
    ("holders", "expected"),
    [
        pytest.param(["c", None, None], "cba", id="named"),
        pytest.param(["d", "d", "d"], "bac", id="not named"),
        pytest.param([None, None, None], "bac", id="no job"),
        pytest.param(["a", "c", None], "acb", id="moves"),
    ],
)
def test_node_with_the_job_goes_before_the_given_order(holders, expected):
    assert list(job_first(list("bac"), iter(holders).__next__)) == list(expected)


def test_job_with_a_follower_hook_is_found_without_a_stop_grace():
    standby = status("a", condition=Condition(has_job=True, cleanup=Cleanup.DONE))
    holder = status("b", condition=Condition(has_job=True, is_holder=True, cleanup=Cleanup.OWED))
    assert node_with_job({"a": standby, "b": holder}) == "b"


@pytest.mark.parametrize(
    ("hindered", "outcome", "waits", "notes"),
    [
        pytest.param({"c": "unheard"}, Outcome.DONE, 1, 0, id="third host is down"),
        pytest.param({}, Outcome.DONE, 0, 0, id="third host is only out of reach"),
        pytest.param({"c": "unheard"}, Outcome.DENIED, 0, 1, id="refused"),
    ],
)
def test_job_on_another_host_finishes_if_the_quorum_ends(monkeypatch, hindered, outcome, waits, notes):
    job = ScriptRun(RunState.RUNS, 1, 0, stop_grace_ms=20_000)
    answers = {"a": status("a", script=job, hindered=hindered), "b": status("b"), "c": None}
    wait = Mock(return_value=status("a"))
    stand_ins = {
        "rows_of": lambda _: {"b": {"state": "running", "stop_grace_ms": 20_000}},
        "ask_statuses": lambda _, names, **__: {name: answers[name] for name in names},
        "ask_nodes": lambda *_, nodes, **__: dict.fromkeys(nodes, Reply(1, outcome)),
        "ControlClient": MagicMock(),
        "status_after": wait,
        "patience_s": lambda _: 1,
    }
    for name, stand_in in stand_ins.items():
        monkeypatch.setattr(stop_order, name, stand_in)
    settings = SimpleNamespace(nodes=[SimpleNamespace(id=name) for name in answers])
    said = []
    with stop_order.stop_order(settings, ["b"], said.append, has_cleanup=False) as names:
        assert (wait.call_count, len(said), [*names]) == (waits, notes, ["b"])


def test_cleanup_that_fails_at_once_is_reported(monkeypatch):
    holder = status("a", condition=Condition(has_job=True, is_holder=True, cleanup=Cleanup.OWED))
    failed = status("a", condition=Condition(has_job=True, owes_cleanup=True, cleanup=Cleanup.FAILED))
    others = {name: status(name) for name in "bc"}
    monkeypatch.setattr(stop_order, "rows_of", lambda _: {})
    monkeypatch.setattr(stop_order, "patience_s", lambda _: 1)
    monkeypatch.setattr(stop_order, "_statuses", Mock(side_effect=[others | {"a": holder}, others | {"a": failed}]))
    monkeypatch.setattr(stop_order, "_bar_job", lambda _, remaining, __: remaining)
    monkeypatch.setattr(stop_order, "status_after", lambda *_: failed)
    said = []
    with stop_order.stop_order(Mock(), ["b", "c"], said.append, has_cleanup=True):
        assert "may still be up on a" in said[0]
