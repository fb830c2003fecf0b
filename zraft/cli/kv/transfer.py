"""``zraft kv export`` and ``import``: moves many keys out of the store and into it. `formats` has the files."""

import os
import shlex
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

import msgspec

from zraft import named_files
from zraft.admin.fencing import is_fence
from zraft.cli.common import streams
from zraft.cli.kv import formats
from zraft.cli.kv.formats import Contents, Format, TtlKeys
from zraft.client.client import Client
from zraft.client.lock_holders import is_attempt_key
from zraft.client.transactions import Put, end_of_prefix
from zraft.config.schema import Limits
from zraft.errors import (
    AccessDenied,
    Compacted,
    ConfigError,
    OutcomeUnknown,
    SessionExpired,
    StoreFull,
    Unavailable,
    ZraftError,
)
from zraft.machines.kv.commands import OPERATIONS_MAX, KeyValue, Range, printable
from zraft.machines.kv.keyspace import size_of_entry

PAGE_KEYS = 256
"""How many entries an export keeps in memory."""
BATCH_BYTES = 1 << 20
"""A transaction of an import ends with the entry that reaches this size, so that other clients need not wait long."""
PROGRESS_EVERY_S = 2.0


class Imported(NamedTuple):
    """What an import has done."""

    format: Format
    imported: int
    left_out: int


class _Write(NamedTuple):
    """A key to import."""

    key: bytes
    value: bytes
    ttl_ms: int
    """0 for none."""


class _ClusterTime:
    """The cluster time of an export, which is asked for once, at the first key with a TTL."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._time_ms: int | None = None
        self._has_asked = False

    def __call__(self, entry: KeyValue) -> int | None:
        if not self._has_asked:
            self._has_asked = True
            self._time_ms = self._from_status() or self._from_ttl(entry)
            if self._time_ms is None:
                streams.say("note: the leader did not report its time, so the import of this file needs --ttl-keys")
        return self._time_ms

    def _from_status(self) -> int:
        """Return the leader's time; 0 if it does not answer, or has a version that does not report it."""
        return max((status.time_ms for status in self._client.status().values() if status is not None), default=0)

    def _from_ttl(self, entry: KeyValue) -> int | None:
        """Derive the time from the TTL of a key, at the cost of one write; None if the key has changed."""
        with suppress(AccessDenied):  # A client key that only reads can still export.
            left_s = self._client.kv.time_left(entry.key)
            if left_s is not None and self._client.kv.entry(entry.key) == entry:
                return entry.deadline_ms - round(left_s * 1_000)
        return None


class _Progress:
    """Counts keys, and prints the count to standard error every `PROGRESS_EVERY_S`."""

    def __init__(self, verb: str, total: int) -> None:
        self._verb = verb
        self._total = total
        self.done = 0
        self._printed_at_s = time.monotonic()

    def add(self, count: int) -> None:
        """Count more keys as done."""
        self.done += count
        if self.done < self._total and time.monotonic() - self._printed_at_s >= PROGRESS_EVERY_S:
            self._printed_at_s = time.monotonic()
            streams.say(f"note: {self}")

    def __str__(self) -> str:
        return f"{self._verb} {self.done:,} of {keys_text(self._total)}"


def keys_text(count: int) -> str:
    """Return a number of keys for a sentence."""
    return "1 key" if count == 1 else f"{count:,} keys"


def export(client: Client, prefix: bytes, revision: int | None) -> None:
    """Print all entries whose keys begin with `prefix`, as they were at `revision`, or are now.

    The records of the attempts of `once` are left out, since they describe this cluster's past.
    """
    # Revision 0 means now. All later pages are read at the revision of the first, which also has the total count.
    query = Range(prefix, end_of_prefix(prefix), revision or 0, PAGE_KEYS)
    first = client.kv.read(query)
    query = msgspec.structs.replace(query, revision=revision or first.revision, uncounted=True)
    progress = _Progress("exported", first.count)

    def entries() -> Iterator[KeyValue]:
        page = first
        while True:
            kept = [entry for entry in page.entries if not is_attempt_key(entry.key)]
            yield from kept
            progress.add(len(kept))
            if page.next is None:
                return
            page = client.kv.read(msgspec.structs.replace(query, key=page.next))

    named_files.make_private()
    try:
        sys.stdout.writelines(formats.exported(entries(), _ClusterTime(client)))
    except Compacted as error:
        raise Unavailable(
            f"the export is incomplete: revision {query.revision} was compacted meanwhile; run it again, and raise"
            " limits.history_bytes_max if the store changes that fast"
        ) from error
    except Unavailable as error:
        raise Unavailable(f"the export is incomplete: {error}") from error
    sys.stdout.flush()
    streams.say(f"note: exported {keys_text(progress.done)} at revision {query.revision}")
    if prefix and not progress.done:
        word = shlex.quote(os.fsdecode(prefix))
        file = "FILE" if prefix.endswith(b"/") else word
        streams.say(f"note: no key has the prefix {word}; to write all keys to a file: zraft kv export > {file}")


def import_file(
    client: Client,
    path: str,
    named: Format | None,
    *,
    with_leased: bool,
    with_fences: bool = False,
    ttl_keys: TtlKeys | None = None,
) -> Imported:
    """Check the whole file, and then write its keys; ``-`` is standard input."""
    limits = client.limits
    assert limits is not None, "a client with a configuration knows the limits"
    contents = _read(path, limits, named)
    leased = set() if with_leased else contents.leased
    attempts = set(filter(is_attempt_key, contents.values))  # Files of other commands than the export have them.
    fences = set() if with_fences else _fences(contents)
    unwanted = leased | attempts | fences
    ttls_ms = {key: ttl_ms for key, ttl_ms in contents.ttls_ms.items() if key not in unwanted}
    unknown = sum(ttl_ms is None and key not in contents.leased for key, ttl_ms in ttls_ms.items())
    if unknown and ttl_keys is None:
        raise ConfigError(
            f"nothing was imported: the file lacks the time left of {keys_text(unknown)} with a TTL; export it again,"
            " or add --ttl-keys keep to store such keys for good, or --ttl-keys skip to leave them out"
        )
    skipped = {key for key, ttl_ms in ttls_ms.items() if ttl_keys is TtlKeys.SKIP or ttl_ms == 0}
    left_out = unwanted | skipped
    writes = [
        _Write(key, value, ttls_ms.get(key) or 0) for key, value in contents.values.items() if key not in left_out
    ]
    needed = sum(size_of_entry(each.key, len(each.value), 0, each.ttl_ms) for each in writes)
    if needed > limits.store_bytes_max:
        raise StoreFull(
            f"these keys need {needed:,} bytes, and the quota is {limits.store_bytes_max:,} (limits.store_bytes_max);"
            " nothing was imported"
        )
    _write(client, writes)
    if leased:
        streams.say(f"note: left out {keys_text(len(leased))} with a lease; --leased imports them, to stay for good")
    if attempts:
        streams.say(f"note: left out {keys_text(len(attempts))} with the last attempt of a once")
    if fences:
        streams.say(
            f"note: left out {keys_text(len(fences))} of zraft fence, such as {printable(min(fences))}, since tokens"
            " start over in another cluster; --fences imports them"
        )
    if skipped:
        which = "with a TTL" if ttl_keys is TtlKeys.SKIP else "whose TTL had ended"
        streams.say(f"note: left out {keys_text(len(skipped))} {which}")
    if contents.flagged:
        streams.say(f"note: left out the flags of {keys_text(contents.flagged)}; zraft has no flags")
    return Imported(contents.format, len(writes), len(left_out))


def _read(argument: str, limits: Limits, named: Format | None) -> Contents:
    path = named_files.path_of(argument)
    try:
        with named_files.reading(path) as file:
            return formats.read(file, limits, named)
    except OSError as error:
        why = f"it cannot be read: {error.strerror}"
    except MemoryError:
        why = "it does not fit into memory; export it in parts, by prefix"
    except ConfigError as error:
        why = str(error)
    raise ConfigError(f"{named_files.input_name(path)}: nothing was imported: {why}")


def _fences(contents: Contents) -> set[bytes]:
    """Return the keys with the tokens of ``zraft fence``. In the files of other stores, such keys are the user's."""
    if contents.format is not Format.ZRAFT:
        return set()
    return {key for key, value in contents.values.items() if is_fence(key, value)}


def _write(client: Client, writes: list[_Write]) -> None:
    """Write one batch after the other, so that what is confirmed is always the beginning of the file."""
    progress = _Progress("imported the first", len(writes))
    advice = "the same import can be repeated"
    try:
        for batch in _batches(writes):
            if any(each.ttl_ms for each in batch):
                _write_with_ttls(client, batch, progress)
            else:
                client.kv.transaction(then=[Put(each.key, each.value) for each in batch])
                progress.add(len(batch))
    except KeyboardInterrupt:
        streams.say(f"{progress}, and perhaps up to {OPERATIONS_MAX} more; {advice}")
        raise
    except (OutcomeUnknown, SessionExpired) as error:
        raise OutcomeUnknown(f"{progress}, and perhaps up to {OPERATIONS_MAX} more; {advice}: {error}") from error
    except ZraftError as error:
        stopped = ZraftError(f"{progress}; {advice}. For the rest: {error}")
        # The exit code of `Unavailable` promises that nothing was changed, which is wrong after the first batch.
        is_partial = isinstance(error, Unavailable) and progress.done
        stopped.exit_code = OutcomeUnknown.exit_code if is_partial else error.exit_code
        raise stopped from error


def _write_with_ttls(client: Client, batch: list[_Write], progress: _Progress) -> None:
    """Submit a put for each key, since a transaction has only one TTL; raise the first error."""
    futures = [client.kv.submit_put(key, value, ttl_s=ttl_ms / 1_000 or None) for key, value, ttl_ms in batch]
    errors = [future.exception() for future in futures]
    confirmed = next((at for at, error in enumerate(errors) if error is not None), len(errors))
    progress.add(confirmed)
    if rest := errors[confirmed:]:
        if isinstance(rest[0], Unavailable) and not all(isinstance(each, Unavailable) for each in rest):
            raise OutcomeUnknown(str(rest[0])) from rest[0]  # Later keys may be written.
        futures[confirmed].result()


def _batches(writes: list[_Write]) -> Iterator[list[_Write]]:
    batch: list[_Write] = []
    size = 0
    for write in writes:
        batch.append(write)
        size += len(write.key) + len(write.value)
        if len(batch) == OPERATIONS_MAX or size >= BATCH_BYTES:
            yield batch
            batch = []
            size = 0
    if batch:
        yield batch
