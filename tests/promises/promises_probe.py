"""A service on three hosts of a bridge, and a probe on a fourth that measures its outages without asking zraft."""

import json
import re
import select
import socket
import sys
import time
import uuid
from collections.abc import Iterator, Sequence
from datetime import datetime
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple

from tests.promises.promises_bridge import Bridge, Machine
from tests.promises.promises_hosts import Host
from tests.support.awaiting import SOON_S, eventually
from tests.support.executables import write_script

FAKETIME = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)
ASK_EVERY_S = 0.1
HEARD_S = 2
"""How long a run serves before the next fault. If no other node has heard that it was ready, it counts as an outage."""
_PORT = 7
_SERVICE = f"""
import os, socket, sys
line = socket.socket(type=socket.SOCK_DGRAM)
if sys.argv[1] in ("check", "stop"):
    line.settimeout(2)
    line.connect(("127.0.0.1", {_PORT}))
    line.send(sys.argv[1].encode())
    try:
        line.recv(99)
    except ConnectionRefusedError:
        sys.exit("connection refused" if sys.argv[1] == "check" else 0)
    sys.exit()
line.bind(("", {_PORT}))
if sys.argv[1] == "start":
    if os.fork():
        sys.exit()
    os.setsid()
    os.close(1)
    os.close(2)
question = None
while question != b"stop":
    question, client = line.recvfrom(99)
    line.sendto(f"{{socket.gethostname()}} {{os.getpid()}}".encode(), client)
"""
_BROKEN = """
case $1 in
    serve) echo "no such table" >&2; exit 1;;
    start) ;;
    *) cd ../r1 && exec ./service "$1";;
esac
"""
"""As a command it crashes. As a hook it succeeds, but starts nothing."""


class Outage(NamedTuple):
    """A time without the service, in seconds since 1970 by the true clock."""

    begin_s: float
    length_s: float


def seconds(iso: str) -> float:
    """Return a time of the history in seconds since 1970."""
    return datetime.fromisoformat(iso).timestamp()


def answers(addresses: list[str]) -> Iterator[tuple[float, list[str]]]:
    """Ask each address again and again; yield the time, and the host and process of each service that has answered."""
    with socket.socket(type=socket.SOCK_DGRAM) as line:
        while True:
            asked_s = time.time()
            for address in addresses:
                line.sendto(b"ask", (address, _PORT))
            found = []
            while select.select([line], [], [], max(0, asked_s + ASK_EVERY_S - time.time()))[0]:
                found.append(line.recv(99).decode())
            yield asked_s, found


def measured_outages(samples: Sequence[tuple[float, list[str]]]) -> list[Outage]:
    """Return the time between the last answer of each process of the service, and the first of the next."""
    served = [(at_s, process) for at_s, found in samples for process in found]
    return [Outage(last_s, next_s - last_s) for (last_s, old), (next_s, new) in pairwise(served) if old != new]


class ProbedHosts:
    """The hosts a, b and c, which cannot read each other's files. The clock of a is `skew_s` ahead."""

    def __init__(self, bridge: Bridge, skew_s: int) -> None:
        self.bridge = bridge
        self.skew_s = skew_s
        *self.hosts, self.client = map(bridge.machine, ("a", "b", "c", "client"))
        self.up = list(self.hosts)
        """The hosts whose nodes run, and reach each other."""
        for host in self.hosts:
            # libfaketime leaves files in /dev/shm.
            for hidden in ("/dev/shm", *(other.directory for other in self.others(host))):
                host.run("mount", "-t", "tmpfs", "none", hidden)
            for release, text in {"r1": f'exec {sys.executable} -IS service.py "$1"', "r2": _BROKEN}.items():
                (host.directory / release).mkdir()
                write_script(host.directory / release / "service", text)
            (host.directory / "r1/service.py").write_text(_SERVICE)
        self.deploy("r1")

    def others(self, host: Machine) -> list[Machine]:
        return [each for each in self.hosts if each is not host]

    def with_clock(self, host: Machine) -> Host:
        """Return a host whose commands read its own wall clock.

        Under libfaketime 0.9.10, `time.sleep` fails with EINVAL. So this suits nodes, but no command that polls.
        """
        if host is not self.hosts[0] or not self.skew_s:
            return host
        left_alone = ("FAKETIME_DONT_FAKE_MONOTONIC=1", "FAKETIME_FORCE_MONOTONIC_FIX=0", "NO_FAKE_STAT=1")
        return host.under("env", f"LD_PRELOAD={FAKETIME}", f"FAKETIME={self.skew_s:+}", *left_alone)

    def start(self, *job: str) -> None:
        """Start the cluster with these flags."""
        a, b, c = self.hosts
        token = re.findall(r"zraft1\w+", b.zraft("init", "--listen", f"tcp://{b.address}:7100", *job))[0]
        for host in (c, a):
            host.zraft("join", token, "--listen", f"tcp://{host.address}:7100", *job)
        if self.skew_s:
            self.shut_down(a)
            self.bring_back(a)
            newest = json.loads(b.zraft("events", "--json", "--node", "a", "--kind", "started"))[-1]
            assert abs(newest["wall_ms"] / 1_000 - time.time() - self.skew_s) < SOON_S

    def deploy(self, release: str) -> None:
        for host in self.hosts:
            host.run("ln", "-sfn", release, "current")

    def power_off(self, host: Machine) -> None:
        host.power_off()
        host.replace_file("/proc/sys/kernel/random/boot_id", f"{uuid.uuid4()}\n")
        self.up.remove(host)

    def shut_down(self, host: Machine) -> None:
        host.zraft("cluster", "down")
        self.up.remove(host)

    def bring_back(self, host: Machine) -> None:
        host.power_on()
        self.with_clock(host).zraft("cluster", "up", "--detach")
        self.up.append(host)

    def history(self, host: Machine) -> list[dict[str, Any]]:
        """Return the runs that a host lists."""
        return json.loads(self.with_clock(host).zraft("job", "history", "--json").splitlines()[-1])

    def holder(self) -> Machine:
        """Wait until the hosts that are up agree on a leader, and its run has served for a while; return its host."""

        def settled() -> Machine | None:
            leader = self.up[0].leader(len(self.up))
            last = self.history(self.up[0])[-1]
            if last["ended"] or not last["ready"] or last["term"] != leader["term"]:
                return None
            served_s = seconds(last["started"]) + last["duration_ms"] / 1_000 - seconds(last["ready"])
            return next(each for each in self.up if each.name == last["node"]) if served_s >= HEARD_S else None

        return eventually("the job is ready on the leader", settled, pause_s=1)
