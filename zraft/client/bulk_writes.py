"""Writes of many keys, for `DistDict.update` and `DistDict.clear`.

The timeout of a call starts when it is submitted. So the calls are submitted in groups, the *windows*, each after the
one before is answered. The timeout then limits each window instead of the whole operation.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from zraft.client.calls.call import Call
from zraft.client.calls.caller import Caller
from zraft.client.kv import KeyValueClient
from zraft.client.transactions import Compare, Delete
from zraft.errors import AccessDenied, InvalidRequest, KeyRefused, OutcomeUnknown, StoreFull, Unavailable, ZraftError
from zraft.machines.kv import commands
from zraft.machines.kv.commands import KeyValue

WINDOW_COUNT_MAX = 2_048
WINDOW_BYTES_MAX = 2 << 20
"""The maximum payload size of a window. A single write may be larger."""
RANGE_COUNT_MIN = 128
"""Fewer adjacent keys are deleted by name, because each range takes a round trip of its own."""


class KeyWrite(NamedTuple):
    """The put or the delete of one key."""

    key: str | bytes
    value: bytes | None
    """None for a delete."""
    call: Call[int]
    """Not submitted yet. Its result is the store's revision."""


class BulkWrite:
    """One operation on `total` keys. `on_written` gets the key, the value and the revision of each confirmed write."""

    def __init__(
        self, caller: Caller, total: int, on_written: Callable[[str | bytes, bytes | None, int], None]
    ) -> None:
        self._caller = caller
        self._total = total
        self._on_written = on_written
        self._written = 0
        self._refusal: ZraftError | None = None
        """The first error that concerns only its own key."""
        self._failure: ZraftError | None = None
        """The error that stops the operation, such as a timeout."""

    def run(self, writes: Iterable[KeyWrite]) -> None:
        """Send the writes in order. Continue after a refused key, but stop after any other error."""
        for window in _windows(writes, lambda write: len(write.call.payload)):
            self._wait_for(self._submit(window))
            if self._failure is not None:
                break
        self._raise_error()

    def delete(self, keys: Iterable[bytes]) -> None:
        """Delete keys by name."""
        self.run(map(_removal, keys))

    def delete_ranges(self, ranges: Iterable[list[KeyValue]]) -> None:
        """Delete the keys of the entries and no others, at a lower cost than `delete`.

        Each list must have all entries of a key range as of one revision, in order.
        """
        remaining: list[KeyValue] = []
        for entries in ranges:
            for window in _windows(entries, lambda entry: len(entry.key) + len(entry.value)):
                if len(window) < RANGE_COUNT_MIN or not self._delete_if_unchanged(window):
                    remaining += window
                self._raise_error()
        self.delete(entry.key for entry in remaining)

    def _delete_if_unchanged(self, entries: list[KeyValue]) -> bool:
        """Delete a range unless it has a newer key, which may be that of a lock; return whether it was deleted."""
        start = entries[0].key
        end = entries[-1].key + b"\0"  # The first key after the last entry, since the end is exclusive.
        newest = max(entry.mod_revision for entry in entries)
        unchanged = Compare(start, "mod_revision", "<", newest + 1, end=end)
        try:
            done = KeyValueClient(self._caller).transaction(when=[unchanged], then=[Delete(start, end=end)])
        except InvalidRequest:  # Other clients may have filled the range beyond what a transaction can examine.
            return False
        except ZraftError as error:
            self._record(error)
            return False
        if done.succeeded:
            self._written += len(entries)
            for entry in entries:
                self._on_written(entry.key, None, done.revision)
        return done.succeeded

    def _raise_error(self) -> None:
        """Raise the error of the whole operation, if there is one."""
        error = self._failure or self._refusal
        if error is None:
            return
        progress = f"the cluster confirmed the change of {self._written:,} of {self._total:,} keys"
        # `Unavailable` would tell the caller that nothing has changed.
        if self._written and isinstance(error, Unavailable):
            raise OutcomeUnknown(f"{progress}, and then was unavailable; repeat the call to change the rest") from error
        error.add_note(progress)
        raise error

    def _submit(self, window: list[KeyWrite]) -> list[KeyWrite]:
        """Submit the writes, and return those that the client accepted."""
        submitted = []
        for write in window:
            try:
                self._caller.submit(write.call)
            except ZraftError as error:
                self._record(error)
            else:
                submitted.append(write)
        return submitted

    def _wait_for(self, window: list[KeyWrite]) -> None:
        for key, value, call in window:
            try:
                revision = call.result() if call.done() else self._caller.wait(call)
            except ZraftError as error:
                self._record(error)
            else:
                self._written += 1
                self._on_written(key, value, revision)

    def _record(self, error: ZraftError) -> None:
        """Remember an error, as the refusal of one key or as the failure of the whole operation."""
        is_refusal = isinstance(error, InvalidRequest | StoreFull | AccessDenied) and not isinstance(error, KeyRefused)
        # `Unavailable` promises that nothing changed, so it must not hide a write with an unknown outcome.
        takes_precedence = isinstance(self._failure, Unavailable) and not isinstance(error, Unavailable)
        if is_refusal:
            self._refusal = self._refusal or error
        elif self._failure is None or takes_precedence:
            self._failure = error


def _removal(key: bytes) -> KeyWrite:
    """Return the delete of a key. Unlike `KeyValueClient.delete`, it reports the revision, which a cache needs."""
    return KeyWrite(key, None, Call(commands.MACHINE, commands.encode(commands.Delete(key)), _read_delete_revision))


def _read_delete_revision(result: bytes) -> int:
    return commands.decode_deleted(result).revision


def _windows[Part](parts: Iterable[Part], size_of: Callable[[Part], int]) -> Iterator[list[Part]]:
    """Split writes or entries into windows within both limits."""
    window: list[Part] = []
    size = 0
    for part in parts:
        length = size_of(part)
        is_full = len(window) == WINDOW_COUNT_MAX or size + length > WINDOW_BYTES_MAX
        if window and is_full:
            yield window
            window = []
            size = 0
        window.append(part)
        size += length
    if window:
        yield window
