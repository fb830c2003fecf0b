"""Reads the stream from which the page draws, as a page does."""

import http.client
import json
from collections.abc import Callable
from typing import Any, Self

from tests.gateway.gateway_rig import Gateway
from tests.support.awaiting import PATIENCE_S, eventually


class Stream:
    """One open page; a context manager."""

    def __init__(self, gateway: Gateway) -> None:
        self.connection = http.client.HTTPConnection(gateway.host, gateway.port, timeout=PATIENCE_S)
        self.connection.request("GET", "/live")
        self.answer = self.connection.getresponse()
        self.scene: dict[str, Any] = {}
        """All parts that have arrived, the newest of each."""
        self.moves: list[dict[str, Any]] = []
        """What has travelled between nodes."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.connection.close()
        self.answer.close()

    def next(self) -> tuple[str, Any]:
        """Return kind and data of the next message; raise EOFError at the end."""
        kind = ""
        while line := self.answer.readline():
            name, _, value = line.decode().rstrip("\n").partition(": ")
            if name == "event":
                kind = value
            elif name == "data":
                self._keep(kind, json.loads(value))
                return kind, json.loads(value)
        raise EOFError

    def _keep(self, kind: str, data: Any) -> None:
        if kind == "scene":
            self.scene |= data
        elif kind == "moves":
            self.moves += data

    def until(self, what: str, condition: Callable[[dict[str, Any]], Any]) -> Any:
        """Read until the scene fulfils `condition`; return what that returns."""
        return eventually(lambda: f"{what}: {self.scene}", lambda: self.scene and condition(self.scene), step=self.next)


def leader_of(scene: dict[str, Any]) -> str | None:
    """Return the node that leads according to a scene."""
    return next((node["name"] for node in scene["nodes"] if node["state"] == "LEADER"), None)


def first_scene(gateway: Gateway) -> dict[str, Any]:
    """Return what a page gets that opens now."""
    with Stream(gateway) as stream:
        return stream.until("a scene", lambda scene: scene)
