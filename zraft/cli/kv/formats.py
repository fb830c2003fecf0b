"""Entries of the key-value store as JSON: what zraft prints, and the files that ``zraft kv import`` reads.

======  ============================================  ==========================================================
format  written by                                    looks like
======  ============================================  ==========================================================
zraft   ``zraft kv export``, ``zraft kv list --json``  ``[{"key": TEXT, "value_base64": BASE64}]``
etcd    ``etcdctl get -w json``                       ``{"header": {}, "kvs": [{"key": BASE64, "value": BASE64}]}``
consul  ``consul kv export``                          ``[{"key": TEXT, "flags": 0, "value": BASE64}]``
======  ============================================  ==========================================================

Each is one JSON document, so a file that was cut off is never valid.
"""

import base64
import codecs
import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from enum import StrEnum
from typing import Annotated, Any, BinaryIO, NamedTuple

import msgspec

from zraft.client.lock_holders import is_closed_singleton
from zraft.config.schema import Limits
from zraft.errors import ConfigError
from zraft.machines.kv.commands import LEASE_S_MAX, KeyValue, printable, why_invalid
from zraft.named_files import GZIP

_CHUNK_BYTES = 1 << 20
_JSON_PER_BYTE_MAX = 6
r"""A byte takes at most this much JSON: ``\u0000``."""
_KEY_SHOWN_MAX = 64
_WRITERS = "zraft kv export, zraft kv list --json, etcdctl get -w json or consul kv export"


class Format(StrEnum):
    """The program whose format a file has."""

    ZRAFT = "zraft"
    ETCD = "etcd"
    CONSUL = "consul"


class TtlKeys(StrEnum):
    """What an import does with keys that have a TTL."""

    KEEP = "keep"
    SKIP = "skip"


class Contents(NamedTuple):
    """What a file has to import."""

    format: Format
    values: dict[bytes, bytes]
    """By their keys, in the order of the file."""
    leased: set[bytes]
    """The keys that belonged to a running program: those with a lease, and those of singletons that were closing."""
    flagged: int
    """How many keys had flags of Consul, for which the store has no place."""
    ttls_ms: Mapping[bytes, int | None] = frozendict()
    """The keys that had a TTL, each with the time that it had left; None if the file lacks that."""


class _Entry(msgspec.Struct, gc=False):
    """An entry in any of the formats."""

    key: str | None = None
    key_base64: str | None = None
    value: str | None = None
    value_base64: str | None = None
    lease: int | str = 0
    deadline_ms: int = 0
    ttl_ms: Annotated[int, msgspec.Meta(ge=0, le=LEASE_S_MAX * 1_000)] | None = None
    flags: int | None = None


class _EtcdAnswer(msgspec.Struct):
    """Etcd leaves out each field that is empty, false or 0."""

    header: dict[str, Any] | None = None
    kvs: list[msgspec.Raw] | None = None
    more: bool = False
    count: int = 0


_decode_document = msgspec.json.Decoder(list[msgspec.Raw] | _EtcdAnswer).decode
_decode_entry = msgspec.json.Decoder(_Entry).decode


def shown(entry: KeyValue) -> dict[str, Any]:
    """Return an entry for JSON."""
    return {
        **field("key", entry.key),
        **field("value", entry.value),
        "create_revision": entry.create_revision,
        "mod_revision": entry.mod_revision,
        "version": entry.version,
        **({"lease": f"{entry.lease:x}"} if entry.lease else {}),
        **({"deadline_ms": entry.deadline_ms} if entry.deadline_ms else {}),
    }


def field(name: str, raw: bytes) -> dict[str, str]:
    """Return bytes as a field for JSON; those that are not UTF-8 become base64, and the name ends in ``_base64``."""
    try:
        return {name: raw.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(raw).decode()}


def exported(entries: Iterable[KeyValue], time_ms: Callable[[KeyValue], int | None] = lambda _: None) -> Iterator[str]:
    """Yield the text of an export in pieces: an array with one entry to a line, in ASCII, which any shell passes on.

    `time_ms` gets each entry with a TTL, and returns the cluster time of the export; None if that is unknown.
    """
    is_first = True
    for entry in entries:
        fields = shown(entry)
        if entry.deadline_ms and (now_ms := time_ms(entry)) is not None:
            fields["ttl_ms"] = max(0, entry.deadline_ms - now_ms)
        yield ("[\n" if is_first else ",\n") + json.dumps(fields)
        is_first = False
    yield "[]\n" if is_first else "\n]\n"


def read(file: BinaryIO, limits: Limits, named: Format | None = None) -> Contents:
    """Read and check a whole file; raise `ConfigError` at the first fault.

    The format is detected unless it is `named`.
    """
    file_format, entries = _entries(_utf8(file, limits), named)
    values: dict[bytes, bytes] = {}
    leased = set()
    ttls_ms = {}
    flagged_count = 0
    has_values = False
    for number, raw in enumerate(entries, 1):
        where = f"entry {number:,}"
        try:
            entry = _decode_entry(raw)
            # An array may be of zraft or of Consul. The first entry decides, since only Consul has flags.
            file_format = file_format or (Format.ZRAFT if entry.flags is None else Format.CONSUL)
            key = _key(entry, file_format)
            where += f", key {printable(key[:_KEY_SHOWN_MAX])}" if key else ""
            value = _value(entry, file_format)
        except (msgspec.DecodeError, ValueError) as error:
            raise ConfigError(f"{where}: {error}") from None
        if why := why_invalid(key, value, limits.key_bytes_max, limits.value_bytes_max):
            raise ConfigError(f"{where}: {why}")
        if values.setdefault(key, value) != value:
            raise ConfigError(f"{where}: an earlier entry gives this key another value; remove one of them")
        if entry.lease or (entry.deadline_ms and is_closed_singleton(KeyValue(key, value, 0, 0, 0))):
            leased.add(key)
        if entry.deadline_ms or entry.ttl_ms is not None:
            ttls_ms[key] = entry.ttl_ms
        if entry.flags:
            flagged_count += 1
        if entry.value is not None:
            has_values = True
    if file_format is Format.ETCD and named is None and values and not has_values:
        raise ConfigError("no key has a value, as with etcdctl get --keys-only; if all are empty, add --format etcd")
    return Contents(file_format or Format.ZRAFT, values, leased, flagged_count, ttls_ms)


def _utf8(file: BinaryIO, limits: Limits) -> bytearray:
    """Return the text of a file as UTF-8; stop reading once it is clear that it cannot be imported."""
    chunk = file.read(_CHUNK_BYTES)
    if chunk.startswith(GZIP):
        raise ConfigError("it is compressed with gzip; unpack it: gunzip < FILE | zraft kv import -")
    if chunk.lstrip(b"\xef\xbb\xbf\xfe\xff\0 \t\r\n")[:1] not in (b"[", b"{"):  # After any byte order mark.
        what = "it is not a JSON array or object" if chunk.strip() else "it is empty"
        raise ConfigError(f"{what}; give the output of {_WRITERS}")
    encoding = json.detect_encoding(chunk)
    decoder = codecs.getincrementaldecoder(encoding)()
    text = bytearray()
    try:
        while chunk:
            text += decoder.decode(chunk).encode()
            if len(text) > _JSON_PER_BYTE_MAX * limits.store_bytes_max + _CHUNK_BYTES:
                raise ConfigError(
                    f"it is too long for a quota of {limits.store_bytes_max:,} bytes (limits.store_bytes_max)"
                )
            chunk = file.read(_CHUNK_BYTES)
    except UnicodeDecodeError:
        raise ConfigError(f"it is not valid {encoding.removesuffix('-sig').upper()}; save it as UTF-8") from None
    undecoded_bytes = decoder.getstate()[0]
    if undecoded_bytes:
        raise ConfigError("it is cut off within a character; export it again")
    return text


def _entries(text: bytearray, named: Format | None) -> tuple[Format | None, list[msgspec.Raw]]:
    """Return the format, if it is known without a look at the entries, and the JSON of each entry."""
    try:
        document = _decode_document(text)
    except (msgspec.DecodeError, RecursionError) as error:
        if "truncated" in str(error):
            raise ConfigError("it is cut off; export it again") from None
        raise ConfigError(f"{error}; give the output of {_WRITERS}") from None
    if isinstance(document, list):
        return named, document
    if (document.header is None and document.kvs is None) or named not in (None, Format.ETCD):
        raise ConfigError(f"it is an object, and not an array of entries; give the output of {_WRITERS}")
    if document.more or (document.kvs is None and document.count):
        raise ConfigError("etcd has left out keys; run etcdctl get without --limit and --count-only")
    return Format.ETCD, document.kvs or []


def _key(entry: _Entry, found: Format) -> bytes:
    if found is Format.ZRAFT:
        return _text_or_base64("key", entry.key, entry.key_base64)
    if entry.key is None:
        raise ValueError("it has no key")
    return _base64("key", entry.key) if found is Format.ETCD else entry.key.encode()


def _value(entry: _Entry, found: Format) -> bytes:
    if entry.flags is not None and found is not Format.CONSUL:
        raise ValueError(f"it has flags, as in the format of consul, but the file has that of {found}")
    if found is Format.ZRAFT:
        return _text_or_base64("value", entry.value, entry.value_base64)
    if entry.value_base64 is not None:
        raise ValueError(f"it has value_base64, as in the format of zraft, but the file has that of {found}")
    return _base64("value", entry.value or "")


def _text_or_base64(name: str, text: str | None, encoded: str | None) -> bytes:
    if text is not None and encoded is None:
        return text.encode()
    if text is None and encoded is not None:
        return _base64(f"{name}_base64", encoded)
    raise ValueError(f"it needs either {name} or {name}_base64")


def _base64(name: str, encoded: str) -> bytes:
    try:
        return base64.b64decode(encoded, validate=True)
    except ValueError:
        raise ValueError(f"its {name} is not base64") from None
