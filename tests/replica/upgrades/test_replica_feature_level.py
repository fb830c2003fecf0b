"""The feature level: raised as soon as that is safe, and kept from nodes that do not."""

import pytest

from tests.replica.virtual_cluster import ELECTION_MS, VirtualCluster
from tests.replica.virtual_members import at, found, listed, pretend_older
from tests.replica.virtual_state import levels
from zraft.errors import ConfigError, StorageError
from zraft.machines import feature_level
from zraft.machines.kv.commands import (
    UNKNOWN_COMMAND,
    Range,
    Transaction,
    Write,
    decode_found,
    decode_transaction,
    encode,
)
from zraft.machines.state import Machines
from zraft.raft.types import FEATURE_LEVEL, FEATURE_LEVEL_MIN, Entry, EntryKind
from zraft.replica.upgrades.feature_level import AGREEING
from zraft.wire.requests import Batch, Commands, DrainRequest, JobStopRequest, Joining, MembershipChange, Outcome

PUT = Transaction([], [Write(b"a", b"1")], [])


def test_new_cluster_with_a_member_down_rises_after_an_election_timeout() -> None:
    """Until then, a client is told to ask again. It never gets the rules of level 0, which has no locks."""
    cluster = VirtualCluster()
    cluster["n1"].start()
    cluster["n2"].start()
    leader = cluster.led()
    session = cluster.open_session(leader)
    reply = cluster.call(leader, Commands(0), cluster.batch(session, PUT))
    assert (reply.outcome, reply.message) == (Outcome.REFUSED, AGREEING)
    assert cluster.answered(cluster.read(leader, Range(b"a"))).message == AGREEING
    cluster.run(ELECTION_MS[1] + 200)
    (answer,) = cluster.call(leader, Commands(0), cluster.batch(session, PUT)).result
    assert decode_transaction(answer[1:]).succeeded
    cluster["n3"].start()
    cluster.until(lambda: levels(cluster) == [FEATURE_LEVEL] * 3, "the third node has caught up")


def test_level_stays_while_a_member_answers_that_does_not_know_it() -> None:
    """Requests that need it are refused with the name of that member; others work."""
    cluster = VirtualCluster()
    cluster["n1"].start()
    cluster["n2"].start()
    leader = cluster.led()
    cluster["n3"].start()
    pretend_older(cluster["n3"], FEATURE_LEVEL_MIN - 1)
    cluster.run(3_000)
    session = cluster.open_session(leader)
    why = "the upgrade of the cluster is not finished: n3 runs a version of zraft that is too old; stop and upgrade it"
    (answer,) = cluster.call(leader, Commands(0), cluster.batch(session, PUT)).result
    assert answer == f"\x01{UNKNOWN_COMMAND}; {why}".encode()
    assert cluster.call(leader, JobStopRequest(0, True)).message == why
    assert cluster.call(leader, DrainRequest(0, "n3", True)).message == why
    assert cluster.answered(cluster.put(leader, session, b"b")).result == [b"\x00\x01"]
    assert levels(cluster) == [0, 0, 0]
    cluster["n3"].kill()
    cluster.until(lambda: leader.machines.feature_level == FEATURE_LEVEL, "the others go on without n3")


def test_level_above_the_minimum_waits_for_all_members(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zraft.replica.upgrades.feature_level.FEATURE_LEVEL_MIN", FEATURE_LEVEL - 1)
    cluster = VirtualCluster()
    cluster["n1"].start()
    cluster["n2"].start()
    cluster.run(5_000)
    assert cluster.led().machines.feature_level == FEATURE_LEVEL - 1
    cluster["n3"].start()
    pretend_older(cluster["n3"], FEATURE_LEVEL - 1)
    cluster.run(5_000)
    assert levels(cluster) == [FEATURE_LEVEL - 1] * 3
    cluster["n3"].kill()
    cluster["n3"].start()
    cluster.until(lambda: levels(cluster) == [FEATURE_LEVEL] * 3, "all nodes have the newest level")


def test_new_cluster_begins_at_revision_1() -> None:
    """So its first change has revision 2, as in etcd."""
    cluster = VirtualCluster().start()
    cluster.until(lambda: levels(cluster) == [FEATURE_LEVEL] * 3, "all nodes have the newest level")
    leader = cluster.settled()
    (answer,) = cluster.answered(cluster.read(leader, Range(b"a"))).result
    assert decode_found(answer[1:]).revision == 1
    assert cluster.answered(cluster.put(leader, cluster.open_session(leader), b"a")).result == [b"\x00\x02"]


def test_older_node_that_joins_gets_no_entries() -> None:
    cluster = VirtualCluster(spares=1).start()
    cluster.until(lambda: levels(cluster)[:3] == [FEATURE_LEVEL] * 3, "all members have the newest level")
    pretend_older(cluster["n4"])
    leader = cluster.settled()
    cluster.ask(leader, MembershipChange(0, add=(Joining("n4", at("n4")),)))
    cluster.run(5_000)
    assert cluster["n4"].replica.raft.log.last_index == 0
    assert found(listed(cluster), "n4").too_old
    cluster["n4"].kill()
    cluster["n4"].start()
    cluster.until(lambda: levels(cluster) == [FEATURE_LEVEL] * 4, "n4 has caught up")
    assert not found(listed(cluster), "n4").too_old


def test_level_is_in_snapshots_only_once_it_was_raised() -> None:
    cluster = VirtualCluster().start()
    cluster.until(lambda: levels(cluster) == [FEATURE_LEVEL] * 3, "all nodes have the newest level")
    node = cluster.settled()
    before = Machines({"kv": type(node.machines.store)()})
    assert b"requires-zraft" not in b"".join(before.snapshot())
    chunks = list(node.machines.snapshot())
    before.restore(chunks)
    assert (before.feature_level, list(before.snapshot())) == (FEATURE_LEVEL, chunks)


def test_newer_level_stops_a_node_with_its_cure(monkeypatch: pytest.MonkeyPatch) -> None:
    """In the log and in a snapshot: its state would differ from that of the others."""
    raised = Machines({})
    data = encode(Batch(0, 0, feature_level.MACHINE, [feature_level.encode(1)]))
    assert raised.apply(Entry(1, 1, EntryKind.COMMAND, 0, data)).outcome == Outcome.DONE
    monkeypatch.setattr(feature_level, "FEATURE_LEVEL", 0)
    for act in (
        lambda: Machines({}).apply(Entry(1, 1, EntryKind.COMMAND, 0, data)),
        lambda: Machines({}).restore(raised.snapshot()),
    ):
        with pytest.raises(ConfigError, match="install the version that the other nodes run"):
            act()
    with pytest.raises(StorageError, match="not a feature level"):
        feature_level.read(b"\xa1x")
