"""Machines as people have them, made of namespaces: each has its own addresses, host names, mounts and a line to the others.

The tests that use them only run commands and look at processes. So they also run with the code of an older commit: ``--commit``.
"""

import json
import os
import re
import select
import socket
import subprocess
import sys
import time
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.awaiting import SOON_S, eventually
from tests.support.networktools import needs_root_and
from tests.support.sandbox import ZRAFT, Sandbox
from tests.support.short_commands import Resident, is_short, run_zraft
from tests.support.worker import Worker

needs_namespaces = needs_root_and("ip", "tc", "unshare", "nsenter", untested="several hosts are")
needs_strace = needs_root_and("strace", untested="failing system calls are")
_HOLDER = """
import fcntl, os, socket, struct
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000
device = os.open("/dev/net/tun", os.O_RDWR)
fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"line", IFF_TUN | IFF_NO_PI))
test = socket.socket(fileno=0)
socket.send_fds(test, [b"."], [device])
test.recv(1)
"""
"""Gives the test the far end of a network device, and keeps its namespaces until the test closes its input."""
_DESTINATION, _FLOW = slice(16, 20), slice(12, 24)
"""In an IPv4 packet: the target's address; both addresses and both ports."""
_HEADERS_BYTES = 80
"""The longest TCP packet without data."""


class Host:
    """Runs commands in a place, each behind the words `before`."""

    def __init__(self, place: Sandbox, ending: ExitStack, before: Sequence[str] = ()) -> None:
        self.place = place
        self._ending = ending
        self._before = list(before)
        self._resident: Resident | None = None
        """Runs the short commands of a host in other namespaces."""
        self._variables: dict[str, str] | None = None if before else {}
        """What ``env`` adds among the words `before`; None if they also do what only a new process can show."""

    def under(self, *words: str | Path) -> Host:
        """Return this host with more words before each command, such as ``prlimit --nofile=64``."""
        if not words:
            return self
        first, *rest = map(str, words)
        made = Host(self.place, self._ending, [*self._before, first, *rest])
        if self._variables is not None and first == "env" and all(re.match(r"\w+=", each) for each in rest):
            made._resident = self._resident
            made._variables = self._variables | dict(each.split("=", 1) for each in rest)
        return made

    def keep_resident(self) -> None:
        """Let one process run the short commands of this host, whose words `before` only enter its namespaces."""
        self._resident = Resident(self._before, self.place.path)
        self._variables = {}
        self._ending.callback(self._resident.close)

    def failing(self, injection: str, also: str = "") -> Host:
        """Return this host with a system call that fails, as strace writes it. The file ``calls`` gets it, and `also`."""
        traced = f"{injection.partition(':')[0]},{also}".rstrip(",")
        return self.under("strace", "-f", "--seccomp-bpf", "-ocalls", f"--trace={traced}", f"--inject={injection}")

    def inject(self, pid: int, injection: str, *more: str | Path, threads: bool = True) -> None:
        """Do the same to a process that runs already; with `threads`, also to its other threads and new children."""
        calls = (f"--trace={injection.partition(':')[0]}", f"--inject={injection}")
        tracer = self.start(
            "strace", *["-f"] * threads, "-ocalls", f"--attach={pid}", *calls, *more, stderr=subprocess.PIPE
        )
        assert "attached" in tracer.stderr.readline()

    def start(self, *command: str | Path, **options: Any) -> subprocess.Popen[str]:
        """Start a command; it is killed after the test. Its output goes to `output`, unless the options say otherwise."""
        with (self.place.path / "output").open("a") as output:
            usual = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": subprocess.STDOUT}
            process = subprocess.Popen(
                [*self._before, *map(str, command)],
                cwd=self.place.path, env=self.place.environment, encoding="latin-1", start_new_session=True, **(usual | options),
            )  # fmt: skip
        self._ending.enter_context(process)
        self._ending.callback(process.kill)
        return process

    @property
    def output(self) -> str:
        """What the started commands of all hosts have printed."""
        return (self.place.path / "output").read_text(errors="replace")

    def run(self, *command: str | Path, code: int | None = 0, given: str = "", within_s: float = 60) -> str:
        """Run a command with `given` as its input; check its exit code unless that is None, and return its output."""
        process = self.start(*command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        output, _ = process.communicate(given, within_s)
        assert code in (None, process.returncode), f"exit code {process.returncode}: {output[-2_000:]}"
        return output

    def zraft(self, *words: str | Path, code: int | None = 0, given: str = "", within_s: float = 60) -> str:
        """Run `zraft WORDS`, as `run` does. A short command needs no new process; see `short_commands.py`."""
        line, variables = [*map(str, words)], self.place.environment | (self._variables or {})
        if self._variables is None or not is_short(line, variables):
            return self.run(*ZRAFT, *words, code=code, given=given, within_s=within_s)
        began = time.monotonic()
        if self._resident is None:
            done = run_zraft(line, cwd=self.place.path, env=variables, given=given.encode("latin-1"), is_merged=True)
        else:
            done = self._resident.run(line, variables, given.encode("latin-1"))
        output = done.stdout.decode("latin-1")
        assert time.monotonic() - began < within_s, f"{line} took more than {within_s} s"
        assert code in (None, done.returncode), f"exit code {done.returncode}: {output[-2_000:]}"
        return output

    def up(self, *words: str | Path, nodes: int = 3) -> None:
        """Start a cluster in the background."""
        self.zraft("cluster", "up", "--nodes", str(nodes), "--detach", *words)

    def node(self, name: str, *words: str | Path, **options: Any) -> subprocess.Popen[str]:
        """Start a node of the configuration that `configure` has written."""
        return self.start(*ZRAFT, "node", "run", "--id", name, *words, **options)

    def statuses(self) -> dict[str, dict[str, Any]]:
        """Return the rows of `zraft status --json` by node."""
        output = self.zraft("status", "--json", code=None)
        answer = re.search(r"^\{$.*^\}$", output, re.DOTALL | re.MULTILINE)  # Notes and errors stand around it.
        return {row["node"]: row for row in json.loads(answer[0])["nodes"]} if answer else {}

    def leader(self, nodes: int = 3, within_s: float = SOON_S) -> dict[str, Any]:
        """Wait until so many nodes follow a leader and have its entries; return its status.

        Only then may it fail: a node that started late cannot vote until the leader has registered it.
        """

        def follows(row: dict[str, Any], leader: dict[str, Any]) -> bool:
            return row.get("leader") == leader["node"] and row["last_applied"] >= leader["commit_index"] > 0

        def agreed() -> dict[str, Any] | None:
            rows = self.statuses().values()
            leaders = (row for row in rows if row.get("role") == "leader")
            return next((x for x in leaders if sum(follows(row, x) for row in rows) == nodes), None)

        return eventually(f"{nodes} nodes agree on a leader", agreed, within_s)

    def replace_file(self, path: str, text: str) -> None:
        """Give a file of the system, such as /etc/hosts, another text on this host only."""
        assert self._before[:1] == ["nsenter"], "this host has no mounts of its own"
        self.run("sh", "-c", 'own=$(mktemp) && cat > "$own" && mount --bind "$own" "$0"', path, given=text)


def entry(number: int, host: str, port: int | None = None, **more: Any) -> dict[str, Any]:
    """Return a node for `configure`, with three ports in a row."""
    first = port or 7_000 + 10 * number
    kinds = enumerate(("peer", "client", "events"))
    return {"id": f"n{number}", **{kind: f"tcp://{host}:{first + step}" for step, kind in kinds}, **more}


def local_nodes(count: int) -> list[dict[str, Any]]:
    """Return nodes for `configure` that need no ports."""
    kinds = ("peer", "client", "events")
    return [{"id": f"n{n}", **{kind: f"ipc://n{n}.{kind}" for kind in kinds}} for n in range(1, count + 1)]


def configure(place: Sandbox, nodes: list[dict[str, Any]], name: str = "cluster.yaml", **sections: Any) -> Path:
    """Write a configuration; commands find that of the usual name by themselves. Without `security`, tcp is plain text."""
    file = place.path / "config" / name
    file.parent.mkdir(mode=0o700, exist_ok=True)
    if nodes[0]["peer"].startswith("tcp://") and "security" not in sections:
        place.environment["ZRAFT_SECURITY_PLAIN_TEXT"] = "true"  # Earlier releases refuse the key in a file.
    file.write_text(yaml.safe_dump({"nodes": nodes, **sections}))
    return file


class Network:
    """Hosts with the addresses 10.0.0.1, 10.0.0.2 and so on. It carries their packets itself, since not every kernel can delay them."""

    def __init__(self, here: Host, ending: ExitStack) -> None:
        self._here, self._ending = here, ending
        self.round_trip_s = 0.0
        self.carried = 0
        """Bytes so far."""
        self._flows: set[bytes] = set()
        self._forgotten: set[bytes] = set()
        self._cut_s = self._cut_until = 0.0
        self._devices: dict[bytes, int] = {}
        self._in_flight: deque[tuple[float, int, bytes]] = deque()

    def host(self, rate: str | None = None) -> Host:
        """Add a host that can send so much in all, such as ``1mbit``. Its line holds packets for up to 100 ms."""
        ours, its = socket.socketpair()
        self._ending.enter_context(ours)
        with its:
            holder = self._here.start("unshare", "--net", "--mount", sys.executable, "-S", "-c", _HOLDER, stdin=its)
        _, devices, _, _ = socket.recv_fds(ours, 1, 1)
        if not devices:
            pytest.skip(f"NO NETWORK CAN BE MADE HERE: {self._here.output}")
        self._ending.callback(os.close, devices[0])
        address = f"10.0.0.{len(self._devices) + 1}"
        made = self._here.under("nsenter", f"--target={holder.pid}", "--net", "--mount", "--wd")
        made.keep_resident()
        made.run("ip", "-batch", "-", given=f"link set lo up\naddress add {address}/24 dev line\nlink set line up\n")
        if rate is not None:
            made.run(*f"tc qdisc add dev line root tbf rate {rate} burst 8kb latency 100ms".split())
        self._devices[socket.inet_aton(address)] = devices[0]
        return made

    def forget(self) -> None:
        """Drop the packets of all connections so far, like a firewall that has lost its table."""
        self._forgotten = self._flows.copy()

    def cut(self, seconds: float) -> None:
        """Drop all packets for so long, from the next one with a message on."""
        self._cut_s = seconds

    def _passes(self, packet: bytes) -> bool:
        if self._cut_s and len(packet) > _HEADERS_BYTES:
            self._cut_s, self._cut_until = 0.0, time.monotonic() + self._cut_s
        self._flows.add(packet[_FLOW])
        return packet[_FLOW] not in self._forgotten and time.monotonic() >= self._cut_until

    def carry(self) -> None:
        """Take the packets that were sent, and deliver those that are due."""
        wait_s = max(0.0, self._in_flight[0][0] - time.monotonic()) if self._in_flight else 0.05
        for device in select.select(list(self._devices.values()), [], [], wait_s)[0]:
            packet = os.read(device, 1 << 16)
            if (target := self._devices.get(packet[_DESTINATION])) is not None and self._passes(packet):
                self._in_flight.append((time.monotonic() + self.round_trip_s / 2, target, packet))
        while self._in_flight and self._in_flight[0][0] <= time.monotonic():
            self.carried += os.write(*self._in_flight.popleft()[1:])


@contextmanager
def this_host(place: Sandbox) -> Iterator[Host]:
    """Yield this machine as it is; kill all processes of the place after the block."""
    with ExitStack() as ending:
        yield Host(place, ending)
        place.clear()


@contextmanager
def network_of(here: Host) -> Iterator[Network]:
    """Yield a network without hosts."""
    with ExitStack() as ending:
        made = Network(here, ending)
        with Worker(made.carry):
            yield made
