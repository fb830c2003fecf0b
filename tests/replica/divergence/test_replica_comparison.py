"""Nodes compare their answers and their states; one that differs from a majority stands back."""

import json
import pickle
from collections.abc import Iterable, Iterator
from types import SimpleNamespace

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.replica.virtual_cluster import VirtualCluster, VirtualNode
from tests.replica.virtual_state import levels
from zraft.errors import InvalidRequest
from zraft.machines.kv.commands import CHANGES, LEASE_TIMES, Get, KeepAlive, Put, Watch, encode
from zraft.machines.machine import Applied
from zraft.machines.state import Result
from zraft.raft.ready import Note
from zraft.raft.types import FEATURE_LEVEL, Endpoints, EntryKind
from zraft.replica.divergence import checksums
from zraft.replica.divergence.checksums import Checksums
from zraft.replica.membership import forks
from zraft.wire.comparison import ANSWERS, STATE, Difference, Report, Verification
from zraft.wire.requests import (
    BackupRequest,
    Commands,
    From,
    Joining,
    MembershipChange,
    Outcome,
    Queries,
    TransferRequest,
    VerifyRequest,
)

pytestmark = pytest.mark.medium

SOON_MS = 3_000
"""A difference in an answer is known within this time."""


class Quirky:
    """A machine that stores and answers its `quirk` for some commands. Tests give nodes different ones."""

    quirk = ""
    is_broken = False

    def __init__(self) -> None:
        self.state: list[str] = []

    def apply(self, command: bytes, at: Applied) -> bytes:
        if command == b"refuse":
            raise InvalidRequest(f"in the words of {self.quirk}")
        if command in (b"both", b"state"):
            self.state.append(self.quirk)
        return self.quirk.encode() if command in (b"both", b"answer") else b"the same"

    def query(self, query: bytes) -> bytes:
        return json.dumps(self.state).encode()

    def snapshot(self) -> Iterator[bytes]:
        if self.is_broken:
            raise KeyError("forgotten")
        return iter([self.query(b"")])

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.state = json.loads(b"".join(chunks) or b"[]")


def started(count: int = 3, **options: object) -> VirtualCluster:
    made = VirtualCluster(count, mount=lambda: {"own": Quirky()}, **options).start()
    made.until(lambda: levels(made)[:count] == [FEATURE_LEVEL] * count, "all nodes have the newest level")
    made.settled()
    return made


@pytest.fixture
def cluster() -> VirtualCluster:
    return started()


def own(node: VirtualNode) -> Quirky:
    return node.machines._machines["own"]


def command(cluster: VirtualCluster, text: bytes, machine: str = "own") -> int:
    """Have a command applied, and return its entry."""
    leader = cluster.led()
    cluster.call(leader, Commands(0), cluster.batch(cluster.open_session(leader), text, machine=machine))
    return leader.machines.index


def known(cluster: VirtualCluster) -> dict[str, list[Difference]]:
    """Return what each node that differs says in its status."""
    return {node.id: found for node in cluster.running if (found := cluster.status(node).differences)}


def outvoted(cluster: VirtualCluster, node: VirtualNode, text: bytes = b"both") -> Difference:
    own(node).quirk = "odd"
    command(cluster, text)
    return cluster.until(lambda: known(cluster).get(node.id), "it knows that it differs", SOON_MS)[0]


def verify(cluster: VirtualCluster, within_ms: int = 30_000) -> Verification:
    """Ask all nodes again and again, as the client does."""
    request = VerifyRequest(0, max(node.machines.index for node in cluster.running), within_ms)
    for _ in range(200):
        for reply in [cluster.call(node, request) for node in cluster.running]:
            if reply.outcome == Outcome.DONE:
                cluster.run(10)
                return msgspec.convert(reply.result, Verification)
        cluster.run(100)
    raise AssertionError("no result")


def read(cluster: VirtualCluster, node: VirtualNode, machine: str, source: From = From.STALE) -> int:
    return cluster.call(node, Queries(0, machine, [encode(Get(b"a"))], source)).outcome


def restart(node: VirtualNode, quirk: str = "") -> None:
    node.kill()
    node.start(lambda: setattr(own(node), "quirk", quirk))


# -- answers -----------------------------------------------------------------------------------------------------------


def test_follower_with_another_answer_is_named(cluster: VirtualCluster, follower: VirtualNode) -> None:
    own(follower).quirk = "odd"
    command(cluster, b"plain")
    entry = command(cluster, b"both")
    command(cluster, b"both")
    (found,) = cluster.until(lambda: known(cluster).get(follower.id), "it knows", SOON_MS)
    others = tuple(id for id in cluster.ids if id != follower.id)
    assert (found.machine, found.seen_in, found.after, found.at) == ("own", ANSWERS, entry - 1, entry)
    assert (found.nodes, found.majority, list(known(cluster))) == ([follower.id], others, [follower.id])
    assert "deterministic" in found.cure and found.cure.endswith(f"zraft member replace {follower.id}")
    assert cluster.status(follower).warnings == [f"{found.text}; {found.advice}"]
    for _ in range(10):
        command(cluster, b"both")
        cluster.run(1_000)
    for node in cluster.running:
        said = [level for level, line in node.lines if "diverged" in line]
        assert said == ["ERROR" if node is follower else "WARNING"], "once, however many answers differ"


def test_outvoted_node_answers_no_reads_of_that_machine(cluster: VirtualCluster, follower: VirtualNode) -> None:
    outvoted(cluster, follower)
    for source in (From.ANY, From.STALE):
        assert read(cluster, follower, "own", source) == Outcome.REFUSED
        assert read(cluster, follower, "kv", source) == Outcome.DONE
    backup = cluster.call(follower, BackupRequest(0, 1, 0, From.ANY))
    assert (backup.outcome, backup.message) == (
        Outcome.REFUSED,
        "has diverged from the majority in the state machine own",
    )
    assert all(read(cluster, node, "own") == Outcome.DONE for node in cluster.running if node is not follower)


@pytest.mark.parametrize("sign", forks.NOTES)
def test_outvoted_node_saves_its_own_state_only_while_its_log_is_known_to_have_forked(cluster, follower, sign):
    def backup(copy, *, is_stale):
        return cluster.call(follower, BackupRequest(0, copy, 0, From.ANY, is_stale)).outcome

    outvoted(cluster, follower)
    assert backup(1, is_stale=True) == Outcome.REFUSED
    follower.replica.generations.forks.noted(Note(sign, {"source": cluster.led().id}), cluster.now)
    assert backup(2, is_stale=False) == Outcome.REFUSED
    assert backup(3, is_stale=True) == Outcome.DONE
    cluster.run(10_000)
    assert backup(4, is_stale=True) == Outcome.REFUSED


def test_node_with_another_store_sends_watches_away(cluster: VirtualCluster, follower: VirtualNode) -> None:
    follower.machines.store.apply_puts = lambda puts, prefix: [encode(0)]
    watch = Queries(0, CHANGES, [encode(Watch(0, [(b"x", b"y")]))], From.STALE)
    waiting = cluster.ask(follower, watch)
    command(cluster, encode(Put(b"a", b"1")), "kv")
    assert cluster.until(lambda: cluster.answer(waiting), "a refusal", SOON_MS).outcome == Outcome.REFUSED
    assert known(cluster)[follower.id][0].cure == f"zraft member replace {follower.id}"
    for request in (watch, Queries(0, LEASE_TIMES, [encode(KeepAlive([1]))])):
        assert cluster.call(follower, request).message == "has diverged from the majority in the state machine kv"
    assert (read(cluster, follower, "kv"), read(cluster, follower, "own")) == (Outcome.REFUSED, Outcome.DONE)


def test_outvoted_leader_gives_up_leadership() -> None:
    cluster = started(script_lease=True)
    old = cluster.settled()
    outvoted(cluster, old)
    new = cluster.until(lambda: cluster.led(other_than=old.id), "another leader", 1_000)
    cluster.until(lambda: "leader" in new.guard.told, "its script runs")
    assert any(event.kind == "transfer" and event.data["why"] == "its state differs" for event in old.events)
    cluster.run(500)
    assert "state differs" in cluster.call(new, TransferRequest(0, old.id)).message
    new.kill()
    assert cluster.led(other_than=new.id) is not old


def test_outvoted_node_leads_if_no_other_can() -> None:
    """It alone has the newest entry. A difference in a user's machine must stop neither the store nor the script."""
    cluster = started(script_lease=True)
    leader = cluster.settled()
    odd, behind = (node for node in cluster.running if node is not leader)
    outvoted(cluster, odd)
    cluster.isolate(behind.id)
    command(cluster, encode(Put(b"a", b"1")), "kv")
    leader.kill()
    cluster.heal()
    cluster.until(lambda: "leader" in behind.guard.told or "leader" in odd.guard.told, "a script runs")
    assert any(event.kind == "role" and event.data["role"] == "leader" for event in odd.events)
    assert read(cluster, cluster.settled(), "kv", From.LEADER) == Outcome.DONE


@pytest.mark.parametrize("quirks", ["abc", "ab", "aabb", "aabbc"])
def test_without_a_majority_all_warn_and_go_on(quirks: str) -> None:
    cluster = started(len(quirks))
    leader = cluster.settled()
    for node, quirk in zip(cluster.running, quirks, strict=True):
        own(node).quirk = quirk
    command(cluster, b"both")
    cluster.until(lambda: len(known(cluster)) == len(quirks), "all know", SOON_MS)
    (found,) = {each for differences in known(cluster).values() for each in differences}
    assert (len(found.groups), found.majority, found.nodes) == (len({*quirks}), (), cluster.ids)
    assert "no majority agrees" in found.text and found.cure.startswith("before any restart, save")
    cluster.run(5_000)
    assert cluster.settled() is leader and all(read(cluster, node, "own") == Outcome.DONE for node in cluster.running)


def test_nodes_that_have_parted_outvote_no_third() -> None:
    """Of five, two differ, and later one of the other three gives another answer than all four."""
    cluster = started(5)
    first, second, third, *_ = (node for node in cluster.running if node is not cluster.settled())
    for node in (first, second):
        outvoted(cluster, node)
        own(node).quirk = ""
    assert not outvoted(cluster, third).majority
    assert [node.id for node in cluster.running if read(cluster, node, "own") != Outcome.DONE] == [first.id, second.id]


def test_node_that_returns_decides_between_two(cluster: VirtualCluster, leader: VirtualNode) -> None:
    odd, away = (node for node in cluster.running if node is not leader)
    cluster.isolate(away.id)
    cluster.run(1_500)
    assert not outvoted(cluster, odd).majority
    cluster.run(5_000)
    cluster.heal()
    cluster.until(lambda: list(known(cluster)) == [odd.id], "the leader is cleared")
    cluster.run(10)
    assert known(cluster)[odd.id][0].outvotes(odd.id)


def test_learner_has_no_say_and_can_be_outvoted() -> None:
    cluster = started(spares=1)
    joining = Joining("n4", Endpoints(*(f"ipc:///n4.{end}" for end in "pce")))
    assert cluster.call(cluster.led(), MembershipChange(0, (joining,), manual=True)).outcome == Outcome.DONE
    cluster.settled()
    assert outvoted(cluster, cluster["n4"]).majority == ("n1", "n2", "n3")


@pytest.mark.parametrize("after_ms", range(0, 1_200, 150))
def test_difference_outlasts_the_end_of_the_leader(after_ms: int) -> None:
    cluster = started(5)
    leader = cluster.settled()
    odd = next(node for node in cluster.running if node is not leader)
    own(odd).quirk = "odd"
    command(cluster, b"both")
    cluster.run(after_ms)
    leader.kill()
    cluster.until(lambda: list(known(cluster)) == [odd.id], "it is named", 6_000)


def test_lost_inquiries_only_delay(cluster: VirtualCluster, leader: VirtualNode, follower: VirtualNode) -> None:
    own(follower).quirk = "odd"
    command(cluster, b"both")
    referee = leader.replica._parts.verifier._referee
    cluster.until(lambda: referee._disputes, "the leader disputes it")
    cluster.isolate(follower.id)
    cluster.run(10_000)
    cluster.heal()
    cluster.until(lambda: list(known(cluster)) == [follower.id], "it is named")


def test_replay_with_other_answers_is_noticed(cluster: VirtualCluster, follower: VirtualNode) -> None:
    """As when a class was changed, and one node was started again with it."""
    entry = command(cluster, b"both")
    cluster.run(5_000)
    restart(follower, "changed")
    assert cluster.until(lambda: known(cluster).get(follower.id), "it knows", SOON_MS)[0].at == entry


def test_words_of_a_refusal_do_not_count(cluster: VirtualCluster) -> None:
    for node in cluster.running:
        own(node).quirk = node.id
    command(cluster, b"refuse")
    cluster.run(5_000)
    assert not known(cluster)


@pytest.mark.parametrize("size", [1, checksums.PICKLES_MAX // 2, checksums.PICKLES_MAX])
def test_pickled_answers_count_by_their_values(cluster: VirtualCluster, follower: VirtualNode, size: int) -> None:
    """Only on one node are two equal strings two objects, as after a restart. That may take its answer past the limit."""
    text = "ab".ljust(size)
    for node in cluster.running:
        answer = pickle.dumps([text, text.encode().decode() if node is follower else text])
        own(node).apply = lambda command, at, answer=answer: answer
    command(cluster, b"equal")
    cluster.run(5_000)
    assert not known(cluster) and not cluster.led().replica._parts.verifier._referee._findings
    for node in cluster.running:
        own(node).apply = lambda command, at, node=node: pickle.dumps([node is follower])
    entry = command(cluster, b"other")
    assert cluster.until(lambda: known(cluster).get(follower.id), "it knows", SOON_MS)[0].at == entry


def test_node_that_cannot_compare_an_answer_is_not_outvoted() -> None:
    sums = Checksums(0)
    for size in (1, checksums.PICKLES_MAX):
        sums.add("own", Result(Outcome.DONE, [b"\0" + pickle.dumps(bytes(size))]))
    assert sums.of(1) and not sums.of(2)


def test_checksums_are_sent_once(cluster: VirtualCluster, follower: VirtualNode) -> None:
    for _ in range(20):
        command(cluster, b"plain")
        cluster.run(300)
    cluster.run(3_000)
    sent = [effect[2].checksums for effect in follower.effects if effect[0] == "send" and isinstance(effect[2], Report)]
    assert sum(map(len, sent)) == checksums.SIZE * follower.machines.index


# -- states ------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("count", [1, 3])
def test_equal_states_agree(count: int) -> None:
    cluster = started(count)
    entry = command(cluster, b"both")
    found = verify(cluster)
    assert (
        found.index > entry and found.nodes == tuple(cluster.ids) and not found.differences and not found.not_compared
    )
    assert {name: len({*each.values()}) for name, each in found.digests.items()} == {"kv": 1, "own": 1}
    command(cluster, b"both")
    later = verify(cluster)
    assert later.digests["kv"] == found.digests["kv"] and later.digests["own"] != found.digests["own"]


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_state_that_shows_in_no_answer_is_found(
    cluster: VirtualCluster, role: str, request: pytest.FixtureRequest
) -> None:
    odd = request.getfixturevalue(role)
    equal = verify(cluster).index
    own(odd).quirk = "odd"
    command(cluster, b"state")
    cluster.run(5_000)
    assert not known(cluster)
    found = verify(cluster)
    (difference,) = found.differences
    assert (difference.machine, difference.seen_in, difference.nodes) == ("own", STATE, [odd.id])
    assert (difference.after, difference.at) == (equal, found.index)
    assert known(cluster) == {odd.id: [difference]}
    assert read(cluster, odd, "own") == Outcome.REFUSED and cluster.led(other_than=odd.id)


def test_late_digests_of_an_earlier_order_do_not_count(
    cluster: VirtualCluster, leader: VirtualNode, follower: VirtualNode
) -> None:
    verify(cluster)
    sent = [effect[2] for effect in follower.effects if effect[0] == "send" and isinstance(effect[2], Report)]
    late = next(report for report in sent if report.digests is not None)
    command(cluster, b"both")
    cluster.isolate(follower.id)
    cluster.call(leader, VerifyRequest(0, leader.machines.index, 30_000))
    leader.replica._parts.verifier.receive(follower.id, late, cluster.now)
    found = verify(cluster)
    assert not found.differences and list(found.not_compared) == [follower.id]


def test_digests_are_of_one_entry_under_load(cluster: VirtualCluster, leader: VirtualNode, session: int) -> None:
    cluster.put(leader, session, b"before")
    cluster.ask(leader, VerifyRequest(0, 0, 1_000))
    cluster.put(leader, session, b"after")
    cluster.run(500)
    found = msgspec.convert(cluster.call(leader, VerifyRequest(0, 0, 1_000)).result, Verification)
    assert found.index == leader.machines.index - 1 and not found.differences and not found.not_compared


def test_missing_digests_are_explained(cluster: VirtualCluster, leader: VirtualNode) -> None:
    broken, down = (node for node in cluster.running if node is not leader)
    own(broken).is_broken = True
    down.kill()
    found, line = verify(cluster), own(broken).snapshot.__code__.co_firstlineno + 2
    assert found.not_compared == {
        broken.id: f"cannot take a snapshot of own (KeyError: 'forgotten' (test_replica_comparison.py, line {line}))",
        down.id: "does not answer the leader",
    }
    assert (
        sorted(found.digests["kv"]) == sorted((leader.id, broken.id)) and not found.differences and not known(cluster)
    )


def test_node_without_a_machine_is_not_compared(cluster: VirtualCluster, follower: VirtualNode) -> None:
    del follower.machines._machines["own"]
    assert verify(cluster).not_compared == {follower.id: "has no machine own"}


def test_comparison_waits_for_a_node_that_starts(
    cluster: VirtualCluster, leader: VirtualNode, follower: VirtualNode
) -> None:
    follower.kill()
    cluster.run(2_000)
    cluster.call(leader, VerifyRequest(0, 0, 30_000))
    cluster.run(3_000)
    follower.start()
    cluster.run(2_000)
    assert cluster.call(leader, VerifyRequest(0, 0, 30_000)).result["not_compared"] == {}


def test_digests_that_hang_are_given_up(cluster: VirtualCluster, follower: VirtualNode) -> None:
    calls = []
    follower.replica.comparison._digester = SimpleNamespace(
        begin=lambda at, make: calls.append("begin"), take=lambda: None, cancel=lambda: calls.append("cancel")
    )
    assert verify(cluster, 8_000).not_compared == {follower.id: "did not finish in time"}
    cluster.run(1_000)
    assert calls == ["begin", "cancel"]


def test_old_orders_cause_no_digests(
    cluster: VirtualCluster, follower: VirtualNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Neither those in its own log, nor all that it has missed: each would fork the node."""
    verify(cluster)
    follower.kill()
    for _ in range(3):
        last = verify(cluster, 100).index
    follower.start()
    made = []
    monkeypatch.setattr(follower.replica.comparison._digester, "begin", lambda at, make: made.append(at))
    cluster.run(1_000)
    assert made == [last]
    restart(follower)
    monkeypatch.setattr(follower.replica.comparison._digester, "begin", lambda at, make: made.append(at))
    cluster.settled()
    assert made == [last]


def test_tick_with_other_data_orders_nothing(cluster: VirtualCluster, leader: VirtualNode) -> None:
    leader.replica.raft.propose(EntryKind.TICK, b"\xc1", cluster.now)
    cluster.run(500)
    assert not verify(cluster).not_compared


# -- how a difference ends ---------------------------------------------------------------------------------------------


def test_difference_outlasts_a_restart_from_a_snapshot() -> None:
    cluster = started(snapshot_bytes=500)
    odd = next(node for node in cluster.running if node is not cluster.settled())
    found = outvoted(cluster, odd)
    for _ in range(20):
        command(cluster, b"plain")
    cluster.run(1_000)
    assert odd.replica.raft.snapshots.newest.last.index > found.at
    for node in cluster.running:
        restart(node)
    assert read(cluster, odd, "own") == Outcome.REFUSED
    cluster.run(10_000)
    assert known(cluster) == {odd.id: [found]} and cluster.settled() is not odd


def test_restart_that_repairs_the_state_ends_it(cluster: VirtualCluster, follower: VirtualNode) -> None:
    outvoted(cluster, follower)
    restart(follower)
    assert known(cluster)
    cluster.until(lambda: not known(cluster), "it agrees again", 5_000)
    assert [event.data["what"] for event in follower.events if event.kind == "difference"] == ["found", "ended"]
    cluster.run(5_000)
    assert not known(cluster) and read(cluster, follower, "own") == Outcome.DONE
    assert cluster.call(cluster.led(), TransferRequest(0, follower.id)).outcome == Outcome.DONE


def test_replaced_node_is_not_blamed_for_the_old_one(
    cluster: VirtualCluster, leader: VirtualNode, follower: VirtualNode
) -> None:
    outvoted(cluster, follower)
    verify(cluster)
    follower.kill()
    follower.wipe()
    follower.start()
    cluster.run(1_000)
    assert cluster.call(leader, MembershipChange(0, renew=(follower.id,))).outcome == Outcome.DONE
    cluster.run(5_000)
    assert not known(cluster) and not verify(cluster).differences


def test_equal_states_end_it_until_the_next_answer(cluster: VirtualCluster, follower: VirtualNode) -> None:
    first = outvoted(cluster, follower, b"answer")
    command(cluster, b"answer")
    assert not verify(cluster).differences
    cluster.run(5_000)
    assert not known(cluster)
    assert outvoted(cluster, follower, b"answer").at > first.at + 2


def test_outvoted_node_stays_so_without_a_majority(cluster: VirtualCluster, leader: VirtualNode) -> None:
    odd, other = (node for node in cluster.running if node is not leader)
    found = outvoted(cluster, odd)
    other.kill()
    assert not verify(cluster).differences[0].majority
    assert known(cluster)[odd.id] == [found]


def test_snapshot_of_the_leader_raises_no_alarm() -> None:
    cluster = started(snapshot_bytes=500)
    late = next(node for node in cluster.running if node is not cluster.settled())
    cluster.isolate(late.id)
    for _ in range(30):
        command(cluster, b"both")
        cluster.run(100)
    cluster.heal()
    cluster.settled()
    assert any("snapshot" in line and "installed" in line for _, line in late.lines)
    command(cluster, b"both")
    cluster.run(3_000)
    assert not known(cluster) and not verify(cluster).differences
    assert outvoted(cluster, late).at == cluster.settled().machines.index


# -- checksums ---------------------------------------------------------------------------------------------------------


@given(
    st.lists(st.tuples(st.sampled_from(["", "a", "b"]), st.booleans()), max_size=30),
    st.lists(st.integers(0, 30), min_size=5, max_size=5),
)
def test_checksums_against_plain_lists(entries: list[tuple[str, bool]], numbers: list[int]) -> None:
    """Two nodes have applied different parts of a log, and keep only the newest checksums."""
    (begin, end), (other_begin, other_end), compared = sorted(numbers[:2]), sorted(numbers[2:4]), numbers[4]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(checksums, "KEPT_MAX", 4)
        ours, theirs = Checksums(begin), Checksums(other_begin)
        for machine, _ in entries[begin:end]:
            ours.add(machine, Result(Outcome.DONE, [b"\0same"]))
        for machine, differs in entries[other_begin:other_end]:
            theirs.add(machine, Result(Outcome.DONE, [b"\0other" if differs else b"\0same"]))
        first, sent = theirs.after(compared)
    applied = range(begin + 1, min(end, len(entries)) + 1)
    kept = [index for index in range(40) if ours.of(index)]
    assert kept == [*applied][-len(kept) :] and min(4, len(applied)) <= len(kept) < 8
    told = [index for index in range(other_begin + 1, min(other_end, len(entries)) + 1) if index > compared][-4:]
    assert [*range(first, first + len(sent) // checksums.SIZE)] == told
    wanted = [(index, entries[index - 1][0]) for index in told if index in kept and all(entries[index - 1])]
    assert [*ours.mismatches(first, sent)] == wanted


def test_checksum_covers_each_answer_and_the_outcome() -> None:
    done = [[], [b"\0"], [b"\1why"], [b"\0a", b"\0b"], [b"\0b", b"\0a"], [b"\0a\0b"], [b"\0a", b"\1b"]]
    results = [Result(Outcome.SESSION_EXPIRED), Result(Outcome.UNKNOWN), *(Result(Outcome.DONE, each) for each in done)]
    assert len({*map(checksums.checksum_of, results)}) == len(results)
