"""Schedules the parts of a replica. `assembly.schedules` registers each part once, with its turn and its deadline.

A *quiet* turn skips all parts; see `quiet`. With `Part.due_at` and `Part.polls`, a part says when that is not allowed.
"""

from collections import deque
from collections.abc import Callable, Iterable
from math import inf
from typing import NamedTuple

import msgspec

from zraft.raft.types import Entry
from zraft.replica.budget import IsLate


class Turn(msgspec.Struct):
    """What the parts may read of the current turn and its backlog. Only the replica changes it."""

    now: float
    """When this turn began. Everything that the turn handles counts as received at this time."""
    is_late: IsLate = lambda: False
    """Returns whether this turn has spent its budget."""
    committed: deque[Entry] = msgspec.field(default_factory=deque)
    """Entries that wait to be applied, in order. The first one may be applied in part."""
    behind_since: float = 0.0
    """Since when entries have waited to be applied."""


class Part(NamedTuple):
    """A component of a replica that acts as time passes. Its callbacks get the current time."""

    turn: Callable[[float], bool | None] | None
    """Does what is due, and returns True if more is ready at once. None if a job of the `Worker` does that."""
    deadline: Callable[[float], float] | None
    """Returns when the node must wake for this part. None if the turns that heartbeats cause are enough."""
    due_at: Callable[[], float] | None = None
    """Returns the time from which no turn may skip this part. Unlike a deadline, this time does not wake the node."""
    polls: Callable[[], bool] | None = None
    """Returns whether the part waits for something without a deadline, so that no turn may skip the part."""
    is_for_leader: bool = False
    """Whether only a leader runs this part."""


class Schedule:
    """The parts of a leader, or of any other node. The `early` ones run before the core's `Ready` is carried out."""

    def __init__(self, early: Iterable[Part], late: Iterable[Part], *, leads: bool) -> None:
        early = [each for each in early if leads or not each.is_for_leader]
        late = [each for each in late if leads or not each.is_for_leader]
        self._early = [each.turn for each in early if each.turn]
        self._late = [each.turn for each in late if each.turn]
        self._deadlines = [each.deadline for each in early + late if each.deadline]
        self._due_times = [each.due_at for each in early + late if each.due_at]
        self._polls = [each.polls for each in early + late if each.polls]

    def run_early(self, now: float) -> None:
        """Run the early parts in their order. What they propose or send is carried out in the same turn."""
        for turn in self._early:
            turn(now)

    def run_late(self, now: float) -> bool:
        """Run the late parts in their order; return whether any has more to do at once."""
        is_busy = False
        for turn in self._late:
            is_busy = turn(now) or is_busy
        return is_busy

    def deadline(self, now: float) -> float:
        """Return the earliest deadline."""
        earliest = inf
        for deadline in self._deadlines:
            if (at := deadline(now)) < earliest:
                earliest = at
        return earliest

    def due_at(self) -> float:
        """Return until when turns may skip all parts, apart from their deadlines."""
        for polls in self._polls:
            if polls():
                return -inf
        earliest = inf
        for due_at in self._due_times:
            if (at := due_at()) < earliest:
                earliest = at
        return earliest
