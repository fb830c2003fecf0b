"""Under a steady churn of clients, locks, leases, watches and leaders, a node's memory levels off."""

import gc
import sys
from collections import Counter, deque
from types import FunctionType, ModuleType

import pytest

from tests.replica.virtual_cluster import VirtualCluster, VirtualNode
from tests.replica.virtual_watches import watch
from zraft.machines.kv import history
from zraft.machines.kv.commands import LEASE_TIMES, Grant, KeepAlive, Revoke, Transaction, Watch, Write, encode
from zraft.replica.divergence import checksums
from zraft.wire.requests import CloseSession, Commands, OpenSession, Queries, TransferRequest

pytestmark = pytest.mark.long
ROUNDS, CLIENTS = 12, 6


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


def churn(cluster: VirtualCluster, number: int) -> None:
    """Let new clients watch, lock and renew; half of them vanish without a word. Then transfer leadership."""
    leader = cluster.settled()
    for lease in range(number * CLIENTS + 1, (number + 1) * CLIENTS + 1):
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
    cluster.run(3_000)
    cluster.call(leader, TransferRequest(0))
    cluster.led(other_than=leader.id)


def test_memory_after_ten_times_the_rounds_is_the_same(monkeypatch):
    """The bounds of history, log, sessions and checksums are small here, so that the first rounds reach them."""
    monkeypatch.setattr(checksums, "KEPT_MAX", 64)
    monkeypatch.setattr(history, "BLOCK_CHANGES", 10)
    cluster = VirtualCluster(snapshot_bytes=1 << 11, office=True)
    for node in cluster.ids:
        cluster.options[node] = {"limits": {"history_bytes_max": 6_000}, "sessions": {"ttl_ms": 5_000}}
    cluster.start()
    early, late = Counter(), Counter()
    for number in range(10 * ROUNDS):
        churn(cluster, number)
        if number < 2 * ROUNDS or number >= 9 * ROUNDS:
            most = early if number < 2 * ROUNDS else late
            most |= sizes(cluster["n1"])
    assert not {holder: (early[holder], size) for holder, size in late.items() if size > 1.5 * early[holder] + 1_000}
