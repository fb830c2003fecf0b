"""`DistDict` behaves like a dict."""

from collections.abc import Callable
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any
from uuid import UUID

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

import zraft
from tests.client.fake_cluster import FakeCluster
from zraft import Client, DistDict
from zraft.errors import ConfigError, InvalidRequest, Unavailable
from zraft.machines.kv.commands import SetLimits
from zraft.wire import requests

Connect = Callable[..., Client]


def test_distdict_is_a_mutable_mapping(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    data = DistDict(connect(), prefix="app/")
    assert (len(data), list(data), "a" in data, data.get("a"), data.get("a", 7)) == (0, [], False, None, 7)
    data["b"] = [1, {"x": None}]
    data["a"] = "text"
    data["none"] = None
    assert dict(data) == {"a": "text", "b": [1, {"x": None}], "none": None}
    assert list(data.items()) == [("a", "text"), ("b", [1, {"x": None}]), ("none", None)]
    assert list(data.values()) == ["text", [1, {"x": None}], None]
    assert ("none" in data, "c" in data, 7 in data) == (True, False, False)
    assert ("a", "text") in data.items()
    assert data.pop("a") == "text"
    assert data.setdefault("a", 5) == 5
    del data["a"]
    for act in (lambda: data["a"], lambda: data.pop("a"), lambda: data.__delitem__("a")):
        with pytest.raises(KeyError, match="a"):
            act()
    assert data == {"b": [1, {"x": None}], "none": None}


def test_distdicts_with_other_prefixes_are_separate(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    client = connect()
    one, other, whole = DistDict(client, prefix="ä/"), DistDict(client, prefix="b/"), DistDict(client)
    one["k"], other["k"] = 1, 2
    assert dict(whole) == {"b/k": 2, "ä/k": 1}
    one.clear()
    assert (dict(one), dict(other)) == ({}, {"k": 2})


def test_iteration_sends_one_request_and_update_few(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    data = DistDict(connect())
    data["first"] = 0
    before = len(cluster.of(requests.Commands))
    data.update({f"{number:02}": number for number in range(50)}, more=1)
    assert len(cluster.of(requests.Commands)) - before < 10
    before = len(cluster.of(requests.Queries))
    assert len(dict(data.items())) == 52
    assert len(cluster.of(requests.Queries)) - before == 1


def test_distdict_closes_only_its_own_client(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    endpoint = cluster.config.node("n1").client
    for where in (cluster.config, endpoint, [endpoint]):
        with DistDict(where) as data:
            data["a"] = 1
        with pytest.raises(Unavailable, match="closed"):
            data["a"]
    client = connect()
    with DistDict(client) as data:
        data["a"] = 2
    assert client.kv.get("a") is not None


def test_unsupported_types_are_refused(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    data = DistDict(connect())
    odd = ({1, 2}, frozenset(), datetime.now(UTC), Decimal(1), UUID(int=1), {Decimal(1): 0}, [[{"deep": ({1},)}]])
    for value in (object(), 1 << 64, *odd):
        with pytest.raises(InvalidRequest, match="msgpack cannot hold"):
            data["a"] = value
        with pytest.raises(InvalidRequest, match="msgpack cannot hold"):
            data.compare_and_set("a", value, 1)
    data["a"] = [(1, bytearray(b"b"), memoryview(b"c")), {None: True, 1.5: "text", b"k": ()}]
    assert data["a"] == [[1, b"b", b"c"], {None: True, 1.5: "text", b"k": []}]
    with pytest.raises(TypeError, match="str, not int"):
        data[7]  # type: ignore[index]
    with pytest.raises(InvalidRequest, match="empty"):
        data[""] = 1


def endless() -> list[Any]:
    value: list[Any] = []
    value.append(value)
    return value


def test_every_write_refuses_unencodable_values(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    data = DistDict(connect())
    data["there"] = 1
    for value in (endless(), "\ud800", {"\ud800": 1}, 1 << 64):
        for write in (
            lambda value=value: data.__setitem__("a", value),
            lambda value=value: data.setdefault("a", value),
            lambda value=value: data.update(b=1, a=value),
            lambda value=value: data.compare_and_set("a", DistDict.MISSING, value),
            lambda value=value: data.compare_and_set("there", value, 2),
        ):
            with pytest.raises(InvalidRequest, match="msgpack cannot hold"):
                write()
    assert dict(data) == {"there": 1}, "an invalid update sends nothing"
    assert data.setdefault("there", endless()) == 1, "the default is not used"


@pytest.mark.parametrize("key", ["", "x" * 4_097, "x" * 70_000, "\ud800", "a\ud800"])
def test_impossible_key_is_missing_and_cannot_be_written(cluster: FakeCluster, connect: Connect, key: str) -> None:
    cluster.start()
    data = DistDict(connect())
    data["first"] = 0
    assert (key in data, data.get(key), data.get(key, 7), data.pop(key, 8)) == (False, None, 7, 8)
    assert (key in data.keys(), (key, 1) in data.items()) == (False, False)  # noqa: SIM118 - the view is meant
    for act in (lambda: data[key], lambda: data.pop(key), lambda: data.__delitem__(key)):
        with pytest.raises(KeyError):
            act()
    for write in (
        lambda: data.__setitem__(key, 1),
        lambda: data.setdefault(key, 1),
        lambda: data.update({"other": 1, key: 1}),
        lambda: data.compare_and_set(key, DistDict.MISSING, 1),
    ):
        with pytest.raises(InvalidRequest):
            write()
    assert dict(data) == {"first": 0}


def test_entries_over_the_limits_can_be_read_and_removed(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    data = DistDict(connect(), prefix="p/")
    for key in ("long", "longer", "longest"):
        data[key] = 1
    cluster.store.limits = SetLimits(3, 3)
    assert (data["long"], "longer" in data, dict(data)) == (1, True, {"long": 1, "longer": 1, "longest": 1})
    assert data.pop("long") == 1
    del data["longer"]
    assert data.compare_and_set("longest", 1, DistDict.MISSING)
    with pytest.raises(InvalidRequest, match="the limit is 3"):
        data["long"] = 1
    assert dict(data) == {}


def test_update_writes_the_others_when_one_fails(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    data = DistDict(connect())
    data["first"] = 0
    cluster.store.limits = SetLimits(3, 3)
    with pytest.raises(InvalidRequest, match=r"the key has 4 bytes; the limit is 3"):
        data.update({"a": 1, "long": 1, "b": 2, "longer": 1, "c": 3})
    assert dict(data) == {"first": 0, "a": 1, "b": 2, "c": 3}


VALUES = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(1 << 63), (1 << 64) - 1)
    | st.floats(allow_nan=False)
    | st.text()
    | st.binary(),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(), inner, max_size=3),
    max_leaves=5,
)


@pytest.mark.medium
@settings(max_examples=50, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(key=st.text(min_size=1, max_size=20), value=VALUES)
def test_value_is_returned_unchanged(cluster: FakeCluster, connect: Connect, key: str, value: Any) -> None:
    if cluster.nodes["n1"].thread is None:
        cluster.start()
        cluster.kept_client = connect()  # type: ignore[attr-defined]
    data = DistDict(cluster.kept_client)  # type: ignore[attr-defined]
    data[key] = value
    assert data[key] == value
    assert (key, value) in list(data.items())


def test_package_exports_its_public_names() -> None:
    assert {"Client", "DistDict", "ZraftError"} <= set(zraft.__all__)
    assert all(getattr(zraft, name) is not None for name in zraft.__all__)
    with pytest.raises(AttributeError, match="no attribute 'nothing'"):
        zraft.nothing  # noqa: B018


# -- JSON ----------------------------------------------------------------------------------------------------------------


def test_json_is_shared_with_the_shell(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    client = connect()
    data = DistDict(client, prefix="s/", encoding="json")
    for key, text in {"workers": b"8", "saved": b'\xef\xbb\xbf{"a": [1.5, null]}\r\n', "big": b"1" + b"0" * 30}.items():
        client.kv.put(f"s/{key}", text)
    assert dict(data.items()) == {"workers": 8, "saved": {"a": [1.5, None]}, "big": 10**30}
    assert DistDict(client, prefix="s/", encoding="msgpack")["workers"] == 56
    data["name"] = {"é": (True, "€")}
    assert client.kv.get("s/name") == '{"é":[true,"€"]}'.encode()
    assert data.compare_and_set("saved", {"a": (1.5, None)}, "new") and client.kv.get("s/saved") == b'"new"'
    assert (data.setdefault("more", (1,)), data.pop("workers"), list(data.values("m"))) == ([1], 8, [[1]])


def test_value_that_is_no_json_is_named_and_harms_no_other(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    client = connect()
    data = DistDict(client, prefix="s/", encoding="json")
    data["good"] = 1
    for text in (b"blue", b"", b"NaN", b"1e999", b'"\xff"', "8".encode("utf-16"), b"1 2", b"[" * 100_000):
        client.kv.put("s/bad", text)
        for read in (lambda: data["bad"], lambda: data.pop("bad"), lambda: list(data.items())):
            with pytest.raises(InvalidRequest, match="the value of s/bad is not JSON"):
                read()
        assert (data["good"], list(data), "bad" in data) == (1, ["bad", "good"], True)
    data["bad"] = "mended"
    assert dict(data) == {"bad": "mended", "good": 1}


def test_json_refuses_what_would_not_come_back(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    data = DistDict(connect(), encoding="json")
    circle: list[Any] = []
    circle.append(circle)
    for value in (b"x", {1}, float("nan"), [float("inf")], {1: 2}, [{None: 2}], "\ud800", Decimal(1), circle):
        with pytest.raises(InvalidRequest, match="JSON cannot hold this value"):
            data.update(first=1, second=value)
    assert not data


def test_unknown_encoding_is_refused() -> None:
    with pytest.raises(ConfigError, match="encoding: must be 'msgpack' or 'json', not 'utf-8'"):
        DistDict("ipc:///nowhere", encoding="utf-8")
