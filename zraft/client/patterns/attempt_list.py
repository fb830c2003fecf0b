"""The last attempt of each `Once`, from three sources: its success, its `AttemptRecord`, and the holder of its lock.

A success outranks the others. The holder tells a running attempt from an interrupted one. It also stands in for a
record that has expired during the work, or that was never written.
"""

from enum import StrEnum
from typing import NamedTuple

from zraft.client.client import Client
from zraft.client.lock_holders import ATTEMPT_SUFFIX, ONCE, Contender, read_note
from zraft.client.patterns.attempts import AttemptRecord, read_record
from zraft.machines.kv.commands import Range, end_of_prefix, once_key, once_name


class AttemptResult(StrEnum):
    """What has become of an attempt."""

    SUCCEEDED = "succeeded"
    FAILED = "failed"
    RUNNING = "running"
    INTERRUPTED = "interrupted"
    """It has neither an end nor the lock."""


class LastAttempt(NamedTuple):
    """What is known of the last attempt for a name; None stands for what is not."""

    name: bytes
    result: AttemptResult
    host: str | None = None
    pid: int | None = None
    started_ms: int | None = None
    ended_ms: int | None = None
    exit_code: int | None = None
    error: str = ""
    attempts: int | None = None
    is_done: bool = False
    """Whether the key of the success exists, so that the work is skipped."""


def last_attempts(client: Client, prefix: bytes = b"") -> list[LastAttempt]:
    """Return the last attempt for each name that begins with `prefix`, in the order of the names."""
    # The locks are read before the records. So a record that is still open has not simply ended in between.
    revision = client.kv.revision()
    queued = [each for each in client.locks() if each.kind == ONCE and each.name.startswith(prefix)]
    holders = {each.name: each for each in queued if each.holds}
    live_tokens = {each.token for each in queued}
    successes: dict[bytes, bytes] = {}
    records: dict[bytes, AttemptRecord] = {}
    for entry in client.kv.read(Range(once_key(prefix), end_of_prefix(once_key(prefix)))).entries:
        name = once_name(entry.key.removesuffix(ATTEMPT_SUFFIX))
        if name is None:
            continue
        if not entry.key.endswith(ATTEMPT_SUFFIX):
            successes[name] = entry.value
        elif (record := read_record(entry.value)) is not None:
            records[name] = record
            if entry.mod_revision > revision:  # It may have joined the queue after the locks were read.
                live_tokens.add(record.token)
    return [
        _succeeded(name, successes[name], records.get(name))
        if name in successes
        else _not_done(name, records.get(name), holders.get(name), live_tokens)
        for name in sorted({*successes, *records, *holders})
    ]


def _succeeded(name: bytes, success: bytes, record: AttemptRecord | None) -> LastAttempt:
    """Describe the attempt that has written the value `success`. The record may be of another attempt."""
    found = LastAttempt(name, AttemptResult.SUCCEEDED, exit_code=0, is_done=True)
    if (note := read_note(success)) is None:  # A user has written the key.
        return found
    found = found._replace(host=note.host, pid=note.pid, ended_ms=note.since_ms)
    if record is None or record.token > note.token:
        return found
    if record.token < note.token:
        return found._replace(attempts=record.next_number)
    return found._replace(started_ms=record.started_ms, attempts=record.attempts)


def _not_done(
    name: bytes, record: AttemptRecord | None, holder: Contender | None, live_tokens: set[int]
) -> LastAttempt:
    """Describe the last attempt for a name that has no success, but a record or a holder."""
    if holder is not None and (record is None or record.token < holder.token):
        number = None if record is None else record.next_number
        return LastAttempt(name, AttemptResult.RUNNING, holder.host, holder.pid, holder.since_ms, attempts=number)
    assert record is not None, "the name has a record or a holder"
    if record.ended_ms is None:
        result = AttemptResult.RUNNING if record.token in live_tokens else AttemptResult.INTERRUPTED
    else:
        result = AttemptResult.SUCCEEDED if record.exit_code == 0 else AttemptResult.FAILED
    return LastAttempt(
        name,
        result,
        record.host,
        record.pid,
        record.started_ms,
        record.ended_ms,
        record.exit_code,
        record.error,
        record.attempts,
    )
