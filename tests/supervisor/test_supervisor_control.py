"""The control socket of the supervisor, and the tasks that carry out its requests."""

import json
import socket as sockets
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
import zmq

from tests.support.awaiting import eventually
from zraft import config
from zraft.errors import (
    ConfigError,
    InvalidRequest,
    NotFound,
    OutcomeUnknown,
    ProtocolError,
    StorageError,
    Unavailable,
    ZraftError,
)
from zraft.files import Lock
from zraft.supervisor.commands import COMMANDS, Answer, Steps, Task, Wait
from zraft.supervisor.control import ControlClient, ControlServer, ReceivedRequest, Request, decode_request, listens
from zraft.system.descriptors import Bell
from zraft.wire.sockets import SocketFactory

GARBAGE = [
    [],
    [b""],
    [b"\x00\xff" * 50],
    [b"{}"],
    [b'{"id": 1}'],
    [b'{"id": "1", "verb": "status"}'],
    [b'{"id": 1, "verb": "status", "more": 1}'],
    [b'{"id": 1, "verb": "status"}', b""],
    [b'{"id": 1, "verb": "\xff"}'],
    [b"[" * 60_000],
]


@pytest.fixture
def endpoint(place: Path) -> str:
    return f"ipc://{place}/c.sock"


@pytest.fixture
def control(endpoint: str) -> Iterator[ControlServer]:
    factory = SocketFactory()
    served = ControlServer(factory, endpoint)
    yield served
    served.close()
    factory.close(0)


def answer(control: ControlServer, exit_code: int = 0, message: str = "done") -> None:
    assert control.socket.poll(5_000)
    asked = control.receive()
    assert asked is not None
    if asked.request.verb == "version":
        control.reply(asked)
        answer(control, exit_code, message)
    else:
        control.reply(asked, exit_code=exit_code, message=message, result={"verb": asked.request.verb})


def answer_as(control: ControlServer, version: dict[str, str]) -> str:
    """Answer one request as another version does; return its verb."""
    assert control.socket.poll(5_000)
    asked = control.receive()
    reply = {"id": asked.request.id, "pid": 1, "exit_code": 2 if asked.request.verb == "version" else 0, **version}
    control.socket.send_multipart([asked.identity, json.dumps(reply).encode()])
    return asked.request.verb


@pytest.mark.parametrize(("version", "named"), [({}, "an older zraft"), ({"version": "9.0.0"}, "zraft 9.0.0")])
@pytest.mark.parametrize("verb", sorted(COMMANDS.keys() - {"status", "down"}))
def test_supervisor_of_another_version_gets_no_command(control, endpoint, verb, version, named):
    with ThreadPoolExecutor() as pool, ControlClient(endpoint) as line:
        asked = pool.submit(answer_as, control, version)
        with pytest.raises(InvalidRequest, match=f"runs {named}, .* zraft cluster down, then zraft cluster up"):
            line.ask(verb, "n1", timeout_s=5)
    assert (asked.result(), control.receive()) == ("version", None)


@pytest.mark.parametrize("verb", ["status", "down"])
def test_supervisor_of_another_version_can_be_looked_at_and_stopped(control, endpoint, verb):
    with ThreadPoolExecutor() as pool, ControlClient(endpoint) as line:
        asked = pool.submit(answer_as, control, {})
        assert line.ask(verb, timeout_s=5).pid == 1
    assert asked.result() == verb


def test_request_gets_reply(control: ControlServer, endpoint: str):
    thread = threading.Thread(target=answer, args=(control,))
    thread.start()
    with ControlClient(endpoint) as line:
        reply = line.ask("kill", "n1", timeout_s=5)
    thread.join(5)
    assert (reply.message, reply.result) == ("done", {"verb": "kill"})


@pytest.mark.parametrize(
    ("code", "kind"), [(1, NotFound), (2, InvalidRequest), (3, Unavailable), (4, OutcomeUnknown), (5, StorageError)]
)
def test_exit_code_becomes_error(control: ControlServer, endpoint: str, code: int, kind: type[ZraftError]):
    thread = threading.Thread(target=answer, args=(control, code, "not so"))
    thread.start()
    with ControlClient(endpoint) as line, pytest.raises(kind, match="not so") as caught:
        line.ask("kill", "n1", timeout_s=5)
    thread.join(5)
    assert caught.value.exit_code == code


@pytest.mark.parametrize("frames", GARBAGE)
def test_decode_request_rejects_garbage(frames: list[bytes]):
    with pytest.raises(ProtocolError):
        decode_request(frames)


def test_client_reads_reply_of_exited_supervisor(
    control: ControlServer, endpoint: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The supervisor sends its reply to `down` and exits while the client checks whether it is listening."""
    looks: list[bool] = []

    def looked(_: str) -> bool:
        if looks:  # At the first check the supervisor is listening; the request is sent after that.
            answer(control, message="all stopped")
        looks.append(True)
        return len(looks) == 1

    monkeypatch.setattr("zraft.supervisor.control.listens", looked)
    with ControlClient(endpoint) as line:
        assert line.ask("down", timeout_s=5).message == "all stopped"
    assert len(looks) == 2


@pytest.mark.medium
@pytest.mark.parametrize("timeout_s", [60, 0.1], ids=["before the timeout", "after the timeout"])
def test_client_reports_exited_supervisor(
    control: ControlServer, endpoint: str, monkeypatch: pytest.MonkeyPatch, timeout_s: float
) -> None:
    looks = iter([True, False])
    monkeypatch.setattr("zraft.supervisor.control.GRACE_S", 0)
    monkeypatch.setattr("zraft.supervisor.control.listens", lambda _: next(looks))
    with (
        ControlClient(endpoint) as line,
        pytest.raises(Unavailable, match="the cluster was stopped before it answered"),
    ):
        line.ask("down", timeout_s=timeout_s)


def test_server_counts_garbage_and_serves_next_request(control: ControlServer, endpoint: str):
    context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
    socket = context.socket(zmq.DEALER)
    socket.connect(endpoint)
    for frames in GARBAGE[1:]:
        socket.send_multipart(frames)
    socket.send(b'{"id": 7, "verb": "status"}')
    assert control.socket.poll(5_000)
    asked = eventually("a request", control.receive, 5, pause_s=0)
    assert asked.request == Request(7, "status")
    assert control.rejected == len(GARBAGE) - 1
    context.destroy(linger=0)


def test_server_ignores_raw_bytes(control: ControlServer, place: Path, endpoint: str):
    with sockets.socket(sockets.AF_UNIX) as raw:
        raw.connect(str(place / "c.sock"))
        raw.sendall(b"GET / HTTP/1.1\r\n\r\n" * 100)
        thread = threading.Thread(target=answer, args=(control,))
        thread.start()
        with ControlClient(endpoint) as line:
            assert line.ask("status", timeout_s=5).message == "done"
        thread.join(5)


def test_reply_to_disconnected_client_is_no_error(control: ControlServer, endpoint: str):
    context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
    socket = context.socket(zmq.DEALER)
    socket.connect(endpoint)
    socket.send(b'{"id": 1, "verb": "status"}')
    assert control.socket.poll(5_000)
    asked = control.receive()
    assert asked is not None
    context.destroy(linger=0)

    def reply() -> None:
        control.reply(asked, message="to a client that is disconnecting")
        control.socket.poll(10)  # Leaves the processor to the I/O thread, which closes the connection.

    eventually("the connection ends", lambda: not has_way_to(control, asked.identity), 10, step=reply)
    control.reply(asked, message="to no client")


def has_way_to(control: ControlServer, identity: bytes) -> bool:
    try:
        control.socket.send_multipart([identity, b""], zmq.NOBLOCK)
    except zmq.Again:
        return True
    except zmq.ZMQError as error:
        assert error.errno == zmq.EHOSTUNREACH
        return False
    return True


def test_client_fails_at_once_without_supervisor(endpoint: str):
    before = time.monotonic()
    with ControlClient(endpoint) as line, pytest.raises(Unavailable, match="zraft cluster up"):
        line.ask("status", timeout_s=5)
    assert time.monotonic() - before < 1


def test_stale_socket_file_does_not_listen(place: Path, endpoint: str):
    with sockets.socket(sockets.AF_UNIX) as left:
        left.bind(str(place / "c.sock"))
    assert (place / "c.sock").exists()
    assert not listens(endpoint)


def test_supervisor_with_full_backlog_listens(place: Path, endpoint: str):
    """connect(2) then fails at once: with EAGAIN, and on macOS with ECONNREFUSED."""
    lock = Lock(place / "c.sock.lock")
    with sockets.socket(sockets.AF_UNIX) as server:
        server.bind(str(place / "c.sock"))
        server.listen(0)
        waiting = []
        with pytest.raises((BlockingIOError, ConnectionRefusedError)):
            while True:
                waiting.append(sockets.socket(sockets.AF_UNIX))
                waiting[-1].setblocking(False)
                waiting[-1].connect(str(place / "c.sock"))
        assert listens(endpoint)
        lock.release()
        for each in waiting:
            each.close()


def test_silent_supervisor_leaves_outcome_unknown(
    control: ControlServer, endpoint: str, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr("zraft.supervisor.control.GRACE_S", 0.05)
    with ControlClient(endpoint) as line:
        with pytest.raises(OutcomeUnknown, match="down may or may not"):
            line.ask("down", timeout_s=0)
        for verb in ("status", "kill"):  # The second is not sent before the version is known.
            with pytest.raises(Unavailable, match="does not answer"):
                line.ask(verb, timeout_s=0)


def test_client_waits_for_starting_supervisor(control: ControlServer, endpoint: str, monkeypatch: pytest.MonkeyPatch):
    """The time limit of `wait` begins when the supervisor reads the request, so its answer arrives after that of the client."""
    monkeypatch.setattr("zraft.supervisor.control.GRACE_S", 0)
    thread = threading.Thread(target=answer, args=(control, 3, "no leader with a majority"))
    thread.start()
    starting = Bell()
    with ControlClient(endpoint) as line, pytest.raises(Unavailable, match="no leader with a majority"):
        line.ask("wait", timeout_s=0, starting=starting.fileno())
    thread.join(5)


def test_second_server_on_endpoint_is_refused(control: ControlServer, endpoint: str):
    with closing(SocketFactory()) as factory, pytest.raises(ConfigError, match=r"c\.sock"):
        ControlServer(factory, endpoint)
    assert listens(endpoint)


# Tasks, in virtual time.


class Door:
    def __init__(self) -> None:
        self.open = False
        self.met: list[bool] = []

    def steps(self) -> Steps:
        self.met.append((yield Wait(lambda: self.open, 1_000)))
        self.met.append((yield Wait(lambda: self.open, 1_000)))
        return Answer("through")


def task(steps: Steps) -> Task:
    return Task(ReceivedRequest(b"", Request(1, "x")), steps)


def test_task_runs_until_condition_is_missing():
    door = Door()
    waiting = task(door.steps())
    waiting.advance(0)
    assert (waiting.ended, waiting.deadline_ms) == (False, 1_000)
    waiting.advance(999)
    assert not waiting.ended
    door.open = True
    waiting.advance(999)
    assert (waiting.ended, door.met) == (True, [True, True])
    assert waiting.answer == Answer("through")


def test_task_resumes_at_deadline():
    door = Door()
    waiting = task(door.steps())
    waiting.advance(0)
    waiting.advance(1_000)
    assert (door.met, waiting.deadline_ms) == ([False], 2_000)


def test_task_ends_with_error():
    def steps() -> Steps:
        yield Wait(lambda: True, 0)
        raise Unavailable("no")

    waiting = task(steps())
    waiting.advance(0)
    assert waiting.ended
    assert isinstance(waiting.error, Unavailable)


def test_supervisor_obeys_only_its_own_cluster(tmp_path: Path) -> None:
    """Two files in one directory name the same socket. A copy of the file, and the file with another name in it, still work."""
    nodes = "nodes: [{id: n1, peer: 'ipc://p', client: 'ipc://c', events: 'ipc://e'}]"

    def cluster(file: str, name: str) -> config.Config:
        (tmp_path / file).write_text(f"cluster: {{name: {name}}}\nsupervisor: {{control: '{endpoint}'}}\n{nodes}\n")
        return config.load(tmp_path / file, env={})

    with TemporaryDirectory(dir="/tmp") as place, closing(SocketFactory()) as factory, ThreadPoolExecutor(1) as pool:
        endpoint = f"ipc://{place}/control"
        server = ControlServer(factory, endpoint, cluster("a.yaml", "a"))

        def ask(settings: config.Config) -> str:
            with ControlClient.of(settings) as client:
                asked = pool.submit(client.ask, "down", timeout_s=20)
                while not asked.done():
                    if server.socket.poll(10) and (received := server.receive()):
                        server.reply(received, message="done")
                return asked.result().message

        with closing(server):
            assert ask(cluster("copy.yaml", "a")) == ask(cluster("a.yaml", "renamed")) == "done"
            with pytest.raises(InvalidRequest, match=r"is the supervisor of another cluster, a \(.*a.yaml\)"):
                ask(cluster("b.yaml", "b"))
