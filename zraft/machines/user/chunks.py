"""Calls `snapshot` and `restore` of a user's machine, and reports a failure with the machine's name and the line.

Whatever the machine raises counts as a bug in it: its OSError does not mean that the disk has failed, nor its
DecodeError that the snapshot is damaged. Only MemoryError passes through, since it depends on the node.
"""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from itertools import chain, islice

from zraft.errors import StorageError
from zraft.machines.classes import is_adapter
from zraft.machines.failures import describe_error, reraise_ctrl_c
from zraft.machines.machine import StateMachine
from zraft.machines.user.tracebacks import definition_of, locate_error, place_of, with_place

_BYTES = bytes | bytearray | memoryview


class SnapshotFailed(StorageError):
    """A machine's `snapshot` has failed. The node continues, and keeps its log."""

    def __init__(self, machine: str, why: str) -> None:
        super().__init__(f"the state machine {machine} cannot write its snapshot: {why}")
        self.machine = machine
        self.why = why


class RestoreFailed(StorageError):
    """A machine's `restore` has failed. The node exits, and a supervisor does not start it again."""

    def __init__(self, machine: str, why: str) -> None:
        super().__init__(
            f"the state machine {machine} cannot restore its snapshot: {why}; the data is intact:"
            " correct the class, and try again"
        )
        self.why = why


def chunks_of(name: str, machine: StateMachine) -> Iterator[bytes]:
    """Call `snapshot` now, and return its chunks that are not empty; plain bytes count as one chunk.

    Raises
    ------
    SnapshotFailed
        Now, or while the chunks are read.
    """
    with _failure_of(name, machine):
        given: object = machine.snapshot()
    if given is None or isinstance(given, str):
        raise _not_bytes(name, machine, "None" if given is None else "a str")
    chunks = _checked(name, machine, [given] if isinstance(given, _BYTES) else given)
    # If `snapshot` is a generator, none of its code has run yet. Read the first chunk now, so that the generator starts
    # on the current state, and not on the state at the time when the caller reads the chunks.
    first = list(islice(chunks, 1))
    return chain(first, chunks)


def _checked(name: str, machine: StateMachine, given: object) -> Iterator[bytes]:
    """Yield the non-empty chunks that `snapshot` has returned, as bytes; raise `SnapshotFailed` for anything else."""
    try:
        chunks: Iterator[object] = iter(given)  # type: ignore[call-overload]
    except TypeError as error:
        raise _not_bytes(name, machine, f"an object of the type {type(given).__name__}") from error
    while True:
        with _failure_of(name, machine):
            chunk = next(filter(None, chunks), None)  # The next chunk that is not empty.
        if chunk is None:
            return
        try:
            data = chunk if isinstance(chunk, bytes) else bytes(memoryview(chunk))  # type: ignore[arg-type]
        except TypeError as error:
            raise _not_bytes(name, machine, f"a chunk of the type {type(chunk).__name__}") from error
        yield data


@contextmanager
def _failure_of(name: str, machine: StateMachine) -> Iterator[None]:
    """Turn an exception of the machine into `SnapshotFailed`."""
    try:
        yield
    except MemoryError:
        raise
    except BaseException as error:
        reraise_ctrl_c(error)
        raise SnapshotFailed(name, _located(error, machine)) from error


def _located(error: BaseException, machine: StateMachine) -> str:
    """Return the text of an exception, with its source location.

    In a `Replicated` class no line of the user may have run; then it is the location of the class.
    """
    if is_adapter(machine) and not place_of(error):
        return with_place(describe_error(error), definition_of(type(machine.state)))
    return locate_error(error)


def _not_bytes(name: str, machine: StateMachine, what: str) -> SnapshotFailed:
    method = with_place("snapshot()", definition_of(machine.snapshot))
    return SnapshotFailed(name, f"{method} has returned {what}, but must return bytes, or chunks of bytes")


def restore(name: str, machine: StateMachine, chunks: Iterable[bytes]) -> None:
    """Give a machine its chunks.

    Raises
    ------
    RestoreFailed
        The machine has raised an exception, or has not read all chunks. An error of `chunks` itself is raised as it is.
    """
    source = _ChunkIterator(chunks)
    try:
        machine.restore(source)
    except MemoryError:
        raise
    except BaseException as error:
        reraise_ctrl_c(error)
        source.raise_failure()
        had_chunks = source.count or next(source, None)  # Read, or still unread.
        hint = "" if had_chunks else "; it got no chunks, which mean the empty state"
        raise RestoreFailed(name, f"{_located(error, machine)}{hint}") from error
    source.raise_failure()
    if next(source, None) is not None:
        method = with_place("restore()", definition_of(machine.restore))
        raise RestoreFailed(name, f'{method} has left chunks unread; b"".join(chunks) reads all')


class _ChunkIterator:
    """Chunks that remember their own failure, so that a machine can neither hide it nor be blamed for it."""

    def __init__(self, chunks: Iterable[bytes]) -> None:
        self._chunks = iter(chunks)
        self._failure: Exception | None = None
        self.count = 0
        """How many chunks were read."""

    def __iter__(self) -> _ChunkIterator:
        return self

    def __next__(self) -> bytes:
        try:
            chunk = next(self._chunks, None)
        except Exception as error:
            self._failure = error
            raise
        if chunk is None:
            raise StopIteration
        self.count += 1
        return chunk

    def raise_failure(self) -> None:
        if self._failure is not None:
            raise self._failure
