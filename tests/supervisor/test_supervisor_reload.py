"""`Reload`: edits with which a restarted node would not come back."""

from pathlib import Path

import pytest

from zraft import config
from zraft.errors import ConfigError
from zraft.supervisor.reload import Reload


def nodes(names: str) -> str:
    entries = (f"  - {{id: {n}, peer: 'ipc://{n}p', client: 'ipc://{n}c', events: 'ipc://{n}e'}}\n" for n in names)
    return "nodes:\n" + "".join(entries)


def test_reload_refuses_a_file_without_a_running_node(tmp_path: Path) -> None:
    file = tmp_path / "cluster.yaml"
    running = config.load(file, text=nodes("ab"), env={})
    file.write_text(nodes("a"))
    with pytest.raises(ConfigError, match="nodes.b: is no longer in the file"):
        Reload(running, {})


def test_reload_refuses_a_script_that_cannot_run(tmp_path: Path) -> None:
    file = tmp_path / "cluster.yaml"
    running = config.load(file, text=nodes("a"), env={})
    file.write_text(nodes("a") + "hooks: {leader: missing.sh}")
    with pytest.raises(ConfigError, match="missing.sh"):
        Reload(running, {}).check(running)


def test_reload_tells_a_new_warning_but_not_one_that_has_moved(tmp_path: Path) -> None:
    file = tmp_path / "cluster.yaml"
    running = config.load(file, text=nodes("ab"), env={})
    file.write_text("heartbeat: {interval_ms: 200}\n" + nodes("ab"))
    reload = Reload(running, {})
    assert len(reload.config.warnings) == 2
    (warning,) = reload.check(running)
    assert warning.startswith(f"{file}: election.timeout_lower_ms: ")


def test_reload_notes_a_gateway_that_other_hosts_could_reach(tmp_path: Path) -> None:
    """The address is reserved for documentation, and only appears in the note."""
    file = tmp_path / "cluster.yaml"
    running = config.load(file, text=nodes("a"), env={})
    file.write_text(nodes("a").replace("id: a,", "id: a, http: 'http://192.0.2.1:8080',"))
    (note,) = Reload(running, {}).check(running)
    assert note.startswith("the supervisor runs no gateway for a, since other hosts could reach it; ")
