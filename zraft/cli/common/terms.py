"""The options and the output of ``zraft elections`` and ``zraft leaders``, which both list terms."""

import json
from collections.abc import Callable, Sequence
from typing import Annotated, Any

import typer

from zraft.cli.common.history_table import Columns, print_history
from zraft.cli.common.options import NUMBER_MAX, SINCE_HELP
from zraft.cli.common.terminal import Line
from zraft.errors import NotFound

OneTerm = Annotated[
    int | None,
    typer.Option("--term", min=1, max=NUMBER_MAX, metavar="TERM", help="Show only this term."),
]
Last = Annotated[int | None, typer.Option("--last", min=0, max=NUMBER_MAX, metavar="N", help="Show only the newest N.")]
Since = Annotated[str | None, typer.Option("--since", metavar="TIME", help=SINCE_HELP)]


def newest[Found](found: Sequence[Found], last: int | None) -> Sequence[Found]:
    """Return the last items, or all."""
    return found if last is None else found[max(0, len(found) - last) :]


def print_terms[Found](
    found: Sequence[Found],
    term: int | None,
    as_keys: Callable[[Found], dict[str, Any]] | None,
    columns: Columns,
    lines: Callable[[Found], Sequence[Line]],
) -> None:
    """Print elections or leaders, of one term or of all.

    `found` is oldest first. `as_keys` returns the JSON object of an item; if it is None, a table is printed, with
    `columns` and the `lines` of each item.

    Raises
    ------
    NotFound
        Nothing is known of the requested term.
    """
    if not found and term is not None:
        raise NotFound(f"term {term}: nothing is known of it; omit --term to see all known terms")
    if as_keys is not None:
        print(json.dumps([as_keys(each) for each in found]))
        return
    rows = [line for each in found for line in lines(each)]
    print_history(columns, rows)
