"""The client keys that a restore or a recovery drops, and the commands that are printed for them."""

import json
import subprocess
from pathlib import Path
from unittest.mock import Mock

import msgspec
import pytest

from tests.support.stopped_nodes import SESSION, VOTERS, StoppedNodes, log, started
from zraft.admin.key_file import renewal_command
from zraft.cli import recover as recovery
from zraft.cli.snapshot import restore
from zraft.errors import ConfigError, InvalidRequest
from zraft.hooks.stop_file import NAME, StopFile
from zraft.keys import new_pair
from zraft.machines import feature_level
from zraft.machines.keys.commands import JOIN, MACHINE, Create, Key, encode
from zraft.raft.types import Entry, EntryKind
from zraft.storage import data_directory
from zraft.wire.last_stop import LastStop
from zraft.wire.requests import Batch

CLUSTER = "0123456789abcdef"


def log_with_keys() -> list[Entry]:
    keys = [("web", "read", b""), ("app", "write", b"a b/"), ("token", JOIN, b"")]
    creations = [encode(Create(name, new_pair().public, role, prefix)) for name, role, prefix in keys]
    batches = [Batch(0, 0, feature_level.MACHINE, [encode(feature_level.KEYS)]), Batch(SESSION, 1, MACHINE, creations)]
    entries = [Entry(1, index, EntryKind.COMMAND, 30, encode(batch)) for index, batch in enumerate(batches, 4)]
    return [*log(3), *entries]


@pytest.fixture
def backup(stopped: StoppedNodes) -> str:
    """Return a backup with two keys and a token; the configuration is that of a new cluster."""
    file = stopped.save(log_with_keys())
    stopped.write_config("fedcba9876543210")
    return str(file)


def test_restore_prints_each_dropped_key(
    stopped: StoppedNodes, backup: str, capsys: pytest.CaptureFixture[str]
) -> None:
    restore(backup, config_file=stopped.file)
    output, errors = capsys.readouterr()
    assert output.splitlines()[-4:] == [
        "  app (role write, prefix a b/)",
        f"    zraft key create app --role write --prefix 'a b/' --keep --replace --config {stopped.file}",
        "  web (role read)",
        f"    zraft key create web --role read --keep --replace --config {stopped.file}",
    ]
    assert "the new cluster has no secret" in errors
    assert [started(stopped, node)[0].keys.by_public for node in VOTERS] == [{}] * 3


def test_interrupted_restore_drops_the_keys_on_all_nodes(
    stopped: StoppedNodes, backup: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    rename = data_directory.rename_into_place

    def rename_one(place: Path, suffix: str) -> None:
        rename(place, suffix)
        raise KeyboardInterrupt

    with monkeypatch.context() as patched, pytest.raises(KeyboardInterrupt):
        patched.setattr(data_directory, "rename_into_place", rename_one)
        restore(backup, config_file=stopped.file)
    restore(backup, config_file=stopped.file, as_json=True)
    dropped = json.loads(capsys.readouterr().out)["dropped_keys"]
    assert [(key["name"], key["role"], key["prefix"]) for key in dropped] == [
        ("app", "write", "a b/"),
        ("web", "read", None),
    ]
    states = [started(stopped, node)[0] for node in VOTERS]
    assert len({b"".join(each.snapshot()) for each in states}) == 1 and not states[0].keys.by_public


@pytest.mark.processes
@pytest.mark.parametrize("prefix", [b"it's $HOME/*", "é/".encode(), b"a\\\n", b"\xff'\x1b"])
def test_shell_reads_the_prefix_as_it_was(stopped: StoppedNodes, prefix: bytes) -> None:
    command = renewal_command(Key("app", "", "read", prefix), stopped.config)
    assert command and command.isprintable()
    script = f'zraft() {{ printf %s "$7"; }}; {command}'
    assert subprocess.run(["bash", "-c", script], capture_output=True, check=True).stdout == prefix


def test_prefix_with_a_zero_byte_gets_no_command(stopped: StoppedNodes) -> None:
    assert renewal_command(Key("app", "", "read", b"a\0b"), stopped.config) is None


@pytest.fixture
def survivors(stopped: StoppedNodes) -> StoppedNodes:
    """Return a cluster of which only n2 is left, with two keys and a token."""
    stopped.begin("n2", log_with_keys())
    return stopped


def recover(stopped: StoppedNodes, *kept_keys: str, typed=CLUSTER, as_json=False) -> None:
    recovery.recover(stopped.config, node=None, typed=typed, dry_run=False, as_json=as_json, kept_keys=kept_keys)


def keys_of(stopped: StoppedNodes) -> list[str]:
    return sorted(key.name for key in started(stopped, "n2")[0].keys.by_public.values())


@pytest.mark.parametrize(("kept", "dropped"), [((), ["app", "web"]), (("web",), ["app"]), (("app", "web"), [])])
def test_recovery_drops_the_keys_that_are_not_named(survivors, capsys, kept, dropped):
    recover(survivors, *kept)
    commands = [line.split() for line in capsys.readouterr().out.splitlines() if "zraft key create" in line]
    assert [words[3] for words in commands] == dropped
    assert keys_of(survivors) == [*kept]


@pytest.mark.parametrize("as_json", [False, True])
def test_recovery_lists_the_keys_before_the_confirmation(survivors, capsys, as_json):
    with pytest.raises(ConfigError, match="nothing was changed"):
        recover(survivors, "web", typed="no", as_json=as_json)
    said = "".join(capsys.readouterr())
    assert "--keep-key NAME\n  app (role write, prefix a b/)\n" in said and "web (" not in said


def test_recovery_has_the_dropped_keys_in_json(survivors, capsys):
    recover(survivors, "app", as_json=True)
    (key,) = json.loads(capsys.readouterr().out)["dropped_keys"]
    assert key["command"] == f"zraft key create web --role read --keep --replace --config {survivors.file}"


@pytest.mark.parametrize("name", ["wbe", "token"])
def test_recovery_refuses_to_keep_an_unknown_key(survivors, name):
    def files():
        return {path: path.read_bytes() for path in survivors.file.parent.rglob("*") if path.is_file()}

    before = files()
    with pytest.raises(InvalidRequest, match=f"'{name}', since there is no such key; the keys are app, web"):
        recover(survivors, "app", name)
    assert files() == before


def test_interrupted_recovery_cannot_keep_a_key_that_it_has_dropped(survivors, monkeypatch):
    with monkeypatch.context() as patched, pytest.raises(KeyboardInterrupt):
        patched.setattr(data_directory, "rename_into_place", Mock(side_effect=KeyboardInterrupt))
        recover(survivors, "web")
    with pytest.raises(InvalidRequest, match="the keys are web"):
        recover(survivors, "app")
    recover(survivors, "web")
    assert keys_of(survivors) == ["web"]


def test_survivor_still_knows_of_a_failed_stop(survivors):
    failed = LastStop(1, b"hash", "exit code 1")
    directories = [survivors.config.data_directory(each.id) for each in survivors.config.nodes]
    for directory in filter(Path.exists, directories):
        (directory / NAME).write_bytes(msgspec.json.encode(failed))
    recover(survivors)
    assert [StopFile(each).read(1) for each in directories if each.exists()] == [failed]
