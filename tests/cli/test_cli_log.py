"""``zraft log show``: reads a long log from a running node in several requests, and reports damage."""

import errno
import os
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from zraft.cli import log, snapshot
from zraft.config import Config, Node
from zraft.errors import StorageError, Unavailable
from zraft.raft.ready import Write
from zraft.raft.types import Entry, EntryKind, HardState
from zraft.storage import Storage
from zraft.storage.filesystem import OsFileSystem
from zraft.wire.requests import EntryView, Outcome, Reply, Status, StatusRequest

CONFIG = Config(nodes=(Node("n1", "p", "c", "e"),), path="/FILE")


class Answering:
    """A node that returns a limited number of entries, and may compact its log between two requests."""

    def __init__(self, last: int, shown_max: int, compacts_to: int = 1, after: int = 0) -> None:
        self.first, self.last, self.shown_max = 1, last, shown_max
        self.compacts_to, self.after = compacts_to, after
        self.answers = 0

    def ask_nodes(
        self, config: Config, request: Callable[[int], StatusRequest], *, nodes: list[str], timeout_s: float
    ) -> dict[str, Reply | None]:
        assert (config, nodes) == (CONFIG, ["n1"])
        self.answers += 1
        if self.answers > self.after:
            self.first = self.compacts_to
        asked = request(1)
        newest = min(asked.until or self.last, self.last)
        oldest = max(self.first, newest + 1 - min(asked.log, self.shown_max))
        views = [EntryView(each, 1, "command", f"entry {each}", True, each) for each in range(newest, oldest - 1, -1)]
        status = Status(
            "n1", "", "leader", 1, "n1", None, self.last, self.last, self.last, 0, 0, True, 0.0, 1, log=views
        )
        return {"n1": Reply(1, Outcome.DONE, msgspec.to_builtins(status))}


@given(last=st.integers(1, 40), data=st.data())
def test_log_show_prints_each_entry_once_in_order(last: int, data: st.DataObject) -> None:
    compacts_to = data.draw(st.integers(1, 45))
    node = Answering(last, data.draw(st.integers(1, 12)), compacts_to, data.draw(st.integers(0, 20)))
    begin = data.draw(st.integers(1, last))
    end = data.draw(st.integers(begin, last))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(log, "ask_nodes", node.ask_nodes)
        patch.setattr(log, "_ENTRIES_PER_REQUEST", data.draw(st.integers(1, 15)))
        shown = [each.index for each in log._fetch_entries(CONFIG, "n1", 1.0, begin, end)]
    assert shown == sorted(set(shown))
    assert set(shown) >= set(range(max(begin, compacts_to), end + 1))
    assert set(shown) <= set(range(begin, end + 1))
    if compacts_to == 1:
        assert shown == list(range(begin, end + 1))


@pytest.mark.parametrize("reply", [None, Reply(1, Outcome.DONE, {"node": "n1"})])
def test_log_show_fails_if_node_stops_answering(reply: Reply | None, monkeypatch: pytest.MonkeyPatch) -> None:
    node = Answering(10, 4)

    def ask_nodes(*given: Any, **named: Any) -> dict[str, Reply | None]:
        return node.ask_nodes(*given, **named) if not node.answers else {"n1": reply}

    monkeypatch.setattr(log, "ask_nodes", ask_nodes)
    entries = partial(log._fetch_entries, CONFIG, "n1", 1.0)(1, 10)
    with pytest.raises(Unavailable, match="n1 does not answer"):
        list(entries)


@pytest.fixture
def short(tmp_path: Path) -> Path:
    """Return a data directory whose log has lost the last of three entries."""
    fs = OsFileSystem(tmp_path / "n1")
    storage = Storage.open(fs, cluster_id=1, node="n1", segment_bytes=8_192, new_disk_id=lambda: "a" * 32)
    for index in range(1, 4):
        name, offset = storage.end
        storage.write([Write(index, 1, HardState(1), None, [Entry(1, index, EntryKind.COMMAND, 10, b"x")])])
    storage.settle()
    storage.close()
    fs.close()
    data = bytearray((tmp_path / "n1" / name).read_bytes())
    data[offset + 20] ^= 1
    (tmp_path / "n1" / name).write_bytes(data)
    return tmp_path / "n1"


@pytest.mark.parametrize(("first", "shown"), [(None, 2), (2, 1), (3, 0)])
def test_log_show_prints_entries_before_damage_and_fails(
    short: Path, first: int | None, shown: int, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(StorageError, match="no intact write here, though the log once went on .* log verify") as caught:
        log.show(str(short), first=first, last=None)
    assert caught.value.exit_code == 5
    assert len(capsys.readouterr().out.splitlines()) == shown


def test_unreadable_directory_is_reported_as_permission_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It is not reported as missing or as an internal error."""

    def refuse(path: Path) -> bool:
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(path))

    monkeypatch.setattr(Path, "is_dir", refuse)
    monkeypatch.setattr(Path, "is_file", refuse)
    for command in (log.verify, lambda path: log.show(str(path)), snapshot.inspect):
        with pytest.raises(StorageError, match=f"cannot read {tmp_path}: Permission denied"):
            command(tmp_path)
