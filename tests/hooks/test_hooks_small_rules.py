"""The small trackers behind the scheduler, each by itself."""

from zraft.hooks.deciding.daemon_loop import DaemonLoop
from zraft.hooks.deciding.following import Following
from zraft.hooks.deciding.health_check import Recovery
from zraft.hooks.deciding.probation import Probation


def test_daemon_loop_ends_with_a_run_that_leaves_nothing() -> None:
    loop = DaemonLoop()
    loop.exited(1_000, has_left_processes=True)
    loop.exited(1_000, has_left_processes=True)
    assert loop.goes_on(0)
    loop.exited(1_000, has_left_processes=False)
    loop.exited(1_000, has_left_processes=True)
    assert not loop.goes_on(0)


def test_following_repeats_the_hook_once_after_doubtful_recoveries() -> None:
    following = Following()
    assert not following.check_recovered(Recovery.AFTER_SCRIPT)
    assert following.check_recovered(Recovery.SOON_AFTER_SCRIPT)
    assert not following.check_recovered(Recovery.SOON_AFTER_SCRIPT)
    assert following.check_recovered(Recovery.BY_ITSELF)


def test_probation_ends_only_once_by_a_doubtful_recovery() -> None:
    probation = Probation()
    probation.served(0, "script")
    probation.check_recovered(Recovery.OTHER_QUESTION)
    assert probation.cause == "script"
    probation.check_recovered(Recovery.AFTER_SCRIPT)
    assert not probation.cause
    probation.served(0, "check")
    probation.check_recovered(Recovery.AFTER_SCRIPT)
    assert probation.cause == "check"
    probation.check_recovered(Recovery.BY_ITSELF)
    assert not probation.cause
