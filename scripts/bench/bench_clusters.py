"""Runs the clusters of zraft and etcd for the benchmarks."""

import functools
import json
import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

ETCD_STARTS_S = 20


def run(place: str, *words: str) -> str:
    """Run a command of zraft there, and return what it prints."""
    environment = {name: text for name, text in os.environ.items() if not name.startswith("ZRAFT_")}
    command = [sys.executable, "-m", "zraft", *words]
    return subprocess.run(command, cwd=place, env=environment, stdout=subprocess.PIPE, text=True, check=True).stdout  # noqa: S603


@functools.cache
def newest_etcd() -> tuple[str, str]:
    """Return the path and the version of the newest etcd on the PATH, such as Debian's or conda-forge's."""
    programs = filter(None, (shutil.which("etcd", path=each) for each in os.get_exec_path()))
    versions = {each: subprocess.check_output([each, "--version"], text=True).split()[2] for each in programs}  # noqa: S603
    if not versions:
        raise SystemExit("etcd is not on the PATH; on Debian: apt install etcd-server etcd-client")
    return max(versions.items(), key=lambda each: [*map(int, re.findall(r"\d+", each[1]))])


@contextmanager
def etcd(count: int, *flags: str) -> Iterator[tuple[str, dict[str, int]]]:
    """Run `count` nodes of etcd; give the leader's endpoint, and each endpoint's pid.

    Apart from `flags`, they have etcd's default settings, which are durable.
    """
    with tempfile.TemporaryDirectory(prefix="zb-") as place, ExitStack() as stack:
        urls = [f"http://127.0.0.1:{port}" for port in free_ports(2 * count)]
        members = ",".join(f"n{number}={url}" for number, url in enumerate(urls[:count]))
        nodes = []
        for number, (peer, client) in enumerate(zip(urls[:count], urls[count:], strict=True)):
            words = [
                newest_etcd()[0],
                *flags,
                *("--name", f"n{number}", "--data-dir", f"{place}/n{number}", "--log-level", "error"),
                *("--initial-cluster-token", place, "--initial-cluster", members),
                *("--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer),
                *("--listen-client-urls", client, "--advertise-client-urls", client),
            ]
            node = subprocess.Popen(words, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)  # noqa: S603
            stack.callback(node.wait)
            stack.callback(node.kill)
            nodes.append(node)
        yield (
            etcd_leader(",".join(urls[count:])),
            {url.removeprefix("http://"): node.pid for url, node in zip(urls[count:], nodes, strict=True)},
        )


def etcd_leader(endpoints: str) -> str:
    """Wait until a node leads, and return its endpoint."""
    until = time.monotonic() + ETCD_STARTS_S
    while time.monotonic() < until:
        words = ["etcdctl", "--endpoints", endpoints, "endpoint", "status", "--write-out", "json"]
        done = subprocess.run(  # noqa: S603
            words, env=os.environ | {"ETCDCTL_API": "3"}, capture_output=True, text=True, check=False
        )
        for node in json.loads(done.stdout or "null") or ():
            status = node["Status"]
            if status["header"]["member_id"] == status.get("leader"):
                return str(node["Endpoint"]).removeprefix("http://")
        time.sleep(0.2)
    raise TimeoutError("etcd has no leader")


def free_ports(count: int) -> list[int]:
    """Return ports of this host that nothing uses."""
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [each.getsockname()[1] for each in sockets]
