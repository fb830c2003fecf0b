"""Virtual time, plans, the simulated disk and the simulated network; and that a seed always gives the same run."""

import os
import subprocess
import sys
from collections import Counter
from random import Random

import msgspec
import pytest

from zraft.errors import ConfigError
from zraft.simulation.disk import Disk, Ended
from zraft.simulation.network import Network, partition
from zraft.simulation.plan import CAPACITY_FAULTS, KINDS, LASTING_FAULTS, MESSAGE_FAULTS, POWER_FAULTS, Plan, draw
from zraft.simulation.run import run
from zraft.simulation.timeline import STALE, SeededRandom, Timeline

pytestmark = pytest.mark.long

SOAK = bool(os.environ.get("ZRAFT_SOAK"))
SEEDS = range(20) if SOAK else range(2)
EVENTS = 24_000 if SOAK else 1_500
IDS = ("n1", "n2", "n3", "n4", "n5")


def small(seed: int, **changes: object) -> Plan:
    return msgspec.structs.replace(draw(seed), events=EVENTS, **changes)


def quiet(**changes: object) -> Plan:
    """Return a plan without faults."""
    return small(1, faults={}, **changes)


# -- one seed, one run -------------------------------------------------------------------------------------------------

PRINT_TRACES = f"""
import msgspec
from zraft.simulation.plan import draw
from zraft.simulation.run import run
for seed in {SEEDS!r}:
    report = run(msgspec.structs.replace(draw(seed), events={EVENTS}))
    print(report.trace, report.events, report.operations, report.violation)
"""


@pytest.mark.timeout(1_800 if SOAK else 300)  # Five times 20 seeds at full length take ten minutes.
def test_seed_gives_same_run_in_every_process() -> None:
    def traces(hash_seed: str) -> str:
        return subprocess.run(
            [sys.executable, "-c", PRINT_TRACES],
            env={**os.environ, "PYTHONHASHSEED": hash_seed},
            check=True,
            capture_output=True,
            text=True,
        ).stdout

    hash_seeds = ("0", "1", "4711") if SOAK else ("1", "4711")
    found = {traces(hash_seed) for hash_seed in hash_seeds}
    again = [run(small(seed)) for _ in range(2) for seed in SEEDS][len(SEEDS) :]
    found.add("".join(f"{each.trace} {each.events} {each.operations} {each.violation}\n" for each in again))
    assert len(found) == 1, "\n".join(found)
    lines = found.pop().splitlines()
    assert len({*lines}) == len(SEEDS), "different seeds give different runs"


def test_first_seeds_have_no_violation() -> None:
    reports = [run(small(seed)) for seed in range(12, 14)]
    assert [report.violation for report in reports] == [""] * len(reports)
    assert all(report.judged for report in reports)


def test_random_generators_are_independent() -> None:
    one, other = SeededRandom(7), SeededRandom(7)
    one.of("net").random()
    assert one.of("disk").random() == other.of("disk").random()
    assert one.of("net") is one.of("net")
    assert SeededRandom(8).of("disk").random() != SeededRandom(7).of("disk").random()


def test_timeline_orders_events_by_time_then_by_planning() -> None:
    timeline, happened = Timeline(), []
    timeline.at(5, lambda: happened.append("late"))
    timeline.at(1, lambda: happened.append("first"))
    timeline.at(1, lambda: happened.append("second"))
    timeline.at(2, lambda: STALE)
    while timeline.next_at < float("inf"):
        timeline.step()
    assert happened == ["first", "second", "late"]
    assert (timeline.events, timeline.now) == (3, 5), "an obsolete action does not count"


# -- plans -------------------------------------------------------------------------------------------------------------


def test_half_of_the_plans_have_each_kind_of_fault() -> None:
    drawn = Counter(kind for seed in range(200) for kind in draw(seed).faults)
    assert drawn.keys() == KINDS.keys()
    assert all(15 <= drawn.pop(kind) <= 50 for kind in LASTING_FAULTS), "these leave little room for other faults"
    assert all(60 <= count <= 140 for count in drawn.values()), drawn


def test_excluded_fault_does_not_change_the_rest_of_the_plan() -> None:
    whole, less = draw(3), draw(3, faults=[kind for kind in KINDS if kind != "loss"])
    assert msgspec.structs.replace(whole, faults={}) == msgspec.structs.replace(less, faults={})
    assert less.faults == {kind: rate for kind, rate in whole.faults.items() if kind != "loss"}


def test_plan_refuses_unknown_fault() -> None:
    with pytest.raises(ConfigError, match="no such fault: earthquake; there are loss"):
        draw(1, faults=["earthquake"])


# -- the disk ----------------------------------------------------------------------------------------------------------


def written(disk: Disk, *, synced: bytes, after: bytes) -> None:
    """Write a file with synced and unsynced bytes."""
    file = disk.open("log", create=True)
    file.pwritev([synced], 0)
    file.datasync()
    disk.sync_directory()
    file.pwritev([after], len(synced))


def content(disk: Disk) -> bytes:
    file = disk.open("log")
    return file.pread(1 << 20, 0)


@pytest.mark.parametrize("kind", POWER_FAULTS)
def test_synced_data_survives_power_loss(kind: str) -> None:
    for seed in range(20):
        disk = Disk("n1", Counter())
        written(disk, synced=b"s" * 700, after=b"u" * 3_000)
        left = content(disk.after_power_loss(kind, Random(seed)))
        whole_sectors = 700 // 512 * 512
        assert left[:whole_sectors] == b"s" * whole_sectors
        if kind in ("lose_all", "names_kept"):
            assert left == b"s" * 700
        elif kind == "keep_all":
            assert left == b"s" * 700 + b"u" * 3_000
        elif kind == "zeros":
            assert left == (b"s" * 700).ljust(3_700, b"\0")


def test_power_loss_may_lose_unsynced_names() -> None:
    disk = Disk("n1", Counter())
    disk.open("log", create=True)
    assert disk.list() == ["log"]
    assert disk.after_power_loss("lose_all", Random(1)).list() == []
    assert disk.after_kill().list() == ["log"], "a kill loses no writes"


def test_sync_after_failed_sync_makes_nothing_durable() -> None:
    hits: Counter[str] = Counter()
    disk = Disk("n1", hits)
    written(disk, synced=b"a", after=b"b")
    disk.failing["datasync"] = "sync_error"
    file = disk.open("log")
    with pytest.raises(OSError, match="/data/n1/log"):
        file.datasync()
    file.datasync()
    assert content(disk) == b"ab"
    assert content(disk.after_power_loss("lose_all", Random(1))) == b"a"
    assert hits == {"sync_error": 1}


def test_process_can_end_before_any_disk_operation() -> None:
    disk = Disk("n1", Counter())
    disk.end_at = 1
    file = disk.open("log", create=True)
    with pytest.raises(Ended):
        file.pwritev([b"x"], 0)
    assert content(disk) == b""


# -- the network -------------------------------------------------------------------------------------------------------


def said(number: int) -> list[bytes]:
    """Return a message that does not become another one if a byte changes."""
    return [b"head", b"%d %d" % (number, number)]


def sent_through(faults: dict[str, float], count: int = 400) -> tuple[list[tuple[list[bytes], bool]], Counter[str]]:
    """Send messages over one link, a millisecond apart, and return what arrives."""
    timeline, hits, arrived = Timeline(), Counter[str](), []
    network = Network(timeline, small(1, faults=faults), Random(5), hits)
    network.attach("n2", lambda source, frames, bad, addressee: arrived.append((frames, bad)))
    for number in range(count):
        timeline.at(number, lambda number=number: network.send("n1", "n2", said(number)))
    while timeline.next_at < float("inf"):
        timeline.step()
    return arrived, hits


def numbers(arrived: list[tuple[list[bytes], bool]]) -> list[int]:
    return [int(frames[1].split()[0]) for frames, _ in arrived]


def test_link_without_faults_delivers_in_order() -> None:
    arrived, hits = sent_through({})
    assert numbers(arrived) == list(range(400))
    assert not hits


@pytest.mark.parametrize("kind", MESSAGE_FAULTS)
def test_message_faults_are_counted_correctly(kind: str) -> None:
    arrived, hits = sent_through({kind: 0.2})
    assert 40 <= hits[kind] <= 140
    damaged = [frames for frames, bad in arrived if bad]
    if kind == "corrupt":
        assert len(damaged) == hits[kind]
        assert not [frames for frames in damaged if frames in [said(number) for number in range(400)]]
        return
    got = numbers(arrived)
    lost = hits["loss"]
    more = hits["duplicate"] + hits["late_duplicate"]
    assert len(got) == 400 - lost + more
    assert (sorted(got) == got) == (kind in ("loss", "duplicate"))


@pytest.mark.parametrize("kind", CAPACITY_FAULTS)
def test_full_link_drops_newest_or_oldest_message(kind: str) -> None:
    timeline, hits, arrived = Timeline(), Counter[str](), []
    network = Network(timeline, small(1, faults={kind: 3.0}), Random(5), hits)
    network.attach("n2", lambda source, frames, bad, addressee: arrived.append(int(frames[0])))
    taken = [network.send("n1", "n2", [b"%d" % number]) for number in range(5)]
    while timeline.next_at < float("inf"):
        timeline.step()
    newest = kind == "drop_newest"
    assert taken == [True, True, True, not newest, not newest]
    assert arrived == ([0, 1, 2] if newest else [2, 3, 4])
    assert hits == {kind: 2}


def test_link_cut_twice_works_after_both_cuts_end() -> None:
    timeline = Timeline()
    network = Network(timeline, quiet(), Random(5), Counter())
    network.attach("n2", lambda source, frames, bad, addressee: None)
    link = network.link("n1", "n2")
    first, second = network.cut([("n1", "n2")]), network.cut([("n1", "n2")])
    first()
    assert link.cuts == 1
    second()
    assert link.cuts == 0


@pytest.mark.parametrize(
    ("kind", "cut", "both_ways"),
    [("isolate", 8, True), ("single_link", 2, True), ("ring", 10, True), ("chain", 12, True), ("bridge", 8, True)],
)
def test_partitions_cut_the_right_links(kind: str, cut: int, both_ways: bool) -> None:
    for seed in range(10):
        pairs = partition(kind, IDS, Random(seed))
        assert len(pairs) == len({*pairs}) == cut
        assert ({(b, a) for a, b in pairs} == {*pairs}) == both_ways
    assert partition(kind, IDS[:1], Random(1)) == []


def test_one_way_partition_cuts_one_direction() -> None:
    pairs = {*partition("one_way", IDS, Random(1))}
    assert pairs
    assert not pairs & {(b, a) for a, b in pairs}


def test_exception_of_user_machine_is_no_violation() -> None:
    plan = msgspec.structs.replace(
        draw(3, nodes=3, faults=[], machine="tests.simulation.raising_machine:Raising"), events=1_500
    )
    report = run(plan)
    assert report.violation == ""
    assert report.judged > 0
