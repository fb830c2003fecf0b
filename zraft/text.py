"""Text for terminals: text from outside made safe to print, and times as people write them."""

import json
import os
import re
from bisect import bisect_left
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime, time, timedelta

_CONTROLS = {code: f"\\x{code:02x}" for code in (*range(32), *range(127, 160)) if chr(code) not in "\t\n"}
"""A table for `str.translate` that escapes all control characters but tab and newline."""
_ONE_LINE = _CONTROLS | {ord("\n"): "\\n", ord("\t"): " "} | {code: f"\\u{code:04x}" for code in (0x2028, 0x2029)}
"""The same, but it also replaces those two, and Unicode's separators of lines and paragraphs."""


def one_line(text: str) -> str:
    """Return `text` on one line, with control characters escaped.

    So text from outside cannot move the cursor or change colours.
    """
    return text if text.isprintable() else text.translate(_ONE_LINE)


def in_name_order(names: Iterable[str]) -> list[str]:
    """Return names sorted as people expect: ``n2`` comes before ``n10``."""

    def key(name: str) -> tuple[list[str | int], str]:
        pieces = re.split(r"(\d+)", name)  # The numbers are at the odd positions.
        return [int(piece) if position % 2 else piece for position, piece in enumerate(pieces)], name

    return sorted(names, key=key)


def common_prefix[Text: (bytes, str)](one: Text, other: Text) -> Text:
    """Return the longest beginning that two texts share. A binary search finds its length."""
    # The key is False for each position within the common beginning, and True from the first difference on.
    return one[: bisect_left(range(len(one)), True, key=lambda end: not other.startswith(one[: end + 1]))]


def without_colours(text: str) -> str:
    """Return the output of a program without its codes for colours and styles. Other escapes stay."""
    return re.sub(r"(?:\x1b\(B)?\x1b\[[0-9;:]*m", "", text) if "\x1b" in text else text


def several_lines(text: str) -> str:
    """Return `text` with its line breaks, and with other control characters escaped."""
    return text.translate(_CONTROLS)


def ascii_json(encoded: bytes) -> str:
    """Return JSON with escapes for all characters beyond ASCII, so that it stays valid on any output."""
    return re.sub("[^\0-\x7f]+", lambda found: json.dumps(found[0])[1:-1], encoded.decode())


def wants_colour(fd: int, environment: Mapping[str, str]) -> bool:
    """Return whether to use colours on `fd`: only on a terminal, and not if NO_COLOR is set (no-color.org)."""
    return os.isatty(fd) and not environment.get("NO_COLOR") and environment.get("TERM") != "dumb"


LATEST_MS = 253_402_300_799_999
"""The end of the year 9999, the last time that `datetime` supports."""
_EPOCH = datetime.fromtimestamp(0, UTC)
_UNITS_MS = {"ms": 1, "s": 1_000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
_TIME_OF_DAY = re.compile(r"\d\d:\d\d(:\d\d)?")
_SPAN = re.compile(r"(\d+(?:\.\d+)?|\.\d+)(ms|[smhd])")


def spoken(seconds: float) -> str:
    """Return a length of time for a sentence: ``0.4 s``, ``10 s``, ``12 min``, ``5 h``, ``3 days``."""
    if seconds < 1:
        return f"{seconds:.1f} s"
    for unit_s, name in ((86_400, "days"), (3_600, "h"), (60, "min")):
        if seconds >= 2 * unit_s:
            return f"{int(seconds // unit_s)} {name}"
    return f"{int(seconds)} s"


def size_text(size: int) -> str:
    """Return a number of bytes with a unit, and about three digits: 512 B, 1.5 MiB, 1 GiB."""
    units = ("B", "KiB", "MiB", "GiB", "TiB")
    # Each unit is 10 bits larger than the one before.
    power = min(max(0, size.bit_length() - 1) // 10, len(units) - 1)
    number = size / (1 << 10 * power)
    return f"{number:.1f}".removesuffix(".0") + f" {units[power]}"


def iso(wall_ms: int) -> str:
    """Return milliseconds since 1970 as ``2026-01-31T12:00:00.000Z``, limited to the years 1970 to 9999."""
    return iso_of(_EPOCH + timedelta(milliseconds=min(max(wall_ms, 0), LATEST_MS)))


def iso_of(moment: datetime) -> str:
    """Return a time in the form of `iso`, which is in UTC."""
    return moment.astimezone(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def duration_s(text: str) -> float:
    """Return the seconds of ``90``, ``500ms``, ``10s``, ``5m``, ``1d`` or ``1h30m``; else raise `ValueError`."""
    if not _has_units(text):
        return float(text)
    total_ms = sum(float(number) * _UNITS_MS[unit] for number, unit in _SPAN.findall(text))
    return round(total_ms / 1_000, 9)  # Else 1.1h would not be a whole number of seconds.


def _has_units(text: str) -> bool:
    return re.fullmatch(f"(?:{_SPAN.pattern})+", text) is not None


def since(text: str, now_ms: int) -> int:
    """Return the time that `text` names, in milliseconds since 1970.

    `text` is an ISO 8601 time, in UTC unless it has an offset; a time of day in UTC, ``02:00``, which means the last
    such time; or an age: ``90`` or ``90s``, ``10m``, ``2h``, ``1d``, ``1h30m``.

    Raises
    ------
    ValueError
        The text is neither.
    """
    if re.fullmatch(r"\d+(\.\d+)?", text) or _has_units(text):
        return max(0, now_ms - round(duration_s(text) * 1_000))
    if _TIME_OF_DAY.fullmatch(text):
        now = datetime.fromtimestamp(now_ms / 1_000, UTC)
        today = datetime.combine(now.date(), time.fromisoformat(text), UTC)
        return round((today if today <= now else today - timedelta(days=1)).timestamp() * 1_000)
    moment = datetime.fromisoformat(text)
    return max(0, round((moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp() * 1_000))
