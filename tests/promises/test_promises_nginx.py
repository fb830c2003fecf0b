"""The page "Coming from keepalived": Debian's nginx at two addresses, on hosts with two interfaces, under faults."""

import os
import random
import signal
import time
from contextlib import contextmanager, suppress

import pytest

from tests.promises.promises_bridge import Bridge, needs_bridge
from tests.promises.promises_pages import WAIT_S, AddressRecord, Reader, await_verdict, blocks, verdict_at
from tests.support.awaiting import eventually
from tests.support.measuring import LIMIT_S, figures, size
from tests.support.networktools import needs_root_and

pytestmark = [
    pytest.mark.processes,
    pytest.mark.timeout(2 * LIMIT_S),
    needs_bridge,
    needs_root_and("nginx", "curl", untested="nginx with an address is"),
]
ADDRESSES = ("10.0.1.100", "fd00:1::100")
STARTS_WITHIN_S = 5
"""A new leader is OK for a moment before its script has started."""
OWN_FILES = """
cp -a /etc/nginx nginx && mount --bind nginx /etc/nginx
for each in /run /var/log/nginx /var/lib/nginx /etc/nginx/sites-enabled; do mount -t tmpfs none $each; done
echo "server { $0 return 200 $(hostname); }" > /etc/nginx/sites-enabled/site
"""


class Site:
    def __init__(self, of_nodes, of_clients):
        self.of_nodes, self.of_clients = of_nodes, of_clients
        *self.hosts, self.client = map(of_nodes.machine, ("a", "b", "c", "client"))
        for number, host in enumerate(of_nodes.machines, 1):
            of_clients.plug(host, f"10.0.1.{number}/24", f"fd00:1::{number}/64")
        for host in self.hosts:
            host.run("sh", "-ec", OWN_FILES, blocks("keepalived", "nginx")[0])
        self.record = AddressRecord(of_clients, *ADDRESSES)
        Reader(*self.hosts).follow(blocks("keepalived", "sh")[0])

    def server(self):
        """Return the host whose page a client gets at both addresses; None if there is none."""
        urls = (f"[{each}]" if ":" in each else each for each in ADDRESSES)
        pages = {self.client.run("curl", "-s", "--max-time", "1", url, code=None) for url in urls}
        return next((host for host in self.hosts if {host.name} == pages), None)

    def settle(self):
        await_verdict(self.hosts[0], "OK")
        return eventually("a page, since the verdict is OK", self.server, STARTS_WITHIN_S)


def signal_all(host, word, number):
    for pid in map(int, host.run("pgrep", "--ns", str(host.pid), "--nslist", "net", "-f", word).split()):
        with suppress(ProcessLookupError):
            os.kill(pid, number)


@contextmanager
def nginx_killed(_site, host):
    signal_all(host, "^nginx: master", signal.SIGKILL)
    yield "OK"


@contextmanager
def nginx_hung(_site, host):
    signal_all(host, "^nginx", signal.SIGSTOP)
    yield "OK"


@contextmanager
def without_carrier(bridge, host):
    bridge.set_carrier(host, is_up=False)
    yield "DEGRADED"
    bridge.set_carrier(host, is_up=True)


def clients_link_down(site, host):
    return without_carrier(site.of_clients, host)


def nodes_link_down(site, host):
    return without_carrier(site.of_nodes, host)


@contextmanager
def power_off(_site, host):
    host.power_off()
    yield "DEGRADED"
    host.power_on()
    host.zraft("cluster", "up", "--detach")


@contextmanager
def zraft_killed(_site, host):
    for number in (signal.SIGSTOP, signal.SIGKILL):
        signal_all(host, "zraft", number)
    yield "DEGRADED"
    host.power_off()  # Nothing was left to end the workers of nginx.
    host.power_on()
    host.zraft("cluster", "up", "--detach")


@contextmanager
def drain(_site, host):
    host.zraft("member", "drain", host.name)
    yield "OK"
    host.zraft("member", "undrain", host.name)


@contextmanager
def address_removed(site, host):
    host.run("ip", "address", "flush", "to", ADDRESSES[site.record.arrivals() % 2])
    yield "OK"


ON_ANY = (clients_link_down, nodes_link_down, power_off, zraft_killed, drain)
ON_SERVER = (nginx_killed, nginx_hung, address_removed)
SHORT = [(clients_link_down, True), (nginx_killed, True), (nginx_hung, True)]


def draw(count):
    chance = random.Random(count)
    kinds = [*((each, True) for each in ON_SERVER + ON_ANY), *((each, False) for each in ON_ANY)]
    return chance.sample(kinds + chance.choices(kinds[: -len(ON_ANY)], k=count - len(kinds)), count)


def test_addresses_and_nginx_move_together(bridge, here):
    site, faults = Site(bridge, Bridge(here)), size(SHORT, draw(40))
    try:
        for fault, hits_server in faults:
            server = site.settle()
            host = server if hits_server else next(each for each in site.hosts if each is not server)
            other, began = next(each for each in site.hosts if each is not host), time.monotonic()
            spared = None if fault is address_removed else host
            with fault(site, host) as level:
                eventually("a page at both addresses", lambda x=spared: site.server() not in (None, x), WAIT_S)
                gap_s = time.monotonic() - began
                await_verdict(other, level)
                assert site.server() or not verdict_at(other).startswith("OK")
            figures("nginx", f"{fault.__name__} of {'the server' if hits_server else 'a standby'}: {gap_s:.1f} s")
        site.settle()
        figures("nginx", f"{len(faults)} faults, {site.record.arrivals()} arrivals of an address, no overlap")
    finally:
        for host in site.hosts:
            host.power_off()  # nginx has none of the variables by which the place finds its processes.
            print(host.run("tail", "-n", "40", f".zraft/log/{host.name}.log", code=None))
