"""The parts of a node that can be tested without a node."""

import math
import socket
from typing import Any

import pytest

from zraft.config import Config, Node
from zraft.config.schema import Election
from zraft.errors import ConfigError, Unavailable
from zraft.node import bootstrap
from zraft.node.assembly import NodeClock
from zraft.node.bootstrap import check_reachable, every_second
from zraft.wire import names
from zraft.wire.sockets import own_address


def test_progress_is_logged_once_a_second() -> None:
    now, said = [100.0], []
    tell = every_second(said.append, lambda: now[0])
    for tenth in range(35):
        now[0] = 100 + tenth / 10
        tell(f"after {tenth / 10} s")
    assert said == ["after 1.0 s", "after 2.0 s", "after 3.0 s"]


@pytest.mark.parametrize(("configured", "for_core"), [(None, math.inf), ("auto", None), (5_000, 5_000)])
def test_failback_setting_is_translated_for_the_core(configured: Any, for_core: float | None) -> None:
    node = Node("n1", "ipc://peer", "ipc://client", "ipc://events")
    config = Config(nodes=(node,), election=Election(failback_after_ms=configured))
    assert bootstrap.core_settings(config, "n1", "disk", NodeClock()).failback_after_ms == for_core


class TestReachable:
    """Debian gives the name of the machine a loopback address, in /etc/hosts."""

    @pytest.fixture(autouse=True)
    def _hosts(self, monkeypatch: pytest.MonkeyPatch) -> None:
        known = {"box": ("127.0.1.1",), "fine": ("127.0.1.1", "10.0.0.1"), "twin": ("127.0.0.1",)}

        def look_up(name: str) -> tuple[str, ...]:
            if name not in known:
                raise OSError("no such host")
            return known[name]

        monkeypatch.setattr(names, "look_up", look_up)

    def check(self, *hosts: str) -> None:
        nodes = tuple(Node(f"n{n}", *[f"tcp://{host}:{n}{k}" for k in range(3)]) for n, host in enumerate(hosts, 1))
        check_reachable(Config(nodes=nodes), nodes[0])

    def test_names_of_one_machine_are_fine(self) -> None:
        """As with ``127.0.0.1 n1 n2 n3`` in /etc/hosts, and a port for each node."""
        self.check("box", "twin", "127.0.0.1")

    def test_loopback_address_of_own_name_is_refused(self) -> None:
        with pytest.raises(
            ConfigError, match=r"box is the address 127.0.1.1, at which n2 cannot reach n1; .*/etc/hosts"
        ):
            self.check("box", "other")

    def test_nodes_on_one_machine_may_use_it(self) -> None:
        self.check("box", "box")
        self.check("box", "127.0.0.1")

    def test_another_address_is_enough(self) -> None:
        self.check("fine", "other")
        assert own_address("tcp://fine:1", "socket") == "tcp://10.0.0.1:1"


def test_node_waits_for_a_name_server(monkeypatch: pytest.MonkeyPatch) -> None:
    answers: list[Any] = [
        socket.gaierror(socket.EAI_AGAIN, "later"),
        socket.gaierror(socket.EAI_AGAIN, "later"),
        ("10.0.0.1",),
    ]

    def look_up(name: str) -> Any:
        answer = answers.pop(0)
        if isinstance(answer, Exception):
            raise answer
        return answer

    monkeypatch.setattr(names, "look_up", look_up)
    monkeypatch.setattr(bootstrap, "LOOKUP_AGAIN_S", 0.0)
    bootstrap.wait_for_name_server(Node("n1", *[f"tcp://box:{port}" for port in (1, 2, 3)]))
    assert not answers


def test_name_that_cannot_be_looked_up_now_is_no_mistake(monkeypatch: pytest.MonkeyPatch) -> None:
    def look_up(name: str) -> None:
        raise socket.gaierror(code, "why")

    monkeypatch.setattr(names, "look_up", look_up)
    code = socket.EAI_AGAIN
    with pytest.raises(Unavailable, match="box cannot be looked up now"):
        own_address("tcp://box:1", "socket")
    code = socket.EAI_NONAME
    with pytest.raises(ConfigError, match="there is no host box for the socket"):
        own_address("tcp://box:1", "socket")
