"""The explorer: no order of events makes two leader scripts overlap, and a broken rule gives a shortest trace."""

import pytest

from zraft.hooks.programs import Mode
from zraft.replica.scriptlease import LeaseHolder
from zraft.simulation.explorer.search import SHORT, Bounds, explore


@pytest.mark.parametrize("mode", [Mode.SERVICE, Mode.ONESHOT])
def test_scripts_do_not_overlap_in_three_terms_without_faults(mode: Mode) -> None:
    result = explore(Bounds(mode, ticks=0, faults=0))
    assert (result.trace, result.serving) == ([], {1, 2, 3})


@pytest.mark.long
@pytest.mark.parametrize("bounds", SHORT, ids=lambda bounds: "-".join(map(str, bounds)))
def test_scripts_do_not_overlap_in_the_short_form(bounds: Bounds) -> None:
    result = explore(bounds)
    assert not result.trace, "\n".join(result.trace)
    assert result.serving == {*range(1, bounds.terms + 1)}


def test_leader_that_does_not_wait_gives_the_shortest_trace(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(LeaseHolder, "free_from", lambda self: 0)
    trace = [" ".join(line.split()) for line in explore(Bounds(Mode.SERVICE, ticks=2, faults=1)).trace]
    assert trace == [
        "0 s a: wins term 1",
        "0 s a: its lease is committed a runs leader",
        "0 s b: wins term 2 a runs leader",
        "0 s b: its lease is committed a runs leader, b runs leader",
    ]
