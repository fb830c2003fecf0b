"""The feature level: raised once all members know it, and kept from nodes that do not."""

import pytest

from tests.replica.virtual_cluster import VirtualCluster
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
from zraft.raft.types import FEATURE_LEVEL, Entry, EntryKind
from zraft.wire.requests import Batch, Commands, Joining, MembershipChange, Outcome

PUT = Transaction([], [Write(b"a", b"1")], [])


def test_level_rises_once_all_members_know_it() -> None:
    """Until then, commands that need it are refused with the names of the members that lag; others work."""
    cluster = VirtualCluster()
    for node in cluster.nodes.values():
        node.start()
        pretend_older(node) if node.id != "n1" else None
    leader = cluster.led()
    session = cluster.open_session(leader)
    reply = cluster.call(leader, Commands(0), cluster.batch(session, PUT))
    older = ", ".join(sorted({"n2", "n3"} - {leader.id}))
    (answer,) = reply.result
    assert answer.startswith(b"\x01" + UNKNOWN_COMMAND.encode())
    assert answer.endswith(f"some run an older version, or do not answer: {older}".encode())
    assert cluster.answered(cluster.put(leader, session, b"b")).result == [b"\x00\x01"]
    assert levels(cluster) == [0, 0, 0]
    for id in ("n2", "n3"):
        cluster[id].kill()
        cluster.run(3_000)
        cluster[id].start()
        cluster.settled()
    cluster.until(lambda: levels(cluster) == [FEATURE_LEVEL] * 3, "all nodes have the newest level")
    leader = cluster.settled()
    (answer,) = cluster.call(leader, Commands(0), cluster.batch(session, PUT)).result
    assert (decode_transaction(answer[1:]).succeeded, decode_transaction(answer[1:]).revision) == (True, 2)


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


def test_level_rises_as_far_as_all_members_know() -> None:
    cluster = VirtualCluster()
    for node in cluster.nodes.values():
        node.start()
        pretend_older(node, 1)
    cluster.until(lambda: levels(cluster) == [1, 1, 1], "all nodes have level 1")
    leader = cluster.settled()
    (answer,) = cluster.call(leader, Commands(0), cluster.batch(cluster.open_session(leader), PUT)).result
    assert decode_transaction(answer[1:]).succeeded
    cluster.run(3_000)
    assert levels(cluster) == [1, 1, 1]
