"""When the exact codec comes into force, nodes that have diverged by their legacy snapshots take the leader's state."""

import dataclasses
from datetime import UTC, datetime
from typing import Any
from zoneinfo import ZoneInfo

import pytest

import zraft
from tests.replica.virtual_cluster import VirtualNode
from tests.replicated.changing import Changing
from tests.replicated.likeness import picture
from zraft.errors import InvalidRequest
from zraft.machines.old_data import migration
from zraft.machines.replicated.adapter import Adapter
from zraft.machines.replicated.codec.table import encode
from zraft.machines.replicated.interface import interface_of
from zraft.raft.types import Schema
from zraft.replica.environment import InstantExport
from zraft.replica.upgrades import migration as sending
from zraft.wire.requests import Commands

pytestmark = pytest.mark.medium

BERLIN = ZoneInfo("Europe/Berlin")
NINE = datetime(2027, 3, 27, 9, tzinfo=BERLIN)


@dataclasses.dataclass
class Note:
    text: str

    def __post_init__(self) -> None:
        self.text = self.text.strip()


class Diary(zraft.Replicated):
    times: list[datetime] = []
    total: float = 0
    anything: Any = None

    @zraft.command
    def note(self, when: datetime, is_local: bool = False) -> int:
        self.times.append(when.astimezone(BERLIN) if is_local else when)
        return len(self.times)

    @zraft.command
    def keep(self, what: str) -> None:
        self.anything = {"set": {1}, "record": Note("a"), "much": bytes(3 << 20), "nothing": None}[what]

    @zraft.command
    def echo(self, value: Any, note: Note | None = None) -> Any:
        return value


class Upgrading(Changing):
    """A cluster whose nodes offer no more of the class than those of version 0.10, until they are upgraded."""

    def __init__(self, count: int = 3, snapshot_bytes: int = 1_500) -> None:
        self.upgraded: set[str] = set()
        super().__init__(*[Diary] * count, snapshot_bytes=snapshot_bytes)

    def machine_for(self, id: str, kind: type) -> Adapter:
        machine = Adapter(kind)
        if id not in self.upgraded:
            machine.schema = Schema(machine.schema.version, machine.schema.names)
        return machine

    def upgrade(self, *ids: str) -> None:
        self.upgraded.update(ids)
        self.change(Diary, *ids)

    def note_as_old_client(self, *, is_local: bool) -> None:
        """Note nine o'clock in the legacy codec, which cannot send its zone."""
        self.raw(encode(("note", {"when": NINE.astimezone(UTC), "is_local": is_local})))

    def take_snapshots(self) -> None:
        wanted = self.led().machines.index
        while any(n.replica.raft.snapshots.newest is None or newest(n) <= wanted for n in self.running):
            self.answered(self.put(self.led(), self.session, b"filler", bytes(500)))
            self.run(50)

    def states(self) -> list[Any]:
        return [machine(node).state for node in self.running]

    def all_warnings(self) -> dict[str, list[str]]:
        return {node.id: found for node in self.running if (found := self.status(node).warnings)}


def newest(node: VirtualNode) -> int:
    return node.replica.raft.snapshots.newest.last.index


def machine(node: VirtualNode) -> Adapter:
    return node.machines.own.classes["own"]


def diverged() -> Upgrading:
    """Return a cluster whose leader n1 has a time in Berlin. The others have lost the zone, and n3 is still old."""
    cluster = Upgrading()
    cluster.upgrade("n1")
    cluster.lead("n1")
    cluster.note_as_old_client(is_local=True)
    cluster.take_snapshots()
    cluster.upgrade("n2")
    assert [each.times[0].tzinfo for each in cluster.states()] == [BERLIN, UTC, BERLIN]
    assert not cluster.all_warnings()
    return cluster


def test_nodes_that_have_diverged_take_the_leaders_state_and_warn() -> None:
    cluster = diverged()
    cluster.upgrade("n3")
    assert [picture(each.times) for each in cluster.states()] == [picture([NINE])] * 3
    warnings = cluster.all_warnings()
    assert set(warnings) == {"n2", "n3"} and "own had diverged from the leader in Diary.times" in warnings["n2"][0]
    cluster.agree()


def test_replay_from_a_legacy_snapshot_ends_with_the_agreed_state_and_no_alarm() -> None:
    cluster = Upgrading()
    cluster.upgrade("n1", "n2")
    cluster["n3"].kill()
    cluster.note_as_old_client(is_local=True)
    cluster.take_snapshots()
    for node in cluster.running:
        node.replica._parts.compaction.is_due = lambda: False
        node.replica._worker = node.replica._new_worker()
    cluster.upgrade("n3")
    wanted = picture(machine(cluster.led()).state)
    cluster.change(Diary, "n1", "n2", "n3")
    assert [picture(each) for each in cluster.states()] == [wanted] * 3 and BERLIN is cluster.states()[0].times[
        0
    ].tzinfo
    assert not cluster.all_warnings()
    cluster.agree()


@pytest.mark.parametrize("count", [1, 3])
def test_upgrade_changes_nothing_on_which_nodes_agree(count: int) -> None:
    cluster = Upgrading(count, snapshot_bytes=1 << 30)
    cluster.note_as_old_client(is_local=False)
    cluster.do(Diary, "keep", "record")
    cluster.run(500)
    before = [picture(each) for each in cluster.states()]
    assert picture(cluster.states()[0].total) == picture(0.0), "the state has begun by the legacy rules"
    cluster.upgrade(*cluster.ids)
    assert [picture(each) for each in cluster.states()] == before
    assert not any(machine(node).awaits_migration for node in cluster.running)
    assert not any("diverged" in text for each in cluster.all_warnings().values() for text in each)


class Held(InstantExport):
    """An export that gives its first piece, and the others once they are released."""

    is_released = False

    def take(self) -> bytes | None:
        is_first, self.has_begun = not hasattr(self, "has_begun"), True
        return super().take() if is_first or Held.is_released else None


@pytest.fixture
def held(monkeypatch: pytest.MonkeyPatch) -> Upgrading:
    """Give a cluster in the middle of a handover."""
    monkeypatch.setattr(Held, "is_released", False)
    cluster = diverged()
    cluster["n1"].replica._parts.migrations._begin_export = Held
    cluster.upgrade("n3")
    assert all(node.machines.migration.pieces for node in cluster.running)
    return cluster


def test_commands_during_the_handover_count_once_and_no_snapshot_is_taken(held: Upgrading) -> None:
    before = [newest(node) for node in held.running]
    for number in range(2, 40):
        assert held.do(Diary, "note", NINE) == number
        held.run(50)
    held.run(500)
    assert [newest(node) for node in held.running] == before
    assert len({node.machines.digests().machines["own"] for node in held.running}) == 1, "by the legacy rules"
    held.change(Diary, "n2")
    Held.is_released = True
    held.run(1_000)
    assert [picture(each.times) for each in held.states()] == [picture([NINE] * 39)] * 3
    held.take_snapshots()
    held.agree()


def test_next_leader_begins_the_handover_again(held: Upgrading) -> None:
    held.lead("n2")
    held.run(1_000)
    assert [each.times[0].tzinfo for each in held.states()] == [UTC] * 3
    assert set(held.all_warnings()) == {"n1"}
    held.agree()


def test_large_state_goes_in_pieces() -> None:
    cluster = diverged()
    cluster.do(Diary, "keep", "much")
    cluster.upgrade("n3")
    cluster.run(2_000)
    assert [(len(each.anything), each.times[0].tzinfo) for each in cluster.states()] == [(3 << 20, BERLIN)] * 3


def test_state_that_is_refused_now_is_named_and_a_command_fixes_it() -> None:
    cluster = diverged()
    cluster.do(Diary, "keep", "set")
    cluster.upgrade("n3")
    assert "own is not upgraded" in (said := " ".join(cluster.warnings())) and "Diary.anything holds a set" in said
    last = cluster.led().replica.raft.log.last_index
    cluster.run(2 * sending.RETRY_MS)
    assert cluster.led().replica.raft.log.last_index == last, "an idle cluster stays idle"
    cluster.do(Diary, "keep", "nothing")
    cluster.run(sending.RETRY_MS + 1_000)
    assert [each.times[0].tzinfo for each in cluster.states()] == [BERLIN] * 3
    assert "not upgraded" not in " ".join(cluster.warnings())


def test_only_plain_arguments_are_taken_until_the_exact_codec_is_enabled() -> None:
    cluster = diverged()
    assert cluster.do(Diary, "echo", "a") == "a"
    for arguments in (("note", NINE), ("echo", (1, 2))):
        with pytest.raises(
            InvalidRequest, match="zraft 0.11 .* not enabled: it is missing on n3; restart with the new class there"
        ):
            cluster.do(Diary, *arguments)
    cluster.upgrade("n3")
    assert cluster.do(Diary, "echo", (1, 2)) == (1, 2)


def test_first_call_after_a_full_stop_waits_for_the_exact_codec() -> None:
    cluster = Upgrading()
    cluster.note_as_old_client(is_local=False)
    cluster.upgraded.update(cluster.ids)
    for id in cluster.ids:
        cluster.restart(id, Diary)
    assert cluster.do(Diary, "note", NINE) == 2
    assert picture(machine(cluster.led()).state.times[1]) == picture(NINE)


def test_released_client_is_answered_in_its_own_codec() -> None:
    cluster = Changing(Diary)
    assert cluster.raw(encode(("echo", {"value": {"a": [1]}}))) == encode(("", {"a": [1]}))
    assert cluster.raw(interface_of(Diary).methods["echo"].encode(({"a": [1]},), {}))[:2] != b"\x92\xa0"


def test_client_cannot_send_a_step() -> None:
    cluster = Changing(Diary)
    step = migration.encode(migration.Command(migration.Step.BEGIN, "own"))
    batch = cluster.batch(cluster.session, step, machine=migration.MACHINE)
    assert "is mounted" in cluster.call(cluster.led(), Commands(0), batch).message
