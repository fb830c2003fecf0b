"""Encodes and decodes columns of scalars: numbers, strings, times and the like."""

import functools
import zoneinfo
from collections.abc import Callable, Iterable, Sequence
from datetime import date, time, timedelta, timezone, tzinfo
from decimal import Decimal
from ipaddress import IPv4Address, IPv4Interface, IPv4Network, IPv6Address, IPv6Interface, IPv6Network
from itertools import compress, count, repeat
from operator import attrgetter
from pathlib import PosixPath, PurePosixPath
from typing import Any, NamedTuple
from uuid import UUID

import msgspec
from msgspec import inspect as types
from msgspec.msgpack import Decoder, Ext

from zraft.machines.failures import MissingZone
from zraft.machines.replicated import models
from zraft.machines.replicated.codec.table import ABSENT, Absent, Column, Unreadable, encode
from zraft.machines.replicated.real_time import Real

PLAIN_KIND = "plain"
"""The kind of a column of `PLAIN` values."""
LARGE_KIND = "large"
"""The same if one of them is an int beyond 64 bits. Each int is then written as a list of its hex string."""
ABSENT_KIND = "absent"
TIMES = ("datetime", "time")
Zone = str | tuple[timedelta, str | None] | None
"""The key of a ZoneInfo, or the offset and name of a timezone."""


class Scalar(NamedTuple):
    """How the values of one type are written and read. Writing raises ValueError with what cannot be kept."""

    kind: str
    write: Callable[[Sequence[Any]], bytes]
    read: Callable[[msgspec.Raw], list[Any]]
    described_as: type = types.CustomType
    """The class by which `msgspec.inspect` describes this type."""
    examples: tuple[str, ...] = ()
    """Sample values, only for a type that msgspec and zraft 0.11 lack. Such a type is stored as its `str`."""


class _Times(msgspec.Struct, array_like=True, gc=False):
    """A column of times, or of datetimes."""

    times: list[time]
    folded: list[int]
    """The positions of the times with ``fold=1``."""
    zones: list[Zone]
    """The distinct zones."""
    zone_numbers: list[int]
    """For each value, the position of its zone in `zones`."""
    dates: list[Real.date] = []


def write_plain(values: Sequence[Any]) -> tuple[str, bytes]:
    """Encode a column of primitives; return its kind and its data."""
    try:
        try:
            return PLAIN_KIND, encode(values)
        except OverflowError:
            return LARGE_KIND, encode([[hex(each)] if type(each) is int else each for each in values])
    except UnicodeEncodeError:
        raise ValueError("a str with a lone surrogate; use bytes") from None


def _read_large(data: msgspec.Raw) -> list[Any]:
    return [int(each[0], 16) if type(each) is list else each for each in _read_plain(data)]


def zone_of(zone: tzinfo | None) -> Zone:
    """Return the serializable form of a time zone; raise ValueError if a node could not recreate it."""
    if zone is None:
        return None
    if type(zone) is timezone:
        offset, *name = zone.__getinitargs__()  # type: ignore[attr-defined]
        given_name = name[0] if name else None
        return offset, given_name
    if type(zone) is zoneinfo.ZoneInfo and zone.key in zone_keys():
        return zone.key
    if is_pydantic_zone(zone):
        return zone.utcoffset(None) or timedelta(0), None
    raise foreign_zone(zone)


def is_pydantic_zone(zone: object) -> bool:
    """Return whether a zone is the fixed offset of a time that pydantic has parsed."""
    return type(zone).__module__.startswith("pydantic_core")


def foreign_zone(zone: object) -> ValueError:
    """Return the error for an unsupported time zone."""
    return ValueError(f"a time in the zone {zone!r:.40}; use zoneinfo.ZoneInfo with an IANA name, or datetime.timezone")


def missing_zones(columns: Iterable[Column]) -> list[str]:
    """Return the zones in some columns that this host lacks."""
    zones = (zone for each in columns if each.kind in TIMES for zone in _decode_times(each.data).zones)
    return [each for each in zones if isinstance(each, str) and each not in zone_keys()]


def _zone(zone: Zone) -> tzinfo | None:
    """Recreate a time zone from the result of `zone_of`."""
    if isinstance(zone, tuple):  # An offset, and a name or None.
        return timezone(zone[0]) if zone[1] is None else timezone(zone[0], zone[1])
    if zone is not None and zone not in zone_keys():  # Otherwise the name would pick a module of tzdata to import.
        raise Unreadable(str(MissingZone(zone)))
    return None if zone is None else zoneinfo.ZoneInfo(zone)


@functools.cache
def zone_keys() -> frozenset[str]:
    """Return the names of this host's time zones."""
    return frozenset(zoneinfo.available_timezones())


def _write_times(values: Sequence[Any], times: list[time], dates: list[date]) -> bytes:
    """Encode a column of times or datetimes; `times` and `dates` are their parts without a zone."""
    given = list(map(attrgetter("tzinfo"), values))
    zones: dict[Zone, int] = {}  # Equal zones may be several objects, which must not change the bytes.
    distinct = dict(zip(map(id, given), given, strict=True))
    # By the id of each zone object: the position of its zone in `zones`.
    numbers = {key: zones.setdefault(zone_of(each), len(zones)) for key, each in distinct.items()}
    folded = list(compress(count(), map(attrgetter("fold"), values)))
    return encode(_Times(times, folded, list(zones), list(map(numbers.__getitem__, map(id, given))), dates))


def _read_times(data: msgspec.Raw, *, has_dates: bool) -> list[Any]:
    column = _decode_times(data)
    for position in column.folded:
        column.times[position] = column.times[position].replace(fold=1)
    zones = map([_zone(each) for each in column.zones].__getitem__, column.zone_numbers)
    if has_dates:
        return list(map(Real.datetime.combine, column.dates, column.times, zones, strict=False))
    return [each.replace(tzinfo=zone) for each, zone in zip(column.times, zones, strict=True)]


def time_rows(data: msgspec.Raw) -> Iterable[tuple[Any, ...]]:
    """Return time, date, fold and zone of each value in a column of times."""
    column = _decode_times(data)
    folds = map(set(column.folded).__contains__, count())
    zones = map(column.zones.__getitem__, column.zone_numbers)
    return zip(column.times, column.dates or repeat(None), folds, zones, strict=False)


def _native(kind: Any, described_as: type) -> Scalar:
    """Return the encoder and decoder for a type that msgspec round-trips, given its annotation."""
    return Scalar(kind.__name__, encode, Decoder(list[kind]).decode, described_as)


def _as_bytes(kind: Any, described_as: type) -> Scalar:
    """Return the encoder and decoder for a type that is stored as bytes."""
    read = Decoder(list[bytes]).decode
    return Scalar(
        kind.__name__,
        lambda values: encode(list(map(bytes, values))),
        lambda data: [*map(kind, read(data))],
        described_as,
    )


def _as_text(kind: Any, *examples: str, name: str = "", text_of: Callable[[Any], str] = str) -> Scalar:
    """Return the encoder and decoder for a type that is stored as text, and that `kind` creates from it."""
    read = Decoder(list[bytes]).decode
    return Scalar(
        name or kind.__name__,
        lambda values: encode([text_of(each).encode(errors="surrogatepass") for each in values]),
        lambda data: [kind(each.decode(errors="surrogatepass")) for each in read(data)],
        examples=examples,
    )


def _single(kind: str, value: object) -> Scalar:
    """Return the encoder and decoder for a type with only one value. Its column has a zero byte for each."""
    read = Decoder(bytes).decode
    return Scalar(kind, lambda values: encode(bytes(len(values))), lambda data: [value] * len(read(data)))


_read_plain = Decoder(list).decode
_decode_times = Decoder(_Times).decode
SCALARS: dict[type, Scalar] = {
    bytearray: _native(bytearray, types.ByteArrayType),
    Decimal: _native(Decimal, types.DecimalType),
    UUID: _native(UUID, types.UUIDType),
    Real.date: _native(Real.date, types.DateType),
    timedelta: _native(timedelta, types.TimeDeltaType),
    Ext: _native(Ext, types.ExtType),
    memoryview: _as_bytes(memoryview, types.MemoryViewType),
    msgspec.Raw: _as_bytes(msgspec.Raw, types.RawType),
    PurePosixPath: _as_text(PurePosixPath, "a", "a/b.txt", "/c"),
    PosixPath: _as_text(PosixPath, "a", "a/b.txt", "/c"),
    IPv4Address: _as_text(IPv4Address, "192.0.2.1", "192.0.2.2", "198.51.100.1"),
    IPv6Address: _as_text(IPv6Address, "2001:db8::1", "2001:db8::2", "::1"),
    IPv4Network: _as_text(IPv4Network, "192.0.2.0/30", "198.51.100.0/28"),
    IPv6Network: _as_text(IPv6Network, "2001:db8::/126", "::/127"),
    IPv4Interface: _as_text(IPv4Interface, "192.0.2.1/30", "198.51.100.1/28"),
    IPv6Interface: _as_text(IPv6Interface, "2001:db8::1/126", "::1/127"),
    msgspec.UnsetType: _single("unset", msgspec.UNSET),
    Absent: _single(ABSENT_KIND, ABSENT),
    Real.datetime: Scalar(
        "datetime",
        lambda values: _write_times(
            values, list(map(Real.datetime.time, values)), list(map(Real.datetime.date, values))
        ),
        functools.partial(_read_times, has_dates=True),
        types.DateTimeType,
    ),
    time: Scalar(
        "time",
        lambda values: _write_times(values, [each.replace(tzinfo=None) for each in values], []),
        functools.partial(_read_times, has_dates=False),
        types.TimeType,
    ),
}
"""The encoder and decoder of each scalar type, except the primitives in `PLAIN`."""
_URLS = ("https://example.com/", "http://example.org/a?b=c")
_PYDANTIC_SCALARS = {
    name: _as_text(functools.partial(models.from_text, name), *examples, name=name, text_of=models.as_text)
    for name, examples in {"AnyUrl": _URLS, "AnyHttpUrl": _URLS, "HttpUrl": _URLS, "SecretStr": ("a", "b" * 12)}.items()
}
"""The same for the types of pydantic, by name, since most programs do not import it."""
READERS = {
    PLAIN_KIND: _read_plain,
    LARGE_KIND: _read_large,
    **{each.kind: each.read for each in (*SCALARS.values(), *_PYDANTIC_SCALARS.values())},
}
"""The decoding function for each kind of scalar column."""


def is_url_or_secret(kind: Any) -> bool:
    """Return whether a class is one of pydantic's scalars, which zraft 0.12 lacks."""
    return getattr(kind, "__name__", "") in _PYDANTIC_SCALARS and kind.__module__ in (
        "pydantic.networks",
        "pydantic.types",
    )


def is_textual(kind: Any) -> bool:
    """Return whether a class is a scalar that msgspec lacks, and that is stored as text."""
    return bool(SCALARS[kind].examples) if kind in SCALARS else is_url_or_secret(kind)


def scalar_of(kind: type) -> Scalar:
    """Return the encoder and decoder of a type; raise KeyError if it is no scalar."""
    return _PYDANTIC_SCALARS[kind.__name__] if is_url_or_secret(kind) else SCALARS[kind]
