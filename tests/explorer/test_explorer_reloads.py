"""The explorer with reloads: a change of the job causes no overlap, and a broken rule of step 14 is found."""

import pytest

from tests.explorer.host import Situation
from tests.explorer.reloads import Change
from tests.explorer.search import DAEMON, RELOAD, explore
from tests.planted import old_lease


@pytest.mark.parametrize("change", Change)
def test_reload_and_its_reverse_overlap_with_nothing(change: Change) -> None:
    purpose = Situation.NEW_JOB, Situation.RELOAD_WITH_REQUEST, Situation.CALLED_OFF
    result = explore(RELOAD._replace(reloads=2, change=change, purpose=purpose))
    assert (result.trace, result.serving) == ([], {1, 2})


def test_planted_use_of_the_old_lease_gives_an_overlap(monkeypatch: pytest.MonkeyPatch) -> None:
    old_lease.plant(monkeypatch)
    trace = [" ".join(line.split()) for line in explore(RELOAD._replace(ticks=2)).trace]
    assert trace[:2] == ["0 s a: wins term 1", "0 s a: it reloads its job"]
    assert trace[-1] == "2 s b: its lease is committed a runs leader, b runs leader"


def test_planted_loss_of_a_failed_stop_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zraft.hooks.deciding.retirement.passes_failure_on", lambda old, new: True)
    trace = explore(DAEMON._replace(faults=1, reloads=1)).trace
    assert trace[-1].endswith("but it changes its job while the old service is up")
