"""The services Lock and Election, and their one line with zraft's own locks."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from tests.etcd.etcd_rig import Caller, Grpc, Refused, Served, b64, text_of
from tests.support.awaiting import PATIENCE_S, eventually
from zraft import Client

pytestmark = pytest.mark.processes


@pytest.fixture
def pool() -> Iterator[ThreadPoolExecutor]:
    with ThreadPoolExecutor() as made:
        yield made


def lock(name: str, lease: str | int) -> dict:
    return {"name": b64(name), "lease": lease}


def line_has(caller: Caller, name: str, count: int) -> None:
    eventually(f"{count} stand in line", lambda: len(caller.keys(f"{name}/")) == count)


def test_clients_of_both_kinds_take_turns(three: Served, caller: Caller, prefix: str, pool: ThreadPoolExecutor) -> None:
    name, first, third = f"{prefix}lock", caller.lease(), caller.lease()
    key = caller.call("lock/lock", lock(name, first))["key"]
    assert text_of(key) == f"{name}/{int(first):x}" and caller.call("lock/lock", lock(name, first))["key"] == key
    with Client(three.config, timeout_s=PATIENCE_S) as client:
        own = client.lock(name, ttl_s=60)
        second = pool.submit(own.acquire)
        line_has(caller, name, 2)
        last = pool.submit(caller.call, "lock/lock", lock(name, third))
        line_has(caller, name, 3)
        assert [each.holds for each in client.locks(name)] == [True, False, False] and not second.done()
        caller.call("lock/unlock", {"key": key})
        assert second.result(PATIENCE_S) and not last.done()
        own.release()
        assert caller.keys(f"{name}/") == [text_of(last.result(PATIENCE_S)["key"])]


def test_waiter_goes_on_waiting_when_the_one_before_it_gives_up(
    caller: Caller, prefix: str, pool: ThreadPoolExecutor
) -> None:
    name, holder, impatient = f"{prefix}lock", caller.lease(), caller.lease()
    caller.call("lock/lock", lock(name, holder))
    second = pool.submit(caller.call, "lock/lock", lock(name, impatient))
    line_has(caller, name, 2)
    third = pool.submit(caller.call, "lock/lock", lock(name, 0))
    line_has(caller, name, 3)
    caller.call("lease/revoke", {"ID": impatient})
    with pytest.raises(Refused, match="session is expired"):
        second.result(PATIENCE_S)
    revoked_at = caller.call("lease/revoke", {"ID": holder})["header"]["revision"]
    won = third.result(PATIENCE_S)
    assert int(won["header"]["revision"]) >= int(revoked_at)
    lease = int(text_of(won["key"]).rpartition("/")[2], 16)
    assert caller.call("lease/timetolive", {"ID": lease})["grantedTTL"] == "60"


def test_call_that_ends_leaves_the_line_but_keeps_its_lease(caller: Caller, prefix: str) -> None:
    name, lease = f"{prefix}lock", caller.lease()
    held = caller.call("lock/lock", lock(name, caller.lease()))["key"]
    before = caller.put(f"{prefix}mark")
    with caller.watch(key=b64(f"{name}/{int(lease):x}"), start_revision=before) as changes:
        with pytest.raises((Refused, TimeoutError)):
            caller.call("lock/lock", lock(name, lease), timeout_s=1)
        assert [event.get("type") for event in changes.events(2)] == [None, "DELETE"]
    assert caller.keys(f"{name}/") == [text_of(held)]
    assert caller.call("lease/keepalive", {"ID": lease})["TTL"] == "600"


def test_repeated_call_keeps_the_place_of_the_first(three: Served, prefix: str) -> None:
    with closing(Grpc(three.addresses["n1"])) as caller:
        name, lease = f"{prefix}election", caller.lease()
        held = caller.call("lock/lock", lock(name, caller.lease()))["key"]
        with caller.watch(key=b64(f"{name}/{int(lease):x}")) as changes:
            calls = []
            for value in ("first", "again"):
                calls.append(caller.start("election/campaign", iter([lock(name, lease) | {"value": b64(value)}])))
                (joined,) = changes.events(1)
        calls[0].cancel()
        caller.call("lock/unlock", {"key": held})
        assert next(calls[1]).leader.rev == int(joined["kv"]["create_revision"])
        assert caller.get(f"{name}/{int(lease):x}") == "again"


def test_oldest_key_below_the_name_leads_whatever_it_is(three: Served, caller: Caller, prefix: str) -> None:
    """As in etcd. zraft's own elections refuse such a key."""
    name = f"{prefix}web"
    caller.call("kv/put", {"key": b64(f"{name}/eu/colour"), "value": b64("red")})
    assert text_of(caller.call("election/leader", {"name": b64(name)})["kv"]["value"]) == "red"
    with caller.open("election/observe", {"name": b64(name)}) as observed:
        assert text_of(observed.next()["kv"]["value"]) == "red"


def test_election_is_observed_and_handed_over(
    three: Served, caller: Caller, prefix: str, pool: ThreadPoolExecutor
) -> None:
    name = f"{prefix}election"
    first = caller.call("election/campaign", lock(name, caller.lease()) | {"value": b64("one")})["leader"]
    waiting = pool.submit(caller.call, "election/campaign", lock(name, caller.lease()) | {"value": b64("two")})
    line_has(caller, name, 2)
    with caller.open("election/observe", {"name": b64(name)}) as observed, Client(three.config) as client:
        caller.call("election/proclaim", {"leader": first, "value": b64("uno")})
        assert client.election(name).leader() == b"uno" and not waiting.done()
        caller.call("election/resign", {"leader": first | {"rev": "1"}})
        assert text_of(caller.call("election/leader", {"name": b64(name)})["kv"]["value"]) == "uno"
        caller.call("election/resign", {"leader": first})
        assert waiting.result(PATIENCE_S)["leader"]["key"] != first["key"]
        values = [text_of(observed.next()["kv"]["value"])]
        while values[-1] != "two":
            values.append(text_of(observed.next()["kv"]["value"]))
    assert values in (["one", "uno", "two"], ["uno", "two"])
    for stale in (first, first | {"rev": "0"}):
        assert caller.refusal("election/proclaim", {"leader": stale, "value": b64("late")}) == (
            2,
            "election: not leader",
        )
    assert len(caller.keys(f"{name}/")) == 1


def test_proclaiming_without_the_lease_keeps_it(caller: Caller, prefix: str) -> None:
    name, lease = f"{prefix}election", caller.lease()
    leader = caller.call("election/campaign", lock(name, lease))["leader"]
    caller.call("election/proclaim", {"leader": leader | {"lease": 0}, "value": b64("new")})
    assert caller.call("election/leader", {"name": b64(name)})["kv"]["lease"] == lease


def test_numbers_of_leases_rise(caller: Caller) -> None:
    numbers = [int(caller.lease()) for _ in range(10)]
    assert numbers == sorted(numbers)
