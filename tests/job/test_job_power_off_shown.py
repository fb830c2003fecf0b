"""What the commands show while a real leader waits for a power-off. The hook here switches nothing."""

import json
import os
import signal

import pytest

from tests.support.awaiting import eventually
from tests.support.cluster_rig import COMMAND_S, temporary_cluster
from tests.support.short_commands import as_text, run_zraft

pytestmark = pytest.mark.processes
PAIR = ("--leader-mode", "oneshot", "--leader-script", "true", "--follower-script", "true")
HOOK = ("--power-off-script", "test -e works || exit 3", "--on-power-off-failure", "block")


def test_commands_follow_a_power_off_that_fails_and_then_succeeds():
    with temporary_cluster("zo") as cluster:

        def job():
            return json.loads(cluster.run("job", "status", "--json", code=None).stdout)

        cluster.environment["ZRAFT_SUPERVISOR_HUNG_AFTER_MS"] = "600000"  # The frozen node must stay frozen.
        cluster.up(*PAIR, *HOOK, nodes=3)
        holder = eventually("the job runs", lambda: (keys := job())["phase"] == "running" and keys["node"])
        row = cluster.status()[holder]
        frozen = (row["guard_pid"], row["pid"])
        for pid in frozen:
            os.kill(pid, signal.SIGSTOP)
        try:
            eventually("the power-off fails", lambda: job()["cause"] == "power_off_failed")
            status = cluster.run("status", "--strict", code=1).stdout
            assert status.startswith("FAILING") and f"{holder}, but the power-off hook failed: exit code 3." in status
            # A warning of the pending cleanup comes before the error, which `Cluster.run` does not allow.
            words = ("member", "remove", holder)
            refused = as_text(
                run_zraft(
                    words, cwd=cluster.place, env=cluster.environment, command=cluster.command, timeout_s=COMMAND_S
                )
            )
            assert refused.returncode == 2 and "once that host is off, add --yes" in refused.stderr

            (cluster.place / "works").touch()
            eventually("the job runs again", lambda: job()["phase"] == "running")
            assert f"The power-off hook turned off {holder}" in cluster.run("status").stdout
            assert f"powered off {holder}" in cluster.run("job", "history").stdout
            runs = json.loads(cluster.run("hooks", "history", "--json", "--timeout", "1", code=None).stdout)
            results = [run["power_off"]["result"] for run in runs if run["event"] == "power_off"]
            assert (results[0], results[-1]) == ("failed", "powered_off")
        finally:
            for pid in frozen:
                os.kill(pid, signal.SIGCONT)
