"""The verdict on a virtual cluster: it promises no more than the cluster can bear, and raises no false alarm."""

import os
from collections.abc import Callable
from random import Random

import msgspec
import pytest

from tests.replica.virtual_cluster import VirtualCluster, VirtualNode
from tests.replica.virtual_members import at, pretend_older
from tests.replica.virtual_state import levels
from zraft.admin.observe.verdict import Level, Verdict, judge
from zraft.discovery.lookup import Lookup
from zraft.gateway.metrics import Reading, text_of
from zraft.monitor.node_row import Cluster, Seen, node_row
from zraft.raft.leader import Leader
from zraft.raft.messages import AppendEntries
from zraft.raft.types import FEATURE_LEVEL, NodeId, Role
from zraft.replica.leaderless import Leaderless
from zraft.wire.comparison import Verification
from zraft.wire.requests import (
    LAST_RESORT,
    Joining,
    MembershipChange,
    OpenSession,
    Outcome,
    Status,
    VerifyRequest,
)
from zraft.wire.voter_count import voter_count
from zraft.wire.voters import why_no_writes

SEEDS = max(100, int(os.environ.get("ZRAFT_SEEDS", "0")))
NOTICED_MS = 3_500
"""A leader has noticed a member that gets no further after this time."""


def statuses(cluster: VirtualCluster) -> dict[NodeId, Status | None]:
    """Return what the nodes answer. They have no connections, so a cut between followers is told as a test's cut."""
    leaders = {node.id for node in cluster.running if node.role == Role.LEADER}
    told = sorted(link for link in cluster.cut if not leaders & {*link} and link[0] != link[1])
    return dict.fromkeys(cluster.ids) | {
        node.id: msgspec.structs.replace(cluster.status(node), cut_off_from=[b for a, b in told if a == node.id])
        for node in cluster.running
    }


def verdict(cluster: VirtualCluster) -> Verdict:
    return judge(statuses(cluster))


def write(cluster: VirtualCluster) -> list[int]:
    """Ask each node that leads to commit an entry; return the ids of the requests."""
    return [cluster.ask(node, OpenSession(0)) for node in cluster.running if node.role == Role.LEADER]


def commits(cluster: VirtualCluster) -> bool:
    for _ in range(100):
        asked = write(cluster)
        cluster.run(200)
        if any((reply := cluster.answer(id)) is not None and reply.outcome == Outcome.DONE for id in asked):
            return True
    return False


def stall(node: VirtualNode) -> None:
    node.disk.stalled = True


def wipe(node: VirtualNode) -> None:
    node.kill()
    node.wipe()
    node.start()


def drop_entries(node: VirtualNode) -> None:
    """Let heartbeats reach a node, and no entries, as on a link that loses long messages."""
    receive = node.replica.receive
    node.replica.receive = lambda source, message: isinstance(message, AppendEntries) or receive(source, message)  # type: ignore[method-assign, assignment]


def cut_one_way(node: VirtualNode) -> None:
    cluster = node.cluster
    link = [node.id, cluster.random.choice(cluster.ids)]
    cluster.random.shuffle(link)
    cluster.cut.add((link[0], link[1]))


def restart(node: VirtualNode) -> None:
    node.kill()
    node.start()


FAULTS: list[Callable[[VirtualNode], object]] = [
    VirtualNode.kill,
    lambda node: node.cluster.isolate(node.id),
    cut_one_way,
    stall,
    wipe,
    drop_entries,
    pretend_older,
    restart,
]


def harmed(seed: int) -> VirtualCluster:
    """Return a cluster with learners and faults, perhaps in the middle of a change of members; the same for a seed."""
    random = Random(seed)
    cluster = VirtualCluster(random.choice((2, 3, 3, 4, 4, 5, 5)), seed, spares=random.randrange(3)).start()
    leader, learners = cluster.settled(), sorted(cluster.spares)
    if learners:
        cluster.call(leader, MembershipChange(0, add=tuple(Joining(id, at(id)) for id in learners), manual=True))
    cluster.until(lambda: {*levels(cluster)} == {FEATURE_LEVEL}, "the newest level")
    victims = random.sample(cluster.ids, random.choice((0, 1, 1, 1, 2, 2)))
    # No fault comes twice: a majority without data would found another cluster.
    for id, fault in zip(victims, random.sample(FAULTS, len(victims)), strict=True):
        fault(cluster[id])
    for _ in range(7 if victims else 0):  # Time for an election, and for the new leader to notice.
        write(cluster)
        cluster.run(1_000)
    leaders = [node for node in cluster.running if node.replica.raft.is_established]
    if leaders and random.random() < 0.6:
        promote = tuple(id for id in learners if id not in victims)
        remove = random.choice([tuple(victims[:1]), (random.choice(cluster.ids),), ()])
        cluster.ask(leaders[0], MembershipChange(0, promote=promote, remove=remove))
        cluster.run(random.randrange(10))
    return cluster


def promised(found: Verdict) -> int:
    """Return how many more nodes may fail according to the words of a verdict."""
    words = f"{found.text} {found.advice}".split()
    return int(words[words.index("tolerates") + 1]) if "tolerates" in words else 0


@pytest.mark.long
def test_cluster_commits_after_as_many_failures_as_the_verdict_allows() -> None:
    """The voters to stop are drawn from all that run, also from those that the verdict does not count."""
    seen = set()
    for seed in range(SEEDS):
        cluster = harmed(seed)
        found = verdict(cluster)
        if not found.serves:
            continue
        memberships = [node.replica.raft.memberships.current for node in cluster.running]
        voters = sorted({id for each in memberships for id in (*each.voters, *each.outgoing) if cluster[id].up})
        seen.add((found.level, promised(found) > 0))
        stopped = cluster.random.sample(voters, promised(found))
        for id in stopped:
            cluster[id].kill()
        assert commits(cluster), f"seed {seed}: nothing is committed without {stopped}, after: {found}"
    assert {(Level.OK, True), (Level.DEGRADED, True), (Level.DEGRADED, False)} <= seen


# -- single cases ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("fault", "why"),
    [
        (stall, "gets no further"),
        (drop_entries, "gets no further"),
        (pretend_older, "runs a version of zraft that is too old"),
        (lambda node: node.cluster.cut.add((node.id, node.replica.raft.leader)), "does not answer the leader"),
    ],
)
def test_hindered_voter_is_not_up_anywhere(
    cluster: VirtualCluster, follower: VirtualNode, fault: Callable[[VirtualNode], object], why: str
) -> None:
    cluster.until(lambda: {*levels(cluster)} == {FEATURE_LEVEL})
    cluster.run(200)
    fault(follower)
    write(cluster)
    cluster.run(NOTICED_MS)
    said, name = statuses(cluster), follower.id
    found, count = judge(said), voter_count(said)
    cure = "Stop it, upgrade it, and start it." if fault is pretend_older else f"Run: zraft status {name}"
    assert (found.level, found.advice) == (Level.DEGRADED, f"{name} {why}. {cure}")
    assert found.text.endswith("2 of 3 nodes up; one more failure loses quorum.")
    row = node_row(name, Seen(0, 0, None, False), Cluster(said, {}, [], (), count))
    assert (row.mark, row.about) == ("!", why)
    metrics = text_of(Reading(None, None, None, count)).decode().splitlines()
    assert {f'zraft_voter_up{{voter="{name}"}} 0.0', "zraft_voters_spare 0.0"} <= {*metrics}


def test_stuck_voter_is_logged_once_and_comes_back(
    cluster: VirtualCluster, leader: VirtualNode, follower: VirtualNode
) -> None:
    stall(follower)
    write(cluster)
    cluster.run(20_000)
    (warning,) = cluster.status(leader).warnings
    assert warning.startswith(f"{follower.id} answers, but gets no further than entry ")
    assert leader.lines.count(("WARNING", warning)) == 1
    follower.disk.stalled = False
    cluster.run(300)
    assert verdict(cluster).level is Level.OK
    assert leader.lines[-1] == ("INFO", f"{follower.id} gets further again")


def test_stuck_majority_does_not_serve(cluster: VirtualCluster, leader: VirtualNode) -> None:
    assert not why_no_writes(cluster.status(leader))
    for node in cluster.running:
        node.disk.stalled = node is not leader
    write(cluster)
    cluster.run(NOTICED_MS)
    found = verdict(cluster)
    assert found.lines()[0] == "NO LEADER  No quorum: 1 of 3 nodes up, 2 needed. Writes are unavailable."
    assert "gets no further" in found.advice and found.advice.endswith(LAST_RESORT.capitalize())
    assert why_no_writes(cluster.status(leader)).count("gets no further") == 2


def test_voter_that_is_refilled_counts_once_it_gets_further(
    cluster: VirtualCluster, leader: VirtualNode, follower: VirtualNode
) -> None:
    cluster.run(200)
    role = leader.replica.raft.role
    assert isinstance(role, Leader)
    role.reconfiguration.entries_lost(follower.id, 1)
    assert verdict(cluster).text.endswith("2 of 3 nodes up; one more failure loses quorum.")
    cluster.run(400)
    assert verdict(cluster).level is Level.OK


def test_slow_voter_under_load_raises_no_alarm(cluster: VirtualCluster, follower: VirtualNode) -> None:
    """It is always behind, and gets further every two seconds."""
    for step in range(100):
        write(cluster)
        cluster.run(5)
        follower.disk.stalled = step % 20 > 0
        cluster.run(5)
        stall(follower)
        cluster.run(90)
        assert verdict(cluster).level is Level.OK


def test_election_and_restart_raise_no_alarm(cluster: VirtualCluster, leader: VirtualNode) -> None:
    leader.kill()
    new = cluster.until(lambda: next((node for node in cluster.running if node.role == Role.LEADER), None))
    assert not cluster.status(new).hindered
    for _ in range(10):
        write(cluster)
        cluster.run(1_000)
    leader.start()
    assert verdict(cluster).advice == f"{leader.id} has not reached the leader yet."
    cluster.until(lambda: leader.replica.raft.leader)
    for _ in range(50):
        cluster.run(5)
        assert verdict(cluster).level is Level.OK
    assert not [line for _, line in new.lines if "further" in line]


@pytest.mark.parametrize("count", [1, 2])
def test_verify_does_not_wait_for_stuck_voters(cluster: VirtualCluster, leader: VirtualNode, count: int) -> None:
    stuck = [node for node in cluster.running if node is not leader][:count]
    cluster.run(200)
    for node in stuck:
        drop_entries(node)
    request = VerifyRequest(0, leader.replica.raft.log.last_index, 100_000)
    cluster.call(leader, request)
    cluster.run(6_000)
    found = msgspec.convert(cluster.call(leader, request).result, Verification)
    waits = {leader.id: "waits for a majority that gets further"} if count == 2 else {}
    assert found.not_compared == {node.id: "gets no further" for node in stuck} | waits


def test_replica_that_the_name_lacks_says_so(cluster: VirtualCluster, follower: VirtualNode) -> None:
    """A new pod, while the name server still has the address of the old one."""
    lines = []
    follower.replica._parts.leaderless = Leaderless(
        follower.replica.raft,
        lambda _, line: lines.append(line),
        lambda _: False,
        lookup=lambda: Lookup(1, {"10.0.0.9": None}),
    )
    for node in [each for each in cluster.running if each is not follower]:
        node.kill()
    cluster.run(10_000)
    assert "the name lacks this node's address" in lines[0] and "Lost data" in lines[0] and "recover" not in lines[0]


def test_node_without_a_majority_warns_once_a_minute(cluster: VirtualCluster, follower: VirtualNode) -> None:
    others = [node for node in cluster.running if node is not follower]
    for _ in range(2):
        follower.lines.clear()
        for node in others:
            node.kill()
        cluster.run(100_000)
        warnings = [line for _, line in follower.lines if line.startswith("no majority for ")]
        advice = f"start the other nodes, or check the network; {LAST_RESORT}"
        assert [line.partition(": ")[2] for line in warnings] == [
            f"no answer from {others[0].id}, {others[1].id}; {advice}"
        ] * 2
        assert follower.lines[-2:] == [("WARNING", line) for line in warnings] and len(follower.lines) < 12
        for node in others:
            node.start()
        cluster.settled()


def test_log_of_a_slow_node_does_not_blame_the_network(cluster: VirtualCluster, leader: VirtualNode) -> None:
    leader.slowed_by = "was starved"
    for node in [each for each in cluster.running if each is not leader]:
        node.kill()
    cluster.run(10_000)
    for begin in ("no quorum answered", "no majority for"):
        line = next(line for _, line in leader.lines if line.startswith(begin))
        assert "this node was starved" in line and "network" not in line
