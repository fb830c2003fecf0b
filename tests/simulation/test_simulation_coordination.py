"""The simulator runs the client's own leases, locks and watches: it finds bugs in them, and none where there is none.

`monkeypatch` breaks the code, or makes its limits so small that a simulation reaches them.
"""

from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from zraft.client import watches
from zraft.client.leases import Renewals
from zraft.client.locks import QueueEntry
from zraft.client.transactions import Nested, Put
from zraft.machines.kv import changes, commands
from zraft.machines.kv.commands import Found, WatchRest
from zraft.simulation import clients, lock_client
from zraft.simulation.plan import draw
from zraft.simulation.run import run

pytestmark = pytest.mark.long

SEEDS_MAX = 30
Patch = pytest.MonkeyPatch


def violation(seeds: int = SEEDS_MAX, **faults: float) -> str:
    """Return the first violation in so many short simulations with these faults; empty if there is none."""
    for seed in range(seeds):
        plan = msgspec.structs.replace(draw(seed, nodes=3), events=6_000, faults=faults)
        if found := run(plan).violation:
            return found
    return ""


def test_lease_not_lost_during_a_keep_alive(monkeypatch: Patch) -> None:
    wakes_at = Renewals.wakes_at
    monkeypatch.setattr(Renewals, "wakes_at", lambda self: None if self._asked else wakes_at(self))
    monkeypatch.setattr(lock_client, "FAULT_SHARE", 0.8)
    assert violation(client_side=20_000.0).startswith("C5")


def test_proclaim_without_the_lease(monkeypatch: Patch) -> None:
    monkeypatch.setattr(lock_client, "proclaim_transaction", lambda turn, value: Nested(then=[Put(turn.key, value)]))
    assert "stays in the queue" in violation(client_crash=0.01)


def test_holder_that_does_not_watch_its_key(monkeypatch: Patch) -> None:
    monkeypatch.setattr(QueueEntry, "_look_at_own_key", lambda self: None)
    assert "its key went" in violation()


def test_new_key_taken_for_the_own_one(monkeypatch: Patch) -> None:
    def found_own_key(self: QueueEntry, found: Found | None) -> None:
        if found is not None and found.entries:
            self._watch_own_key(found.revision + 1)
        else:
            self.lease.lose()

    monkeypatch.setattr(QueueEntry, "_found_own_key", found_own_key)
    monkeypatch.setattr(lock_client, "FAULT_SHARE", 0.8)
    monkeypatch.setattr(lock_client, "EVICTION_SHARE", 0.8)
    assert "its key went" in violation(pause=20_000.0)


def test_watch_cut_short_by_one_within_it(monkeypatch: Patch) -> None:
    merged = watches.merged

    def cut_short(ranges: list[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
        if not (ranges := [*ranges]):
            return []
        *others, (start, _) = merged(ranges)
        return [*others, (start, max(ranges)[1])]

    monkeypatch.setattr(watches, "merged", cut_short)
    assert violation().startswith("C4")


@pytest.fixture
def small_limits(monkeypatch: Patch) -> None:
    """Have revisions come in parts, queries widened, and watches paused."""
    monkeypatch.setattr(clients, "PADDING_MAX", 1)  # Each single change must fit into a message.
    monkeypatch.setattr(changes, "NEWS_BYTES_MAX", 45)
    monkeypatch.setattr(
        watches, "commands", SimpleNamespace(**vars(commands) | {"CHANGES_MAX": 1})
    )  # Ranges of a query.
    monkeypatch.setattr(watches, "BEHIND_MAX", 2)


@pytest.mark.usefixtures("small_limits")
def test_watches_miss_nothing_at_their_limits(monkeypatch: Patch) -> None:
    read, known = changes.read, []

    def noting(space: Any, query: WatchRest, term: int) -> changes.News:
        known.append(query.known)
        return read(space, query, term)

    monkeypatch.setattr(changes, "read", noting)
    assert not violation(4, kill=5_000.0, loss=0.01, duplicate=0.05, reorder=0.02)
    assert any(known), "no revision came in parts"


@pytest.mark.usefixtures("small_limits")
def test_rest_of_a_revision_that_repeats_a_change(monkeypatch: Patch) -> None:
    read = changes.read

    def repeating(space: Any, query: WatchRest, term: int) -> changes.News:
        return read(space, msgspec.structs.replace(query, known=max(0, query.known - 1)), term)

    monkeypatch.setattr(changes, "read", repeating)
    assert violation().startswith("C4")
