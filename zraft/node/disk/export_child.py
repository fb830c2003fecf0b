"""Streams the node's state from a forked child process, without using disk space or blocking the event loop.

The child writes each piece into the next slot of a ring in shared memory, and its length into a pipe; the length 0
marks the end. For each piece that the node takes, it writes a byte into another pipe. The child waits for that when all
slots are full.
"""

import mmap
import os
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from struct import Struct

from zraft.errors import StorageError
from zraft.machines.user.chunks import SnapshotFailed
from zraft.node.disk.digest_child import NICENESS
from zraft.node.disk.snapshot_child import SnapshotChild
from zraft.replica.environment import EXPORT_PIECE_BYTES_MAX, export_pieces
from zraft.storage.write_queue import Unsaved
from zraft.system.descriptors import is_readable

SLOTS = 32
"""How many pieces the child may be ahead of the node. Only the pages that are written take memory."""
_LENGTH = Struct("I")


class ForkedExport:
    """An `Export` that streams the chunks of `make` from a forked child process. Only for the main thread."""

    def __init__(self, make: Callable[[], Iterable[bytes]]) -> None:
        self._resources = ExitStack()
        self._taken = 0
        """How many pieces the node has taken."""
        self._has_all = False
        """Whether the end marker of the export was read."""
        self._failure: StorageError | None = None
        try:
            self._ring = self._resources.enter_context(mmap.mmap(-1, SLOTS * EXPORT_PIECE_BYTES_MAX))
            self._lengths, written = self._pipe()  # From the child: the length of each piece.
            freed, self._freeing = self._pipe()  # To the child: a byte for each slot that is free again.
            self._child = SnapshotChild(
                lambda: _write(make, self._ring, written, freed), NICENESS, keep=(written, freed)
            )
            self._resources.callback(self._child.abandon)
        except OSError as error:
            self._resources.close()
            self._failure = StorageError(f"cannot start a process: {error.strerror}")

    def _pipe(self) -> tuple[int, int]:
        """Return a new pipe. The node keeps both ends, so it can write whether or not the child still runs."""
        ends = os.pipe()
        for end in ends:
            self._resources.callback(os.close, end)
        return ends

    def take(self) -> bytes | None:
        """Return the next piece; see `Export`."""
        if self._failure is not None:
            raise self._failure
        if self._has_all:
            return b""
        # Check this before the pipe: if the child has exited, all that it has written is in the pipe by now.
        has_ended = self._child.has_ended()
        if not is_readable(self._lengths, 0):
            if has_ended:
                raise self._why_ended()
            return None
        (length,) = _LENGTH.unpack(os.read(self._lengths, _LENGTH.size))
        start = self._taken % SLOTS * EXPORT_PIECE_BYTES_MAX
        piece = self._ring[start : start + length]
        self._taken += 1
        self._has_all = length == 0
        os.write(self._freeing, b".")
        return piece

    def _why_ended(self) -> StorageError:
        """Return the error for a child that has exited before the end."""
        outcome = self._child.outcome()
        if not isinstance(outcome, Unsaved):
            return StorageError(str(outcome or "a state machine has ended the snapshot process"))
        if not outcome.machine:
            return StorageError(outcome.reason)
        # The reason is the text of such an error already. Remove its beginning, or that would appear twice.
        return SnapshotFailed(outcome.machine, outcome.reason.removeprefix(str(SnapshotFailed(outcome.machine, ""))))

    def close(self) -> None:
        """Kill the child if it still runs, and release the ring and the pipes."""
        self._resources.close()
        self._failure = StorageError("the export is closed")


def _write(make: Callable[[], Iterable[bytes]], ring: mmap.mmap, written: int, freed: int) -> None:
    """Write the export's pieces into the shared ring buffer; runs in the child process."""
    for number, piece in enumerate(export_pieces(make())):
        if number >= SLOTS and not os.read(freed, 1):
            return  # The node has closed the export.
        start = number % SLOTS * EXPORT_PIECE_BYTES_MAX
        ring[start : start + len(piece)] = piece
        os.write(written, _LENGTH.pack(len(piece)))
    os.write(written, _LENGTH.pack(0))
