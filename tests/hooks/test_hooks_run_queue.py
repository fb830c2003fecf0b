"""`RunQueue`: which script runs, when it is ended, and when a lease is released."""

from typing import Any

import pytest

from tests.hooks.hooks_rig import lease
from tests.hooks.queue_rig import FAILURE, KILLED, SUCCESS, UNSTARTED, Guard
from zraft.hooks.guard.run_queue import (
    CLEANUP_RETRY_MS,
    INTERRUPTIONS_MAX,
    NOTIFICATION_MS,
    End,
    PutOff,
    RunEnd,
)


@pytest.fixture
def guard() -> Guard:
    return Guard()


@pytest.fixture
def led(guard: Guard) -> Guard:
    """Give a guard whose `leader` script 2 has exited; its lease lasts for a second."""
    guard.lead(2, deadline_ms=1_000)
    guard.finish()
    return guard


@pytest.mark.parametrize(("event", "ends"), [("candidate", 1), ("follower", 0), ("stop", 0), ("leader", 1)])
def test_script_ends_with_its_node_unless_it_cleans_up(guard: Guard, event: str, ends: int) -> None:
    guard.order(1, event, grace_ms=60_000)
    guard.queue.orphan(0)
    assert guard.queue.take_actions() == [End("node_died", 4_000, 0)] * ends


@pytest.mark.parametrize(("late_ms", "grace_ms"), [(30, 70), (130, 0)])
def test_late_guard_shortens_the_grace_period(guard: Guard, late_ms: int, grace_ms: int) -> None:
    guard.order(1, "leader", script_lease=lease(), deadline_ms=1_000, grace_ms=100)
    guard.turn(1_000 + late_ms)
    assert guard.actions[-1] == End("deadline", grace_ms, late_ms)


def test_lease_is_released_only_after_its_script(guard: Guard) -> None:
    guard.order(1, "leader", script_lease=lease(7))
    guard.order(2, "follower", follows=1)
    assert (guard.ends, guard.released) == (["replaced"], [])
    guard.finish(KILLED)
    assert (guard.released, guard.started) == ([7], [1, 2])


def test_notification_does_not_end_lease(led: Guard) -> None:
    led.order(4, "leader_changed")
    led.finish()
    assert led.released == []
    led.turn(2_000)
    assert led.started[-1] == 3, "nobody cleans up"


def test_role_change_does_not_wait_for_notification(guard: Guard) -> None:
    guard.order(1, "candidate")
    guard.lead(2, deadline_ms=1_000)
    assert (guard.ends, guard.queue.due_ms()) == ([], NOTIFICATION_MS), "it may soon be over"
    guard.turn(NOTIFICATION_MS)
    assert guard.ends == ["replaced"]
    guard.finish()
    assert guard.started[-1] == 2
    guard.finish()
    guard.order(4, "leader_changed")
    guard.turn(1_000)
    assert guard.ends[-1] == "deadline", "what cleans up would come too late"


def test_cleanup_replaces_notification_at_once(led: Guard) -> None:
    led.order(4, "leader_changed")
    led.order(5, "follower", follows=2)
    assert led.ends == ["replaced"]


@pytest.mark.parametrize("newer", ["leader", "follower", "stop"])
def test_newer_order_waits_for_cleanup(guard: Guard, newer: str) -> None:
    guard.order(1, "follower")
    guard.order(2, newer)
    guard.turn(NOTIFICATION_MS)
    assert (guard.started, guard.ends) == ([1], [])
    guard.finish()
    assert guard.started == [1, 2]


@pytest.mark.parametrize(("event", "started"), [("follower", [2, 3]), ("stop", [2, 3, 4])])
def test_cleanup_of_the_guard_replaces_only_the_follower_hook(led: Guard, event: str, started: list[int]) -> None:
    led.turn(2_000)
    led.order(4, event, follows=2)
    led.queue.stop(led.now_ms)
    led.finish()
    assert led.started == started


def test_stop_does_not_wait_for_notification(guard: Guard) -> None:
    guard.order(1, "leader_changed")
    guard.queue.stop(0)
    guard.turn(NOTIFICATION_MS - 1)
    assert guard.ends == [], "it may soon be over"
    guard.turn(1)
    assert guard.ends == ["replaced"]


def test_cleanup_follows_when_retry_cannot_start(led: Guard) -> None:
    led.lead(4)
    led.finish(UNSTARTED)
    led.queue.orphan(0)
    led.turn()
    assert led.started[-1] == 5


def test_cleanup_follows_when_retry_has_expired(led: Guard) -> None:
    led.order(9, "leader_changed")
    led.lead(4, deadline_ms=1_000)
    led.turn(2_000)
    led.finish()
    assert led.started[-1] == 5


def kill_cleanup(guard: Guard) -> None:
    guard.order(4, "follower", follows=2)
    guard.finish(KILLED)


def test_killed_cleanup_does_not_release_lease(led: Guard) -> None:
    kill_cleanup(led)
    assert led.released == []
    led.order(5, "follower")
    led.finish()
    assert led.released == [2]


@pytest.mark.parametrize("paused", ["before", "after"])
def test_killed_cleanup_of_unbounded_lease_releases_it(led: Guard, paused: str) -> None:
    if paused == "before":
        led.renew(2, None)
    kill_cleanup(led)
    if paused == "after":
        led.renew(2, None)
    assert led.released == [2]


def test_killed_cleanup_says_nothing_about_later_lease(led: Guard) -> None:
    kill_cleanup(led)
    led.lead(5)
    for deadline_ms in (None, 60_000):  # Scripts are paused, and no more.
        led.renew(5, deadline_ms)
    led.finish()
    led.order(7, "follower", follows=5)
    assert led.released == [], "it has only begun to clean up"
    led.finish()
    assert led.released == [2, 5]


@pytest.mark.parametrize("lacked", [None, "no process"])
def test_node_may_repeat_cleanup_that_guard_failed_to_start(led: Guard, lacked: str | None) -> None:
    led.turn(2_000)
    assert led.started[-1] == 3
    led.finish(UNSTARTED._replace(lacked=lacked))
    led.order(4, "follower", follows=2)
    assert led.started[-1] == 4
    led.renew(2, None)  # Scripts are paused.
    assert led.released == [], "it has only begun to clean up"


def test_cleanup_without_a_free_process_is_tried_again(led: Guard) -> None:
    """What a leader script has done must be undone; the limit of processes may be reached for a moment only."""
    led.queue.orphan(0)
    led.turn()
    led.finish(RunEnd(has_failed=True, lacked="no process"))
    assert not led.queue.idle, "the guard must not exit"
    assert (led.actions[-1], led.queue.due_ms()) == (PutOff("no process"), CLEANUP_RETRY_MS)
    led.turn(CLEANUP_RETRY_MS)
    led.finish()
    assert (led.started, led.released, led.queue.idle) == ([2, 3, 3], [2], True)


def test_each_cleanup_may_be_interrupted_as_often(guard: Guard) -> None:
    for seq, event in enumerate(("candidate", "follower", "follower"), 1):
        guard.order(seq, event)
        while not guard.queue.idle:
            guard.finish(RunEnd(was_interrupted=True))
            guard.turn(CLEANUP_RETRY_MS * INTERRUPTIONS_MAX)
    assert guard.started == [1] + [2] * INTERRUPTIONS_MAX + [3] * INTERRUPTIONS_MAX


def test_interrupted_run_at_startup_is_not_repeated(guard: Guard) -> None:
    guard.order(1, "follower", env={"ZRAFT_REASON": "startup"})
    guard.finish(RunEnd(was_interrupted=True))
    assert guard.queue.idle


def test_failed_guard_passes_on_the_cleanup_that_was_running(led: Guard) -> None:
    led.order(4, "follower", follows=2)
    assert led.queue.abandon()["seq"] == 4


@pytest.mark.parametrize(("paused", "published"), [(False, []), (True, [2])])
def test_escaped_process_leaves_a_lease_without_proof(guard: Guard, paused: bool, published: list[int]) -> None:
    """But the next leader would wait for ever for a lease without a deadline."""
    guard.lead(2)
    if paused:
        guard.renew(2, None)
    guard.finish(SUCCESS._replace(has_escaped=True))
    guard.order(4, "follower", follows=2)
    guard.finish()
    assert guard.released == published
    assert not guard.queue.leases.has_unpublished


def fail_cleanup(guard: Guard, seq: int = 5, *, retries: bool = True) -> None:
    guard.order(seq, "follower", retries=retries, grace_ms=60_000)
    guard.finish(FAILURE)


def test_lease_waits_for_the_retry_of_a_failed_cleanup(led: Guard) -> None:
    fail_cleanup(led)
    assert led.released == []
    led.order(6, "follower", retries=True)
    led.finish()
    assert led.released == [2]


def test_lease_waits_for_retries_no_longer_than_the_grace_period(led: Guard) -> None:
    fail_cleanup(led)
    led.turn(30_000)
    fail_cleanup(led, 6)
    assert (led.released, led.queue.due_ms()) == ([], 60_000)
    led.turn(30_000)
    assert led.released == [2]


def test_ignored_failure_of_a_cleanup_releases_the_lease(led: Guard) -> None:
    fail_cleanup(led, retries=False)
    assert led.released == [2]


@pytest.mark.parametrize("end", [lambda queue: queue.orphan(1_000), lambda queue: queue.stop(1_000)])
def test_guard_without_its_node_repeats_a_failed_cleanup(led: Guard, end: Any) -> None:
    fail_cleanup(led)
    led.turn(1_000)
    assert led.started.count(5) == 1, "a running node orders the retries"
    end(led.queue)
    assert not led.queue.idle
    led.turn()
    led.finish()
    assert (led.started.count(5), led.queue.idle, led.released) == (2, True, [2])


def test_end_of_retries_does_not_release_a_later_lease(led: Guard) -> None:
    fail_cleanup(led)
    led.lead(8)
    led.finish()
    led.order(12, "follower")
    led.turn(60_000)
    assert led.released == []
