"""The loop of the screen of ``zraft monitor``: it takes events and keys, and draws frames.

Events update a `MonitorModel`, which gives a `Scene`: the state of the cluster at one moment. Keys update a `Look`: the
view and the selection that the user has chosen. `layout.frame` turns both into lines.

An `Arrival` is an event with the time at which it came. The *feed* supplies arrivals, from the cluster or a recording.
The views are ``""`` for the overview, ``node`` for one node, ``entries`` for the Raft logs, ``log`` for log messages,
``votes``, ``raw`` for all events, and ``help``.
"""

import math
import time
from collections import deque
from collections.abc import Callable, Sequence

import zmq

from zraft.cli.common.event_text import event_as_text, is_shown
from zraft.cli.common.recording import Recorder
from zraft.cli.common.screen import Screen
from zraft.cli.monitor.controls import Controls
from zraft.cli.monitor.layout import Look, frame
from zraft.cli.monitor.log_lines import log_text
from zraft.cli.monitor.log_view import shown_columns
from zraft.monitor.feed import Arrival, ScreenFeed
from zraft.monitor.feed_events import LOGS, OWN_TYPES
from zraft.monitor.log_feed import WANTED_S
from zraft.monitor.model import MonitorModel, Scene
from zraft.monitor.node_row import NodeRow
from zraft.raft.types import NodeId
from zraft.signals import MonitorSignals
from zraft.wire.event_reading import body_of, happened_ms
from zraft.wire.event_types import (
    EntryEvent,
)
from zraft.wire.events import Event

REDRAW_MIN_MS = 50.0
"""Shortest time between two frames; a change of role is drawn as soon as this allows."""
TEXTS_MAX = 500
"""How many events are kept for the view of all events."""
ARRIVALS_MAX = 5_000
"""How many events one can step back while the screen is frozen."""
_PAGE = 10
_VIEWS = {"e": "entries", "l": "log", "v": "votes", "r": "raw", "?": "help"}
"""The view that each key opens and closes."""
_NO_STEPS = frozenset(("status", "log", LOGS))
"""Events at which a frozen screen does not stop."""
_URGENT = frozenset(("role", "stopping", "process", "gone", "fault", LOGS))
"""Kinds of events that are drawn at once, without waiting for the next refresh."""


class MonitorApp:
    """Shows a cluster until the user quits.

    `nodes`, `only` and `counts_silence` are as for `MonitorModel`. While nothing happens, the screen is
    drawn every `refresh_ms`. Only a live cluster has `controls`.

    While the screen is *frozen*, events still update the model, but the screen shows an older scene. To step through
    the past, it builds that scene again from the kept arrivals.
    """

    def __init__(
        self,
        feed: ScreenFeed,
        screen: Screen,
        nodes: Sequence[NodeId],
        *,
        only: Sequence[NodeId] = (),
        refresh_ms: float,
        colour: bool,
        counts_silence: bool = True,
        recorder: Recorder | None = None,
        controls: Controls | None = None,
    ) -> None:
        self._feed = feed
        self._screen = screen
        self._recorder = recorder
        self._controls = controls
        self._nodes = list(nodes)
        self._refresh_ms = refresh_ms
        self._colour = colour
        self._new_model: Callable[[], MonitorModel] = lambda: MonitorModel(
            self._nodes, only=only, counts_silence=counts_silence
        )
        # What is known, and what the user has chosen to see.
        self._model = self._new_model()
        self._look = Look()
        self._before_help = ""
        """The view to which the user returns from the help."""
        self._arrivals: deque[Arrival] = deque(maxlen=ARRIVALS_MAX)
        """The newest events, through which a frozen screen can step."""
        self._frozen_at: int | None = None
        """How many of `_arrivals` the frozen screen shows; None if it is not frozen."""
        self._frozen_scene: Scene | None = None
        """What the frozen screen shows."""
        self._raw: deque[tuple[int, Event]] = deque(maxlen=TEXTS_MAX)
        """The events for the view of all events, each with the time at which it happened."""
        self._entries: deque[int] = deque(maxlen=TEXTS_MAX)
        """Indexes of the log entries in `_raw`. All nodes report each entry, and one line is enough."""
        self._quits = False
        self._draw_at = -math.inf
        """When the next frame is due, on the clock of `_real_ms`. Minus infinity means at once."""
        self._drawn_at = -math.inf

    def run(self, signals: MonitorSignals) -> None:
        """Take events and keys until a key or a signal ends it, or another cluster has taken the place of this one."""
        self._feed.poller.register(signals.fd, zmq.POLLIN)
        keyboard = self._screen.keyboard
        if keyboard is not None:
            self._feed.poller.register(keyboard, zmq.POLLIN)
        while not (self._quits or signals.ended or self._feed.is_outdated):
            self.draw_if_due()
            ready = self._feed.wait(max(0.0, self._draw_at - _real_ms()))
            if signals.take():  # A signal, such as that for a new size, asks for a whole new frame.
                self._draw_at = -math.inf
                self._screen.forget()
            if signals.suspended:
                signals.suspended = False
                self._screen.suspend()
            if keyboard is not None and keyboard in ready:
                self._press_all(self._screen.keys())
            self.take(self._feed.take(ready))

    def take(self, arrivals: Sequence[Arrival]) -> None:
        """Take in events that have arrived."""
        if self._recorder is not None:
            self._recorder.add(arrivals)
        for arrival in arrivals:
            if self._frozen_at and len(self._arrivals) == ARRIVALS_MAX:
                self._frozen_at -= 1  # The oldest one makes room.
            self._arrivals.append(arrival)
            self._add_to(self._model, arrival)
            if not arrival.is_past:
                self._add_text(arrival.event)
            if arrival.event.kind in _URGENT and self._frozen_at is None:
                self._draw_at = min(self._draw_at, self._drawn_at + REDRAW_MIN_MS)

    def press(self, key: str) -> None:
        """Handle a key."""
        look = self._look
        if look.is_typing:
            self._look = _typed(look, key)
        elif look.view == "log" and key == "/":
            self._look = look._replace(is_typing=True)
        elif look.view == "log" and key == "escape" and look.wanted:
            self._look = look._replace(wanted="", back=0)
        else:
            self._handle_command_key(key)
        self._draw_at = -math.inf

    def _handle_command_key(self, key: str) -> None:
        """Handle a key that does not belong to the filter of the log view."""
        look = self._look
        if key == "q":
            self._quits = True
        elif key in _VIEWS:
            is_open = look.view == _VIEWS[key]
            if is_open:
                view = self._before_help if key == "?" else ""
            else:
                view = _VIEWS[key]
            self._before_help = look.view
            self._look = look._replace(view=view, back=0)
            if view == "raw":
                self._feed.show_entries()
        elif key == "escape":
            self._look = Look(note=look.note)
        elif key == "enter" and look.chosen >= 0:
            self._look = look._replace(view="node", back=0)
        elif key == "space":
            self._freeze(frozen=self._frozen_at is None)
        elif key in ("up", "down", "page up", "page down"):
            self._move(key)
        elif key in ("left", "right") and self._frozen_at is not None:
            self._step(1 if key == "right" else -1)
        elif key in ("left", "right") and look.view == "entries":
            self._choose_entry(1 if key == "right" else -1)
        elif self._controls is not None and self._frozen_at is None:
            scene = self._scene()
            self._controls.press(key, scene, self._chosen(scene))

    def lines(self, columns: int, height: int) -> list[str]:
        """Return the present frame."""
        scene = self._scene()
        note = self._look.note or self._feed.label or ("RECORDING" if self._recorder is not None else "")
        look = self._look._replace(note=note)
        if self._controls is not None and self._frozen_at is None:
            answer = self._controls.answer and f" {self._controls.answer}"
            look = look._replace(controls=(answer, self._controls.line(scene, self._chosen(scene))))
        if look.view == "entries":
            self._feed.want_logs(scene.logs.foci)  # The foci are the older log indexes that the view shows.
        return frame(scene, look, columns, height, texts=self._texts(scene), colour=self._colour)

    def _chosen(self, scene: Scene) -> NodeRow | None:
        """Return the row of the selected node; None if none is selected."""
        return scene.rows[self._look.chosen] if 0 <= self._look.chosen < len(scene.rows) else None

    def _scene(self) -> Scene:
        return self._frozen_scene or self._model.scene(*self._feed.now())

    def _scene_after(self, count: int) -> Scene:
        """Return the scene after the first `count` of the arrivals that are kept."""
        shown = list(self._arrivals)[:count]
        model = self._new_model()
        for arrival in shown:
            self._add_to(model, arrival)
        return model.scene(shown[-1].now_ms, shown[-1].wall_ms)

    def draw_if_due(self) -> None:
        """Draw a frame if it is time for one."""
        now_ms = _real_ms()
        if now_ms >= self._draw_at:
            self._screen.draw(self.lines(*self._screen.size))
            self._drawn_at = now_ms
            self._draw_at = now_ms + min(self._refresh_ms, self._refresh_ms_max)

    @property
    def _refresh_ms_max(self) -> float:
        """The longest time between two frames.

        In the view of the Raft logs, each frame renews a request for them, which expires after `WANTED_S`. So the limit
        is half of that.
        """
        # 500 is half of the 1,000 ms in a second.
        return WANTED_S * 500 if self._look.view == "entries" else math.inf

    # -- keys ----------------------------------------------------------------------------------------------------------

    def _press_all(self, keys: Sequence[str]) -> None:
        for key in keys:
            self.press(key)

    def _move(self, key: str) -> None:
        """Select another node, or scroll in a view with text."""
        look = self._look
        if look.view in ("", "votes", "entries") and key in ("up", "down"):
            chosen = look.chosen + (1 if key == "down" else -1)
            self._look = look._replace(chosen=min(max(chosen, 0), len(self._scene().rows) - 1))
            return
        lines = {"up": 1, "down": -1, "page up": _PAGE, "page down": -_PAGE}[key]
        newest_is_below = look.view in ("", "entries", "log", "raw")
        self._look = look._replace(back=max(0, look.back + (lines if newest_is_below else -lines)))

    def _choose_entry(self, step: int) -> None:
        """Select the next log entry to the left or right; at first, the newest one of the selected node."""
        look = self._look._replace(chosen=max(0, self._look.chosen))
        grid = self._scene().logs
        shown = [index for index in shown_columns(grid, self._screen.size.columns) if index is not None]
        if look.entry in shown:
            self._look = look._replace(entry=shown[min(max(shown.index(look.entry) + step, 0), len(shown) - 1)])
        elif look.chosen < len(grid.rows):
            self._look = look._replace(entry=grid.rows[look.chosen].last_index)

    def _freeze(self, *, frozen: bool) -> None:
        self._feed.freeze(frozen=frozen)
        self._frozen_scene = self._scene() if frozen else None
        self._frozen_at = len(self._arrivals) if frozen else None
        self._look = self._look._replace(note="FROZEN" if frozen else "")

    def _step(self, count: int) -> None:
        """Step one event forward for a `count` of 1, or back for -1, skipping the periodic status events.

        After the last event, a recording supplies the next.
        """
        assert self._frozen_at is not None, "the screen is not frozen"
        is_worth_stopping = False
        while not is_worth_stopping:
            if count > 0 and self._frozen_at == len(self._arrivals):
                self.take(self._feed.step())
            at = min(max(self._frozen_at + count, 1), len(self._arrivals))
            if at == self._frozen_at:
                break
            self._frozen_at = at
            is_worth_stopping = self._arrivals[at - 1].event.kind not in _NO_STEPS
        if self._frozen_at:
            self._frozen_scene = self._scene_after(self._frozen_at)

    # -- events --------------------------------------------------------------------------------------------------------

    def _add_to(self, model: MonitorModel, arrival: Arrival) -> None:
        if arrival.event.node.strip("-"):  # An event about the whole cluster has a dash, or nothing, as its node.
            if arrival.event.node not in self._nodes:
                self._nodes.append(arrival.event.node)
            model.add_node(arrival.event.node)
        model.add(arrival.event, arrival.now_ms, is_past=arrival.is_past)

    def _add_text(self, event: Event) -> None:
        """Keep an event for the view of all events, each once."""
        # Log messages have their own view, and `OWN_TYPES` are events that the monitor itself makes up.
        if event.kind == "log" or event.kind in OWN_TYPES or not is_shown(event):
            return
        body = body_of(event)
        if isinstance(body, EntryEvent):
            if body.index in self._entries:
                return
            self._entries.append(body.index)
        self._raw.append((happened_ms(event, body), event))

    def _texts(self, scene: Scene) -> list[str]:
        """Return the lines for the view of all events or of the nodes' log messages; none for other views."""
        width = max(map(len, self._nodes), default=0)
        if self._look.view == "raw":
            ordered = sorted(self._raw, key=lambda each: each[0])
            return [event_as_text(event, width, brief=True) for _, event in ordered]
        if self._look.view == "log" and scene.lines is not None:
            return [log_text(each, width) for each in scene.lines.log]
        return []


def _typed(look: Look, key: str) -> Look:
    """Return the look after a key that is pressed while the user types a filter."""
    match key:
        case "enter":
            return look._replace(is_typing=False)
        case "escape":
            return look._replace(is_typing=False, wanted="", back=0)
        case "backspace":
            wanted = look.wanted[:-1]
        case "space":
            wanted = f"{look.wanted} "
        case _:
            is_character = len(key) == 1
            wanted = look.wanted + key if is_character else look.wanted
    return look._replace(wanted=wanted, back=0)


def _real_ms() -> float:
    """Return the time by which frames are drawn. That of a recording may stand still."""
    return time.monotonic() * 1_000
