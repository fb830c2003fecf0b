"""Host names, name servers, IPv6, published ports, and addresses that change."""

import subprocess
import sys

import pytest

from tests.promises.promises_hosts import Host, Network, configure, entry, needs_namespaces, needs_strace
from tests.support.awaiting import SOON_S, eventually
from tests.support.measuring import LIMIT_S
from tests.support.sandbox import ZRAFT, Sandbox

pytestmark = [pytest.mark.processes, pytest.mark.timeout(LIMIT_S), needs_namespaces]

NAMES = "10.0.0.1 one two three\n"
NAMED = [entry(1, "one"), entry(2, "two"), entry(3, "three")]
SILENT = "import socket, signal; s = socket.socket(type=socket.SOCK_DGRAM); s.bind(('', 53)); print(flush=True); signal.pause()"
SLOW = """
import socket, struct, threading
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind(("", 53))
print(flush=True)
while True:
    query, client = server.recvfrom(512)
    question = query[12 : query.index(0, 12) + 5]
    count = int(question[-3] == 1)
    record = struct.pack("!3HIH4B", 0xC00C, 1, 1, 1, 4, 10, 0, 0, 1)
    answer = query[:2] + struct.pack("!5H", 0x8180, 1, count, 0, 0) + question + record * count
    threading.Timer(1, server.sendto, (answer, client)).start()
"""
"""A name server that answers after a second that any name is 10.0.0.1 (RFC 1035, section 4.1)."""


@pytest.fixture
def host(network: Network) -> Host:
    """Return a host that knows `NAMES`, and whose name server is down."""
    made = network.host()
    made.replace_file("/etc/hosts", NAMES)
    made.replace_file("/etc/resolv.conf", "nameserver 127.0.0.1\n")
    return made


def test_silent_name_server_stops_no_majority(host: Host, place: Sandbox):
    configure(place, NAMED)
    *_, third = map(host.node, ("n1", "n2", "n3"))
    host.leader()
    host.start(sys.executable, "-c", SILENT, stdout=subprocess.PIPE).stdout.readline()
    host.replace_file("/etc/hosts", "10.0.0.1 one two\n")
    third.kill()
    for _ in range(3):
        host.zraft("kv", "put", "a", "1", "--timeout", "8")
    assert "started" in host.zraft("events", code=None)


def test_commands_wait_for_a_slow_name_server(host: Host, place: Sandbox):
    configure(place, NAMED)
    for name in ("n1", "n2", "n3"):
        host.node(name)
    host.leader()
    host.replace_file("/etc/hosts", "10.0.0.1 one\n")
    assert "the name two cannot be looked up" in host.zraft("status")
    host.replace_file("/etc/hosts", "")
    host.start(sys.executable, "-c", SLOW, stdout=subprocess.PIPE).stdout.readline()
    for words in ("status", "leader", "events", "monitor --once", "log show n1"):
        host.zraft(*words.split())


def test_start_waits_for_the_name_server(host: Host, place: Sandbox):
    configure(place, [entry(1, "late")])
    node = host.node("n1")
    eventually("it has tried", lambda: "name server" in host.output or node.poll(), SOON_S)
    assert node.poll() is None, host.output
    host.replace_file("/etc/hosts", "10.0.0.1 late\n")
    host.leader(1)


@needs_strace
def test_refused_thread_ends_no_node(host: Host, place: Sandbox):
    configure(place, NAMED)
    first, _ = host.node("n1"), host.node("n2")
    host.leader(2)
    host.inject(first.pid, "clone,clone3:error=EAGAIN")
    eventually("it tries twice to look n3 up", lambda: (place.path / "calls").read_text().count("INJECTED") > 1, SOON_S)
    host.zraft("kv", "put", "a", "1")


@pytest.mark.parametrize("name", ["[::1]", "[fe80::1%line]", "six", "both"])
def test_ipv6(host: Host, place: Sandbox, name: str):
    """The first address of the name "both" belongs to no host."""
    for address in ("fd00::1", "fe80::1"):
        host.run("ip", "address", "add", f"{address}/64", "dev", "line", "nodad")
    host.replace_file("/etc/hosts", "10.0.0.9 both\nfd00::1 six both\n")
    configure(place, [entry(1, name), entry(2, name)])
    host.node("n1")
    host.node("n2")
    host.leader(2)
    host.zraft("kv", "put", "a", "1")


def test_ipv4_listener_for_an_ipv6_endpoint_is_pointed_out(host: Host, place: Sandbox):
    configure(place, [entry(1, "[::1]", listen="0.0.0.0")])
    host.node("n1")
    eventually("it names the fix", lambda: 'set listen: "[::]"' in host.output, SOON_S)


def test_own_name_on_loopback_is_explained(host: Host, place: Sandbox):
    host.replace_file("/etc/hosts", "127.0.1.1 one\n10.0.0.2 two three\n")
    configure(place, NAMED)
    assert "/etc/hosts" in host.zraft("node", "run", "--id", "n1", code=2, within_s=20)


def test_node_behind_a_published_port(host: Host, network: Network, place: Sandbox):
    configure(place, [entry(1, "10.0.0.1", 9_000)])
    published = configure(place, [entry(1, "10.0.0.9")], "published.yaml")
    host.under("env", "ZRAFT_CONTAINER_PORT=9000").node("n1", "--config", published)
    network.host().leader(1)


def test_changed_port_is_pointed_out(host: Host, place: Sandbox):
    configure(place, NAMED)
    *_, third = map(host.node, ("n1", "n2", "n3"))
    host.leader()
    third.terminate()
    third.wait()
    host.node("n3", "--config", configure(place, [*NAMED[:2], entry(3, "three", 8_000)], "moved.yaml"))
    eventually(
        "a line has both", lambda: any(":7030" in line and ":8000" in line for line in host.output.splitlines()), SOON_S
    )


def test_changed_own_address_is_pointed_out(host: Host, place: Sandbox):
    """After a restart at the new address, a command that follows the events finds the node again."""
    configure(place, NAMED)
    node = host.node("n1")
    host.start(*ZRAFT, "events", "--follow", "--json")
    eventually("its start is shown", lambda: '"started"' in host.output, SOON_S)
    host.run("ip", "address", "add", "10.0.0.7/24", "dev", "line")
    host.replace_file("/etc/hosts", "10.0.0.7 one\n")
    eventually("it says so", lambda: "is tcp://10.0.0.7:7010 now" in host.output, SOON_S)
    node.terminate()
    node.wait()
    host.node("n1")
    eventually("its second start is shown", lambda: host.output.count('"started"') == 2, SOON_S)
