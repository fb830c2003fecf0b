"""Reads what the user's hooks have printed before this process started, from the end of the node's log file.

At its start, the node only notes where the log ends, and reads it when a client asks. Later lines are in the node's
memory, so no line is returned twice.
"""

import os
import re
import time
from collections.abc import Iterable, Iterator
from datetime import datetime
from pathlib import Path

import msgspec

from zraft import named_files
from zraft.config.schema import HOOK_EVENTS
from zraft.raft.types import NodeId
from zraft.wire.events import RECENT_MAX, EarlierLine, EarlierOutput

BYTES_MAX = 1 << 20
"""How much of the log is read."""
_HOOK = rf"hook (?P<run>(?P<event>{'|'.join(HOOK_EVENTS)}) #\d+) (?:\| (?P<line>.*)|started(?P<bundled>: bundled)?.*)"
"""A log line about a hook; see `zraft.replica.log_text.hook_line`.

The output of a health check is confidential, and does not match.
"""
_GUARD_LINE = r"\(waiting for process [\d, ]+ to end\)"
"""A line that looks like the output of a hook, but comes from the guard."""


class _Record(msgspec.Struct):
    time: datetime
    node: NodeId
    message: str


class LogTail:
    """The end of the log file at `path`, as it is now. `has_output` says whether the log's level keeps output."""

    def __init__(self, node: NodeId, path: Path, *, has_output: bool) -> None:
        self._node = node
        self._path = path
        self._has_output = has_output
        self._started_ms = time.time_ns() // 1_000_000
        self._end = _stat_if_regular(path)
        """The file's status at the start; its size marks the end to read up to. None if it is not a regular file."""
        self._found: EarlierOutput | None = None

    def read(self) -> EarlierOutput:
        """Return the last lines, or raise OSError. The first call reads the disk, so it is not for the node's loop."""
        if self._found is None:
            data, is_whole = self._tail()
            # What follows the last newline is incomplete. Lines that are not about hooks give None, and are left out.
            lines = list(self._output(filter(None, map(_parse_record, data.split(b"\n")[:-1]))))
            is_whole = is_whole and self._has_output and len(lines) <= RECENT_MAX
            self._found = EarlierOutput(lines[-RECENT_MAX:], is_whole)
        return self._found

    def _tail(self) -> tuple[bytes, bool]:
        """Return the bytes before the noted end, and whether they are all that was logged."""
        if self._end is None:
            return b"", False
        size = self._end.st_size
        rotated = Path(f"{named_files.followed(self._path)}.1")
        if self._is_noted_file(rotated):  # The log was rotated after the start.
            return _read_before(rotated, size, BYTES_MAX), False
        if not self._is_noted_file(self._path):
            return b"", False
        data = _read_before(self._path, size, BYTES_MAX)
        # There is room left, so add the end of the previous file.
        if size <= BYTES_MAX and (older := _stat_if_regular(rotated)):
            data = _read_before(rotated, older.st_size, BYTES_MAX - size) + data
            size += older.st_size
        return data, size <= BYTES_MAX

    def _is_noted_file(self, path: Path) -> bool:
        """Return whether `path` is the file whose end was noted at the start, and has not been truncated."""
        now = _stat_if_regular(path)
        return bool(now and self._end and os.path.samestat(now, self._end) and now.st_size >= self._end.st_size)

    def _output(self, records: Iterable[_Record]) -> Iterator[EarlierLine]:
        """Yield the lines that the user's own hooks have printed on this node."""
        # The present run, such as "leader #3", if its hook comes with zraft. Its output is left out.
        bundled_run = ""
        for record in records:
            hook = re.fullmatch(_HOOK, record.message)
            at_ms = round(record.time.timestamp() * 1_000)
            is_newer = at_ms > self._started_ms  # A truncated file may have grown past the noted end again.
            if hook is None or record.node != self._node or is_newer:
                continue
            if hook["line"] is None:
                bundled_run = hook["run"] if hook["bundled"] else ""
            elif hook["run"] != bundled_run and not re.fullmatch(_GUARD_LINE, hook["line"]):
                yield EarlierLine(at_ms, hook["event"], hook["line"])


def _stat_if_regular(path: Path) -> os.stat_result | None:
    """Return the status of a regular file. Reading a pipe or a terminal would block, or take the lines of others."""
    return path.stat() if os.path.isfile(path) else None


def _read_before(path: Path, end: int, bytes_max: int) -> bytes:
    """Return at most `bytes_max` bytes before `end`, from the beginning of a line."""
    begin = max(0, end - bytes_max)
    with path.open("rb") as file:
        data = os.pread(file.fileno(), end - begin, begin)
    return data.partition(b"\n")[2] if begin else data


def _parse_record(line: bytes) -> _Record | None:
    """Parse a line about a hook, as text or JSON; None for any other, such as one that a crash has cut off."""
    if b"hook " not in line:
        return None
    try:
        if line.startswith(b"{"):
            return msgspec.json.decode(line, type=_Record)
        moment, _level, node, _role, _term, message = line.decode("utf-8", "replace").split(maxsplit=5)
        return _Record(datetime.fromisoformat(moment), node, message)
    except msgspec.MsgspecError, ValueError:
        return None
