"""``zraft bench`` measures what it is told, and leaves nothing behind."""

import pytest

from tests.client.fake_cluster import FakeCluster
from tests.client.typed_commands import TypedCommands
from zraft.admin import load
from zraft.admin.load import Load, Speed
from zraft.client.client import Client
from zraft.errors import ConfigError


def test_figures_of_each_load_are_printed(cluster: FakeCluster) -> None:
    cluster.start()
    typed = TypedCommands(cluster, "bench")
    with Client(cluster.config) as client:
        client.kv.put("mine", b"stays")
        found = typed.json("put:8:100 get:2:100 mixed:4 --seconds 0.1 --rounds 1")
        assert [(each["operation"], each["in_flight"]) for each in found] == [("put", 8), ("get", 2), ("mixed", 4)]
        assert all(0 < each["median_ms"] <= each["p99_ms"] and each["per_second"] > 0 for each in found)
        assert [entry.key for entry in client.kv.list()] == [b"mine"]


def test_table_shows_medians(cluster: FakeCluster) -> None:
    cluster.start()
    header, row = TypedCommands(cluster, "bench").run("put:3:30").splitlines()
    assert header.split() == ["LOAD", "PER", "SECOND", "MEDIAN", "99", "OF", "100", "WITHIN"]
    assert row.startswith("put, 3 at a time ")


def test_keys_are_removed_after_a_failure(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster.start()

    def fails(*_: object) -> Speed:
        raise ConfigError("stopped")

    monkeypatch.setattr(load, "measure", fails)
    TypedCommands(cluster, "bench").run("put:1", code=2)
    with Client(cluster.config) as client:
        assert list(client.kv.list()) == []


@pytest.mark.parametrize("text", ["", "put", "put:", "put:0", "put:10001", "put:1:0", "put:1:1:1", "delete:1", "put:²"])
def test_what_is_no_load_is_refused(text: str) -> None:
    with pytest.raises(ConfigError, match=r"is no load; write put, get or mixed, .*: put:256"):
        load.parse(text)


def test_load_is_what_was_written() -> None:
    assert load.parse("mixed:64:2000") == Load("mixed", 64, 2_000)
    assert str(load.parse("get:1000")) == "get, 1,000 at a time"


def test_median_takes_each_figure_by_itself() -> None:
    speeds = [Speed(1, 9, 20), Speed(3, 7, 40), Speed(2, 8, 30)]
    assert load.median(speeds) == Speed(2, 8, 30)
