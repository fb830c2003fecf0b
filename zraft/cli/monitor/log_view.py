"""The view of ``zraft monitor`` that shows the Raft logs of all nodes, one row for each.

Each entry is a *box* with its term. Its brackets show whether it is committed, so the view also works without colours.

The `LogGrid` has a row for each node, and a column for each log index. `columns` is the width of the screen. A row
begins with its *head*: the node's mark, such as ``*`` for the leader, its name and its state.
"""

from collections.abc import Callable, Sequence

from zraft.cli.common.width import fit
from zraft.monitor.logs import LogGrid, LogRow
from zraft.raft.types import Index
from zraft.text import one_line

LEGEND = "  [2] committed, term 2   (2) uncommitted   <2> replaced an entry   left/right"
_STATE_WIDTH = 10
_NOTE_WIDTH = 13
_NAME_WIDTH_MAX = 12
_COLOURS = 5
"""How many colours `terminal` has for the terms. The style of a box is ``filled N`` or ``hollow N``."""


def shown_columns(grid: LogGrid, columns: int) -> list[Index | None]:
    """Return the log indexes that fit a screen of `columns`. None stands for a gap between them."""
    room = columns - len(_head("", "", "", grid)) - _NOTE_WIDTH
    return grid.columns(room // _box_width(grid))


def log_lines(grid: LogGrid, chosen: int, index: Index, columns: int, style: Callable[[str, str], str]) -> list[str]:
    """Return a line of indexes, a line for each node, and one about the box of the `chosen` row at `index`."""
    if grid.refusal:
        return [fit(one_line(f"  the log cannot be read: {grid.refusal}"), columns)]
    indexes = shown_columns(grid, columns)
    width = _box_width(grid)
    lines = [style(fit(_head(" ", "NODE", "INDEX", grid) + _ruler(indexes, width), columns), "header")]
    for place, row in enumerate(grid.rows):
        head = fit(_head(">" if place == chosen else row.node.mark, row.node.name, row.node.state, grid), columns)
        boxes = [_box(row, each, width, style, is_chosen=(place, each) == (chosen, index)) for each in indexes]
        note = fit(f" {grid.note(row)}", max(0, columns - len(head) - width * len(indexes)))
        lines.append(style(head, "" if row.node.is_up else "past") + "".join(boxes) + note.rstrip())
    box = grid.rows[chosen].boxes.get(index) if 0 <= chosen < len(grid.rows) else None
    return [*lines, fit(LEGEND if box is None else f"  {box.line}", columns)]


def _head(mark: str, name: str, state: str, grid: LogGrid) -> str:
    """Return the beginning of a row, before its boxes."""
    width = min(_NAME_WIDTH_MAX, max([4, *(len(row.node.name) for row in grid.rows)]))
    return f"{mark:1} {fit(one_line(name), width):<{width}} {fit(state, _STATE_WIDTH):<{_STATE_WIDTH}}"


def _box_width(grid: LogGrid) -> int:
    """Return the width of a box: the mark of the selection, two brackets, and the longest term."""
    return 3 + max((len(box.short_term) for row in grid.rows for box in row.boxes.values()), default=1)


def _ruler(indexes: Sequence[Index | None], width: int) -> str:
    """Return each index above its boxes; a long one takes the room of the next."""
    line = ""
    for place, index in enumerate(indexes):
        if index is not None and len(line) <= place * width:
            line = f"{line:<{place * width}} {str(index)[-7:]}"
    return line


def _box(row: LogRow, index: Index | None, width: int, style: Callable[[str, str], str], *, is_chosen: bool) -> str:
    """Return the box of one entry; blanks if the node lacks it, and ``~`` for a gap."""
    box = row.boxes.get(index or 0)
    mark = ">" if is_chosen else " "
    if box is None:
        filler = " ~" if index is None else ""
        return f"{mark}{filler:<{width - 1}}"
    if box.replaced:
        left, right = "<>"
    elif box.entry.committed:
        left, right = "[]"
    else:
        left, right = "()"
    fill = "filled" if box.entry.committed else "hollow"
    colour = f"{fill} {box.entry.term % _COLOURS}"
    return mark + style(f"{left}{box.short_term:>{width - 3}}{right}", colour if row.node.is_up else "past")
