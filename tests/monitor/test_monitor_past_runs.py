"""A replay of event files has no statuses, and still shows the state of the job."""

import pytest

from tests.job.history_events import DONE, START, event, script
from zraft.monitor.model import MonitorModel

LEADS = event("a", 1, "role", role="leader", leader="a")


@pytest.mark.parametrize(
    ("later", "now_ms", "shown"),
    [
        ([], 2_100, "The job is starting on a."),
        ([], 9_000, "The job has been running on a for 7 s."),
        ([DONE], 9_000, "The job is active on a (its leader hook succeeded 6 s ago)."),
        ([script(3, "ended", reason="exit", exit_code=3)], 9_000, "The job fails on a: exit code 3."),
    ],
)
def test_job_is_judged_from_the_events_of_its_hook(later, now_ms, shown):
    model = MonitorModel(["a"], counts_silence=False)
    for each in (LEADS, *START, *later):
        model.add(each, each.wall_ms)
    assert shown in " ".join(model.scene(now_ms, now_ms).verdict.lines())
