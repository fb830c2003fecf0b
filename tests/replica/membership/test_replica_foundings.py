"""Nodes without data found no cluster again, and a node with data takes nothing of another founding."""

import pytest

from tests.replica.membership.emptied_nodes import LONG_MS, WAIT_MS, Nodes, founded_again, used
from zraft.raft.messages import AppendEntries, Heartbeat, PreVote, PreVoteResponse, RequestVote
from zraft.raft.types import Cause, Entry, EntryId, EntryKind
from zraft.replica.membership.foundings import FOUNDED, Foundings
from zraft.wire.generations import ORIGINAL, Generation, Mark, Presence, Side
from zraft.wire.requests import MembershipChange, Outcome


def test_new_cluster_waits_only_for_a_voter_that_is_missing():
    whole, partial = Nodes().start(), Nodes()
    partial.boot("n1", "n2")
    whole.until(lambda: whole.leaders, "a leader", WAIT_MS / 2)
    partial.run(WAIT_MS)
    assert not partial.leaders
    partial.until(lambda: partial.leaders, "a leader", WAIT_MS)


@pytest.mark.parametrize(("reason", "term"), [(FOUNDED, 0), ("its log is behind", 7)])
def test_empty_node_takes_no_term_from_news_of_a_cluster(reason, term):
    nodes = Nodes()
    nodes.boot("n1")
    nodes.run(LONG_MS)
    nodes["n1"].hear("n2", PreVoteResponse(7, False, reason, "disk"))
    nodes.run(10)
    assert nodes["n1"].term == term


def test_wait_counts_from_the_arrival_of_a_majority():
    nodes = used()
    nodes.kill("n3")
    nodes.wipe("n1", "n2")
    nodes.boot("n1")
    nodes.run(LONG_MS)
    nodes.boot("n2")
    nodes.run(WAIT_MS / 2)
    nodes.boot("n3")
    nodes.run(LONG_MS)
    assert not nodes.leaders


@pytest.mark.parametrize("seed", range(4))
def test_emptied_majority_founds_nothing_and_remembers_why(seed):
    nodes = used(seed=seed)
    nodes.wipe("n1", "n2")
    nodes.boot("n1", "n2")
    nodes.run(LONG_MS)
    assert not nodes.leaders
    nodes.kill("n1", "n2", "n3")
    nodes.boot("n1", "n2")
    nodes.run(LONG_MS)
    assert not nodes.leaders
    assert any("zraft cluster recover" in each for each in nodes.status(nodes["n1"]).warnings)


def test_node_that_has_followed_a_leader_without_its_data_helps_no_later_founding():
    nodes = used()
    nodes.wipe(first := next(id for id in nodes.ids if id not in nodes.leaders))
    nodes.boot(first)
    nodes.run(1_000)
    second, third = (id for id in nodes.ids if id != first)
    nodes.kill(first, third)
    nodes.wipe(second)
    nodes.boot(first, second)
    nodes.run(LONG_MS)
    assert not nodes.leaders


def test_node_that_was_never_registered_founds_nothing_beside_data():
    nodes = Nodes(5)
    nodes.boot("n1", "n2", "n3")
    nodes.write()
    nodes.wipe("n1")
    nodes.run(WAIT_MS)
    nodes.isolate("n1")
    nodes.boot("n1", "n4", "n5")
    nodes.cut -= {(one, other) for one in ("n1", "n4", "n5") for other in ("n1", "n4", "n5")}
    nodes.run(LONG_MS)
    assert not nodes.leaders
    assert not nodes["n4"].replica.generations.mark.has_lost_data


@pytest.mark.parametrize("is_founding", [False, True])
def test_empty_node_learns_from_a_candidate_that_has_data(is_founding):
    nodes = Nodes()
    nodes.boot("n1")
    nodes["n1"].hear("n2", PreVote(2, EntryId(1, 5), "its disk", "another disk", is_founding=is_founding))
    nodes.run(10)
    assert nodes["n1"].replica.generations.mark.has_lost_data is not is_founding


@pytest.mark.parametrize(("count", "seed"), [(3, 0), (3, 1), (3, 2), (5, 0)])
def test_survivor_keeps_its_data_and_disturbs_nothing(count, seed):
    nodes = founded_again(count, seed)
    leader = nodes.led()
    term, last = leader.term, nodes.ids[-1]
    nodes.boot(last)
    before = nodes.log_of(last)
    nodes.run(LONG_MS)
    assert nodes.log_of(last) == before and nodes[last].replica.raft.leader is None
    assert (nodes.leaders, leader.term) == ([leader.id], term)
    assert last not in leader.replica.raft.memberships.current.disk_ids
    assert f"{last} stays out" in nodes.status(nodes[last]).stays_out


def test_survivor_is_not_registered_by_an_election_of_the_others():
    nodes = founded_again()
    nodes.boot("n3")
    before = nodes.log_of("n3")
    nodes.kill("n1", "n2")
    nodes.boot("n1", "n2")
    nodes.write()
    assert nodes.log_of("n3") == before


def test_survivor_that_was_partitioned_keeps_its_data():
    nodes = used()
    nodes.isolate("n3")
    nodes.wipe("n1", "n2")
    nodes.boot("n1", "n2")
    nodes.run(LONG_MS)
    nodes.write(40)
    before = nodes.log_of("n3")
    nodes.heal()
    nodes.run(LONG_MS)
    assert nodes.log_of("n3") == before


def sharing_a_node(writes, **options):
    """Return two foundings that have both registered one node; also the survivor of the first, and that node."""
    nodes = Nodes(**options).start()
    leader = nodes.until(lambda: nodes.leaders, "a leader")[0]
    nodes.isolate(leader)
    empty = next(id for id in nodes[leader].replica.raft.memberships.current.disk_ids if id != leader)
    survivor = next(id for id in nodes.ids if id not in (leader, empty))
    nodes.network.clear()
    nodes.kill(empty)
    nodes.heal()
    nodes.write()
    nodes.kill(survivor)
    nodes.wipe(leader)
    nodes.boot(leader, empty)
    nodes.write(writes)
    return nodes, survivor, empty


def test_one_shared_node_without_entries_relates_no_foundings():
    nodes, survivor, _ = sharing_a_node(40)
    nodes.boot(survivor)
    before = nodes.log_of(survivor)
    nodes.run(LONG_MS)
    assert nodes.log_of(survivor)[:2] == before[:2]


@pytest.mark.parametrize("kind", [PreVote, RequestVote])
@pytest.mark.parametrize(("writes", "snapshot_bytes"), [(1, 1 << 20), (40, 1 << 10)], ids=["whole", "compacted"])
def test_shared_node_gives_the_first_founding_no_vote(kind, writes, snapshot_bytes):
    nodes, survivor, shared = sharing_a_node(writes, snapshot_bytes=snapshot_bytes)
    nodes.kill(*(id for id in nodes.ids if id != shared))
    nodes.run(LONG_MS)
    before = nodes.log_of(shared)
    nodes.boot(survivor)
    raft = nodes[survivor].replica.raft
    raft.become_follower(100, None, "startup")
    raft.append([Entry(100, raft.log.last_index + 1, EntryKind.TICK, raft.log.last_time_ms, b"")])
    if kind is RequestVote:
        raft.become_candidate(Cause.TIMEOUT, raft.now)
    nodes.run(LONG_MS)
    assert not nodes.leaders and nodes.log_of(shared) == before


def test_shared_node_takes_nothing_from_a_leader_of_the_first_founding():
    nodes, survivor, shared = sharing_a_node(1, snapshot_bytes=1 << 20)
    raft = nodes[shared].replica.raft
    before = nodes.log_of(shared)
    nodes[shared].hear(survivor, Heartbeat(100, 0, 1, promised_by=raft.settings.disk_id, first_term=1))
    nodes[shared].hear(survivor, AppendEntries(100, raft.log.last, 0, []))
    nodes.run(10)
    assert nodes.log_of(shared) == before


def test_leader_names_its_first_term_once_it_has_committed(monkeypatch):
    named = set()
    admits = Foundings.admits

    def note(self, source, message, now):
        if isinstance(message, Heartbeat):
            named.add((message.round == 1, message.first_term))
        return admits(self, source, message, now)

    monkeypatch.setattr(Foundings, "admits", note)
    nodes = Nodes().start()
    first_term = nodes.led().replica.raft.log.entry(1).term
    nodes.run(1_000)
    assert named == {(True, 0), (False, first_term)}


def test_first_leader_that_has_committed_nothing_votes_for_its_rival():
    nodes = Nodes().start()
    first = nodes[nodes.until(lambda: nodes.leaders, "a leader")[0]]
    rival, third = (id for id in nodes.ids if id != first.id)
    disk_ids = [nodes[id].replica.raft.settings.disk_id for id in (rival, first.id)]
    nodes.kill(rival, third)
    nodes.network.clear()
    nodes.run(WAIT_MS)
    first.hear(rival, RequestVote(9, EntryId(8, 2), False, *disk_ids, first_term=8))
    nodes.run(10)
    assert first.replica.raft.voted_for == rival


def test_leader_that_was_refused_is_followed_once_it_is_related():
    nodes = used()
    leader = nodes.led()
    follower = next(id for id in nodes.ids if id != leader.id)
    nodes[follower].hear(leader.id, Heartbeat(leader.term, 0, 1, disk_ids=()))
    nodes.write()
    assert nodes.has_caught_up(follower)


@pytest.mark.parametrize(("silent_ms", "expected"), [(0, "n9 leads another cluster"), (LONG_MS, "stays out")])
def test_other_leader_is_called_a_second_cluster_only_beside_a_leader_that_is_heard(silent_ms, expected):
    nodes = used()
    follower = next(node.replica for node in nodes.running if node is not nodes.led())
    foundings = follower._parts.foundings
    now = follower.raft.now + silent_ms
    assert not foundings.admits("n9", Heartbeat(follower.raft.term, 0, 1, disk_ids=()), now)
    (warning,) = foundings.warnings(now)
    assert expected in warning


def test_old_directory_that_is_put_back_takes_no_entry():
    nodes = used()
    nodes.kill("n3")
    old = nodes["n3"].fs
    nodes.wipe("n1", "n2", "n3")
    nodes.boot(*nodes.ids)
    nodes.write(40)
    nodes.kill("n3")
    nodes["n3"].fs = old
    nodes.boot("n3")
    before = nodes.log_of("n3")
    last = nodes["n3"].replica.raft.log.last
    entry = Entry(last.term, last.index + 1, EntryKind.TICK, 1 << 40, b"")
    nodes["n3"].hear("n1", AppendEntries(nodes["n3"].term, last, 0, [entry]))
    nodes.run(LONG_MS)
    assert nodes.log_of("n3") == before
    assert nodes.status(nodes["n3"]).stays_out


def test_emptied_survivor_joins_the_other_founding():
    nodes = founded_again()
    nodes.boot("n3")
    nodes.run(2_000)
    nodes.wipe("n3")
    nodes.boot("n3")
    nodes.until(lambda: nodes.has_caught_up("n3"), "n3 has the log")


@pytest.mark.parametrize("others_are_emptied", [False, True])
def test_first_leader_whose_entries_were_never_committed_rejoins(others_are_emptied):
    nodes = Nodes().start()
    first = nodes.until(lambda: nodes.leaders, "a leader")[0]
    others = [id for id in nodes.ids if id != first]
    nodes.isolate(first)
    nodes.network.clear()
    nodes.run(50)
    assert nodes[first].replica.raft.log.last_index and not nodes[first].replica.raft.commit_index
    if others_are_emptied:
        nodes.wipe(*others)
        nodes.boot(*others)
    nodes.run(LONG_MS)
    nodes.write()
    nodes.heal()
    nodes.run(2_000)
    assert nodes.log_of(first)[:2] == nodes.log_of(others[0])[:2]


def test_member_that_was_down_while_all_others_were_replaced_rejoins():
    nodes = used(5)
    nodes.kill("n5")
    for id in nodes.ids[:4]:
        nodes.wipe(id)
        nodes.boot(id)
        leader = nodes.led(other_than=id)
        nodes.run(1_000)
        assert nodes.call(leader, MembershipChange(0, renew=(id,))).outcome == Outcome.DONE
        nodes.run(5_000)
    nodes.boot("n5")
    nodes.until(lambda: nodes.has_caught_up("n5"), "n5 has the log")


def test_leader_that_names_no_data_directories_is_followed():
    nodes = used()
    nodes.kill("n1", "n2")
    nodes["n3"].hear("n1", Heartbeat(nodes["n3"].term + 1, 0, 1))
    nodes.run(10)
    assert nodes["n3"].replica.raft.leader == "n1"


def rivals_of(nodes: Nodes, id: str) -> list[str]:
    return sorted(host.disk_id for host in nodes[id].replica.generations.mark.rival_hosts)


@pytest.mark.parametrize("has_leader", [True, False])
def test_survivor_records_each_directory_of_another_founding_once(has_leader):
    nodes = founded_again()
    theirs = sorted(nodes.led().replica.raft.memberships.current.disk_ids.values())
    for alone in ("n1", "n2"):
        nodes.kill("n1", "n2")
        nodes.boot(*(("n1", "n2") if has_leader else (alone,)), *(("n3",) if alone == "n1" else ()))
        nodes.run(LONG_MS)
    assert rivals_of(nodes, "n3") == theirs
    assert bool(nodes.status(nodes["n3"]).other_founding) == has_leader


def test_heartbeat_of_another_founding_is_enough_to_record_it():
    nodes = founded_again()
    theirs = sorted(nodes.led().replica.raft.memberships.current.disk_ids.values())
    nodes.boot("n3")
    nodes.run(LONG_MS)
    assert rivals_of(nodes, "n3") == theirs


@pytest.mark.parametrize(
    ("source", "asks", "leader", "is_related", "is_noticed"),
    [
        ("n2", True, "n2", False, True),
        ("n9", False, "n9", False, True),
        ("n9", True, "n9", False, False),
        ("n2", True, None, False, False),
        ("n2", True, "n2", True, False),
    ],
)
def test_other_founding_is_noticed_in_another_generation(source, asks, leader, is_related, is_noticed):
    nodes = used()
    node = nodes["n1"]
    side = Side(Generation(5, 7), leader, (source,), (node.replica.raft.settings.disk_id if is_related else "other",))
    node.replica.receive(source, Presence(1, side, "ipc://other", asks=asks))
    assert nodes.status(node).other_founding == (leader if is_noticed else "")
    assert ("other" in rivals_of(nodes, "n1")) == is_noticed
    nodes.run(LONG_MS)
    assert not nodes.status(node).other_founding


def test_node_that_stays_out_after_a_recovery_is_no_survivor_of_a_founding():
    nodes = used()
    replica = nodes["n1"].replica
    replica.generations.store(Mark(ORIGINAL, (), stays_out_for=("n3",)))
    replica.receive("n2", Presence(1, Side(Generation(5, 7), "n2", ("n2",), ("other",)), "ipc://other"))
    assert not nodes.status(nodes["n1"]).other_founding
