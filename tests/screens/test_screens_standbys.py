"""What ``zraft job status`` says of a standby whose job has failed."""

import pytest
from msgspec.structs import replace

from tests.replica import job_situations as situations
from zraft.cli.job.status import Report, as_lines
from zraft.job.state.job_state import job_state
from zraft.wire.script_lease import ScriptRun


@pytest.mark.parametrize(
    ("retry_ms", "check_failure", "obstacle"),
    [
        (1_000, "", "would take over only as a last resort: the leader hook failed; waiting to retry"),
        (60_000, "", "would take over only as a last resort: the leader hook failed (exit code 3); waiting to retry"),
        (60_000, "it timed out", "cannot take over: its health check fails: it timed out"),
    ],
)
def test_backoff_is_named_unless_another_fault_lasts(retry_ms, check_failure, obstacle):
    statuses = situations.running()
    run = ScriptRun("failed", 0, 900, "exit code 3", retry_ms=retry_ms, readiness="failed")
    condition = replace(statuses["n2"].condition, declines=True, is_backing_off=True, check_failure=check_failure)
    statuses["n2"] = replace(statuses["n2"], script=run, condition=condition)
    assert f"n2 {obstacle}" in map(str.strip, as_lines(Report(job_state(statuses))))


@pytest.mark.parametrize(
    ("fault", "is_last_resort"),
    [
        ({"follower_failure": "exit code 1"}, True),
        ({"check_failure": "exit code 1"}, True),
        ({"check_failure": "exit code 1", "is_check_required": True}, False),
        ({"link_failure": "eth1 is down"}, False),
    ],
)
def test_last_resort_is_told_from_a_node_that_cannot_take_over(fault, is_last_resort):
    statuses = situations.running()
    statuses["n2"] = replace(statuses["n2"], condition=replace(statuses["n2"].condition, **fault))
    screen = "\n".join(as_lines(Report(job_state(statuses))))
    assert ("n2 would take over only as a last resort: " in screen, "none that is ready" in screen) == (
        is_last_resort,
        is_last_resort,
    )
    assert ("n2 cannot take over" in screen) is not is_last_resort
