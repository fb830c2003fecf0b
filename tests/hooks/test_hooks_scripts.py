"""The two scripts that come with zraft, run as a guard runs them."""

import os
import subprocess
from pathlib import Path

import pytest

from zraft.hooks.deciding.lifecycle import NodeRole
from zraft.hooks.deciding.scheduler import HookScheduler
from zraft.hooks.programs import HookSettings, Program
from zraft.raft.types import Role

SCRIPTS = Path(__file__).parents[2] / "scripts"

FOLLOWING = NodeRole(Role.FOLLOWER, 2, None, False, 0, "startup")
LEADING = NodeRole(Role.LEADER, 3, "n1", True, 9, "election", holds_lease=True)
DEPOSED = NodeRole(Role.FOLLOWER, 4, "n2", False, 9, "higher_term")


@pytest.mark.processes
def test_packaged_scripts_print_their_node_and_exit() -> None:
    scheduler = HookScheduler(
        HookSettings(
            node="n1",
            cluster="demo",
            programs={event: Program((str(SCRIPTS / f"{event}.sh"),)) for event in ("leader", "follower")},
            grace_ms=5_000,
            base_env={"PATH": os.environ["PATH"]},
            config_path="",
            endpoints={},
        )
    )
    said = []
    for standing in (FOLLOWING, LEADING, DEPOSED):
        (order,) = scheduler.observe(standing, 0.0)
        done = subprocess.run(order["argv"], env=order["env"], capture_output=True, text=True, timeout=30, check=True)
        assert done.stderr == ""
        said.append(done.stdout)
    assert said == [
        "follower: n1 follows in demo, term 2 (leader: nobody yet, reason startup)\n",
        "leader: n1 leads demo in term 3 (token 3, reason election)\n",
        "follower: n1 follows in demo, term 4 (leader: n2, reason higher_term)\n",
    ]
