"""A failed stop blocks the job while the other nodes restart (I42), until it is repaired (L14)."""

import pytest

from tests.support.measuring import size
from zraft.replica.job.last_holder import LastHolder
from zraft.replica.job.stop_memory import StopMemory
from zraft.simulation.jobs.failed_stops import FailedStopTrial
from zraft.simulation.plan import draw
from zraft.simulation.violation import Violation

pytestmark = pytest.mark.long


@pytest.mark.parametrize("seed", range(size(8, 300)))
def test_failed_stop_blocks_until_its_end(seed):
    trial = FailedStopTrial(draw(seed))
    trial.run()
    assert trial.context.hits["failures_told"] and trial.context.checker.checked["L14"] == 2


@pytest.mark.parametrize(("owner", "method"), [(StopMemory, "save"), (LastHolder, "relayed")])
def test_failure_that_is_not_stored_or_not_passed_on_is_found(monkeypatch, owner, method):
    monkeypatch.setattr(owner, method, lambda *arguments: None)
    with pytest.raises(Violation, match="although its stop has failed"):
        for seed in range(30):
            FailedStopTrial(draw(seed)).run()
