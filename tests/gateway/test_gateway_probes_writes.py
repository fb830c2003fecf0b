"""Probes of a leader that confirms reads, and whose followers get no further."""

import asyncio
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from zraft.admin.observe import health
from zraft.config import Config, Node
from zraft.errors import Unavailable
from zraft.gateway import probes
from zraft.wire.requests import Hello, Outcome, Reply, Status

CONFIG = Config(nodes=(Node("n1", "ipc:///none/peer", "ipc:///none/client", "ipc:///none/events"),))
LEADS = Status("n1", "", "leader", 1, "n1", "n1", 9, 9, 10, 0, 0, True, 9.0, 1, voters=["n1", "n2", "n3"])
CASES = [(["n2"], ""), (["n2", "n3"], "nothing can be written: n2 gets no further, n3 gets no further")]


def with_stuck(names: list[str]) -> Status:
    return msgspec.structs.replace(LEADS, hindered=dict.fromkeys(names, "gets no further"))


@pytest.mark.parametrize(("stuck", "why"), CASES)
def test_gateway_is_ready_only_with_a_majority(stuck: list[str], why: str) -> None:
    async def run(function: object, *_: object, **__: object) -> dict[str, Any]:
        return {"n1": Reply(1, Outcome.DONE, [], "n1") if function is probes.ask_nodes else with_stuck(stuck)}

    async def own_status() -> Status:
        return with_stuck(stuck)

    backend: Any = SimpleNamespace(node="n1", config=CONFIG, run=run, own_status=own_status)
    assert asyncio.run(probes.Health(backend, 5).reads()) == why


def test_leader_is_ready_only_with_a_majority(monkeypatch: pytest.MonkeyPatch) -> None:
    stuck = ["n2"]

    def ask(_id: int, _at: object, request: Callable[[int], object], *_: object, **__: object) -> dict[str, Reply]:
        result = {"node": "n1", "cluster_id": 1} if request is Hello else msgspec.to_builtins(with_stuck(stuck))
        return {"n1": Reply(1, Outcome.DONE, result, "n1")}

    monkeypatch.setattr(health, "ask", ask)
    assert health.check(CONFIG, None, ready=True, timeout_s=0) == "n1 is ready"
    stuck.append("n3")
    with pytest.raises(Unavailable, match="n1 is not ready: nothing can be written: n2 gets no further"):
        health.check(CONFIG, None, ready=True, timeout_s=0)
