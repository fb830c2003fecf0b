"""Keys in a virtual cluster: who is let in, whose sessions are whose, and what a revocation ends."""

from typing import Any, Self

import pytest

from tests.replica.virtual_cluster import VirtualCluster, VirtualNode
from tests.replica.virtual_environment import Clock
from tests.replica.virtual_state import levels
from tests.replica.virtual_watches import watch
from zraft.keys import as_text
from zraft.machines.keys import commands as keys
from zraft.machines.keys.commands import JOIN, Create, Revoke
from zraft.machines.keys.store import Keys
from zraft.machines.kv.commands import LEASE_TIMES, Get, Grant, KeepAlive, Put, Watch, encode
from zraft.raft.types import FEATURE_LEVEL
from zraft.wire.confidential import Confidential
from zraft.wire.requests import (
    Answer,
    BackupRequest,
    CloseSession,
    Commands,
    From,
    Hello,
    OpenSession,
    Outcome,
    Queries,
    Reply,
    StatusRequest,
    TransferRequest,
)
from zraft.wire.script_lease import ScriptRun

pytestmark = pytest.mark.medium


def public(name: str) -> str:
    return as_text(name.encode().ljust(32))


class Keyed(VirtualCluster):
    """Three nodes with the machine of keys. The client of each key has its name."""

    def __init__(self, **options: Any) -> None:
        super().__init__(mount=lambda: {keys.MACHINE: Keys()}, **options)
        self.start().until(lambda: levels(self) == [FEATURE_LEVEL] * 3, "all nodes have the newest level")
        self.leader = self.settled()
        self.follower = next(node for node in self.running if node is not self.leader)
        self.session = self.open_session(self.leader)

    def change(self, *commands: Any, machine: str = keys.MACHINE) -> None:
        reply = self.call(self.leader, Commands(0), self.batch(self.session, *commands, machine=machine))
        assert {answer[0] for answer in reply.result} == {Answer.DONE}

    def add(self, name: str, role: str, prefix: bytes = b"", **times: int) -> None:
        self.change(Create(name, public(name), role, prefix, **times))
        self.keys[name.encode()] = public(name)

    def sends(self, name: str, request: Any, batch: bytes | None = None) -> Reply:
        return self.answered(self.ask(self.leader, request, batch, name.encode()))

    def admits(self, node: VirtualNode, name: str, *, to_events: bool = False) -> bool | None:
        verdict = node.replica.pending.access.admits(public(name), self.now, to_events=to_events)
        node.turn()
        return verdict


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> Keyed:
    monkeypatch.setattr(Clock, "wall_ms", lambda clock: int(clock.now_ms()) + 10**12)
    return Keyed()


def test_lagging_follower_never_calls_a_new_key_unknown(cluster: Keyed) -> None:
    cluster.admits(cluster.follower, "other")
    cluster.run(50)
    assert cluster.admits(cluster.follower, "other") is False
    cluster.isolate(cluster.follower.id)
    cluster.add("new", "read")
    verdicts = []
    for step in range(200):
        verdicts.append(cluster.admits(cluster.follower, "new"))
        cluster.run(5)
        cluster.heal() if step == 40 else None
    assert {*verdicts} == {None, True} and verdicts[-1]


def test_follower_that_has_not_applied_what_its_read_must_see_cannot_decide(cluster: Keyed) -> None:
    cluster.follower.replica._committed = stuck = Stuck()
    cluster.add("new", "read")
    for _ in range(10):
        assert cluster.admits(cluster.follower, "new") is None
        cluster.run(20)
    assert stuck.entries


class Stuck:
    """In place of the entries that wait to be applied: there never seem to be any."""

    def __init__(self) -> None:
        self.entries: list[Any] = []

    def __bool__(self) -> bool:
        return False

    def __iadd__(self, entries: list[Any]) -> Self:
        self.entries += entries
        return self


def test_unknown_key_is_refused_only_with_a_majority(cluster: Keyed) -> None:
    cluster.add("known", "monitor")
    assert cluster.admits(cluster.leader, "stranger") is False
    assert cluster.admits(cluster.follower, "stranger") is None
    cluster.settled()
    cluster.run(50)
    assert cluster.admits(cluster.follower, "stranger") is False
    cluster.isolate(cluster.leader.id)
    cluster.isolate(cluster.follower.id)
    cluster.admits(cluster.follower, "stranger")
    cluster.run(4_000)
    assert [cluster.admits(node, "stranger") for node in cluster.running] == [None] * 3
    assert [cluster.admits(node, "known") for node in cluster.running] == [True] * 3


def test_restarted_node_does_not_let_in_a_key_whose_revocation_is_in_its_log() -> None:
    cluster = Keyed(snapshot_bytes=4_000)
    cluster.add("gone", "read")
    cluster.add("stays", "read")
    cluster.change(Put(b"large", bytes(4_000)), machine="kv")
    cluster.run(2_000)
    cluster.change(Revoke("gone"))
    cluster.settled()
    node = cluster.follower
    node.kill()
    node.start()
    assert public("gone") in node.machines.keys.by_public, "it has started from a snapshot"
    assert cluster.admits(node, "gone") is None
    cluster.settled()
    assert cluster.admits(node, "stays") and not cluster.admits(node, "gone")


def test_events_are_for_keys_without_a_prefix_until_one_is_revoked(cluster: Keyed) -> None:
    dropped = []
    cluster.leader.replica.pending.access.drop_subscribers = lambda: dropped.append(cluster.now)
    for name, role, prefix in (("m", "monitor", b""), ("p", "admin", b"p"), ("t", JOIN, b""), ("w", "write", b"")):
        cluster.add(name, role, prefix)
    assert [cluster.admits(cluster.leader, name, to_events=True) for name in "mpt"] == [True, False, False]
    cluster.change(Revoke("w"), Revoke("p"))
    assert not dropped, "these have not subscribed"
    cluster.change(Revoke("m"))
    cluster.change(Revoke("t"))
    assert len(dropped) == 1


def test_token_ends_by_the_wall_clock_of_the_leader_also_after_an_outage(cluster: Keyed) -> None:
    cluster.add("token", JOIN, lasts_ms=60_000, now_ms=1 << 50)
    cluster.run(59_000)
    assert cluster.sends("token", Hello(0)).outcome == Outcome.DONE
    for node in cluster.running:
        node.kill()
    cluster.now += 1_000
    leader = cluster.start().led()
    assert not cluster.admits(leader, "token")
    cluster.settled()
    assert not any(node.machines.keys.by_public for node in cluster.running)


def test_token_is_refused_before_it_is_forgotten(cluster: Keyed) -> None:
    cluster.add("token", JOIN, lasts_ms=200)
    cluster.isolate(cluster.leader.id)
    cluster.run(200)
    assert cluster.leader.machines.keys.by_public and cluster.admits(cluster.leader, "token") is False
    assert cluster.sends("token", Hello(0)).outcome == Outcome.DENIED


@pytest.mark.parametrize("role", ["write", "admin"])
def test_key_gets_neither_the_session_nor_the_answers_of_another(cluster: Keyed, role: str) -> None:
    cluster.add("owner", "write")
    cluster.add("thief", role)
    session = cluster.sends("owner", OpenSession(0)).result
    batch = cluster.batch(session, Put(b"a", b""))
    answers = cluster.sends("owner", Commands(0), batch).result
    for stolen in (session, cluster.session):
        for attempt in (batch, cluster.batch(stolen, Put(b"b", b""), sequence=99)):
            reply = cluster.sends("thief", Commands(0), attempt)
            assert (reply.outcome, reply.result) == (Outcome.DENIED, None)
        assert cluster.sends("thief", CloseSession(0, stolen)).outcome == Outcome.DENIED
    assert cluster.sends("owner", Commands(0), batch).result == answers
    assert cluster.sends("owner", CloseSession(0, session)).outcome == Outcome.DONE
    assert cluster.sends("owner", Commands(0), batch).outcome == Outcome.SESSION_EXPIRED


def test_session_that_is_being_opened_cannot_be_taken(cluster: Keyed) -> None:
    cluster.add("thief", "write", b"t/")
    coming = cluster.leader.replica.raft.log.last_index + 1
    opening = cluster.ask(cluster.leader, OpenSession(0))
    stolen = cluster.sends("thief", Commands(0), cluster.batch(coming, Put(b"a", b"")))
    assert cluster.answered(opening).result == coming and stolen.outcome == Outcome.REFUSED


def test_only_the_owner_or_a_key_without_a_prefix_keeps_a_lease_alive(cluster: Keyed) -> None:
    for name, role, prefix in (("a", "write", b"p"), ("b", "write", b"p"), ("w", "write", b""), ("r", "read", b"")):
        cluster.add(name, role, prefix)
    cluster.sends("a", Commands(0), cluster.batch(cluster.sends("a", OpenSession(0)).result, Grant(1, 10)))
    asked = Queries(0, LEASE_TIMES, [encode(KeepAlive([1])), encode(KeepAlive([1], renews=False))])
    found = {name: [answer[0] for answer in cluster.sends(name, asked).result] for name in "abwr"}
    assert found == {"a": [0, 0], "b": [Answer.DENIED, 0], "w": [0, 0], "r": [Answer.DENIED, 0]}


def test_revocation_ends_a_watch_before_the_next_change(cluster: Keyed) -> None:
    cluster.add("gone", "read")
    cluster.add("stays", "read")
    cluster.settled()
    ids = [watch(cluster, cluster.follower, Watch(0, [(b"a", b"b")]), name) for name in (b"gone", b"stays")]
    cluster.run(10)
    cluster.cut.add((cluster.leader.id, cluster.follower.id))  # So that it applies both in one turn.
    cluster.change(Revoke("gone"))
    cluster.change(Put(b"a", b""), machine="kv")
    cluster.heal()
    assert [cluster.answered(id).outcome for id in ids] == [Outcome.DENIED, Outcome.DONE]


def test_revocation_that_comes_with_a_snapshot_ends_a_watch() -> None:
    cluster = Keyed(snapshot_bytes=1_024)
    cluster.add("gone", "read")
    cluster.settled()
    pending = cluster.follower.replica.pending
    waiting = watch(cluster, cluster.follower, Watch(0, [(b"a", b"b")]), b"gone")
    cluster.run(10)
    pending.watches._leaderless_timeout_at = lambda now: now + 1_000
    cluster.isolate(cluster.follower.id)
    cluster.change(Revoke("gone"))
    while cluster.leader.replica.raft.log.first_index <= cluster.follower.replica.raft.log.last_index + 2:
        cluster.change(Put(b"a", bytes(50_000)), machine="kv")
        cluster.run(100)
    cluster.heal()
    assert cluster.answered(waiting).outcome == Outcome.DENIED


@pytest.mark.parametrize("asked", [Queries(0, "kv", [encode(Get(b"a"))], From.ANY), BackupRequest(0, 1, 0, From.ANY)])
def test_follower_that_learns_of_a_revocation_by_a_read_does_not_answer_it(cluster: Keyed, asked: Any) -> None:
    cluster.add("gone", "admin")
    cluster.settled()
    cluster.cut.add((cluster.leader.id, cluster.follower.id))
    cluster.change(Revoke("gone"))
    cluster.heal()
    assert cluster.answered(cluster.ask(cluster.follower, asked, client=b"gone")).outcome == Outcome.DENIED


def test_new_cluster_creates_a_key_while_a_member_is_missing() -> None:
    cluster = VirtualCluster(mount=lambda: {keys.MACHINE: Keys()})
    cluster["n1"].start()
    cluster["n2"].start()
    leader = cluster.led()
    session = cluster.open_session(leader)
    batch = cluster.batch(session, Create("a", public("a"), "read"), machine=keys.MACHINE)
    assert cluster.call(leader, Commands(0), batch).outcome == Outcome.REFUSED, "it may answer in a moment"
    cluster.run(2_000)
    assert cluster.call(leader, Commands(0), batch).outcome == Outcome.DONE


def test_old_read_does_not_show_that_a_key_is_still_unknown(cluster: Keyed) -> None:
    cluster.admits(cluster.follower, "early")
    cluster.run(4_000)
    cluster.isolate(cluster.follower.id)
    cluster.add("early", "read")
    assert cluster.admits(cluster.follower, "early") is None


@pytest.mark.parametrize("asked", [TransferRequest(999), Queries(999, LEASE_TIMES, [encode(KeepAlive([1]))])])
def test_request_that_has_waited_is_denied_after_the_revocation(cluster: Keyed, asked: Any) -> None:
    """One waits for the end of an election, the other for its quorum."""
    cluster.add("gone", "admin")
    pending, key = cluster.leader.replica.pending, cluster.leader.machines.keys.by_public[public("gone")]
    cluster.change(Revoke("gone"))
    if isinstance(asked, Queries):
        pending.request(b"gone", asked, None, cluster.now, key)
    else:
        pending._early.append((b"gone", asked, None, key))
    assert cluster.answered(999).outcome == Outcome.DENIED


def test_refusals_of_the_store_are_logged_too(cluster: Keyed) -> None:
    reasons = []
    cluster.leader.replica.pending.access.on_refusal = reasons.append
    cluster.add("a", "write", b"a/")
    session = cluster.sends("a", OpenSession(0)).result
    cluster.sends("a", Commands(0), cluster.batch(session, Put(b"a/1", b""), Put(b"c", b"")))
    cluster.sends("a", Commands(0), cluster.batch(session, Put(b"a/1", b""), b"junk"))
    cluster.sends("a", Queries(0, "kv", [encode(Get(b"b")), encode(Get(b"a/1"))]))
    assert len(reasons) == 2 and reasons[1].endswith("b goes beyond that")


def test_key_with_a_prefix_does_not_learn_what_scripts_print(cluster: Keyed) -> None:
    cluster.leader.scheduler.last_run = lambda now_ms: ScriptRun("failed", 1, 0, output="password")
    cluster.add("whole", "monitor")
    cluster.add("part", "admin", b"p")
    assert [cluster.sends(name, StatusRequest(0)).result["script"]["output"] for name in ("whole", "part")] == [
        "password",
        "",
    ]


def test_key_with_a_prefix_gets_no_warning_about_a_class_whatever_its_words(cluster: Keyed) -> None:
    replica = cluster.leader.replica
    replica._host.warnings = lambda: [Confidential("slow: store('password')", "slow: store"), "the machine is hot"]
    replica._parts.replay_check.warnings.append("jobs has another state")
    cluster.add("whole", "read")
    cluster.add("part", "admin", b"p")
    whole, part = (cluster.sends(name, StatusRequest(0)).result["warnings"] for name in ("whole", "part"))
    assert (whole, part) == (
        ["jobs has another state", "slow: store('password')", "the machine is hot"],
        ["the machine is hot"],
    )
