"""An address that is written as for another client gets an error that says what to write."""

from pathlib import Path

import pytest

from zraft import AsyncClient, Client
from zraft.client.addresses import check_config
from zraft.errors import ConfigError

ONE = ["tcp://localhost:7201"]


@pytest.mark.parametrize(
    ("given", "advised"),
    [
        ({"config": ONE}, ONE),
        ({"config": "localhost:7201"}, ONE),
        ({"config": "localhost:7201,[::1]:7202"}, [*ONE, "tcp://[::1]:7202"]),
        ({"config": ("localhost", 7201)}, ONE),
        ({"config": [("::1", 7201)]}, ["tcp://[::1]:7201"]),
        ({"config": 7201}, ["tcp://HOST:PORT"]),
        ({"endpoints": "localhost:7201"}, ONE),
        ({"endpoints": ("localhost", 7201)}, ONE),
        ({"endpoints": [*ONE, ["localhost", "7202"]]}, [*ONE, "tcp://localhost:7202"]),
    ],
)
@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_address_in_another_form_gets_advice(kind, given, advised):
    with pytest.raises(ConfigError) as raised:
        kind(**given)
    assert str(raised.value).endswith(f"write endpoints={advised}")


@pytest.mark.parametrize("key", ["q" * 42 + "A=", "0123456789abcdef" * 4])
@pytest.mark.parametrize("name", ["config", "endpoints"])
@pytest.mark.parametrize(
    "wrap",
    [
        str,
        str.encode,
        Path,
        lambda key: f"ZRAFT_SECRET={key}",
        lambda key: {"security": {"key": key}},
        lambda key: ["tcp://localhost:7201", key],
        lambda key: ("localhost", key),
        lambda key: [("key", key)],
        lambda key: f"security:\n  key: {key}\n",
    ],
)
def test_error_never_shows_a_key(key, name, wrap):
    with pytest.raises(ConfigError) as raised:
        Client(**{name: wrap(key)})
    assert key not in str(raised.value)


def test_key_in_place_of_a_node_is_not_shown(cluster):
    with pytest.raises(ConfigError, match=r"^node= must be the name of a node, and not a key$"):
        Client(cluster.config, node="q" * 42 + "A=")


def test_directory_may_look_like_an_address(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "run:1").mkdir()
    check_config("run:1")
    with pytest.raises(ConfigError):
        check_config("run:2")
