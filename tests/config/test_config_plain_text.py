"""tcp needs a secret, unless ``security.plain_text`` is set."""

import json
from pathlib import Path

import pytest

from zraft import config, run_node
from zraft.cluster import launch, moving
from zraft.config.plain_text import refuse_plain_text, why_not_at
from zraft.config.secret import keyring_of, node_secret, write_secret
from zraft.errors import ConfigError
from zraft.keys import new_pair
from zraft.raft.types import Endpoints
from zraft.supervisor.reload import Reload

ENDS = ("peer", "client", "events")
TCP = "tcp://127.0.0.1:1"
VARIABLE = "ZRAFT_SECURITY_PLAIN_TEXT"


def node(name: str, **changed: str) -> dict[str, str]:
    return {"id": name} | {end: f"ipc://{name}.{end}" for end in ENDS} | changed


LOCAL = {"nodes": [node("n1")]}
ON_TCP = {"nodes": [node("n1", peer=TCP)]}
USES = {
    **{end: {"nodes": [node("n1"), node("n2", **{end: TCP})]} for end in ENDS},
    "listen": {"nodes": [node("n1", peer=TCP, client=f"{TCP}2", events=f"{TCP}3", listen="0.0.0.0")]},
    "control": LOCAL | {"supervisor": {"control": TCP}},
    "dns": {"discovery": {"dns": "nodes.test"}},
}


def load(place: Path, document: dict, **variables: str) -> config.Config:
    (place / "cluster.yaml").write_text(json.dumps(document))
    return config.load(place / "cluster.yaml", env=variables)


@pytest.mark.parametrize("use", USES)
def test_node_on_tcp_is_refused_with_both_ways_out(tmp_path, use):
    with pytest.raises(ConfigError) as refused:
        node_secret(load(tmp_path, USES[use]))
    key = {"control": "supervisor.control", "dns": "discovery.dns"}.get(use, "nodes")
    (text,) = refused.value.mistakes
    assert text.startswith(f"{tmp_path}/cluster.yaml: {key}: tcp needs a secret")
    assert "zraft secret create" in text and "security.plain_text: true" in text and f"{VARIABLE}=true" in text


@pytest.mark.parametrize("use", USES)
def test_node_on_tcp_is_allowed_by_the_key_its_variable_or_a_secret(tmp_path, use):
    assert node_secret(load(tmp_path, USES[use] | {"security": {"plain_text": True}})) == ()
    assert node_secret(load(tmp_path, USES[use], **{VARIABLE: "true"})) == ()
    write_secret(tmp_path / "secret", [pair := new_pair()])
    for security in ({"secret_file": "secret"}, {"secret_file": "secret", "plain_text": True}):
        assert node_secret(load(tmp_path, USES[use] | {"security": security})) == (pair,)


def test_variable_can_forbid_what_the_file_allows(tmp_path):
    with pytest.raises(ConfigError, match="tcp needs a secret"):
        refuse_plain_text(load(tmp_path, ON_TCP | {"security": {"plain_text": True}}, **{VARIABLE: "false"}))


def test_client_needs_neither(tmp_path):
    settings = load(tmp_path, ON_TCP)
    assert (keyring_of(settings), settings.warnings) == (None, ())


def test_file_of_a_client_is_not_taken_for_plain_text(tmp_path):
    pair = new_pair()
    settings = load(tmp_path, ON_TCP | {"security": {"key": pair.secret, "cluster_keys": pair.public}})
    refuse_plain_text(settings)
    with pytest.raises(ConfigError, match="is for a client"):
        node_secret(settings)


def test_only_a_new_member_on_tcp_needs_a_secret(tmp_path):
    local, remote = Endpoints("ipc:///a", "ipc:///b", "ipc:///c"), Endpoints("ipc:///d", "ipc:///e", TCP)
    assert why_not_at(load(tmp_path, LOCAL), [local]) == ""
    assert TCP in why_not_at(load(tmp_path, LOCAL), [local, remote])
    assert why_not_at(load(tmp_path, LOCAL, **{VARIABLE: "true"}), [remote]) == ""


@pytest.mark.parametrize("use", ["peer", "control"])
def test_cluster_of_a_file_is_refused_before_anything_is_made(tmp_path, use):
    file = Path(load(tmp_path, USES[use]).path)
    with pytest.raises(ConfigError, match="tcp needs a secret"):
        launch.prepare(launch.UpOptions(file=file), {}, lambda _: True)
    assert [*tmp_path.iterdir()] == [file]


def test_fresh_cluster_is_refused_before_the_old_one_is_deleted(tmp_path):
    options = launch.UpOptions(directory=tmp_path / "run", nodes=1)
    launch.prepare(options, {}, lambda _: True).lock.release()
    before = (tmp_path / "run/cluster.yaml").read_text()
    with pytest.raises(ConfigError, match=r"^ZRAFT_SUPERVISOR_CONTROL: supervisor\.control: tcp needs a secret"):
        launch.prepare(options._replace(fresh=True), {"ZRAFT_SUPERVISOR_CONTROL": TCP}, lambda _: True)
    assert (tmp_path / "run/cluster.yaml").read_text() == before


def test_restart_is_refused_after_an_edit_that_needs_a_secret(tmp_path):
    running = load(tmp_path, ON_TCP | {"security": {"plain_text": True}})
    load(tmp_path, ON_TCP)
    with pytest.raises(ConfigError, match="tcp needs a secret"):
        Reload(running, {}).check(running)
    assert Reload(running, {VARIABLE: "true"}).check(running) == []


def test_embedded_node_is_refused_before_anything_is_made(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with pytest.raises(ConfigError, match=r"^the configuration: nodes: tcp needs a secret"):
        run_node(ON_TCP, "n1")
    assert not [*tmp_path.iterdir()]


def test_move_to_tcp_is_refused_before_anything_is_written(tmp_path):
    settings = load(tmp_path, LOCAL | {"membership": {"file": "members"}})
    with pytest.raises(ConfigError, match="tcp needs a secret"):
        next(moving.order(settings, moving.read_moves([f"n1={TCP}"]), {}))
    assert [json.loads(file.read_text())["nodes"] for file in tmp_path.iterdir()] == [LOCAL["nodes"]]
