"""A hung guard: the node closes it, stops with a message, and leaves no script running."""

import os
import re
import signal
from collections.abc import Callable

import pytest

from tests.awaiting import alive, eventually
from tests.executables import write_script
from tests.node.node_rig import NodeRig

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
    found = re.fullmatch(r"zraft: the guard has not answered for (\d+) ms; without it no script may run, .*", line)
    assert found, line
    assert 500 <= int(found[1]) < 2_500, "two renewals, and as long as a guard may be late"
    eventually("neither of them is left", lambda: not alive(script) and not alive(guard), within_s=2)
