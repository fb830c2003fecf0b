"""``zraft fence`` runs a command only for the highest token shown so far."""

import signal
import subprocess
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest

from tests.client.fake_cluster import MUTE, SERVE, FakeCluster
from tests.support.awaiting import ANSWER_S
from tests.support.sandbox import clean_environment
from zraft.admin.fencing import Fenced, show_token
from zraft.cli import fence
from zraft.client.client import Client
from zraft.errors import ConfigError, InvalidRequest, Unavailable
from zraft.wire import requests

KEY = "fence/backup"


def test_token_is_valid_until_a_higher_one_is_shown(cluster: FakeCluster, connect: Callable[..., Client]) -> None:
    cluster.start()
    client = connect()
    for token in (3, 3, 7, 7):
        show_token(client, "backup", token)
        assert client.kv.get(KEY) == b"%d" % token
    with pytest.raises(Fenced) as refused:
        show_token(client, "backup", 6)
    assert str(refused.value).startswith("backup: token 6 is out of date, 7 is the highest shown; ")
    assert "\n" not in str(refused.value)
    assert refused.value.exit_code == 1
    assert client.kv.get(KEY) == b"7"
    show_token(client, "other", 1)  # Each name has its own.
    show_token(client, "two\nlines", 2)
    with pytest.raises(Fenced) as refused:
        show_token(client, "two\nlines", 1)
    assert "\n" not in str(refused.value)


def test_tokens_are_compared_as_numbers(cluster: FakeCluster, connect: Callable[..., Client]) -> None:
    cluster.start()
    client = connect()
    show_token(client, "backup", 9)
    show_token(client, "backup", 10)
    with pytest.raises(Fenced):
        show_token(client, "backup", 9)


@pytest.mark.parametrize(("meanwhile", "refused"), [(4, False), (6, True)])
def test_token_shown_between_read_and_write_counts(
    cluster: FakeCluster, connect: Callable[..., Client], meanwhile: int, refused: bool
) -> None:
    """Another client changes the key between read and write. The write must fail, and the key be read again."""
    cluster.start()
    client, other = connect(), connect()
    other.kv.put(KEY, b"1")
    real = client.kv.compare_and_set
    meddled: list[int] = []

    def meddling(*arguments: Any) -> int | None:
        if not meddled:
            meddled.append(other.kv.put(KEY, b"%d" % meanwhile))
        return real(*arguments)

    client.kv.compare_and_set = meddling  # type: ignore[method-assign]
    if refused:
        with pytest.raises(Fenced):
            show_token(client, "backup", 5)
    else:
        show_token(client, "backup", 5)
    assert other.kv.get(KEY) == (b"%d" % max(5, meanwhile))


@pytest.mark.medium
def test_unknown_outcome_is_resolved_by_reading(cluster: FakeCluster, connect: Callable[..., Client]) -> None:
    """The key is changed and the answer is lost. Reading the key shows the change."""
    cluster.start()
    client = connect(timeout_s=ANSWER_S)
    lost = threading.Event()

    def lose(name: str, request: Any, batch: requests.Batch | None) -> str:
        if batch is not None and not lost.is_set():
            return MUTE
        return SERVE

    cluster.behaviour = lose
    real = client.kv.compare_and_set

    def then_serve(*arguments: Any) -> int | None:
        try:
            return real(*arguments)
        finally:
            lost.set()

    client.kv.compare_and_set = then_serve  # type: ignore[method-assign]
    with pytest.raises(Unavailable):
        show_token(client, "backup", 5)  # The first attempt has used up the timeout.
    show_token(client, "backup", 5)
    with pytest.raises(Fenced):
        show_token(client, "backup", 4)


def test_key_without_a_token_is_not_overwritten(cluster: FakeCluster, connect: Callable[..., Client]) -> None:
    cluster.start()
    client = connect()
    client.kv.put(KEY, b"mine")
    with pytest.raises(InvalidRequest, match="holds b'mine', which is not a token; remove it with: zraft kv delete"):
        show_token(client, "backup", 5)
    assert client.kv.get(KEY) == b"mine"


@pytest.mark.parametrize("text", ["", "x", "-1", "1.5", "1e3", " 1", "٣", str(1 << 63), "9" * 5_000])
def test_token_must_be_a_number(text: str) -> None:
    with pytest.raises(ConfigError, match="TOKEN: must be a number from 0 to"):
        fence._number(text)


class Shell:
    """Runs ``zraft fence`` as a process, because the command replaces it."""

    def __init__(self, cluster: FakeCluster) -> None:
        self.file = Path(cluster.directory) / "cluster.yaml"
        nodes = msgspec.to_builtins(cluster.config.nodes)
        self.file.write_bytes(msgspec.yaml.encode({"cluster": {"id": cluster.config.cluster.id}, "nodes": nodes}))

    def fence(self, *words: str, code: int) -> tuple[str, str]:
        """Return stdout and stderr; check the exit code."""
        environment = clean_environment()
        done = subprocess.run(
            [sys.executable, "-m", "zraft", "fence", *words],
            env=environment | {"ZRAFT_CONFIG": str(self.file), "ZRAFT_TERM": "7"},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        assert done.returncode == code, done
        return done.stdout, done.stderr


@pytest.fixture
def shell(cluster: FakeCluster) -> Shell:
    return Shell(cluster)


@pytest.mark.processes
def test_fence_replaces_its_process_by_the_command(cluster: FakeCluster, shell: Shell) -> None:
    cluster.start()
    assert shell.fence("backup", "5", "--", "sh", "-c", 'echo "$1 $ZRAFT_TERM"; exit 9', "-", "--json", code=9) == (
        "--json 7\n",
        "",
    )
    assert shell.fence("backup", "5", "--", "sh", "-c", "kill -PIPE $$", code=-signal.SIGPIPE) == ("", "")
    out, said = shell.fence("backup", "4", "--", "echo", "ran", code=1)
    assert (out, said.count("\n"), "5 is the highest shown" in said) == ("", 1, True)


@pytest.mark.processes
def test_exit_codes_when_no_command_is_run(cluster: FakeCluster, shell: Shell) -> None:
    assert shell.fence("backup", "1", "--timeout", "0.4", "--", "echo", "ran", code=3)[0] == ""
    cluster.start()
    for words, code in (
        (("backup", "x", "--", "echo", "ran"), 2),
        (("backup", "", "--", "echo", "ran"), 2),
        (("", "1", "--", "echo", "ran"), 2),
        (("backup", "1"), 2),
        (("backup", "1", "--", "no-such-program"), 127),
        (("backup", "1", "--", "/etc/passwd"), 126),
    ):
        out, said = shell.fence(*words, code=code)
        assert (out, said.startswith("zraft: "), said.count("\n")) == ("", True, 1), words


@pytest.mark.processes
def test_fence_help_states_its_limits_and_shows_a_hook(shell: Shell) -> None:
    shown = " ".join(shell.fence("--help", code=0)[0].split())
    assert 'zraft fence backup "$ZRAFT_FENCING_TOKEN" -- rsync ...' in shown
    assert "A higher token that comes later does not stop a CMD that is already running." in " ".join(shown.split())
