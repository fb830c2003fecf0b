"""Single rules of the core that scenarios and random histories seldom meet."""

from math import inf
from random import Random

import pytest

from tests.raft.raft_rig import Rig, led, set_condition, set_policy
from zraft.raft import moves
from zraft.raft.core import Raft
from zraft.raft.failback import FORGET_AFTER_MS, Failback
from zraft.raft.membership import Change, Refused
from zraft.raft.messages import (
    AppendEntriesResponse,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshotResponse,
    PreVoteResponse,
    RequestVote,
    RequestVoteResponse,
)
from zraft.raft.policy import Standing
from zraft.raft.progress import SLOW_BYTES_PER_MS
from zraft.raft.state import EndedLeader, Settings
from zraft.raft.transfer import LAST_RESORT_TIMEOUTS
from zraft.raft.types import Cause, Endpoints, EntryId, HardState, Membership, Recovered, Role, Schema, Snapshot
from zraft.replica.requests.successors import why_not_leader

MEMBERS = Membership(("n1", "n2", "n3"))
OLD, NEW = Endpoints("old", "", ""), Endpoints("new", "", "")


def alone(**settings) -> Raft:
    """Return n1 of three in term 1, with an empty log."""
    return Raft(Settings("n1", "d", **settings), Recovered(HardState(1), []), MEMBERS, Random(0), 0)


# -- elections


def test_write_from_before_the_candidacy_is_not_the_own_vote():
    raft = alone()
    raft.become_follower(2, None, "election")
    earlier = raft.ready().write
    raft.become_candidate(Cause.TIMEOUT, 0)
    own = raft.ready().write
    raft.written(earlier.id, 0)
    assert raft.role.votes == {}
    raft.written(own.id, 0)
    assert raft.role.votes == {"n1": True}


def test_vote_that_a_newer_term_overtakes_is_never_sent():
    """Only the second vote reaches the disk."""
    raft = alone()
    raft.step("n2", RequestVote(term=2, last=EntryId(0, 0), transfer=True, disk_id="d", registered_as=None), 0)
    raft.step("n3", RequestVote(term=3, last=EntryId(0, 0), transfer=True, disk_id="d", registered_as=None), 0)
    write = raft.ready().write
    assert write.hard_state == HardState(3, "n3")
    assert [(target, answer.term) for target, answer in write.responses] == [("n3", 3)]


def test_candidate_wins_only_once_its_own_vote_is_durable():
    raft = alone()
    raft.become_candidate(Cause.TIMEOUT, 0)
    write = raft.ready().write
    for voter in raft.peers:
        raft.step(voter, RequestVoteResponse(2, True, "", voter), 0)
    assert raft.role.name is Role.CANDIDATE
    raft.written(write.id, 0)
    assert raft.role.name is Role.LEADER


def test_pre_candidate_that_votes_ignores_its_late_pre_votes():
    raft = alone()
    raft.tick(1_000)
    raft.step("n2", RequestVote(1, EntryId(0, 0), False, "n2"), 1_000)
    raft.step("n3", PreVoteResponse(2, True, "", "n3"), 1_000)
    assert (raft.role.name, raft.term, raft.voted_for) == (Role.FOLLOWER, 1, "n2")


def test_node_that_abstains_ends_its_campaign_and_starts_no_other():
    raft = alone()
    raft.tick(1_000)
    set_policy(raft, abstains=True)
    assert (raft.role.name, raft.deadline) == (Role.FOLLOWER, inf)


@pytest.mark.parametrize(("priority", "stands"), [(1, True), (0, False)])
def test_end_of_the_leader_hurries_only_nodes_that_may_lead(priority, stands):
    raft = alone(priority=priority)
    raft.leader_ended(EndedLeader(1, b"proof"), 50, 0)
    assert (raft.deadline == 50) is stands


def test_late_heartbeat_does_not_revive_an_ended_leader():
    raft = alone()
    raft.leader_ended(EndedLeader(1, b"proof"), None, 0)
    raft.step("n2", Heartbeat(1, 0, 1), 0)
    assert not raft.hears_leader()


def test_node_with_rolled_back_log_votes_as_if_it_had_the_entries():
    raft = alone()
    raft.rolled_back(EntryId(1, 5))
    assert not raft.may_stand
    assert [bool(raft.may_vote_for(EntryId(1, index), "d")) for index in (4, 5)] == [True, False]


def test_follower_ignores_what_concerns_a_leader():
    rig = led()
    raft = rig.rafts["n2"]
    raft.step_down("quorum_lost", rig.now)
    raft.begin_next_term(rig.now)
    raft.unreachable("n3")
    assert raft.ready() is None


@pytest.mark.parametrize("count", [1, 3])
def test_leader_wins_the_next_term_without_a_timeout_and_keeps_its_entries(count):
    rig = led(count)
    entry = rig.propose("n1", b"x")
    rig.begin_next_term("n1")
    rig.stabilize()
    assert [(each.id, each.term) for each in rig.leaders] == [("n1", entry.term + 1)]
    assert rig.witness.ledger[entry.index - 1].id == entry


def test_leader_leaves_the_next_term_to_the_successor_that_it_has_told():
    rig = led()
    term = rig.rafts["n1"].term
    rig.transfer("n1", "n2")
    rig.begin_next_term("n1")
    assert (rig.rafts["n1"].role_name, rig.rafts["n1"].term) == (Role.FOLLOWER, term)
    rig.stabilize()
    assert [(each.id, each.term) for each in rig.leaders] == [("n2", term + 1)]


# -- members


def test_node_that_missed_its_removal_learns_of_it_by_a_pre_vote():
    rig = led()
    rig.crash("n3")
    rig.change("n1", Change(remove=("n3",)))
    rig.elapse(1_500, flowing=True)
    assert not rig.start("n3").is_removed
    rig.campaign("n3")
    rig.stabilize()
    assert rig.rafts["n3"].is_removed


def test_moving_member_counts_nowhere_until_the_others_have_the_move():
    rig = led()
    leader = rig.rafts["n1"]
    members = leader.role.reconfiguration
    leader.move("n3", NEW, [OLD], rig.now, is_ordered=False)
    assert (members.counts("n3"), members.current.endpoints["n3"]) == (False, OLD)
    rig.elapse(200, flowing=True)
    assert (members.counts("n3"), members.current.endpoints["n3"]) == (True, NEW)
    assert moves.move_of(members.current, "n3").former == (OLD,)


def test_move_without_a_majority_of_others_needs_an_order():
    rig = led(2)
    leader = rig.rafts["n1"]
    assert moves.others_can_decide(MEMBERS, "n2") and not moves.others_can_decide(rig.bootstrap, "n2")
    with pytest.raises(Refused, match="other voters"):
        leader.move("n2", NEW, [OLD], rig.now, is_ordered=False)
    leader.move("n2", NEW, [OLD], rig.now, is_ordered=True)
    assert leader.memberships.current.endpoints["n2"] == NEW


def test_member_may_lead_again_when_its_data_directory_returns():
    rig = led()
    leader = rig.rafts["n1"]
    leader.step("n2", HeartbeatResponse(1, 0, "blank"), rig.now)
    assert "lost its data" in why_not_leader("n2", leader.role)
    rig.elapse(200, flowing=True)
    assert rig.transfer("n1", "n2") == "n2"


@pytest.mark.parametrize(("priority", "voters"), [(1, {"n1", "n2", "n4"}), (0, {"n1", "n2", "n3"})])
def test_learner_replaces_a_lost_voter_unless_no_voter_could_lead_then(priority, voters):
    rig = Rig(3, spare=1)
    rig.priorities = {"n1": 0, "n2": 0, "n4": priority}
    for id in rig.ids:
        set_policy(rig.start(id), is_busy=True)  # So that n1 stays the leader.
    rig.campaign("n1")
    rig.stabilize()
    rig.elapse(200, flowing=True)
    rig.crash("n3")
    rig.elapse(1_200, flowing=True)
    members = rig.rafts["n1"].role.reconfiguration
    members.replaceable = ("n3",)
    rig.change("n1", Change(add={"n4": NEW}))
    rig.elapse(600, flowing=True)
    assert "n4" in members.current.members
    assert {*members.current.voters} == voters


# -- replication


def compacted_without_n3() -> Rig:
    rig = led()
    rig.crash("n3")
    for data in (b"a", b"b"):
        rig.propose("n1", data)
        rig.stabilize()
        rig.snapshot("n1")
        rig.stabilize()
    return rig


def test_follower_waits_for_the_next_snapshot_if_all_are_damaged():
    rig = compacted_without_n3()
    leader = rig.rafts["n1"]
    for snapshot in leader.snapshots.kept:
        leader.snapshots.lost(snapshot)
    late = rig.start("n3")
    rig.propose("n1", b"c")
    rig.elapse(300, flowing=True)
    assert late.log.last < leader.log.base
    rig.snapshot("n1")
    rig.elapse(300, flowing=True)
    assert late.log.last == leader.log.last


def test_snapshot_from_before_the_log_changes_nothing():
    raft = compacted_without_n3().rafts["n1"]
    before = raft.log.base, raft.log.last
    old = Snapshot(EntryId(1, 1), 0, MEMBERS, 1, b"")
    raft.stored(old, 1, raft.now)
    raft.install(old)
    raft.log.compact(old.last)
    assert (raft.log.base, raft.log.last, raft.ready()) == (*before, None)


def test_leader_sends_nothing_for_stale_answers():
    rig = led()
    leader = rig.rafts["n1"]
    leader.step("n2", AppendEntriesResponse(1, False, 1, EntryId(0, 0), "n2-a"), rig.now)
    leader.step("n2", InstallSnapshotResponse(1, EntryId(1, 1), 5, "n2-a"), rig.now)
    leader.unreachable("n9")
    assert leader.ready() is None


@pytest.mark.parametrize(("after_ms", "pieces"), [(399, 0), (400, 1)])
def test_piece_is_repeated_only_after_a_slow_network_would_have_carried_it(after_ms, pieces):
    leader = led().rafts["n1"]
    progress = leader.role.progress["n2"]
    progress.begin_snapshot(Snapshot(leader.log.last, 0, MEMBERS, 400 * SLOW_BYTES_PER_MS, b""))
    leader.step("n2", HeartbeatResponse(1, 0, "n2-a"), progress.sent_at + after_ms)
    assert len(leader.sends) == pieces


# -- transfers


def test_transfer_without_a_target_joins_the_one_in_flight():
    rig = led()
    assert rig.transfer("n1", "n3") == rig.transfer("n1", None) == "n3"


def test_transfer_to_an_unfit_or_busy_node_is_refused_with_the_reason():
    rig = led()
    set_condition(rig.rafts["n2"], check_failure="exit code 1")
    set_policy(rig.rafts["n3"], is_busy=True)
    rig.elapse(200, flowing=True)
    leader = rig.rafts["n1"].role
    assert "exit code 1" in why_not_leader("n2", leader) and "cleaning up" in why_not_leader("n3", leader)
    assert rig.transfer("n1", None) is None


def test_unfit_leader_begins_one_transfer_and_says_why():
    rig = led()
    leader = rig.rafts["n1"]
    set_condition(leader, check_failure="exit code 1")
    rig.elapse(300, flowing=False)
    assert leader.role.transfer.current.why.text == "health check fails"
    assert sum(leader.failed_transfers.values()) == 1


def test_unfit_leader_does_not_wait_for_ever_for_a_better_node():
    rig = led(2, heartbeat_interval_ms=400)
    leader = rig.rafts["n1"]
    set_policy(rig.rafts["n2"], is_busy=True)
    rig.elapse(1_000, flowing=True)
    set_condition(leader, check_failure="exit code 1")
    assert not leader.role.transfer.is_last_resort()
    rig.elapse(LAST_RESORT_TIMEOUTS * 1_000, flowing=True)
    assert leader.role.transfer.is_last_resort()


PREFERRED = {"n1": Standing(), "n2": Standing(priority=2)}


def test_setbacks_are_forgotten_after_a_long_time_without_one():
    raft = alone(failback_after_ms=0)
    raft.setbacks, failback = {"n2": 3}, Failback(raft, None)
    failback.observe(PREFERRED)
    assert raft.setbacks == {"n2": 3}
    raft.now = FORGET_AFTER_MS
    failback.observe(PREFERRED)
    assert raft.setbacks == {"n2": 0}


def test_drain_clears_setbacks():
    raft = alone()
    raft.setbacks = {"n2": 3}
    set_policy(raft, excluded=("n2",))
    Failback(raft, None).observe({"n1": Standing()})
    assert not raft.setbacks


def test_failback_can_be_turned_off():
    failback = Failback(alone(failback_after_ms=inf), None)
    failback.observe(PREFERRED)
    assert failback.due_at("n2") == inf


def test_follower_gets_no_entries_while_it_lacks_a_name_of_a_machine():
    rig = led()
    leader, follower = rig.rafts["n1"], rig.rafts["n3"]
    set_policy(leader, lacks_any=lambda offered, required: bool(required["jobs"].all_names - offered["jobs"].all_names))
    for raft in rig.rafts.values():
        set_policy(raft, machines={"jobs": Schema(names=("add",), extras=() if raft is follower else ("take",))})
    rig.elapse(200, flowing=True)
    set_policy(leader, required_machines=leader.policy.machines)
    rig.elapse(200, flowing=True)
    entry = rig.propose("n1", b"take")
    rig.elapse(200, flowing=True)
    assert follower.log.last < entry
    set_policy(follower, machines=leader.policy.machines)
    rig.elapse(200, flowing=True)
    assert follower.log.last == entry


def test_moving_member_gets_no_piece_of_a_snapshot():
    rig = led()
    leader = rig.rafts["n1"]
    leader.move("n2", NEW, [OLD], rig.now, is_ordered=False)
    leader.role.progress["n2"].begin_snapshot(Snapshot(leader.log.last, 0, MEMBERS, 10, b""))
    leader.step("n2", InstallSnapshotResponse(1, leader.log.last, 5, "n2-a"), rig.now)
    assert not leader.sends
