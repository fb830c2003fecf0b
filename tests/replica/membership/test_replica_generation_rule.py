"""When a starting node stays out for another generation."""

import pytest

from zraft.replica.membership.generation_rule import Situation, decide

NEWER = "other_serves newer_exists newer_serves"
CASES = {
    "an ordinary start": ("is_starting", 0, "TAKE_PART"),
    "a survivor asks first": ("has_never_served is_starting", 0, "WAIT"),
    "a survivor has heard nobody": ("has_never_served", 0, "TAKE_PART"),
    "a needless recovery": ("has_never_served is_starting other_serves", 0, "STAY_OUT"),
    "a recovered side that has served ignores the old one": ("other_serves have_members_answered", 0, "TAKE_PART"),
    "an old member waits for its peers": (NEWER, 1_999, "WAIT"),
    "its peers stay silent": (NEWER, 2_000, "STAY_OUT"),
    "its peers have had no leader either": (f"{NEWER} have_members_answered", 0, "STAY_OUT"),
    "a side that serves is never stopped": (f"{NEWER} have_members_answered member_has_had_leader", 0, "TAKE_PART"),
    "all hosts boot at once": ("newer_exists have_members_answered", 2_999, "WAIT"),
    "the newer side elects nobody": ("newer_exists have_members_answered", 3_000, "TAKE_PART"),
    "only an older side serves": ("other_serves newer_exists have_members_answered", 0, "WAIT"),
}


@pytest.mark.parametrize(("facts", "waited_ms", "expected"), CASES.values(), ids=CASES)
def test_decision_follows_the_table(facts, waited_ms, expected):
    known = Situation(**dict.fromkeys(facts.split(), True))
    assert decide(known, now=50 + waited_ms, yields_since=50, timeout_ms=1_000).name == expected
