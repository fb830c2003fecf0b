"""The benchmarks are no tests, so nothing else notices when a name that they import has moved."""

import subprocess
import sys

from tests.sandbox import ROOT, clean_environment


def test_each_python_script_can_be_imported():
    names = sorted(path.stem for path in (ROOT / "scripts").glob("*.py"))
    command = [sys.executable, "-c", f"import {', '.join(names)}"]
    subprocess.run(command, cwd=ROOT / "scripts", env=clean_environment(), check=True)
