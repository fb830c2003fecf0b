"""``zraft escort``: a demo in which each node has a position on a plane, in a formation around the leader.

The commands move the formation, once or in a *march* of many steps, and show it as a table or as a map.
"""

import contextlib
import json
import os
import signal
import sys
import time
from collections.abc import Callable, Sequence
from math import hypot
from typing import Annotated

import msgspec
import typer

from zraft.cli.common.options import AsJson, ConfigFile, Timeout
from zraft.cli.common.screen import Screen
from zraft.cli.common.target import client_config, find_config
from zraft.cli.common.terminal import Line, grid
from zraft.cli.common.width import fit
from zraft.client.client import Client
from zraft.client.escort import Formation, March, Point, Position
from zraft.errors import ClusterReplaced, Unavailable, ZraftError
from zraft.machines.escort.commands import EVERY_MS, EVERY_MS_MAX, PLACE_UNITS_MAX
from zraft.text import wants_colour

app = typer.Typer(help="A demo of replicated state: move points on a map.", add_completion=False, no_args_is_help=True)

_MARCH_CONTINUES = "the march continues; see zraft escort positions --watch"
_POLL_MIN_S = 0.05
"""The shortest time between two requests while `march` waits for the arrival."""
_POLL_MAX_S = 1.0
"""The longest such time."""
_NEGATIVE = {"ignore_unknown_options": True}
"""Makes -1 a number, not an unknown option."""
X = Annotated[str, typer.Argument(metavar="X", help="Distance to the right; at most three decimals.")]
Y = Annotated[str, typer.Argument(metavar="Y", help="Distance up; at most three decimals.")]


@app.command(context_settings=_NEGATIVE)
def move(
    x: X,
    y: Y,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Move all nodes once, by X and Y.

    Prints the new position of the leader.
    """
    with Client(client_config(config_file), timeout_s=timeout) as client:
        step = client.escort.move(x, y)
    if as_json:
        print(json.dumps(msgspec.to_builtins(step)))
    else:
        print(f"step {step.step}: leader {step.leader} at {_point_text(step.leader_position)}")


@app.command()
def march(
    *,
    to: Annotated[tuple[str, str], typer.Option("--to", metavar="X Y", help="Goal of the leader.")],
    every_ms: Annotated[
        int, typer.Option("--every-ms", min=1, max=EVERY_MS_MAX, metavar="MS", help="Time between two steps.")
    ] = EVERY_MS,
    detach: Annotated[bool, typer.Option("--detach", help="Do not wait for the arrival.")] = False,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Move all nodes to a goal, step by step.

    A step is at most one unit long. The command returns on arrival. The cluster takes the steps, so the march
    continues if this command is stopped or the leader changes.

    Exit code 1: another march has replaced this one. --timeout applies to each request, not to the march.
    """
    with Client(client_config(config_file), timeout_s=timeout) as client:
        current = client.escort.march(*to, every_ms=every_ms)
        if not (as_json or current.arrived):
            print(
                f"march {current.number} to {_point_text(current.goal)}, a step every {current.every_ms} ms", flush=True
            )
        if not detach:
            current = _wait_for_arrival(client, current)
    if as_json:
        print(json.dumps(msgspec.to_builtins(current)))
    elif current.arrived:
        print(f"arrived at {_point_text(current.goal)} after {current.steps} steps")


def _wait_for_arrival(client: Client, current: March) -> March:
    """Return the march when it has arrived; if the wait fails, say that the march continues."""
    try:
        return _poll_march(client, current)
    except KeyboardInterrupt:
        print(f"zraft: {_MARCH_CONTINUES}", file=sys.stderr, flush=True)
        raise
    except Unavailable as error:
        raise Unavailable(f"{_MARCH_CONTINUES}, once a majority is up; the last request failed: {error}") from error


def _poll_march(client: Client, current: March) -> March:
    while not current.arrived:
        formation = client.escort.formation()
        newest = formation.march
        if newest is None or newest.number != current.number:
            to = "" if newest is None else f" to {_point_text(newest.goal)}"
            raise ZraftError(f"march {current.number} was replaced by another one{to}; see zraft escort history")
        current = newest
        if not current.arrived:
            time.sleep(_until_arrival_s(formation, current))
    return current


def _until_arrival_s(formation: Formation, current: March) -> float:
    """Return how long to wait before the next request: the expected time until the arrival, within limits."""
    leader = leader_position(formation.positions)
    distance = 0.0 if leader is None else hypot(current.goal[0] - leader[0], current.goal[1] - leader[1])
    return min(max(_POLL_MIN_S, distance * current.every_ms / 1_000), _POLL_MAX_S)


@app.command()
def history(config_file: ConfigFile = None, timeout: Timeout = 5.0, as_json: AsJson = False) -> None:
    """Print the newest 10,000 moves and steps, oldest first."""
    with Client(client_config(config_file), timeout_s=timeout) as client:
        steps = client.escort.history()
    if as_json:
        print(json.dumps(msgspec.to_builtins(steps)))
        return
    rows = [
        Line((str(row.step), str(row.term), row.leader, _point_text(row.move), _point_text(row.leader_position)))
        for row in steps
    ]
    print("\n".join(grid(("STEP", "TERM", "LEADER", "MOVE", "LEADER AT"), rows, colour=_colour())))


# -- positions ---------------------------------------------------------------------------------------------------------

Show = Callable[[Formation | None, str], None]
"""Shows a formation, or the reason why it is not available."""


@app.command()
def positions(
    *,
    watch: Annotated[bool, typer.Option("--watch", help="Show a live map until Ctrl-C.")] = False,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """Print the position of each node.

    A node that has just joined has no position for a moment, shown as - or null. If the output is not a terminal,
    --watch prints the positions at each change.
    """
    config = find_config(config_file)
    with Client(config, timeout_s=timeout) as client:
        if watch:
            _watch(client, f"zraft escort: {config.cluster.name}", config.monitor.refresh_ms / 1_000, as_json=as_json)
            return
        found = client.escort.formation()
    print(_positions_json(found) if as_json else "\n".join(formation_table(found, colour=_colour())))


def _watch(client: Client, title: str, every_s: float, *, as_json: bool) -> None:
    """Show the formation until SIGINT, SIGTERM or SIGHUP, also while the cluster is unavailable."""
    with contextlib.suppress(KeyboardInterrupt):
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, signal.default_int_handler)
        if as_json or not sys.stdout.isatty():
            # This never returns, so the screen below is only for a terminal.
            _poll_formation(client, _printer(as_json=as_json), every_s)
        with Screen() as screen:
            _poll_formation(client, _painter(screen, title), every_s)


def _poll_formation(client: Client, show: Show, every_s: float) -> None:
    while True:
        try:
            show(client.escort.formation(), "")
        except ClusterReplaced:
            raise
        except Unavailable as error:
            show(None, str(error))
        time.sleep(every_s)


def _printer(*, as_json: bool) -> Show:
    """Return a function that prints a formation if it has changed."""
    last: Formation | None = None

    def show(now: Formation | None, why: str) -> None:
        nonlocal last
        if now is None:
            print(f"zraft: {why}", file=sys.stderr, flush=True)
        elif now != last:
            print(_positions_json(now) if as_json else "\n".join([*formation_table(now, colour=False), ""]), flush=True)
            last = now

    return show


def _painter(screen: Screen, title: str) -> Show:
    """Return a function that draws a formation on the terminal; if there is no new one, the last one and the reason."""
    last: Formation | None = None

    def show(now: Formation | None, why: str) -> None:
        nonlocal last
        last = now or last
        columns, height = screen.size
        head = title if now is not None else f"{title}: {why}"
        if last is None:
            screen.draw([fit(head, columns)])
        else:
            screen.draw(draw_formation(head, last, columns, height, colour=_colour()))

    return show


def _positions_json(found: Formation) -> str:
    return json.dumps(msgspec.to_builtins(found.positions))


def _colour() -> bool:
    return wants_colour(sys.stdout.fileno(), os.environ)


# -- table and map -----------------------------------------------------------------------------------------------------

_SIDE = 2 * PLACE_UNITS_MAX
"""Width and height of the map in units. The leader is in the middle, and all places of the formation are within it."""
_COLUMNS_MAX = _SIDE + 1
"""The map has at most one column per unit."""
_ROWS_MAX = _SIDE // 2 + 1
"""It has at most one row per two units, because a character is twice as high as wide."""
_ROWS_MIN = 5
"""With less room, the map is left out."""
_DOTS_EVERY = 10
"""Units between two dots of the background, which make movement visible."""
_LEADER = "leader"
_MARKS = {_LEADER: "@", "follower": "o", "learner": "+"}
_GOAL = "x"
_DOT = "."


def leader_position(positions: Sequence[Position]) -> Point | None:
    """Return the position of the leader; None if there is no leader."""
    return next((each.position for each in positions if each.role == _LEADER), None)


def _point_text(point: Point | None) -> str:
    return "-" if point is None else f"[{point[0]}, {point[1]}]"


def formation_table(formation: Formation, *, colour: bool) -> list[str]:
    """Return a line for each member, and one for the newest march."""
    rows = [
        Line((each.node, each.role, _point_text(each.position)), _LEADER if each.role == _LEADER else "")
        for each in formation.positions
    ]
    lines = grid(("NODE", "ROLE", "POSITION"), rows, colour=colour)
    return lines if formation.march is None else [*lines, _march_line(formation.march)]


def _march_line(march: March) -> str:
    where = f"march {march.number} to {_point_text(march.goal)}"
    if march.arrived:
        return f"{where}: arrived after {march.steps} steps"
    return f"{where}: {march.steps} steps taken, one every {march.every_ms} ms"


def draw_formation(title: str, formation: Formation, columns: int, height: int, *, colour: bool) -> list[str]:
    """Return a frame of title, map and table: at most `height` lines, each at most `columns` wide."""
    table_lines = formation_table(formation, colour=colour)
    rows = min(_ROWS_MAX, height - len(table_lines) - 1)
    map_lines = draw_map(formation, min(columns, _COLUMNS_MAX), rows) if rows >= _ROWS_MIN else []
    lines = [fit(title, columns), *map_lines, *(line if colour else fit(line, columns) for line in table_lines)]
    return lines[: max(1, height)]


def draw_map(formation: Formation, columns: int, rows: int) -> list[str]:
    """Return a map around the leader: ``@`` is the leader, ``o`` a follower, ``+`` a learner, ``x`` the goal."""
    canvas = _Canvas(leader_position(formation.positions) or (0, 0), columns, rows)
    canvas.draw_dots()
    if formation.march is not None and not formation.march.arrived:
        canvas.put(formation.march.goal, _GOAL)
    for each in sorted(formation.positions, key=lambda each: each.role == _LEADER):  # The leader last, on top.
        if each.position is not None:
            canvas.put(each.position, _MARKS.get(each.role, "?"), each.node)
    return canvas.lines()


class _Canvas:
    """Characters that show the part of the plane around `centre`."""

    def __init__(self, centre: Point, columns: int, rows: int) -> None:
        self._left = centre[0] - PLACE_UNITS_MAX
        self._top = centre[1] + PLACE_UNITS_MAX
        self._cells = [[" "] * columns for _ in range(rows)]

    def draw_dots(self) -> None:
        """Draw the background: a dot wherever both coordinates are multiples of `_DOTS_EVERY`."""
        first_x = -(-self._left // _DOTS_EVERY)  # Rounded up.
        first_y = self._top // _DOTS_EVERY
        for x in range(int(first_x), int(first_x) + _SIDE // _DOTS_EVERY + 1):
            for y in range(int(first_y), int(first_y) - _SIDE // _DOTS_EVERY - 1, -1):
                self.put((x * _DOTS_EVERY, y * _DOTS_EVERY), _DOT)

    def put(self, where: Point, mark: str, name: str = "") -> None:
        """Draw a mark and a name next to it; do nothing outside the canvas."""
        # The position as a fraction of the canvas, from its upper left corner.
        across = (where[0] - self._left) / _SIDE
        down = (self._top - where[1]) / _SIDE
        if not (0 <= across <= 1 and 0 <= down <= 1):
            return
        line = self._cells[round(down * (len(self._cells) - 1))]
        column = round(across * (len(line) - 1))
        # The name stands to the right of the mark, or to its left if there is no room.
        begin = column + 2 if column + 2 + len(name) <= len(line) else column - 1 - len(name)
        for at, character in enumerate(name, begin):
            if 0 <= at < len(line):
                line[at] = character
        line[column] = mark

    def lines(self) -> list[str]:
        return ["".join(line).rstrip() for line in self._cells]
