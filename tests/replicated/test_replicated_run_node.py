"""`zraft.run_node`: a node as the child of a program."""

import asyncio
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest

import zraft
from tests.support.awaiting import alive, eventually
from tests.support.cluster_rig import Cluster, temporary_cluster
from zraft.client.transport.status import ask_statuses
from zraft.config import Config, Node
from zraft.errors import ConfigError, StorageError, Unavailable, ZraftError

pytestmark = pytest.mark.processes

PROGRAM = """
import os, select, signal, sys
import zraft

class Counter(zraft.Replicated):
    value: int = 0

    @zraft.command
    def add(self) -> int:
        self.value += 1
        return self.value

CONFIG = {"nodes": [{"id": "n1", "peer": "ipc://p", "client": "ipc://c", "events": "ipc://e"}], "machines": {"counter": Counter}}
"""
GUARD = 'if __name__ == "__main__":\n'
STAYS = """
    with zraft.run_node(CONFIG, "n1") as node, zraft.Client(node.config, timeout_s=30) as client:
        try:
            print(node.pid, flush=True)
            while not select.select([sys.stdin], [], [], 0.1)[0]:  # A read would miss a signal that came just before it.
                pass
        except KeyboardInterrupt:
            print(client.kv.put("served", b"after Ctrl-C"), flush=True)
"""


def cluster(*names: str) -> dict:
    return {"nodes": [{"id": n, **{end: f"ipc://{n}.{end}" for end in ("peer", "client", "events")}} for n in names]}


@pytest.fixture
def here(monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    with temporary_cluster("zn-") as made, monkeypatch.context() as patch:
        patch.chdir(made.place)
        yield made


@contextmanager
def program(here: Cluster, text: str, *words: str) -> Iterator[subprocess.Popen[str]]:
    (here.place / "app.py").write_text(PROGRAM + text)
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    command = [sys.executable, *(words or ["app.py"])]
    with subprocess.Popen(command, env=here.environment, text=True, start_new_session=True, **pipes) as process:
        try:
            yield process
        finally:
            process.kill()


def test_a_node_serves_without_a_leader_outlives_its_thread_and_stops_cleanly(here: Cluster, capfd) -> None:
    node = zraft.run_node(cluster("n1", "n2", "n3"), "n1")
    thread = threading.Thread(target=node.start)
    thread.start()
    thread.join()
    try:
        eventually("it logs its start", lambda: "started" in Path("log/n1.log").read_text())
        assert not node.wait(0.3)
        assert eventually("it answers", lambda: ask_statuses(node.config, ["n1"])["n1"]).pid == node.pid
        with pytest.raises(ConfigError, match=r"^n1: .*in use"), zraft.run_node(node.config, "n1"):
            pytest.fail("a second n1 runs")
    finally:
        node.stop()
    assert node.pid is None
    assert "stopping on SIGTERM" in Path("log/n1.log").read_text()
    assert capfd.readouterr() == ("", "")


def test_asyncio_and_a_config_from_memory(here: Cluster) -> None:
    async def main() -> None:
        config = Config((Node("n1", "ipc://p", "ipc://c", "ipc://e"),))
        async with zraft.run_node(config, "n1") as node, zraft.AsyncClient(node.config, timeout_s=30) as client:
            assert await client.kv.put("a", b"1")
        assert node.pid is None
        starting = asyncio.ensure_future(node.__aenter__())
        await asyncio.sleep(0)
        pid = node.pid
        starting.cancel()
        await asyncio.gather(starting, return_exceptions=True)
        assert not alive(pid)

    asyncio.run(main())


def test_a_node_that_dies_is_reported_and_one_that_is_killed_is_not(here: Cluster, caplog) -> None:
    with (
        pytest.raises(ZraftError, match="n1 has ended: killed by SIGKILL"),
        zraft.run_node(cluster("n1"), "n1") as node,
    ):
        node.kill()
        assert node.wait() and not caplog.text
        node.start()
        os.kill(node.pid, signal.SIGKILL)
        eventually("the logger says so at once", lambda: "n1 has ended" in caplog.text)
    with zraft.run_node(cluster("n1"), "n1") as node:
        os.kill(node.pid, signal.SIGTERM)  # As systemd does to all processes of a service.
        assert node.wait(60)
    with pytest.raises(KeyError) as raised, zraft.run_node(cluster("n1"), "n1") as node:
        os.kill(node.pid, signal.SIGKILL)
        eventually("it has ended", lambda: node.pid is None)
        raise KeyError("the program's own error comes first")
    assert "killed by SIGKILL" in raised.value.__notes__[0]
    with pytest.raises(StorageError, match=r"^n1: "), zraft.run_node(cluster("n1") | {"cluster": {"name": "b"}}, "n1"):
        pytest.fail("it runs with the data of another cluster")


def test_a_start_has_a_time_limit(here: Cluster) -> None:
    node = zraft.run_node(cluster("n1"), "n1", timeout_s=0.01)
    with pytest.raises(Unavailable, match="has not started within"):
        node.start()
    assert node.pid is None


@pytest.mark.parametrize(
    ("config", "said"),
    [
        (cluster("a", "b", "c"), "there is no node 'n1' in it; its nodes are a, b, c"),
        (cluster("n1") | {"storage": {"directori": "x"}}, "^the configuration: storage.directori: no such option"),
        (Config((Node("n1", "p", "ipc://c", "ipc://e"),)), "must be tcp://HOST:PORT"),
        ("none.yaml", "does not exist"),
        (7, "must be a path, a Config or a dict"),
    ],
)
def test_a_wrong_configuration_is_refused(here: Cluster, config, said: str) -> None:
    with pytest.raises(ConfigError, match=said):
        zraft.run_node(config, "n1")


def test_the_node_ends_with_a_killed_parent_although_a_fork_lives(here: Cluster) -> None:
    text = """
    with zraft.run_node(CONFIG, "n1") as node:
        if os.fork() == 0:
            signal.alarm(10)
            sys.exit()  # It leaves the block.
        assert os.wait()[1] == 0
        if os.fork():
            print(node.wait(0.3) or node.pid, flush=True)
        sys.stdin.read()
"""
    with program(here, GUARD + text) as process:
        pid = int(process.stdout.readline())
        here.pids.add(pid)
        process.kill()
        eventually("the node has ended", lambda: not alive(pid))


def test_ctrl_c_leaves_the_node_to_the_program(here: Cluster) -> None:
    with program(here, GUARD + STAYS, "-m", "app") as process:
        pid = int(process.stdout.readline())
        here.pids.add(pid)
        os.killpg(process.pid, signal.SIGINT)
        assert int(process.stdout.readline()) > 0
        assert process.wait(60) == 0
        assert not alive(pid)


def test_a_main_file_without_a_guard_is_explained(here: Cluster) -> None:
    with program(here, "if True:" + STAYS) as process:
        said = process.communicate(timeout=60)[1].splitlines()[-1]
    assert said.startswith("zraft.errors.UnfitMachine: n1: the configuration: machines.counter: ")
    assert 'below if __name__ == "__main__":' in said


def test_the_node_finds_modules_as_its_parent_does(here: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    library = here.place / "lib"
    library.mkdir()
    (library / "zr_counter.py").write_text("import zr_helper\n" + PROGRAM)
    (library / "zr_helper.py").touch()
    (library / "queue.py").write_text("raise SystemExit('the user has a queue.py')")
    monkeypatch.setattr(sys, "path", ["lib", *sys.path])
    (here.place / "off-the-path.py").write_text(PROGRAM)  # As pytest loads a test with --import-mode=importlib.
    monkeypatch.setitem(sys.modules, "zr_folder", SimpleNamespace())
    monkeypatch.setitem(sys.modules, "zr_folder.loaded", SimpleNamespace(__file__="off-the-path.py"))
    machines = {"counter": "zr_counter:Counter", "other": "zr_folder.loaded:Counter"}
    with zraft.run_node(cluster("n1") | {"machines": machines}, "n1") as node:
        assert node.pid is not None
