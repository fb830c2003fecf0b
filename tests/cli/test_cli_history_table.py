"""The tables of leaders, elections and runs on a terminal."""

import sys

import pytest
from rich.cells import cell_len

from zraft.cli.common.history_table import Columns, fitted, print_history
from zraft.cli.common.terminal import Line

COLUMNS = Columns(("NODE", "FROM", "TO", "VOTERS", "WHY"), times=("FROM", "TO"), steady=("VOTERS",))
LATE = "2026-12-31T23:59:59.000Z"
EARLY = "2027-01-01T00:00:01.000Z"


def test_date_and_steady_columns_are_shown_when_they_change():
    rows = [(LATE, LATE, "a"), (LATE, EARLY, "a"), ("-", EARLY, "a"), (EARLY, "-", "a b")]
    assert fitted(COLUMNS, [Line(("a", *row, "killed")) for row in rows], 80) == [
        "NODE  FROM          TO                        WHY",
        "2026-12-31 (UTC); VOTERS: a",
        "a     23:59:59.000  23:59:59.000              killed",
        "a     23:59:59.000  2027-01-01T00:00:01.000Z  killed",
        "2027-01-01 (UTC); VOTERS: a",
        "a     -             00:00:01.000              killed",
        "2027-01-01 (UTC); VOTERS: a b",
        "a     00:00:01.000  -                         killed",
    ]


@pytest.mark.parametrize("node", ["n1", "database-" * 7])
@pytest.mark.parametrize("word", ["x", "no such file ", "失败"])
def test_long_cells_fit_and_stay_whole(node, word):
    for count in range(1, 100):
        lines = fitted(COLUMNS, [Line((node, LATE, LATE, "a", word * count))], 80)
        letters = "".join(lines).replace(" ", "")
        assert max(map(cell_len, lines)) <= 80
        assert node in letters and word.replace(" ", "") * count in letters


def test_empty_table_has_its_headers():
    assert fitted(COLUMNS, [], 1) == ["NODE  FROM  TO  WHY"]


def test_pipe_gets_every_column_and_full_times(capsys):
    print_history(COLUMNS, [Line(cells := ("n1", LATE, LATE, "a", "x" * 60))])
    assert capsys.readouterr().out.split() == [*COLUMNS.headers, *cells]


def test_terminal_gets_the_table_for_its_width(capfd, monkeypatch):
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    monkeypatch.setenv("COLUMNS", "80")
    print_history(COLUMNS, [Line(("n1", LATE, LATE, "a", "x" * 60))])
    assert capfd.readouterr().out.endswith(f"23:59:59.000  ...\n      WHY: {'x' * 60}\n")
