"""The tables of past leaders, elections and runs.

In a pipe, each row is one line of any length. On a terminal, the table is fitted to the width: the date moves into a
heading above its rows, and a cell that is too long moves to a line below its row.
"""

import os
import sys
import textwrap
from bisect import bisect_right
from collections.abc import Sequence
from typing import NamedTuple

from zraft.cli.common.streams import terminal_size
from zraft.cli.common.terminal import CELL_MAX, Line, grid, paint
from zraft.cli.common.width import width_of
from zraft.text import one_line, wants_colour

_BELOW = "..."
"""Stands for a cell whose text is below its row."""
_INDENT = "      "
_GAP = 2


class Columns(NamedTuple):
    """The headers of a table, and what some of its columns hold."""

    headers: tuple[str, ...]
    times: tuple[str, ...]
    """The headers of the columns that hold a time from `zraft.text.iso`, or a dash."""
    steady: tuple[str, ...] = ()
    """The headers of the columns that seldom change. A terminal shows them in the heading, beside the date."""


class _Row(NamedTuple):
    """A row on a terminal, split into its heading and its remaining cells."""

    heading: str
    """The date and the steady columns."""
    cells: dict[str, str]
    """The text of each cell, by the header of its column."""
    fixed: set[str]
    """Headers of the cells that never move below the row."""
    style: str

    def too_long(self, longest: int) -> list[str]:
        """Return the headers of the cells that move below the row, if a cell may take `longest` columns."""
        return [
            header
            for header, cell in self.cells.items()
            if header not in self.fixed and width_of(cell) > max(longest, len(header))
        ]

    def line(self, longest: int) -> Line:
        """Return the row with a placeholder for each cell that is `too_long`."""
        cells = self.cells | dict.fromkeys(self.too_long(longest), _BELOW)
        return Line(tuple(cells.values()), self.style)


def print_history(columns: Columns, lines: Sequence[Line]) -> None:
    """Print a table to standard output."""
    if sys.stdout.isatty():
        colour = wants_colour(sys.stdout.fileno(), os.environ)
        print("\n".join(fitted(columns, lines, terminal_size().columns, colour=colour)))
    else:
        print("\n".join(grid(columns.headers, lines, cuts_cells=False)))


def fitted(columns: Columns, lines: Sequence[Line], width: int, *, colour: bool = False) -> list[str]:
    """Return the table for `width` columns: each date stands above its rows, and a long cell below its row."""
    headers = [header for header in columns.headers if header not in columns.steady]
    rows = [_row(columns, line) for line in lines]
    # Find the highest limit for the length of a cell at which the table still fits. If none fits, take the lowest.
    cell_limits = range(len(_BELOW), CELL_MAX + 1)
    fitting_count = bisect_right(cell_limits, width, key=lambda size: _width(headers, rows, size))
    cell_limit = cell_limits[max(fitting_count - 1, 0)]
    table = grid(headers, [row.line(cell_limit) for row in rows], colour=colour)
    shown = table[:1]  # The headers.
    heading = ""
    for row, text in zip(rows, table[1:], strict=True):
        if row.heading not in ("", heading):
            heading = row.heading
            shown += [paint(part, "past" if colour else "") for part in _wrapped(heading, width)]
        shown.append(text)
        for header in row.too_long(cell_limit):
            shown += [_INDENT + part for part in _wrapped(f"{header}: {row.cells[header]}", width - len(_INDENT))]
    return shown


def _row(columns: Columns, line: Line) -> _Row:
    """Split the heading off a line.

    The date of the line's first time goes into the heading, and all times of that day lose their date. A time of a
    later day keeps it.
    """
    cells = dict(zip(columns.headers, map(one_line, line.cells), strict=True))
    dates = {header: cells[header].partition("T")[0] for header in columns.times if cells[header] != "-"}
    date = next(iter(dates.values()), "")
    fixed = {header for header in dates if dates[header] == date}
    for header in fixed:
        cells[header] = cells[header].partition("T")[2].removesuffix("Z")
    heading = [f"{date} (UTC)"] if date else []
    heading += [f"{header}: {cells.pop(header)}" for header in columns.steady]
    return _Row("; ".join(heading), cells, fixed, line.style)


def _width(headers: Sequence[str], rows: Sequence[_Row], longest: int) -> int:
    """Return the width of the table if cells over `longest` columns move below their rows."""
    by_column = zip(headers, *(row.line(longest).cells for row in rows), strict=True)
    return sum(max(map(width_of, cells)) + _GAP for cells in by_column) - _GAP


def _wrapped(text: str, width: int) -> list[str]:
    has_wide_characters = width_of(text) > len(text)
    characters = width // 2 if has_wide_characters else width
    return textwrap.wrap(text, max(characters, 1), break_on_hyphens=False)
