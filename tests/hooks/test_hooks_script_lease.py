"""`GuardLeases`: when a lease opens, closes and ends, and which cleanup follows."""

import itertools
from typing import Any

import pytest

from tests.hooks.hooks_rig import lease, run_order
from zraft.hooks.guard.script_lease import GuardLeases

AFTERWARDS = run_order(90, "follower", "/x", follows=1)


def leader(seq: int = 1, **changed: Any) -> dict[str, Any]:
    return run_order(seq, "leader", "/x", **{"deadline_ms": 1_000, "script_lease": lease(seq), **changed})


def terms(leases: GuardLeases, *, leader_runs: bool = False) -> list[int]:
    return [lease.claim["term"] for lease in leases.over(leader_runs) if lease.claim is not None]


def opened(**changed: Any) -> GuardLeases:
    leases = GuardLeases()
    leases.begin(leader(**changed))
    leases.started(leader(**changed))
    return leases


# -- when the secret may be published


def test_no_secret_while_lease_is_open() -> None:
    leases = opened()
    leases.ended("leader")
    assert terms(leases) == []
    leases.close()
    assert terms(leases) == [1]


def test_no_secret_while_leader_script_has_processes() -> None:
    leases = opened()
    leases.close()
    assert terms(leases, leader_runs=True) == []
    assert terms(leases) == [1]


def test_secret_is_published_once() -> None:
    leases = opened()
    leases.close()
    assert terms(leases) == [1]
    assert terms(leases) == []
    assert leases.published is not None
    assert leases.published.seq == 1


@pytest.mark.parametrize(("by_itself", "published"), [(True, [1]), (False, [])])
def test_lasting_lease_ends_only_after_a_whole_stop_script(by_itself: bool, published: list[int]) -> None:
    leases = opened(script_lease=lease(1, lasting=True))
    leases.ended("leader")
    leases.close()
    leases.started(run_order(2, "stop", "/x"))
    assert terms(leases) == []
    leases.ended("stop", by_itself=by_itself)
    assert terms(leases) == published


def test_lasting_lease_ends_after_cleanup() -> None:
    leases = opened(script_lease=lease(1, lasting=True))
    leases.ended("leader")
    leases.close()
    assert terms(leases) == []
    leases.started(run_order(2, "follower", "/x"))
    assert terms(leases) == []
    leases.ended("leader_changed")
    assert terms(leases) == []
    leases.ended("follower")
    assert terms(leases) == [1]


def test_lasting_lease_of_unstarted_script_needs_no_cleanup() -> None:
    for fails in (True, False):
        leases = GuardLeases()
        leases.begin(leader(script_lease=lease(1, lasting=True)))
        if fails:
            leases.started(leader(script_lease=lease(1, lasting=True)))
            leases.failed(1)
        leases.close()
        assert terms(leases) == [1]


def test_newer_secret_waits_for_end_of_older_lease() -> None:
    leases = opened(script_lease=lease(1, lasting=True))
    leases.close()
    leases.begin(leader(2))
    assert terms(leases) == []
    leases.close()
    assert terms(leases) == []
    leases.ended("stop")
    assert terms(leases) == [1, 2]


def test_retried_lease_is_published_once_at_its_end() -> None:
    leases = opened(script_lease=lease(7))
    leases.close()
    leases.begin(leader(2, script_lease=lease(7)))
    assert terms(leases) == []
    leases.close()
    assert terms(leases) == [7]
    assert terms(leases) == []


def test_run_without_lease_publishes_nothing() -> None:
    leases = opened(script_lease=None)
    leases.close()
    assert terms(leases) == []


# -- deadlines


def test_deadline_passes_without_renewal() -> None:
    leases = opened()
    assert leases.expired(999.9) is None
    assert leases.expired(1_000) == 0
    assert leases.expired(1_250) == 250
    leases.renew(7, 5_000)
    assert leases.expired(1_000) == 0
    leases.renew(1, 5_000)
    assert leases.expired(1_250) is None
    leases.renew(1, None)
    assert leases.expired(1e12) is None
    assert leases.due_ms() is None


def test_closed_lease_cannot_be_renewed() -> None:
    leases = opened()
    leases.close("quorum_lost")
    leases.renew(1, 5_000)
    assert leases.due_ms() is None
    assert terms(leases) == [1]


# -- what is run after it


@pytest.mark.parametrize("reason", ["quorum_lost", "node_died"])
def test_cleanup_is_due_with_reason_when_lease_ends(reason: str) -> None:
    leases = opened(afterwards=AFTERWARDS)
    assert not leases.cleanup_is_due
    leases.orphan() if reason == "node_died" else leases.close(reason)
    assert leases.cleanup_is_due
    order = leases.take_afterwards()
    assert order["env"] == {**AFTERWARDS["env"], "ZRAFT_REASON": reason}
    assert order | {"env": AFTERWARDS["env"]} == AFTERWARDS
    assert "ZRAFT_REASON" not in AFTERWARDS["env"]
    assert not leases.cleanup_is_due
    assert leases.has_cleaned_up(1)
    assert not leases.has_cleaned_up(2)
    assert not leases.has_cleaned_up(None)


def test_cleanup_is_due_only_after_node_death_if_node_closed() -> None:
    leases = opened(afterwards=AFTERWARDS)
    leases.close()
    assert not leases.cleanup_is_due
    leases.orphan()
    assert leases.take_afterwards()["env"]["ZRAFT_REASON"] == "node_died"


def test_reason_stays_deadline_when_node_dies_later() -> None:
    leases = opened(afterwards=AFTERWARDS)
    leases.close("quorum_lost")
    leases.orphan()
    assert leases.take_afterwards()["env"]["ZRAFT_REASON"] == "quorum_lost"


def test_ordered_cleanup_replaces_due_one_until_node_dies() -> None:
    leases = opened(afterwards=AFTERWARDS)
    leases.close("quorum_lost")
    for other in (None, 2):
        leases.cancel_afterwards(other)
        assert leases.cleanup_is_due
    leases.cancel_afterwards(1)
    assert not leases.cleanup_is_due
    assert not leases.has_cleaned_up(1)
    leases.orphan()
    assert leases.cleanup_is_due


def test_no_cleanup_is_due_once_one_has_started() -> None:
    for event, cleanup_is_due in (("follower", False), ("stop", False), ("candidate", True)):
        leases = opened(afterwards=AFTERWARDS)
        leases.close()
        leases.started(run_order(2, event, "/x"))
        leases.orphan()
        assert leases.cleanup_is_due is cleanup_is_due


def test_no_cleanup_is_due_for_unstarted_script() -> None:
    for fails in (True, False):
        leases = GuardLeases()
        leases.begin(leader(afterwards=AFTERWARDS))
        if fails:
            leases.started(leader(afterwards=AFTERWARDS))
            leases.failed(1)
        leases.orphan()
        assert not leases.cleanup_is_due


def test_reason_belongs_to_one_lease() -> None:
    leases = opened(afterwards=AFTERWARDS)
    leases.close("quorum_lost")
    leases.started(run_order(2, "follower", "/x"))
    leases.begin(leader(3, afterwards=AFTERWARDS))
    leases.started(leader(3, afterwards=AFTERWARDS))
    assert not leases.cleanup_is_due


def test_cancelled_cleanup_does_not_run() -> None:
    leases = opened(afterwards=AFTERWARDS)
    leases.close("quorum_lost")
    leases.cancel_cleanup()
    leases.orphan()
    assert not leases.cleanup_is_due


# -- all together


def test_secret_needs_end_of_script_and_effects() -> None:
    """Every order of six things that may happen: compared with the rule, written down a second time."""
    happenings = ("close", "leader ended", "cleanup started", "cleanup ended", "orphan", "renew")
    for lasting, order in itertools.product((False, True), itertools.permutations(happenings)):
        leases, so_far, published = opened(script_lease=lease(1, lasting=lasting)), set(), False
        for happening in order:
            if happening == "cleanup started" and "leader ended" not in so_far:
                break  # The guard starts nothing before that.
            if happening == "cleanup ended" and "cleanup started" not in so_far:
                break
            so_far.add(happening)
            happen(leases, happening)
            published = published or terms(leases, leader_runs="leader ended" not in so_far) == [1]
            closed = bool({"close", "orphan"} & so_far)
            clean = not lasting or "cleanup ended" in so_far
            assert published == (closed and clean and "leader ended" in so_far), (lasting, order, so_far)


def happen(leases: GuardLeases, happening: str) -> None:
    match happening:
        case "close":
            leases.close()
        case "leader ended":
            leases.ended("leader")
        case "cleanup started":
            leases.started(run_order(2, "follower", "/x"))
        case "cleanup ended":
            leases.ended("follower")
        case "orphan":
            leases.orphan()
        case "renew":
            leases.renew(1, 9_999)


def test_lease_closed_by_deadline_never_opens_again() -> None:
    leases = opened()
    again, newer = leader(2, script_lease=lease(1)), leader(3, script_lease=lease(2))
    assert not leases.is_closed(again)
    leases.close("quorum_lost")
    assert leases.is_closed(again)
    assert not leases.is_closed(newer)
    by_the_node = opened()
    by_the_node.close()
    assert not by_the_node.is_closed(again), "the node may try again in a lease that it has closed itself"


# -- cleanups that fail, and processes that escape

RETRIED = run_order(2, "follower", "/x", retries=True, grace_ms=5_000)


def uncleaned() -> GuardLeases:
    leases = opened(script_lease=lease(1, lasting=True))
    leases.close()
    leases.started(RETRIED)
    return leases


def test_failed_cleanup_holds_the_secret_until_a_retry_succeeds() -> None:
    leases = uncleaned()
    for now_ms, retry_at in ((0, 250), (250, 750)):
        leases.finished(RETRIED, 1, now_ms, by_itself=True)
        assert (terms(leases), leases.failed_cleanup.retry_at, leases.has_unpublished) == ([], retry_at, True)
    leases.finished(RETRIED, 0, 750, by_itself=True)
    assert (terms(leases), leases.failed_cleanup, leases.has_unpublished) == ([1], None, False)


@pytest.mark.parametrize(("now_ms", "published"), [(4_999, []), (5_000, [1])])
def test_failed_cleanup_holds_the_secret_for_the_grace_period_at_most(now_ms: int, published: list[int]) -> None:
    leases = uncleaned()
    leases.finished(RETRIED, 1, 0, by_itself=True)
    leases.finished(RETRIED, 1, 4_000, by_itself=True)
    leases.give_up_retries(now_ms)
    assert terms(leases) == published


def test_killed_cleanup_counts_once_a_pause_removes_the_deadline() -> None:
    leases = uncleaned()
    leases.finished(RETRIED, None, 0, by_itself=False)
    assert terms(leases) == []
    leases.renew(1, None)
    assert terms(leases) == [1]


@pytest.mark.parametrize(
    ("script_lease", "deadline_ms", "published"), [(lease(1), 1_000, []), (lease(1), None, [1]), (None, 1_000, [1])]
)
def test_escaped_process_withholds_the_secret_of_its_lease_if_that_expires(
    script_lease: Any, deadline_ms: int | None, published: list[int]
) -> None:
    leases = opened(deadline_ms=deadline_ms)
    leases.escaped(leader(script_lease=script_lease))
    leases.close()
    assert terms(leases) == published


def test_cleanup_stays_pending_if_a_retry_of_the_leader_script_cannot_start() -> None:
    leases = opened(afterwards=AFTERWARDS)
    leases.close()
    leases.begin(leader(2, script_lease=lease(1), afterwards=AFTERWARDS))
    leases.failed(2)
    leases.close("deadline")
    assert leases.cleanup_is_due


def test_automatic_cleanup_that_cannot_start_may_be_ordered_again() -> None:
    leases = opened(afterwards=AFTERWARDS)
    leases.close("deadline")
    order = leases.take_afterwards()
    assert leases.has_cleaned_up(1)
    leases.failed(order["seq"])
    assert not leases.has_cleaned_up(1)
