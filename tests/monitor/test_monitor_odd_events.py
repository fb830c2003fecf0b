"""Each display survives events that it cannot decode, and those of later versions."""

from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from tests.job.history_events import runs_of
from tests.wire.whole_events import whole
from zraft.admin.job.output import Output
from zraft.cli.common.event_text import event_as_json, event_as_text
from zraft.cli.job.logs import line_keys
from zraft.cli.monitor.layout import Look, frame
from zraft.client.history import hook_runs
from zraft.client.observe.elections import merged_elections
from zraft.client.observe.leader_periods import leader_periods
from zraft.config import Config, Node
from zraft.gateway.ui.scene import Picture
from zraft.monitor.chronicle import Chronicle
from zraft.monitor.feed import Arrival
from zraft.monitor.model import MonitorModel
from zraft.monitor.timeline import happenings
from zraft.wire.events import KINDS, Event

Display = Callable[[list[Event]], object]


def event(seq: int, kind: str, data: dict[str, Any]) -> Event:
    return Event(1, "zraft", "n1", "b", seq, seq, 1, "leader", kind, data)


USUAL = [
    event(1, "candidacy", whole("candidacy", {"votes_for": ["n1"]})),
    event(2, "role", whole("role", {"role": "leader", "leader": "n1"})),
    event(3, "hook", whole("hook", {"state": "started"})),
    event(4, "hook", whole("hook", {"state": "output", "line": "no database"})),
    event(5, "hook", whole("hook", {"state": "ended", "reason": "exit", "exit_code": 3})),
]


def screen(events: list[Event]) -> object:
    model = MonitorModel(["n1"])
    for each in events:
        model.add(each, 0.0)
    return frame(model.scene(0.0, 0), Look(), 120, 40)


def chronicle(events: list[Event]) -> object:
    lines = Chronicle(["n1"], 0.0)
    for each in events:
        lines.add(each, 0.0)
    lines.take(0.0)
    return lines.take(60_000.0)


def page(events: list[Event]) -> object:
    picture = Picture(Config((Node("n1", "", "", ""),)))
    for each in events:
        picture.add(Arrival(0.0, 0, each))
    return picture.parts(0.0, 0)


DISPLAYS: dict[str, Display] = {
    "screen": screen,
    "chronicle": chronicle,
    "page": page,
    "timeline": happenings,
    "hook runs": hook_runs,
    "job history": runs_of,
    "job logs": lambda events: [line_keys(line) for line in Output({"n1": events}, []).lines],
    "leaders": lambda events: leader_periods([], events),
    "elections": lambda events: merged_elections([], events),
}
each_display = pytest.mark.parametrize("display", DISPLAYS.values(), ids=DISPLAYS)


@each_display
def test_display_skips_invalid_data_and_unknown_kinds(display: Display) -> None:
    kinds = (*KINDS, "gone", "supervisor", "logs", "violation", "weather")
    invalid = {"term": "one", "what": 1, "reached": 1, "state": "ended"}
    odd = [event(10 + place, kind, invalid) for place, kind in enumerate(kinds)]
    assert display(USUAL)
    assert display([*USUAL, *odd]) == display(USUAL)


@each_display
def test_display_ignores_unknown_keys(display: Display) -> None:
    extended = [msgspec.structs.replace(each, data=each.data | {"wind": 7}) for each in USUAL]
    assert display(extended) == display(USUAL)


@pytest.mark.parametrize("kind", ["hook", "weather"])
def test_list_of_events_shows_the_data_that_it_cannot_decode(kind: str) -> None:
    odd = event(1, kind, {"wind": 7})
    assert event_as_text(odd).endswith(" wind=7")
    assert '"data":{"wind":7}' in event_as_json(odd)
