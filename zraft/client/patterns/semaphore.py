"""`Semaphore`: a lock with several slots.

Programs stand in the line of a lock. Each takes a slot only after the one before it has, and writes the number into its key. So all
holders are at the front of the line, and the next program sees which slots are free.
"""

import threading
from contextvars import ContextVar
from types import TracebackType

import msgspec

from zraft.client.caller import Caller
from zraft.client.leases import Lease
from zraft.client.lockholders import SEMAPHORE, own_note, read_note
from zraft.client.locks import Lock, Turn, waiting_time
from zraft.client.operations import Program, operation, steps
from zraft.client.patterns import blocks
from zraft.client.transactions import end_of_prefix
from zraft.client.watches import Watch
from zraft.errors import InvalidRequest
from zraft.machines.kv.commands import Found, KeyValue, Range, printable
from zraft.system.host import this_process

SLOTS_MAX = 10_000
_OWN: ContextVar[tuple["Slot", ...]] = ContextVar("slots", default=())
"""The slots that this thread or task has taken."""


class _SlotTurn(Turn):
    """A place in the line of a semaphore."""

    def __init__(self, caller: Caller, name: str | bytes, lease: Lease, slots: int) -> None:
        super().__init__(caller, name, lease)
        self._slots, self.slot = slots, 0
        self._is_next = False
        """Whether all before it are holders."""

    def looking(self) -> Range:
        """Return the query for this program's key, and as many before it as there are slots."""
        return msgspec.structs.replace(super().looking(), limit=self._slots + 1, keys_only=False)

    def has_turn(self, found: Found, now_ms: float) -> bool:
        """Return whether a slot is free for this program, and choose it."""
        if super().has_turn(msgspec.structs.replace(found, entries=found.entries[:2]), now_ms):
            return True
        taken = [self._slot_of(each) for each in found.entries[1:]]
        self._is_next = None not in taken
        if not self._is_next or len(taken) >= self._slots:
            return False
        self.slot = min(set(range(self._slots)).difference(taken))
        return True

    def note(self, kind: str, *, holds: bool) -> bytes:
        """Return the value of its key."""
        return own_note(kind, slots=self._slots, slot=self.slot if holds else None)

    def _slot_of(self, entry: KeyValue) -> int | None:
        note = read_note(entry.value)
        if note is not None and note.slots not in (0, self._slots):
            name = printable(self.line[:-1])
            self.log.warning("semaphore %s has %d slots here, and %d on %s", name, self._slots, note.slots, note.host)
        return None if note is None else note.slot

    def _watch_ahead(self, revision: int) -> Watch:
        if not self._is_next:
            return super()._watch_ahead(revision)
        return self._caller.watcher.watch(self.line, end_of_prefix(self.line), revision, previous=False, puts=False)

    def _may_be_turn(self, changes: Watch) -> bool:
        return changes.take(0) is not None


class Slot(Lock):
    """One slot of a semaphore, with `token`, `lost` and `release` as a lock has them.

    Attributes
    ----------
    slot : int
        Its number, from 0. No other holder has the same.
    """

    def __init__(self, caller: Caller, name: str | bytes, slots: int, ttl_s: float) -> None:
        super().__init__(caller, name, ttl_s, kind=SEMAPHORE)
        self._slots = slots
        self._newest: _SlotTurn | None = None

    @property
    def slot(self) -> int:
        """Its number."""
        if self._newest is None:
            raise InvalidRequest("this semaphore has not been acquired, so it has no slot")
        return self._newest.slot

    def _new_turn(self, lease: Lease) -> Turn:
        self._newest = _SlotTurn(self._caller, self._name, lease, self._slots)
        return self._newest


class Semaphore:
    """Lets `slots` holders in at a time, in the order in which they have asked; see `Client.semaphore`.

    Threads and tasks may share it, and each takes a slot of its own. `slot`, `token`, `lost` and `release` are those of the caller's
    newest slot; if it has none, of the newest of this object.
    """

    def __init__(self, caller: Caller, name: str | bytes, slots: int, ttl_s: float) -> None:
        if type(slots) is not int or not 1 <= slots <= SLOTS_MAX:
            raise InvalidRequest(f"slots must be a whole number from 1 to {SLOTS_MAX:,}, not {slots!r}")
        self._caller, self._name, self._slots, self._ttl_s = caller, name, slots, ttl_s
        self._last = Slot(caller, name, slots, ttl_s)
        self._by_process: dict[int, dict[Slot, None]] = {}

    @property
    def _held(self) -> dict[Slot, None]:
        return self._by_process.setdefault(this_process(), {})

    @property
    def present(self) -> Slot:
        """The slot that the caller means."""
        held = self._held.copy()
        return next((each for each in reversed([*held, *_OWN.get()]) if each in held), self._last)

    @property
    def slot(self) -> int:
        """The number of the slot, from 0."""
        return self.present.slot

    @property
    def token(self) -> int:
        """The fencing token: higher than that of everyone who got a slot before."""
        return self.present.token

    @property
    def lost(self) -> threading.Event:
        """Set when the slot may have passed on."""
        return self.present.lost

    @operation
    def acquire(
        self, timeout_s: float | None = None, timeout: float | None = None, *, blocking: bool = True
    ) -> Program[bool]:
        """Wait for a slot; return False if none was free in time. The arguments are those of `Lock.acquire`."""
        return (yield from steps(self.take)(waiting_time(timeout_s, timeout, blocking))) is not None

    @operation
    def release(self) -> Program[None]:
        """Give a slot to the next in line; it does no harm if none is held."""
        return steps(self.give)(self.present)

    @operation
    def take(self, timeout_s: float | None) -> Program[Slot | None]:
        """Return a slot; None if none was free in time."""
        slot = Slot(self._caller, self._name, self._slots, self._ttl_s)
        if not (yield from steps(slot.acquire)(timeout_s)):
            return None
        self._held[slot], self._last = None, slot
        _OWN.set((*(each for each in _OWN.get() if each.turn is not None), slot))
        return slot

    @operation
    def give(self, slot: Slot, *, is_unwinding: bool = False) -> Program[None]:
        """Give back a slot that `take` has returned."""
        self._held.pop(slot, None)
        return steps(slot.end)(slot.turn, is_unwinding=is_unwinding)

    def __enter__(self) -> Slot:
        slot = self.take(None)
        assert slot is not None, "it waits without a limit"
        blocks.begin(self, slot)
        return slot

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.give(blocks.end(self, self.present), is_unwinding=error is not None)
