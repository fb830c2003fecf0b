"""Clients of a simulation that compete for a lock, with the product's code of `zraft.client.locks` and `leases`.

A lock holder may *proclaim* values, that is write them to its key, as the leader of an election does. It may crash, be
paused or be partitioned, and another client may delete its key. The clients record how long each lease was promised to
last, and when they held the lock: until they released it, or until the product set `lost`. `checkers.leases` compares
that with the log.

Each client is a generator, its `Program`, which yields requests and sleeps.

An event that has become obsolete returns `STALE`, so that the timeline does not count it. `context.healed` is set once
all faults have ended.
"""

from collections.abc import Callable, Generator
from contextlib import suppress
from functools import partial
from math import inf

import msgspec

from zraft.client.leases import Lease
from zraft.client.locks import QueueEntry, proclaim_transaction
from zraft.client.transactions import Delete, Nested, Put, encoded
from zraft.client.watches import Watch
from zraft.errors import Unavailable
from zraft.machines.kv import commands as kv
from zraft.simulation.client_process import Timer
from zraft.simulation.history import Kind
from zraft.simulation.keepalive import SimulatedKeeper
from zraft.simulation.session_client import SessionClient
from zraft.simulation.timeline import STALE, chance
from zraft.simulation.watcher import SimulatedWatcher

LOCK = b"lock"
"""The name of the lock."""
WAIT_TTLS = 2.0
"""The longest wait of a client for the lock, in TTLs."""
ABSENT_TTLS = 1.5
"""The longest time for which a lock holder is paused or partitioned, in TTLs."""
STEPS_MAX = 4
"""The most steps that a client takes while it holds the lock."""
STEP_TTLS = 0.5
"""The longest duration of such a step, in TTLs."""
PROCLAIM_SHARE = 0.3
"""The probability that a step proclaims a value."""
EVICTION_SHARE = 0.2
"""The probability that another client deletes the key of a lock holder."""
FAULT_SHARE = 0.15
"""The probability of each planned fault of a lock holder, per step."""

Step = tuple[Kind, str, bytes] | float
"""A command or query for a machine; or how long to sleep, in milliseconds."""
Program = Generator[Step, bytes | None]
"""A generator that yields steps, and is sent the answer to each; None if there is no answer."""


class Promise(msgspec.Struct, frozen=True):
    """What a client was told of its lease."""

    lease: int
    sent_ms: float
    """When it had sent the request."""
    ttl_ms: float


class Hold(msgspec.Struct):
    """A time in which a client held the lock."""

    key: bytes
    token: int
    from_ms: float
    until_ms: float = inf
    """When it ended, or when another client began to delete the key.

    After such a deletion, the next client may get the lock before this one has set `lost`.
    """
    revision: int = 0
    """The revision up to which the lock holder had watched its key without setting `lost`."""

    def end(self, time_ms: float) -> None:
        """End it, unless it has ended before."""
        self.until_ms = min(self.until_ms, time_ms)


class SimulatedWaiter(QueueEntry):
    """An entry in the lock's queue, with the requests of `client` and the watches of `watcher`."""

    def __init__(self, client: SessionClient, watcher: SimulatedWatcher, lease: Lease) -> None:
        super().__init__(LOCK, lease)
        self._client = client
        self._watcher = watcher

    @property
    def revision(self) -> int:
        """The revision up to which the lock holder has seen the changes of its key."""
        assert self._own is not None, "the waiter holds the lock"
        return self._own.next - 1

    def _watch(self, key: bytes, revision: int) -> Watch:
        return self._watcher.watch(key, key + b"\0", revision, previous=False)

    def _submit_read(self, query: kv.Range, then: Callable[[kv.Found | None], None]) -> None:
        def answered(answer: bytes | None) -> None:
            then(None if answer is None else kv.decode_found(answer))

        self._client.request(Kind.READ, kv.MACHINE, kv.encode(query), answered)

    def _submit_delete(self, key: bytes) -> None:
        # As a transaction: `checkers.linearizability` judges keys of plain commands, and knows nothing of leases.
        self._client.request(*_command(Nested(then=[Delete(key)])))


class LockClient(SessionClient):
    """One client that takes the lock again and again.

    Attributes
    ----------
    evictor : SessionClient
        Another program, which sometimes deletes the key of this one.
    promises : list of Promise
        Everything that it was told of its leases.
    holds : list of Hold
        When it held the lock.
    """

    def __init__(self, evictor: SessionClient, number: int) -> None:
        super().__init__(evictor.context, number, evictor.history, evictor.generator)
        self.evictor = evictor
        self.promises: list[Promise] = []
        self.holds: list[Hold] = []
        self._leases = 0

    def _begin(self) -> None:
        super()._begin()
        self._keeper = SimulatedKeeper(self)
        self._watcher = SimulatedWatcher(self.context, self.process, f"{self.name.decode()}.watches")
        self._program: Program | None = None
        self._alarm = Timer(self.process, partial(self._continue, None))
        self._is_asleep = False
        self._is_woken = False
        """Whether the watch on the queue has fired. If it does so before the program sleeps, the sleep is skipped."""

    def continue_later(self) -> None:
        """Compete for the lock again after a random time."""
        self._program = self._acquire_repeatedly()
        self._continue(None)

    def _continue(self, answer: bytes | None) -> object:
        """Give the program an answer, and carry out its next step."""
        assert self._program is not None, "it has begun"
        self._is_asleep = False
        try:
            step = self._program.send(answer)
        except StopIteration:
            return STALE
        if isinstance(step, float):
            self._is_asleep = True
            self._alarm.set(self.context.now + step)
        else:
            self.request(*step, self._continue)
            if self.context.fault_happens("client_crash", self._random):
                self.process.after(0, self._crash)
        return None

    def _wake(self) -> None:
        """End the sleep of the program, if it sleeps."""
        self._is_woken = True
        if self._is_asleep:
            self._alarm.set(self.context.now)

    def _crash(self) -> None:
        self._end_hold()
        super()._crash()

    # -- the program ---------------------------------------------------------------------------------------------------

    def _acquire_repeatedly(self) -> Program:
        while True:
            yield self._random.expovariate(1 / self.context.plan.client_think_ms)
            if self.is_finished:
                return
            self._leases += 1
            # The client's number in the high bits makes the lease number unique in the cluster.
            number = (self._number << 40) + self._leases
            sent_ms = self.context.now
            granted = yield Kind.WRITE, kv.MACHINE, kv.encode(kv.Grant(number, self._random.randint(2, 4)))
            if granted is None:
                continue
            lease = self._keeper.keep(number, kv.decode_done(granted).seconds, sent_ms)
            lease.on_renewal = partial(self._record_promise, lease)
            self._record_promise(lease)
            waiter = SimulatedWaiter(self, self._watcher, lease)
            with suppress(Unavailable):  # The queue entry was lost.
                yield from self._wait_in_queue(waiter)
            lease.on_renewal = None
            waiter.leave()

    def _wait_in_queue(self, waiter: SimulatedWaiter) -> Program:
        """Wait for the lock and hold it. A request that fails ends the wait, and so does its time limit."""
        enqueued = yield _command(waiter.enqueue_transaction(b""))
        if enqueued is None:
            return
        waiter.enqueued(kv.decode_transaction(enqueued))
        until = self.context.now + self._draw_duration_ms(WAIT_TTLS, waiter.lease)
        while (found := (yield Kind.READ, kv.MACHINE, kv.encode(waiter.position_query()))) is not None:
            if waiter.has_acquired(kv.decode_found(found), self.context.now):
                yield from self._hold(waiter)
                return
            if self.context.now >= until or self.is_finished:
                return
            self._is_woken = False
            with waiter.watch_before(self._wake):
                yield 0.0 if self._is_woken else until - self.context.now

    def _hold(self, waiter: SimulatedWaiter) -> Program:
        """Hold the lock for a random number of steps, or until it is lost."""
        hold = Hold(waiter.key, waiter.token, self.context.now)
        self.holds.append(hold)
        if chance(self._random, EVICTION_SHARE):
            self.context.timeline.after(
                self._draw_duration_ms(STEP_TTLS, waiter.lease), partial(self._evict, hold, waiter.lease)
            )
        for step in range(self._random.randint(0, STEPS_MAX)):
            if chance(self._random, PROCLAIM_SHARE):
                yield _command(proclaim_transaction(waiter, b"%d" % step))
            self._cause_fault(waiter.lease)
            yield self._draw_duration_ms(STEP_TTLS, waiter.lease)
            if waiter.lease.lost.is_set() or self.is_finished:
                break
            hold.revision = waiter.revision
        self._end_hold()
        waiter.end()

    def _record_promise(self, lease: Lease) -> None:
        """Note that a lease was renewed, or lost."""
        self.promises.append(Promise(lease.number, lease.confirmed_ms, lease.ttl_s * 1_000.0))
        if lease.lost.is_set():
            self._end_hold()

    def _end_hold(self) -> None:
        if self.holds:
            self.holds[-1].end(self.process.ran_until_ms)

    def _draw_duration_ms(self, ttls: float, lease: Lease) -> float:
        """Draw a duration of up to `ttls` times the TTL of `lease`."""
        return self._random.uniform(0, ttls * lease.ttl_s * 1_000)

    # -- what happens to a lock holder ---------------------------------------------------------------------------------

    def _cause_fault(self, lease: Lease) -> None:
        """Draw whether the lock holder crashes, is paused or is partitioned, if the plan has such faults."""
        if self.context.healed:
            return
        faults = self.context.plan.faults
        if "client_crash" in faults and chance(self._random, FAULT_SHARE):
            self.process.after(0, self._crash)
        elif "pause" in faults and chance(self._random, FAULT_SHARE):
            self.process.pause(self._draw_duration_ms(ABSENT_TTLS, lease))
        elif "client_side" in faults and chance(self._random, FAULT_SHARE):
            self.process.cut_off(self._draw_duration_ms(ABSENT_TTLS, lease))

    def _evict(self, hold: Hold, lease: Lease) -> object:
        """Have the other program change the key, delete it, put it again, and compact all that away."""
        if self.is_finished:
            return STALE
        hold.end(self.context.now)
        # The steps follow each other through callbacks: the last line sends the first put, whose answer calls
        # `replace`, and the answer to the second put calls `compact`.
        put = _command(Nested(then=[Put(hold.key, b"", lease)]))

        def replace(answer: bytes | None) -> None:
            self.evictor.request(*_command(Nested(then=[Delete(hold.key)])))
            self.evictor.request(*put, compact)

        def compact(answer: bytes | None) -> None:
            if answer is not None:
                command = kv.Compact(kv.decode_transaction(answer).revision)
                self.evictor.request(Kind.WRITE, kv.MACHINE, kv.encode(command))

        self.evictor.request(*put, replace)
        return None


def _command(steps: Nested) -> tuple[Kind, str, bytes]:
    """Return the step that sends a transaction to the key-value store."""
    return Kind.WRITE, kv.MACHINE, encoded(steps.when, steps.then, steps.otherwise)
