"""Entries of the key-value store as JSON: what zraft prints, and the files that ``zraft kv import`` reads.

======  ============================================  ==========================================================
format  written by                                    looks like
======  ============================================  ==========================================================
zraft   ``zraft kv export``, ``zraft kv list --json``  ``[{"key": TEXT, "value_base64": BASE64}]``
etcd    ``etcdctl get -w json``                       ``{"header": {}, "kvs": [{"key": BASE64, "value": BASE64}]}``
consul  ``consul kv export``                          ``[{"key": TEXT, "flags": 0, "value": BASE64}]``
consul  ``GET /v1/kv/?recurse``                       ``[{"Key": TEXT, "Flags": 0, "Value": BASE64}]``
======  ============================================  ==========================================================

Each is one JSON document, so a file that was cut off is never valid. An array gets its format from the fields of
its entries. If those fit several formats, in which the file means different things, the user must name one.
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
_NO_NUMBER = (0, "0", "")
_WRITERS = "zraft kv export, zraft kv list --json, etcdctl get -w json or consul kv export"


class Format(StrEnum):
    """The program whose format a file has."""

    ZRAFT = "zraft"
    ETCD = "etcd"
    CONSUL = "consul"


_REVISIONS = ("create_revision", "mod_revision", "version")
_CONSUL_API = frozendict(Key="key", Value="value", Flags="flags", Session="lease")
"""What the HTTP API of Consul calls the fields of `_Entry`."""
_CONSUL_UNUSED = ("CreateIndex", "ModifyIndex", "LockIndex", "Namespace", "Partition", "namespace", "partition")
_FIELDS = frozendict(
    {
        Format.ZRAFT: {"key", "key_base64", "value", "value_base64", "lease", "deadline_ms", "ttl_ms", *_REVISIONS},
        Format.ETCD: {"key", "value", "lease", *_REVISIONS},
        Format.CONSUL: {"key", "value", "flags", *_CONSUL_API, *_CONSUL_UNUSED},
    }
)
"""The fields that an entry of each format can have."""
_EXPORT_ORDER = ("key", "value", *_REVISIONS)
"""How an entry of zraft's export begins. One of etcd has the same fields, but its value follows the revisions."""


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


class _EtcdAnswer(msgspec.Struct, forbid_unknown_fields=True):
    """Etcd leaves out each field that is empty, false or 0. Over HTTP, it writes numbers as text."""

    header: dict[str, Any] | None = None
    kvs: list[msgspec.Raw] | None = None
    more: bool = False
    count: int | str = 0


_decode_document = msgspec.json.Decoder(list[msgspec.Raw] | dict[str, msgspec.Raw]).decode
_decode_fields = msgspec.json.Decoder(dict[str, Any]).decode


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
    file_format = file_format or _format_of(entries)
    values: dict[bytes, bytes] = {}
    leased = set()
    ttls_ms = {}
    flagged_count = 0
    has_values = False
    for number, raw in enumerate(entries, 1):
        where = f"entry {number:,}"
        try:
            entry = _entry(_fields(raw), file_format)
            key = _key(entry, file_format)
            where += f", key {printable(key[:_KEY_SHOWN_MAX])}" if key else ""
            value = _value(entry, file_format)
        except (msgspec.DecodeError, ValueError, RecursionError) as error:
            raise ConfigError(f"{where}: {error}") from None
        if why := why_invalid(key, value, limits.key_bytes_max, limits.value_bytes_max):
            raise ConfigError(f"{where}: {why}")
        if values.setdefault(key, value) != value:
            raise ConfigError(f"{where}: an earlier entry gives this key another value; remove one of them")
        if entry.lease not in _NO_NUMBER or (entry.deadline_ms and is_closed_singleton(KeyValue(key, value, 0, 0, 0))):
            leased.add(key)
        if entry.deadline_ms or entry.ttl_ms is not None:
            ttls_ms[key] = entry.ttl_ms
        if entry.flags:
            flagged_count += 1
        if entry.value is not None:
            has_values = True
    if file_format is Format.ETCD and named is None and values and not has_values:
        raise ConfigError("no key has a value, as with etcdctl get --keys-only; if all are empty, add --format etcd")
    return Contents(file_format, values, leased, flagged_count, ttls_ms)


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
    if document.keys().isdisjoint(("header", "kvs")) or named not in (None, Format.ETCD):
        raise ConfigError(f"it is an object, and not an array of entries; give the output of {_WRITERS}")
    try:
        answer = msgspec.json.decode(text, type=_EtcdAnswer)
    except (msgspec.DecodeError, RecursionError) as error:
        raise ConfigError(f"{error}; give the output of {_WRITERS}") from None
    if answer.more or (answer.kvs is None and answer.count not in _NO_NUMBER):
        raise ConfigError("etcd has left out keys; run etcdctl get without --limit and --count-only")
    return Format.ETCD, answer.kvs or []


def _format_of(entries: list[msgspec.Raw]) -> Format:
    """Return the format of an array; raise `ConfigError` if it has another meaning in another format."""
    possible = set(Format)
    are_keys_base64 = True
    are_values_base64 = True
    has_values = False
    for raw in entries:
        try:
            fields = _fields(raw)
        except msgspec.DecodeError, ValueError, RecursionError:
            return Format.ZRAFT  # No format has such an entry, and `read` reports it.
        possible = {each for each in possible if fields.keys() <= _FIELDS[each]}
        if len(possible) <= 1:
            return possible.pop() if possible else _nearest_format(fields)
        if tuple(fields)[: len(_EXPORT_ORDER)] == _EXPORT_ORDER:
            return Format.ZRAFT
        are_keys_base64 = are_keys_base64 and _is_base64(fields.get("key") or None)
        are_values_base64 = are_values_base64 and _is_base64(fields.get("value") or "")
        has_values = has_values or bool(fields.get("value"))
    others = []
    if Format.CONSUL in possible and are_values_base64 and has_values:
        others.append("--format consul if its values are base64")
    if entries and are_keys_base64 and are_values_base64:
        others.append("--format etcd if its keys and values are base64")
    if others:
        raise ConfigError(
            f"it fits several formats; add --format zraft to store the text as it is, or {', or '.join(others)}"
        )
    return Format.ZRAFT


def _nearest_format(fields: dict[str, Any]) -> Format:
    """Return the format that has most of these fields, so that an error names one of the others."""
    return max(Format, key=lambda each: len(fields.keys() & _FIELDS[each]))


def _fields(raw: msgspec.Raw) -> dict[str, Any]:
    """Return the fields of an entry, in their order. Flags that are null, as jq makes up, count as missing."""
    fields = _decode_fields(raw)
    if fields.get("flags") is None:
        fields.pop("flags", None)
    return fields


def _entry(fields: dict[str, Any], found: Format) -> _Entry:
    """Return the entry with these fields; raise ValueError if its format lacks one, which would be lost."""
    for name in fields:
        if name in _FIELDS[found]:
            continue
        if other := next((each for each in Format if name in _FIELDS[each]), None):
            raise ValueError(f"it has {name}, as in the format of {other}, but the file has that of {found}")
        raise ValueError(
            f"it has the unknown field {name[:_KEY_SHOWN_MAX]!r}; remove it, or use a field of zraft kv export, such as"
            " ttl_ms for a TTL"
        )
    if found is Format.CONSUL:
        for name, own_name in _CONSUL_API.items():
            if name in fields and own_name in fields:
                raise ValueError(f"it has both {name} and {own_name}; remove one of them")
        fields = {_CONSUL_API.get(name, name): value for name, value in fields.items() if value is not None}
    return msgspec.convert(fields, _Entry)


def _key(entry: _Entry, found: Format) -> bytes:
    if found is Format.ZRAFT:
        return _text_or_base64("key", entry.key, entry.key_base64)
    if entry.key is None:
        raise ValueError("it has no key")
    return _base64("key", entry.key) if found is Format.ETCD else entry.key.encode()


def _value(entry: _Entry, found: Format) -> bytes:
    if found is Format.ZRAFT:
        return _text_or_base64("value", entry.value, entry.value_base64)
    return _base64("value", entry.value or "")


def _text_or_base64(name: str, text: str | None, encoded: str | None) -> bytes:
    if text is not None and encoded is None:
        return text.encode()
    if text is None and encoded is not None:
        return _base64(f"{name}_base64", encoded)
    raise ValueError(f"it needs either {name} or {name}_base64")


def _base64(name: str, encoded: str) -> bytes:
    try:
        return base64.b64decode(encoded, validate=True, ignorechars=b"\r\n")  # Consul and etcd allow wrapped lines.
    except ValueError:
        raise ValueError(f"its {name} is not base64") from None


def _is_base64(text: object) -> bool:
    if not isinstance(text, str):
        return False
    try:
        _base64("text", text)
    except ValueError:
        return False
    return True
