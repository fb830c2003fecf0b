"""The commands that wait for a ready run, with a real job."""

import pytest

from tests.support.awaiting import eventually
from tests.support.cluster_rig import temporary_cluster
from zraft.errors import ZraftError

pytestmark = pytest.mark.processes
JOB = 'if [ -e typo ]; then echo "bad line 7" >&2; exit 1; fi; echo $ZRAFT_NODE > holder; exec sleep 600'


def test_start_and_drain_wait_for_the_job() -> None:
    with temporary_cluster("zw") as cluster:
        cluster.up("--wait", "--leader-script", JOB, nodes=3)
        first = (cluster.place / "holder").read_text().strip()
        with cluster.client() as client:
            with pytest.raises(ZraftError, match="nothing was drained"):
                client.members.drain(first, wait=True, timeout_s=0)
            client.members.drain(first, wait=True)
            second = (cluster.place / "holder").read_text().strip()
            assert second != first and client.status()[second].script.readiness == "ready"
            (cluster.place / "typo").touch()
            said = cluster.run("member", "drain", second, code=1).stderr
            assert "bad line 7" in said and f"zraft member undrain {second}" in said
            with pytest.raises(ZraftError, match="bad line 7"):
                client.members.drain(second, wait=True)


def test_start_tells_of_a_job_that_fails() -> None:
    with temporary_cluster("zw") as cluster:
        (cluster.place / "typo").touch()
        words = cluster.up_words("--wait", "--leader-script", JOB, nodes=1)
        assert "--wait needs --detach" in cluster.run(*words, code=2).stderr
        assert "bad line 7" in cluster.run(*words, "--detach", code=1).stderr
        eventually("the verdict is not OK", lambda: cluster.run("status", "--strict", code=None).returncode == 1)
        cluster.run("status", "--check", code=1)
