"""``--priority`` of ``zraft init`` and ``zraft join``, on a host whose node is not started."""

import json
from pathlib import Path

import pytest

from tests.support.ports import free_ports_in_a_row
from zraft import config
from zraft.cli import commands
from zraft.cluster import joining, moving
from zraft.config import node_list
from zraft.errors import ConfigError


@pytest.fixture
def host(tmp_path: Path) -> list[str]:
    return ["--dir", str(tmp_path), "--id", "a", "--listen", f"tcp://127.0.0.1:{free_ports_in_a_row(3)}", "--no-start"]


def test_priority_is_saved_and_only_its_flag_changes_it(host, tmp_path, capsys, monkeypatch) -> None:
    monkeypatch.setattr(joining, "ask_statuses", lambda settings, names: dict.fromkeys(names))
    file = tmp_path / "cluster.yaml"
    commands.run(["init", *host, "--priority", "0", "--json"])
    join = ["join", json.loads(capsys.readouterr().out)["token"], *host]
    commands.run([*join, "--leader-script", "/usr/bin/true"])
    assert config.load(file).node("a").priority == 0
    commands.run([*join, "--priority", "7"])
    moved = node_list.set_endpoints(config.load(file), moving.read_moves(["a=tcp://127.0.0.2:7100"]), {})
    assert moved.node("a").priority == 7


@pytest.mark.parametrize("command", ["init", "join"])
@pytest.mark.parametrize("value", ["-1", "101", "1.5", "high"])
def test_bad_priority_is_refused(host, tmp_path, command, value) -> None:
    with pytest.raises(ConfigError, match="--priority"):
        commands.run([command, *host, "--priority", value])
    assert not any(tmp_path.iterdir())


def test_variable_that_would_beat_the_flag_is_refused(host, monkeypatch) -> None:
    monkeypatch.setenv("ZRAFT_PRIORITY", "5")
    with pytest.raises(ConfigError, match="ZRAFT_PRIORITY: would take the place of --priority 0"):
        commands.run(["init", *host, "--priority", "0"])
