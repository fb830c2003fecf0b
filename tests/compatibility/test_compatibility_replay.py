"""The logs of released versions replay to the same answers and the same state, also one that those versions could not replay."""

import json

import pytest

from tests.compatibility.archives import HERE, unpack_project
from tests.compatibility.replays import RECORD, checksum, replay
from tests.support.cluster_rig import temporary_cluster
from tests.support.sandbox import ROOT

RECORDED = json.loads(RECORD.read_text())


@pytest.mark.long
@pytest.mark.parametrize("level", RECORDED)
def test_log_gives_the_same_answers_and_snapshots(level: str) -> None:
    lines, wanted = replay(ROOT, int(level)), RECORDED[level]
    assert len({word for line in lines[4:120] for word in line.split()}) > 60, "the commands do something"
    assert checksum(lines) == wanted["sha256"], f"it differs from zraft {wanted['release']}; see replays.py"


@pytest.mark.processes
@pytest.mark.timeout(300)
@pytest.mark.thorough
def test_log_with_an_entry_that_hangs_old_nodes_opens() -> None:
    """To apply it takes several times as long as a node may be silent."""
    with temporary_cluster("zh") as cluster:
        unpack_project(HERE / "hanging-entry-0.3.0.tar.xz", cluster.place)
        cluster.run("cluster", "up", "--detach", "--timeout", "200", ZRAFT_SUPERVISOR_HUNG_AFTER_MS="3000")
        with cluster.client(timeout_s=200) as client:
            assert client.kv.put("after", b"") and len(client.kv.list("w/")) == 500
        assert cluster.status()["n1"]["restarts"] == 0
        cluster.run("cluster", "down")
