"""Leader scripts that hold a common lock while any of their processes runs, and a ledger of what they report."""

import os
import threading
import time
from collections.abc import Callable
from typing import NamedTuple, Self, TypeVar

from tests.support.executables import write_script
from tests.support.sandbox import Sandbox
from zraft.raft.types import NodeId

Found = TypeVar("Found")

MODES = ("yields", "ignores SIGTERM", "leaves its group", "ignores SIGTERM and leaves its group")
"""How a leader script reacts to its end."""

# All children inherit a descriptor that sh opens, so the lock is free when the last of them has ended. The pipe is
# opened for reading too, so that the script does not wait for a reader. After an overlap the script waits for the lock,
# so that the trials can continue.
LEADER = """
exec 8<>{place}/told 9>>{place}/lock
if ! flock -n 9; then
    echo "overlap $ZRAFT_NODE $ZRAFT_TERM $ZRAFT_HOOK_SEQ while that of $(tail -n 1 {place}/tokens) runs" >&8
    flock 9
fi
echo "leader $ZRAFT_NODE $ZRAFT_TERM $ZRAFT_HOOK_SEQ $ZRAFT_REASON" >&8
echo "$ZRAFT_FENCING_TOKEN $ZRAFT_NODE" >> {place}/tokens
read -r mode < {place}/mode
case "$mode" in *ignores*) trap '' TERM ;; esac
case "$mode" in *leaves*)
    (setsid sleep 1000 8>&- &)
    setsid sh -c '(setsid sleep 1000 &); exec sleep 1000' 8>&- &
    ;;
esac
echo "holds $ZRAFT_NODE $ZRAFT_TERM $ZRAFT_HOOK_SEQ $mode" >&8
exec 8>&- sleep "${{RUN_S:-1000}}"
"""
FOLLOWER = 'echo "follower $ZRAFT_NODE $ZRAFT_TERM $ZRAFT_HOOK_SEQ $ZRAFT_REASON" 1<>{place}/told >&1'


class Line(NamedTuple):
    """A line that a script has reported."""

    at: float
    """When it was read, by the monotonic clock, in seconds."""
    what: str
    """`leader` as soon as it has the lock, `holds` when its children run, `follower`, or `overlap`."""
    node: NodeId
    term: int
    seq: int
    more: str
    """The reason of the run, the mode, or the holder of the lock."""


class Ledger:
    """Reads the lines of all scripts of one cluster, in their order.

    Parameters
    ----------
    place
        Directory of the scripts and their files.
    leader
        The text of the leader script, in which `{place}` stands for the directory.
    """

    def __init__(self, place: Sandbox, leader: str = LEADER) -> None:
        self._tokens = place.path / "tokens"
        self._tokens.touch()
        self._mode = place.path / "mode"
        self._kept = place.path / "ledger"
        """A copy of all lines, for reading after a failure."""
        self.mode(MODES[0])
        os.mkfifo(place.path / "told")
        self.leader = write_script(place.path / "leader.sh", leader.format(place=place.path))
        self.follower = write_script(place.path / "follower.sh", FOLLOWER.format(place=place.path))
        self._pipe = os.open(
            place.path / "told", os.O_RDWR
        )  # Also for writing: otherwise it would close with the first script.
        self._lines: list[Line] = []
        self._news = threading.Condition()
        self._thread = threading.Thread(target=self._listen, daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        os.write(self._pipe, b"\n")
        self._thread.join()
        os.close(self._pipe)

    def _listen(self) -> None:
        """Read lines until an empty one."""
        with os.fdopen(os.dup(self._pipe), "r") as pipe, self._kept.open("a", buffering=1) as kept:
            while text := pipe.readline().strip():
                at = time.monotonic()
                kept.write(f"{at:.3f} {text}\n")
                what, node, term, seq, more = text.split(" ", 4)
                with self._news:
                    self._lines.append(Line(at, what, node, int(term), int(seq), more))
                    self._news.notify_all()

    def mode(self, mode: str) -> None:
        """Set how leader scripts that start from now on react to their end."""
        self._mode.write_text(f"{mode}\n")

    @property
    def lines(self) -> list[Line]:
        """All lines so far."""
        with self._news:
            return list(self._lines)

    def until(self, what: str, found: Callable[[list[Line]], Found | None], within_s: float) -> Found:
        """Wait until `found` returns a true value for the lines so far; return it."""
        last: list[Found | None] = [None]

        def look() -> bool:
            last[0] = found(self._lines)
            return bool(last[0])

        with self._news:
            heard = self._news.wait_for(look, within_s)
            assert heard, f"not within {within_s:g} s: {what}; the last lines: {self._lines[-8:]}"
        assert last[0] is not None
        return last[0]

    def leads(self, after: int, within_s: float) -> Line:
        """Wait for the leader script of a term newer than `after`."""
        return self.until(f"a leader script after term {after}", lambda lines: _first(lines, after), within_s)

    def last(self, node: NodeId) -> str:
        """Return which script has run last on a node; empty if none has."""
        return next((line.what for line in reversed(self.lines) if line.node == node and line.what in ROLES), "")

    def tokens(self) -> list[int]:
        """Return the tokens written under the lock, in that order."""
        return [int(line.split()[0]) for line in self._tokens.read_text().splitlines()]


ROLES = ("leader", "follower")


def _first(lines: list[Line], after: int) -> Line | None:
    # An overlap is a running leader script, too; `promises_overlaps` counts it.
    return next((line for line in lines if line.what in ("leader", "overlap") and line.term > after), None)
