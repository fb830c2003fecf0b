"""A client and its dictionaries can be pickled, as `multiprocessing` does to send them to another process."""

import pickle
import subprocess
import sys

import pytest

from tests.support.cluster_rig import temporary_cluster

PICKLES = """
import pickle, sys, zraft

with zraft.Client(".zraft/cluster.yaml") as client:
    plain = zraft.DistDict(client, "plain/", encoding="json")
    cached = zraft.DistDict(client, "cached/", encoding="json", cached=True)
    plain["a"] = cached["a"] = [1]
    sys.stdout.buffer.write(pickle.dumps((client, plain, cached, client.kv.get("plain/a"))))
"""


@pytest.mark.processes
def test_client_and_dictionaries_that_another_process_has_pickled_work() -> None:
    with temporary_cluster("zk") as cluster:
        cluster.up(nodes=1)
        data = subprocess.check_output([sys.executable, "-c", PICKLES], cwd=cluster.place, env=cluster.environment)
        client, plain, cached, value = pickle.loads(data)
        with client:
            assert client.kv.get("plain/a") == value
            for each in (plain, cached):
                each["b"] = each["a"] + [2]
                assert each.copy() == {"a": [1], "b": [1, 2]}
            with client.lock("door") as lock:
                assert lock.token
