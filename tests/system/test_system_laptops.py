"""What the file systems and the kernels of laptops answer: WSL, Docker Desktop and macOS, as their sources say."""

import errno
import fcntl
import os
import shutil
import socket
import subprocess
import sys
import time
from contextlib import closing
from functools import partial
from types import SimpleNamespace

import psutil
import pytest

from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.cluster_rig import temporary_cluster
from tests.support.executables import write_script
from tests.support.ports import free_port
from tests.support.sandbox import ROOT, sandbox
from tests.system import laptop_drive as drive
from zraft import Client, config
from zraft.cli import commands
from zraft.cluster import launch
from zraft.cluster.run_directory import RunDirectory, record_control
from zraft.config.job.edit import JobEdit
from zraft.config.socket_place import with_usable_sockets
from zraft.errors import ConfigError, StorageError
from zraft.files import Lock
from zraft.hooks.guard.lock import HookLock
from zraft.job.flags import parse_flags
from zraft.node.bootstrap import open_storage
from zraft.storage.filesystem import OsFileSystem
from zraft.supervisor.control import listens
from zraft.system import file_lock, libc, ports, resources, traffic


@pytest.fixture
def place():
    with sandbox("zl") as made:
        yield made


def prepared(place, variables=(), **options):
    found = launch.prepare(launch.UpOptions(directory=place / "c", **options), dict(variables), lambda _: True)
    record_control(found.lock, found.settings)
    found.lock.release()
    return found


def socket_directories(settings):
    ends = [settings.supervisor.control, *(end for n in settings.nodes for end in (n.peer, n.client, n.events))]
    return {os.path.dirname(end.removeprefix("ipc://")) for end in ends}


def listener_at(endpoint):
    made = socket.socket(socket.AF_UNIX)
    made.bind(endpoint.removeprefix("ipc://"))
    made.listen()
    return made


def test_sockets_stay_where_they_work(place):
    listener_at(prepared(place).settings.supervisor.control).close()
    again = prepared(place)
    assert socket_directories(again.settings) == {f"{place}/c/run"}
    assert "no modes" not in str(again.notes)


@pytest.mark.parametrize(
    "fault",
    [
        pytest.param(drive.refuse_sockets, id="WSL 2"),
        pytest.param(partial(drive.refuse_sockets, number=errno.EPERM), id="a shared folder"),
        pytest.param(drive.make_sockets_regular_files, id="WSL 1"),
        pytest.param(drive.keep_sockets, id="Docker Desktop"),
    ],
)
@pytest.mark.parametrize("has_old_socket", [False, True])
def test_sockets_move_for_all_processes(place, monkeypatch, fault, has_old_socket):
    if has_old_socket:
        listener_at(prepared(place).settings.supervisor.control).close()
    with monkeypatch.context() as faulty:
        fault(faulty)
        started = prepared(place).settings
    (moved,) = socket_directories(started)
    assert moved.startswith("/tmp/zraft-")
    assert socket_directories(config.load(started.path, env={})) == {moved}


def test_monitor_from_before_the_start_finds_the_moved_supervisor(place, monkeypatch):
    early = prepared(place).settings
    with monkeypatch.context() as faulty:
        drive.refuse_sockets(faulty)
        late = with_usable_sockets(early)
    (moved,) = socket_directories(late)
    os.mkdir(moved, 0o700)
    with listener_at(late.supervisor.control):
        is_found = listens(early.supervisor.control)
    shutil.rmtree(moved)
    assert is_found


def test_trial_leaves_a_socket_in_use_and_a_file_of_the_user(place):
    settings = prepared(place).settings
    (place / "c/run/n1.events").write_text("mine")
    lock = Lock(place / "c/run/supervisor.sock.lock")
    with listener_at(settings.supervisor.control):
        assert with_usable_sockets(settings) == with_usable_sockets(settings, "n1") == settings
        lock.release()
        assert listens(settings.supervisor.control)
    assert (place / "c/run/n1.events").read_text() == "mine"


def test_node_tries_only_its_own_directories(place):
    nodes = [{"id": name} | {end: f"ipc://{name}/{end}" for end in ("peer", "client", "events")} for name in "ab"]
    with_usable_sockets(config.load(place / "c.yaml", text=f"nodes: {nodes}", env={}), "a")
    assert os.listdir(place) == ["a"]


def test_open_directory_with_modes_keeps_its_sockets(place):
    prepared(place)
    (place / "c/run").chmod(0o777)
    assert socket_directories(prepared(place).settings) == {f"{place}/c/run"}


def test_drive_without_modes_is_named_once_and_runs_a_job(place, monkeypatch):
    job = write_script(place / "job")
    drive.drop_modes(monkeypatch, place)
    started = prepared(place, edit=parse_flags(None, None, None, None, job=[str(job)]))
    assert str(started.notes).count("modes") == 1 and "chmod" not in str(started.notes)
    assert str(place) not in str(socket_directories(started.settings))


def test_new_secret_on_a_drive_without_modes_is_said_to_be_open(place, monkeypatch, capsys):
    assert commands.run(["secret", "create", str(place / "private")]) == 0
    assert not capsys.readouterr().err
    drive.drop_modes(monkeypatch, place)
    assert commands.run(["secret", "create", str(place / "open")]) == 0
    assert "move it to a file system with modes" in capsys.readouterr().err


def test_refused_script_on_a_drive_without_modes_names_a_cure_that_works(place, monkeypatch):
    scripts = JobEdit(write_script(place / "job"))
    drive.drop_modes(monkeypatch, place)
    with pytest.raises(ConfigError, match="ZRAFT_HOOKS_CHECK_PERMISSIONS=false") as refusal:
        prepared(place, edit=scripts)
    assert "chmod" not in str(refusal.value)
    assert prepared(place, {"ZRAFT_HOOKS_CHECK_PERMISSIONS": "false"}, edit=scripts).settings.hooks.leader


def test_each_kind_of_lock_holds_a_file_that_was_just_created(place, monkeypatch):
    drive.ignore_locks_of_creators(monkeypatch)
    plain, hook = Lock(place / "plain"), HookLock(str(place / "hook"))
    with closing(OsFileSystem(place)) as data:
        assert hook.take() and data.lock("data")
        for name in ("plain", "hook", "data"):
            with open(place / name) as other, pytest.raises(BlockingIOError):
                fcntl.flock(other, fcntl.LOCK_EX | fcntl.LOCK_NB)
    plain.release()
    os.close(hook.fd)


def test_directory_whose_locks_exclude_nobody_is_refused(place, monkeypatch):
    settings = prepared(place).settings
    monkeypatch.setattr(fcntl, "flock", lambda *_: None)
    with pytest.raises(StorageError, match="exclude nobody.*--dir"):
        open_storage(settings, "n1")
    with pytest.raises(ConfigError, match="exclude nobody.*--dir"):
        RunDirectory(place / "c").open()


def test_sockets_leave_a_directory_whose_locks_exclude_nobody(place, monkeypatch):
    settings = prepared(place).settings
    monkeypatch.setattr(fcntl, "flock", lambda *_: None)
    assert str(place) not in str(socket_directories(with_usable_sockets(settings)))


def test_observer_of_a_lock_prevents_no_start(place, monkeypatch):
    with open(place / "lock", "w") as observer:
        fcntl.flock(observer, fcntl.LOCK_SH)
        monkeypatch.setattr(
            file_lock, "time", SimpleNamespace(monotonic=time.monotonic, sleep=lambda _: observer.close())
        )
        Lock(place / "lock").release()
        assert observer.closed


@pytest.mark.parametrize("is_edited", [False, True])
def test_supervisor_that_answers_keeps_its_data_without_its_lock(place, is_edited):
    variables = {"ZRAFT_SUPERVISOR_CONTROL": f"ipc://{place}/other"} if is_edited else {}
    settings = prepared(place, variables).settings
    if not is_edited:
        (place / "c/supervisor.lock").unlink()
    with listener_at(settings.supervisor.control), pytest.raises(ConfigError, match="already running"):
        prepared(place, fresh=True)
    assert config.load(settings.path, env={}).cluster_id == settings.cluster_id


def test_suspended_supervisor_counts_although_its_full_backlog_refuses(place):
    listener_at(f"{place}/s").close()
    lock = Lock(place / "s.lock")
    assert listens(f"ipc://{place}/s")
    lock.release()
    assert not listens(f"ipc://{place}/s")


def test_port_at_which_another_program_answers_is_refused(monkeypatch):
    with socket.create_server(("127.0.0.1", port := free_port())):
        monkeypatch.setattr(socket.socket, "bind", lambda *_: None)  # macOS sees no conflict with a wildcard.
        assert not ports.is_free("0.0.0.0", port)
        with pytest.raises(OSError, match=os.strerror(errno.EADDRINUSE)):
            ports.listen("127.0.0.1", port)
    assert ports.is_free("127.0.0.1", port)


def test_connections_without_inodes_differ(monkeypatch):
    monkeypatch.setattr(traffic, "os", SimpleNamespace(fstat=lambda _: SimpleNamespace(st_ino=0)))
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()),
        socket.create_connection(server.getsockname()),
        server.accept()[0] as first,
        server.accept()[0] as second,
    ):
        known = traffic.identity_of(first.fileno())
        assert known is not None and known == traffic.identity_of(first.fileno())
        os.dup2(second.fileno(), first.fileno())
        assert traffic.identity_of(first.fileno()) != known


def test_limit_of_open_files_is_what_the_kernel_grants(monkeypatch):
    monkeypatch.setattr(libc, "call", {"getdtablesize": 200}.get)
    assert resources.raise_file_limit() == 200


@pytest.mark.processes
@pytest.mark.skipif(
    not (shutil.which("bindfs") and os.geteuid() == 0 and os.path.exists("/dev/fuse")), reason="needs root and bindfs"
)
def test_cluster_and_honcho_work_on_a_mount_without_modes(place):
    with temporary_cluster("zl") as cluster:
        subprocess.run(["bindfs", "--perms=a+rwx", "--chmod-ignore", place, cluster.place], check=True)
        try:
            write_script(cluster.place / "job", "echo $ZRAFT_TERM >> terms; exec sleep 300")
            said = cluster.run("cluster", "up", "--detach", "--wait", "--", "./job")
            assert (said.stdout + said.stderr).count("no modes") == 1
            cluster.run("kv", "put", "a", "1")
            cluster.control("kill", "leader")
            eventually("the job has moved", lambda: (place / "terms").read_text().split()[1:])
            cluster.control("down")
            cluster.up(nodes=3)
            assert cluster.run("kv", "get", "a").stdout.strip() == "1"
            cluster.control("down")
            (cluster.place / "config").mkdir()
            shutil.copy(cluster.file, cluster.place / "config")
            shutil.copy(ROOT / "Procfile", cluster.place)
            path = f"{os.path.dirname(sys.executable)}:{os.environ['PATH']}"
            with cluster.sandbox.running_command(
                ["honcho", "start"], cluster.place, PATH=path, PYTHONUNBUFFERED="1"
            ) as honcho:
                assert any("monitor" in line and "cluster ready" in line for line in honcho.stdout)
                cluster.run("cluster", "down", "--config", "config/cluster.yaml")
            assert not [each for each in place.rglob("*") if each.is_socket()]
            for file in (cluster.file, cluster.place / "config/cluster.yaml"):
                (moved,) = socket_directories(config.load(file, env={}))
                assert os.stat(moved).st_mode & 0o777 == 0o700
                shutil.rmtree(moved)
        finally:
            cluster.destroy()
            subprocess.run(["umount", "--lazy", cluster.place], check=True)


@pytest.mark.processes
def test_client_and_monitor_from_before_the_first_start_follow_the_sockets(monkeypatch):
    with temporary_cluster("zl") as cluster:
        cluster.directory.mkdir()
        RunDirectory(cluster.directory).create(1, JobEdit())
        with (
            Client(cluster.file, timeout_s=PATIENCE_S) as client,
            cluster.sandbox.running("monitor", "--brief") as monitor,
        ):
            put = client.kv.submit_put("a", b"1")
            eventually("the monitor has opened its sockets", lambda: psutil.Process(monitor.pid).num_threads() > 2)
            with monkeypatch.context() as faulty:
                drive.refuse_sockets(faulty)
                (moved,) = socket_directories(with_usable_sockets(cluster.config))
            cluster.up(nodes=1)
            assert put.result() and any("cluster ready" in line for line in monitor.stdout)
        cluster.control("down")
        shutil.rmtree(moved)
