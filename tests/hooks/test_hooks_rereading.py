"""When a node reads `env_file` again, and which scripts get the new values."""

from types import SimpleNamespace

import pytest

from tests.hooks.scheduler_rig import cleaned, established, following, scheduler
from zraft.hooks.deciding.health_check import CheckResult
from zraft.job.script_env import ScriptEnvironment
from zraft.node.job_restart import Release, Releases
from zraft.wire.requests import HooksRestart


def release(value):
    found = ScriptEnvironment(None, None, {"DB": value}, {})
    return Release(environments=dict.fromkeys(("leader", "follower", "check"), found))


class Node:
    """A node whose job runs with the old value."""

    def __init__(self):
        self.hooks = cleaned(scheduler())
        self.reads = []
        self.of_check = {}
        self.hooks.rereading.begin = lambda: self.reads.append(self.hooks.now_ms)
        checks = SimpleNamespace(checkup=SimpleNamespace(set_variables=self.of_check.update), preflight=None)
        self.releases = Releases(SimpleNamespace(asked_to_lead=print), self.hooks, checks, print)
        self.releases.answer(HooksRestart(1), release("old"))
        self.run = self.starts(established(1), "old")

    def starts(self, role, value):
        (order,) = self.hooks.observe_now(role)
        assert order["env"]["DB"] == self.of_check["DB"] == value
        self.hooks.report_now(kind="started", seq=order["seq"], pid=5)
        return order["seq"]

    def hands_over(self):
        cleanup = self.starts(following(2), "old")
        self.hooks.ended(self.run, None, "replaced")
        self.hooks.ended(cleanup)
        self.hooks.observe_now(following(2))


@pytest.mark.parametrize(("found", "value"), [(release("new"), "new"), (Release("it is gone"), "old")])
def test_run_after_a_failure_waits_for_one_read_after_the_backoff(found, value):
    node = Node()
    node.hooks.ended(node.run, 1)
    assert not node.hooks.observe_now(established(1)) and not node.reads
    node.hooks.now_ms = 99_000
    assert not node.hooks.observe_now(established(1)) and not node.hooks.observe_now(established(1))
    node.releases.start_run(found)
    node.starts(established(1), value)
    assert node.reads == [99_000]


def test_failure_by_the_check_counts_and_a_read_is_not_saved_for_later():
    node = Node()
    node.hooks.leader_hook.last.judge(CheckResult(failure="exit code 1"), 1, 0)
    node.hands_over()
    assert not node.reads and not node.hooks.observe_now(established(3))
    node.releases.start_run(release("early"))
    assert not node.hooks.observe_now(following(4)) and not node.hooks.observe_now(established(5))
    node.releases.start_run(release("new"))
    node.starts(established(5), "new")


def test_node_without_a_failure_keeps_its_values():
    node = Node()
    node.hands_over()
    node.starts(established(3), "old")
    assert not node.reads


def test_check_and_cleanup_keep_the_values_of_their_run():
    node = Node()
    node.releases.answer(HooksRestart(1), release("new"))
    assert not node.hooks.observe_now(established(1))
    node.hands_over()
    assert node.of_check == {"DB": "new"}
    node.starts(established(3), "new")


def test_repeated_cleanup_keeps_the_values_of_its_run():
    node = Node()
    node.releases.answer(HooksRestart(1), release("new"))
    cleanup = node.starts(following(2), "old")
    node.hooks.ended(node.run, None, "replaced")
    node.hooks.ended(cleanup, 1)
    node.hooks.now_ms = 99_000
    node.starts(following(2), "old")
