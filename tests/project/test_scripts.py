"""The benchmarks are no tests, so nothing else notices when a name that they import has moved."""

import subprocess
import sys

import pytest

from tests.support.sandbox import ROOT, clean_environment

SCRIPTS = ROOT / "scripts"
FOLDERS = [SCRIPTS, *(SCRIPTS / name for name in ("bench", "compare", "faults", "manual"))]


@pytest.mark.medium
@pytest.mark.parametrize("names", [["bench"], ["compare", "manual"]], ids=["bench", "tools"])
def test_each_python_script_can_be_imported(names):
    for folder in (SCRIPTS / name for name in names):
        modules = sorted(path.stem for path in folder.glob("[a-z]*.py"))
        command = [sys.executable, "-c", f"import {', '.join(modules)}"]
        subprocess.run(command, cwd=folder, env=clean_environment(), check=True)


def test_readme_names_each_script():
    readme = (SCRIPTS / "README.md").read_text()
    files = [path.relative_to(SCRIPTS) for folder in FOLDERS for path in folder.glob("[a-z]*") if path.is_file()]
    assert not [path for path in files if f"`{path}`" not in readme]
