"""The state of the job while scripts are paused."""

import pytest
from msgspec.structs import replace

from zraft.job.state.job_state import Cause, Fault, job_state
from zraft.wire.requests import Status
from zraft.wire.script_lease import LeaseView

LEADER = Status("n1", "", "leader", 4, "n1", None, 9, 9, 9, 1, 900, True, 50.0, 1)


@pytest.mark.parametrize(
    ("holder", "has_job", "fault"),
    [("n3", True, Fault(Cause.SILENT_IN_PAUSE, "n3")), ("n3", False, None), (None, True, None)],
    ids=["job and holder", "no job", "no holder yet"],
)
def test_silent_node_is_a_fault_only_if_it_held_a_job(holder: str | None, has_job: bool, fault: Fault | None) -> None:
    leader = replace(LEADER, has_job=has_job, script_lease=LeaseView(holder, 3, 90, held=False, paused=True))
    follower = replace(leader, node="n2", role="follower")
    assert job_state({"n1": leader, "n2": follower, "n3": None}).fault == fault
