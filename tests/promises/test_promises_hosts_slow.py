"""What a slow network carries: 1 Mbit/s, and 200 ms there and back."""

import time

import pytest

from tests.promises.promises_hosts import Host, Network, configure, entry, needs_namespaces
from tests.support.awaiting import FINE_PAUSE_S, SOON_S, eventually
from tests.support.measuring import LIMIT_S, figures, size
from tests.support.sandbox import ZRAFT, Sandbox

pytestmark = [pytest.mark.processes, pytest.mark.timeout(LIMIT_S), needs_namespaces]

DISTANT = {"heartbeat": {"interval_ms": 200}, "election": {"timeout_lower_ms": 1_000, "timeout_upper_ms": 2_000}}
"""What the documentation asks for between nodes that are 200 ms apart."""
PATIENT = ("--timeout", "50")


def distant_client(network: Network, place: Sandbox, rate: str, round_trip_s: float) -> tuple[Host, Host]:
    """Start three nodes on one host; return it, and another one."""
    network.round_trip_s = round_trip_s
    near, far = network.host(rate), network.host(rate)
    configure(place, [entry(n, "10.0.0.1") for n in (1, 2, 3)], limits={"value_bytes_max": 8 << 20}, **DISTANT)
    for name in ("n1", "n2", "n3"):
        near.node(name)
    near.leader()
    return near, far


@pytest.mark.parametrize(
    ("rate", "round_trip_s", "length"),
    [("12mbit", 0.0, 7_000_000), pytest.param("1mbit", 0.2, 1 << 20, marks=pytest.mark.thorough)],
)
def test_long_value_crosses_once(network: Network, place: Sandbox, rate: str, round_trip_s: float, length: int):
    _, far = distant_client(network, place, rate, round_trip_s)
    began = time.monotonic()
    far.zraft("kv", "put", "long", "-", *PATIENT, given="x" * length)
    figures("slow client", f"a put of {length:,} bytes at {rate}: {time.monotonic() - began:.1f} s")
    assert len(far.zraft("kv", "get", "long", *PATIENT)) == length
    assert network.carried < 2.5 * length


def test_distant_client_sees_status_and_changes(network: Network, place: Sandbox):
    near, far = distant_client(network, place, "1mbit", 0.2)
    far.leader()
    value = "x" * size(10, 1 << 20)
    revision = near.zraft("kv", "put", "key", "-", given=value).strip()
    far.start(*ZRAFT, "kv", "watch", "key", "--from-revision", revision)
    eventually("the watch shows the change", lambda: f"{revision} put key {value}" in far.output, SOON_S)


@pytest.mark.thorough
def test_other_commands_of_a_distant_client(network: Network, place: Sandbox):
    near, far = distant_client(network, place, "1mbit", 0.2)
    near.zraft("kv", "put", "long", "-", given="x" * (1 << 20))
    for words in ("leader", "leaders", "elections", "events", "member list", "lock job --ttl 20 -- true"):
        assert "zraft:" not in far.zraft(*words.split())
    far.zraft("snapshot", "save", "saved")
    assert network.carried < 1.5 * (1 << 20)


def test_long_value_costs_no_leadership(network: Network, place: Sandbox):
    """It takes the leader several election timeouts to send it."""
    network.round_trip_s = 0.2
    hosts = {f"n{n}": network.host("1mbit") for n in (1, 2, 3)}
    configure(place, [entry(n, f"10.0.0.{n}") for n in (1, 2, 3)], **DISTANT)
    for name, host in hosts.items():
        host.node(name)
    before = hosts["n1"].leader(within_s=40)
    near, length, began = hosts[before["node"]], size(400_000, 1 << 20), time.monotonic()
    near.zraft("kv", "put", "long", "-", "--node", before["node"], *PATIENT, given="x" * length)
    figures("slow nodes", f"a put of {length:,} bytes: {time.monotonic() - began:.1f} s")
    assert near.leader()["term"] == before["term"]


@pytest.mark.thorough
@pytest.mark.parametrize("snapshot_bytes", [1 << 16, 1 << 24], ids=["by a snapshot", "by entries"])
def test_distant_node_catches_up(network: Network, place: Sandbox, snapshot_bytes: int):
    network.round_trip_s = 0.2
    near, far = network.host("1mbit"), network.host("1mbit")
    nodes = [entry(1, "10.0.0.1"), entry(2, "10.0.0.1"), entry(3, "10.0.0.2", priority=0)]
    configure(place, nodes, storage={"snapshot_bytes": snapshot_bytes}, **DISTANT)
    *_, distant = near.node("n1"), near.node("n2"), far.node("n3")
    near.leader(within_s=40)
    distant.terminate()
    distant.wait()
    for number in range(10):
        near.zraft("kv", "put", str(number), "-", *PATIENT, given="x" * 100_000)
    wanted, before, began = near.leader(2)["commit_index"], network.carried, time.monotonic()
    far.node("n3")
    eventually(
        "n3 has all", lambda: (far.statuses()["n3"].get("last_applied") or 0) >= wanted, 60, pause_s=FINE_PAUSE_S
    )
    figures("slow follower", f"catches up with 1 MB: {time.monotonic() - began:.1f} s")
    assert ("installed snapshot" in far.output) == (snapshot_bytes < 1_000_000)
    assert network.carried - before < 1_600_000


def test_leader_whose_long_packets_are_lost_is_replaced(network: Network, place: Sandbox):
    """Its heartbeats are short enough."""
    hosts = {f"n{n}": network.host() for n in (1, 2, 3)}
    configure(place, [entry(n, f"10.0.0.{n}") for n in (1, 2, 3)])
    for name, host in hosts.items():
        host.node(name)
    leader = hosts.pop(hosts["n1"].leader()["node"])
    leader.run(
        "tc", "qdisc", "add", "dev", "line", "root", "tbf", "rate", "100mbit", "burst", "1400", "latency", "50ms"
    )
    began = time.monotonic()
    hosts.popitem()[1].zraft("kv", "put", "long", "x" * 4_000, "--timeout", "9")
    figures("wrong MTU", f"a put takes {time.monotonic() - began:.1f} s")
