"""The variables in a job's command stay out of the answers of a real gateway."""

import http.client
import json
import threading
from contextlib import closing

import pytest

from tests.gateway.gateway_rig import Gateway
from tests.support.awaiting import PATIENCE_S, SOON_S, eventually
from tests.support.cluster_rig import temporary_cluster
from tests.support.sandbox import sandbox
from zraft import config
from zraft.gateway.ui.live import Watcher

SECRET = "hunter2"
ROUTES = ("/metrics", "/status", "/nodes", "/nodes/full", "/elections", "/leaders", "/logs")


def live_until(gateway: Gateway, text: str) -> str:
    """Return all that a new page gets, until that contains `text`."""
    lines = []
    with closing(http.client.HTTPConnection(gateway.host, gateway.port, timeout=PATIENCE_S)) as connection:
        connection.request("GET", "/live")
        answer = connection.getresponse()

        def read() -> None:
            lines.append(answer.readline().decode())

        eventually(lambda: f"the page gets {text}: {lines}", lambda: text in "".join(lines), step=read)
    return "".join(lines)


@pytest.mark.processes
def test_gateway_without_users_reveals_no_variable() -> None:
    with temporary_cluster("zg") as cluster:
        hooks = ("--follower-script", f"A={SECRET} true", "--check", f"A={SECRET} true")
        cluster.up("--wait", *hooks, "--", f"DB_PASSWORD={SECRET}", "sleep", "600", nodes=1)
        gateway = Gateway(cluster)
        assert SECRET not in live_until(gateway, json.dumps("env DB_PASSWORD=*** sleep 600"))
        for route in ROUTES:
            answer = gateway.get(route)
            assert answer.code == 200, route
            assert SECRET not in answer.text, route
        assert gateway.end() == 0

        gateway = Gateway(cluster, ZRAFT_CLUSTER_FAULTS="disabled")
        assert '"command"' not in live_until(gateway, '"program":"sleep"')
        assert gateway.end() == 0


@pytest.mark.medium
def test_pages_are_judged_again_for_a_cluster_without_fault_injection() -> None:
    nodes = "nodes: [{id: n1, peer: 'ipc://p', client: 'ipc://c', events: 'ipc://e'}]"
    with sandbox("zg") as place:
        file = place / "cluster.yaml"
        file.write_text(f"cluster: {{id: aaaaaaaaaaaaaaaa, faults: enabled}}\n{nodes}\n")
        has_sent = threading.Event()
        has_ended_pages = threading.Event()
        watcher = Watcher(config.load(file), lambda: True, lambda parts, moves: has_sent.set(), has_ended_pages.set)
        watcher.start()
        try:
            assert has_sent.wait(PATIENCE_S)
            file.write_text(f"cluster: {{id: bbbbbbbbbbbbbbbb}}\n{nodes}\n")
            assert has_ended_pages.wait(SOON_S)
            assert watcher.config.cluster.faults is None
        finally:
            watcher.end()
