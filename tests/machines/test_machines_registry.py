"""State machines that the configuration names: they are imported, or refused with a reason."""

import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from zraft.config import Config, Node
from zraft.errors import ConfigError
from zraft.machines.kv.store import KeyValueStore
from zraft.machines.machine import Applied
from zraft.machines.registry import DESCRIBERS, builtin_machines, configured_machines, describer, mount

SOUND = """
class Sound:
    def apply(self, command, at): return command
    def query(self, query): return query
    def snapshot(self): return iter(())
    def restore(self, chunks): pass
"""


@pytest.fixture
def module(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[[str, str], None]]:
    """Return a function that writes a module, which can be imported until the test ends."""
    monkeypatch.syspath_prepend(tmp_path)

    def write(name: str, text: str) -> None:
        (tmp_path / f"{name}.py").write_text(text)

    yield write
    for file in tmp_path.glob("*.py"):
        sys.modules.pop(file.stem, None)


def configured(**machines: str) -> Config:
    return Config(nodes=(Node("n1", "p", "c", "e"),), machines=machines, path="FILE")


def test_configured_classes_are_mounted_beside_builtin_ones(
    module: Callable[[str, str], None],
) -> None:
    module("zr_sound", SOUND + "class Outer:\n    Inner = Sound\n")
    machines, describers = mount(configured(one="zr_sound:Sound", two="zr_sound:Outer.Inner"))
    assert machines.keys() == builtin_machines(key_bytes_max=1, value_bytes_max=1).keys() | {"one", "two"}
    assert machines["one"] is not machines["two"]
    assert machines["one"].apply(b"c", Applied(1, 1, 0, 1, None, None)) == b"c"
    assert describers == DESCRIBERS


@pytest.mark.parametrize(
    ("path", "text", "says"),
    [
        ("zr_nowhere:Sound", "", "there is no module zr_nowhere; install it, put its directory on PYTHONPATH, or start zraft there"),
        ("zr_nowhere.deep:Sound", "", "there is no module zr_nowhere; install it, put its directory on PYTHONPATH, or start zraft there"),
        ("zr_bad:Missing", SOUND, "the module zr_bad has no Missing; correct the name"),
        ("zr_bad:Sound.Missing", SOUND, "the module zr_bad has no Sound.Missing; correct the name"),
        ("zr_bad:Sound", "import zr_other_thing", "the module zr_bad cannot be imported: ModuleNotFoundError: No module named 'zr_other_thing' (zr_bad.py, line 1); install that too"),
        ("zr_bad:Sound", "class", "the module zr_bad cannot be imported: SyntaxError: invalid syntax (zr_bad.py, line 1); correct it"),
        ("zr_bad:Sound", "1 / 0", "the module zr_bad cannot be imported: ZeroDivisionError: division by zero (zr_bad.py, line 1); correct it"),
        ("zr_bad:Bare", "class Bare:\n def apply(self): pass\n snapshot = 1", "zr_bad:Bare is no state machine: it lacks query, snapshot, restore; see zraft.machines.machine"),
        ("zr_bad:Fussy", "class Fussy:\n def __init__(self):\n  raise ValueError('a\\nb')", "zr_bad:Fussy() cannot be created: ValueError: a\\nb (zr_bad.py, line 3); a state machine is created without arguments"),
        ("zr_bad:Sound", "raise SystemExit(0)", "the module zr_bad cannot be imported: SystemExit: 0 (zr_bad.py, line 1); correct it"),
        ("zr_bad:Gone", "class Gone:\n def __init__(self):\n  raise SystemExit(1)", "zr_bad:Gone() cannot be created: SystemExit: 1 (zr_bad.py, line 3); a state machine is created without arguments"),
        ("zr_bad:number", "number = 1", "zr_bad:number() cannot be created: TypeError: 'int' object is not callable; a state machine is created without arguments"),
    ],
)  # fmt: skip
def test_unusable_class_is_reported_with_reason(
    module: Callable[[str, str], None], path: str, text: str, says: str
) -> None:
    module("zr_bad", text)
    with pytest.raises(ConfigError) as raised:
        configured_machines(configured(mine=path), ())
    assert raised.value.mistakes == (f"FILE: machines.mine: {says}",)


@pytest.mark.parametrize("text", ["raise MemoryError", "class Large:\n def __init__(self):\n  raise MemoryError"])
def test_lack_of_memory_is_no_mistake(module: Callable[[str, str], None], text: str) -> None:
    module("zr_large", text)
    with pytest.raises(MemoryError):
        configured_machines(configured(mine="zr_large:Large"), ())


def test_all_mistakes_are_reported_at_once_with_variable() -> None:
    config = configured(kv="zr_nowhere:A", other="zr_nowhere:B")
    with pytest.raises(ConfigError) as raised:
        mount(config)
    assert [mistake.split(";")[0] for mistake in raised.value.mistakes] == [
        "FILE: machines.kv: zraft has a state machine of that name itself",
        "FILE: machines.other: there is no module zr_nowhere",
    ]
    config.origins["machines"] = "ZRAFT_MACHINES"
    with pytest.raises(ConfigError, match="^ZRAFT_MACHINES: machines.kv: zraft has"):
        mount(config)


def test_machine_can_describe_its_commands(module: Callable[[str, str], None]) -> None:
    module("zr_telling", SOUND + "    def describe(self, command): return command.decode() * 100 + '!'\n")
    describe = mount(configured(mine="zr_telling:Sound"))[1]["mine"]
    assert describe(b"a\n") == "a\\n" * 100
    assert describe(b"\xff") == "1 B, describe() failed: UnicodeDecodeError"
    assert describer(KeyValueStore()) is None
