"""One budget of bytes for the answers of a gateway, from their first page until their clients have taken them.

* An answer gets at most a quarter of what is free. So large answers always leave room for smaller ones.
* One large answer at a time may be *outside* the budget, and have any size.
* An answer without room is dropped, and made again when there is room. So no call holds pages while it
  waits for others.
* The newest call gets room first. A new client then does not wait behind the backlog of another.
* While calls wait, the answers of clients that take nothing are cut off.
"""

import asyncio
from contextlib import suppress
from operator import attrgetter
from typing import Protocol

ANSWERS_BYTES_MAX = 256 << 20
UNCOUNTED_BYTES = 4 << 10
"""So much of each answer needs no room. The limits of calls and connections bound that."""
STALLED_S = 5.0
"""For how long a client may take nothing of its answer while others wait for room."""
WAIT_S = 30.0
"""How long a call without a deadline waits for room."""
LOOK_S = 0.5
_SHARE = 4
_SHARE_OF_FINAL = 2
_SHARE_FOR_OUTSIDE = 8


class Outlet(Protocol):
    """The way of one answer to its client."""

    def stalled_s(self) -> float:
        """Return for how long the client has taken nothing of what waits for it."""

    def cut_off(self) -> None:
        """Drop what waits, in a way that the client notices."""


class NoRoom(Exception):
    """An answer needs so many bytes, which the budget lacks now."""

    def __init__(self, size: int) -> None:
        super().__init__(size)
        self.size = size


class Room:
    """The part of the budget that one call holds.

    Attributes
    ----------
    is_final : bool
        Whether the call may have changed something. Its answer then cannot be made again, and gets half of
        what is free.
    """

    __slots__ = ("_budget", "is_final", "outlet", "size")

    def __init__(self, budget: "Budget", outlet: Outlet) -> None:
        self._budget = budget
        self.outlet = outlet
        self.size = 0
        self.is_final = False

    def need(self, size: int) -> None:
        """Hold at least so many bytes; raise `NoRoom` if they are not free."""
        if not self._has(size):
            raise NoRoom(size)

    def _has(self, size: int) -> bool:
        return size <= UNCOUNTED_BYTES or size <= self.size or self._budget.grant(self, size)

    async def wait_for(self, size: int, *, has_deadline: bool = False) -> None:
        """Reserve `size` bytes once they are free; raise `NoRoom` after `WAIT_S`, unless the caller has a deadline."""
        if self._has(size):
            return
        self.release()
        with suppress(TimeoutError):
            async with asyncio.timeout(None if has_deadline else WAIT_S):
                await self._budget.wait(self, size)
        self.need(size)

    def release(self, kept: int = 0) -> None:
        """Give back all but so many bytes."""
        if kept < self.size:
            self._budget.shrink(self, kept)


class Budget:
    """The rooms of one gateway."""

    def __init__(self) -> None:
        self.used = 0
        """By all but the one that is outside."""
        self._holders: set[Room] = set()
        self._outside: Room | None = None
        self._waiting: dict[Room, tuple[int, asyncio.Event]] = {}
        self._is_serving_due = False
        self._is_look_due = False

    def grant(self, room: Room, size: int) -> bool:
        """Let a room grow to this size if it fits; return whether it has."""
        free = ANSWERS_BYTES_MAX - self.used + room.size
        if room is self._outside:
            pass
        elif size * (_SHARE_OF_FINAL if room.is_final else _SHARE) <= free:
            self.used += size - room.size
        elif self._outside is None and _is_large(size):
            self._outside, self.used = room, self.used - room.size
            self._serve_soon()
        else:
            return False
        room.size = size
        self._holders.add(room)
        return True

    def shrink(self, room: Room, size: int) -> None:
        """Make a room smaller."""
        if room is not self._outside:
            self.used -= room.size - size
        elif not size:
            self._outside = None
        room.size = size
        if not size:
            self._holders.remove(room)
        self._serve_soon()

    async def wait(self, room: Room, size: int) -> None:
        """Wait until an empty room has been granted this size."""
        self._waiting[room] = size, (granted := asyncio.Event())
        self._serve_soon()
        if not self._is_look_due:
            self._is_look_due = True
            asyncio.get_running_loop().call_soon(self._look)
        try:
            await granted.wait()
        finally:
            self._waiting.pop(room, None)

    def _serve_soon(self) -> None:
        if self._waiting and not self._is_serving_due:
            self._is_serving_due = True
            asyncio.get_running_loop().call_soon(self._serve)

    def _serve(self) -> None:
        self._is_serving_due = False
        for room, (size, granted) in reversed([*self._waiting.items()]):
            if self.grant(room, size):
                del self._waiting[room]
                granted.set()

    def _look(self) -> None:
        """Cut off as many stalled answers as the waiting calls need, the largest first."""
        sizes = [size for size, _ in self._waiting.values()]
        if self._outside is not None and any(map(_is_large, sizes)) and _is_stalled(self._outside):
            _cut_off(self._outside)
        inside = [size for size in sizes if size * _SHARE <= ANSWERS_BYTES_MAX]
        wanted = sum(inside) + (_SHARE - 1) * max(inside, default=0)
        for room in sorted(filter(_is_stalled, self._holders - {self._outside}), key=attrgetter("size"), reverse=True):
            if ANSWERS_BYTES_MAX - self.used < wanted:
                _cut_off(room)
        self._is_look_due = bool(self._waiting)
        if self._is_look_due:
            asyncio.get_running_loop().call_later(LOOK_S, self._look)


def _is_large(size: int) -> bool:
    return size * _SHARE_FOR_OUTSIDE > ANSWERS_BYTES_MAX


def _is_stalled(room: Room) -> bool:
    return room.outlet.stalled_s() >= STALLED_S


def _cut_off(room: Room) -> None:
    room.outlet.cut_off()
    room.release()
