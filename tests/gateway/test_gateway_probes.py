"""Probes: who is asked, and what they answer without a quorum."""

import asyncio
import time
from collections.abc import Iterator

import pytest

from tests.gateway.gateway_rig import Gateway
from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster, temporary_cluster
from zraft.gateway.shared import Shared

pytestmark = pytest.mark.processes
TIMEOUT_S = 5.0
"""How long the gateway may take for each answer, by default."""


def test_probes_of_a_healthy_cluster(gateway: Gateway) -> None:
    for path in ("/livez", "/readyz"):
        answer = gateway.get(path)
        assert (answer.code, answer.text) == (200, "ok")
        assert answer.headers["content-type"].startswith("text/plain")
    for path in ("/health", "/health?serializable=true", "/health?serializable=false"):
        answer = gateway.get(path)
        assert (answer.code, answer.json) == (200, {"health": "true", "reason": ""})


def test_probes_by_head(gateway: Gateway) -> None:
    """As ``wget --spider`` asks."""
    for path in ("/livez", "/readyz", "/health", "/version"):
        answer = gateway.ask("HEAD", path)
        assert (answer.code, answer.text) == (200, "")


def test_version_names_zraft_and_the_api_of_etcd(gateway: Gateway) -> None:
    versions = gateway.get("/version").json
    assert versions.keys() == {"etcdserver", "etcdcluster", "zraft"}
    assert [int(part) for part in versions["etcdserver"].split(".")][:2] == [3, 5]
    assert versions["etcdcluster"] == "3.5.0"


@pytest.fixture(scope="module")
def minority() -> Iterator[Cluster]:
    """Yield a cluster of three nodes of which only n1 runs."""
    with temporary_cluster("zp") as made:
        made.control_line("up", "--nodes", "3", "--detach")
        made.remember()
        made.leader()
        for node in ("n2", "n3"):
            made.run("cluster", "stop", node)
        yield made
        made.run("cluster", "down")


def ask(gateway: Gateway, path: str) -> tuple[int, str]:
    """Return code and text of an answer, which must come in time."""
    began = time.monotonic()
    answer = gateway.get(path)
    assert time.monotonic() - began < TIMEOUT_S + 1
    return answer.code, answer.text


@pytest.mark.parametrize("words", [("--node", "n1"), ()], ids=["node", "leader"])
def test_probes_without_a_quorum(minority: Cluster, words: tuple[str, ...]) -> None:
    gateway = Gateway(minority, *words)
    code, reason = eventually("not ready", lambda: (found := ask(gateway, "/readyz"))[0] == 503 and found)
    assert code == 503 and len(reason) > len("ok")
    code, text = ask(gateway, "/health")
    assert code == 503 and '"health":"false"' in text and '"reason":""' not in text
    assert ask(gateway, "/livez") == (200, "ok")
    assert ask(gateway, "/health?serializable=true")[0] == 200
    assert ask(gateway, "/metrics")[0] == 200
    assert gateway.end() == 0


def test_livez_of_a_stopped_node(minority: Cluster) -> None:
    gateway = Gateway(minority, "--node", "n2")
    for path in ("/livez", "/readyz", "/health?serializable=true"):
        code, reason = ask(gateway, path)
        assert code == 503 and "n2 does not answer" in reason
    code, text = ask(gateway, "/metrics")
    assert code == 200 and "zraft_up 0.0" in text and "etcd_server_has_leader 0.0" in text
    assert gateway.end() == 0


def test_callers_at_the_same_time_share_a_question() -> None:
    asked = 0

    async def run() -> None:
        gate = asyncio.Event()

        async def ask_once() -> int:
            nonlocal asked
            asked += 1
            await gate.wait()
            return asked

        shared = Shared(ask_once)
        callers = [asyncio.create_task(shared.answer()) for _ in range(100)]
        await asyncio.sleep(0)
        callers[0].cancel()
        gate.set()
        assert await asyncio.gather(*callers[1:]) == [1] * 99
        assert await shared.answer() == 2

    asyncio.run(run())
