"""The columns of values that contain nothing: numbers, texts, times and the like."""

import functools
import zoneinfo
from collections.abc import Callable, Sequence
from datetime import date, datetime, time, timedelta, timezone, tzinfo
from decimal import Decimal
from itertools import compress, count
from operator import attrgetter
from typing import Any, NamedTuple
from uuid import UUID

import msgspec
from msgspec.msgpack import Decoder, Ext

from zraft.machines.replicated.codec.table import ABSENT, Absent, Unreadable, encode

PLAIN_KIND, LARGE_KIND = "plain", "large"
"""The kinds of a column of `PLAIN` values; the second has an int beyond 64 bits."""
ABSENT_KIND = "absent"
Zone = str | tuple[timedelta, str | None] | None
"""The key of a ZoneInfo, or the offset and name of a timezone."""


class Scalar(NamedTuple):
    """How the values of one type are written and read. Writing raises ValueError with what cannot be kept."""

    kind: str
    write: Callable[[Sequence[Any]], bytes]
    read: Callable[[msgspec.Raw], list[Any]]


class _Times(msgspec.Struct, array_like=True, gc=False):
    """A column of times, or of datetimes."""

    times: list[time]
    folded: list[int]
    """The positions of those with ``fold=1``."""
    zones: list[Zone]
    zone_numbers: list[int]
    dates: list[date] = []


def write_plain(values: Sequence[Any]) -> tuple[str, bytes]:
    """Return the kind and data of a column of `PLAIN` values."""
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
    """Return all that makes up a time zone; raise ValueError if a node could not make it again."""
    if zone is None:
        return None
    if type(zone) is timezone:
        offset, *name = zone.__getinitargs__()  # type: ignore[attr-defined]
        return offset, name[0] if name else None
    if type(zone) is zoneinfo.ZoneInfo and zone.key in _zone_keys():
        return zone.key
    raise ValueError(f"a time in the zone {zone!r:.40}; use zoneinfo.ZoneInfo with an IANA name, or datetime.timezone")


def _zone(zone: Zone) -> tzinfo | None:
    if isinstance(zone, tuple):
        return timezone(zone[0]) if zone[1] is None else timezone(zone[0], zone[1])
    if zone is not None and zone not in _zone_keys():  # Otherwise the name would pick a module of tzdata to import.
        raise Unreadable(f"this host lacks the time zone {zone!r:.40}; install tzdata")
    return None if zone is None else zoneinfo.ZoneInfo(zone)


@functools.cache
def _zone_keys() -> frozenset[str]:
    return frozenset(zoneinfo.available_timezones())


def _write_times(values: Sequence[Any], times: list[time], dates: list[date]) -> bytes:
    given = list(map(attrgetter("tzinfo"), values))
    zones: dict[Zone, int] = {}  # Equal zones may be several objects, which must not show.
    distinct = dict(zip(map(id, given), given, strict=True))
    numbers = {key: zones.setdefault(zone_of(each), len(zones)) for key, each in distinct.items()}
    folded = list(compress(count(), map(attrgetter("fold"), values)))
    return encode(_Times(times, folded, list(zones), list(map(numbers.__getitem__, map(id, given))), dates))


def _read_times(data: msgspec.Raw, *, has_dates: bool) -> list[Any]:
    column = _decode_times(data)
    for position in column.folded:
        column.times[position] = column.times[position].replace(fold=1)
    zones = map([_zone(each) for each in column.zones].__getitem__, column.zone_numbers)
    if has_dates:
        return list(map(datetime.combine, column.dates, column.times, zones))
    return [each.replace(tzinfo=zone) for each, zone in zip(column.times, zones, strict=True)]


def _native(kind: Any) -> Scalar:
    """Return the column of a type that msgspec keeps, given its hint."""
    return Scalar(kind.__name__, encode, Decoder(list[kind]).decode)


def _as_bytes(kind: Any) -> Scalar:
    read = Decoder(list[bytes]).decode
    return Scalar(kind.__name__, lambda values: encode(list(map(bytes, values))), lambda data: [*map(kind, read(data))])


def _single(kind: str, value: object) -> Scalar:
    read = Decoder(bytes).decode
    return Scalar(kind, lambda values: encode(bytes(len(values))), lambda data: [value] * len(read(data)))


_read_plain = Decoder(list).decode
_decode_times = Decoder(_Times).decode
SCALARS: dict[type, Scalar] = {
    **{kind: _native(kind) for kind in (bytearray, Decimal, UUID, date, timedelta, Ext)},
    **{kind: _as_bytes(kind) for kind in (memoryview, msgspec.Raw)},
    msgspec.UnsetType: _single("unset", msgspec.UNSET),
    Absent: _single(ABSENT_KIND, ABSENT),
    datetime: Scalar(
        "datetime",
        lambda values: _write_times(values, list(map(datetime.time, values)), list(map(datetime.date, values))),
        functools.partial(_read_times, has_dates=True),
    ),
    time: Scalar(
        "time",
        lambda values: _write_times(values, [each.replace(tzinfo=None) for each in values], []),
        functools.partial(_read_times, has_dates=False),
    ),
}
"""By type, for all but the `PLAIN` ones."""
READERS = {each.kind: each.read for each in SCALARS.values()} | {PLAIN_KIND: _read_plain, LARGE_KIND: _read_large}
"""By the kind of a column."""
