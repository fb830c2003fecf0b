"""The output of a hook: splits it into lines, and limits their rate. No I/O. Used by the keeper.

A hook must not wait for the reader of its output. It must not take the processor from the node by printing either,
nor push everything else out of the log. So long lines are cut at `LINE_BYTES_MAX`, and lines beyond `LINES_PER_S_MAX`
(after a first burst) are dropped and counted. But the last lines of a run often say why it has ended. So the newest
`LAST_LINES` of each stream are held back in place of being dropped, and are passed on at the latest when the run ends.

A progress bar draws one line again and again, and an error often follows on that line. As on a terminal, text after a
carriage return replaces the line. A bar that moves the cursor in another way is dropped once its line is too long.
"""

import re
from collections import deque
from typing import NamedTuple

LINE_BYTES_MAX = 8_192
LINES_PER_S_MAX = 200
"""The rate limit for a hook's output. Each line takes time in the node's loop, which must answer heartbeats."""
BURST_LINES_MAX = 1_000
COUNTED_LENGTH = 256
"""For the output rate limit, a line counts once more for each this many characters that it has in the log."""
LAST_LINES = 20
STREAMS = ("stdout", "stderr")
_UP_TO_CURSOR_MOVE = re.compile(rb".*(?:\x08|\x1b\[[0-9]{0,4}[DG])", re.DOTALL)
"""All up to the last backspace, or the last escape sequence that moves the cursor back."""


class Line(NamedTuple):
    """One line of output, without its line end."""

    text: str
    cut: int
    """Number of bytes cut off its end."""


class Lines:
    """Splits the bytes of one stream into lines."""

    def __init__(self) -> None:
        self._kept = bytearray()
        """The beginning of the current line, at most `LINE_BYTES_MAX`."""
        self._cut = 0
        """Number of bytes cut off the current line."""
        self._drawn: Line | None = None
        """The last text that a carriage return has ended. It is the line, unless more text follows."""

    def feed(self, data: bytes, limit: int, last: int = 0) -> tuple[list[Line], int]:
        """Add `data`; return its first `limit` and its `last` complete lines, and the number dropped between them."""
        *first, rest = data.split(b"\n", limit)
        lines = [self._complete(piece) for piece in first]
        dropped = max(0, rest.count(b"\n") - last)
        if dropped:  # There may be thousands, so they are only counted.
            self._forget()
            # Keep the last complete lines, and the unfinished one after them.
            rest = b"\n".join(rest.rsplit(b"\n", last + 1)[1:])
        *final, rest = rest.split(b"\n")
        lines += [self._complete(piece) for piece in final]
        self._keep(rest)
        return lines, dropped

    def last(self) -> list[Line]:
        """Return the last line if the stream ended without a line end."""
        return [self._complete(b"")] if self._kept or self._drawn else []

    def _complete(self, piece: bytes) -> Line:
        self._keep(piece)
        line = Line(self._kept.decode("utf-8", "replace"), self._cut)
        if self._drawn is not None and not self._kept.strip():
            line = self._drawn
        self._forget()
        return line

    def _keep(self, piece: bytes) -> None:
        before, carriage_return, rest = piece.rpartition(b"\r")
        if carriage_return:
            _, is_replaced, text = before.rstrip().rpartition(b"\r")
            if is_replaced:
                self._forget()
            self._append(text)
            drawn = self._drawn
            if self._kept.strip():
                drawn = Line(self._kept.rstrip().decode("utf-8", "replace"), self._cut)
            self._forget()
            self._drawn = drawn
        self._append(rest)

    def _append(self, piece: bytes) -> None:
        if len(self._kept) + len(piece) > LINE_BYTES_MAX:
            whole = piece if self._cut else bytes(self._kept) + piece
            if bar := _UP_TO_CURSOR_MOVE.match(whole):
                self._forget()
                piece = whole[bar.end() :]
        limit = LINE_BYTES_MAX - len(self._kept)
        self._kept += piece[:limit]
        self._cut += max(0, len(piece) - limit)

    def _forget(self) -> None:
        self._kept.clear()
        self._cut = 0
        self._drawn = None


def dropped_text(count: int) -> str:
    """Return the line that stands in the output in place of dropped lines."""
    return f"({count} lines of output dropped)"


def _cost(text: str) -> int:
    """Return a line's cost against the output rate limit. Unprintable characters count as the log escapes them."""
    length = len(text) if text.isprintable() else len(text.encode("unicode_escape"))
    return 1 + length // COUNTED_LENGTH


class Budget:
    """A token bucket for a hook's output on both streams: `BURST_LINES_MAX` at once, then `LINES_PER_S_MAX`."""

    def __init__(self, now_ms: float) -> None:
        self._left = float(BURST_LINES_MAX)
        """Number of lines that may pass now; grows with time."""
        self._at_ms = now_ms
        """When `_left` was last updated."""

    def left(self, now_ms: float) -> int:
        """Return the number of lines that may pass now."""
        earned = (now_ms - self._at_ms) * LINES_PER_S_MAX / 1000
        self._left = min(float(BURST_LINES_MAX), self._left + earned)
        self._at_ms = now_ms
        return max(0, int(self._left))

    def spend(self, lines: int) -> None:
        """Subtract `lines` that have passed."""
        self._left -= lines


class Output:
    """Both streams of one hook. `feed` takes their bytes, and `take` returns the lines that may be passed on."""

    def __init__(self, now_ms: float) -> None:
        self.dropped = 0
        """The number of dropped lines. The caller resets it when it has reported them."""
        self._budget = Budget(now_ms)
        self._lines = {name: Lines() for name in STREAMS}
        self._waiting: dict[str, deque[tuple[int, Line]]] = {name: deque() for name in STREAMS}
        """The lines of each stream that are not passed on yet, each with its place among the lines of both."""
        self._count = 0
        """The number of lines so far on both streams, and so the place of the next one."""

    @property
    def is_waiting(self) -> bool:
        """Whether lines are held back, so that `take` must be called again."""
        return any(self._waiting.values())

    def feed(self, stream: str, data: bytes, now_ms: float) -> None:
        """Add bytes of a stream; no bytes stand for its end. Call `take` next."""
        if data:
            lines, dropped = self._lines[stream].feed(data, self._budget.left(now_ms), last=LAST_LINES)
            self.dropped += dropped
        else:
            lines = self._lines[stream].last()
        self._waiting[stream].extend(enumerate(lines, self._count))
        self._count += len(lines)

    def take(self, now_ms: float) -> list[tuple[str, Line]]:
        """Return the oldest lines with their streams, as many as the rate allows. Of the rest, keep only the last."""
        taken = []
        while self.is_waiting and self._budget.left(now_ms):
            stream, line = self._pop_oldest()
            self._budget.spend(_cost(line.text))
            taken.append((stream, line))
        for waiting in self._waiting.values():
            while len(waiting) > LAST_LINES:
                waiting.popleft()
                self.dropped += 1
        return taken

    def take_all(self) -> list[tuple[str, Line]]:
        """Return the lines that are held back, whatever the rate, because the hook has exited."""
        return [self._pop_oldest() for _ in range(sum(map(len, self._waiting.values())))]

    def _pop_oldest(self) -> tuple[str, Line]:
        """Remove the oldest waiting line of both streams; return its stream and the line."""
        # Each item is (place, line), so this compares the places of the first lines.
        _, stream = min((waiting[0][0], stream) for stream, waiting in self._waiting.items() if waiting)
        return stream, self._waiting[stream].popleft()[1]
