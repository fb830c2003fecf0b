"""Binding reports an endpoint that is in use, and never takes it from its owner."""

import os
import re
from pathlib import Path

import pytest
import zmq

from tests.support.ports import free_port
from tests.wire.wires import Ends, address, hello
from zraft.config import Node
from zraft.errors import ConfigError
from zraft.wire.sockets import bind


def refusal(ends: Ends, endpoint: str) -> str:
    """Return the error message of a node that cannot bind this client endpoint."""
    me = Node("n1", f"ipc://{ends.place}/own.peer", endpoint, f"ipc://{ends.place}/own.events")
    with pytest.raises(ConfigError) as caught:
        ends.station(me)
    (line,) = caught.value.mistakes
    assert line.startswith(endpoint) or endpoint in line
    assert "\n" not in line
    return line


def test_bind_reports_port_in_use(ends: Ends) -> None:
    held = ends.one("tcp")
    line = refusal(ends, held.me.client)
    assert "client socket of n1's port is in use by another process" in line
    assert "configure another port" in line


def test_failed_start_releases_bound_sockets(ends: Ends) -> None:
    held = ends.one("tcp")
    for _ in range(2):
        refusal(ends, held.me.client)  # The second time would otherwise fail at the peer socket of the first.


def test_bind_does_not_replace_used_ipc_socket(ends: Ends) -> None:
    held = ends.one("ipc")
    line = refusal(ends, held.me.client)
    assert "in use by another process; stop that one, or give this node another endpoint" in line
    client = ends.as_client(held)
    client.send_multipart(hello(1))
    held.until("the first still serves it", lambda: held.asked)


def test_bind_replaces_ipc_socket_of_killed_process(ends: Ends, place: Path) -> None:
    me = address("n1", "ipc", place)
    for endpoint in (me.peer, me.client, me.events):
        path = Path(endpoint.removeprefix("ipc://"))
        bound = zmq.Context.instance().socket(zmq.PULL)
        bound.bind(f"{endpoint}.other")
        os.rename(f"{path}.other", path)
        bound.close(0)
        assert path.is_socket()
        path.with_name(path.name + ".lock").touch(0o600)
    station = ends.station(me)
    ends.as_client(station).send_multipart(hello(1))
    station.until("it serves", lambda: station.asked)


@pytest.mark.parametrize("what", ["a file", "a directory", "a link", "a link to a socket", "a pipe"])
def test_bind_keeps_other_file_at_ipc_path(ends: Ends, place: Path, what: str) -> None:
    path = place / "precious"
    match what:
        case "a file":
            path.write_text("precious")
        case "a directory":
            path.mkdir()
        case "a link":
            path.symlink_to(place / "elsewhere")
        case "a link to a socket":
            path.symlink_to(ends.one().me.client.removeprefix("ipc://"))
        case _:
            os.mkfifo(path)
    before = path.lstat()
    line = refusal(ends, f"ipc://{path}")
    assert line == (
        f"ipc://{path}: the path of the client socket of n1 exists and is not a socket; remove it, or configure"
        " another path"
    )
    assert path.lstat() == before
    assert not path.with_name("precious.lock").exists()


def test_bind_works_again_after_close(ends: Ends) -> None:
    station = ends.one("ipc")
    ends.close(station)
    ends.station(station.me)


def test_ipc_sockets_are_private(ends: Ends) -> None:
    station = ends.one("ipc")
    for endpoint in (station.me.peer, station.me.client, station.me.events):
        path = Path(endpoint.removeprefix("ipc://"))
        assert path.stat().st_mode & 0o077 == 0
        assert path.with_name(path.name + ".lock").stat().st_mode & 0o077 == 0


def test_bind_creates_private_directory(ends: Ends, place: Path) -> None:
    ends.station(address("n1", "ipc", place / "sockets"))
    assert (place / "sockets").stat().st_mode & 0o777 == 0o700


@pytest.mark.parametrize("mode", [0o755, 0o770, 0o701])
def test_bind_refuses_shared_directory(ends: Ends, place: Path, mode: int) -> None:
    shared = place / "shared"
    shared.mkdir()
    shared.chmod(mode)
    line = refusal(ends, f"ipc://{shared}/s")
    assert f"must belong to you alone: chmod 700 {shared}" in line
    assert list(shared.iterdir()) == []


def test_bind_does_not_follow_link_at_lock_path(ends: Ends, place: Path) -> None:
    victim = place / "victim"
    (place / "s.lock").symlink_to(victim)
    assert "cannot use this client socket" in refusal(ends, f"ipc://{place}/s")
    assert not victim.exists()


def test_bind_reports_directory_that_cannot_be_created(ends: Ends, place: Path) -> None:
    (place / "file").touch()
    line = refusal(ends, f"ipc://{place}/file/s")
    assert re.search(r"cannot use this client socket.*: (Not a directory|File exists): ", line)


def test_bind_reports_address_of_other_machine(ends: Ends) -> None:
    line = refusal(ends, f"tcp://192.0.2.1:{free_port()}")
    assert "this host does not have the address of the client socket" in line


def test_bind_reports_too_long_path(ends: Ends, place: Path) -> None:
    line = refusal(ends, f"ipc://{place}/{'x' * 120}")
    assert "cannot bind the client socket" in line


def test_failed_bind_releases_lock(place: Path) -> None:
    with zmq.Context() as context, context.socket(zmq.PULL) as pull:
        endpoint = f"ipc://{place}/{'x' * 120}"
        for _ in range(2):
            with pytest.raises(ConfigError, match="cannot bind"):
                bind(pull, endpoint)


def test_bind_restores_umask(ends: Ends) -> None:
    before = os.umask(0o022)
    try:
        ends.one("ipc")
        assert os.umask(0o022) == 0o022
    finally:
        os.umask(before)
