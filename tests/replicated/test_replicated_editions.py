"""Machines and their changes come into force by the log, once all members have them; in a virtual cluster."""

import dataclasses
import enum
from collections.abc import Iterable, Iterator
from typing import Annotated, Any, Literal, NamedTuple, NotRequired, TypedDict

import msgspec
import pytest

import zraft
from tests.replica.virtual_cluster import VirtualCluster
from tests.replicated.changing import Changing
from zraft.cli.common.status_text import block
from zraft.errors import InvalidRequest, UnfitMachine
from zraft.machines import feature_level
from zraft.machines.machine import Applied, ScheduledCommand
from zraft.machines.replicated.adapter import Adapter
from zraft.machines.replicated.interface import interface_of
from zraft.machines.schemas import missing_from
from zraft.machines.snapshot_format import contents
from zraft.machines.state import Machines
from zraft.raft.types import FEATURE_LEVEL, Endpoints, Entry, EntryKind, Schema
from zraft.wire.requests import Answer, Batch, Commands, JobStopRequest, Joining, MembershipChange, Outcome, Queries

pytestmark = pytest.mark.medium


def first() -> type:
    @dataclasses.dataclass(frozen=True)
    class Item:
        name: str

    class Shelf(zraft.Replicated):
        items: list[Item] = []

        @zraft.command
        def put(self, item: Item) -> Item:
            self.items.append(item)
            return item

        @zraft.command
        def step(self, by: int = 1) -> int:
            if by < 0:
                raise KeyError(by)
            return len(self.items) + by

        @zraft.query
        def names(self) -> list[str]:
            return [item.name for item in self.items]

    return Shelf


def second(number: int = 2) -> type:
    @dataclasses.dataclass(frozen=True)
    class Item:
        name: str
        weight: int = 0
        order: int = 0

    class Shelf(zraft.Replicated):
        version = number
        errors = (KeyError,)
        items: list[Item] = []
        puts: int = 0

        @zraft.command
        def put(self, item: Item, twice: bool = False) -> Item:
            self.puts += 1  # Without a look at the version, as is natural.
            item = dataclasses.replace(item, order=self.puts)
            self.items += [item] * (1 + twice)
            return item

        @zraft.command
        def step(self, by: int = 1) -> int:
            if by < 0:
                raise KeyError(by)
            return len(self.items) + by * (100 if self.at.version >= 2 else 1)

        @zraft.command(since=number)
        def clear(self) -> None:
            self.items = []

        @zraft.query
        def names(self) -> list[str]:
            return [item.name for item in self.items]

        @zraft.query(since=number)
        def counted(self) -> tuple[int, list[int]]:
            return self.puts, [item.order for item in self.items]

    return Shelf


FIRST, SECOND = first(), second()


class Plain:
    """A class with four methods, which also notes the elections that it sees."""

    def __init__(self) -> None:
        self.seen: list[int] = []

    def apply(self, command: bytes, at: Applied) -> Any:
        if command == b"new":
            at.require(2)
        self.seen.append(at.version)
        return {b"text": "é", b"nothing": None}.get(command, b"%d" % at.version)

    def query(self, query: bytes) -> str:
        return str(self.seen)

    def snapshot(self) -> Iterator[bytes]:
        return iter([msgspec.json.encode(self.seen)])

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.seen = msgspec.json.decode(b"".join(chunks) or b"[]")


class PlainTwo(Plain):
    version = 2


class Observing(Plain):
    def leader_elected(self, ballot, at: Applied) -> None:
        self.seen.append(at.term)

    def membership_changed(self, membership, at: Applied) -> None:
        self.seen.append(-at.index)


@pytest.mark.parametrize("leader", ["n1", "n3"])
@pytest.mark.parametrize("number", [2, 1], ids=["version raised", "version forgotten"])
def test_what_is_new_is_refused_alike_until_all_have_it(leader: str, number: int) -> None:
    cluster, new = Changing(FIRST, FIRST, FIRST), second(number)
    cluster.change(new, "n1")
    cluster.lead(leader)
    refused = {
        "the command clear": ("clear",),
        "the argument twice of put": ("put", {"name": "a"}, True),
        "Item.weight": ("put", {"name": "a", "weight": 1}),
    }
    for name, call in refused.items():
        with pytest.raises(
            InvalidRequest, match=f"^{name} of the state machine own is not enabled: it is missing on n2, n3;"
        ):
            cluster.do(new, *call)
    with pytest.raises(InvalidRequest, match="failed: KeyError"):
        cluster.do(new, "step", -1)
    assert cluster.do(new, "put", {"name": "a"}).order == 0, "an old call works with the new class too"
    assert cluster.do(FIRST, "step") == 2
    (warning,) = cluster.warnings()
    assert "of the state machine own is not enabled: it is missing on n2, n3;" in warning
    cluster.agree()

    cluster.change(new, "n2", "n3")
    assert cluster.do(new, "put", {"name": "b", "weight": 1}, twice=True).weight == 1
    assert cluster.do(FIRST, "step") == (103 if number == 2 else 4)
    with pytest.raises(KeyError):
        cluster.do(new, "step", -1)
    assert cluster.do(new, "counted") == (1, [0, 1, 1]), "new fields have begun with their defaults"
    assert not cluster.warnings()
    cluster.agree()


def test_replay_and_snapshots_give_the_same_state() -> None:
    """The nodes get the new class at different entries, with different snapshots, one of them from a newer leader."""
    cluster = Changing(FIRST, FIRST, FIRST, snapshot_bytes=1_500)

    def puts() -> None:
        for number in range(60):
            cluster.do(FIRST, "put", {"name": str(number)})
            cluster.run(50)  # Snapshots begin after a heartbeat.

    puts()
    cluster.change(SECOND, "n1")
    cluster.lead("n1")
    cluster["n3"].kill()
    puts()
    cluster.leave_behind("n3")
    cluster.change(FIRST, "n3")
    cluster.agree()
    cluster.change(SECOND, "n2")
    puts()
    cluster.change(SECOND, "n3")
    cluster.do(SECOND, "put", {"name": "last"})
    cluster.change(SECOND, "n1", "n2", "n3")
    assert cluster.do(SECOND, "counted") == (1, [0] * 180 + [1])
    puts()
    cluster.change(SECOND, "n1", "n2", "n3")
    assert cluster.do(SECOND, "step") == 341
    cluster.agree()


def test_new_query_waits_for_its_version() -> None:
    cluster = Changing(SECOND, SECOND, FIRST)
    cluster.lead("n1")
    with pytest.raises(InvalidRequest, match="version 2 of the state machine own is not enabled: it is missing on n3;"):
        cluster.do(SECOND, "counted")


@pytest.mark.parametrize("kind", [FIRST, Plain, Observing])
@pytest.mark.parametrize("leader", ["n1", "n2"])
def test_new_machine_waits_for_all_members(kind: type, leader: str) -> None:
    cluster = Changing(None, None, None, snapshot_bytes=1_000)
    cluster.run(1_000)
    cluster.change(kind, "n1")
    cluster.lead(leader)
    last = cluster.led().replica.raft.log.last_index
    with pytest.raises(InvalidRequest, match="^the state machine own is not enabled: it is missing on n2, n3;"):
        cluster.raw(b"early")
    assert cluster.led().replica.raft.log.last_index == last
    assert "own" not in contents(cluster["n1"].machines.snapshot(), {}).machines
    assert cluster.status(cluster["n1"]).machines["own"].in_force is None
    cluster.agree()
    cluster.change(kind, "n2")
    for _ in range(40):
        cluster.answered(cluster.put(cluster.led(), cluster.session, b"key"))
    cluster.change(kind, "n3")
    assert cluster.do(FIRST, "step") == 1 if kind is FIRST else cluster.raw(b"") == b"1"
    cluster.agree()


def test_query_of_a_machine_that_waits_is_refused_with_the_nodes() -> None:
    cluster = Changing(FIRST, FIRST, None)
    cluster.lead("n1")
    with pytest.raises(InvalidRequest, match="^the state machine own is not enabled: it is missing on n3;"):
        cluster.do(FIRST, "names")


def test_member_that_is_down_holds_up_a_change_but_no_old_call() -> None:
    cluster = Changing(FIRST, FIRST, FIRST)
    cluster.do(FIRST, "step")
    cluster["n3"].kill()
    cluster.change(SECOND, "n1", "n2")
    assert cluster.do(FIRST, "step") == 1
    with pytest.raises(InvalidRequest, match="there is no answer from n3"):
        cluster.do(SECOND, "clear")


def test_first_call_waits_for_a_member_that_starts_late() -> None:
    cluster = Changing(FIRST, FIRST, FIRST)
    for node in cluster.running:
        node.kill()
        node.wipe()
    cluster._applied.clear(), cluster._leaders.clear()
    cluster.restart("n1", FIRST), cluster.restart("n2", FIRST)
    leader = cluster.led()
    batch = cluster.batch(
        cluster.open_session(leader), interface_of(FIRST).methods["step"].encode((), {}), machine="own"
    )
    cluster.run(3_000)
    assert cluster.call(leader, Commands(0), batch).outcome == Outcome.REFUSED
    cluster.run(3_000)
    reply = cluster.call(leader, Commands(0), batch)
    assert reply.outcome == Outcome.INVALID and "there is no answer from n3" in reply.message
    cluster.change(FIRST, "n3")
    assert cluster.call(leader, Commands(0), batch).result[0][0] == Answer.DONE


@pytest.mark.parametrize("count", [1, 3])
def test_new_command_works_at_once_after_all_were_restarted(count: int) -> None:
    cluster = Changing(*[FIRST] * count)
    cluster.do(FIRST, "step")
    for id in cluster.ids:
        cluster.restart(id, SECOND)
    leader = cluster.until(lambda: next((node for node in cluster.running if node.role == "leader"), None))
    batch = cluster.batch(cluster.session, interface_of(SECOND).methods["clear"].encode((), {}), machine="own")
    reply = cluster.call(leader, Commands(0), batch)
    assert reply.outcome == Outcome.REFUSED or reply.result[0][0] == Answer.DONE
    assert cluster.do(SECOND, "clear") is None


def test_class_with_four_methods_has_versions() -> None:
    cluster = Changing(PlainTwo, PlainTwo, Plain)
    assert cluster.raw(b"") == b"1"
    with pytest.raises(InvalidRequest, match="version 2 of the state machine own is not enabled: it is missing on n3;"):
        cluster.raw(b"new")
    cluster.change(PlainTwo, "n3")
    assert cluster.raw(b"new") == b"2"
    cluster.change(PlainTwo, "n1", "n2", "n3")
    assert cluster.raw(b"", is_command=False) == b"[1, 2]", "a replay sees the versions of its entries"
    assert [cluster.raw(b"text"), cluster.raw(b"nothing")] == ["é".encode(), b""]
    cluster.agree()


def without_default() -> type:
    class Shelf(SECOND):
        @zraft.command
        def step(self, factor: int, by: int = 1) -> int:
            return factor * by

    return Shelf


def with_another_hint() -> type:
    class Shelf(SECOND):
        @zraft.command
        def step(self, by: str = 1) -> int:
            return 0

    return Shelf


def with_another_default() -> type:
    class Shelf(SECOND):
        version = 3

        @zraft.command
        def step(self, by: int = 2) -> int:
            return by

    return Shelf


def without_clear() -> type:
    class Shelf(SECOND):
        version = 3

        def clear(self) -> None:
            """Be no command any more."""

    return Shelf


@pytest.mark.parametrize("snapshot_bytes", [300, 1 << 30])
@pytest.mark.parametrize(
    ("kind", "words"),
    [
        (None, "uses the state machine 'own', which this node does not have"),
        (FIRST, "is too old: it has version 1, and version 2 is enabled"),
        (without_clear(), "it lacks the command clear, which the cluster's data may need"),
        (with_another_hint(), "it lacks the argument by of step as int, which"),
        (with_another_default(), "it lacks the argument by of step with the default 1, which"),
        (without_default(), "needs a default for what is new.*the argument factor of step"),
    ],
)
def test_node_with_an_unfit_class_does_not_start(kind: type | None, words: str, snapshot_bytes: int) -> None:
    cluster = Changing(SECOND, SECOND, SECOND, snapshot_bytes=snapshot_bytes)
    for _ in range(20):
        cluster.do(SECOND, "put", {"name": "a"})
    cluster.agree()
    with pytest.raises(UnfitMachine, match=words):
        cluster.restart("n2", kind)
    cluster.change(SECOND, "n2")
    cluster.agree()


def test_node_that_joins_with_an_old_class_says_so_and_never_votes() -> None:
    cluster = Changing(SECOND, spares=1)
    cluster.do(SECOND, "clear")
    spare = cluster.restart("n2", FIRST)
    told: list[dict[str, Schema]] = []
    spare.machines.own.require = told.append
    cluster.ask(cluster.led(), MembershipChange(0, add=[Joining("n2", Endpoints("ipc:///p", "ipc:///c", "ipc:///e"))]))
    cluster.run(5_000)
    assert cluster.led().replica.raft.memberships.current.learners == ("n2",)
    assert told and not spare.replica.raft.log.last_index
    del spare.machines.own.require
    with pytest.raises(UnfitMachine, match="is too old"):
        cluster.run(1_000)
    cluster.change(SECOND, "n2")
    cluster.until(lambda: cluster.led().replica.raft.memberships.current.voters == ("n1", "n2"))


def test_machine_with_data_of_an_older_zraft_is_not_left_behind(monkeypatch: pytest.MonkeyPatch) -> None:
    """The level must not rise while a member lacks it: the next snapshot would be without it."""
    monkeypatch.setattr("zraft.replica.upgrades.feature_level.FEATURE_LEVEL", feature_level.OWN_MACHINES - 1)
    monkeypatch.setattr("zraft.replica.upgrades.feature_level.FEATURE_LEVEL_MIN", feature_level.OWN_MACHINES - 1)
    cluster = Changing(Plain, Plain, Plain)
    cluster.lead("n1")
    cluster["n3"].kill()
    assert cluster.raw(b"") == b"1"
    monkeypatch.undo()
    cluster.cut.add(("n1", "n3"))
    cluster.restart("n3", None)
    progress = cluster["n1"].replica.raft.role.progress["n3"]
    progress.feature_level, progress.machines = FEATURE_LEVEL, {}  # As it says before it comes to that entry.
    cluster.run(400)
    assert cluster["n1"].machines.feature_level == feature_level.OWN_MACHINES - 1
    with pytest.raises(InvalidRequest, match="it is missing on n3"):
        cluster.raw(b"")
    refusal = cluster.call(cluster["n1"], JobStopRequest(0, True))
    assert refusal.outcome == Outcome.INVALID and "not finished: " in refusal.message and "on n3" in refusal.message
    cluster.heal()
    cluster.change(Plain, "n3")
    assert cluster["n1"].machines.feature_level == FEATURE_LEVEL
    assert cluster.raw(b"", is_command=False) == b"[1]"


def test_entry_for_a_machine_that_is_not_in_force_stops_no_node() -> None:
    batches = [
        Batch(0, 0, feature_level.MACHINE, feature_level.commands(FEATURE_LEVEL, {})),
        Batch(0, 0, "own", [b"", b""]),
    ]
    entries = [Entry(1, n, EntryKind.COMMAND, 0, msgspec.msgpack.encode(each)) for n, each in enumerate(batches, 1)]
    nodes = [Machines({}), Machines({"own": Plain()})]
    for node in nodes:
        node.own.check_log(entries, 0)
        assert [node.apply(each) for each in entries][1].value == [b"\x01the machine is not in force"] * 2
    assert len({b"".join(node.snapshot()) for node in nodes}) == 1
    with pytest.raises(UnfitMachine, match="entry 2 of the log is for the state machine 'own'"):
        Machines({}).own.check_log(entries[1:], 0)


def test_record_may_get_another_name_but_not_lose_a_field() -> None:
    enabled = Schema(1, ("Item.name", "Item.weight", "the field items"))
    assert not missing_from(Schema(1, ("Thing.name", "the field items")), enabled)
    assert missing_from(Schema(1, ("Item.name",)), enabled) == ["Item.weight", "the field items"]


def test_missing_field_is_reported_without_its_kinds() -> None:
    enabled = Schema(1, ("the field items", "the field items as list"))
    assert missing_from(Schema(1, ()), enabled) == ["the field items"]


@pytest.mark.parametrize(
    ("old", "new", "lost"),
    [
        (int, float, []),
        (str, str | None, []),
        (Any, str, ["anything"]),
        (str, Any, []),
        (list[int], tuple[Annotated[int, msgspec.Meta(title="n")], ...], []),
        (Literal["red"], Literal["red", "blue"], []),
        (enum.Enum("State", "NEW PAID"), enum.Enum("Renamed", "NEW PAID SENT"), []),
        (enum.Enum("State", "NEW PAID"), enum.Enum("State", "DRAFT NEW PAID"), ["NEW = 1", "PAID = 2"]),
        (NamedTuple("P", [("net", int)]), NamedTuple("P", [("tax", int), ("net", int)]), ["(net)"]),
        (TypedDict("P", {"net": int}), TypedDict("P", {"net": int, "tax": NotRequired[int]}), []),
        (TypedDict("P", {"net": int}), TypedDict("P", {"net": int, "tax": int}), ["(net)"]),
        (tuple[int, int], tuple[int, int, int], ["a tuple of 2"]),
        (float, int, ["float"]),
        (dict[str, bytes], list[str], ["bytes", "dict"]),
        (list[str] | None, list[int], ["None", "str"]),
    ],
)
def test_hint_may_take_more_but_not_less(old: Any, new: Any, lost: list[str]) -> None:
    before, after = (
        Adapter(msgspec.defstruct("Own", [("value", list[hint], [])], bases=(zraft.Replicated,))).schema
        for hint in (old, new)
    )
    assert missing_from(after, before) == [f"the field value as {kind}" for kind in lost]
    assert missing_from(Schema(), before) == ["the field value"]


def test_status_shows_the_versions() -> None:
    cluster = Changing(SECOND, FIRST, FIRST)
    cluster.do(FIRST, "step")
    cluster.agree()
    shown = [next(line for line in block(cluster.status(cluster[id])) if "machines" in line) for id in ("n1", "n2")]
    assert [line.split(None, 2)[2] for line in shown] == ["own version 2 (enabled: 1)", "own version 1"]
    assert ("INFO", "version 1 of the state machine own is enabled now") in cluster["n2"].lines


def test_change_that_comes_with_a_snapshot_is_required_of_others_too() -> None:
    cluster = Changing(SECOND, FIRST, SECOND, snapshot_bytes=1_500)
    cluster.lead("n1")
    cluster.isolate("n3")
    cluster.change(SECOND, "n2")
    cluster.leave_behind("n3")
    cluster.heal()
    cluster.agree()
    assert cluster["n3"].replica.raft.policy.required_machines == {"own": Adapter(SECOND).schema}


def test_proposal_that_was_overwritten_is_made_again() -> None:
    cluster = Changing(SECOND, SECOND, FIRST)
    cluster.lead("n1")
    leader = cluster["n1"]
    cluster.isolate("n1")
    for _ in range(20):
        cluster.put(leader, cluster.session, b"lost")
    cluster.run(10)
    leader.replica.raft.role.progress["n3"].machines = leader.machines.own.offered
    cluster.run(200)
    assert feature_level.MACHINE.encode() in leader.replica.raft.log.entry(leader.replica.raft.log.last_index).data
    cluster.led(other_than="n1")
    cluster.heal()
    cluster.agree()
    cluster.lead("n1")
    cluster.change(SECOND, "n3")
    assert leader.machines.own.version("own") == 2


class Eager(Plain):
    def errand(self, random) -> ScheduledCommand | None:
        return None if self.seen else ScheduledCommand(0, b"")


def test_machine_has_no_errands_before_it_is_in_force() -> None:
    cluster = Changing(None, None, None)
    cluster.run(1_000)
    cluster.change(Eager, "n1")
    cluster.lead("n1")
    last = cluster["n1"].replica.raft.log.last_index
    cluster.run(500)
    assert cluster["n1"].replica.raft.log.last_index == last
    cluster.change(Eager, "n2", "n3")
    assert cluster.raw(b"", is_command=False) == b"[1]"


def test_query_sees_the_last_entry() -> None:
    class Clock(zraft.Replicated):
        version = 3

        @zraft.query
        def now(self) -> tuple[int, int, int]:
            return self.at.index, self.at.time_ms, self.at.version

    cluster = Changing(Clock)
    cluster.run(1_000)
    cluster.answered(cluster.put(cluster.led(), cluster.session, b"key"))
    assert cluster.do(Clock, "now") == (cluster["n1"].machines.index, cluster["n1"].machines.time_ms, 3)


def holding(record: str, *fields: Any) -> Adapter:
    """Return a machine with records of some fields, in a dict."""
    inner = msgspec.defstruct(record, fields, frozen=True)
    return Adapter(msgspec.defstruct("Own", [("all", dict[str, list[inner]], {})], bases=(zraft.Replicated,)))


def test_new_field_begins_with_its_default_wherever_its_record_is() -> None:
    new = holding("Item", ("name", str), ("tags", list[str], []))
    new.follow(holding("Item", ("name", str)).schema)
    new.restore([msgspec.msgpack.encode({"all": {"k": [{"name": "a", "tags": ["early"]}]}})])
    new.follow(new.schema)
    assert msgspec.to_builtins(new.state) == {"all": {"k": [{"name": "a", "tags": []}]}}


def test_record_with_another_name_keeps_its_data() -> None:
    old, new = holding("Item", ("name", str, "")), holding("Thing", ("name", str, ""))
    old.restore([msgspec.msgpack.encode({"all": {"k": [{"name": "a"}]}})])
    state = list(old.snapshot())
    new.follow(old.schema)
    new.restore(state)
    assert list(new.snapshot()) == state
    new.follow(new.schema)
    assert list(new.snapshot()) == state
    assert msgspec.to_builtins(new.state) == {"all": {"k": [{"name": "a"}]}}


@pytest.mark.parametrize("count", [1, 3])
def test_query_at_any_moment_of_a_first_start_is_not_turned_down(count: int) -> None:
    cluster = VirtualCluster(count, mount=lambda: {"own": Adapter(FIRST)}).start()
    query, asked = Queries(0, "own", [interface_of(FIRST).methods["names"].encode((), {})]), []
    while not cluster["n1"].machines.own.enabled:
        asked += [cluster.ask(node, query) for node in cluster.running]
        cluster.run(0.5)
    answers = [cluster.answered(id).result for id in asked]
    assert {each[0][0] for each in answers if each} <= {Answer.DONE}


@pytest.mark.parametrize(("old", "new"), [(1.5, 2.5), ("x" * 99 + "a", "x" * 99 + "b")])
def test_default_of_a_field_stays(old: Any, new: Any) -> None:
    before, after = (holding("Item", ("value", type(old), each)).schema for each in (old, new))
    (lost,) = missing_from(after, before)
    assert lost.startswith("Item.value as optional with the default ") and len(lost) < 100
