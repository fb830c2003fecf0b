"""Computes the digests of a node's state in a forked child, so that the event loop can go on meanwhile.

Digests are hashes of the state machines at one log index. Nodes compare them to detect that their states have diverged.
"""

import mmap
from collections.abc import Callable

import msgspec

from zraft.node.disk.snapshot_child import SnapshotChild
from zraft.raft.types import Index
from zraft.storage.write_queue import Unsaved
from zraft.wire.comparison import Digests

NICENESS = 10
"""The niceness of the child process: less than for a snapshot, since a person waits.

Beside a busy node, the child gets a tenth of a core, not a seventieth.
"""
_RESULT_BYTES = 1 << 20
"""Room for the digests of thousands of machines. Only the pages that are written take memory."""
_LENGTH_BYTES = 4


class ForkedDigester:
    """A `Digester` that computes state digests in a forked child process. Only for the main thread."""

    def __init__(self) -> None:
        self._at: Index = 0
        """The log index of the state whose digests were last requested."""
        self._running: tuple[SnapshotChild, mmap.mmap] | None = None
        """The child, and the shared memory for its result."""
        self._failure = ""
        """Why no child could be started."""

    def begin(self, at: Index, make: Callable[[], Digests]) -> None:
        """Fork a child that calls `make`, which returns the digests of the state at the log index `at`."""
        self._end(SnapshotChild.abandon)
        self._at = at
        try:
            result = mmap.mmap(-1, _RESULT_BYTES)  # With -1, this is shared memory without a file.
            self._running = SnapshotChild(lambda: _write(result, make()), NICENESS), result
        except OSError as error:
            self._failure = f"cannot start a process: {error.strerror}"

    def take(self) -> Digests | None:
        """Return the digests, or why there are none; None while the child runs."""
        if self._running is None:
            return Digests(self._at, failure=self._failure)
        child, result = self._running
        if not child.has_ended():
            return None
        failure = child.outcome()
        if failure is not None:
            return Digests(
                self._at, failure=f"has failed: {failure.reason if isinstance(failure, Unsaved) else failure}"
            )
        length = int.from_bytes(result[:_LENGTH_BYTES])
        if not length:
            return Digests(self._at, failure="has failed: a state machine has ended the process")
        return msgspec.msgpack.decode(result[_LENGTH_BYTES : _LENGTH_BYTES + length], type=Digests)

    def wait(self, within_s: float) -> None:
        """Wait at most `within_s` for the child process to finish the digests."""
        if self._running is not None:
            self._running[0].wait(within_s)

    def cancel(self) -> None:
        """Kill the child if there is one, and release its resources."""
        self._end(SnapshotChild.close)

    def _end(self, end_child: Callable[[SnapshotChild], None]) -> None:
        """End the child with `end_child`, if there is one, and release the shared memory."""
        if self._running is not None:
            child, result = self._running
            end_child(child)
            result.close()
        self._running = None


def _write(result: mmap.mmap, digests: Digests) -> None:
    """Write the digests into the shared memory, after their length; runs in the child."""
    data = msgspec.msgpack.encode(digests)
    result.write(len(data).to_bytes(_LENGTH_BYTES) + data)
