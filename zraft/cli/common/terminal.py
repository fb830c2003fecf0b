"""Text on a terminal: aligned tables and colours."""

from collections.abc import Sequence
from typing import NamedTuple

from zraft.cli.common.width import fit, width_of
from zraft.text import one_line

_NUMBERS = frozenset(("TERM", "COMMIT", "APPLIED", "LAST", "AGE", "UPTIME", "PID"))
"""Headers of columns that are aligned to the right."""
CELL_MAX = 64
"""Longest text of a cell, in columns."""
_CELL_NARROW_MAX = 24
"""Longest text of a cell if the width of the table is limited."""
_RESET = "\x1b[0m"
_TERM_COLOURS = (36, 34, 33, 32, 35)
"""The ANSI colours that tell the terms apart in the monitor's view of the Raft logs."""
_CODES = {
    "header": "\x1b[1m",
    "leader": "\x1b[32m",
    "warning": "\x1b[33m",
    "down": "\x1b[31m",
    "past": "\x1b[2m",
    "chosen": "\x1b[7m",
    # For log entries in the monitor: "hollow" is coloured text, and "filled" has the colour as its background.
    **{f"hollow {at}": f"\x1b[{code}m" for at, code in enumerate(_TERM_COLOURS)},
    **{f"filled {at}": f"\x1b[7;{code}m" for at, code in enumerate(_TERM_COLOURS)},
}
"""The escape code of each style. The colours can be read on light and on dark terminals."""
_MINUTE_S = 60
_HOUR_S = 3_600
_DAY_S = 86_400


class Line(NamedTuple):
    """One row of a table."""

    cells: tuple[str, ...]
    style: str = ""
    """``leader``, ``down``, or empty."""


def grid(
    headers: Sequence[str],
    rows: Sequence[Line],
    *,
    colour: bool = False,
    width: int | None = None,
    cuts_cells: bool = True,
) -> list[str]:
    """Return the lines of a table, at most `width` columns wide if `width` is given."""
    longest = CELL_MAX if width is None else _CELL_NARROW_MAX

    def shown(cell: str) -> str:
        return fit(one_line(cell), longest) if cuts_cells else one_line(cell)

    cells = [tuple(headers), *(tuple(map(shown, row.cells)) for row in rows)]
    widths = [max(width_of(row[column]) for row in cells) for column in range(len(headers))]
    # Two blanks separate the columns, or one if the table would be too wide with two.
    gap = "  " if width is None or sum(widths) + 2 * (len(widths) - 1) <= width else " "
    styles = ["header", *(row.style for row in rows)]
    return [
        paint(_joined(headers, row, widths, gap, width), style if colour else "")
        for row, style in zip(cells, styles, strict=True)
    ]


def _joined(headers: Sequence[str], row: Sequence[str], widths: Sequence[int], gap: str, width: int | None) -> str:
    padded = []
    for header, cell, size in zip(headers, row, widths, strict=True):
        blanks = " " * (size - width_of(cell))
        padded.append(blanks + cell if header in _NUMBERS else cell + blanks)
    text = gap.join(padded).rstrip()
    return text if width is None else fit(text, width)


def paint(text: str, style: str) -> str:
    """Return `text` in the colours of `style`; return it unchanged if the style is empty or unknown."""
    codes = _CODES.get(style)
    return f"{codes}{text}{_RESET}" if codes else text


def duration(seconds: float) -> str:
    """Return a length of time as short text: ``0.4s``, ``12s``, ``5m03s``, ``2h05m``, ``3d04h``."""
    if seconds < 10:  # noqa: PLR2004 - below that, tenths matter
        return f"{seconds:.1f}s"
    whole = int(seconds)
    if whole < _MINUTE_S:
        return f"{whole}s"
    if whole < _HOUR_S:
        return f"{whole // 60}m{whole % 60:02}s"
    if whole < _DAY_S:
        return f"{whole // _HOUR_S}h{whole % _HOUR_S // 60:02}m"
    return f"{whole // _DAY_S}d{whole % _DAY_S // _HOUR_S:02}h"


def text_or_dash(value: object) -> str:
    """Return the value as text, ``-`` for None."""
    return "-" if value is None else str(value)
