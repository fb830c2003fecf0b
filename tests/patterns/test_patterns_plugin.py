"""The plugin of pytest in a user's project, and ``zraft machine``."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from zraft import Client, InvalidRequest
from zraft.machines import reset
from zraft.testing.node import running_node

pytestmark = pytest.mark.processes
TESTS = """
import os, pytest, zraft
from shop import Item, Shop
revisions, jobs = [0], []

@pytest.mark.parametrize("number", range(6))
def test_fresh(zraft_client, zraft_config, number):
    assert not zraft_client.kv.list() and not zraft_client.leases.numbers() and os.environ["ZRAFT_CONFIG"] == str(zraft_config)
    assert [zraft_client.machine(Shop, name).add(Item(1)) for name in ("shop", "other")] == [1, 1]
    assert zraft_client.catalog.topic.register("only one")
    assert not zraft.client.patterns.singleton.running
    jobs.append(zraft.Client().singleton("left open"))
    with zraft.Client() as own:
        own.leases.create(600)
        revisions.append(own.kv.put(b"\\0", b"", ttl_s=600))
    assert revisions[-1] > revisions[-2] and not any(each.warnings for each in zraft_client.status().values())
"""


def run(*words, code=0, **options):
    done = subprocess.run(
        [sys.executable, "-m", *words], capture_output=True, text=True, timeout=120, check=False, **options
    )
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


@pytest.mark.parametrize("more", [(), ("-n", "2")])
def test_each_test_finds_a_fresh_node_whatever_the_environment_names(tmp_path, monkeypatch, more):
    shutil.copy(Path(__file__).with_name("shop.py"), tmp_path)
    (tmp_path / "pytest.ini").write_text("[pytest]\nzraft_machines =\n  shop:Shop\n  other=shop:Shop\n")
    (tmp_path / "test_it.py").write_text(TESTS)
    monkeypatch.setenv("ZRAFT_CONFIG", str(tmp_path / "production.yaml"))
    monkeypatch.setenv("ZRAFT_SECURITY_SECRET_FILE", str(tmp_path / "secret"))
    assert "6 passed" in run("pytest", *more, cwd=tmp_path)


def test_project_without_the_fixtures_imports_no_client(tmp_path):
    loaded = "sorted(each for each in sys.modules if each.startswith('zraft'))"
    (tmp_path / "test_it.py").write_text(
        f"import sys\ndef test(): assert {loaded} == ['zraft', 'zraft.pytest_plugin', 'zraft.releases']"
    )
    run("pytest", cwd=tmp_path)


def test_no_other_node_accepts_a_reset(three):
    with Client(three.file) as client, pytest.raises(InvalidRequest, match="is mounted"):
        client.command(reset.MACHINE, b"")


def test_shell_lists_a_class_and_calls_it_with_json():
    with running_node(["tests.patterns.shop:Shop"], 45) as node:

        def machine(*words, code=0):
            return run("zraft", "machine", *words, "--config", str(node.path), code=code)

        assert "raised SoldOut: nothing left" in machine("call", "shop", "take", code=1)
        item = {"price": "1.10", "due": "2030-01-01T09:00:00+02:00"}
        assert machine("call", "shop", "add", f"item={json.dumps(item)}", "times=2") == "2\n"
        assert json.loads(machine("call", "shop", "take")) == item
        machine("call", "shop", "add", 'item={"price": 12.3456789012345678910}')
        assert "12.3456789012345678910" in machine("call", "shop", "all")
        for words, said in {
            ("add", 'item={"price": 1, "dew": null}'): "has no field 'dew'",
            ("add", "item=apple"): "got `str`",
            ("add", 'item={"price": 1'): "not JSON",
            ("add",): "missing required argument `item`",
            ("ad",): "the class has add, take, all; after an edit of the class, run zraft cluster restart",
        }.items():
            assert said in machine("call", "shop", *words, code=2)
        assert json.loads(machine("call", "shop", "all"))[:-1] == [item]
        (shop,) = json.loads(machine("list", "--json"))
        assert [each["kind"] for each in shop["methods"]] == ["command", "command", "query"]
        assert "times: int = 1) -> int" in machine("list")
