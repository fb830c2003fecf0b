"""The reference has every option, with its default and its variables; ``config/cluster.yaml`` is its short form."""

from pathlib import Path

import msgspec
import pytest
import yaml

from tests.support.example import EXAMPLE, shipped_text
from zraft import config
from zraft.config.environment import _OTHER_NAMES
from zraft.config.plain_text import refuse_plain_text
from zraft.config.schema import OPTIONS, SECTIONS

TEXT = (Path(__file__).parents[2] / "zraft/docs/reference/configuration.yaml").read_text()
CONTENT = yaml.safe_load(TEXT)
ELSEWHERE = {
    "storage.directory": "../.data",
    "log.directory": "../.data/log",
    "hooks.leader": {"run": "../scripts/leader.sh", "inherit_env": True},
    "hooks.follower": {"run": "../scripts/follower.sh", "inherit_env": True},
    "supervisor.control": "ipc://../.data/run/supervisor.sock",
}
"""Options whose values here differ from the default; the comments state the defaults."""


def test_reference_has_every_section_and_option():
    assert CONTENT.keys() == SECTIONS.keys() | {"nodes", "machines"}
    assert CONTENT["machines"] == {}
    assert {f"{section}.{key}" for section in SECTIONS for key in CONTENT[section]} == OPTIONS.keys()


@pytest.mark.parametrize("key", OPTIONS)
def test_reference_has_default_of_every_option(key):
    section, name = key.split(".")
    expected = ELSEWHERE.get(key, OPTIONS[key].default)
    expected = list(expected) if isinstance(expected, tuple) else expected
    assert CONTENT[section][name] == expected
    assert type(CONTENT[section][name]) is type(expected)


@pytest.mark.parametrize("key", OPTIONS)
def test_every_option_has_a_comment(key):
    section, name = key.split(".")
    body = TEXT[TEXT.index(f"\n{section}:\n") :].splitlines()
    at = next(number for number, line in enumerate(body) if line.startswith(f"  {name}:"))
    assert body[at - 1].startswith("  # ")


@pytest.mark.parametrize("key", ELSEWHERE)
def test_default_is_stated_where_reference_differs(key):
    default = "null" if OPTIONS[key].default is None else OPTIONS[key].default
    assert f"Default: {default}\n" in TEXT


@pytest.mark.parametrize("name", [*_OTHER_NAMES, "ZRAFT_CONTAINER_PORT", "ZRAFT_NODES", "ZRAFT_MACHINES"])
def test_every_other_variable_is_documented(name):
    assert name in TEXT


def test_example_and_reference_load_to_equal_settings():
    short = config.load(EXAMPLE, text=shipped_text(), env={})
    full = config.load(EXAMPLE, text=TEXT, env={})
    assert msgspec.structs.replace(short, origins=full.origins) == full


def test_example_loads_five_nodes_without_warning():
    loaded = config.load(EXAMPLE, text=shipped_text(), env={})
    assert [node.id for node in loaded.nodes] == ["n1", "n2", "n3", "n4", "n5"]
    refuse_plain_text(loaded)
    assert loaded.warnings == ()


def test_data_of_example_is_ignored_by_git():
    loaded = config.load(EXAMPLE, text=shipped_text(), env={})
    top = EXAMPLE.parents[1]
    assert "/.data/" in (top / ".gitignore").read_text().splitlines()
    for path in (loaded.storage.directory, loaded.log.directory, loaded.supervisor.control.removeprefix("ipc://")):
        assert Path(path).is_relative_to(top / ".data")
    assert Path(loaded.hooks.leader.run[0]).parent == top / "scripts"
