"""Joined hosts as directories on this machine."""

import json
from typing import Any

from tests.promises.promises_hosts import Host
from tests.support.ports import free_ports_in_a_row
from tests.support.sandbox import Sandbox
from zraft import Client


def listen() -> tuple[str, str]:
    return "--listen", f"tcp://127.0.0.1:{free_ports_in_a_row(3)}"


def init(here: Host, *words: Any) -> str:
    output = here.zraft("init", "--name", "prod", "--dir", "a", "--id", "a", *listen(), "--json", *words)
    return json.loads(output[output.index("{") :])["token"]


def on(here: Host, directory: str) -> Host:
    return here.under("env", f"ZRAFT_DIR={directory}")


def members(place: Sandbox, directory: str = "a") -> dict[str, str]:
    with Client(place.path / directory / "cluster.yaml", timeout_s=20) as client:
        return {each.node: each.role for each in client.members.list().members}
