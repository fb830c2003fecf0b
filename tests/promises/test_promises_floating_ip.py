"""The floating IP on hosts of a bridge: the page of the manual under faults, and the script alone."""

import json
import os
import random
import re
import signal
import sys
import time

import pytest

from tests.awaiting import FINE_PAUSE_S, SOON_S, eventually
from tests.measuring import LIMIT_S, figures, size
from tests.promises.promises_bridge import needs_bridge
from tests.sandbox import ROOT

pytestmark = [pytest.mark.processes, pytest.mark.timeout(2 * LIMIT_S), needs_bridge]
V4, V6 = "10.0.0.100/24", "fd00::100/64"
SCRIPT = ("env", f"_ZRAFT_PYTHON={sys.executable}", ROOT / "zraft" / "hooks" / "bin" / "zraft-floating-ip")
FAULTS = ("partition", "one-way link", "kill node", "freeze node", "kill script")
LISTENER = """
import socket, sys
SOL_NETLINK, NETLINK_LISTEN_ALL_NSID, RTMGRP_IPV4_IFADDR, RTM_NEWADDR = 270, 8, 0x10, 20
events = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW)
events.setsockopt(SOL_NETLINK, NETLINK_LISTEN_ALL_NSID, 1)
events.bind((0, RTMGRP_IPV4_IFADDR))
with open(sys.argv[1], "w", buffering=1) as file:
    while True:
        data, [(_, _, host)], *_ = events.recvmsg(4096, 64)
        if socket.inet_aton("10.0.0.100") in data:
            print(host.hex(), int.from_bytes(data[4:6], sys.byteorder) == RTM_NEWADDR, file=file)
"""
"""Records the kernel's address events of all hosts. One socket gets them, so their order is the true one."""


def has(host, address=V4):
    return f" {address} " in host.run("ip", "-o", "address")


class Floating:
    """The three hosts of the manual's page."""

    def __init__(self, bridge, place):
        self.bridge, self.hosts, self._events = bridge, [bridge.machine(name) for name in "abc"], place.path / "events"
        bridge.switch.run("ip", "link")  # Gives each host's namespace an id in that of the switch.
        bridge.switch.start(sys.executable, "-c", LISTENER, self._events)
        eventually("the listener", self._events.exists, SOON_S)
        page, token = (ROOT / "zraft" / "docs" / "floating-ip.md").read_text(), ""
        for host, line in zip(self.hosts, re.findall(r"^\w\$ zraft ([^#\n]*)", page, re.MULTILINE), strict=True):
            said = host.zraft(*line.replace("TOKEN", token).split())
            assert "pauses about 2.7 s after the loss of its host" in said
            token = token or re.search(r"zraft1\w+", said)[0]

    def holder(self, but=None):
        return eventually(
            "a host has the address", lambda: next((x for x in self.hosts if x is not but and has(x)), None), SOON_S
        )

    def arrivals(self):
        """Return how often the address has come to a host; fail if two hosts have had it at once."""
        holders, count = set(), 0
        for host, is_added in re.findall(r"(\w+) (True|False)\n", self._events.read_text()):
            count += is_added == "True" and host not in holders
            holders = holders | {host} if is_added == "True" else holders - {host}
            assert len(holders) <= 1, f"two hosts have the address, at arrival {count}"
        return count

    def survive(self, fault):
        leader = self.hosts[0].leader(within_s=90)
        old = next(each for each in self.hosts if each.name == leader["node"])
        eventually("the leader has the address", lambda: has(old), SOON_S)
        others, before, processes = [each for each in self.hosts if each is not old], self.arrivals(), old.processes()
        match fault:
            case "partition":
                self.bridge.cut([old], others)
            case "one-way link":
                self.bridge.cut_one_way(*random.Random(before).sample([[old], others], 2))
            case "kill script":
                os.kill(min(pid for pid, line in processes.items() if "floatingip" in line), signal.SIGKILL)
            case _:
                os.kill(leader["pid"], signal.SIGKILL if fault == "kill node" else signal.SIGSTOP)
        eventually(f"the address returns after: {fault}", lambda: self.arrivals() > before, SOON_S)
        self.bridge.heal()
        if fault == "freeze node":
            os.kill(leader["pid"], signal.SIGCONT)

    def stop(self):
        for host in self.hosts:
            host.zraft("cluster", "down")
        assert self.arrivals() and not any(map(has, self.hosts))


def test_two_hosts_never_have_the_address(bridge, place):
    cluster, faults = Floating(bridge, place), list(FAULTS * size(1, 10))
    assert "pauses about 2.7 s" in cluster.hosts[1].zraft("status")
    random.Random(1).shuffle(faults)
    for fault in faults:
        cluster.survive(fault)
    cluster.stop()
    figures("floating IP", f"{len(faults)} faults, {cluster.arrivals()} arrivals of the address, no overlap")


@pytest.mark.thorough
@pytest.mark.timeout(900)
def test_address_stays_on_a_busy_host(bridge, place, here):
    cluster = Floating(bridge, place)
    cluster.holder()
    before, seconds = cluster.arrivals(), size(10, 600)
    for spinner in [here.start("timeout", seconds, "sh", "-c", "while :; do :; done") for _ in range(os.cpu_count())]:
        spinner.wait()
    assert cluster.holder() and cluster.arrivals() == before
    cluster.stop()


@pytest.fixture
def hosts(bridge):
    made = [bridge.machine(name) for name in "abc"]
    for number, host in enumerate(made, 1):
        host.run("ip", "address", "add", f"fd00::{number}/64", "dev", "line", "nodad")
    return made


def lead(host, address=V4):
    script = host.start(*SCRIPT, address, "leader")
    eventually("the script adds the address", lambda: has(host, address), SOON_S)
    return script


def stop(script):
    script.terminate()
    assert script.wait(10) == 0


@pytest.mark.parametrize("address", [V4, V6])
def test_address_of_a_killed_script_expires_before_the_next_script_adds_it(hosts, address):
    """Without that wait, duplicate address detection left the address unusable in kube-vip#523."""
    a, b, _ = hosts
    lead(a, address).kill()
    script = lead(b, address)
    assert not has(a, address) and "still answers" not in b.output
    stop(script)
    assert not has(b, address)


@pytest.mark.parametrize("address", [V4, V6, "10.0.0.100/25"])
def test_address_is_announced_and_is_no_source(hosts, address):
    """vip-manager#420 announced no IPv6 address, and keepalived#200 lacked the router flag."""
    (a, b, _), ip = hosts, address.partition("/")[0]
    a.run("sh", "-c", "echo 1 > /proc/sys/net/ipv6/conf/line/forwarding")
    b.run("ip", "neighbour", "add", ip, "lladdr", "02:00:00:00:00:01", "dev", "line", "nud", "stale")
    script, mac = lead(a, address), json.loads(a.run("ip", "-json", "link", "show", "line"))[0]["address"]
    entry = f"{mac} router" if address == V6 else mac
    eventually("the neighbour's cache changes", lambda: entry in b.run("ip", "neighbour", "show", ip), SOON_S)
    assert f"src {ip} " not in a.run("ip", "route", "get", ip.replace("100", "101"))
    stop(script)


def test_removed_address_returns_after_the_own_one(hosts):
    """As in keepalived#836 and kube-vip#173: the network service removes foreign addresses."""
    a = hosts[0]
    script = lead(a)
    a.run("ip", "address", "delete", V4, "dev", "line")
    began = time.monotonic()
    eventually("the address is back", lambda: has(a), 2, pause_s=FINE_PAUSE_S)
    figures("floating IP", f"a removed address is back after {time.monotonic() - began:.2f} s")
    a.run("sh", "-c", "ip -4 address flush dev line; sleep 0.6; ip address add 10.0.0.1/24 dev line")
    eventually("the address is back", lambda: has(a), 2)
    assert re.search(f"{V4} .*secondary", a.run("ip", "-o", "address"))
    a.run("ip", "link", "set", "line", "down")
    assert script.wait(10) == 1 and has(a, "10.0.0.1/24") and not has(a)


def test_script_leaves_the_own_address_alone(hosts):
    assert "own address" in hosts[0].run(*SCRIPT, "10.0.0.1/24", "leader", code=1)
    hosts[0].run(*SCRIPT, "10.0.0.1/24", "follower")
    assert has(hosts[0], "10.0.0.1/24")


def test_init_refuses_what_cannot_work_and_writes_nothing(bridge):
    a = bridge.machine("a")
    for host, address, fix in (
        (a, "10.0.0.1/24", "own address"),
        (a, f"{bridge.machine('b').address}/24", "another host answers"),
        (a.under("env", "PATH=/nowhere"), V4, "install iproute2"),
        (a.under("setpriv", "--bounding-set=-net_admin", "--inh-caps=-net_admin"), V4, "needs CAP_NET_ADMIN"),
    ):
        assert fix in host.zraft("init", "--listen", "tcp://10.0.0.1:7100", "--floating-ip", address, code=2)
    assert not any(a.directory.iterdir())
