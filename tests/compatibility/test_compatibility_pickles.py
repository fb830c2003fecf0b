"""Users' pickles keep loading. A pickle names the module that defines a class, so no alias can stand in for that."""

import json
import pickle
import pkgutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cluster.cluster_rig import temporary_cluster
from tests.compatibility.interface import CLASSES
from tests.compatibility.released_versions import LATEST, unpack

RECORD = Path(__file__).with_name("class_modules.json")
"""The defining module of each public class and error, by the name under which users import it."""
PICKLES = """
import pickle, sys, zraft

with zraft.Client(".zraft/cluster.yaml") as client:
    plain = zraft.DistDict(client, "plain/", encoding="json")
    cached = zraft.DistDict(client, "cached/", encoding="json", cached=True)
    plain["a"] = cached["a"] = [1]
    sys.stdout.buffer.write(pickle.dumps((zraft.__file__, client, plain, cached, client.kv.get("plain/a"))))
"""


def test_public_classes_and_errors_stay_in_their_modules():
    paths = [f"{module}:{name}" for module, names in CLASSES.items() for name in names.split()]
    found = {path: pkgutil.resolve_name(path).__module__ for path in paths}
    assert found == json.loads(RECORD.read_text()), f"keep each class where it is; add a new one to {RECORD.name}"


@pytest.mark.processes
def test_client_and_dictionaries_that_the_last_release_has_pickled_work():
    with temporary_cluster("zk") as cluster:
        cluster.up(nodes=1)
        code = unpack(LATEST, cluster.place / "code")
        variables = cluster.environment | {"PYTHONPATH": str(code)}
        data = subprocess.check_output([sys.executable, "-c", PICKLES], cwd=cluster.place, env=variables)
        file, client, plain, cached, entry = pickle.loads(data)
        assert Path(file).is_relative_to(code)
        with client:
            assert client.kv.get("plain/a") == entry
            for each in (plain, cached):
                each["b"] = each["a"] + [2]
                assert each.copy() == {"a": [1], "b": [1, 2]}
            with client.lock("door") as lock:
                assert lock.token
