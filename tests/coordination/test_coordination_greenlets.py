"""A client under gevent and eventlet, which run threads as greenlets: none of them stands still while another waits."""

import subprocess
import sys

import pytest

from tests.support.cluster_rig import Cluster

pytestmark = pytest.mark.processes


@pytest.mark.parametrize("patched", ["early", "late"])
@pytest.mark.parametrize("library", ["gevent", "eventlet"])
def test_greenlets_share_a_client(app: Cluster, library: str, patched: str) -> None:
    pytest.importorskip("greenlet")
    words = [sys.executable, "-m", "tests.coordination.greenlets", library, patched, app.directory / "cluster.yaml"]
    done = subprocess.run(words, env=app.environment, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0 and "Traceback" not in done.stderr, done.stderr
