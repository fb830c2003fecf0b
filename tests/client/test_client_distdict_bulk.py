"""`update`, `clear` and `copy` of a `DistDict`. No watch feeds the caches here."""

from types import SimpleNamespace

import pytest

import zraft.client
from tests.client.fake_cluster import SERVE, SWALLOW
from zraft import DistDict
from zraft.client import Put, bulk_writes
from zraft.client.bulk_writes import BulkWrite, KeyWrite
from zraft.client.calls.call import Call
from zraft.client.patterns.mirror import Mirror
from zraft.errors import AccessDenied, KeyRefused, OutcomeUnknown, SessionExpired, StoreFull, TooLarge, Unavailable
from zraft.machines.machine import Applied
from zraft.wire import requests

ITEMS = dict.fromkeys("abcdef", 1)
plain_and_cached = pytest.mark.parametrize("cached", [False, True])


@pytest.fixture(autouse=True)
def small_windows(monkeypatch):
    monkeypatch.setattr(bulk_writes, "WINDOW_COUNT_MAX", 2)
    monkeypatch.setattr(bulk_writes, "RANGE_COUNT_MIN", 2)


@pytest.fixture
def client(cluster, connect, monkeypatch):
    monkeypatch.setattr(Mirror, "_run", lambda *_: None)
    cluster.store.raise_level(2, Applied(0, 1, 0, 0, "n1", None, 2))
    cluster.machines.feature_level = 2
    cluster.start()
    return connect()


def run_writes(events, outcomes, sizes):
    """Run a write for each outcome, and record each submission as ">" and each answer as "<"."""
    answers = iter(outcomes)

    def wait(_):
        events.append("<")
        if error := next(answers):
            raise error("failed")
        return 1

    caller = SimpleNamespace(submit=lambda _: events.append(">"), wait=wait)
    writes = [KeyWrite("k", b"", Call("kv", bytes(size), int)) for size in sizes]
    BulkWrite(caller, len(writes), lambda *_: None).run(writes)


def test_window_is_limited_by_count_and_bytes():
    events = []
    limit = bulk_writes.WINDOW_BYTES_MAX
    run_writes(events, [None] * 7, [limit + 1, limit, 1, 1, 1, 1, 1])
    assert "".join(events) == "><><>><<>><<><"


@pytest.mark.parametrize(
    ("outcomes", "raised", "sent"),
    [
        ([Unavailable, Unavailable], Unavailable, 2),
        ([Unavailable, None], OutcomeUnknown, 2),
        ([Unavailable, OutcomeUnknown], OutcomeUnknown, 2),
        ([OutcomeUnknown, Unavailable], OutcomeUnknown, 2),
        ([None, None, Unavailable, Unavailable], OutcomeUnknown, 4),
        ([StoreFull, None, Unavailable, Unavailable], OutcomeUnknown, 4),
        ([None, SessionExpired], SessionExpired, 2),
        ([KeyRefused, KeyRefused], KeyRefused, 2),
        ([StoreFull, AccessDenied, TooLarge, None, None, None], StoreFull, 6),
    ],
)
def test_error_says_whether_keys_were_written(outcomes, raised, sent):
    events = []
    with pytest.raises(raised, match=f"{outcomes.count(None)} of 6 keys"):
        run_writes(events, outcomes, [1] * 6)
    assert events.count(">") == events.count("<") == sent


@pytest.mark.usefixtures("client")
def test_cache_shows_the_removals_before_a_timeout(cluster, connect):
    data = DistDict(connect(timeout_s=1), cached=True)
    data.update(ITEMS)
    cluster.behaviour = lambda *_: SERVE if b"b" in cluster.store.space.entries else SWALLOW
    with pytest.raises(OutcomeUnknown, match="2 of 6 keys"):
        data.clear()
    assert [*data] == [*"cdef"]


def test_client_closed_between_windows_is_not_unavailable(client, monkeypatch):
    data = DistDict(client)
    monkeypatch.setattr(data, "_note", lambda key, *_: key == "b" and client.close())
    with pytest.raises(OutcomeUnknown, match="2 of 6 keys"):
        data.update(ITEMS)


@plain_and_cached
def test_update_takes_the_last_duplicate_of_a_generator(client, cached):
    data = DistDict(client, cached=cached)
    data.update(((key, number) for number, key in enumerate("cbadc")), b=9)
    assert dict(data.items()) == {"a": 2, "b": 9, "c": 4, "d": 3}
    assert [client.kv.entry(key).mod_revision - client.kv.revision() for key in "cbad"] == [-3, -2, -1, 0]


def test_failing_generator_writes_nothing(client):
    with pytest.raises(ZeroDivisionError):
        DistDict(client).update((str(number), 1 / number) for number in range(-5, 1))
    assert not client.kv.list()


def test_oversized_value_writes_nothing_on_a_new_client(cluster, connect, client, monkeypatch):
    """The client learns the limits only when it waits for them."""
    node = cluster.nodes["n1"]
    node.hold = True
    new = connect(endpoints=[node.endpoint])
    topology = new._caller.topology

    def answer_now():
        node.hold = False
        return topology()

    monkeypatch.setattr(new._caller, "topology", answer_now)
    with pytest.raises(TooLarge):
        DistDict(new).update(ITEMS, last=bytes(2 << 20))
    assert not client.kv.list()


@plain_and_cached
def test_clear_keeps_a_lock_that_is_taken_meanwhile(client, cached, monkeypatch):
    data = DistDict(client, cached=cached)
    data.update(ITEMS)
    lease = client.lease(60)
    holder = f"e/{lease.number:x}".encode()
    monkeypatch.setattr(data, "_note", lambda key, *_: key == b"a" and client.kv.put(holder, b"", lease=lease))
    data.clear()
    assert [entry.key for entry in client.kv.list()] == [holder]


def test_cached_clear_deletes_the_ranges_between_locks(client):
    lease = client.lease(60)
    holder = f"c/{lease.number:x}".encode()
    client.kv.put(holder, b"", lease=lease)
    data = DistDict(client, cached=True)
    data.update(ITEMS)
    before = client.kv.revision()
    data.clear()
    assert client.kv.revision() - before == len(["ab", "c", "de", "f"])
    assert [entry.key for entry in client.kv.list()] == [holder]
    assert not data


def test_cached_clear_deletes_by_name_if_a_range_is_refused(client, monkeypatch):
    data = DistDict(client, cached=True)
    data.update(ITEMS)
    monkeypatch.setattr("zraft.machines.kv.cost_estimate.KEYS_MAX", 1)
    data.clear()
    assert not client.kv.list()


@plain_and_cached
def test_copy_is_a_plain_dict_of_the_items(cluster, client, cached):
    DistDict(client).update({"b": [1], "a": None, "zraft.once.x": 1})
    data = DistDict(client, cached=cached)
    cluster.seen.clear()
    copy = data.copy()
    assert type(copy) is dict
    assert [*copy.items()] == [("a", None), ("b", [1])]
    assert len(cluster.of(requests.Queries)) == (0 if cached else 1)


def test_cached_copy_does_not_mix_a_fresh_key_with_stale_ones(client):
    DistDict(client, "p/", encoding="json").update(user=1, password=1)
    data = DistDict(client, "p/", encoding="json", cached=True)
    client.kv.transaction(then=[Put("p/user", "2"), Put("p/password", "2")])
    assert data.setdefault("user") == 2
    assert data.copy() == {"user": 2, "password": 2}
    assert data["password"] == 2


def test_update_reads_another_distdict_in_one_request(cluster, client):
    old = DistDict(client, "old/")
    new = DistDict(client, "new/")
    old.update(ITEMS)
    new.update(old)
    assert len(cluster.of(requests.Queries)) == 1
    assert new.copy() == ITEMS


def test_client_package_exports_distdict():
    assert zraft.client.DistDict is DistDict


@plain_and_cached
def test_clear_keeps_the_keys_that_a_subclass_hides(client, cached):
    class Visible(DistDict):
        def __iter__(self):
            return (key for key in super().__iter__() if key != "c")

    data = Visible(client, encoding="json", cached=cached)
    data.update(ITEMS)
    data.clear()
    assert data.copy() == {"c": 1}


def test_update_reads_a_subclass_through_its_methods(client):
    class Doubling(DistDict):
        def __getitem__(self, key):
            return 2 * super().__getitem__(key)

    source = Doubling(client, "source/", encoding="json")
    source["a"] = 1
    target = DistDict(client, "target/", encoding="json")
    target.update(source)
    assert target.copy() == {"a": 2}
