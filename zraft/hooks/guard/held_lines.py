"""Buffers what hooks print after their node has died, until the guard has time to write it to a file. No I/O."""

import json
from collections import deque
from typing import Any

LINES_MAX = 200
"""The next process of the node publishes these lines at once, so they must leave room among its recent events."""
BYTES_MAX = 1 << 18
"""The buffer must stay small, because the guard's memory is locked."""


class HeldLines:
    """The newest reports ``output`` and ``dropped``, as lines of JSON. Older ones are only counted."""

    def __init__(self) -> None:
        self._lines: deque[bytes] = deque()
        self._bytes = 0
        self._dropped: dict[int, dict[str, Any]] = {}
        """For each run that has lost lines here, the report that says how many."""

    def add(self, report: dict[str, Any]) -> None:
        """Keep a report, and drop the oldest ones that exceed the limits."""
        line = as_line(report)
        self._lines.append(line)
        self._bytes += len(line)
        while len(self._lines) > LINES_MAX or self._bytes > BYTES_MAX:
            self._drop_oldest()

    def take(self) -> list[bytes]:
        """Return the lines in the order in which they were printed, and forget them."""
        lines = [*map(as_line, self._dropped.values()), *self._lines]
        self._dropped.clear()
        self._lines.clear()
        self._bytes = 0
        return lines

    def _drop_oldest(self) -> None:
        line = self._lines.popleft()
        self._bytes -= len(line)
        report = json.loads(line)
        report.pop("line", None)
        dropped = self._dropped.setdefault(report["seq"], report | {"kind": "dropped", "lines": 0})
        dropped["lines"] += report.get("lines", 1)


def as_line(report: dict[str, Any]) -> bytes:
    """Return a report as a line of the guard's journal."""
    return json.dumps(report).encode() + b"\n"
