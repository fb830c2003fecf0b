"""What programs and people use of a released version still exists: commands, options, variables, names, signatures, keys, exit codes."""

import importlib
import json
import pkgutil
import re
import subprocess
import sys
import warnings
from pathlib import Path
from typing import Any

import pytest

from tests.compatibility.interface import CLASSES
from tests.compatibility.interface_record import RECORD, extend, missing
from tests.support.manual import PAGE_OF

HERE = Path(__file__).parent


@pytest.fixture(scope="module")
def current() -> Any:
    """Return the interface of the code as it is."""
    program = [sys.executable, str(HERE / "interface.py")]
    return json.loads(subprocess.run(program, capture_output=True, text=True, check=True, cwd=HERE.parents[1]).stdout)


def test_released_interface_still_exists(current: Any) -> None:
    assert not set(missing(json.loads(RECORD.read_text()), current))


def undocumented(classes: Any, released: Any, reference: str) -> list[str]:
    """Return the new members that the reference does not name in one paragraph or item with their class."""
    parts = [
        {*re.findall(r"\w+", " ".join(re.findall(r"`[^`]+`", each)))} for each in re.split(r"\n\n|\n\* ", reference)
    ]
    return [
        f"{path}.{name}"
        for path, members in classes.items()
        for name in sorted(members.keys() - released.get(path, {}).keys())
        if not any({path.partition(":")[2], name} <= part for part in parts)
    ]


def test_new_member_of_a_public_class_has_an_underscore_or_is_in_the_reference(current: Any) -> None:
    reference = PAGE_OF["python-api"].read_text()
    released = json.loads(RECORD.read_text())["classes"]
    assert not undocumented(current["classes"], released, reference)
    grown = {"zraft.client.locks:Lock": {"steal": [], "put": [], "acquire": []}}
    assert undocumented(grown, released, reference) == ["zraft.client.locks:Lock.put", "zraft.client.locks:Lock.steal"]


def test_each_exported_class_is_listed() -> None:
    listed = {pkgutil.resolve_name(f"{module}:{name}") for module, names in CLASSES.items() for name in names.split()}
    modules = [importlib.import_module(name) for name in ("zraft", "zraft.client", "zraft.testing")]
    exported = [getattr(module, name) for module in modules for name in module.__all__]
    assert not [each for each in exported if isinstance(each, type) and each not in listed]


def test_record_only_grows(tmp_path: Path) -> None:
    record = tmp_path / "interface.json"
    record.write_text('{"names": ["a"]}')
    assert extend(record, {"names": ["a", "b"]})
    assert not extend(record, {"names": ["a"]})
    with pytest.raises(ValueError, match="/names"):
        extend(record, {"names": ["a", "c"]})
    assert json.loads(record.read_text()) == {"names": ["a", "b"]}


def test_each_listed_class_is_recorded_with_every_kind_of_member(current: Any) -> None:
    classes = current["classes"]
    assert classes.keys() == {f"{module}:{name}" for module, names in CLASSES.items() for name in names.split()}
    assert {"acquire", "holder", "token"} <= classes["zraft.client.locks:Lock"].keys()
    assert "nodes" in classes["zraft.config:Config"]


def test_missing_things_are_found() -> None:
    old = {"a": ["x", "y"], "b": {"c": 1}, "d": 2}
    assert not list(missing(old, {"a": ["x", "z", "y"], "b": {"c": 1, "e": 3}, "d": 2}))
    assert len(list(missing(old, {"a": ["y", "x"], "b": {}, "d": 3}))) == 3


@pytest.mark.parametrize(
    ("module", "names"),
    [("zraft.requests", ("From", "Status")), ("zraft.events", ("Event",))],
)
def test_old_module_names_work_with_a_warning(module: str, names: tuple[str, ...]) -> None:
    program = f"import {module} as old, zraft.client as new; print(all(getattr(old, n) is getattr(new, n) for n in {names!r}))"
    command = [sys.executable, "-W", "error::DeprecationWarning:__main__", "-c", program]
    refused = subprocess.run(command, capture_output=True, text=True, check=False, cwd=HERE.parents[1])
    assert "DeprecationWarning" in refused.stderr and "zraft.client" in refused.stderr
    accepted = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=True, cwd=HERE.parents[1]
    )
    assert accepted.stdout == "True\n"


def test_documented_imports_work() -> None:
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        from zraft import Applied, Client, DistDict, StateMachine, config  # noqa: PLC0415
        from zraft.client.catalog import Metadata, apply_delta  # noqa: PLC0415
        from zraft.machines.kv.store import KeyValueStore  # noqa: PLC0415
        from zraft.machines.machine import Errand, Numbering, Observer, Proactive  # noqa: PLC0415
        from zraft.raft.types import Endpoints  # noqa: PLC0415
    documented = (Applied, Client, DistDict, StateMachine, Metadata, apply_delta, KeyValueStore, Endpoints, Errand)
    assert all(documented) and all((Numbering, Observer, Proactive, config.load, config.Config))
