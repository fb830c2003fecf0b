"""Limits the memory that the answers of a gateway use, from their first page until their clients have read them.

A gateway has one `Budget` of bytes. Each call has a `Room`, which is its reservation in that budget: the call enlarges
it while it builds its answer, and releases it when the answer is sent. The rules are:

* An answer gets at most a quarter of the free bytes, or half if it cannot be built again. So large answers always leave
  room for smaller ones.
* One large answer at a time may be *oversized*: it does not count against the budget, and may have any size.
* An answer that does not fit is dropped, and built again when there is room. So no call holds memory while it waits for
  other calls.
* The newest call gets room first, so that a new client does not wait behind the backlog of another.
* While calls wait, the answers of clients that have stopped reading are cut off.
"""

import asyncio
from contextlib import suppress
from operator import attrgetter
from typing import Protocol

ANSWERS_BYTES_MAX = 256 << 20
"""The size of the budget."""
UNCOUNTED_BYTES = 4 << 10
"""An answer up to this size needs no reservation. The limits on calls and connections bound the sum of those."""
STALLED_S = 5.0
"""A client that has read nothing of its answer for this long is stalled, and may be cut off while others wait."""
WAIT_S = 30.0
"""How long a call without a deadline waits for room."""
STALL_CHECK_S = 0.5
"""The interval between two checks for stalled clients, while calls wait."""
_FREE_DIVISOR = 4
"""An answer gets at most the free bytes divided by this."""
_FREE_DIVISOR_IF_FINAL = 2
"""The same for an answer that cannot be built again; see `Room.is_final`."""
_LARGE_DIVISOR = 8
"""An answer is large if it exceeds the budget divided by this. Only a large answer can be the oversized one."""


class Outlet(Protocol):
    """The connection or HTTP/2 stream through which an answer goes to its client."""

    def stalled_s(self) -> float:
        """Return for how long the client has read none of the data that waits for it."""

    def cut_off(self) -> None:
        """Drop the unsent data, in a way that the client notices."""


class NoRoom(Exception):
    """An answer needs `size` bytes, and the budget cannot grant them now."""

    def __init__(self, size: int) -> None:
        super().__init__(size)
        self.size = size


class Room:
    """The reservation of one call: `size` bytes of the budget.

    Attributes
    ----------
    is_final : bool
        Whether the call may have changed something. Its answer then cannot be built again, so it may take half of the
        free bytes.
    """

    __slots__ = ("_budget", "is_final", "outlet", "size")

    def __init__(self, budget: Budget, outlet: Outlet) -> None:
        self._budget = budget
        self.outlet = outlet
        self.size = 0
        self.is_final = False

    def need(self, size: int) -> None:
        """Reserve at least `size` bytes in total; raise `NoRoom` if they are not free."""
        if not self._try_reserve(size):
            raise NoRoom(size)

    def _try_reserve(self, size: int) -> bool:
        return size <= UNCOUNTED_BYTES or size <= self.size or self._budget.grant(self, size)

    async def wait_for(self, size: int, *, has_deadline: bool = False) -> None:
        """Reserve `size` bytes once they are free; raise `NoRoom` after `WAIT_S`, unless the caller has a deadline."""
        if self._try_reserve(size):
            return
        self.release()
        with suppress(TimeoutError):
            async with asyncio.timeout(None if has_deadline else WAIT_S):
                await self._budget.wait(self, size)
        self.need(size)

    def release(self, kept: int = 0) -> None:
        """Give the reserved bytes back, except for `kept` of them."""
        if kept < self.size:
            self._budget.shrink(self, kept)


class Budget:
    """Grants bytes to the rooms of one gateway, and queues the calls that must wait."""

    def __init__(self) -> None:
        self.used = 0
        """The bytes of all rooms, except for the oversized one."""
        self._nonempty_rooms: set[Room] = set()
        self._oversized: Room | None = None
        self._waiting: dict[Room, tuple[int, asyncio.Event]] = {}
        """The size that each waiting room wants, and the event that wakes its call; the oldest first."""
        self._is_granting_due = False
        self._is_stall_check_due = False

    def grant(self, room: Room, size: int) -> bool:
        """Let a room grow to this size if it fits; return whether it has."""
        free = ANSWERS_BYTES_MAX - self.used + room.size
        if room is self._oversized:
            pass  # It may have any size.
        elif size * (_FREE_DIVISOR_IF_FINAL if room.is_final else _FREE_DIVISOR) <= free:
            self.used += size - room.size
        elif self._oversized is None and _is_large(size):
            self._oversized = room
            self.used -= room.size
            self._grant_waiting_soon()
        else:
            return False
        room.size = size
        self._nonempty_rooms.add(room)
        return True

    def shrink(self, room: Room, size: int) -> None:
        """Make a room smaller."""
        if room is not self._oversized:
            self.used -= room.size - size
        elif not size:
            self._oversized = None
        room.size = size
        if not size:
            self._nonempty_rooms.remove(room)
        self._grant_waiting_soon()

    async def wait(self, room: Room, size: int) -> None:
        """Wait until an empty room has been granted this size."""
        self._waiting[room] = size, (granted := asyncio.Event())
        self._grant_waiting_soon()
        if not self._is_stall_check_due:
            self._is_stall_check_due = True
            asyncio.get_running_loop().call_soon(self._cut_off_stalled)
        try:
            await granted.wait()
        finally:
            self._waiting.pop(room, None)

    def _grant_waiting_soon(self) -> None:
        if self._waiting and not self._is_granting_due:
            self._is_granting_due = True
            asyncio.get_running_loop().call_soon(self._grant_waiting)

    def _grant_waiting(self) -> None:
        """Grant each waiting room its size if that fits now, the newest first."""
        self._is_granting_due = False
        for room, (size, granted) in reversed([*self._waiting.items()]):
            if self.grant(room, size):
                del self._waiting[room]
                granted.set()

    def _cut_off_stalled(self) -> None:
        """Cut off as many stalled answers as the waiting calls need, the largest first."""
        sizes = [size for size, _ in self._waiting.values()]
        if self._oversized is not None and any(map(_is_large, sizes)) and _is_stalled(self._oversized):
            _cut_off(self._oversized)
        regular = [size for size in sizes if size * _FREE_DIVISOR <= ANSWERS_BYTES_MAX]
        # Even the largest of them must be within its share of the free bytes, after the others are granted.
        wanted = sum(regular) + (_FREE_DIVISOR - 1) * max(regular, default=0)
        stalled = filter(_is_stalled, self._nonempty_rooms - {self._oversized})
        for room in sorted(stalled, key=attrgetter("size"), reverse=True):
            if ANSWERS_BYTES_MAX - self.used < wanted:
                _cut_off(room)
        self._is_stall_check_due = bool(self._waiting)
        if self._is_stall_check_due:
            asyncio.get_running_loop().call_later(STALL_CHECK_S, self._cut_off_stalled)


def _is_large(size: int) -> bool:
    return size * _LARGE_DIVISOR > ANSWERS_BYTES_MAX


def _is_stalled(room: Room) -> bool:
    return room.outlet.stalled_s() >= STALLED_S


def _cut_off(room: Room) -> None:
    room.outlet.cut_off()
    room.release()
