"""Real replicas join, are replaced, and stay out after ``zraft member remove``. The rules are tested in `tests/replica`."""

import json
import re

import pytest

from tests.support.awaiting import PATIENCE_S, eventually
from zraft import Client, config

pytestmark = pytest.mark.processes


def start(name, host, **variables):
    """Start a replica; return its id and its process."""
    process = name.start_replica(host, **variables)
    name.says(str(host), ", with the directory")
    return re.search(r"this is (\w+),", name.said(str(host)))[1], process


def wait_for_members(voters, learners=()):
    wanted = dict.fromkeys(voters, "voter") | dict.fromkeys(learners, "learner")
    with Client(config.load(None), timeout_s=PATIENCE_S) as client:

        def found():
            return {each.node: each.role for each in client.members.list().members}

        eventually(lambda: f"{wanted}, not {found()}", lambda: found() == wanted)


def test_replica_that_a_command_removed_says_why_it_stays_out_and_a_gone_one_is_removed(name):
    variables = {"ZRAFT_DISCOVERY_EXPECT": "1", "ZRAFT_DISCOVERY_REMOVE_AFTER_MS": "500"}
    name.has(1)
    first, _ = start(name, 1, **variables)
    wait_for_members([first])
    name.has(1, 2, 3)
    (second, _), (third, process) = start(name, 2, **variables), start(name, 3, **variables)
    wait_for_members([first, second, third])
    name.run("member", "remove", second, "--yes", "--timeout=30")
    name.says("2", f"this node can be stopped, or added again: zraft member add {second}")
    assert second in [each["node"] for each in json.loads(name.run("member", "add", second, "--json"))["members"]]
    wait_for_members([first, second, third])
    process.kill()
    name.has(1, 2)
    wait_for_members([first, second])
    assert "add this node with" not in name.said("2") + name.said("3")


def test_replica_stays_a_learner_if_promotion_is_manual(name):
    variables = {"ZRAFT_DISCOVERY_EXPECT": "1", "ZRAFT_MEMBERSHIP_PROMOTE": "manual"}
    name.has(1)
    first, _ = start(name, 1, **variables)
    wait_for_members([first])
    name.has(1, 2)
    second, _ = start(name, 2, **variables)
    wait_for_members([first], [second])
    assert f"zraft member promote {second}" in name.run("member", "list")
