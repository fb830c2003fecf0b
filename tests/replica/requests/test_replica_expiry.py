"""Leases of the store: they end in time, and not before, whatever happens to the leader."""

import pytest

from tests.replica.virtual_cluster import VirtualCluster
from tests.replica.virtual_expiry import LEASE, cluster, grant, keys, left_ms
from zraft.machines.kv.commands import (
    LEASE_TIMES,
    Grant,
    KeepAlive,
    Revoke,
    Transaction,
    User,
    Write,
    decode_times,
    encode,
    for_user,
)
from zraft.wire.requests import Commands, From, Outcome, Queries, TransferRequest

pytestmark = pytest.mark.medium

__all__ = ["cluster"]


def test_keys_go_with_their_lease_in_one_revision(cluster: VirtualCluster) -> None:
    began = grant(cluster, 2)
    before = cluster["n1"].machines.store.revision
    cluster.until(lambda: not keys(cluster["n1"]), "the keys are gone")
    assert 2_000 <= cluster.now - began <= 2_500
    assert cluster["n1"].machines.store.revision == before + 1
    assert left_ms(cluster) == -1


def test_lease_lasts_while_it_is_kept_alive(cluster: VirtualCluster) -> None:
    began = grant(cluster, 3)
    for _ in range(5):
        cluster.run(1_500)
        assert left_ms(cluster, renews=False) <= 1_600, "the leader begins to count within a heartbeat"
        assert left_ms(cluster) == 3_000
    last = cluster.now
    cluster.until(lambda: not keys(cluster["n2"]), "the keys are gone")
    assert last - began > 7_000
    assert 3_000 <= cluster.now - last <= 3_500


def test_new_leader_gives_leases_their_full_time(cluster: VirtualCluster) -> None:
    grant(cluster, 5)
    cluster.run(3_000)
    leader = cluster.settled()
    leader.kill()
    successor = cluster.led(other_than=leader.id)
    led = cluster.now
    cluster.until(lambda: not keys(successor), "the keys are gone")
    assert 5_000 <= cluster.now - led <= 5_500


def test_node_that_leads_again_begins_to_count_anew(cluster: VirtualCluster) -> None:
    grant(cluster, 3)
    first = cluster.settled()
    second = next(node for node in cluster.nodes.values() if node is not first)
    assert cluster.call(first, TransferRequest(0, second.id)).outcome == Outcome.DONE
    cluster.until(lambda: second.replica.raft.is_established, "the other leads")
    for _ in range(3):
        cluster.run(2_000)
        assert left_ms(cluster) == 3_000
    assert cluster.call(second, TransferRequest(0, first.id)).outcome == Outcome.DONE
    cluster.until(lambda: first.replica.raft.is_established, "the first one leads again")
    cluster.run(2_000)
    assert left_ms(cluster) == 3_000


def test_lease_cannot_be_saved_once_its_end_is_proposed(cluster: VirtualCluster) -> None:
    """The end is in the log, but slow disks keep it from being committed."""
    grant(cluster, 2)
    leader = cluster.settled()
    others = [node for node in cluster.nodes.values() if node is not leader]
    for node in others:
        node.disk.stalled = True
    cluster.run(2_200)
    assert leader.machines.leases, "its end is not committed"
    reply = cluster.answered(cluster.read(leader, KeepAlive([LEASE]), machine=LEASE_TIMES))
    assert decode_times(reply.result[0][1:]) == [-1]
    for node in others:
        node.disk.stalled = False
    cluster.until(lambda: not keys(leader), "the keys are gone")


def test_deposed_leader_keeps_nothing_alive(cluster: VirtualCluster) -> None:
    """Its successor has ended the lease; the answer waits for a quorum, and so never comes."""
    grant(cluster, 2)
    old = cluster.settled()
    cluster.isolate(old.id)
    asked = cluster.read(old, KeepAlive([LEASE]), machine=LEASE_TIMES)
    successor = cluster.led(other_than=old.id)
    cluster.until(lambda: not keys(successor), "the keys are gone")
    cluster.heal()
    assert cluster.answered(asked).outcome == Outcome.REFUSED
    assert left_ms(cluster) == -1


def test_lease_that_is_granted_again_has_its_own_time(cluster: VirtualCluster) -> None:
    grant(cluster, 2)
    cluster.until(lambda: not keys(cluster["n1"]), "the keys are gone")
    began = grant(cluster, 4)
    cluster.until(lambda: not keys(cluster["n1"]), "the keys are gone again")
    assert 4_000 <= cluster.now - began <= 4_500


@pytest.mark.parametrize("early_ms", [0.5, 1, 2, 3])
@pytest.mark.parametrize("batches", [1, 3])
@pytest.mark.parametrize(
    "revoke", [Revoke(LEASE), for_user(User("ann"), encode(Revoke(LEASE)))], ids=["plain", "of a user"]
)
def test_expiry_spares_a_new_lease_of_that_number(
    cluster: VirtualCluster, early_ms: float, batches: int, revoke
) -> None:
    """The old lease runs out while its revocation and the new grant are in the log."""
    grant(cluster, 2)
    leader = cluster.settled()
    session = cluster.open_session(leader)
    cluster.run(leader.replica.pending.expiry.deadline - early_ms - cluster.now)
    commands = [revoke, Grant(LEASE, 600), Transaction([], [Write(b"new", b"1", LEASE)], [])]
    parts = [commands] if batches == 1 else [[command] for command in commands]
    asked = [cluster.ask(leader, Commands(0), cluster.batch(session, *part)) for part in parts]
    assert [answer[0] for id in asked for answer in cluster.answered(id).result] == [0, 0, 0]
    cluster.run(5_000)
    assert keys(leader) == [b"new"]
    assert left_ms(cluster) == 600_000


@pytest.mark.parametrize("command", [Revoke(LEASE), Grant(LEASE, 600), b"\xc1"], ids=["revoke", "grant", "garbage"])
def test_lease_ends_though_the_log_holds_a_void_command(cluster: VirtualCluster, command: object) -> None:
    """The command is in the log when the lease runs out, and changes nothing: its session does not exist."""
    grant(cluster, 2)
    leader = cluster.settled()
    cluster.run(leader.replica.pending.expiry.deadline - 1 - cluster.now)
    assert cluster.call(leader, Commands(0), cluster.batch(999, command)).outcome == Outcome.SESSION_EXPIRED
    cluster.until(lambda: not keys(leader), "the keys are gone", within_ms=200)


def test_only_the_leader_knows_how_long_leases_last(cluster: VirtualCluster) -> None:
    leader = cluster.settled()
    reply = cluster.call(leader, Queries(0, LEASE_TIMES, [b""], From.STALE))
    assert (reply.outcome, reply.message) == (Outcome.INVALID, "only the leader knows how long leases last")
    (answer,) = cluster.call(leader, Queries(0, LEASE_TIMES, [b"\xc1"])).result
    assert answer == b"\x01not a question about leases"
