"""Text is cut and aligned by its columns on a terminal, and not by its characters."""

import subprocess
import sys

import pytest

from zraft.cli.common.terminal import Line, grid
from zraft.cli.common.width import fit

ACCENTED = "e\N{COMBINING ACUTE ACCENT}"


@pytest.mark.parametrize(
    ("text", "width", "shown"),
    [
        ("abcdef", 6, "abcdef"),
        ("abcdefg", 6, "abcde…"),
        ("abc", 1, "…"),
        ("abc", 0, ""),
        ("漢字漢字", 8, "漢字漢字"),
        ("漢字漢字", 7, "漢字漢…"),
        ("漢字漢字", 6, "漢字…"),
        ("漢字", 2, "…"),
        ("漢字", 1, "…"),
        ("漢 字字", 4, "漢 …"),
        (ACCENTED * 4, 4, ACCENTED * 4),
        (ACCENTED * 5, 4, f"{ACCENTED * 3}…"),
    ],
)
def test_fit_cuts_text_by_its_columns(text, width, shown):
    assert fit(text, width) == shown


def test_grid_aligns_wide_characters_and_accents():
    rows = [Line(("漢字漢", "漢", "x")), Line((ACCENTED * 2, ACCENTED, "y")), Line(("abc", "7", "z"))]
    assert grid(("KEY", "TERM", "NOTE"), rows) == [
        "KEY     TERM  NOTE",
        "漢字漢    漢  x",
        f"{ACCENTED * 2}         {ACCENTED}  y",
        "abc        7  z",
    ]


def test_table_of_ascii_text_does_not_load_rich():
    program = (
        "import sys; from zraft.cli.common.history_table import Line, grid;"
        " grid(['KEY'], [Line(('a',))]); print('rich' in sys.modules)"
    )
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "False\n"
