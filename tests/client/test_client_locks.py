"""Locks and elections, compared with a plain line; and holders that hear late of what has happened to their key."""

import gc
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from random import Random
from threading import Event
from typing import NamedTuple

import pytest

from tests.client.fake_cluster import SERVE
from tests.client.fake_store import FAILS, FakeStore, fake_store
from tests.support.awaiting import PATIENCE_S, eventually
from zraft import Client
from zraft.client import locks
from zraft.client.lock_holders import SINGLETON, own_note
from zraft.client.locks import Election
from zraft.client.transactions import Delete
from zraft.errors import InvalidRequest, Unavailable
from zraft.machines.kv.commands import LEASE_TIMES, MACHINE

cluster = pytest.fixture(fake_store)


@pytest.fixture
def threads() -> Iterator[ThreadPoolExecutor]:
    pool = ThreadPoolExecutor(8)
    yield pool
    pool.shutdown(wait=False)  # A call that still waits ends with its client.


class Place(NamedTuple):
    election: Election
    campaign: Future[bool]
    key: bytes
    lease: int
    token: int


class Line:
    """Takes random steps with the candidates of one election, and knows their order."""

    def __init__(self, clients: list[Client], threads: ThreadPoolExecutor, random: Random) -> None:
        self.kv, self.leases, self.threads, self.random = clients[0].kv, clients[0].leases, threads, random
        self.idle = [client.election("job", 600) for client in clients * 2]
        self.observer = clients[0].election("job")
        self.places: list[Place] = []
        self.values: dict[bytes, bytes] = {}
        self.seen, self.leads = self.observer.observe(), None
        self.unseen: list[bytes | None] = []
        """The leaders that the observer has yet to read."""
        self.ended: list[Event] = []
        """The `lost` of each turn that is over."""
        assert next(self.seen) is None

    def check(self) -> None:
        entries = sorted(self.kv.list("job/"), key=lambda entry: entry.create_revision)
        wanted = [(each.key, self.values[each.key], each.lease, each.token) for each in self.places]
        assert [(each.key, each.value, each.lease, each.create_revision) for each in entries] == wanted
        assert self.leases.numbers() == [each.lease for each in self.places]
        leads = wanted[0][1] if wanted else None
        for first in self.places[:1]:
            assert first.campaign.result(PATIENCE_S)
            assert (first.election.token, first.election.lost.is_set()) == (first.token, False)
        assert not any(each.campaign.done() for each in self.places[1:])
        assert self.observer.leader() == leads
        assert all(lost.is_set() for lost in self.ended)
        if leads != self.leads:
            self.unseen.append(leads)
            self.leads = leads

    def observe(self) -> None:
        while self.unseen:
            assert self.threads.submit(next, self.seen).result(PATIENCE_S) == self.unseen.pop(0)

    def join(self) -> None:
        if not self.idle:
            return
        election, value = self.idle.pop(self.random.randrange(len(self.idle))), self.random.randbytes(8)
        campaign = self.threads.submit(election.campaign, value)
        (entry,) = eventually("it is in line", lambda: [each for each in self.kv.list("job/") if each.value == value])
        assert entry.key == b"job/%x" % entry.lease
        self.places.append(Place(election, campaign, entry.key, entry.lease, entry.create_revision))
        self.values[entry.key] = value

    def give_up(self) -> None:
        if self.idle and self.places:
            election = self.random.choice(self.idle)
            assert not election.campaign(b"impatient", self.random.choice([0, 0.01]))
            assert election.behind == self.places[-1].key and not election.proclaim(b"impatient")
            election.resign()

    def proclaim(self) -> None:
        for at, place in enumerate(self.places):
            value = self.random.randbytes(8)
            assert place.election.proclaim(value) == (at == 0)
            self.values |= {place.key: value} if at == 0 else {}

    def leave(self) -> None:
        """Let the first one resign, or another program end its turn."""
        if not self.places:
            return
        first, how = self.places.pop(0), self.random.choice(["resigns", "deleted", "revoked"])
        if how != "resigns":
            if how == "deleted":
                self.kv.delete(first.key)
            else:
                self.leases.end(first.lease)
            assert first.election.lost.wait(PATIENCE_S) and not first.election.proclaim(b"too late")
        first.election.resign()
        assert first.election.lost.is_set()
        self.ended.append(first.election.lost)
        self.idle.append(first.election)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
def test_candidates_lead_in_the_order_of_their_line(
    connect, threads, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each learns of its turn from its watch alone. Keys of similar names are not in the line."""
    monkeypatch.setattr(locks, "LOOK_S", 600)
    clients = [connect(timeout_s=PATIENCE_S) for _ in range(2)]
    for key in ("job", "job.", "job0", "jobs/1"):
        clients[0].kv.put(key, b"other")
    line = Line(clients, threads, Random(seed))
    for _ in range(50):
        line.random.choice([*[line.join] * 3, line.leave, line.leave, line.proclaim, line.give_up])()
        line.check()
        if line.random.random() < 0.3:
            line.observe()
    while line.places:
        line.leave()
        line.check()
    line.observe()


@pytest.mark.parametrize("meanwhile", ["nothing", "put", "deleted", "put again", "no answer at first"])
def test_holder_that_missed_changes_looks_at_its_key(cluster: FakeStore, connect, meanwhile: str) -> None:
    """The changes are compacted before it hears of them. A new key of the same name is not its own."""
    lock, kv = connect().lock("job", 600), connect().kv
    assert lock.acquire()
    (entry,) = kv.list("job/")
    cluster.wait_for(cluster.watched)
    with cluster.untold():
        if meanwhile in ("deleted", "put again"):
            kv.delete(entry.key)
        if meanwhile in ("put", "put again"):
            kv.put(entry.key, b"", lease=entry.lease)
        kv.put("other", b"")
        last = kv.put("other", b"")
        kv.compact(last)
        if meanwhile == "no answer at first":
            answers = iter([FAILS])
            cluster.behaviour = lambda _, asked, __: (
                next(answers, SERVE) if getattr(asked, "machine", "") == MACHINE else SERVE
            )
    if meanwhile in ("nothing", "put", "no answer at first"):
        cluster.wait_for(lambda: [query.first for query in cluster.watched()] == [last + 1])
        assert not lock.lost.is_set()
        kv.delete(entry.key)
    assert lock.lost.wait(PATIENCE_S)


def test_proclamation_does_not_take_a_new_key(cluster: FakeStore, connect) -> None:
    """The leader has not heard yet that its key was deleted."""
    client = connect()
    election = client.election("job", 600)
    assert election.campaign(b"own")
    (entry,) = client.kv.list("job/")
    with cluster.untold():
        client.kv.delete(entry.key)
        assert not election.proclaim(b"late") and election.leader() is None
        client.kv.put(entry.key, b"other")
        assert not election.proclaim(b"late") and election.leader() == b"other"


@pytest.mark.parametrize("ahead", [0, 1, 2])
def test_lost_place_is_no_turn(connect, threads, ahead: int) -> None:
    """The key of a program that waits is deleted. It takes none of those before it for its own, and leaves no lease."""
    client = connect()
    for number in range(2):
        client.kv.put(f"job/x{number}/1", own_note(SINGLETON))  # A key without a lease, for which a lock waits.
    waiting = threads.submit(client.lock("job", 600).acquire)
    (lease,) = eventually("it is in line", lambda: [each.lease for each in client.kv.list("job/") if each.lease])
    client.kv.transaction(then=[Delete(f"job/{lease:x}"), Delete(f"job/x{ahead}", end="job0")])
    with pytest.raises(Unavailable, match="the place in the lock's queue was lost"):
        waiting.result(PATIENCE_S)
    assert client.leases.numbers() == []


@pytest.mark.long
def test_no_turn_comes_of_a_lease_that_may_have_ended(cluster: FakeStore, connect, threads) -> None:
    """Its key is still there, since the cluster counts from later."""
    cluster.answer_queries(LEASE_TIMES, FAILS)
    with connect().lock("job", 600):
        waiting = threads.submit(connect().lock("job", 2).acquire)
        with pytest.raises(Unavailable, match="the place in the lock's queue was lost"):
            waiting.result(PATIENCE_S)


def test_object_that_gave_up_waiting_stays_taken(connect) -> None:
    """A call that has not got the place of a shared object does not give it away."""
    client = connect()
    lock = client.lock("job", 600)
    with lock:
        before = client.kv.put("any", b"")
        assert not lock.acquire(0.01) and not lock.acquire(0) and not lock.lost.is_set()
        assert client.kv.put("any", b"") == before + 1, "neither has joined the line"
    assert lock.acquire(0) and not lock.lost.is_set()


def test_lock_is_awaited_for_the_time_given(cluster: FakeStore, connect, threads) -> None:
    first, second = (connect().lock("job", 600) for _ in range(2))
    assert first.acquire()
    for lock in (first, second):
        began = time.monotonic()
        assert not lock.acquire(0.1) and time.monotonic() - began >= 0.1
    waiting = threads.submit(second.acquire, 600)
    cluster.wait_for(lambda: len(cluster.store.space.entries) == 2)
    first.release()
    assert waiting.result(PATIENCE_S) and second.token > first.token


@pytest.mark.long
def test_lock_that_is_forgotten_is_still_lost(cluster: FakeStore, connect) -> None:
    """The program has kept only its event."""
    client = connect()
    lock = client.lock("job", 600)
    assert lock.acquire()
    lost, (entry,) = lock.lost, client.kv.list("job/")
    del lock
    for _ in range(3):  # Each change brings a new query, for the watches that are left.
        gc.collect()
        with client.kv.watch("other") as other:
            client.kv.put("other", b"")
            assert other.take(PATIENCE_S)
    client.kv.delete(entry.key)
    assert lost.wait(PATIENCE_S)


def test_released_lock_is_no_longer_watched(cluster: FakeStore, connect) -> None:
    client = connect()
    lock = client.lock("job", 600)
    with lock:
        turn = lock.holder
    with client.kv.watch("other"):
        cluster.wait_for(lambda: [query.ranges for query in cluster.watched()] == [[(b"other", b"other\0")]])
    assert turn.lease.lost.is_set()


def test_observer_skips_compacted_leaders(connect) -> None:
    client = connect()
    election = client.election("job", 600)
    assert election.campaign(b"0")
    seen = election.observe()
    assert next(seen) == b"0" and election.proclaim(b"1") and next(seen) == b"1"
    assert election.proclaim(b"2") and election.proclaim(b"3")
    last = client.kv.put("any", b"")
    assert election.first(last - 2)[0].value == b"2"
    client.kv.compact(last)
    entry, revision = election.first(last - 2)
    assert (entry.value, revision) == (b"3", last)


def test_lock_needs_a_name(connect) -> None:
    with pytest.raises(InvalidRequest, match="the name is empty"):
        connect().lock("")


@pytest.mark.medium
def test_waiting_asks_nothing_but_keep_alives(cluster: FakeStore, connect, threads) -> None:
    asked = []
    with connect().lock("job", 600):
        waiting = threads.submit(connect().lock("job", 2).acquire)
        cluster.wait_for(lambda: len(cluster.watched()) == 2)
        cluster.behaviour = lambda _, request, __: asked.append(getattr(request, "machine", LEASE_TIMES)) or SERVE
        cluster.wait_for(lambda: len(cluster.kept_alive) >= 4)
        assert set(asked) == {LEASE_TIMES}
    assert waiting.result(PATIENCE_S)


def test_waiting_ends_when_it_is_given_up(cluster: FakeStore, connect, threads) -> None:
    lock, given_up = connect().lock("job", 600), Event()
    with connect().lock("job", 600):
        waiting = threads.submit(lock.join, b"", None, given_up)
        cluster.wait_for(lambda: len(cluster.watched()) == 2)
        lock.give_up(given_up)
        assert waiting.result(PATIENCE_S) is None and len(cluster.store.space.leases) == 1
