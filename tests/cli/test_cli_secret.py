"""``zraft secret`` with a file alone. A whole change of the secret is in `tests/promises/test_promises_encryption.py`."""

import re
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from zraft.cli.commands import run
from zraft.config import load
from zraft.config.secret import create_secret, read_secret
from zraft.errors import ConfigError
from zraft.keys import new_pair


@pytest.fixture(autouse=True)
def _in_an_empty_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def secret(words: str) -> None:
    assert run(["secret", *words.split()]) == 0


def test_create_never_replaces_a_file(tmp_path: Path) -> None:
    secret("create s")
    first = read_secret("s")
    with pytest.raises(ConfigError, match="exists already"):
        secret("create s")
    secret("create s --keep")
    assert (read_secret("s"), Path("s").stat().st_mode & 0o777) == (first, 0o600)
    assert [file.name for file in tmp_path.iterdir()] == ["s"]


def test_keep_does_not_accept_an_empty_file() -> None:
    Path("s").touch()
    with pytest.raises(ConfigError, match="has no key"):
        secret("create s --keep")


def test_create_names_a_missing_directory() -> None:
    with pytest.raises(ConfigError, match=r"^nowhere/s: there is no directory"):
        secret("create nowhere/s")


def test_one_of_many_makes_the_secret(tmp_path: Path) -> None:
    with ThreadPoolExecutor(8) as pool:
        assert sum(pool.map(create_secret, [tmp_path / "s"] * 8)) == 1


def test_steps_keep_their_order(capsys: pytest.CaptureFixture[str]) -> None:
    secret("create s")
    (old,) = read_secret("s")
    for step in ("switch", "drop"):
        with pytest.raises(ConfigError, match="has only one secret"):
            secret(f"{step} --file s --force")
    secret("add --file s")
    _, new = read_secret("s")
    with pytest.raises(ConfigError, match="finish that change"):
        secret("add --file s")
    with pytest.raises(ConfigError, match=r"unknown whether all nodes accept \w+; if they do, use --force"):
        secret("switch --file s")
    assert read_secret("s") == (old, new)
    for _ in range(2):
        secret("switch --file s --force")
        assert read_secret("s") == (new, old)
    secret("drop --file s --force")
    assert read_secret("s") == (new,)
    assert not any(pair.secret in capsys.readouterr().out for pair in (old, new))


def test_clients_are_updated_without_the_secret(capsys: pytest.CaptureFixture[str]) -> None:
    secret("create s")
    Path("app").write_text(
        f"discovery: {{dns: node}}\nsecurity: {{key: {new_pair().secret}, cluster_keys: {read_secret('s')[0].public}}}"
    )
    secret("add --file s")
    keys = re.search(r'--keys "(.*)"', capsys.readouterr().out)[1]
    with pytest.raises(ConfigError, match="--keys: is not a key"):
        run(["secret", "update-clients", "app", "--keys", keys[:-5]])
    assert run(["secret", "update-clients", "app", "--keys", keys]) == 0
    assert load("app").security.cluster_keys.split() == [pair.public for pair in read_secret("s")]
