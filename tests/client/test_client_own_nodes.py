"""Behind NAT, a node is reached where it listens. Its endpoints here have a loopback address at which no process listens."""

import pickle
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest
import zmq

from tests.cli.whole_command import run
from tests.support.ports import free_port, free_ports_in_a_row
from zraft import Client, config
from zraft.client.transport.own_nodes import use_own_nodes
from zraft.wire import names


@pytest.fixture(autouse=True)
def _no_shortcuts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(names, "shortcuts", {})


def test_only_a_node_with_data_and_a_place_of_its_own_counts(tmp_path: Path) -> None:
    entry = "- {id: nN, peer: 'tcp://hN:1', client: 'tcp://hN:2', events: 'tcp://hN:3', listen: '0.0.0.0:9000'}\n"
    text = "nodes:\n" + entry.replace("N", "1") + entry.replace("N", "2")
    settings = config.load(tmp_path / "c.yaml", text=text, env={})
    assert use_own_nodes(settings) == {}
    settings.data_directory("n2").mkdir(parents=True)
    assert use_own_nodes(settings) == {"tcp://h2:2": "tcp://127.0.0.1:9001", "tcp://h2:3": "tcp://127.0.0.1:9002"}
    settings.data_directory("n1").mkdir()
    assert use_own_nodes(settings) == {}


def test_endpoint_is_used_while_no_process_listens_at_its_shortcut() -> None:
    """The host of a container may see the data of its node, and reach it only at the published port."""
    with socket.socket() as closed, zmq.Context() as context, context.socket(zmq.DEALER) as dealer:
        closed.bind(("127.0.0.1", 0))
        endpoint = f"tcp://127.0.0.1:{free_port()}"
        names.shortcuts[endpoint] = f"tcp://127.0.0.1:{closed.getsockname()[1]}"
        names.connect(dealer, endpoint)
        assert dealer.get_string(zmq.LAST_ENDPOINT) == endpoint


def zraft(place: Path, *words: str) -> str:
    done = run(*words, cwd=place)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.fixture
def advertised(tmp_path: Path) -> Iterator[str]:
    """Run a node in `tmp_path`; yield its client endpoint."""
    port = free_ports_in_a_row(6)
    try:
        zraft(
            tmp_path, "init", "--name=a", "--id=n1", f"--listen=tcp://127.0.33.9:{port}", f"--bind=127.0.0.1:{port + 3}"
        )
        yield f"tcp://127.0.33.9:{port + 1}"
    finally:
        run("cluster", "down", cwd=tmp_path)


@pytest.mark.processes
def test_commands_reach_the_node_and_show_its_endpoints(tmp_path: Path, advertised: str) -> None:
    zraft(tmp_path, "kv", "put", "a", "b")
    assert "started" in zraft(tmp_path, "events")
    for words in ("status --json", "leader", "member list --json", "key create k --role read --output -"):
        said = zraft(tmp_path, *words.split())
        assert advertised in said and "127.0.0.1" not in said, words


@pytest.mark.processes
def test_copy_of_a_client_finds_a_node_that_starts_later(tmp_path: Path, advertised: str) -> None:
    zraft(tmp_path, "cluster", "stop", "n1")
    with Client(tmp_path / ".zraft/cluster.yaml", timeout_s=25) as first:
        packed = pickle.dumps(first)
    names.shortcuts.clear()  # As in another process.
    with pickle.loads(packed) as client:
        zraft(tmp_path, "cluster", "start", "n1")
        client.kv.put("a", b"b")
        assert client.topology().endpoints == {"n1": advertised}
