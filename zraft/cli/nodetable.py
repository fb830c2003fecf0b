"""The table of nodes that ``zraft monitor --once`` prints."""

from collections.abc import Sequence

from zraft.cli.terminal import Line, duration, grid, paint, text_or_dash
from zraft.monitor.clusterview import Row
from zraft.text import fit, one_line

_HEADERS = ("NODE", "ROLE", "TERM", "LEADER", "VOTED", "COMMIT", "APPLIED", "LAST", "HEALTHY", "AGE")


def table_lines(rows: Sequence[Row], *, colour: bool = False, width: int | None = None) -> list[str]:
    """Return the lines of the table, and under it the size of the store and the warnings of the nodes."""
    warnings = [f"{row.node}: {one_line(warning)}" for row in rows for warning in row.warnings]
    under = [paint(text if width is None else fit(text, width), "down" if colour else "") for text in warnings]
    newest = max((row for row in rows if row.store), key=lambda row: row.last_applied or 0, default=None)
    store = [] if newest is None else [f"store: {newest.store}"[:width]]
    return [*grid(_HEADERS, [_line(row) for row in rows], colour=colour, width=width), *store, *under]


def _line(row: Row) -> Line:
    cells = (
        row.node,
        row.role or ("-" if row.state == "up" else row.state),
        *map(text_or_dash, (row.term, row.leader, row.voted_for)),
        *map(text_or_dash, (row.commit_index, row.last_applied, row.last_index)),
        "yes" if row.healthy else "no",
        "-" if row.age_ms is None else duration(row.age_ms / 1_000),
    )
    return Line(cells, "leader" if row.role == "leader" else "" if row.healthy else "down")
