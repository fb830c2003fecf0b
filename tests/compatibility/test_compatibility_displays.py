"""`scripts/compare/displays` tells versions apart by what their displays make of events."""

from pathlib import Path

import pytest

from tests.compatibility import display_comparison
from tests.support.sandbox import ROOT


@pytest.mark.long
@pytest.mark.processes
def test_displays_show_a_planted_difference_and_no_other(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    display_comparison.copy_code(str(ROOT), tmp_path)
    file = tmp_path / "zraft/admin/job/run_words.py"
    file.write_text(file.read_text().replace('"crashed"', '"planted"'))
    assert display_comparison.main(["--against", str(ROOT), "--at", str(tmp_path), "--streams", "service/1"]) == 1
    lines = capsys.readouterr().out.splitlines()
    differing = [line.split(": ")[1] for line in lines if line.startswith("service/1: ")]
    assert differing == ["events", "job history", "job history --json", "monitor --plain"]
    assert any(line.startswith("  +") and "planted" in line for line in lines)
