"""Data directories of stopped nodes, written by the real storage, with their configuration."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import msgspec
import pytest

from zraft import config as configuration
from zraft.cluster.recovery import Plan, Survivor, find, plan
from zraft.config import Config
from zraft.machines.kv.commands import Put
from zraft.machines.kv.commands import encode as encode_kv
from zraft.machines.registry import mount
from zraft.machines.state import Machines
from zraft.raft.ready import Write
from zraft.raft.types import Ballot, Entry, EntryKind, HardState, Membership, Recovered, encode_membership
from zraft.storage.data_directory import describe_snapshot, start_from
from zraft.storage.filesystem import OsFileSystem
from zraft.storage.snapshots import NewFile
from zraft.storage.wal import Storage
from zraft.storage.write_queue import Draft
from zraft.wire.requests import Batch, SessionChange

encode = msgspec.msgpack.encode
VOTERS = ("n1", "n2", "n3")
SESSION = 3


def disk_id(node: str) -> str:
    return node[-1] * 32


MEMBERSHIP = Membership(VOTERS, disk_ids={node: disk_id(node) for node in VOTERS})


def ballot(term: int) -> bytes:
    return encode(Ballot("n1", ("n1", "n2"), (), VOTERS, "timeout", 3, 1_000 * term))


def log(count: int, term: int = 1) -> list[Entry]:
    """Return `count` entries: a no-op, a membership, a session, then puts; from index 6 on they have `term`."""
    entries = [
        Entry(1, 1, EntryKind.NOOP, 10, ballot(1)),
        Entry(1, 2, EntryKind.MEMBERSHIP, 10, encode_membership(MEMBERSHIP)),
        Entry(1, 3, EntryKind.SESSION, 20, encode(SessionChange())),
    ]
    for index in range(4, count + 1):
        put = encode_kv(Put(b"key %d" % index, b"value"))
        data = encode(Batch(SESSION, index, "kv", [put]))
        entries.append(Entry(1 if index < 6 else term, index, EntryKind.COMMAND, index * 10, data))
    return entries[:count]


class StoppedNodes:
    """A directory with the configuration and the data directories of three nodes."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.file = path / "cluster.yaml"
        self.write_config("0123456789abcdef")

    def write_config(self, cluster_id: str, more: str = "") -> None:
        nodes = "".join(
            f"  - {{id: {n}, peer: ipc://{n}.p, client: ipc://{n}.c, events: ipc://{n}.e}}\n" for n in VOTERS
        )
        self.file.write_text(
            f'cluster: {{id: "{cluster_id}"}}\nnodes:\n{nodes}storage: {{directory: data, segment_bytes: 65536}}\n{more}'
        )

    @property
    def config(self) -> Config:
        return configuration.load(self.file, env={})

    def data(self, node: str) -> Path:
        return self.path / "data" / node

    def begin(
        self, node: str, entries: list[Entry], *, term: int | None = None, own: str | None = None, lost: int = 0
    ) -> None:
        """Write the data directory of a node; its newest term is `term`, or else that of its last entry.

        The last `lost` entries are in a write that is damaged after it was acknowledged.
        """
        fs = OsFileSystem(self.data(node))
        storage = Storage.open(
            fs,
            cluster_id=self.config.cluster_id,
            node=node,
            segment_bytes=1 << 16,
            new_disk_id=lambda: own or disk_id(node),
        )
        kept = len(entries) - lost
        storage.write([Write(1, 1, HardState(term or entries[-1].term), None, entries[:kept])])
        if lost:
            name, offset = storage.end
            storage.write([Write(2, 1, HardState((term or entries[-1].term) + 1, "n3"), None, entries[kept:])])
            storage.settle()
        storage.close()
        fs.close()
        if lost:
            data = bytearray((self.data(node) / name).read_bytes())
            data[offset + 20] ^= 1
            (self.data(node) / name).write_bytes(data)

    def state(self, entries: list[Entry]) -> Machines:
        machines = Machines(mount(self.config)[0])
        for entry in entries:
            machines.apply(entry)
        return machines

    def save(self, entries: list[Entry], name: str = "backup", cluster_id: int | None = None) -> Path:
        """Write a snapshot file with the state after `entries`."""
        machines = self.state(entries)
        draft = Draft(entries[-1].id, machines.time_ms, MEMBERSHIP)
        new = NewFile(
            OsFileSystem(self.path),
            name,
            f"{name}.part",
            self.config.cluster_id if cluster_id is None else cluster_id,
            draft,
        )
        pieces = list(machines.snapshot())
        for piece in pieces:
            new.write(piece)
        assert new.finish() == describe_snapshot(draft, pieces)
        return self.path / name


def started(stopped: StoppedNodes, node: str) -> tuple[Machines, Recovered]:
    """Start from a data directory as a node does."""
    fs = OsFileSystem(stopped.data(node))
    storage = Storage.open(
        fs,
        cluster_id=stopped.config.cluster_id,
        node=node,
        segment_bytes=1 << 16,
        new_disk_id=lambda: "not to be drawn",
    )
    machines = Machines(mount(stopped.config)[0])
    lines: list[str] = []
    recovered = start_from(storage, machines.restore, lines.append)
    assert lines == []
    storage.close()
    fs.close()
    return machines, recovered


@contextmanager
def survivors(stopped: StoppedNodes) -> Iterator[list[Survivor]]:
    found = find(stopped.config, lambda line: None)
    try:
        yield found
    finally:
        for each in found:
            each.fs.close()


def planned(stopped: StoppedNodes, node: str | None = None) -> Plan:
    with survivors(stopped) as found:
        return plan(stopped.config, found, node)


def damage_log(stopped: StoppedNodes, node: str) -> None:
    segment = min(stopped.data(node).glob("*.wal"))
    data = bytearray(segment.read_bytes())
    data[4_110] ^= 1
    segment.write_bytes(data)


@pytest.fixture
def stopped(tmp_path: Path) -> StoppedNodes:
    return StoppedNodes(tmp_path)


@pytest.fixture
def contents(tmp_path: Path) -> Callable[[], dict[str, bytes]]:
    """Return a function that reads all files of the directory, except locks."""

    def read() -> dict[str, bytes]:
        found = {path: path.read_bytes() for path in sorted(tmp_path.rglob("*")) if path.is_file()}
        return {str(path.relative_to(tmp_path)): data for path, data in found.items() if path.name != "lock"}

    return read
