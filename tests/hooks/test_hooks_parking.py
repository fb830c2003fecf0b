"""A follower hook that blocks runs before zraft signals the daemon of a leader hook that has exited with 0."""

import pytest

from tests.hooks.hooks_rig import in_ms, lease, run_order
from tests.hooks.queue_rig import FAILURE, KILLED, SUCCESS, Guard
from zraft.hooks.guard.run_queue import (
    CANNOT_KILL,
    EndParked,
    Finish,
    FinishParked,
    Park,
    Survivors,
    TellFailure,
)

TERM = 7
BLOCKS = {"needs_clean_stop": True, "spares_daemon": True, "exit_code_stands": True, "retries": True}
CLEANUP = BLOCKS | {"follows": 1, "timeout_ms": 10_000}
GRACE_MS = 300


def leading(*, has_launched=True, cleanup=CLEANUP):
    guard = Guard()
    afterwards = run_order(2, "follower", "/f") | cleanup
    claim = lease(TERM, lasting=True)
    guard.order(1, "leader", script_lease=claim, deadline_ms=1_000, afterwards=afterwards, needs_clean_stop=True)
    if has_launched:
        guard.queue.launched()
    return guard


def those(guard, *kinds):
    return [each for each in guard.actions if isinstance(each, kinds)]


def daemon_ends(guard):
    guard.queue.parked_ended(SUCCESS, guard.now_ms)
    guard.turn()


ENDS = {
    "replaced": lambda guard: guard.order(3, "follower", **CLEANUP),
    "deadline": lambda guard: guard.turn(1_000),
    "node_died": lambda guard: (guard.queue.orphan(0), guard.turn()),
}


@pytest.mark.parametrize("reason", ENDS)
def test_daemon_is_signalled_after_the_cleanup_and_the_lease_outlasts_both(reason):
    guard = leading()
    ENDS[reason](guard)
    assert [each.reason for each in those(guard, Park)] == [reason]
    assert (len(guard.started), guard.ends, those(guard, EndParked)) == (2, [], [])
    guard.finish()
    assert (those(guard, EndParked), those(guard, Finish), guard.released) == ([EndParked(GRACE_MS)], [], [])
    daemon_ends(guard)
    assert [type(each) for each in those(guard, Finish, FinishParked)] == [FinishParked, Finish]
    assert guard.released == [TERM]


@pytest.mark.parametrize(("has_launched", "spares"), [(False, True), (True, False)])
def test_otherwise_the_leader_hook_is_ended_first(has_launched, spares):
    guard = leading(has_launched=has_launched)
    guard.order(3, "follower", **CLEANUP | {"spares_daemon": spares})
    assert (guard.ends, guard.started) == (["replaced"], [1])


def test_daemon_is_signalled_in_time_although_the_cleanup_hangs():
    guard = leading()
    guard.turn(1_100)
    assert those(guard, Park) == [Park("deadline", 100, 1_000 + 10_000)]
    guard.turn(10_000 - 101)
    assert those(guard, EndParked) == []
    guard.turn(51)
    assert those(guard, EndParked) == [EndParked(GRACE_MS - 50)]


def test_no_other_hook_runs_beside_a_parked_daemon():
    guard = leading()
    guard.order(3, "follower", **CLEANUP)
    guard.order(4, "leader", script_lease=lease(TERM + 1, lasting=True), deadline_ms=9_000)
    guard.finish()
    assert guard.started == [1, 3]
    daemon_ends(guard)
    assert guard.started == [1, 3, 4]


@pytest.mark.parametrize(("end", "failure"), [(FAILURE, "exit code 1"), (KILLED, "it was killed, or has timed out")])
def test_peers_hear_of_a_failed_cleanup(end, failure):
    guard = leading()
    guard.order(3, "follower", **CLEANUP)
    daemon_ends(guard)
    guard.finish(end)
    assert (those(guard, TellFailure), guard.released) == ([TellFailure(TERM, failure)], [])


@pytest.mark.parametrize(
    ("survivors", "told", "term"),
    [(Survivors.FOREIGN, [TellFailure(TERM, CANNOT_KILL)], TERM), (Survivors.HUNG, [], None)],
)
def test_only_a_process_that_may_not_be_killed_blocks(survivors, told, term):
    guard = leading(has_launched=False)
    guard.order(3, "follower", **CLEANUP)
    for _ in range(2):
        guard.queue.survived(survivors)
        guard.turn()
    assert (those(guard, TellFailure), guard.queue.stopping_term) == (told, term)


def start_daemon(guard, script):
    claim = lease(TERM, lasting=True)
    guard.shell(1, "leader", script, script_lease=claim, deadline_ms=in_ms(60_000), needs_clean_stop=True)
    return guard.until("exited", seq=1)["left"][0]


def test_real_cleanup_finds_the_daemon_alive_and_sigkill_is_told(guard):
    pid = start_daemon(guard, "trap '' TERM; sleep 600 &")
    guard.shell(3, "follower", f"kill -0 {pid}", **CLEANUP)
    guard.until("released", term=TERM)
    ends = [each for each in guard.reports if each["kind"] == "ended"]
    assert [(each["seq"], each["reason"], each["exit_code"]) for each in ends] == [(1, "replaced", 0), (3, "exit", 0)]
    assert [each.get("needed_sigkill", False) for each in ends] == [True, False]


def test_exit_code_of_a_cleanup_stands_although_it_leaves_a_process(guard):
    start_daemon(guard, "sleep 600 &")
    guard.shell(3, "follower", "sleep 600 &", **CLEANUP | {"timeout_ms": 1_500})
    end = guard.until("ended", seq=3)
    assert (end["reason"], end["exit_code"], end["ended_leftovers"]) == ("exit", 0, True)
    guard.until("released", term=TERM)


def test_stop_hook_that_blocks_holds_a_lease_that_had_no_cleanup_to_wait_for():
    guard = Guard()
    guard.order(1, "leader", script_lease=lease(TERM), deadline_ms=1_000)
    guard.order(3, "stop", **CLEANUP)
    guard.finish(KILLED)
    guard.finish(FAILURE)
    assert (guard.released, those(guard, TellFailure)) == ([], [TellFailure(TERM, "exit code 1")])
