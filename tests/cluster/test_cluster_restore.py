"""A new cluster from a saved snapshot: equal state on all nodes, and no term, index or revision used twice."""

import time
from collections.abc import Callable, Iterable, Iterator
from itertools import count
from pathlib import Path

import pytest

from tests.support.stopped_nodes import SESSION, VOTERS, StoppedNodes, log, started
from zraft.cluster import recovery as restore
from zraft.errors import ConfigError, NotFound, StorageError
from zraft.machines.kv.commands import Get, decode_entry, encode
from zraft.node.bootstrap import open_storage
from zraft.raft.types import HardState, Snapshot
from zraft.storage import data_directory as directories
from zraft.storage.backup_file import opened
from zraft.storage.filesystem import OsFileSystem
from zraft.storage.verify import verify

NEW = "fedcba9876543210"


def restored(stopped: StoppedNodes, file: Path, directory: Path | None = None) -> Snapshot:
    with opened(file) as saved:
        return restore.restore(saved, stopped.config, directory or stopped.path / "data").snapshot


def test_restore_gives_all_nodes_equal_advanced_state(stopped: StoppedNodes) -> None:
    file = stopped.save(log(9, term=7))
    stopped.write_config(NEW)
    before_us = time.time_ns() // 1_000
    snapshot = restored(stopped, file)
    leap = snapshot.last.term
    assert before_us <= leap == snapshot.last.index <= time.time_ns() // 1_000 + 1_000
    assert snapshot.membership.voters == VOTERS
    states = []
    for node in VOTERS:
        assert verify(OsFileSystem(stopped.data(node), writable=False)).damage == []
        machines, recovered = started(stopped, node)
        assert (recovered.base, recovered.hard_state, recovered.entries) == (snapshot.last, HardState(leap), [])
        assert recovered.membership == snapshot.membership
        states.append(b"".join(machines.snapshot()))
        store = machines._machines["kv"]
        assert (store.revision, store.compacted) == (leap, leap)
        entry = decode_entry(store.query(encode(Get(b"key 9"))))
        assert entry is not None and (entry.value, entry.mod_revision) == (b"value", 6)
        assert len(machines.sessions) == 0, f"session {SESSION} is ended: the cluster has another id"
    assert len(set(states)) == 1


def test_restore_registers_new_disk_id_of_each_node(stopped: StoppedNodes) -> None:
    file = stopped.save(log(9))
    stopped.write_config(NEW)
    ids = restored(stopped, file).membership.disk_ids
    assert len(set(ids.values())) == len(VOTERS)
    for node in VOTERS:
        found = verify(OsFileSystem(stopped.data(node), writable=False))
        assert (found.disk_id, found.node, found.cluster_id) == (ids[node], node, int(NEW, 16))


def test_restore_refuses_same_cluster_id(stopped: StoppedNodes, contents: Callable[[], dict[str, bytes]]) -> None:
    file = stopped.save(log(9))
    before = contents()
    with pytest.raises(
        ConfigError, match=r"cluster.id 0123456789abcdef is that of the cluster .* cluster: \{id: \"[0-9a-f]{16}\"\}"
    ):
        restored(stopped, file)
    assert contents() == before


def test_restore_refuses_used_directory_and_writes_nothing(
    stopped: StoppedNodes, contents: Callable[[], dict[str, bytes]]
) -> None:
    file = stopped.save(log(9))
    stopped.write_config(NEW)
    stopped.data("n1").mkdir(parents=True)
    stopped.data("n3").mkdir()
    (stopped.data("n3") / "mine").write_text("precious")
    before = contents()
    with pytest.raises(ConfigError, match="data/n3: is not empty; move it away"):
        restored(stopped, file)
    assert contents() == before
    (stopped.data("n3") / "mine").unlink()
    restored(stopped, file)
    assert sorted(path.name for path in (stopped.path / "data").iterdir()) == ["n1", "n2", "n3"]


@pytest.mark.parametrize("offset", [0, 12, 40, 60, 520, -1])
def test_restore_refuses_damaged_file(
    stopped: StoppedNodes, offset: int, contents: Callable[[], dict[str, bytes]]
) -> None:
    file = stopped.save(log(9))
    stopped.write_config(NEW)
    data = bytearray(file.read_bytes())
    data[offset] ^= 1
    file.write_bytes(data)
    before = contents()
    with pytest.raises(StorageError, match="backup: damaged: "):
        restored(stopped, file)
    assert contents() == before


def test_restore_refuses_missing_file(stopped: StoppedNodes) -> None:
    with pytest.raises(NotFound, match="nowhere: no such file"):
        restored(stopped, stopped.path / "nowhere")


class Stamped:
    """Its snapshots have other bytes each time, as those of `gzip.compress` have each second."""

    stamps = count()

    def apply(self, command: bytes, at: object) -> bytes:
        return command

    def query(self, query: bytes) -> bytes:
        return query

    def snapshot(self) -> Iterator[bytes]:
        return iter([b"%d" % next(self.stamps)])

    def restore(self, chunks: Iterable[bytes]) -> None:
        list(chunks)


def test_restore_of_a_machine_whose_snapshots_vary(stopped: StoppedNodes) -> None:
    mounted = f'machines: {{own: "{__name__}:Stamped"}}\n'
    stopped.write_config("0123456789abcdef", mounted)
    file = stopped.save(log(9))
    stopped.write_config(NEW, mounted)
    snapshot = restored(stopped, file)
    assert [started(stopped, node)[1].base for node in VOTERS] == [snapshot.last] * 3


def test_restore_refuses_unmounted_machine(stopped: StoppedNodes, contents: Callable[[], dict[str, bytes]]) -> None:
    stopped.write_config("0123456789abcdef", 'machines: {own: "zraft.machines.kv.store:KeyValueStore"}\n')
    file = stopped.save(log(9))
    stopped.write_config(NEW)
    before = contents()
    with pytest.raises(StorageError, match="'own', which is not mounted"):
        restored(stopped, file)
    assert contents() == before


def test_failed_restore_leaves_no_files(
    stopped: StoppedNodes, contents: Callable[[], dict[str, bytes]], monkeypatch: pytest.MonkeyPatch
) -> None:
    file = stopped.save(log(9))
    stopped.write_config(NEW)
    before = contents()
    laid = restore.create_from_snapshot

    def full(*given, **named) -> None:
        laid(*given, **named)
        if named["node"] == "n3":
            raise OSError(28, "No space left on device", "there")

    monkeypatch.setattr(restore, "create_from_snapshot", full)
    with pytest.raises(StorageError, match="No space left on device; free some space"):
        restored(stopped, file)
    assert contents() == before
    monkeypatch.undo()
    with directories.beside(stopped.data("n1"), directories.RESTORING) as fs:  # As after SIGKILL.
        fs.mkdir("")
        fs.open("left over", create=True).close()
    assert restored(stopped, file).last.index >= 1_000_009
    assert verify(OsFileSystem(stopped.data("n1"), writable=False)).damage == []


class Stopped(Exception):
    """The command ended here."""


@pytest.fixture
def half_in_place(stopped: StoppedNodes, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Interrupt a restore after it has put the first directory in place; return the snapshot file."""
    file = stopped.save(log(9))
    stopped.write_config(NEW)
    put = directories.rename_into_place

    def once(directory: Path, suffix: str) -> None:
        put(directory, suffix)
        raise Stopped

    with monkeypatch.context() as patched:
        patched.setattr(directories, "rename_into_place", once)
        with pytest.raises(Stopped):
            restored(stopped, file)
    assert sorted(path.name for path in (stopped.path / "data").iterdir()) == ["n1", "n2.restoring", "n3.restoring"]
    return file


def test_node_does_not_start_beside_unfinished_restore(half_in_place: Path, stopped: StoppedNodes) -> None:
    """Two such nodes would found an empty cluster and overwrite the third node."""
    for blank in (False, True):
        if blank:
            stopped.data("n2").mkdir()
        with pytest.raises(
            StorageError, match=r"n2: holds no log, and .*n2.restoring .* finish that: zraft snapshot restore"
        ):
            open_storage(stopped.config, "n2")
        assert stopped.data("n2").exists() == blank
    open_storage(stopped.config, "n1").close()


def test_repeated_restore_finishes_interrupted_one(half_in_place: Path, stopped: StoppedNodes) -> None:
    stopped.data("n3").mkdir()
    snapshot = restored(stopped, half_in_place)
    assert sorted(path.name for path in (stopped.path / "data").iterdir()) == list(VOTERS)
    for node in VOTERS:
        assert started(stopped, node)[1].membership == snapshot.membership
        assert verify(OsFileSystem(stopped.data(node), writable=False)).disk_id == snapshot.membership.disk_ids[node]
    with pytest.raises(ConfigError, match="data/n1: is not empty"):
        restored(stopped, half_in_place)


def test_restore_of_other_file_does_not_finish_it(
    half_in_place: Path, stopped: StoppedNodes, contents: Callable[[], dict[str, bytes]]
) -> None:
    other = stopped.save(log(8), "other", int("0123456789abcdef", 16))
    before = contents()
    with pytest.raises(ConfigError, match="n2.restoring: was left by an interrupted restore from another file"):
        restored(stopped, other)
    assert contents() == before
