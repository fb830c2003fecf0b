"""``zraft node run``, up to the moment at which a node would start."""

import errno
import gc
import json
from collections.abc import Iterator
from pathlib import Path
from typing import NoReturn

import pytest
import zmq
from loguru import logger

from zraft.cli import commands
from zraft.cli.common import streams
from zraft.errors import TRY_AGAIN, StorageError, TemporaryStorageError
from zraft.node import server


@pytest.fixture
def arguments(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[list[str]]:
    ends = {end: f"ipc://n1.{end}" for end in ("peer", "client", "events")}
    document = {"nodes": [{"id": "n1", **ends}], "log": {"directory": "log"}}
    (tmp_path / "c.yaml").write_text(json.dumps(document))
    monkeypatch.setattr("zraft.cli.node_process.die_with_parent", lambda parent: None)
    monkeypatch.setattr(streams, "reader_wait_s", None)
    yield ["node", "run", "--id", "n1", "--config", str(tmp_path / "c.yaml")]
    gc.enable()
    logger.remove()
    logger.configure(patcher=None)


@pytest.mark.parametrize(
    ("error", "alone", "supervised"),
    [(TemporaryStorageError("the disk is full"), 5, TRY_AGAIN), (StorageError("the disk is broken"), 5, 5)],
)
def test_only_a_supervisor_is_told_to_try_again(
    arguments: list[str], monkeypatch: pytest.MonkeyPatch, error: StorageError, alone: int, supervised: int
) -> None:
    def run(*_: object, **__: object) -> NoReturn:
        raise error

    monkeypatch.setattr(server, "run", run)
    for more, code in (([], alone), (["--supervised", "1"], supervised)):
        with pytest.raises(StorageError) as caught:
            commands.run([*arguments, *more])
        assert caught.value.exit_code == code
    log = Path(arguments[-1]).parent / "log" / "n1.log"
    assert log.read_text().count(f"the node ends: {error}") == 2


@pytest.mark.parametrize("error", [MemoryError(), zmq.ZMQError(errno.ENOMEM), OSError(errno.ENOMEM, "fork")])
def test_node_without_memory_is_started_again(
    arguments: list[str], monkeypatch: pytest.MonkeyPatch, error: Exception
) -> None:
    def run(*_: object, **__: object) -> NoReturn:
        raise error

    monkeypatch.setattr(server, "run", run)
    with pytest.raises(TemporaryStorageError, match="^not enough memory; free some") as caught:
        commands.run([*arguments, "--supervised", "1"])
    assert caught.value.exit_code == TRY_AGAIN
    assert "the node ends: not enough memory" in (Path(arguments[-1]).parent / "log" / "n1.log").read_text()
