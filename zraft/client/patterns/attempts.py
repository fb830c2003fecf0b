"""The record of the last attempt at the work of a `Once`, which ``zraft once --list`` shows.

The record only informs. So it has a key and transactions of its own, nothing waits long for it, and a write that fails
is only logged. Each write demands the lock, so that an earlier holder cannot replace the record of a later one.
"""

import os
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from typing import Annotated, Any, NamedTuple

import msgspec

from zraft.client.calls.call import Call
from zraft.client.calls.caller import Caller
from zraft.client.calls.operations import Program, Wait, described, operation, read_nothing
from zraft.client.kv import KeyValueClient
from zraft.client.leases import has_happened, lock_log
from zraft.client.lock_holders import WallMs, attempt_key, host_name, wall_ms
from zraft.client.locks import Waiter
from zraft.client.patterns.exit_callbacks import is_failure
from zraft.client.transactions import Compare, Put, encoded, expiring
from zraft.errors import ZraftError
from zraft.machines.kv.commands import MACHINE, printable
from zraft.wire.decoding import from_json

KEEP_MS = 30 * 86_400_000
"""How long a record lasts if the success is kept for ever."""
WRITE_S = 0.5
"""How long the caller waits for a write. It continues afterwards, ahead of the lock's release in the same session."""


class AttemptEnd(NamedTuple):
    """How an attempt has ended."""

    exit_code: int | None = None
    """0 only for a success; None for a failure that has no exit code."""
    error: str = ""
    """The class of the exception, if any. Its message is left out, since that may have secrets."""


SUCCESS = AttemptEnd(0)


class AttemptRecord(msgspec.Struct, omit_defaults=True):
    """The JSON value of an `attempt_key`."""

    host: str
    pid: int
    token: int
    """The fencing token, which identifies the attempt."""
    attempts: Annotated[int, msgspec.Meta(ge=1)]
    """The number of this attempt, counted since the last success."""
    started_ms: WallMs
    ended_ms: WallMs | None = None
    exit_code: int | None = None
    error: str = ""

    @property
    def next_number(self) -> int:
        """The number of the attempt after this one."""
        return 1 if self.exit_code == 0 else self.attempts + 1


def read_record(data: bytes) -> AttemptRecord | None:
    """Decode a value as an `AttemptRecord`; return None if it is not a valid one."""
    try:
        return from_json(data, AttemptRecord)
    except msgspec.MsgspecError, ValueError, RecursionError:
        return None


def failure_of(error: BaseException | None) -> AttemptEnd | None:
    """Return how a block has failed that ends with `error`; None if it has succeeded."""
    if not is_failure(error):
        return None
    if isinstance(error, SystemExit) and isinstance(error.code, int) and error.code:
        return AttemptEnd(int(error.code))
    return AttemptEnd(error=type(error).__name__)


class AttemptRecorder:
    """Records the attempt of `waiter`, which holds the lock.

    It asks for the previous record at once. The answer arrives while the caller checks whether the work is done.
    """

    def __init__(self, caller: Caller, name: bytes, waiter: Waiter, keep_ms: int) -> None:
        self.waiter = waiter
        self._caller = caller
        self._name = name
        self._keep_ms = keep_ms or KEEP_MS
        self._previous: Future[bytes | None] = caller.submit(described(KeyValueClient(caller).get)(attempt_key(name)))
        self._started_ms = 0

    @operation
    def begin(self) -> Program[None]:
        """Record that the work begins now."""
        self._started_ms = wall_ms()
        yield from self._write("start", self._record())

    @operation
    def end(self, how: AttemptEnd) -> Program[None]:
        """Record that the work has ended now, unless the lock is lost."""
        if not has_happened(self.waiter.lease.lost):
            ended_ms = max(self._started_ms, wall_ms())
            yield from self._write("end", msgspec.structs.replace(self._record(), ended_ms=ended_ms, **how._asdict()))

    def _record(self) -> AttemptRecord:
        """Return the record without an end. If the previous one cannot be read, the count begins again."""
        is_answered = self._previous.done() and self._previous.exception() is None
        previous = read_record(self._previous.result() or b"") if is_answered else None
        number = 1 if previous is None else previous.next_number
        return AttemptRecord(host_name(), os.getpid(), self.waiter.token, number, self._started_ms)

    def _write(self, what: str, record: AttemptRecord) -> Program[None]:
        holds = Compare(self.waiter.key, "create_revision", "=", self.waiter.token)
        put = Put(attempt_key(self._name), msgspec.json.encode(record))
        call: Call[None] = Call(MACHINE, expiring(self._keep_ms, encoded([holds], [put], [])), read_nothing)
        call.start()  # So that neither a cancellation nor the end of a wait withdraws it.
        call.add_done_callback(partial(_log_failure, self._name, what))
        try:
            self._caller.submit(call)
        except ZraftError as error:  # For example, the client is closed.
            call.fail_queued(error)
        with suppress(ZraftError):  # `_log_failure` reports it.
            yield Wait(call, WRITE_S)


def _log_failure(name: bytes, what: str, write: Future[Any]) -> None:
    if (error := write.exception()) is not None:
        lock_log.warning("once %s: zraft once --list may lack the %s of this attempt: %s", printable(name), what, error)
