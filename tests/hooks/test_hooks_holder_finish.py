"""A planned stop behind the holder of floating IPs, with a real guard and keeper."""

import json
import os
import signal

import pytest

from tests.hooks.holder_rig import SLOW_HOLDER
from tests.hooks.hooks_rig import GRACE_MS, lease
from zraft.floating_ip.command_line import setting_variables
from zraft.hooks.guard.protocol import HOLDER_CHANNEL

pytestmark = pytest.mark.processes
WRAPPED = "(trap 'echo 15' TERM; echo ready; while :; do sleep 0.05; done) 2> /dev/null; true"
LONG_MS = 600_000


def start(guard, **changed):
    """Return the pid of a holder whose command is ready for its stop signal."""
    env = {"PATH": os.environ["PATH"], "ZRAFT_HOOK_API": "1", "ZRAFT_GRACE_MS": str(GRACE_MS), HOLDER_CHANNEL: ""}
    env |= setting_variables(json.dumps({"stop_grace_ms": LONG_MS}))
    guard.run(1, "leader", *SLOW_HOLDER, "/bin/sh", "-c", WRAPPED, env=env, script_lease=lease(), **changed)
    guard.until("output", line="ready")
    return guard.until("started", seq=1)["pid"]


def finish(guard):
    guard.process.tell({"kind": "finish", "seq": 1, "grace_ms": LONG_MS})
    guard.until("output", line="15")


def test_exit_of_a_wrapper_during_a_renewal_leaves_the_stop_grace(guard):
    start(guard)
    guard.until("output", line="renewing")
    finish(guard)
    guard.never("ended", 1.5 + GRACE_MS / 1_000)
    assert guard.lines(1).count("15") == 1


@pytest.mark.parametrize("is_finishing", [False, True])
def test_holder_enforces_the_short_grace_by_itself_after_a_fault(guard, is_finishing):
    start(guard, grace_ms=LONG_MS)  # So neither the keeper nor the guard kills the command.
    if is_finishing:
        finish(guard)
    guard.end()
    guard.until("ended", seq=1, reason="end")
    assert guard.lines(1).count("15") == 1


def test_killed_holder_cuts_the_stop_short(guard):
    holder = start(guard)
    finish(guard)
    os.kill(holder, signal.SIGKILL)
    guard.until("ended", seq=1, reason="fault", cut_short=True)
