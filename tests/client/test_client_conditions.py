"""Atomic read-and-write operations of `client.kv` and `DistDict`, with other clients that write at the same time."""

import threading
from collections.abc import Callable
from typing import Any

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from tests.client.fake_cluster import MUTE, SERVE, FakeCluster
from tests.support.awaiting import ANSWER_S
from zraft import Client, DistDict
from zraft.errors import InvalidRequest, OutcomeUnknown, Unavailable
from zraft.machines.kv.commands import Put, encode
from zraft.machines.machine import Applied
from zraft.wire import requests

Connect = Callable[..., Client]
MISSING = DistDict.MISSING


def test_compare_and_set_accepts_value_revision_or_absence(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    kv = connect().kv
    assert kv.compare_and_set("k", None, b"1") == 1
    assert kv.compare_and_set("k", None, b"2") is None
    assert kv.compare_and_set("k", b"1", b"2") == 2
    assert kv.compare_and_set("k", b"1", b"3") is None
    assert kv.compare_and_set("k", 2, b"2") == 3
    assert kv.compare_and_set("k", 2, b"4") is None, "changed there and back"
    assert kv.submit_compare_and_set("k", b"2", None).result() == 4
    assert kv.get("k") is None
    assert kv.compare_and_set("k", b"2", None) is None


@pytest.mark.parametrize(
    ("expected", "value", "says"),
    [
        (None, None, "neither a value"),
        (0, b"1", "expected must be a revision of at least 1"),
        (True, b"1", "expected must be a revision of at least 1"),
        (1.5, b"1", "a value is bytes or str, not float"),
        (b"1", 1.5, "a value is bytes or str, not float"),
        (b"1", bytes((3 << 19) + 1), "1,572,865 bytes"),
    ],
)
def test_invalid_condition_is_not_sent(
    cluster: FakeCluster, connect: Connect, expected: Any, value: Any, says: str
) -> None:
    cluster.start()
    with pytest.raises(InvalidRequest, match=says):
        connect().kv.compare_and_set("k", expected, value)
    assert not cluster.of(requests.Commands)


def test_retried_condition_returns_its_first_result(cluster: FakeCluster, connect: Connect, brisk: None) -> None:
    cluster.start()
    kv = connect().kv
    kv.put("k", b"old")
    seen = len(cluster.of(requests.Commands))
    cluster.behaviour = lambda *_: MUTE if len(cluster.of(requests.Commands)) == seen + 1 else SERVE
    assert kv.compare_and_set("k", b"old", b"new") == 2, "the condition is false if it is applied twice"
    assert len(cluster.of(requests.Commands)) > seen + 1


@pytest.mark.medium
def test_unanswered_pop_is_unknown_outcome(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    data = DistDict(connect(timeout_s=ANSWER_S))
    data["k"] = "v"
    cluster.behaviour = lambda _, request, __: MUTE if isinstance(request, requests.Commands) else SERVE
    with pytest.raises(OutcomeUnknown, match="once or never"):
        data.pop("k")


def interfere(cluster: FakeCluster, act: Callable[[], Any]) -> None:
    """Run `act` in the cluster before it processes the next command."""
    others = [act]

    def behaviour(_: str, request: Any, __: requests.Batch | None) -> str:
        if isinstance(request, requests.Commands) and others:
            others.pop()()
        return SERVE

    cluster.behaviour = behaviour


def forced(cluster: FakeCluster, key: bytes, value: bytes) -> Callable[[], Any]:
    """Return a function that puts a value as another client would."""
    return lambda: cluster.store.apply(encode(Put(key, value)), Applied(0, 1, 0, 0, None, None))


def test_concurrent_write_is_detected(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    data = DistDict(connect())
    data["k"] = 1
    interfere(cluster, forced(cluster, b"k", b"\x02"))
    assert data.pop("k") == 2
    interfere(cluster, forced(cluster, b"k", b"\x03"))
    assert data.setdefault("k", 9) == 3
    interfere(cluster, forced(cluster, b"k", b"\x04"))
    assert data.popitem() == ("k", 4)
    data["k"] = 5
    interfere(cluster, forced(cluster, b"k", b"\x06"))
    assert data.compare_and_set("k", 5, 7) is False
    assert data["k"] == 6
    interfere(cluster, forced(cluster, b"k", b"\x06"))
    assert data.compare_and_set("k", 6, 7) is True, "written again with an equal value"
    assert dict(data) == {"k": 7}


@pytest.mark.medium
def test_repeated_concurrent_writes_end_in_unavailable(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    data = DistDict(connect(timeout_s=ANSWER_S))
    data["k"] = 1
    other = forced(cluster, b"k", b"\x02")
    cluster.behaviour = lambda _, request, __: (isinstance(request, requests.Commands) and other(), SERVE)[1]
    with pytest.raises(Unavailable, match="other clients changed the key"):
        data.pop("k")


def test_concurrent_popitem_returns_each_item_once(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    mine = DistDict(connect())
    mine.update({f"{number:02}": number for number in range(30)})
    taken: list[list[int]] = [[], [], []]

    def take(into: list[int]) -> None:
        data = DistDict(connect())
        while len(data):
            try:
                into.append(data.popitem()[1])
            except KeyError:
                return

    threads = [threading.Thread(target=take, args=(into,)) for into in taken]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(30)
    assert sorted(number for each in taken for number in each) == list(range(30))
    assert len(mine) == 0


def test_compare_and_set_compares_python_values(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    data = DistDict(connect())
    data["k"] = {"a": 1, "b": (2, 3)}
    assert data.compare_and_set("k", {"b": (2, 3), "a": 1.0}, None)
    assert not data.compare_and_set("k", MISSING, 1), "None is a value"
    assert data.compare_and_set("k", None, MISSING)
    assert data.compare_and_set("k", MISSING, 1)
    assert not data.compare_and_set("other", None, 1)
    assert dict(data) == {"k": 1}


KEYS = st.text("abä", min_size=1, max_size=2)
VALUES = st.none() | st.integers(0, 2) | st.lists(st.integers(0, 1), max_size=1)


class AgainstADict(RuleBasedStateMachine):
    """Compares a DistDict with a dict. A DistDict with another prefix must stay unchanged."""

    def __init__(self) -> None:
        super().__init__()
        self.cluster = FakeCluster(("n1",))
        self.cluster.start()
        self.client = Client(self.cluster.config)
        self.data, self.model = DistDict(self.client, prefix="d/"), dict[str, Any]()
        DistDict(self.client, prefix="e/")["a"] = "untouched"

    def same(self, act: Callable[[Any], Any]) -> None:
        assert outcome(act, self.data) == outcome(act, self.model)

    @rule(key=KEYS, value=VALUES)
    def set(self, key: str, value: Any) -> None:
        self.same(lambda each: each.__setitem__(key, value))

    @rule(key=KEYS, default=VALUES)
    def setdefault(self, key: str, default: Any) -> None:
        self.same(lambda each: each.setdefault(key, default))

    @rule(key=KEYS, defaults=st.tuples() | st.tuples(VALUES))
    def pop(self, key: str, defaults: tuple[Any, ...]) -> None:
        self.same(lambda each: each.pop(key, *defaults))

    @rule(key=KEYS, defaults=st.tuples() | st.tuples(VALUES))
    def read(self, key: str, defaults: tuple[Any, ...]) -> None:
        self.same(lambda each: (each.get(key, *defaults), key in each, each[key]))

    @rule(key=KEYS)
    def delete(self, key: str) -> None:
        self.same(lambda each: each.__delitem__(key))

    @rule(pairs=st.dictionaries(KEYS, VALUES, max_size=3))
    def update(self, pairs: dict[str, Any]) -> None:
        self.same(lambda each: each.update(pairs, b=7))

    @rule()
    def popitem(self) -> None:
        expected = min(self.model.items(), key=lambda item: item[0].encode(), default=None)
        if expected is None:
            assert outcome(DistDict.popitem, self.data)[0] is KeyError
        else:
            self.model.pop(expected[0])
            assert self.data.popitem() == expected

    @rule()
    def clear(self) -> None:
        self.same(lambda each: each.clear())

    @rule(key=KEYS, expected=VALUES | st.just(MISSING), value=VALUES)
    def compare_and_set(self, key: str, expected: Any, value: Any) -> None:
        is_so = self.model.get(key, MISSING) == expected
        if is_so:
            self.model[key] = value
        assert self.data.compare_and_set(key, expected, value) == is_so

    @rule(prefix=KEYS)
    def go_through_a_prefix(self, prefix: str) -> None:
        part = {key: value for key, value in self.model.items() if key.startswith(prefix)}
        keys, items, values = self.data.keys(prefix), self.data.items(prefix), self.data.values(prefix)
        assert list(items) == sorted(part.items(), key=lambda item: item[0].encode())
        assert (list(keys), list(values)) == ([key for key, _ in items], [value for _, value in items])
        assert len(keys) == len(items) == len(values) == len(part)
        assert all((key in keys) == (key in part) for key in [*self.model, "none"])
        assert all((item in items) == (item[0] in part) for item in self.model.items())
        assert all(value in values for value in part.values())

    @invariant()
    def equal(self) -> None:
        assert self.data == self.model
        assert list(self.data) == sorted(self.model, key=str.encode)

    def teardown(self) -> None:
        untouched = dict(DistDict(self.client, prefix="e/"))
        self.client.close()
        self.cluster.close()
        assert untouched == {"a": "untouched"}


def outcome(act: Callable[[Any], Any], on: Any) -> tuple[Any, Any]:
    """Return the result of `act`, or KeyError and its arguments."""
    try:
        return None, act(on)
    except KeyError as error:
        return KeyError, error.args


TestAgainstADict = AgainstADict.TestCase
TestAgainstADict.settings = settings(max_examples=40, stateful_step_count=30, deadline=None)


def test_value_that_is_not_msgpack_is_reported(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    client = connect()
    client.kv.put("k", b"\xc1")
    data = DistDict(client)
    for act in (lambda: data["k"], lambda: data.pop("k"), lambda: list(data.values()), data.popitem):
        with pytest.raises(InvalidRequest, match="value of k is not msgpack, so no DistDict with this encoding has"):
            act()
    assert list(data) == ["k"]
    assert client.kv.get("k") == b"\xc1", "an unreadable value is not removed"
