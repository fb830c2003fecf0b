"""`update`, `clear` and `copy` of a `DistDict` on a real node."""

import pytest

from tests.support.awaiting import eventually
from zraft import Client
from zraft.client import Delete, DistDict, Put

pytestmark = [pytest.mark.processes, pytest.mark.parametrize("cached", [False, True])]


@pytest.mark.parametrize(("count", "size"), [(100_000, 1), (30, 1 << 20)])
def test_bulk_writes_work_with_the_default_timeout(zraft_config, cached, count, size):
    items = {f"k{number}": bytes(size) for number in range(count)}
    with Client(zraft_config) as client, DistDict(client, cached=cached) as data, client.lock("k2"):
        locks = client.kv.list()
        data.update(items)
        assert data.copy() == items
        data.clear()
        assert not data
        assert client.kv.list() == locks


def test_copy_has_one_state_while_keys_change(zraft_client, cached):
    def state(number):
        return dict.fromkeys(["user", "password", "odd"] if number % 2 else ["user", "password"], number)

    with DistDict(zraft_client, encoding="json", cached=cached) as data:
        data.update(state(0))
        for number in range(1, 301):
            text = str(number)
            odd = Put("odd", text) if number % 2 else Delete("odd")
            zraft_client.kv.submit_transaction(then=[Put("user", text), Put("password", text), odd])
            copy = data.copy()
            assert copy == state(copy["user"])
        eventually("the last change has arrived", lambda: data.copy() == state(300))
