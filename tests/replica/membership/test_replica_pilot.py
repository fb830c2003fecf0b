"""Members that join and are removed by themselves, in a cluster that is found by a name."""

from random import Random

import msgspec
import pytest

from tests.replica.virtual_cluster import VirtualCluster
from tests.replica.virtual_environment import CLUSTER_ID
from tests.replica.virtual_members import at, members_in
from tests.replica.virtual_name import REMOVE_AFTER_MS, SURVEY_MS, NamedCluster, said
from tests.replica.virtual_power_off import HOOK, PAIR
from zraft.discovery.answers import RecentAnswers
from zraft.discovery.lookup import Sighting
from zraft.hooks.programs import Program
from zraft.raft.membership import BARRED_MAX, Change, target_membership
from zraft.raft.types import EntryId, Membership, Snapshot, encode_membership
from zraft.replica.membership.autopilot import STALE_MS
from zraft.wire.requests import MEMBERS_MAX, AssumeStopped, HooksPause, Joining, MembershipChange
from zraft.wire.script_lease import NO_SECRET, Notice

THREE, FIVE = {"n1", "n2", "n3"}, {"n1", "n2", "n3", "n4", "n5"}
LONG_MS = 3 * REMOVE_AFTER_MS


def running(count=3, **options) -> NamedCluster:
    cluster = NamedCluster(count, **options)
    cluster.settled()
    cluster.run(2_000)
    return cluster


def change(cluster, **parts):
    return members_in(cluster.call(cluster.led(), MembershipChange(0, **parts)))


# -- joining -----------------------------------------------------------------------------------------------------------


def test_newcomers_become_voters_under_the_same_leader():
    cluster = running()
    leader, term = cluster.led(), cluster.led().term
    cluster.launch("n4")
    cluster.launch("n5")
    cluster.until_members(FIVE)
    assert (cluster.led(), leader.term) == (leader, term)
    assert cluster.membership.endpoints == {"n4": at("n4"), "n5": at("n5")}
    assert said(leader, "adding") == ["adding n4, n5 as learner: found at the name of the cluster"]


@pytest.mark.parametrize("stranger", [Sighting("n4", 0), Sighting("n4", CLUSTER_ID + 1)])
def test_node_of_no_or_another_cluster_is_not_added(stranger):
    cluster = running()
    cluster.strangers["elsewhere"] = stranger
    cluster.run(3_000)
    assert {*cluster.membership.members} == THREE


def test_members_are_limited():
    cluster = running()
    cluster.refused |= {(id, f"x{number}") for id in THREE for number in range(100)}
    cluster.strangers = {f"at-{number}": Sighting(f"x{number}", CLUSTER_ID) for number in range(100)}
    cluster.run(3_000)
    assert len(cluster.membership.members) == MEMBERS_MAX


def test_manual_newcomer_waits_and_replaces_a_gone_voter_once_it_is_promoted():
    cluster = running(manual=True)
    gone = cluster.followers()[0]
    cluster.stop(gone)
    cluster.launch("n4")
    cluster.run(4_000)
    cluster.until_members(THREE, ["n4"])
    change(cluster, promote=("n4",))
    cluster.until_members(THREE - {gone} | {"n4"}, within_ms=2_000)


def test_member_that_has_lost_its_data_gets_it_again():
    cluster = running()
    id = cluster.followers()[0]
    before = cluster.membership.disk_ids[id]
    cluster[id].kill()
    cluster[id].wipe()
    cluster[id].start()
    cluster.until(lambda: cluster.membership.disk_ids.get(id, before) != before)
    cluster.until_members(THREE)
    assert len(said(cluster.led(), f"{id} lost its data; demoting")) == 1


# -- replacing ---------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("has_its_address", [False, True])
def test_newcomer_replaces_a_gone_voter_in_one_change(has_its_address):
    cluster = running()
    leader, gone = cluster.led(), cluster.followers()[0]
    cluster.stop(gone)
    cluster.run(3_000)
    cluster.launch("n4", f"at-{gone}" if has_its_address else None)
    cluster.until_members(THREE - {gone} | {"n4"}, within_ms=2_000)
    assert {len(event.data["voters"]) for event in leader.events if event.kind == "membership"} == {3}
    assert said(leader, "replaces ")[-1] == f"n4 replaces {gone}, which is gone"


def test_address_that_has_answered_with_another_id_no_longer_protects_a_member():
    cluster = running(5)
    gone = cluster.followers()[0]
    cluster.stop(gone)
    cluster.strangers[f"at-{gone}"] = Sighting("other", 0)
    cluster.run(2_000)
    cluster.strangers[f"at-{gone}"] = None
    cluster.until_members(FIVE - {gone}, within_ms=LONG_MS)


def test_newcomer_that_came_before_the_name_lost_the_voter_replaces_it_too():
    """Answers of name servers are cached."""
    cluster = running(5)
    first, second = cluster.followers()[:2]
    cluster[first].kill()
    cluster[second].kill()
    cluster.launch("n6")
    cluster.until_members(FIVE | {"n6"})
    cluster.unlist(first)
    cluster.unlist(second)
    cluster.run(4_000)
    assert len(cluster.membership.voters) == 5, "one newcomer replaces one voter"
    assert len(said(cluster.led(), "a newcomer has taken its place")) == 1


def test_voter_that_returns_before_the_newcomer_votes_stays():
    """No survey has shown yet that it is back."""
    cluster = running()
    gone = cluster.followers()[0]
    cluster.stop(gone)
    cluster.run(3_000)
    cluster.launch("n4")
    cluster.isolate("n4")
    cluster.until_members(THREE, ["n4"])
    cluster.hangs = True
    cluster.launch(gone)
    cluster.run(500)
    cluster.heal()
    cluster.until_members(THREE | {"n4"})


def test_doubtful_look_up_lets_a_newcomer_replace_no_voter():
    cluster = running()
    cluster.stop(cluster.followers()[0])
    cluster.run(3_000)
    cluster.failure = "the name server is silent"
    cluster.launch("n4")
    cluster.until_members(THREE | {"n4"})


def test_newcomer_that_vanishes_is_removed_and_the_next_one_replaces_the_voter():
    cluster = running()
    gone = cluster.followers()[0]
    cluster.stop(gone)
    cluster.launch("n4")
    cluster.isolate("n4")
    cluster.until_members(THREE, ["n4"])
    cluster.stop("n4")
    cluster.run(2_000)
    cluster.launch("n5")
    cluster.until_members(THREE - {gone} | {"n5"}, ["n4"])
    cluster.until_members(THREE - {gone} | {"n5"}, within_ms=LONG_MS)


def test_newcomer_replaces_no_voter_while_there_are_fewer_than_expected():
    cluster = running(4, expect=5)
    cluster.stop(cluster.followers()[0])
    cluster.run(3_000)
    cluster.launch("n5")
    cluster.until_members(FIVE)


# -- removing ----------------------------------------------------------------------------------------------------------


def test_gone_voters_are_removed_after_the_set_time_one_by_one():
    cluster = running(5)
    leader, gone = cluster.led(), cluster.followers()[:2]
    cluster.stop(*gone)
    cluster.run(REMOVE_AFTER_MS)
    assert {*cluster.membership.voters} == FIVE
    cluster.until_members(FIVE - {*gone})
    assert [len(event.data["voters"]) for event in leader.events if event.kind == "membership"][-4:] == [4, 4, 3, 3]
    assert len(said(leader, "it will be removed within 10 s")) == len(said(leader, "which has been gone for")) == 2


def test_voters_never_fall_below_expect():
    cluster = running()
    cluster.stop(cluster.followers()[0])
    cluster.run(LONG_MS)
    assert {*cluster.membership.voters} == THREE
    assert len(said(cluster.led(), "stays a voter until a newcomer replaces it")) == 1


def test_further_failure_before_the_set_time_stops_the_cluster_only_until_that_node_returns():
    cluster = running(5)
    *gone, third = cluster.followers()[:3]
    cluster.stop(*gone)
    cluster.run(REMOVE_AFTER_MS / 2)
    cluster.stop(third)
    cluster.run(LONG_MS)
    assert not any(node.replica.raft.leader for node in cluster.running)
    cluster.launch(third)
    cluster.until_members(FIVE - {*gone}, within_ms=LONG_MS)


def test_silent_member_that_is_listed_stays():
    cluster = running(5)
    cluster[cluster.followers()[0]].paused = True
    cluster.run(LONG_MS)
    assert {*cluster.membership.voters} == FIVE


def test_member_that_answers_the_leader_stays_although_it_is_not_listed():
    cluster = running(5)
    cluster.unlist(cluster.followers()[0])
    cluster.run(LONG_MS)
    assert not said(cluster.led(), "gone")


def test_new_leader_gives_members_an_election_timeout_to_answer():
    cluster = running(5)
    old, (slow, new, *_) = cluster.led(), cluster.followers()
    cluster.unlist(slow)
    cluster.run(SURVEY_MS - cluster.now % SURVEY_MS + SURVEY_MS - 100)
    cluster.cut.add((slow, new))
    old.replica.raft.transfer(new, cluster.now)
    cluster.run(400)
    assert cluster.led().id == new
    assert not said(cluster[new], "gone")


def test_member_that_answers_only_the_survey_stays():
    cluster = running(5)
    cluster.isolate(cluster.followers()[0])
    cluster.run(LONG_MS)
    assert not said(cluster.led(), "gone")


def test_member_that_was_never_seen_stays_while_any_address_is_silent():
    cluster = running(5)
    cluster.stop(*FIVE)
    cluster.run(1_000)
    for id in FIVE - {"n5"}:
        cluster.launch(id, f"new-{id}")
    cluster.strangers["new-n5"] = None
    cluster.run(LONG_MS)
    assert {*cluster.membership.voters} == FIVE
    cluster.strangers.clear()
    cluster.until_members(FIVE - {"n5"}, within_ms=LONG_MS)


def test_new_leader_knows_the_addresses_that_it_saw_as_a_follower():
    cluster = running(5)
    old = cluster.led().id
    cluster.strangers["unused"] = None
    cluster.stop(old)
    cluster.until_members(FIVE - {old}, within_ms=LONG_MS)


@pytest.mark.medium
@pytest.mark.parametrize("doubt", ["failure", "empty", "without the leader", "hangs", "new leader"])
def test_doubt_starts_the_time_again(doubt):
    cluster = running(5)
    leader, gone = cluster.led(), cluster.followers()[0]
    cluster.stop(gone)
    cluster.run(REMOVE_AFTER_MS - 2_000)
    listed = dict(cluster.addresses)
    match doubt:
        case "failure":
            cluster.failure = "the name server is silent"
        case "empty":
            cluster.addresses = {}
        case "without the leader":
            cluster.unlist(leader.id)
        case "hangs":
            cluster.hangs = True
    if doubt == "new leader":
        leader.replica.raft.transfer(None, cluster.now)
        cluster.led(other_than=leader.id).replica.raft.transfer(leader.id, cluster.now)
        cluster.until(lambda: leader.replica.raft.is_established)
    else:
        cluster.run(STALE_MS + 1_000)
    cluster.addresses, cluster.failure, cluster.hangs = listed, "", False
    cluster.run(REMOVE_AFTER_MS - 1_000)
    assert {*cluster.membership.voters} == FIVE
    cluster.until_members(FIVE - {gone})


def test_member_that_receives_a_snapshot_gets_more_time():
    cluster = running(5)
    leader, id = cluster.led(), cluster.followers()[0]
    cluster.stop(id)
    cluster.run(100)
    progress = leader.replica.raft.role.progress[id]
    progress.begin_snapshot(Snapshot(EntryId(1, 1), 0, cluster.membership, 1 << 30, b""))
    progress.wants(EntryId(1, 1), 1 << 20)
    cluster.run(REMOVE_AFTER_MS)
    assert not said(leader, "gone")
    cluster.until_members(FIVE - {id}, within_ms=LONG_MS)


@pytest.mark.parametrize("snapshot_bytes", [1 << 30, 1 << 10])
def test_removed_voter_that_returns_joins_again_and_does_not_disturb_the_leader(snapshot_bytes):
    cluster = running(5, snapshot_bytes=snapshot_bytes)
    leader, term, id = cluster.led(), cluster.led().term, cluster.followers()[0]
    disk_id = cluster.membership.disk_ids[id]
    cluster.stop(id)
    cluster.until_members(FIVE - {id}, within_ms=LONG_MS)
    session = cluster.open_session(leader)
    for number in range(50):
        cluster.answered(cluster.put(leader, session, b"%d" % number, bytes(200)))
    cluster[id].start()
    cluster.run(3_000)
    cluster.addresses["new"] = id
    cluster.until_members(FIVE)
    assert (cluster.settled(), leader.term, cluster.membership.disk_ids[id]) == (leader, term, disk_id)


# -- zraft member remove -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("who", ["follower", "leader", "stopped"])
def test_member_that_a_request_removed_stays_out_and_says_why_until_it_is_added(who):
    cluster = running(5)
    id = cluster.led().id if who == "leader" else cluster.followers()[0]
    if who == "stopped":
        cluster.stop(id)
    cluster.call(cluster.led(), MembershipChange(0, remove=(id,)))
    cluster.until_members(FIVE - {id})
    cluster.run(2_000)
    if who == "stopped":
        cluster.launch(id)
    cluster.launch("n6")
    cluster.until_members(FIVE - {id} | {"n6"})
    cluster.led().replica.raft.transfer(None, cluster.now)
    for _ in range(5):
        cluster.run(1_000)
        cluster[id].turn()  # As a node process does each second.
    assert id not in cluster.membership.members
    assert len(said(cluster[id], f"added again: zraft member add {id}")) == 1
    assert not any(said(cluster[other], "stays out") for other in FIVE - {id})
    change(cluster, add=(Joining(id, at(id)),))
    cluster.until_members(FIVE | {"n6"})
    assert cluster.membership.barred is msgspec.UNSET


def test_request_bars_a_node_that_was_just_removed_as_gone_and_may_be_repeated():
    cluster = running()
    first = change(cluster, remove=("n4",))
    assert change(cluster, remove=("n4",)).last_index == first.last_index
    cluster.launch("n4")
    cluster.run(3_000)
    assert {*cluster.membership.members} == THREE


def test_repeated_request_is_answered_only_once_the_bar_is_committed():
    cluster = running()
    for id in cluster.followers():
        cluster[id].disk.stalled = True
    asked = [cluster.ask(cluster.led(), MembershipChange(0, remove=("n4",))) for _ in range(2)]
    cluster.run(400)
    assert [cluster.answer(id) for id in asked] == [None, None]


def test_listed_cluster_bars_no_node():
    cluster = VirtualCluster(3).start()
    leader = cluster.settled()
    change(cluster, remove=(next(id for id in THREE if id != leader.id),))
    assert b"barred" not in encode_membership(leader.replica.raft.memberships.current)


def test_oldest_barred_nodes_are_forgotten():
    names = tuple(f"x{number}" for number in range(BARRED_MAX + 1))
    full = target_membership(Membership(("n1",)), Change(bar=names[:-1]))
    assert full.barred == names[:-1]
    assert target_membership(full, Change(bar=names[-1:])).barred == names[1:]


# -- random histories --------------------------------------------------------------------------------------------------


class Checked(NamedCluster):
    """Checks each change that a leader begins."""

    def __init__(self, seed) -> None:
        self.changes = {}
        self.listed_since = {}
        super().__init__(5, seed, spares=3)

    def _check(self, node) -> None:
        super()._check(node)
        raft = node.replica.raft
        before, now = self.changes.get(node.id), raft.memberships.current
        self.changes[node.id] = now
        if raft.leader != node.id or before is None or before is now:
            return
        assert len(now.voters) >= 3
        assert node.id in now.voters
        for id in {*before.voters, *before.learners} - {*now.voters, *now.learners}:
            assert id not in self.listed_since or self.listed_since[id] > self.now - 2_000, f"{id} is listed"
            assert not self.failure or self.failed_at > self.now - 2_000

    def launch(self, id, address=None) -> None:
        self.listed_since[id] = self.now
        super().launch(id, address)

    def unlist(self, id) -> None:
        self.listed_since.pop(id)
        super().unlist(id)

    def disturb(self, random: Random) -> None:
        node = self[random.choice(self.ids)]
        match random.choice(["toggle"] * 4 + ["pause", "isolate", "heal", "heal", "name"]):
            case "toggle" if not node.up:
                self.launch(node.id)
            case "toggle":
                node.paused = False
                self.stop(node.id)
            case "pause" if node.up and self.now > self.listed_since[node.id] + 2_000:
                node.paused = True
            case "isolate":
                self.isolate(node.id)
            case "heal":
                self.mend()
            case "name":
                self.failure, self.failed_at = "the name server is silent", self.now

    def mend(self) -> None:
        self.heal()
        self.failure = ""
        for node in self.nodes.values():
            node.paused = False


@pytest.mark.long
@pytest.mark.parametrize("seed", range(6))
def test_random_history_keeps_the_rules_and_ends_with_the_running_replicas(seed):
    random, cluster = Random(seed), Checked(seed)
    cluster.run(3_000)
    for _ in range(25):
        cluster.disturb(random)
        cluster.run(random.choice([0, 300, 1_500, 4_000, 12_000]))
    cluster.mend()
    for id in cluster.ids:
        if not cluster[id].up:
            cluster.launch(id)
    cluster.until_members(cluster.ids, within_ms=LONG_MS)
    leaving = random.sample(cluster.ids, 3)
    cluster.stop(*leaving)
    cluster.until_members({*cluster.ids} - {*leaving}, within_ms=LONG_MS)


@pytest.mark.long
def test_partial_answers_cost_only_the_member_that_is_gone():
    """Each answer has three addresses. One member is listed but silent, and another one is stopped for good."""
    cluster, answers, random = running(5), RecentAnswers(), Random(1)
    silent, gone, *_ = cluster.followers()
    listed = dict(cluster.addresses)

    def go_on(addresses):
        for _ in range(90):
            answers.add(tuple(random.sample(addresses, 3)), cluster.now / 1_000)
            cluster.addresses = {address: listed[address] for address in answers.addresses}
            cluster.run(SURVEY_MS)

    go_on([*listed])
    cluster[silent].kill()
    go_on([*listed])
    assert {*cluster.membership.voters} == FIVE and not said(cluster.led(), "is gone")
    cluster[gone].kill()
    go_on([address for address, node in listed.items() if node != gone])
    assert {*cluster.membership.voters} == FIVE - {gone}


def test_holder_that_is_not_known_to_be_powered_off_is_not_removed():
    cluster = running(script_lease=True)
    cluster.programs = PAIR | HOOK
    for node in cluster.running:
        cluster.options[node.id] = {"hooks": {"must_power_off": True}}
        node.kill()
        node.start()
        node.guard.failing = ("power_off",)
    holder = cluster.until(lambda: next((node for node in cluster.running if "leader" in node.guard.told), None))
    cluster.stop(holder.id)
    cluster.launch("n4")
    cluster.run(LONG_MS)
    assert {*cluster.membership.voters} == THREE | {"n4"}
    assert len(said(cluster.led(), f"keeping {holder.id}, whose service is not known to be down")) == 1


def test_holder_whose_stop_has_failed_is_removed_only_on_the_word_of_the_operator():
    cluster = running(script_lease=True)
    cluster.programs = PAIR | {"follower": Program(("/stop",), 5_000)}
    for node in cluster.running:
        node.kill()
        node.start()
    holder = cluster.until(lambda: next((node for node in cluster.running if "leader" in node.guard.told), None))
    cluster.run(500)
    for node in cluster.running:
        node.hear(holder.id, Notice(holder.term, NO_SECRET, failure="exit code 1"))
    cluster.stop(holder.id)
    cluster.launch("n4")
    cluster.run(LONG_MS)
    assert {*cluster.membership.voters} == THREE | {"n4"}
    assert len(said(cluster.led(), f"--assume-stopped {holder.id}")) == 1
    cluster.call(cluster.led(), AssumeStopped(0, holder.id))
    cluster.run(LONG_MS)
    assert holder.id not in cluster.membership.voters


def test_member_whose_script_has_no_deadline_is_neither_removed_nor_replaced():
    cluster = running(script_lease=True)
    holder = cluster.led()
    cluster.call(holder, HooksPause(0, True))
    cluster.stop(holder.id)
    cluster.launch("n4")
    cluster.run(LONG_MS)
    assert {*cluster.membership.voters} == THREE | {"n4"}
    assert len(said(cluster.led(), f"keeping {holder.id}")) == 1
