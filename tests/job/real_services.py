"""The real services of the manual's page on hooks, and an observer that knows nothing of zraft."""

import http.client
import re
import socket
import subprocess
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from typing import Protocol

from tests.support.awaiting import PATIENCE_S
from tests.support.cluster_rig import COMMAND_S, Cluster
from tests.support.executables import write_script
from tests.support.manual import PAGE_OF
from tests.support.ports import free_port

Address = str | tuple[str, int]
NODES = ("n1", "n2", "n3")
LOOK_EVERY_S = 0.01
SLOW_STOP_US = 1_500_000
BLOCKS = re.findall(r"^```\w+\n(.*?)^```$", PAGE_OF["hooks"].read_text(), re.DOTALL | re.MULTILINE)


def save_files(cluster: Cluster) -> None:
    """Save each block of the page that begins with the name of a file."""
    for block in BLOCKS:
        if named := re.match(r"(?:#!/bin/sh\n)?# ([\w-]+\.(?:sh|conf))\n", block):
            (cluster.place / named[1]).write_text(block)


def shell(cluster: Cluster, commands: str, **variables: str) -> str:
    """Run commands that must succeed in the cluster's directory, with the `zraft` of this checkout."""
    programs = cluster.place / "bin"
    programs.mkdir(exist_ok=True)
    write_script(programs / "zraft", f'exec {" ".join(cluster.command)} "$@"')
    environment = cluster.environment | variables | {"PATH": f"{programs}:{cluster.environment['PATH']}"}
    done = subprocess.run(
        ["sh", "-ec", commands],
        cwd=cluster.place,
        env=environment,
        capture_output=True,
        text=True,
        timeout=COMMAND_S,
        check=False,
    )
    assert done.returncode == 0, done
    return done.stdout


def commands_for(hook: str) -> str:
    """Return the commands with which the page makes this file the leader hook."""
    (block,) = (each for each in BLOCKS if f"--leader-script {hook}" in each)
    return block


class Service(Protocol):
    """A server of which each node has a copy."""

    leader_hook: str

    def address(self, node: str) -> Address:
        """Return where the copy of a node listens."""

    def use(self, node: str) -> int:
        """Send the copy of a node a request; return the process that has answered."""


class Redis:
    """Redis under supervisord."""

    leader_hook = "start-redis.sh"

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster

    def address(self, node: str) -> Address:
        return str(self._cluster.place / f"{node}.sock")

    def use(self, node: str) -> int:
        """Also store a key that is slow to save, so that a start which does not wait for the stop would overlap."""
        requests = f"set key value\\nconfig set rdb-key-save-delay {SLOW_STOP_US}\\ninfo server\\n"
        answers = shell(self._cluster, f"printf '{requests}' | redis-cli -s {node}.sock")
        found = re.fullmatch(r"OK\nOK\n.*\bprocess_id:(\d+).*", answers, re.DOTALL)
        assert found, answers
        return int(found[1])


class Nginx:
    """nginx as a daemon, without a service manager."""

    leader_hook = "start-nginx.sh"

    def __init__(self, cluster: Cluster) -> None:
        self._ports = {node: free_port() for node in NODES}
        paths = "".join(f"{each}_temp_path .; " for each in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        for node, port in self._ports.items():
            server = f"server {{ listen 127.0.0.1:{port}; return 200 $pid; }}"
            (cluster.place / node).mkdir()
            (cluster.place / node / "nginx.conf").write_text(
                f"pid nginx.pid; events {{}} http {{ access_log off; {paths} {server} }}\n"
            )

    def address(self, node: str) -> Address:
        return "127.0.0.1", self._ports[node]

    def use(self, node: str) -> int:
        with closing(http.client.HTTPConnection("127.0.0.1", self._ports[node], timeout=PATIENCE_S)) as connection:
            connection.request("GET", "/")
            return int(connection.getresponse().read())


def is_up(service: Service, node: str) -> bool:
    """Return whether the copy of a node accepts connections."""
    address = service.address(node)
    family = socket.AF_UNIX if isinstance(address, str) else socket.AF_INET
    try:
        with socket.socket(family) as connection:
            connection.connect(address)
    except ConnectionRefusedError, ConnectionResetError, FileNotFoundError:
        return False
    return True


def copies(service: Service) -> list[str]:
    """Return the nodes whose copies are up. Each is tried twice, so that a quick handover does not look like two."""
    first = [node for node in NODES if is_up(service, node)]
    return [node for node in first if is_up(service, node)]


@contextmanager
def observing(look: Callable[[], list[str]], every_s: float = LOOK_EVERY_S) -> Iterator[list[list[str]]]:
    """Yield a list that gets the nodes with a copy, which `look` returns, whenever they change during the block."""
    seen = [look()]
    done = threading.Event()

    def observe() -> None:
        while not done.wait(every_s):
            now = look()
            if now != seen[-1]:
                seen.append(now)

    with ThreadPoolExecutor(1) as pool:
        observer = pool.submit(observe)
        try:
            yield seen
        finally:
            done.set()
        observer.result()
