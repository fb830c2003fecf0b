"""`scripts/compare/job-commands` tells versions apart by what they make of a job."""

from pathlib import Path

import pytest

from tests.compatibility import job_sequences
from tests.support.sandbox import ROOT


@pytest.mark.processes
def test_sequences_show_a_planted_difference_and_no_other(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    job_sequences.copy_code(str(ROOT), tmp_path)
    with (tmp_path / "zraft/hooks/programs.py").open("a") as file:
        file.write("HOOK_API = 99\n")
    assert job_sequences.main([str(ROOT), str(tmp_path), "--sequences", "5"]) == 1
    changed = [line for line in capsys.readouterr().out.splitlines() if line.startswith(("  -", "  +"))]
    assert "  +/node/orders/leader/env/ZRAFT_HOOK_API: '99'" in changed
    assert all("ZRAFT_HOOK_API" in line for line in changed)
