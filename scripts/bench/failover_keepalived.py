"""Measures the gap that a client of a floating IP sees, with ``--floating-ip`` and with keepalived.

Three hosts on a bridge run zraft and two instances of keepalived, each with an address. One host has all three
addresses, so each fault hits all three. A fourth host sends a datagram to each address every 10 ms, and the longest
time between two answers counts. A lost host is unplugged from the bridge.

The host that takes over has keepalived's default priority. The faults are spread evenly over the second between two
advertisements, because keepalived's gap depends on that moment.
"""

import itertools
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from bench_hosts import joined_hosts

from tests.promises.promises_bridge import Bridge, Machine
from tests.support.awaiting import SOON_S, eventually
from zraft.config.schema import Heartbeat

OURS, DEFAULT, FREQUENT = ADDRESSES = ("10.0.0.100", "10.0.0.101", "10.0.0.102")
HOST_LOSS, CLEAN_STOP, REMOVAL = ("lost host", "clean stop", "removed address")
HEARTBEAT_S = Heartbeat().interval_ms / 1_000
PRIORITIES = {"a": 101, "b": 100, "c": 50}
STEADY_ANSWERS, RECENT_S, PATIENCE_S = 30, 0.05, 60
INSTANCE = """
vrrp_instance i{number} {{
    state {state}
    interface line
    virtual_router_id {number}
    priority {priority}
    {more}
    virtual_ipaddress {{
        {address}/24
    }}
}}
"""
INSTANCES = {DEFAULT: "", FREQUENT: f"version 3\n    advert_int {HEARTBEAT_S}"}
"""Version 2 of VRRP, the default, has only whole seconds."""
SERVER = """
import socket
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind(("", 7))
while True:
    address, client = server.recvfrom(64)
    server.sendto(address + b" " + socket.gethostname().encode(), client)
"""
CLIENT = """
import select, socket, sys, time
sockets = {socket.socket(type=socket.SOCK_DGRAM): address for address in sys.argv[1:]}
with open("answers", "a", buffering=1) as file:
    while True:
        for each in select.select([], sockets, [], 0)[1]:
            each.sendto(sockets[each].encode(), (sockets[each], 7))
        until = time.monotonic() + 0.01
        while (left := until - time.monotonic()) > 0:
            for each in select.select(sockets, [], [], left)[0]:
                file.write(f"{each.recv(64).decode()} {time.monotonic()}\\n")
"""
AWAIT_ADVERTISEMENT = """
import socket, sys
VRRP, GROUP = 112, "224.0.0.18"
own, address = map(socket.inet_aton, sys.argv[1:])
listener = socket.socket(type=socket.SOCK_RAW, proto=VRRP)
listener.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, socket.inet_aton(GROUP) + own)
while address not in listener.recv(256):
    pass
"""


def table(count: int) -> Iterator[str]:
    """Yield a line for each fault, with the medians of `count` runs."""
    if (program := shutil.which("keepalived")) is None:
        raise SystemExit("keepalived is not on the PATH; on Debian: apt install keepalived")
    version = subprocess.check_output([program, "--version"], stderr=subprocess.STDOUT, text=True).split()[1]  # noqa: S603
    yield f"floating IP beside keepalived {version}, median of {count} (least to most), in seconds"
    yield f"  {'':16}{'zraft':>22}{'keepalived, 1 s':>22}{f'keepalived, {HEARTBEAT_S} s':>22}{'ratio to 1 s':>14}"
    with ThreadPoolExecutor() as pool:  # These faults only wait for timers.
        yield from pool.map(lambda fault: row(fault, count), (HOST_LOSS, REMOVAL))
    yield row(CLEAN_STOP, count)


def row(fault: str, count: int) -> str:
    """Return the line of one fault."""
    with joined_hosts("--floating-ip", f"{OURS}/24") as (bridge, hosts):
        subnet = Subnet(bridge, hosts)
        columns = list(zip(*(subnet.gaps(fault, (run + 0.5) / count) for run in range(count)), strict=True))
    cells = "".join(f"{statistics.median(each):.2f} ({min(each):.2f} to {max(each):.2f})".rjust(22) for each in columns)
    return f"  {fault:16}{cells}{statistics.median(columns[0]) / statistics.median(columns[1]):14.2f}"


class Subnet:
    """The hosts of a cluster, with keepalived, a server on each, and a client. The first host has the faults."""

    def __init__(self, bridge: Bridge, hosts: list[Machine]) -> None:
        self._bridge, self._hosts, self._first, self._client = bridge, hosts, hosts[0], bridge.machine("client")
        self._keepalived = {host: _start_keepalived(host) for host in hosts}
        for host in hosts:
            host.run("sh", "-c", "echo 0 > /proc/sys/net/ipv4/ip_forward")  # Or a former holder would relay.
            host.start(sys.executable, "-c", SERVER)
        self._record = self._client.directory / "answers"
        self._record.touch()
        self._client.start(sys.executable, "-c", CLIENT, *ADDRESSES)

    def gaps(self, fault: str, delay_s: float) -> list[float]:
        """Return the gap of each address, for a fault that comes `delay_s` after an advertisement."""
        first, others = self._first, self._hosts[1:]
        eventually("the addresses stay on the first host", lambda: self._prepare(delay_s), PATIENCE_S)
        if fault == HOST_LOSS:
            with self._bridge.unplugged(first):
                return self._await_answers(others)
        if fault == REMOVAL:
            first.run("ip", "-batch", "-", given="".join(f"address flush to {each}\n" for each in ADDRESSES))
            return self._await_answers(self._hosts)
        self._keepalived[first].terminate()
        first.zraft("cluster", "down")
        gaps = self._await_answers(others)
        self._keepalived[first].wait()
        self._keepalived[first] = _start_keepalived(first)
        first.zraft("cluster", "up", "--detach")
        return gaps

    def _prepare(self, delay_s: float) -> bool:
        """Wait for the moment of a fault; return whether the first host still answers at all addresses."""
        self._gather_addresses()
        self._client.run(sys.executable, "-Sc", AWAIT_ADVERTISEMENT, self._client.address, DEFAULT)
        time.sleep(delay_s)
        recently = time.monotonic() - RECENT_S
        for address in ADDRESSES:
            if {name for name, at in self._answers(address) if at > recently} != {self._first.name}:
                print(f"{address} left its host before the fault; the run is repeated", file=sys.stderr)
                return False
        return True

    def _gather_addresses(self) -> None:
        """Bring all addresses to the first host, and begin a new record. keepalived returns by its priority."""
        if self._first.leader()["node"] != self._first.name:
            self._first.zraft("leader", "--transfer", self._first.name)

        def gathered() -> bool:
            time.sleep(0.1)
            listed = [host.run("ip", "-o", "address") for host in self._hosts]
            return all([f" {each}/" in text for text in listed] == [True, False, False] for each in ADDRESSES)

        eventually("only the first host has the addresses", gathered, SOON_S)
        self._client.run("ip", "neighbour", "flush", "all")  # Two masters of keepalived may leave a wrong entry.
        self._record.write_text("")
        self._await_answers(self._hosts)

    def _await_answers(self, hosts: list[Machine]) -> list[float]:
        """Wait until these hosts answer steadily at all addresses; return the longest gap of each in the record."""
        since, names = time.monotonic(), {host.name for host in hosts}

        def steady() -> bool:
            time.sleep(0.1)
            counts = (sum(at > since and name in names for name, at in self._answers(each)) for each in ADDRESSES)
            return min(counts) >= STEADY_ANSWERS

        eventually("all addresses answer", steady, SOON_S)
        moments = ([at for _, at in self._answers(each)] for each in ADDRESSES)
        return [max(later - earlier for earlier, later in itertools.pairwise(each)) for each in moments]

    def _answers(self, address: str) -> list[tuple[str, float]]:
        rows = map(str.split, self._record.read_text().split("\n")[:-1])
        return [(name, float(at)) for asked, name, at in rows if asked == address]


def _start_keepalived(host: Machine) -> subprocess.Popen[str]:
    priority, file = PRIORITIES[host.name], host.directory / "keepalived.conf"
    state = "MASTER" if priority == max(PRIORITIES.values()) else "BACKUP"
    file.write_text(
        "".join(
            INSTANCE.format(number=number, state=state, priority=priority, address=address, more=more)
            for number, (address, more) in enumerate(INSTANCES.items(), 1)
        )
    )
    files = (f"--use-file={file}", f"--pid={file}.pid", f"--vrrp_pid={file}.vrrp.pid")
    return host.start("keepalived", "--dont-fork", "--vrrp", "--log-console", "--no-syslog", *files)
