"""Sockets under /tmp, which may belong to another user, be hidden from a client, or be cleaned."""

import os
import shutil
import socket
from pathlib import Path

import pytest
import zmq

from tests.cli.whole_command import run_short
from tests.support.sandbox import sandbox
from zraft import Client, config
from zraft.cluster.run_directory import RunDirectory
from zraft.config.job.edit import JobEdit
from zraft.config.socket_place import with_usable_sockets
from zraft.errors import ConfigError, Unavailable
from zraft.system.socket_paths import MOVED, is_listening
from zraft.wire.sockets import bind

NOBODY = 65_534
as_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")


@pytest.fixture
def moved():
    """Yield a run directory whose sockets have moved, and the place of those."""
    with sandbox("zm") as place:
        directory = RunDirectory(place / ".zraft")
        directory.open().release()
        directory.create(1, JobEdit())
        (directory.path / "run" / MOVED).touch()
        sockets = Path(config.load(directory.file, env={}).nodes[0].events.removeprefix("ipc://")).parent
        sockets.mkdir(0o700)
        yield directory, sockets
        shutil.rmtree(sockets, ignore_errors=True)


def listener_at(path):
    made = socket.socket(socket.AF_UNIX)
    made.bind(str(path))
    made.listen()
    return made


@as_root
def test_root_reaches_the_sockets_of_the_owner(moved):
    directory, sockets = moved
    for path in (directory.path / "run", sockets):
        os.chown(path, NOBODY, NOBODY)
    assert config.load(directory.file, env={}).nodes[0].events == f"ipc://{sockets}/n1.events"


@as_root
def test_root_trusts_no_third_user_and_is_not_told_to_remove_sockets(moved):
    directory, sockets = moved
    os.chown(sockets, NOBODY, NOBODY)
    with pytest.raises(ConfigError, match="belongs to the user .*; if that user runs this cluster") as refusal:
        config.load(directory.file, env={})
    assert "remove" not in str(refusal.value)


def test_open_directory_is_to_be_closed_and_not_removed(moved):
    directory, sockets = moved
    sockets.chmod(0o755)
    with pytest.raises(ConfigError, match="chmod 700") as refusal:
        config.load(directory.file, env={})
    assert "remove" not in str(refusal.value)


@pytest.mark.medium
@pytest.mark.parametrize("line", ["kv put a 1 --timeout 0.2", "status", "cluster down", "cluster up"])
def test_command_that_sees_no_sockets_is_told_where_they_are(moved, line):
    directory, sockets = moved
    lock = directory.open()  # As the supervisor has it, in another /tmp.
    said = run_short(*line.split(), cwd=directory.path.parent).stderr
    lock.release()
    assert str(sockets) in said and MOVED in said and "/tmp may be private" in said


def test_client_is_told_so_only_if_it_sees_no_sockets(moved):
    directory, sockets = moved
    with Client(directory.file, timeout_s=0.1) as client:
        with pytest.raises(Unavailable, match="/tmp may be private"):
            client.kv.get("a")
        (sockets / "n1.client.lock").touch()
        with pytest.raises(Unavailable, match="is the cluster running"):
            client.kv.get("a")


def test_second_start_leaves_a_live_socket_whose_lock_file_is_gone(moved):
    directory, sockets = moved
    settings = config.load(directory.file, env={})
    with listener_at(sockets / "n1.events"), zmq.Context() as context, context.socket(zmq.XPUB) as second:
        assert with_usable_sockets(settings, "n1") == settings
        with pytest.raises(ConfigError, match="in use by another process"):
            bind(second, settings.nodes[0].events)
        assert os.listdir(sockets) == ["n1.events"] and is_listening(sockets / "n1.events")


def test_dead_socket_without_a_lock_file_is_replaced(moved):
    _, sockets = moved
    listener_at(sockets / "n1.events").close()
    with zmq.Context() as context, context.socket(zmq.XPUB) as second:
        bind(second, f"ipc://{sockets}/n1.events").release()
