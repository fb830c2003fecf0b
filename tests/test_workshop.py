"""`.ci/run`, with stand-ins for all that it calls, and what a release must leave.

The cases follow mishaps of other projects: matrix-org/synapse#10952, metadatacenter/cedar-project#926,
axiomantic/spellbook#482, reolink/reolink-cli#11 and nextstrain/cli#446.
"""

import os
import re
import shutil
import subprocess
import sys

import pytest

from tests.executables import write_script
from tests.sandbox import ROOT
from zraft import __version__

CALLED = "scripts/check scripts/test .ci/versions .ci/i386 .venv-ci/bin/python bin/curl bin/apt-get"
HEADINGS = re.findall(r"^## (\d+\.\d+) \((.*)\)$", (ROOT / "zraft/docs/changelog.md").read_text(), re.MULTILINE)


@pytest.fixture
def ci(tmp_path):
    """Run parts, of whose programs one may fail; return the exit code and the programs that were called."""
    if sys.platform != "linux" or shutil.which("bash") is None:
        pytest.skip("needs the bash of Linux")

    def run(*parts, failing=""):
        (calls := tmp_path / "calls").write_text("")
        for name in CALLED.split():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            write_script(tmp_path / name, f"echo {name} >> '{calls}'\nexit {7 if name == failing else 0}")
        variables = {"PATH": f"{tmp_path}/bin:{os.environ['PATH']}", "PYTHON": "true"}
        script = shutil.copy(ROOT / ".ci/run", tmp_path / ".ci")
        return subprocess.call(["bash", script, *parts], env=variables), calls.read_text().split()

    return run


def test_ci_ends_at_a_lint_error_before_any_test(ci):
    assert ci(failing="scripts/check") == (7, ["scripts/check"])


@pytest.mark.parametrize(("failing", "code"), [("", 0), (".ci/versions", 7), (".ci/i386", 7)])
def test_ci_fails_with_a_step_in_the_background(ci, failing, code):
    assert ci("checks", "long", failing=failing)[0] == code


def test_ci_refuses_an_unknown_part_instead_of_passing_with_none(ci):
    assert ci("quikc") == (2, [])


def test_changelog_begins_with_this_version():
    assert __version__.startswith(f"{HEADINGS[0][0]}.")


def test_earlier_versions_have_a_date_and_a_commit():
    assert [note for _, note in HEADINGS[1:] if not re.fullmatch(r"\d{4}-\d\d-\d\d, [0-9a-f]{7,}", note)] == []


def test_newest_release_has_its_data_recorded():
    version = next(version for version, note in HEADINGS if note != "not released")
    assert list(ROOT.glob(f"tests/compatibility/data-{version}.*.tar.xz"))
