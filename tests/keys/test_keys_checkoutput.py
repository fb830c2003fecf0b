"""The last line of a failed health check is in the job's history, but not for a key below the role ``read``."""

import json

import pytest

from tests.keys.keyed_cluster import call, keyed_cluster
from tests.support.awaiting import PATIENCE_S, eventually
from zraft.wire.requests import PastEvents, RecentEvents


@pytest.mark.processes
@pytest.mark.parametrize(("mode", "job"), [("service", "exec sleep 600"), ("oneshot", "true")])
def test_history_has_the_line_that_a_monitor_key_lacks(tmp_path, mode, job):
    check = f"test ! -e {tmp_path}/$ZRAFT_NODE || {{ cat {tmp_path}/$ZRAFT_NODE; exit 22; }}"
    hooks = {
        "leader": {"run": ["/bin/sh", "-c", job], "mode": mode},
        "follower": {"run": ["/bin/true"]},
        "check": {"run": ["/bin/sh", "-c", check], "interval_ms": 3_000, "timeout_ms": 2_900, "fall": 1},
    }
    with keyed_cluster(hooks=hooks) as cluster:

        def runs():
            return json.loads(cluster.run("job", "history", "--json").stdout)

        eventually("the job runs", runs, PATIENCE_S)
        monitor, reader = (cluster.channel(cluster.keyring(cluster.pair(role)[1])) for role in ("monitor", "read"))
        (tmp_path / cluster.leader).write_text("hunter2\n")
        reason = "health check failed (exit code 22): hunter2"
        eventually("the history has the line", lambda: reason in [run["reason"] for run in runs()], PATIENCE_S)
        assert "hunter2" in str(call(reader, PastEvents(0)).result)
        for request in (PastEvents(0), RecentEvents(0, 10_000)):
            seen = str(call(monitor, request).result)
            assert "check_failure" in seen
            assert "hunter2" not in seen
