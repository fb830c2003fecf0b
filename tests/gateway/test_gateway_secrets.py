"""The variables in a job's command stay out of a gateway's answers, and with ``--hide-output`` what hooks print."""

import http.client
import json
import threading
from contextlib import closing

import msgspec
import pytest

from tests.gateway.gateway_rig import Gateway
from tests.support.awaiting import PATIENCE_S, SOON_S, eventually
from tests.support.cluster_rig import temporary_cluster
from tests.support.executables import write_script
from tests.support.sandbox import sandbox
from zraft import config
from zraft.config import Config, Node
from zraft.gateway.ui.live import Watcher
from zraft.gateway.ui.scene import Picture
from zraft.monitor.feed import Arrival
from zraft.wire.event_reading import body_of
from zraft.wire.events import Event
from zraft.wire.hook_output import event_without_output, status_without_output
from zraft.wire.requests import Status
from zraft.wire.script_lease import ScriptRun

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


def event_of(kind: str, data: dict) -> Event:
    return Event(1, "zraft", "n1", "b", 1, 0, 1, "leader", kind, data)


HOOK = {"event": "leader", "hook": "/bin/sh", "seq": 1, "term": 1}
FAILED = Status(
    *("n1", "", "leader", 1, "n1", None, 1, 1, 1, 0, 9, True, 1.0, 1),
    script=ScriptRun("failed", 1, 9_000, "exit code 1", SECRET),
    has_job=True,
    follower_output=SECRET,
    warnings=[f"its health check has printed: {SECRET}", "its disk is slow"],
)


@pytest.mark.parametrize(
    "event",
    [
        event_of("hook", HOOK | {"state": "output", "line": SECRET}),
        event_of("hook", HOOK | {"state": "ended", "exit_code": 1, "output": SECRET, "check_output": SECRET}),
        event_of("transfer", {"done": True, "check_output": SECRET}),
        event_of("log", {"level": "INFO", "message": f"hook leader #1 | {SECRET}"}),
        event_of("status", msgspec.to_builtins(FAILED)),
    ],
)
def test_event_without_output_keeps_its_type(event):
    hidden = event_without_output(event)
    assert SECRET not in repr(hidden) and type(body_of(hidden)) is type(body_of(event)) is not type(None)


def test_status_without_output_keeps_other_warnings():
    assert status_without_output(FAILED).warnings == ["its disk is slow"]


@pytest.mark.parametrize("hides_output", [False, True])
def test_page_quotes_a_failed_job_unless_output_is_hidden(hides_output):
    picture = Picture(Config((Node("n1", "", "", ""),)), hides_output=hides_output)
    picture.add(Arrival(0.0, 0, event_of("status", msgspec.to_builtins(FAILED))))
    parts = picture.parts(0.0, 0)
    assert (SECRET in repr(parts)) != hides_output
    assert (b"hides the job's output" in parts["script"]) == hides_output


@pytest.mark.processes
def test_gateway_that_hides_output_quotes_no_hook() -> None:
    with temporary_cluster("zg") as cluster:
        job = write_script(cluster.place / "job", f"echo {SECRET}; exit 1")
        cluster.up("--leader-script", job, nodes=1)
        shows, hides = Gateway(cluster), Gateway(cluster, "--hide-output", "--node", "n1")
        eventually("the job has failed", lambda: SECRET in shows.get("/nodes/full").text)
        live_until(shows, SECRET)
        assert SECRET not in live_until(hides, "exit code 1")
        for route in (*ROUTES, "/nodes/position", "/api/v1/raft/", "/readyz", "/health"):
            answer = hides.get(route)
            assert answer.code == 200 and SECRET not in answer.text, route
        assert shows.end() == hides.end() == 0
