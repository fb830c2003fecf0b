"""The keys under a prefix as the page lists them: a few at a time, each with the beginning of its value.

A node can leave values out, but cannot shorten them. So the keys are read without values, and a value is read only if
it has changed since it was last shown. An open page thus costs the leader little for any number of keys, and for long
values that stay.
"""

import codecs
import re
from collections import OrderedDict
from itertools import chain, islice
from typing import Any, NamedTuple
from urllib.parse import quote

import msgspec

from zraft.client.asynchronous import AsyncClient
from zraft.client.lock_holders import is_lock_key
from zraft.errors import InvalidRequest
from zraft.gateway.ui import shown_text
from zraft.machines.kv import commands
from zraft.machines.kv.commands import KeyValue, Range, end_of_prefix
from zraft.text import size_text

ROWS = 25
"""How many keys are shown at a time, apart from those of locks and elections."""
SPAN_MAX = 5_000
"""How many keys a page covers at most, if it leaves out those of locks and elections."""
ROWS_MAX = 250
"""How many it covers at most if it shows them."""
TEXT_BYTES = 240
"""How much of a text value is shown."""
BINARY_BYTES = 24
"""How much of a binary value is shown."""
DECODED_BYTES_MAX = 256 * 1_024
"""A longer value is not tried as msgpack: the event loop would wait for that."""
READ_BYTES = commands.PAGE_BYTES_MAX
"""A request stops reading values when their total reaches this size. The page asks again for the rest."""
KEPT_MAX = 2_000
"""For how many values the beginning is cached."""
_CONTROL = re.compile(rb"[\x00-\x08\x0b\x0c\x0e-\x1a\x1c-\x1f]")
_ESCAPE = re.compile(
    r"\\(?:x(?P<byte>[0-9a-fA-F]{2})|[\\nrt]|u(?![dD][89a-fA-F])[0-9a-fA-F]{4}|U00(?:0[1-9a-fA-F]|10)[0-9a-fA-F]{4})"
)


class _Shown(NamedTuple):
    """The cached beginning of a value, with its mod revision."""

    revision: int
    value: dict[str, Any] | None


_UNREAD = _Shown(0, None)


class _Span(NamedTuple):
    """The keys that one page covers, without their values."""

    entries: list[KeyValue]
    next: bytes | None
    """The key that follows them; None at the end of the range."""
    total: int
    """How many keys the range has; 0 if it was read backwards."""


class KeyList:
    """Lists keys for all pages."""

    def __init__(self, store: AsyncClient) -> None:
        self._store = store
        self._kept: OrderedDict[bytes, _Shown] = OrderedDict()
        """The cache, by key; the least recently shown first."""

    async def meant(self, text: str, start: bytes) -> bytes:
        """Return the prefix that was typed. Backslashes begin escapes only if no key has the prefix as it is."""
        plain = text.encode()
        escaped = typed(text.replace(r"\\", r"\\\\"))  # The page never doubles a backslash, so two stay two.
        if start or escaped == plain:
            return escaped if start and not start.startswith(plain) else plain
        found = await self._store.kv.read(Range(plain, end_of_prefix(plain), limit=1, keys_only=True, uncounted=True))
        return plain if found.entries else escaped

    async def page(self, prefix: bytes, start: bytes, *, back: bool, fold: bool = False) -> dict[str, Any]:
        """Return the keys from `start` on, how many there are, and how many come before them.

        Only keys with `prefix` count. If there are none from `start` on, the last ones are returned. With `back`,
        return the keys before `start` instead, or the last ones if `start` is empty. The answer has ``start`` and
        ``next`` in percent-encoding.

        The keys of locks and elections come on top of `ROWS` others. With `fold`, they get no rows.
        """
        if start and not start.startswith(prefix):
            raise InvalidRequest("start must begin with prefix")
        low = prefix or b"\0"  # A zero byte is the lowest key.
        high = end_of_prefix(prefix)
        keys_max = SPAN_MAX if fold else ROWS_MAX
        if back:
            earlier = await self._span(low, start or high, keys_max, descending=True)
            start = b"" if earlier.next is None else earlier.entries[-1].key
        span = await self._span(start or low, high, keys_max, descending=False)
        listed = [entry for entry in span.entries if not (fold and _is_lock(entry))]
        if start and not listed and span.next is None and not back:
            return await self.page(prefix, b"", back=True, fold=fold)
        count_before = (await self._store.kv.read(Range(low, start, count_only=True))).count if start else 0
        return {
            "rows": await self._rows(listed),
            "covered": len(span.entries),
            "of_locks": sum(map(_is_lock, span.entries)),
            "before": count_before,
            "count": count_before + span.total,
            "start": quote(start),
            "next": None if span.next is None else quote(span.next),
        }

    async def _span(self, low: bytes, high: bytes, keys_max: int, *, descending: bool) -> _Span:
        """Return the keys at one end of a range: `ROWS` ordinary ones, and those of locks around them."""
        limit = ROWS + 1
        while True:
            query = Range(low, high, limit=limit, descending=descending, keys_only=True, uncounted=descending)
            found = await self._store.kv.read(query)
            ordinary = [at for at, entry in enumerate(found.entries) if not _is_lock(entry)]
            if len(ordinary) > ROWS or not found.more or limit > keys_max:
                break
            limit = min(8 * limit, keys_max + 1)
        end = ordinary[ROWS] if len(ordinary) > ROWS else keys_max
        return _Span(found.entries[:end], found.entries[end].key if end < len(found.entries) else None, found.count)

    async def _rows(self, listed: list[KeyValue]) -> list[dict[str, Any]]:
        """Return the rows of entries that were read without their values. Past `READ_BYTES`, rows get no value."""
        entries = {entry.key: entry for entry in listed}
        shown = {key: self._kept.get(key, _UNREAD) for key in entries}
        missing = [entry for entry in listed if shown[entry.key].revision != entry.mod_revision]
        read_bytes = 0
        while missing and read_bytes < READ_BYTES:
            # Begin with the stalest key. Otherwise a long value that changes often would starve the keys after it.
            first = min(missing, key=lambda entry: shown[entry.key].revision).key
            oldest = min(entry.mod_revision for entry in missing)
            # From that key to the last missing one, read only the entries that have changed since `oldest`.
            query = Range(first, missing[-1].key + b"\0", limit=ROWS, uncounted=True, changed=(oldest, 0))
            # This is one answer of the node, which ends at `PAGE_BYTES_MAX`; `kv.read` would go on.
            found = commands.decode_found(await self._store.query(commands.MACHINE, commands.encode(query)))
            for entry in found.entries:
                read_bytes += len(entry.value)
                if entry.key in entries:
                    entries[entry.key] = entry
                    shown[entry.key] = _Shown(entry.mod_revision, beginning(entry.value))
            # What is left are the keys before this read, and those after the point at which its answer ended.
            missing = [each for each in missing if each.key < first or (found.next and each.key >= found.next)]
        self._keep(shown)
        return [_row(entry, shown[key]) for key, entry in entries.items()]

    def _keep(self, shown: dict[bytes, _Shown]) -> None:
        for key, each in shown.items():
            self._kept[key] = each
            self._kept.move_to_end(key)
        while len(self._kept) > KEPT_MAX:
            self._kept.popitem(last=False)


def _is_lock(entry: KeyValue) -> bool:
    return is_lock_key(entry.key, entry.lease)


def _row(entry: KeyValue, shown: _Shown) -> dict[str, Any]:
    return {
        "key": shown_text.shown(entry.key),
        "address": f"kv/?key={quote(entry.key)}",  # Browsers and proxies change paths with // or .. in them.
        "value": shown.value if shown.revision == entry.mod_revision else None,
        "create_revision": entry.create_revision,
        "mod_revision": entry.mod_revision,
        "version": entry.version,
        "lease": f"{entry.lease:x}" if entry.lease else None,
        "is_lock": _is_lock(entry),
    }


def beginning(value: bytes) -> dict[str, Any]:
    """Return the beginning of a value as text, decoded msgpack or hexadecimal, and the value's full size."""
    head = value[:TEXT_BYTES]
    size = size_text(len(value))
    try:
        text = codecs.getincrementaldecoder("utf-8")().decode(head, final=head == value)  # Never half a character.
    except UnicodeDecodeError:
        text = None
    if text is not None and not _CONTROL.search(head):
        # A single ASCII byte is also a number in msgpack, so both readings are shown. A digit can only be text,
        # because zraft's client never encodes a number as such a byte.
        also = {"as_msgpack": str(value[0])} if len(value) == 1 and not value.isdigit() else {}
        return {"text": shown_text.shown(text), "is_binary": False, "is_cut": head != value, "size": size, **also}
    if (decoded := _from_msgpack(value)) is not None:
        is_cut = len(decoded) > TEXT_BYTES
        first = shown_text.shown(decoded[:TEXT_BYTES])
        return {"text": first, "is_binary": True, "is_msgpack": True, "is_cut": is_cut, "size": size}
    digits = value[:BINARY_BYTES].hex(" ")
    return {"text": digits, "is_binary": True, "is_cut": len(value) > BINARY_BYTES, "size": size}


def _from_msgpack(value: bytes) -> str | None:
    """Return the beginning of a decoded value, a little more than is shown; None unless all of it is msgpack."""
    if len(value) > DECODED_BYTES_MAX:
        return None
    try:
        msgspec.msgpack.decode(value, type=msgspec.Raw)  # First, since decoding trusts the lengths that a value claims.
        characters = chain.from_iterable(shown_text.literal(msgspec.msgpack.decode(value)))
        return "".join(islice(characters, TEXT_BYTES + 1))
    except msgspec.MsgspecError, ValueError, TypeError, OverflowError, RecursionError:
        return None


def typed(text: str) -> bytes:
    """Return the key that `printable` shows as `text`.

    A backslash that begins none of its escapes stands for itself.
    """

    def meant(escape: re.Match[str]) -> str:
        if escape["byte"]:
            return bytes.fromhex(escape["byte"]).decode("utf-8", "surrogateescape")
        return escape[0].encode().decode("unicode_escape")

    return _ESCAPE.sub(meant, text).encode("utf-8", "surrogateescape")
