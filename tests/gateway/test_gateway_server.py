"""The process of the gateway: how it starts and ends."""

import errno
import os
import signal
import socket
from pathlib import Path

import pytest

from tests.gateway.access_rig import basic
from tests.gateway.gateway_rig import Gateway
from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster


def test_schema_names_program_and_version(gateway: Gateway) -> None:
    answer = gateway.get("/openapi.json")
    assert (answer.code, answer.json["info"]["title"]) == (200, "zraft")


def test_unknown_path_is_not_found(gateway: Gateway) -> None:
    assert gateway.get("/nowhere").code == 404


@pytest.mark.medium
@pytest.mark.parametrize(
    ("words", "why"),
    [
        (("--listen", "here"), "--listen: must be HOST:PORT"),
        (("--listen", "127.0.0.1:99999"), "--listen: must be HOST:PORT"),
        (("--listen", "0.0.0.0:0", "--users", "users"), "passwords of --users in plain text"),
        (("--http-account", "no-such"), "this host has no account 'no-such'"),
        (("--listen", "[::1"), "--listen: must be HOST:PORT"),
        (("--node", "n9"), "there is no node 'n9' in it; its nodes are n1, n2, n3"),
    ],
)
def test_wrong_option_is_refused(cluster: Cluster, words: tuple[str, ...], why: str) -> None:
    assert why in cluster.run("gateway", *words, code=2).stderr


@pytest.mark.medium
def test_port_in_use_is_named(cluster: Cluster, gateway: Gateway) -> None:
    place = f"127.0.0.1:{gateway.port}"
    assert (
        f"--listen {place}: {os.strerror(errno.EADDRINUSE)}" in cluster.run("gateway", "--listen", place, code=2).stderr
    )


@pytest.mark.processes
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_signal_ends_it_with_open_connections(cluster: Cluster, number: int) -> None:
    own = Gateway(cluster)
    with socket.create_connection((own.host, own.port)) as idle:
        idle.sendall(b"GET / HT")
        assert own.end(number) == 0
    assert own.lines == [f"gateway: {own.url}"]


FAULT = """
from zraft.gateway.access import AccessControl

async def fail(self, headers, certificate):
    given = headers["authorization"]
    raise RuntimeError("planted" if given else "")

AccessControl._user = fail
"""


@pytest.mark.processes
def test_traceback_shows_no_values(cluster: Cluster, tmp_path: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text(FAULT)
    own, header = Gateway(cluster, PYTHONPATH=str(tmp_path)), basic("rita", "secret")
    try:
        assert own.get("/nodes", **header).code == 500
        eventually("the error is logged", lambda: "RuntimeError: planted" in own.lines)
    finally:
        own.end()
    assert header["Authorization"].split()[1] not in "".join(own.lines)
