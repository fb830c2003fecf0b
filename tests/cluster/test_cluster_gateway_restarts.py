"""When the supervisor starts a gateway again, and what it says of its end."""

import socket
from math import inf
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest

from zraft.cluster.gateways import OPEN_MS, REFUSED_MS, Announcement, Gateways
from zraft.config import Node


@pytest.mark.parametrize(
    ("code", "reason", "delay_ms"),
    [
        (-9, "killed by SIGKILL", 1_000),
        (1, "exit code 1: no memory", 1_000),
        (2, "exit code 2: no memory", REFUSED_MS),
    ],
)
def test_gateway_is_always_started_again(code: int, reason: str, delay_ms: float) -> None:
    lines: list[str] = []
    started: list[Any] = []

    def spawn(node: str) -> Any:
        started.append(SimpleNamespace(pid=len(started) + 1, returncode=code, last_error="no memory"))
        return started[-1]

    gateways = Gateways(spawn, lines.append, Random(1))
    gateways.set_nodes([Node("n1", "", "", "", http="http://127.0.0.1:1")])
    gateways.tick(0)
    gateways.handle_exit(started[0], 100)
    assert lines[0].startswith(f"the gateway of n1 is down ({reason}); starting it again in ")
    assert gateways.failures == {"n1": reason}
    assert 100 < gateways.deadline_ms <= 100 + delay_ms
    gateways.tick(gateways.deadline_ms)
    assert len(started) == 2


def test_late_gateway_is_announced_as_starting_and_again_when_it_listens() -> None:
    with socket.socket() as port:
        port.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{port.getsockname()[1]}"
        config: Any = SimpleNamespace(nodes=[Node("n1", "", "", "", http=url)])
        told = Announcement(0)
        assert told.lines(config, {}, 0) == []
        assert told.lines(config, {}, OPEN_MS) == [f"gateways are still starting, and will listen at {url} (n1)"]
        assert told.lines(config, {}, told.deadline_ms) == []
        assert told.lines(config, {"n1": "killed"}, told.deadline_ms) == ["the gateway of n1 is down (killed)"]
        port.listen()
        assert told.lines(config, {"n1": "killed"}, told.deadline_ms) == [f"http: {url} (n1)"]
        assert told.deadline_ms == inf
