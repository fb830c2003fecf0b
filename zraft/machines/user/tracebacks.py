"""Locates errors in the user's code: file and line, and tracebacks without the frames of zraft."""

import inspect
import linecache
import os
from collections.abc import Callable, Iterable
from itertools import groupby
from traceback import walk_tb
from types import FrameType
from typing import Any

from zraft.machines.failures import SHOWN_MAX, describe_error
from zraft.text import one_line

FRAMES_SHOWN_MAX = 20
"""How many frames of each exception a traceback shows."""
CAUSES_SHOWN_MAX = 2
"""How many of the exceptions that led to the last one it shows."""
_ZRAFT = os.path.dirname(os.path.dirname(os.path.dirname(__file__))) + os.sep
_STANDARD = (os.path.dirname(os.__file__) + os.sep, "<frozen ")
_INSTALLED = (f"{os.sep}site-packages{os.sep}", f"{os.sep}dist-packages{os.sep}")

Frames = Iterable[tuple[FrameType, int]]
"""Frames with their lines, the outermost first."""


def place_in(frames: Frames) -> str:
    """Return the innermost place in the user's own code, such as ``jobs.py, line 12``; empty if there is none.

    An installed package counts only if there is nothing else: the machine may be part of one.
    """
    places = [(frame.f_code.co_filename, line) for frame, line in frames]
    installed = [(file, line) for file, line in places if _is_installed(file) and not file.startswith(_ZRAFT)]
    own = [(file, line) for file, line in places if is_own_file(file)]
    candidates = own or installed
    return _place(*candidates[-1]) if candidates else ""


def place_of(error: BaseException) -> str:
    """Return where the user's code has raised `error`, or has called what raised it; empty if it has not."""
    return place_in(walk_tb(error.__traceback__))


def definition_of(defined: Any) -> str:
    """Return where a function or class of the user begins; empty if that is not known."""
    try:
        file = inspect.getfile(inspect.unwrap(defined))
        _, line = inspect.getsourcelines(defined)
    except TypeError, OSError, SyntaxError, ValueError:  # There is no source, or it has changed since.
        return ""
    return "" if file.startswith(_ZRAFT) else _place(file, line)


def with_place(text: str, place: str) -> str:
    """Return a text with the place after it, as Python does for a SyntaxError."""
    return f"{text} ({place})" if place else text


def locate_error(error: BaseException) -> str:
    """Return an exception and its place, as one line of limited length."""
    names_its_place = isinstance(error, SyntaxError) and error.filename and not error.filename.startswith("<")
    return with_place(describe_error(error), "" if names_its_place else place_of(error))


def traceback_text(error: BaseException, describe: Callable[[BaseException], str] = describe_error) -> str:
    """Return a traceback of limited size, with chained exceptions; empty if only zraft's own code is in it."""
    if not place_of(error):
        return ""
    lines = _traceback_lines(error, describe)
    for _ in range(CAUSES_SHOWN_MAX):
        cause = error.__cause__ if error.__suppress_context__ else error.__context__
        if cause is None:
            break
        error = cause
        lines = [*_traceback_lines(cause, describe), "That has led to:", *lines]
    return "".join(f"{line}\n" for line in lines)


def _traceback_lines(error: BaseException, describe: Callable[[BaseException], str]) -> list[str]:
    """Format one exception. A frame that repeats is shown once, and the middle of a long traceback is left out."""
    places = ((frame.f_code.co_filename, line, frame.f_code.co_name) for frame, line in walk_tb(error.__traceback__))
    # Each place (file, line, function) outside of zraft, with the number of its repetitions in a row.
    runs = [(place, len(list(same))) for place, same in groupby(places) if not place[0].startswith(_ZRAFT)]
    half = FRAMES_SHOWN_MAX // 2
    left_out = len(runs) - FRAMES_SHOWN_MAX
    if left_out > 0:
        lines = [*_frame_lines(runs[:half]), f"  [{left_out} more frames]", *_frame_lines(runs[-half:])]
    else:
        lines = _frame_lines(runs)
    return ["Traceback (most recent call last):", *lines, describe(error)]


def _frame_lines(runs: list[tuple[tuple[str, int, str], int]]) -> list[str]:
    """Format frames, each given as (file, line, function) and the number of its repetitions."""
    lines = []
    for (file, line, function), count in runs:
        lines.append(f'  File "{file}", line {line}, in {function[:SHOWN_MAX]}')
        if source := linecache.getline(file, line or 0).strip():
            lines.append(f"    {source[:SHOWN_MAX]}")
        if count > 1:
            lines.append(f"  [{count - 1} more times]")
    return [one_line(line) for line in lines]


def is_own_file(file: str) -> bool:
    """Return whether a file is the user's own: not part of zraft, of Python, or of an installed package."""
    return not _is_installed(file) and not file.startswith((_ZRAFT, *_STANDARD))


def is_standard_file(file: str) -> bool:
    """Return whether a file is of Python's standard library."""
    return file.startswith(_STANDARD) and not _is_installed(file)


def _is_installed(file: str) -> bool:
    return any(directory in file for directory in _INSTALLED)


def _place(file: str, line: int) -> str:
    return one_line(f"{os.path.basename(file)}, line {line}")
