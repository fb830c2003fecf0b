"""What the manual of the last release documents still exists: commands, options, variables, names, signatures, keys, exit codes."""

import json
import subprocess
import sys
from copy import deepcopy
from pathlib import Path
from typing import Any

import pytest

from tests.compatibility.interface import documented
from tests.compatibility.interface_record import RECORD, extend, missing, unannounced
from tests.support.manual import PAGE_OF

HERE = Path(__file__).parent


@pytest.fixture(scope="module")
def current() -> Any:
    """Return the interface of the code as it is."""
    program = [sys.executable, str(HERE / "interface.py"), "--all"]
    return json.loads(subprocess.run(program, capture_output=True, text=True, check=True, cwd=HERE.parents[1]).stdout)


def test_released_interface_still_exists(current: Any) -> None:
    lost = unannounced(json.loads(RECORD.read_text()), current, PAGE_OF["changelog"].read_text())
    assert lost == [], "restore these, or name them in the changelog"


def test_only_documented_names_are_recorded(current: Any) -> None:
    current = deepcopy(current)
    current["classes"]["zraft.client:Lock"] |= {"steal": []}
    current["classes"]["zraft.client:Lock"]["acquire"].append("by_force")
    current["classes"]["zraft.client:Crowbar"] = {"acquire": []}
    classes = documented(current, PAGE_OF["python-api"].parents[1])["classes"]
    assert "zraft.client:Crowbar" not in classes
    lock = classes["zraft.client:Lock"]
    assert {"acquire", "token"} <= lock.keys() and "steal" not in lock
    assert "timeout_s" in lock["acquire"] and "by_force" not in lock["acquire"]


def test_missing_things_are_found() -> None:
    old = {"a": ["x", "y"], "b": {"c": 1}, "d": 2, "e": ["x"]}
    assert not list(missing(old, {"a": ["x", "z", "y"], "b": {"c": 1, "e": 3}, "d": 2, "e": ["x"]}))
    assert list(missing(old, {"a": ["y", "x"], "b": {}, "d": 3, "e": []})) == [("a",), ("b", "c"), ("d",), ("e", "x")]


def test_removal_needs_its_name_in_the_newest_section_of_the_changelog() -> None:
    old = {"options": ["--grace", "--stop", "--wait"], "classes": {"zraft:Lock": {}, "zraft:Lease": {}}}
    changelog = "# Changelog\n## 0.9\n`--stop-grace`, `--wait` and `zraft.Lock` are gone. Lease.\n## 0.8\n`--grace`"
    lost = unannounced(old, {"options": [], "classes": {}}, changelog)
    assert lost == ["options/--grace", "options/--stop", "classes/zraft:Lease"]


def test_record_loses_no_name_silently(tmp_path: Path) -> None:
    record = tmp_path / "interface.json"
    record.write_text('{"names": ["first_name"]}')
    release = {"names": ["first_name", "second_name"]}
    assert extend(record, release)
    assert not extend(record, release)
    with pytest.raises(ValueError, match="names/second_name"):
        extend(record, {"names": ["first_name"]})
    assert json.loads(record.read_text()) == release
