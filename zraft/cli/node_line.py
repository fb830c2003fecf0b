"""The shortcut by which a node starts without typer.

Since 0.29, typer imports pydantic, which would delay each node and stay in its memory. The shortcut takes only lines
that are plainly right. Help, mistakes and rare spellings are left to the declaration in `zraft.cli.node`; a test
compares the two.
"""

from collections.abc import Callable
from math import inf
from pathlib import Path
from typing import Any

from zraft.config.places import FILE

STATUS_EVERY_MIN_S = 0.1


def _interval(text: str) -> float:
    if not STATUS_EVERY_MIN_S <= float(text) < inf:
        raise ValueError(text)
    return float(text)


_FLAGS = {
    "--join": ("join", True),
    "--verbose": ("verbose", True),
    "-v": ("verbose", True),
    "--quiet": ("quiet", True),
    "-q": ("quiet", True),
    "--log-json": ("log_json", True),
    "--no-log-json": ("log_json", False),
}
"""For each option without a value, the parameter of `node_process.run` that it sets, and the value."""
_VALUES: dict[str, tuple[str, Callable[[str], object]]] = {
    "--id": ("node", str),
    "--config": ("config_file", Path),
    "--dir": ("config_file", lambda directory: Path(directory, FILE)),
    "--log-file": ("log_file", Path),
    "--log-level": ("log_level", str),
    "--status-every": ("status_every", _interval),
    "--supervised": ("supervised", int),
}
"""For each option with a value, the parameter that it sets, and the function that converts the value."""


def options_of(arguments: list[str]) -> dict[str, Any] | None:
    """Return the arguments for `node_process.run`; None if typer must parse the line, as with a repeated option."""
    if arguments[:2] != ["node", "run"]:
        return None
    given: list[tuple[str, object]] = []
    words = iter(arguments[2:])
    for word in words:
        if word in _FLAGS:
            given.append(_FLAGS[word])
            continue
        option, equals, attached = word.partition("=")
        text = attached if equals else next(words, "")
        if option not in _VALUES or not text:
            return None
        name, convert = _VALUES[option]
        try:
            given.append((name, convert(text)))
        except ValueError:
            return None
    options = dict(given)
    return options if len(options) == len(given) else None
