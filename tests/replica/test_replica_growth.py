"""Under a steady churn of clients, locks, leases, watches and leaders, a node's memory levels off."""

import gc
import sys
from collections import Counter, deque
from types import FunctionType, ModuleType

import pytest

from tests.replica.virtual_cluster import VirtualCluster, VirtualNode
from tests.replica.virtual_watches import watch
from zraft.machines.kv import history
from zraft.machines.kv.commands import LEASE_TIMES, Grant, KeepAlive, Range, Revoke, Transaction, Watch, Write, encode
from zraft.replica.divergence import checksums
from zraft.wire import events
from zraft.wire.requests import CloseSession, Commands, From, OpenSession, Queries, TransferRequest

pytestmark = pytest.mark.long
ROUNDS, CLIENTS, ROUND_MS = 12, 6, 3_000


def sizes(node: VirtualNode) -> Counter[str]:
    """Return the bytes that a replica reaches, by the attribute that holds them; without the rig's disk and records."""
    seen, waiting, found = (
        {id(each) for each in (node, node.cluster, node.disk, node.guard, node.events)},
        deque(),
        Counter(),
    )
    waiting.append((node.replica, ""))
    while waiting:
        thing, holder = waiting.popleft()
        if id(thing) in seen or isinstance(thing, type | ModuleType | FunctionType):
            continue
        seen.add(id(thing))
        found[holder] += sys.getsizeof(thing)
        if hasattr(thing, "__dict__"):
            waiting += [(value, f"{type(thing).__name__}.{name}") for name, value in vars(thing).items()]
        else:
            waiting += [(each, holder) for each in gc.get_referents(thing)]
    return found


def numbers(round: int) -> range:
    """Return numbers for the clients or leases of a round; no other round has them."""
    return range(round * CLIENTS + 1, (round + 1) * CLIENTS + 1)


def new_clients(cluster: VirtualCluster, leader: VirtualNode, round: int) -> None:
    """Let new clients watch, lock and renew; half of them vanish without a word.

    A node that never leads kept each lease in etcd#11495.
    """
    for lease in numbers(round):
        name = b"client %d" % lease

        def call(request, batch=None, name=name):
            return cluster.answered(cluster.ask(leader, request, batch, name))

        session = call(OpenSession(0)).result
        watch(cluster, cluster.running[lease % 3], Watch(0, [(name, name + b"~")]), name)
        lock = Transaction([], [Write(b"lock %d/%x" % (lease, lease), b"", lease)], [])
        call(Commands(0), cluster.batch(session, Grant(lease, 2), lock))
        call(Queries(0, LEASE_TIMES, [encode(KeepAlive([lease]))]))
        if lease % 2:
            call(Commands(0), cluster.batch(session, Revoke(lease)))
            call(CloseSession(0, session))


def new_clients_and_leaders(cluster: VirtualCluster, leader: VirtualNode, round: int) -> None:
    new_clients(cluster, leader, round)
    cluster.run(ROUND_MS)
    cluster.call(leader, TransferRequest(0))
    cluster.led(other_than=leader.id)


def abandoned_watches(cluster: VirtualCluster, leader: VirtualNode, round: int) -> None:
    """Let clients vanish while nothing is written. Only a change removed their watches in etcd#328."""
    for number in numbers(round):
        name = b"client %d" % number
        watch(cluster, cluster.running[number % 3], Watch(0, [(name, name + b"~")]), name)


def replaced_watches(cluster: VirtualCluster, leader: VirtualNode, round: int) -> None:
    """Let a client stay, and watch ever new keys. Its closed watches were kept in etcd#11350."""
    for number in numbers(round):
        key = b"key %d/" % number
        watch(cluster, leader, Watch(0, [(key, key + b"~")]))
        cluster.run(10)


def lease_for_each_put(cluster: VirtualCluster, leader: VirtualNode, round: int) -> None:
    """Move one key from lease to lease, as in dolphinscheduler#14008. The leases end long before their TTL."""
    session = cluster.open_session(leader)
    for lease in numbers(round):
        put = Transaction([], [Write(b"worker", b"", lease)], [])
        cluster.call(leader, Commands(0), cluster.batch(session, Grant(lease, 86_400), put))
    cluster.call(leader, Commands(0), cluster.batch(session, *map(Revoke, numbers(round))))


def reads_without_a_leader(cluster: VirtualCluster, leader: VirtualNode, round: int) -> None:
    """Read at a follower that is cut off. Such reads waited for ever in tikv#5316."""
    follower = next(node for node in cluster.running if node is not leader)
    cluster.isolate(follower.id)
    for number in numbers(round):
        cluster.ask(follower, Queries(0, "kv", [encode(Range(b"key"))], From.ANY), client=b"client %d" % number)
    cluster.run(ROUND_MS)
    cluster.heal()


@pytest.mark.parametrize(
    "churn",
    [
        new_clients_and_leaders,
        new_clients,
        abandoned_watches,
        replaced_watches,
        lease_for_each_put,
        reads_without_a_leader,
    ],
)
def test_memory_after_ten_times_the_rounds_is_the_same(monkeypatch, churn):
    """The bounds of history, log, sessions, checksums and events are small here, so that the first rounds reach them."""
    monkeypatch.setattr(checksums, "KEPT_MAX", 64)
    monkeypatch.setattr(events, "RECENT_MAX", 64)
    monkeypatch.setattr(history, "BLOCK_CHANGES", 10)
    cluster = VirtualCluster(snapshot_bytes=1 << 11, script_lease=True)
    for node in cluster.ids:
        cluster.options[node] = {"limits": {"history_bytes_max": 6_000}, "sessions": {"ttl_ms": 5_000}}
    cluster.start()
    early, late = Counter(), Counter()
    for number in range(10 * ROUNDS):
        churn(cluster, cluster.settled(), number)
        cluster.run(ROUND_MS)
        if number < 2 * ROUNDS or number >= 9 * ROUNDS:
            most = early if number < 2 * ROUNDS else late
            for node in cluster.running:
                most |= sizes(node)
    assert not {holder: (early[holder], size) for holder, size in late.items() if size > 1.5 * early[holder] + 1_000}
