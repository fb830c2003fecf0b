"""The rule for which node may run the leader script, as tables."""

import pytest

from zraft.raft.policy import Policy, Rank, can_take_over, goes_before, is_downgrade
from zraft.wire.fitness import Condition, rank_of, rank_word, why_not_fit, with_condition

FACTS = {
    "zero": {"priority": 0},
    "preferred": {"priority": 10},
    "drained": {"is_drained": True},
    "declines": {"declines": True},
    "unchecked": {"is_unchecked": True},
    "check": {"check_failure": "exit code 1"},
    "required": {"is_check_required": True},
    "follower": {"follower_failure": "exit code 1"},
    "changed": {"leader_changed_failure": "exit code 1"},
    "pending": {"is_pending": True},
    "holder": {"is_holder": True},
    "scriptless": {"has_job": False},
}


def node(facts):
    return Condition(**{"has_job": True} | {key: value for word in facts.split() for key, value in FACTS[word].items()})


def judged(facts):
    """Return the standing of a node, as its leader sees it."""
    policy = with_condition(Policy(), node(facts), ("n1",) if "drained" in facts else ())
    return policy.applied_to("n1", policy.judge(policy.report))


def test_users_see_three_ranks():
    assert [rank_word(rank) for rank in Rank] == ["never", "unfit", "unfit", "unfit", "fit"]


def test_report_of_a_newer_node_is_read_and_an_invalid_one_gets_no_leadership():
    judge = with_condition(Policy(), node("")).judge
    assert judge({"priority": 7, "unknown": [1]}).priority == 7
    assert not can_take_over(judge({"priority": "high"}))


@pytest.mark.parametrize(
    ("facts", "rank", "takes_over", "why"),
    [
        ("", Rank.FIT, True, ""),
        ("pending required", Rank.FIT, True, ""),
        ("holder follower", Rank.FIT, True, ""),
        ("follower", Rank.UNCLEAN, True, "follower hook"),
        ("changed", Rank.UNFIT, True, "leader_changed hook"),
        ("unchecked preferred", Rank.UNFIT, True, "has not passed"),
        ("check holder", Rank.UNFIT, True, "check fails"),
        ("declines", Rank.UNFIT, False, "leader hook failed"),
        ("declines check", Rank.BARRED, False, "check fails"),
        ("required unchecked", Rank.BARRED, False, "has not passed"),
        ("required check", Rank.BARRED, False, "check fails"),
        ("required follower", Rank.BARRED, False, "follower hook"),
        ("required changed", Rank.BARRED, False, "leader_changed hook"),
        ("zero", Rank.NEVER, False, "priority 0"),
        ("drained preferred holder", Rank.NEVER, False, "drained"),
    ],
)
def test_rank_of_a_node(facts, rank, takes_over, why):
    assert (rank_of(node(facts)), can_take_over(judged(facts))) == (rank, takes_over)
    assert why in why_not_fit(node(facts)) and bool(why) == bool(why_not_fit(node(facts)))


@pytest.mark.parametrize(
    ("leader", "other", "moves"),
    [
        ("holder", "", "on request"),
        ("holder", "check preferred", "never"),
        ("holder", "follower", "never"),
        ("holder follower", "follower", "on request"),
        ("holder follower", "changed", "never"),
        ("holder check", "", "by itself"),
        ("holder check", "follower", "by itself"),
        ("holder check", "check", "on request"),
        ("holder check required", "check required", "never"),
        ("holder check", "zero", "never"),
        ("holder check", "scriptless", "on request"),
        ("holder declines", "follower", "by itself"),
        ("holder declines", "check", "on request"),
        ("holder declines check", "check", "by itself"),
        ("zero scriptless", "check", "by itself"),
        ("zero", "check required", "never"),
    ],
)
def test_leadership_moves(leader, other, moves):
    on_request = can_take_over(judged(other)) and not is_downgrade(judged(other), judged(leader))
    assert (goes_before(judged(other), judged(leader)), on_request) == (moves == "by itself", moves != "never")
