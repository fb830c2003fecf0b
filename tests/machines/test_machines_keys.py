"""The replicated keys, and how the store holds each command and query against the key of its client."""

from itertools import product
from typing import Any

import pytest

from zraft.keys import as_text
from zraft.machines import feature_level
from zraft.machines.keys import commands as keys
from zraft.machines.keys import store as key_store
from zraft.machines.keys.commands import JOIN, Create, Forget, Key, ListKeys
from zraft.machines.kv import commands as kv
from zraft.machines.kv.commands import Condition, Field, Grant, ListLeases, Put, Relation, Revoke, Transaction, Write
from zraft.machines.registry import builtin_machines
from zraft.machines.snapshot_format import contents
from zraft.machines.state import Machines, Result
from zraft.machines.work import finish
from zraft.raft.types import Entry, EntryId, EntryKind, Membership
from zraft.wire.requests import Answer, Batch, Outcome

DONE, INVALID, DENIED = Answer.DONE, Answer.INVALID, Answer.DENIED


def public(number: int) -> str:
    return as_text(number.to_bytes(32))


class State:
    """The machines of a node, and a session for each key."""

    def __init__(self, level: int = feature_level.KEYS) -> None:
        self.machines = Machines(builtin_machines(key_bytes_max=100, value_bytes_max=100))
        self.apply(EntryKind.COMMAND, Batch(0, 0, feature_level.MACHINE, [kv.encode(level)]))
        self.keys: dict[str, Key | None] = {"secret": None}
        self.sessions = {"leader": 0, "secret": self.apply(EntryKind.SESSION, self.machines.session_change()).value}

    def apply(self, kind: EntryKind, data: Any) -> Result:
        return self.machines.apply(Entry(1, self.machines.index + 1, kind, 0, kv.encode(data)))

    def add(self, name: str, role: str, prefix: bytes = b"", **times: int) -> None:
        (answer,) = self.send("secret", Create(name, public(self.machines.index), role, prefix, **times)).value
        key = self.keys[name] = keys.decode_key(answer[1:])
        self.sessions[name] = self.apply(EntryKind.SESSION, self.machines.session_change(0, key)).value

    def send(self, who: str, *commands: Any) -> Result:
        machine = keys.MACHINE if isinstance(commands[0], keys.Command) else kv.MACHINE
        batch = Batch(self.sessions[who], self.machines.index, machine, [*map(kv.encode, commands)])
        return self.apply(EntryKind.COMMAND, batch)

    def kinds(self, who: str, *commands: Any) -> list[int]:
        return [answer[0] for answer in self.send(who, *commands).value]

    def leases(self, who: str, number: int = 0) -> kv.Leases:
        return kv.decode_leases(
            finish(self.machines.answering("kv", kv.encode(ListLeases(number)), self.keys[who]))[1:]
        )

    def names(self) -> list[str]:
        return [key.name for key in keys.decode_keys(self.machines.query(keys.MACHINE, kv.encode(ListKeys()))[1:])]

    def restart(self) -> None:
        """Go on from a snapshot."""
        saved, self.machines = b"".join(self.machines.snapshot()), State(0).machines
        self.machines.restore([saved])
        assert b"".join(self.machines.snapshot()) == saved


@pytest.fixture
def state() -> State:
    made = State()
    made.add("a", "write", b"a/")
    made.add("twin", "write", b"a/")
    made.add("b", "write", b"b/")
    made.add("all", "write")
    return made


def attach(key: bytes, lease: int) -> Transaction:
    return Transaction([], [Write(key, b"", lease)], [])


@pytest.mark.parametrize(
    ("command", "words"),
    [
        (Create("a", public(99), "read"), "there is a key a already"),
        (Create("new", public(2), "read"), "public key of a;"),
        (Create("", public(99), "read"), "no name"),
        (Create("../x", public(99), "read"), "no name"),
        (Create("x\n", public(99), "read"), "no name"),
        (Create("x" * 65, public(99), "read"), "no name"),
        (Create("new", public(99), "root"), "no role"),
        (Create("new", public(0)[:-2] + "B=", "read"), "32 bytes"),
        (Create("new", public(99), "read", b"p" * 513), "the limit is 512"),
        (Forget(1), "only the leader"),
    ],
)
def test_invalid_commands_change_nothing(state: State, command: Any, words: str) -> None:
    before = state.names()
    (answer,) = state.send("secret", command).value
    assert answer[0] != DONE and words in answer.decode() and state.names() == before


def test_number_of_keys_is_limited(state: State, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(key_store, "KEYS_MAX", 5)
    fifth, sixth = Create("x" * 64, public(98), "read", b"p" * 512), Create("y", public(99), JOIN)
    assert state.kinds("secret", fifth, sixth, keys.Revoke("b"), sixth) == [DONE, INVALID, DONE, DONE]


def test_longest_list_fits_into_an_answer_and_a_snapshot() -> None:
    state = State()
    many = [Create(f"{n:064}", public(n), "monitor", b"p" * 512, 1 << 40, 1 << 41) for n in range(keys.KEYS_MAX)]
    assert {*state.kinds("secret", *many)} == {DONE}
    state.restart()
    assert len(state.names()) == keys.KEYS_MAX


def test_revoke_with_a_public_key_spares_a_newer_key_of_that_name(state: State) -> None:
    state.send("secret", keys.Revoke("a", public(99)), keys.Revoke("b", state.keys["b"].public))
    assert state.names() == ["a", "all", "twin"]


def test_tokens_are_forgotten_at_their_end(state: State) -> None:
    for name, lasts_ms in (("late", 30), ("soon", 10), ("next", 20)):
        state.add(name, JOIN, lasts_ms=lasts_ms, now_ms=100)
    assert state.machines.keys.next_end_ms == 110
    state.send("secret", keys.Revoke("soon"))
    state.restart()
    state.send("leader", Forget(119))
    assert state.machines.keys.next_end_ms == 120
    state.send("leader", Forget(120))
    assert state.names() == ["a", "all", "b", "late", "twin"] and state.machines.keys.next_end_ms == 130


def test_leap_keeps_keys_and_forgets_tokens(state: State) -> None:
    state.add("token", JOIN, lasts_ms=10)
    state.machines.leap(EntryId(9, 999), Membership(("n1",)), keeps_sessions=True)
    assert state.names() == ["a", "all", "b", "twin"]


@pytest.mark.parametrize("level", [0, 3, 4])
def test_older_nodes_meet_the_machine_in_no_snapshot_and_no_comparison(level: int) -> None:
    machines = State(level).machines
    assert (keys.MACHINE in contents(machines.snapshot(), {}).machines) == (level == 4)
    assert (keys.MACHINE in machines.digests().machines) == (level == 4)


@pytest.mark.medium
def test_range_lies_under_a_prefix_if_all_its_keys_do() -> None:
    words = [bytes(word) for length in range(4) for word in product((0, 1, 2, 255), repeat=length)]
    everything = [word + last for word in words for last in (b"", b"\x03", b"\xff")]
    for prefix, start, end in product(words[1:21], words[1:], words[:21]):
        inside = [key for key in everything if start <= key and (key < end or not end)]
        if inside:
            assert kv.lies_under(prefix, start, end) == all(key.startswith(prefix) for key in inside)


def test_denied_command_leaves_the_others_of_its_batch_alone(state: State) -> None:
    assert state.kinds("a", Put(b"a/1", b""), Put(b"a", b""), Put(b"a0", b""), Put(b"a/", b"")) == [
        DONE,
        DENIED,
        DENIED,
        DONE,
    ]
    assert sorted(state.machines.space.entries) == [b"a/", b"a/1"]


@pytest.mark.parametrize(
    "part",
    [
        Transaction([Condition(b"b/1", Field.VERSION, Relation.EQUAL, 0)], [], []),
        Transaction([Condition(b"a/1", Field.VERSION, Relation.EQUAL, 0, b"c")], [], []),
        kv.Range(b"a/", b""),
        kv.Range(b"a/", b"0"),
        kv.Remove(b"a/", b"a1"),
        Write(b"b/1"),
    ],
)
def test_each_branch_of_a_transaction_is_confined(state: State, part: Any) -> None:
    fine = Write(b"a/1")
    hidden = Transaction([], [fine], [Transaction([], [], [Transaction([], [part], [])])])
    assert state.kinds("a", Transaction([], [fine, part], []), hidden) == [DENIED, DENIED]
    assert not state.machines.space.entries
    assert state.kinds("all", hidden) == [DONE]


def test_key_with_a_prefix_uses_only_its_own_leases(state: State) -> None:
    assert state.kinds("a", Grant(1, 5), attach(b"a/1", 1)) == [DONE, DONE]
    state.send("secret", Grant(2, 5))
    state.restart()
    assert state.kinds("twin", attach(b"a/2", 1), Revoke(1), Revoke(2)) == [DENIED] * 3
    assert state.kinds("b", attach(b"b/2", 1), attach(b"b/2", 2), Revoke(1)) == [DENIED] * 3
    assert state.kinds("a", Revoke(3), Revoke(1)) == [Answer.LEASE_NOT_FOUND, DONE]
    assert state.kinds("b", Grant(1, 5)) == [DONE]
    assert state.kinds("a", Revoke(1)) == [DENIED], "the number is another's now"
    assert state.kinds("all", attach(b"c", 1), Revoke(1), Revoke(2)) == [DONE] * 3


def test_own_lease_neither_shows_nor_removes_keys_outside_the_prefix(state: State) -> None:
    state.send("a", Grant(1, 5), Grant(3, 5), attach(b"a/1", 1))
    state.send("secret", Grant(2, 5), attach(b"secret", 1), attach(b"b/1", 2))
    assert [state.leases(who).leases for who in ("a", "twin", "b", "all")] == [[1, 3], [1], [2], [1, 3, 2]]
    assert [state.leases(who, 1).keys for who in ("a", "b", "all")] == [[b"a/1"], [], [b"a/1", b"secret"]]
    assert state.leases("b", 1) == state.leases("b", 77)
    assert state.kinds("a", Revoke(1)) == [DENIED]


def test_batch_that_follows_the_revocation_in_the_log_is_not_applied(state: State) -> None:
    state.restart()
    state.send("secret", keys.Revoke("a"))
    assert state.send("a", Put(b"a/1", b"")).outcome == Outcome.DENIED
    assert state.kinds("twin", Put(b"b/1", b"")) == [DENIED] and not state.machines.space.entries
