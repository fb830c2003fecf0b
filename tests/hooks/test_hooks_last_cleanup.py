"""The warning after a cleanup that has timed out."""

import pytest

from tests.hooks.scheduler_rig import BOTH, hook_event, scheduler
from zraft.hooks.deciding.last_cleanup import LastCleanup
from zraft.hooks.programs import Program
from zraft.wire.script_lease import CleanupResult

RUN = hook_event("started")
OK = hook_event("ended", "follower", exit_code=0, reason="exit")
FAILS = hook_event("ended", "follower", exit_code=1, reason="exit")
TIMEOUT = hook_event("killed", "follower", signal=15, reason="timeout")


@pytest.mark.parametrize(
    ("events", "warns"),
    [
        ([RUN, TIMEOUT], True),
        ([RUN, TIMEOUT, OK], True),
        ([RUN, TIMEOUT, OK, OK], True),
        ([RUN, TIMEOUT, OK, RUN], True),
        ([RUN, TIMEOUT, OK, RUN, FAILS, OK], True),
        ([RUN, TIMEOUT, OK, RUN, OK], False),
        ([RUN, FAILS, TIMEOUT, OK], True),
        ([RUN, FAILS, OK], False),
        ([TIMEOUT], False),
    ],
)
def test_warning_lasts_until_a_later_run_is_cleaned_up_at_the_first_try(events, warns):
    """A program that was still stopping counted as "not running" in Supervisor/supervisor#734."""
    assert ("--follower-timeout" in LastCleanup(scheduler().settings, events).warning) is warns


def test_warning_names_the_key_of_the_hook_stop():
    settings = scheduler(BOTH | {"stop": Program(("/stop",))}).settings
    assert (
        "hooks.stop.timeout_ms" in LastCleanup(settings, [RUN, hook_event("killed", "stop", reason="timeout")]).warning
    )


def test_result_is_that_of_the_newest_try_to_undo_the_run():
    watch = LastCleanup(scheduler().settings, [OK, RUN, FAILS])
    assert watch.result == CleanupResult(3, has_succeeded=False)
    for event in (OK, FAILS):
        watch.observe(event)
        assert watch.result == CleanupResult(3, has_succeeded=True)


def test_result_remembers_a_timeout_only_for_its_own_run():
    assert LastCleanup(scheduler().settings, [RUN, TIMEOUT, FAILS, OK]).result == CleanupResult(3, True, True)
    assert LastCleanup(scheduler().settings, [RUN, TIMEOUT, OK, RUN, OK]).result == CleanupResult(3, True, False)


@pytest.mark.parametrize(("lasted_ms", "is_too_slow"), [(20, False), (60_003, True)])
def test_longer_timeout_is_not_advised_for_a_process_that_the_hook_left(lasted_ms, is_too_slow):
    """A slow hook can exit with 0 too, if it traps the stop signal."""
    end = hook_event("killed", "follower", exit_code=0, reason="timeout", duration_ms=lasted_ms)
    watch = LastCleanup(scheduler().settings, [RUN, end, OK])
    assert ("--follower-timeout" in watch.warning) is is_too_slow
    assert "may have run on two nodes" in watch.warning
    assert ("left a process" in watch.warning) is not is_too_slow
    assert watch.result == CleanupResult(3, True, has_timed_out=True, has_left_processes=not is_too_slow)
