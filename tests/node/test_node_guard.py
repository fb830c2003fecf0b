"""A hung guard: the node closes it, stops with a message, and leaves no script running."""

import json
import os
import re
import signal
from collections.abc import Callable

import pytest

from tests.node.node_rig import NodeRig
from tests.support.awaiting import alive, eventually
from tests.support.cluster_rig import temporary_cluster
from tests.support.executables import write_script

pytestmark = pytest.mark.processes


def test_hung_guard_stops_node_and_script(rig: Callable[..., NodeRig]) -> None:
    one = rig(nodes=1)
    leader = str(write_script(one.place / "leader.sh", "echo pid $$; exec sleep 1000"))
    one.document["hooks"] = {**one.document["hooks"], "leader": leader}
    one.write()
    one.up()
    node = one.nodes["n1"]
    script = int(node.printed("| pid ").rpartition(" ")[2])
    guard = one.status("n1")["guard_pid"]
    os.kill(guard, signal.SIGSTOP)
    assert node.ended() == 1
    (line,) = node.said()
    found = re.fullmatch(r"zraft: the guard has not answered for (\d+) ms; without it no hook may run, .*", line)
    assert found, line
    assert 500 <= int(found[1]) < 2_500, "two renewals, and as long as a guard may be late"
    eventually("neither of them is left", lambda: not alive(script) and not alive(guard), within_s=2)


def test_history_has_the_end_of_a_run_whose_guard_was_killed() -> None:
    with temporary_cluster("zg") as cluster:
        cluster.up("--wait", "--", "sleep", "1000", nodes=1)
        os.kill(cluster.status()["n1"]["guard_pid"], signal.SIGKILL)

        def runs():
            found = json.loads(cluster.run("hooks", "history", "--json", "--timeout", "1", code=None).stdout)
            return found if sum(each["event"] == "leader" for each in found) == 2 else None

        found = eventually("the next run", runs)
        first, second = (each for each in found if each["event"] == "leader")
        assert [each for each in found if each["reason"] == "guard_died"] == [first]
        assert first["started"] < first["ended"] <= second["started"] and second["ended"] is None
