"""Which node ``zraft cluster stop`` stops first, without processes."""

import pytest

from zraft.cluster.stop_order import ends_quorum, job_first, node_with_job
from zraft.wire.requests import Status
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
