"""A simulated cluster can be watched like a real one, and behaves the same."""

import pytest

from zraft.monitor.timeline import happenings
from zraft.simulation import run as running
from zraft.simulation.plan import Recipe
from zraft.simulation.violation import Violation
from zraft.wire.events import Event


def watch(recipe: Recipe) -> tuple[running.Report, list[Event]]:
    events: list[Event] = []
    return running.run(recipe.plan(), lambda at_ms, event: events.append(event)), events


@pytest.mark.long
def test_watched_run_is_the_same_run() -> None:
    recipe = Recipe(7, 3, None, 2, 3_000)
    report, events = watch(recipe)
    assert report == running.run(recipe.plan())
    assert {"role", "status", "candidacy", "process", "hook"} <= {event.kind for event in events}
    assert [event.wall_ms for event in events] == sorted(event.wall_ms for event in events)
    assert any(line.text.startswith("elected leader in term ") for line in happenings(events))


def test_broken_guarantee_is_the_last_line(monkeypatch: pytest.MonkeyPatch) -> None:
    def live(simulation: object, workload: object) -> None:
        raise Violation("I5", "two leaders in term 3")

    monkeypatch.setattr(running, "live", live)
    report, events = watch(Recipe(7, 3))
    assert report.broken == "I5"
    assert happenings(events)[-1].text.startswith("BROKEN GUARANTEE: ")
    assert "two leaders in term 3" in happenings(events)[-1].text
