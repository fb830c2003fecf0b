"""The module for Docker, against a mock of the engine."""

import json
import socket
from threading import Event

import pytest

from tests.managed.mock_socket import serving
from tests.support.awaiting import PATIENCE_S, eventually
from zraft.managed.docker import Container
from zraft.managed.service import ManagerError, Phase, State


class Engine:
    """Has one container. A stop without ``t=0`` waits for `may_answer`."""

    def __init__(self):
        self.state = {"Running": True, "Restarting": False, "Pid": 7, "StartedAt": "noon", "ExitCode": 0}
        self.settings = {"RestartPolicy": {"Name": "no"}, "AutoRemove": False}
        self.name = "/db"
        self.forced = None
        self.posts = []
        self.may_answer = Event()

    def answer(self, request, _):
        action = request.path.removeprefix("/containers/db/")
        if self.forced:
            return self.forced
        if request.command == "GET":
            return 200, json.dumps({"Name": self.name, "State": self.state, "HostConfig": self.settings}).encode()
        self.posts.append(action)
        if action == "stop":
            self.may_answer.wait(PATIENCE_S)
        return 204, b""


@pytest.fixture
def engine(monkeypatch):
    made = Engine()
    with serving(made.answer) as path:
        monkeypatch.setenv("DOCKER_HOST", f"unix://{path}")
        yield made
        made.may_answer.set()


@pytest.fixture
def container(engine):
    made = Container("db")
    yield made
    if made._stop is not None:  # The program leaves this to its exit.
        made._stop.close()


@pytest.mark.parametrize(
    ("change", "state"),
    [
        ({}, State(Phase.UP, 7, "noon", "exit code 0")),
        ({"Restarting": True}, State(Phase.CHANGING, 0, "noon")),
        ({"Running": False, "Pid": 0, "ExitCode": 137}, State(Phase.DOWN, 0, "noon", "exit code 137")),
    ],
)
def test_state_follows_the_engine(engine, container, change, state):
    engine.state |= change
    assert container.state() == state


@pytest.mark.parametrize("is_other", [False, True], ids=["no container", "the id of another begins with the name"])
def test_unknown_container_is_down_and_is_not_started(engine, container, is_other):
    engine.name = "/other"
    engine.forced = None if is_other else (404, b'{"message": "No such container: db"}')
    assert container.state().phase is Phase.DOWN
    assert "has no container db" in container.fault()
    with pytest.raises(ManagerError, match="has no container db"):
        container.start()
    assert engine.posts == []


def test_stop_that_still_waits_is_not_repeated(engine, container):
    container.start()
    container.begin_stop()
    eventually("the stop has arrived", lambda: "stop" in engine.posts)
    container.begin_stop()
    container.kill(container.state())
    assert engine.posts == ["start", "stop", "stop?t=0"]


def test_stop_that_was_answered_is_repeated(engine, container):
    engine.may_answer.set()
    eventually("a second stop has arrived", lambda: container.begin_stop() or len(engine.posts) > 1)


@pytest.mark.parametrize("policy", ["always", "unless-stopped", "on-failure"])
def test_restart_policy_is_refused(engine, container, policy):
    engine.settings["RestartPolicy"]["Name"] = policy
    assert container.fault().endswith(f"{policy}; run: docker update --restart no db")


@pytest.mark.parametrize("policy", ["no", ""])
def test_container_without_restarts_is_refused_only_with_rm(engine, container, policy):
    engine.settings["RestartPolicy"]["Name"] = policy
    assert container.fault() == ""
    engine.settings["AutoRemove"] = True
    assert "without --rm" in container.fault()


@pytest.mark.parametrize(
    ("answer", "said"),
    [
        ((500, b'{"message": "disk full"}'), "Docker refuses: disk full"),
        ((503, b""), "Docker refuses: Service Unavailable"),
        ((404, b"<html>"), "Docker does not answer"),
    ],
)
def test_failed_request_does_not_count_as_down(engine, container, answer, said):
    engine.forced = answer
    with pytest.raises(ManagerError, match=said):
        container.state()


@pytest.mark.parametrize("method", [Container.state, Container.begin_stop])
@pytest.mark.parametrize(("error", "fix"), [(FileNotFoundError, "start it"), (PermissionError, "the group docker")])
def test_unusable_socket_is_named_with_the_fix(container, monkeypatch, method, error, fix):
    def connect(*_):
        raise error

    monkeypatch.setattr(socket.socket, "connect", connect)
    for _ in range(2):
        with pytest.raises(ManagerError, match=fix):
            method(container)


def test_engine_without_a_unix_socket_is_refused(monkeypatch):
    monkeypatch.setenv("DOCKER_HOST", "tcp://127.0.0.1:1")
    with pytest.raises(ManagerError, match="must be on this host"):
        Container("db")
