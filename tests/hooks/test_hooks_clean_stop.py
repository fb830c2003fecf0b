"""If the follower hook blocks, the guard releases a lease only after a cleanup has succeeded."""

import pytest

from tests.hooks.hooks_rig import lease, run_order
from tests.hooks.queue_rig import FAILURE, KILLED, SUCCESS, UNSTARTED, Guard

TERM = 7
HOUR_MS = 3_600_000


def leading(end=SUCCESS, *, needs_clean_stop=True):
    guard = Guard()
    afterwards = run_order(2, "follower", "/f", follows=1) | {"retries": True}
    claim = lease(TERM, lasting=True)
    guard.order(
        1, "leader", script_lease=claim, deadline_ms=1_000, afterwards=afterwards, needs_clean_stop=needs_clean_stop
    )
    guard.finish(end)
    return guard


@pytest.mark.parametrize("end", [FAILURE, KILLED, UNSTARTED])
def test_lease_is_kept_until_a_cleanup_has_succeeded(end):
    guard = leading()
    guard.order(3, "follower", follows=1, retries=True)
    guard.finish(end)
    guard.turn(HOUR_MS)
    assert guard.released == []
    guard.order(4, "follower", retries=True)
    assert guard.released == []
    guard.finish()
    assert guard.released == [TERM]


def test_without_the_hook_time_releases_the_lease_after_a_failed_cleanup():
    guard = leading(needs_clean_stop=False)
    guard.order(3, "follower", follows=1, retries=True)
    guard.finish(FAILURE)
    guard.turn(HOUR_MS)
    assert guard.released == [TERM]


def test_leader_hook_that_fails_needs_a_clean_stop_too():
    guard = leading(FAILURE)
    guard.order(3, "follower", follows=1, retries=True)
    guard.finish(FAILURE)
    guard.turn(HOUR_MS)
    assert guard.released == []


def test_leader_hook_that_could_not_be_started_needs_none():
    guard = leading(UNSTARTED)
    guard.order(3, "follower", follows=1, retries=True)
    assert guard.released == [TERM]


def test_signs_of_life_are_due_only_while_the_service_is_being_stopped():
    guard = leading()
    assert guard.queue.stopping_term is None
    guard.queue.orphan(0)
    guard.turn()
    assert guard.queue.stopping_term == TERM
    guard.finish()
    assert (guard.queue.stopping_term, guard.released) == (None, [TERM])


@pytest.mark.parametrize("has_hook", [True, False])
def test_guard_without_a_lease_gives_signs_of_life_during_its_last_cleanup(has_hook):
    guard = Guard()
    guard.order(1, "follower", needs_clean_stop=has_hook)
    assert guard.queue.stopping_term is None
    guard.queue.stop(0)
    assert guard.queue.stopping_term == (0 if has_hook else None)


def test_guard_that_has_given_up_falls_silent_without_releasing_the_lease():
    guard = leading()
    guard.turn(2_000)
    guard.finish(FAILURE)
    guard.turn(HOUR_MS)
    assert (guard.queue.stopping_term, guard.released) == (None, [])
