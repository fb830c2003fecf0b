"""When the supervisor starts a gateway, at first and again, and what it says of it.

Some cases follow reports on programs that are started at their first connection: systemd/systemd#2105,
mnot/redbot#421 and supabase/cli#6043.
"""

import os
import socket
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from math import inf
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest

from tests.support.ports import free_port
from zraft.config import Node
from zraft.supervisor.gateways import OPEN_MS, REFUSED_MS, Announcement, Gateways, how_to_install
from zraft.system.descriptors import is_readable
from zraft.system.ports import is_free


class Rig:
    """Three gateways whose processes are only records, each with the socket that it has inherited."""

    def __init__(self) -> None:
        self.ports = {name: free_port() for name in ("n1", "n2", "n3")}
        self.urls = {name: f"http://127.0.0.1:{port}" for name, port in self.ports.items()}
        self.log: list[str] = []
        self.started: list[Any] = []
        self.gateways = Gateways(self._spawn, self.log.append, Random(1))
        self.set_nodes(*self.ports)

    def set_nodes(self, *names: str) -> None:
        self.gateways.set_nodes([Node(name, "", "", "", http=self.urls[name]) for name in names])

    def _spawn(self, node: str, listener: int | None) -> Any:
        inherited = None if listener is None else socket.socket(fileno=os.dup(listener))
        self.started.append(SimpleNamespace(node=node, listener=inherited, signal=lambda number: None))
        return self.started[-1]

    def tick(self, now_ms: float) -> list[str]:
        """Return the nodes whose gateways are started."""
        count = len(self.started)
        self.gateways.tick(now_ms)
        return [each.node for each in self.started[count:]]

    def states(self) -> list[str]:
        return [self.gateways.describe(node)["gateway"] for node in self.ports]

    def serve(self, node: str) -> None:
        self.gateways.handle_output(node, f"gateway: {self.urls[node]}")

    def exit(self, process: Any, code: int, now_ms: float) -> None:
        process.listener.close()
        process.returncode, process.last_error = code, "no memory"
        self.gateways.handle_exit(process, now_ms)

    def connect(self, node: str) -> socket.socket:
        return socket.create_connection(("127.0.0.1", self.ports[node]), timeout=5)


@pytest.fixture
def rig() -> Iterator[Rig]:
    yield (made := Rig())
    made.gateways.stop()
    for each in filter(None, (process.listener for process in made.started)):
        each.close()


def test_only_the_first_gateway_loads_without_a_client(rig: Rig) -> None:
    assert (rig.tick(1), rig.gateways.is_settled) == (["n1"], False)
    assert rig.states() == ["starting", "waiting", "waiting"]
    rig.serve("n1")
    assert (rig.gateways.is_settled, rig.gateways.deadline_ms) == (True, inf)
    assert rig.tick(86_400_000) == []
    assert rig.states() == ["running", "waiting", "waiting"]


def test_start_does_not_wait_for_idle_gateways_when_the_first_has_failed(rig: Rig) -> None:
    rig.tick(1)
    rig.exit(rig.started[0], 1, 2)
    assert rig.gateways.is_settled
    assert rig.gateways.lines() == [
        "http: {n2} (n2)  {n3} (n3)".format(**rig.urls),
        "the gateway of n1 is down (exit code 1: no memory)",
    ]
    assert rig.gateways.describe("n1") == {"gateway": "down", "gateway_reason": "exit code 1: no memory"}


def test_many_first_clients_start_one_gateway_and_none_is_refused(rig: Rig) -> None:
    rig.tick(1)
    with ExitStack() as clients:
        for _ in range(50):
            clients.enter_context(rig.connect("n2"))
        assert (rig.tick(2), rig.tick(3)) == (["n2"], [])
        clients.enter_context(rig.connect("n2"))
        for _ in range(51):
            rig.started[-1].listener.accept()[0].close()


def test_client_that_leaves_at_once_does_not_keep_the_supervisor_busy(rig: Rig) -> None:
    rig.tick(1)
    rig.connect("n2").close()
    assert rig.tick(2) == ["n2"]
    assert not any(is_readable(each, 0) for each in rig.gateways.listeners)


def test_new_settings_and_new_nodes_start_no_gateway(rig: Rig) -> None:
    rig.set_nodes("n1", "n2")
    rig.tick(1)
    rig.gateways.note_changes(["raft.heartbeat_ms"])
    rig.gateways.renew("n2")
    rig.set_nodes("n1", "n2", "n3")
    assert rig.tick(2) == []
    assert rig.states()[1:] == ["waiting", "waiting"]


def test_looking_for_a_free_port_starts_no_gateway(rig: Rig) -> None:
    rig.tick(1)
    assert not is_free("127.0.0.1", rig.ports["n2"])
    assert rig.tick(2) == []


def test_gateway_whose_port_was_taken_is_started_so_that_it_says_why(rig: Rig) -> None:
    with socket.create_server(("127.0.0.1", rig.ports["n3"])):
        assert rig.tick(1) == ["n1", "n3"]


def test_client_of_a_later_gateway_starts_it_and_is_handed_over(rig: Rig) -> None:
    rig.tick(1)
    with rig.connect("n3") as client:
        client.sendall(b"hello")
        assert rig.tick(2) == ["n3"]
        with rig.started[-1].listener.accept()[0] as accepted:
            assert accepted.recv(5) == b"hello"


def test_port_of_a_gateway_that_is_down_or_removed_refuses_clients(rig: Rig) -> None:
    rig.tick(1)
    rig.exit(rig.started[0], 1, 2)
    rig.set_nodes("n1", "n2")
    for node in ("n1", "n3"):
        with pytest.raises(ConnectionRefusedError):
            rig.connect(node)


def test_waiting_gateway_follows_a_new_port(rig: Rig) -> None:
    rig.tick(1)
    port = free_port()
    rig.urls["n3"] = f"http://127.0.0.1:{port}"
    rig.set_nodes("n1", "n2", "n3")
    assert rig.tick(2) == []
    with pytest.raises(ConnectionRefusedError):
        rig.connect("n3")
    rig.ports["n3"] = port
    with rig.connect("n3"):
        assert rig.tick(3) == ["n3"]


@pytest.mark.parametrize(
    ("code", "reason", "delay_ms"),
    [
        (-9, "killed by SIGKILL", 1_000),
        (1, "exit code 1: no memory", 1_000),
        (2, "exit code 2: no memory", REFUSED_MS),
    ],
)
def test_gateway_is_always_started_again(rig: Rig, code: int, reason: str, delay_ms: float) -> None:
    rig.set_nodes("n1")
    rig.tick(0)
    rig.exit(rig.started[0], code, 100)
    assert rig.log[0].startswith(f"the gateway of n1 is down ({reason}); starting it again in ")
    assert (rig.gateways.is_settled, rig.gateways.lines()) == (True, [f"the gateway of n1 is down ({reason})"])
    assert 100 < rig.gateways.deadline_ms <= 100 + delay_ms
    assert rig.tick(rig.gateways.deadline_ms) == ["n1"]


def test_all_ports_are_announced_once_when_the_first_gateway_serves(rig: Rig) -> None:
    told = Announcement(0)
    rig.tick(0)
    assert told.lines(rig.gateways, 1) == []
    rig.serve("n1")
    assert told.lines(rig.gateways, 2) == ["http: {n1} (n1)  {n2} (n2)  {n3} (n3)".format(**rig.urls)]
    rig.exit(rig.started[0], -9, 3)
    assert (told.lines(rig.gateways, 3), told.deadline_ms) == ([], inf)


def test_late_gateway_is_announced_as_starting_and_again_when_it_serves(rig: Rig) -> None:
    told, url = Announcement(0), rig.urls["n1"]
    rig.set_nodes("n1")
    rig.tick(0)
    assert told.lines(rig.gateways, OPEN_MS) == [f"gateways are still starting, and will listen at {url} (n1)"]
    assert told.lines(rig.gateways, OPEN_MS + 1) == []
    rig.exit(rig.started[0], -9, OPEN_MS + 2)
    assert told.lines(rig.gateways, OPEN_MS + 2) == ["the gateway of n1 is down (killed by SIGKILL)"]
    rig.tick(rig.gateways.deadline_ms)
    rig.serve("n1")
    assert told.lines(rig.gateways, 2 * OPEN_MS) == [f"http: {url} (n1)"]


@pytest.mark.parametrize(
    ("mark", "command"),
    [("pipx_metadata.json", "pipx install"), ("uv-receipt.toml", "uv tool install"), ("other", sys.executable)],
)
def test_advice_installs_the_extra_where_this_zraft_is(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, mark: str, command: str
) -> None:
    (tmp_path / mark).touch()
    monkeypatch.setattr(sys, "prefix", str(tmp_path))
    assert command in how_to_install()
