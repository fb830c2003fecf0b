"""The screen of ``zraft monitor`` without a terminal, and events for it."""

from typing import Any

from tests.wire.whole_events import whole
from zraft.cli.common.recording import Player
from zraft.cli.common.screen import Screen
from zraft.cli.monitor.interactive import MonitorApp
from zraft.monitor.feed import Arrival
from zraft.wire.events import Event

NODES = ["n1", "n2", "n3"]


def leads(at: int, term: int, node: str = "n1") -> Arrival:
    data = {"role": "leader", "term": term, "leader": node, "reason": "election", "prev_role": "candidate"}
    return Arrival(float(at), at, Event(1, "zraft", node, "b" * 16, at, at, term, "leader", "role", data))


def other(at: int, kind: str, node: str = "n1", **data: Any) -> Arrival:
    return Arrival(float(at), at, Event(1, "zraft", node, "b" * 16, at, at, 1, None, kind, whole(kind, data)))


def app(arrivals: list[Arrival], *, nodes: list[str] = NODES, **more: Any) -> MonitorApp:
    made = MonitorApp(Player(arrivals), Screen(), nodes, refresh_ms=250, colour=False, **more)
    made.take(arrivals)
    return made


def lines(shown: MonitorApp, *keys: str, columns: int = 80, height: int = 24) -> list[str]:
    for key in keys:
        shown.press(key)
    return [line.rstrip() for line in shown.lines(columns, height)]
