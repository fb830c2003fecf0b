"""`Machines.leap`: a recovered state never repeats numbers that may have been assigned before."""

from random import Random

import msgspec
import pytest

from zraft.errors import ConfigError
from zraft.machines.kv.commands import Put
from zraft.machines.kv.commands import encode as encode_kv
from zraft.machines.leap import leap_target
from zraft.machines.registry import builtin_machines
from zraft.machines.state import Machines
from zraft.raft.types import Ballot, Entry, EntryId, EntryKind, Membership, encode_membership
from zraft.wire.requests import Batch, Outcome, SessionChange

encode = msgspec.msgpack.encode
OLD = Membership(("n1", "n2", "n3"), disk_ids={"n1": "a"})
NEW = Membership(("n2",), disk_ids={"n2": "b"})
FAR = EntryId(1_000_001, 1_000_005)


def grown() -> tuple[Machines, Batch]:
    """Return a state and the last batch applied to it."""
    machines = Machines(dict(builtin_machines(key_bytes_max=100, value_bytes_max=100)))
    ballot = Ballot("n1", ("n1", "n2"), (), OLD.voters, "timeout", 3, 1_000)
    machines.apply(Entry(1, 1, EntryKind.NOOP, 10, encode(ballot)))
    machines.apply(Entry(1, 2, EntryKind.MEMBERSHIP, 10, encode_membership(OLD)))
    machines.apply(Entry(1, 3, EntryKind.SESSION, 20, encode(SessionChange())))
    batch = Batch(3, 1, "kv", [encode_kv(Put(b"k", b"v"))])
    machines.apply(Entry(1, 4, EntryKind.COMMAND, 30, encode(batch)))
    return machines, batch


def test_leap_skips_index_term_and_machine_numbers() -> None:
    machines, _ = grown()
    machines.leap(FAR, NEW, keeps_sessions=True)
    assert (EntryId(machines.term, machines.index), machines.membership, machines.leader) == (FAR, NEW, None)
    assert machines.time_ms == 30
    assert machines._machines["kv"].revision == FAR.index
    assert machines._machines["catalog"].revision == FAR.index
    assert machines._machines["escort"]._state.members == ("n2",), "observers hear who takes part"
    opened = machines.apply(Entry(FAR.term + 1, FAR.index + 1, EntryKind.SESSION, 30, encode(SessionChange())))
    assert opened.value == FAR.index + 1, "a session's number is an index, and none comes twice"


def test_leap_with_sessions_still_deduplicates_retries() -> None:
    machines, batch = grown()
    machines.leap(FAR, NEW, keeps_sessions=True)
    result = machines.apply(Entry(FAR.term + 1, FAR.index + 1, EntryKind.COMMAND, 40, encode(batch)))
    assert result.outcome == Outcome.DONE
    assert machines._machines["kv"].revision == FAR.index


def test_leap_without_sessions_drops_them() -> None:
    machines, batch = grown()
    machines.leap(FAR, NEW, keeps_sessions=False)
    assert len(machines.sessions) == 0
    result = machines.apply(Entry(FAR.term + 1, FAR.index + 1, EntryKind.COMMAND, 40, encode(batch)))
    assert result.outcome == Outcome.SESSION_EXPIRED


def test_leap_survives_snapshot() -> None:
    machines, _ = grown()
    machines.leap(FAR, NEW, keeps_sessions=True)
    other = Machines(dict(builtin_machines(key_bytes_max=100, value_bytes_max=100)))
    other.restore(machines.snapshot())
    assert b"".join(other.snapshot()) == b"".join(machines.snapshot())
    assert (other.index, other.term, other.membership) == (FAR.index, FAR.term, NEW)


@pytest.mark.parametrize("last", [EntryId(1, 1_000_000), EntryId(1_000_000, 4)])
def test_leap_never_goes_back(last: EntryId) -> None:
    machines, _ = grown()
    with pytest.raises(AssertionError, match="no leap"):
        machines.leap(last, NEW, keeps_sessions=True)


NOW_US = 1_800_000_000_000_000


@pytest.mark.parametrize("seed", range(20))
def test_numbers_rise_after_any_order_of_recoveries_and_restores(seed: int) -> None:
    """Each leap starts from any earlier state. etcd's users have reported revisions that go back after a restore."""
    random, now_us, highest = Random(seed), NOW_US, 0
    backups = [list(grown()[0].snapshot())]
    for _ in range(12):
        machines, _ = grown()
        machines.restore(random.choice(backups))
        before = machines.highest_number
        target = leap_target(before, now_us + random.randrange(-5_000_000, 5_000_000), random)
        machines.leap(EntryId(target, target), NEW, keeps_sessions=False)
        numbers = machines.term, machines.index, machines.space.revision, machines._machines["catalog"].revision
        assert max(highest, before + 999_999) < min(numbers) <= max(numbers) < 2**53
        seconds = random.choice((30, 3_600, 10**7))
        now_us += seconds * 1_000_000
        highest = machines.space.revision = machines.space.revision + seconds * random.choice((0, 200_000))
        backups.append(list(machines.snapshot()))


@pytest.mark.parametrize("clock_us", [0, NOW_US])
def test_siblings_differ_with_equal_clocks(clock_us: int) -> None:
    targets = {leap_target(70, clock_us, Random(seed)) for seed in range(5)}
    assert len(targets) == 5 and min(targets) >= 1_000_070


def test_clock_centuries_ahead_is_refused() -> None:
    with pytest.raises(ConfigError, match="correct the clock"):
        leap_target(70, 2**53 - 1_000_000, Random(0))
