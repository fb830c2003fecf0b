"""A log of several segments to damage, and what opening it then gives."""

from tests.storage.crashfs import CrashFS
from tests.storage.logmodel import State, entry, open_log, recovered_state, write
from zraft.errors import StorageError
from zraft.raft.ready import Write
from zraft.raft.types import HardState
from zraft.storage.records import read_batches
from zraft.storage.segments import segment_name, serial_of
from zraft.storage.wal import Storage


class Grown:
    """A log of several segments, with the state after each batch; the opening writes the first one.

    Parameters
    ----------
    settled
        Whether a slot describes the last batch too.
    """

    def __init__(self, *, settled: bool) -> None:
        self.fs = CrashFS()
        self.states = [State()]
        storage = open_log(self.fs)
        self._write(storage, write(hard_state=HardState(1, "n1")))
        for index in range(1, 9):
            self._write(storage, write(entry(index, data=bytes([index]) * 900)))
        self._write(storage, write(entry(5, 2), truncate_from=5, hard_state=HardState(2, "n3")))
        self._write(storage, write(entry(6, 2, bytes(600)), entry(7, 2, b"\xff" * 700)))
        if settled:
            storage.settle()
        self.told = len(self.states) - 1 if settled else len(self.states) - 2
        """The last state that a slot describes."""
        self.names = [segment_name(start.serial) for start in storage.segments]
        self.last = self.names[-1]
        """The segment in use."""
        self.batches = {name: list(read_batches(self.content(name), serial_of(name))) for name in self.names}
        assert sum(map(len, self.batches.values())) == len(self.states)
        assert len(self.names) > 1
        assert len(self.batches[self.last]) > 1

    def _write(self, storage: Storage, *writes: Write) -> None:
        storage.write(writes)
        self.states.append(self.states[-1].after(*writes))

    def content(self, name: str) -> bytes:
        return bytes(self.fs.visible[name].visible)

    def with_content(self, name: str, content: bytes) -> CrashFS:
        fs = self.fs.after_kill()
        fs.visible[name].visible[:] = content
        return fs

    def keeps_promises(self, found: State, told: int) -> bool:
        """Return whether `found` is the state after some batch, and contains everything of the state `told`."""
        least, turns_found = self.states[told], [state.entries for state in self.states]
        if found.entries not in turns_found or found.last < least.last:
            return False
        theirs, ours = least.hard_state, found.hard_state
        return ours.term > theirs.term or (ours.term == theirs.term and theirs.voted_for in (None, ours.voted_for))


GROWN = Grown(settled=False)
NAMES = GROWN.names


def outcome(fs: CrashFS) -> State | str:
    """Open the log; return its state or the error message. Check that a refusal changes nothing."""
    fs.lock("lock")
    before = {name: bytes(inode.visible) for name, inode in fs.visible.items()}
    try:
        return recovered_state(open_log(fs))
    except StorageError as refusal:
        assert {name: bytes(inode.visible) for name, inode in fs.visible.items()} == before
        return str(refusal)
