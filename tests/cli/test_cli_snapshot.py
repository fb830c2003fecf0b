"""``zraft snapshot`` without a node: the kinds of files, and advice that fits a command."""

import errno
import gzip
import hashlib
import json
import lzma
import os
from collections.abc import Callable, Iterator
from compression import zstd
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import msgspec
import pytest

from tests.support.linux_only import needs_proc
from zraft.admin.backup import BackupLost
from zraft.cli import log, snapshot
from zraft.config import Config, load
from zraft.errors import StorageError
from zraft.machines.kv import commands
from zraft.machines.kv.store import KeyValueStore
from zraft.machines.machine import Applied
from zraft.machines.registry import mount
from zraft.machines.state import Machines
from zraft.raft.types import EntryId, Membership
from zraft.storage import failures
from zraft.storage.filesystem import OsFile, OsFileSystem
from zraft.storage.verify import verify
from zraft.wire.requests import BackupPiece


def only_piece(config: Config) -> BackupPiece:
    data = b"".join(Machines(mount(config)[0]).snapshot())
    return BackupPiece("n1", EntryId(1, 1), 10, Membership(("n1",)), 0, data, hashlib.sha256(data).digest())


@pytest.fixture
def save(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[Path], None]:
    """Return a function that saves a state without a node."""
    config_file = tmp_path / "cluster.yaml"
    config_file.write_text(
        'cluster: {id: "0123456789abcdef"}\nnodes:\n  - {id: n1, peer: ipc://p, client: ipc://c, events: ipc://e}\n'
    )

    def copied(config: Config, write: Callable[[Iterator[BackupPiece]], BackupPiece], **_: Any) -> BackupPiece:
        return write(iter([only_piece(config)]))

    monkeypatch.setattr(snapshot, "fetch_state", copied)
    return lambda file: snapshot.save(file, node=None, config_file=config_file, timeout=1.0, as_json=False)


def fails(monkeypatch: pytest.MonkeyPatch, number: int) -> None:
    def pwritev(file: OsFile, buffers: Any, offset: int) -> None:
        raise OSError(number, os.strerror(number), "there")

    monkeypatch.setattr(OsFile, "pwritev", pwritev)


@pytest.mark.parametrize(
    ("number", "advice"),
    [
        (errno.ENOSPC, "free some space, or name another place"),
        (errno.EROFS, "mount the file system for writing, or name another place"),
        (errno.EACCES, "let the user of this command write there, or name another place"),
        (errno.EIO, "find the cause (the kernel's log may name it), and run the command again once it is gone"),
    ],
)
def test_unwritable_place_is_reported_with_advice(
    tmp_path: Path, save: Callable[[Path], None], monkeypatch: pytest.MonkeyPatch, number: int, advice: str
) -> None:
    save(tmp_path / "whole")
    fails(monkeypatch, number)
    with pytest.raises(StorageError) as caught:
        save(tmp_path / "cut off")
    assert str(caught.value) == f"cannot write there: {os.strerror(number)}; {advice}"
    with pytest.raises(StorageError) as caught:
        snapshot.restore(tmp_path / "whole", directory=tmp_path / "new", config_file=None, nodes=None, as_json=False)
    assert str(caught.value).endswith(f"there: {os.strerror(number)}; {advice}")
    assert not [path for path in tmp_path.rglob("*") if path.suffix in (".part", ".wal")], "nothing is left half done"


@needs_proc
def test_place_that_takes_no_files_is_reported(save: Callable[[Path], None]) -> None:
    with pytest.raises(StorageError, match="No such file or directory; no file can be made there: name another place"):
        save(Path("/proc/saved"))


def test_inspect_shows_number_of_keys(
    tmp_path: Path, save: Callable[[Path], None], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    store = KeyValueStore()
    monkeypatch.setattr("zraft.machines.registry.KeyValueStore", lambda **_: store)
    for count, shown in ((0, "0 keys"), (1, "1 key"), (2_000, "2,000 keys")):
        for number in range(count):
            put = commands.Put(b"%d" % number, b"x" * 100)
            store.apply(commands.encode(put), Applied(1, 1, 0, 1, "n1", None))
        save(tmp_path / "it")
        capsys.readouterr()
        snapshot.inspect(tmp_path / "it")
        assert f" bytes, {shown}\n" in capsys.readouterr().out
        snapshot.inspect(tmp_path / "it", as_json=True)
        assert json.loads(capsys.readouterr().out)["keys"] == count


def test_save_writes_into_a_pipe_what_a_file_gets(tmp_path: Path, save: Callable[[Path], None]) -> None:
    os.mkfifo(pipe := tmp_path / "pipe")
    (link := tmp_path / "link").symlink_to(pipe)
    save(tmp_path / "whole")
    for file in (pipe, link):
        with open(os.open(pipe, os.O_RDONLY | os.O_NONBLOCK), "rb") as reader:
            save(file)
            assert reader.read() == (tmp_path / "whole").read_bytes()
    assert pipe.is_fifo() and link.is_symlink()


def test_link_is_followed_and_stays(tmp_path: Path, save: Callable[[Path], None]) -> None:
    (link := tmp_path / "latest").symlink_to("whole")
    for _ in ("creates", "replaces"):
        save(link)
        snapshot.inspect(link)
        assert link.is_symlink()
        (tmp_path / "whole").write_bytes(b"older")
    (loop := tmp_path / "loop").symlink_to("loop")
    with pytest.raises(StorageError, match="correct the links"):
        save(loop)


@needs_proc
def test_standard_output_gets_only_the_backup(
    tmp_path: Path,
    save: Callable[[Path], None],
    capfdbinary: pytest.CaptureFixture[bytes],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.chdir(tmp_path)
    save("./-")
    whole = (tmp_path / "-").read_bytes()
    (tmp_path / "stdout").symlink_to("/proc/self/fd/1")
    for name in ("-", "stdout"):
        capfdbinary.readouterr()
        save(name)
        out, err = capfdbinary.readouterr()
        assert out == whole and err.startswith(b"saved the state")
    assert (tmp_path / "stdout").is_symlink()


def test_backup_that_starts_again_reaches_a_pipe_once(
    tmp_path: Path, save: Callable[[Path], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    def twice(config: Config, write: Callable[[Iterator[BackupPiece]], BackupPiece], **_: Any) -> BackupPiece:
        def lost() -> Iterator[BackupPiece]:
            yield msgspec.structs.replace(only_piece(config), data=bytes(9_000), sha256=None)
            raise BackupLost("gone")

        with pytest.raises(BackupLost):
            write(lost())
        return write(iter([only_piece(config)]))

    save(tmp_path / "whole")
    monkeypatch.setattr(snapshot, "fetch_state", twice)
    os.mkfifo(pipe := tmp_path / "pipe")
    with open(os.open(pipe, os.O_RDONLY | os.O_NONBLOCK), "rb") as reader:
        save(pipe)
        assert reader.read() == (tmp_path / "whole").read_bytes()


@pytest.mark.parametrize("name", ["backup", "backup.gz"])
def test_name_of_an_archive_gets_a_note(
    tmp_path: Path, save: Callable[[Path], None], capsys: pytest.CaptureFixture[str], name: str
) -> None:
    save(tmp_path / name)
    assert ("is not compressed" in capsys.readouterr().err) == name.endswith(".gz")


@pytest.mark.parametrize("pack", [bytes, gzip.compress, zstd.compress])
def test_backup_is_read_from_a_file_or_a_pipe(
    tmp_path: Path, save: Callable[[Path], None], capsys: pytest.CaptureFixture[str], pack: Callable[[bytes], bytes]
) -> None:
    save(file := tmp_path / "whole")
    file.write_bytes(data := pack(file.read_bytes()))
    os.mkfifo(pipe := tmp_path / "pipe")
    snapshot.inspect(file)
    with ThreadPoolExecutor(1) as pool:
        pool.submit(pipe.write_bytes, data)
        snapshot.restore(pipe, directory=tmp_path / "new", nodes=1)
    assert "verified\nrestored cluster" in capsys.readouterr().out


@pytest.mark.parametrize(("nodes", "shown"), [(1, "with 1 node from"), (2, "with 2 nodes from")])
def test_restore_shows_number_of_nodes(
    tmp_path: Path, save: Callable[[Path], None], capsys: pytest.CaptureFixture[str], nodes: int, shown: str
) -> None:
    save(tmp_path / "it")
    snapshot.restore(tmp_path / "it", directory=tmp_path / "new", nodes=nodes)
    assert shown in capsys.readouterr().out


@pytest.mark.parametrize(
    ("pack", "said"),
    [
        (lambda data: gzip.compress(data)[:-9], "damaged: gzip cannot unpack it"),
        (lambda _: gzip.compress(b""), "damaged: too short"),
        (lambda data: zstd.compress(data)[:-9], "damaged: zstd cannot unpack it"),
        (lambda data: zstd.compress(data) + b"more", "damaged: zstd cannot unpack it"),
        (lambda data: zstd.compress(data)[:4] + b"\xff" * 99, "damaged: zstd cannot unpack it"),
        (lambda data: zstd.compress(data[:-1] + bytes([data[-1] ^ 1])), "damaged: (?!zstd)"),
        (lambda _: zstd.compress(b""), "damaged: too short"),
        (lzma.compress, "is compressed with xz"),
    ],
)
def test_unusable_archive_is_named(
    tmp_path: Path, save: Callable[[Path], None], pack: Callable[[bytes], bytes], said: str
) -> None:
    save(file := tmp_path / "whole")
    file.write_bytes(pack(file.read_bytes()))
    with pytest.raises(StorageError, match=said):
        snapshot.inspect(file)


def test_unreadable_directory_is_reported_with_advice(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def unreadable(fs: OsFileSystem) -> Any:
        with failures.as_storage_error("read", str(fs)):
            raise OSError(errno.EIO, "Input/output error")

    with pytest.raises(StorageError, match="and run the command again once it is gone"):
        log.read_directory(tmp_path, unreadable)
    monkeypatch.setattr(OsFileSystem, "list", lambda *_: unreadable(OsFileSystem(tmp_path)))
    with pytest.raises(StorageError, match="and start the node again once it is gone"):
        verify(OsFileSystem(tmp_path))


def test_save_prints_json_and_the_warning_of_the_node(
    tmp_path: Path, save: Callable[[Path], None], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    config_file = tmp_path / "cluster.yaml"  # The fixture has written it.
    piece = msgspec.structs.replace(only_piece(load(config_file)), last=EntryId(term=2, index=5), warning="it is late")
    monkeypatch.setattr(snapshot, "fetch_state", lambda _config, write, **_: write(iter([piece])))
    file = str(tmp_path / "it")
    snapshot.save(file, config_file=config_file, as_json=True)
    printed = capsys.readouterr()
    assert json.loads(printed.out) == {"file": file, "node": "n1", "index": 5, "term": 2, "bytes": len(piece.data)}
    assert printed.err == "zraft: note: it is late\n"


@pytest.mark.parametrize(
    ("members", "start"),
    [
        ("nodes: [{id: n1, peer: ipc://p, client: ipc://c, events: ipc://e}]", "zraft cluster up --config {file}"),
        ("discovery: {dns: localhost, expect: 1}", "zraft node run, in each replica"),
    ],
    ids=["nodes", "replicas"],
)
def test_restore_with_a_configuration_names_the_next_steps(
    tmp_path: Path, save: Callable[[Path], None], capsys: pytest.CaptureFixture[str], members: str, start: str
) -> None:
    save(tmp_path / "it")
    file = tmp_path / "new.yaml"
    file.write_text(f"cluster: {{name: new}}\nstorage: {{directory: {tmp_path}/data}}\n{members}\n")
    snapshot.restore(tmp_path / "it", config_file=file, directory=tmp_path / "other")
    assert capsys.readouterr().out.splitlines()[-2:] == [
        f"move each node's directory from {tmp_path}/other to {tmp_path}/data, where the node expects it",
        f"start it with: {start.format(file=file)}",
    ]
