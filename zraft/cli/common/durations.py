"""The type of every option and argument that takes seconds: ``typer.Option(parser=durations.seconds(least=0))``."""

from collections.abc import Callable
from math import inf, isnan

import typer

from zraft.cli.common.mistakes import NOT_NAN, range_text
from zraft.text import duration_s

METAVAR = "SECONDS"
HELP = f"{METAVAR} is a number, or has a unit: 500ms, 10s, 5m, 1h."


def seconds(*, least: float | None = None, most: float | None = None) -> Callable[[str], float]:
    """Return a parser for a length of time within these limits, which are in seconds."""
    return lambda text: _parse(text, least, most)


def whole_seconds(*, least: int | None = None, most: int | None = None) -> Callable[[str], int]:
    """Return a parser like `seconds`, but for whole seconds. A fraction is refused, not rounded."""

    def parse(text: str) -> int:
        value = _parse(text, least, most)
        if not value.is_integer():
            raise typer.BadParameter(f"{text!r} is not a whole number of seconds")
        return int(value)

    return parse


def _parse(given: str | float, least: float | None, most: float | None) -> float:
    """Return the seconds of what the user has typed, or of a default, which typer passes as a number."""
    try:
        value = duration_s(str(given))
    except ValueError:
        raise typer.BadParameter(
            f"{given!r} is not a number of seconds, nor a time such as 500ms, 10s, 5m or 1h"
        ) from None
    if isnan(value):
        raise typer.BadParameter(NOT_NAN)
    lowest = -inf if least is None else least
    highest = inf if most is None else most
    if not lowest <= value <= highest:
        raise typer.BadParameter(f"{given} is not in the range {range_text(least, most)} (seconds)")
    return value
