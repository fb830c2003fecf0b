"""Membership requests: what the leader lists, and how clients change the members."""

from typing import Any

import msgspec
import pytest

from tests.replica.virtual_cluster import VirtualCluster, VirtualNode
from tests.replica.virtual_members import at, found, listed, members_in
from zraft.machines.kv.commands import Get
from zraft.raft.types import Endpoints, Membership, Role
from zraft.replica.membership.addresses import Addresses
from zraft.wire.requests import (
    Joining,
    Member,
    Members,
    MembershipChange,
    MembersRequest,
    Outcome,
    TransferRequest,
)

pytestmark = pytest.mark.medium


def joining(name: str, replaces: str | None = None) -> Joining:
    return Joining(name, at(name), replaces)


def change(**wish: Any) -> MembershipChange:
    return MembershipChange(0, **wish)


def roles(members: Members) -> dict[str, str]:
    return {each.node: each.role for each in members.members}


@pytest.fixture
def cluster() -> VirtualCluster:
    """Start three members and two nodes that wait to be added."""
    return VirtualCluster(spares=2).start()


def until_voting(cluster: VirtualCluster, *nodes: str) -> Members:
    """Wait until the leader says that just these vote, and nothing is under way."""

    def voting() -> Members | None:
        known = listed(cluster)
        return known if not known.changing and roles(known) == dict.fromkeys(nodes, "voter") else None

    return cluster.until(voting, f"{nodes} vote")


# -- what is said ------------------------------------------------------------------------------------------------------


def test_leader_lists_members(cluster: VirtualCluster, leader: VirtualNode) -> None:
    known = listed(cluster)
    assert (known.leader, known.term, known.changing) == (leader.id, leader.term, False)
    assert known.last_index == leader.replica.raft.log.last_index
    assert [each.node for each in known.members] == ["n1", "n2", "n3"]
    for each in known.members:
        assert each.priority == 1
        assert msgspec.structs.replace(each, priority=None) == Member(
            each.node, "voter", each.node == leader.id, None, None, known.last_index, True, False, None
        )


def test_joining_node_is_learner_without_elections(cluster: VirtualCluster) -> None:
    spare = cluster["n4"]
    cluster.run(20_000)
    assert (spare.role, spare.term) == (Role.LEARNER, 0)
    assert cluster.call(spare, MembersRequest(0)).outcome == Outcome.REFUSED


@pytest.mark.parametrize("request_", [MembersRequest(0), change(remove=("n3",))])
def test_follower_names_leader(
    cluster: VirtualCluster, leader: VirtualNode, follower: VirtualNode, request_: Any
) -> None:
    reply = cluster.call(follower, request_)
    assert (reply.outcome, reply.leader) == (Outcome.REFUSED, leader.id)


def test_isolated_leader_answers_no_membership_request(cluster: VirtualCluster, leader: VirtualNode) -> None:
    """It cannot know whether it still leads: neither what takes part, nor that something is so already."""
    cluster.isolate(leader.id)
    read = cluster.ask(leader, MembersRequest(0))
    nothing = cluster.ask(leader, change(remove=("n9",)))
    wish = cluster.ask(leader, change(add=(joining("n4"),)))
    assert cluster.answered(read).outcome == Outcome.REFUSED
    assert cluster.answered(nothing).outcome == Outcome.REFUSED
    assert cluster.answered(wish).outcome == Outcome.UNKNOWN
    assert leader.replica.pending.count == 0
    cluster.heal()
    cluster.settled()
    assert roles(listed(cluster)) == dict.fromkeys(("n1", "n2", "n3"), "voter")


# -- joining -----------------------------------------------------------------------------------------------------------


def test_node_joins_as_learner_and_is_promoted(cluster: VirtualCluster, leader: VirtualNode) -> None:
    after = members_in(cluster.call(leader, change(add=(joining("n4"),))))
    assert not after.changing
    new = found(after, "n4")
    assert (new.role, new.promote, new.endpoints, new.match_index) == ("learner", "auto", at("n4"), 0)
    until_voting(cluster, "n1", "n2", "n3", "n4")
    cluster.settled()
    assert cluster["n4"].role == Role.FOLLOWER
    assert cluster["n4"].replica.raft.memberships.current.endpoints == {"n4": at("n4")}


def test_gateway_of_a_joining_node_is_known_to_all(cluster: VirtualCluster, leader: VirtualNode) -> None:
    url = "http://10.0.0.4:2379"
    cluster.until(lambda: leader.replica.raft.policy.required_level, "the feature level that the membership needs")
    after = members_in(cluster.call(leader, change(add=(Joining("n4", at("n4"), http=url),))))
    assert {each.node: each.http for each in after.members} == {"n1": None, "n2": None, "n3": None, "n4": url}
    until_voting(cluster, "n1", "n2", "n3", "n4")
    cluster.settled()
    assert all(cluster[name].replica.raft.memberships.current.http == {"n4": url} for name in ("n1", "n2", "n3", "n4"))
    gone = members_in(cluster.call(cluster.led(), change(remove=("n4",))))
    assert [each.http for each in gone.members] == [None] * 3
    refused = cluster.call(cluster.led(), change(add=(Joining("n5", at("n5"), http="10.0.0.5"),)))
    assert refused.outcome == Outcome.INVALID and "n5: http" in refused.message


def test_answer_comes_after_change_is_complete(cluster: VirtualCluster, leader: VirtualNode) -> None:
    removed = cluster.ask(leader, change(remove=tuple(id for id in ("n1", "n2", "n3") if id != leader.id)[:1]))
    cluster.until(lambda: leader.replica.raft.memberships.current.outgoing, "the joint membership")
    assert cluster.answer(removed) is None
    after = members_in(cluster.answered(removed))
    assert (len(after.members), after.changing) == (2, False)
    raft = leader.replica.raft
    assert raft.log.last_applied >= raft.memberships.changed_at


def test_manual_learner_waits_for_promotion(cluster: VirtualCluster, leader: VirtualNode) -> None:
    after = members_in(cluster.call(leader, change(add=(joining("n4"),), manual=True)))
    assert found(after, "n4").promote == "manual"
    cluster.run(5_000)
    caught_up = found(listed(cluster), "n4")
    assert (caught_up.role, caught_up.match_index) == ("learner", leader.replica.raft.log.last_index)
    assert roles(members_in(cluster.call(leader, change(promote=("n4",)))))["n4"] == "voter"


def test_node_is_promoted_under_constant_reads(cluster: VirtualCluster, leader: VirtualNode) -> None:
    """Each round of reads puts the next heartbeat off; what the leader does with one must not be put off for ever."""
    members_in(cluster.call(leader, change(add=(joining("n4"),))))
    for _ in range(1_000):
        cluster.answered(cluster.read(leader, Get(b"k")))
    assert roles(listed(cluster))["n4"] == "voter"


def test_node_replaces_another(cluster: VirtualCluster, leader: VirtualNode, follower: VirtualNode) -> None:
    after = members_in(cluster.call(leader, change(add=(joining("n4", follower.id),))))
    assert found(after, "n4").replaces == follower.id
    left = [id for id in ("n1", "n2", "n3") if id != follower.id]
    until_voting(cluster, *left, "n4")


def test_removed_leader_transfers_leadership(cluster: VirtualCluster, leader: VirtualNode) -> None:
    reply = cluster.call(leader, change(remove=(leader.id,)))
    assert reply.outcome in (Outcome.DONE, Outcome.UNKNOWN)
    other = cluster.led(other_than=leader.id)
    again = members_in(cluster.call(other, change(remove=(leader.id,))))
    assert leader.id not in roles(again)
    term = other.term
    cluster.run(10_000)
    assert (cluster.led().id, other.term, leader.role) == (other.id, term, Role.LEARNER)


def test_node_with_lost_data_starts_again_as_learner(
    cluster: VirtualCluster, leader: VirtualNode, follower: VirtualNode, session: int
) -> None:
    cluster.answered(cluster.put(leader, session, b"k"))
    follower.kill()
    follower.wipe()
    follower.start()
    cluster.until(lambda: follower.id in leader.replica.raft.role.reconfiguration.lost, "the loss is seen")
    assert found(listed(cluster), follower.id).lost_data
    renewed = members_in(cluster.call(leader, change(renew=(follower.id,))))
    assert roles(renewed)[follower.id] == "learner"
    until_voting(cluster, "n1", "n2", "n3")
    cluster.settled()
    assert follower.machines.store.revision == 2


# -- asked again -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("wish", [{"add": (joining("n4"),)}, {"remove": ("n3",)}, {"renew": ("n2",)}])
def test_repeated_change_is_already_done(cluster: VirtualCluster, leader: VirtualNode, wish: dict[str, Any]) -> None:
    cluster.call(leader, TransferRequest(0, "n1"))
    cluster.until(lambda: cluster["n1"].replica.raft.is_established, "n1 leads")
    cluster.settled()
    members_in(cluster.call(cluster["n1"], change(**wish)))
    cluster.run(3_000)
    before, end = listed(cluster), cluster["n1"].replica.raft.log.last_index
    again = members_in(cluster.call(cluster["n1"], change(**wish)))
    assert again == before
    assert cluster["n1"].replica.raft.log.last_index == end, "nothing was appended"


def test_repeated_pending_change_is_answered_once_complete(cluster: VirtualCluster, leader: VirtualNode) -> None:
    wish = change(add=(joining("n4"),), manual=True)
    first = cluster.ask(leader, wish)
    second = cluster.ask(leader, wish)
    assert members_in(cluster.answered(second)) == members_in(cluster.answered(first))
    kinds = [entry.kind for entry in leader.replica.raft.log.slice(1, leader.replica.raft.log.last_index, 1 << 20)]
    joins = [effect for effect in leader.effects if effect[0] == "apply" and effect[1].kind == 3]
    assert len(joins) <= kinds.count(3)
    brought = [entry for _, entry in joins if b"/run/n4.peer" in entry.data]
    assert len(brought) == 1


def test_second_change_waits(cluster: VirtualCluster, leader: VirtualNode) -> None:
    first = cluster.ask(leader, change(add=(joining("n4"),), manual=True))
    second = cluster.ask(leader, change(add=(joining("n5"),), manual=True))
    refused = cluster.answered(second)
    assert (refused.outcome, refused.message) == (
        Outcome.REFUSED,
        "another membership change is in progress; try again when it is done",
    )
    members_in(cluster.answered(first))
    assert set(roles(members_in(cluster.call(leader, change(add=(joining("n5"),), manual=True))))) == {
        *cluster.ids,
    }


# -- refused -----------------------------------------------------------------------------------------------------------


def test_change_that_loses_quorum_is_refused_with_numbers(cluster: VirtualCluster) -> None:
    leader = cluster.settled()
    down, other = (id for id in ("n1", "n2", "n3") if id != leader.id)
    cluster[down].kill()
    cluster.run(3_000)
    reply = cluster.call(leader, change(remove=(other,)))
    voters = ", ".join(id for id in ("n1", "n2", "n3") if id != other)
    assert (reply.outcome, reply.message) == (
        Outcome.INVALID,
        f"2 of the 2 remaining voters ({voters}) must answer, but only 1 does ({leader.id})",
    )


BAD = Endpoints("tcp://*:1", "tcp://127.0.0.1:2", "tcp://127.0.0.1:3")
SHARED = Endpoints(at("n5").peer, at("n4").client, at("n4").events)


@pytest.mark.parametrize(
    ("wish", "says"),
    [
        ({"promote": ("n9",)}, "n9 is not a learner; there are no learners"),
        ({"renew": ("n9",)}, "n9 is not a member; the members are n1, n2, n3"),
        (
            {"add": (joining("n4", "n9"),)},
            "n4 cannot replace n9: a node can only replace a voter, and only when it joins",
        ),
        ({"remove": ("n1", "n2", "n3")}, "the change would leave no voters"),
        ({"add": (joining("a/b"),)}, "invalid node name 'a/b'; use 1 to 64 characters of A-Z a-z 0-9 . _ -"),
        ({"add": (joining(".."),)}, "invalid node name '..'; use 1 to 64 characters of A-Z a-z 0-9 . _ -"),
        ({"add": (Joining("n4", BAD),)}, "n4: invalid endpoint 'tcp://*:1'; use tcp://HOST:PORT or ipc:///PATH"),
        (
            {"add": (Joining("n4", Endpoints("ipc://x", *msgspec.structs.astuple(at("n4"))[1:])),)},
            "n4: invalid endpoint 'ipc://x'; use tcp://HOST:PORT or ipc:///PATH",
        ),
        (
            {"add": (joining("n5"), Joining("n4", SHARED))},
            f"n5: {at('n5').peer} is already used by n4; choose another endpoint",
        ),
        (
            {"add": (joining("n4"), joining("n4"))},
            "n4: duplicate node or endpoint; each node and each endpoint must be unique",
        ),
    ],
)
def test_invalid_change_is_refused_with_reason(
    cluster: VirtualCluster, leader: VirtualNode, wish: dict[str, Any], says: str
) -> None:
    reply = cluster.call(leader, change(**wish))
    assert (reply.outcome, reply.message) == (Outcome.INVALID, says)
    assert not leader.replica.raft.memberships.current.learners


def test_member_cannot_join_again_elsewhere(cluster: VirtualCluster, leader: VirtualNode) -> None:
    members_in(cluster.call(leader, change(add=(joining("n4"),))))
    reply = cluster.call(leader, change(add=(Joining("n4", at("x")),)))
    assert reply.outcome == Outcome.INVALID
    assert reply.message.startswith("n4 is a member already, at ipc:///run/n4.peer; remove it first")
    reply = cluster.call(leader, change(add=(joining("n4", "n1"),)))
    assert reply.message == "n4 is a member already, but does not replace n1; once n4 votes, remove n1"


def test_silent_node_is_not_assumed_to_have_its_data(
    cluster: VirtualCluster, leader: VirtualNode, follower: VirtualNode
) -> None:
    follower.kill()
    cluster.run(1_500)
    cluster.call(leader, TransferRequest(0))
    other = cluster.led(other_than=leader.id)
    cluster.until(lambda: other.replica.raft.memberships.current.disk_ids, "registered")
    reply = cluster.call(other, change(renew=(follower.id,)))
    assert reply.outcome == Outcome.REFUSED
    assert reply.message.startswith(f"{follower.id} does not answer, so it is unknown whether it has lost its data")


# -- endpoints ------------------------------------------------------------------------------------------------


def test_endpoints_come_from_membership_and_configuration() -> None:
    file = {name: at(name) for name in ("n1", "n2")}
    moved = at("elsewhere")
    membership = Membership(("n1", "n2"), ("n0",), ("n3",), endpoints={"n2": moved, "n3": at("n3")})
    assert Addresses(file).of(membership) == {"n1": at("n1"), "n2": moved, "n3": at("n3")}
    assert Addresses(file, {"n2"}).of(membership)["n2"] == at("n2")
    assert Addresses(file).of(Membership(())) == file
    assert Addresses(file).of(Membership(("n3",), endpoints={"n3": at("n3")})) == {"n3": at("n3")}
