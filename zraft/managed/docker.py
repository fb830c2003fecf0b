"""A container of the Docker engine on this host, through the Engine API. ``docker`` starts slowly on a busy host."""

import json
import os
import select
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPException
from typing import Any

from zraft.managed.service import ManagerError, Phase, State
from zraft.managed.unix_http import UnixConnection

_DEFAULT_HOST = "unix:///var/run/docker.sock"
_ANSWER_S = 30
_NO_RESTARTS = ("no", "")
"""With any other restart policy, a starting engine starts the container too. Despite Docker's manual, ``on-failure``
does so after a power failure, and after any stop with an exit code other than 0 (moby/moby#35166, #47846)."""


class Container:
    """Implements `Service`."""

    def __init__(self, name: str) -> None:
        self._name = name
        host = os.environ.get("DOCKER_HOST") or _DEFAULT_HOST
        if not host.startswith("unix://"):
            raise ManagerError(f"DOCKER_HOST is {host}; the engine must be on this host, with a unix:// socket")
        self._socket = host.removeprefix("unix://")
        self._stop: UnixConnection | None = None
        """The connection of a stop, whose answer comes only when the container is down."""

    def state(self) -> State:
        """Ask the manager."""
        found = self._inspect()
        if found is None:
            return State(Phase.DOWN, result="removed")
        state = found["State"]
        if state["Restarting"]:
            return State(Phase.CHANGING, start=state["StartedAt"])
        phase = Phase.UP if state["Running"] else Phase.DOWN
        return State(phase, state["Pid"], state["StartedAt"], f"exit code {state['ExitCode']}")

    def start(self) -> None:
        """Have the manager start the container."""
        if self._inspect() is None:
            raise ManagerError(self._unknown)
        self._request("POST", "start")

    def begin_stop(self) -> None:
        """Ask for a stop with the container's own signal and timeout. The engine then ignores its restart policy.

        A stop that still waits is not repeated, since many programs take a second signal as the order to exit at once.
        """
        if self._stop is not None:
            if not select.select([self._stop.sock], [], [], 0)[0]:
                return
            self._stop.close()
            self._stop = None
        connection = UnixConnection(self._socket, _ANSWER_S)
        try:
            connection.request("POST", f"/containers/{self._name}/stop")
        except OSError as error:
            connection.close()
            raise self._unreachable(error) from error
        self._stop = connection

    def kill(self, state: State) -> None:
        """Stop the container without any time. Unlike the earlier stop, this one is sure to have reached the engine."""
        self._request("POST", "stop?t=0")

    def sweep(self) -> None:
        """Do nothing, since a container ends with its main process."""

    def fault(self) -> str:
        """Return why zraft must not run this container; empty if it may."""
        found = self._inspect()
        if found is None:
            return self._unknown
        settings = found["HostConfig"]
        if (policy := settings["RestartPolicy"]["Name"]) not in _NO_RESTARTS:
            return (
                f"the container {self._name} starts by itself at a boot, by the restart policy {policy};"
                f" run: docker update --restart no {self._name}"
            )
        if settings["AutoRemove"]:
            return f"the container {self._name} is deleted at its first stop; create it without --rm"
        return ""

    @property
    def _unknown(self) -> str:
        return f"Docker has no container {self._name}; correct the name, or make it with docker create"

    def _inspect(self) -> Any:
        """Return the container with exactly this name, or None. The engine also takes the beginning of another's id."""
        found = self._request("GET", "json")
        return found if found is not None and found["Name"] == f"/{self._name}" else None

    def _request(self, method: str, action: str) -> Any:
        """Return the engine's answer; None if that is empty, or if there is no such container to look at or to stop."""
        try:
            with closing(UnixConnection(self._socket, _ANSWER_S)) as connection:
                connection.request(method, f"/containers/{self._name}/{action}")
                answer = connection.getresponse()
                body = json.loads(answer.read() or "null")
        except (OSError, HTTPException, ValueError) as error:
            raise self._unreachable(error) from error
        if answer.status == HTTPStatus.NOT_FOUND and action != "start":
            return None
        if answer.status >= HTTPStatus.BAD_REQUEST:
            raise ManagerError(f"Docker refuses: {body['message'] if body else answer.reason}")
        return body

    def _unreachable(self, error: Exception) -> ManagerError:
        if isinstance(error, PermissionError):
            return ManagerError(f"this user may not use {self._socket}; add it to the group docker, and log in again")
        return ManagerError(f"Docker does not answer at {self._socket} ({error}); start it, or set DOCKER_HOST")
