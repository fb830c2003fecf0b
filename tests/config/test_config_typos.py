"""An unknown option is a warning for commands that only reach running nodes, unless it may affect the connection."""

from pathlib import Path

import pytest

from zraft import config
from zraft.cli import commands
from zraft.errors import ConfigError, Unavailable

NODES = "nodes:\n  - id: n1\n    peer: ipc://p\n    client: ipc://c\n    events: ipc://e\n"


def load(text: str, warnings: list[str]) -> config.Config:
    return config.load("/tmp/cluster.yaml", text=text, env={}, on_unknown=warnings.append)


@pytest.mark.parametrize(
    "typo",
    [
        "hooks: {grace: 1}",
        "hoks: {leader: x}",
        "    priorty: 0",
        "cluster: {fault: disabled}",
        "supervisor: {hung_after: 1}",
        "hooks: {leader: {run: x, mod: any}}",
        "hooks: {leader: {rnu: x}}",
        "hooks: {leader: {run: x, mode: oneshot}, folower: y}",
        "election: {timeout_lower_ms: 4000, timeout_uper_ms: 5000}",
    ],
)
def test_unknown_option_is_a_warning_only_on_request(typo: str) -> None:
    warnings: list[str] = []
    assert load(NODES + typo, warnings).nodes[0].id == "n1"
    with pytest.raises(ConfigError, match="no such") as refusal:
        config.load("/tmp/cluster.yaml", text=NODES + typo, env={})
    assert warnings == list(refusal.value.mistakes)


@pytest.mark.parametrize(
    "text",
    [
        NODES.replace("nodes", "node"),
        NODES.replace("client", "clinet"),
        NODES + "cluster: {nmae: prod}",
        NODES + "Cluster: {name: prod}",
        NODES + "security: {secretfile: s}",
        NODES + "security: {password: s}",
        NODES + "encryption: {secret_file: s}",
        NODES + "security:\nsecret_file: s",
        NODES + "log: {security: {secret_file: s}}",
        NODES + "    secret_file: s",
        NODES + "discovery: {dsn: nodes}",
        NODES + "membership: {fiel: m}",
        NODES + "supervisr: {control: 'ipc://s'}",
        NODES + "hooks: {grace: 1, grace_ms: soon}",
        NODES + "election: {timeout_lower_ms: 4000}",
    ],
)
def test_typo_in_the_connection_and_other_mistakes_are_refused(text: str) -> None:
    warnings: list[str] = []
    with pytest.raises(ConfigError):
        load(text, warnings)
    assert not warnings


def test_script_with_an_unknown_key_keeps_its_time_limit() -> None:
    """``zraft cluster down`` waits that long."""
    assert load(NODES + "hooks: {stop: {run: x, timeout_ms: 99000, usr: a}}", []).hooks.stop.timeout_ms == 99_000


@pytest.fixture
def file(tmp_path: Path) -> str:
    (tmp_path / "cluster.yaml").write_text(NODES + "hooks: {grace: 1}")
    return str(tmp_path / "cluster.yaml")


@pytest.mark.medium
@pytest.mark.parametrize(
    "words", ["cluster down", "cluster stop", "cluster status", "health --timeout 0.1", "kv get k --timeout 0.1"]
)
def test_command_that_reaches_nodes_warns_once_and_continues(file: str, words: str, capsys) -> None:
    with pytest.raises(Unavailable):
        commands.run([*words.split(), "--config", file])
    said = capsys.readouterr()
    assert not said.out and said.err.count(f"zraft: warning: {file}:6: hooks.grace: no such option") == 1


@pytest.mark.parametrize(
    "words", ["cluster start", "cluster restart", "cluster kill n1", "cluster add", "member replace n1", "hooks check"]
)
def test_command_that_starts_nodes_or_checks_the_file_refuses(file: str, words: str) -> None:
    with pytest.raises(ConfigError, match="hooks.grace: no such option"):
        commands.run([*words.split(), "--config", file])
