"""Programs with keys: what works under a prefix, and how denials and revocations reach each kind of call."""

import asyncio
import json
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.etcd.etcd_rig import Json
from tests.keys.keyed_cluster import NODES, KeyedCluster
from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.ports import free_port
from zraft import AccessDenied, AsyncClient, Client, DistDict
from zraft.client.transactions import Compare, Put
from zraft.errors import KeyRefused
from zraft.wire.requests import From

pytestmark = pytest.mark.processes


def client_of(file: object, **options: object) -> Client:
    return Client(file, timeout_s=PATIENCE_S, **options)


def test_new_key_works_at_once_at_each_node(cluster: KeyedCluster) -> None:
    revision = cluster.admin.kv.put("new/a", b"1")
    for node in NODES:
        with client_of(cluster.file("read"), node=node) as client:
            assert client.kv.entry("new/a", from_follower=True).mod_revision == revision


def test_store_and_dict_work_under_a_prefix(cluster: KeyedCluster) -> None:
    file = cluster.file("write", b"app/")
    with client_of(file) as client, DistDict(client, "app/d/") as shared, shared.watch() as changes:
        shared.update(a=1, b=2)
        assert (dict(shared), len(shared), next(changes)) == ({"a": 1, "b": 2}, 2, ("a", 1))
        assert client.kv.transaction(when=[Compare("app/x", "version", "=", 0)], then=[Put("app/x", b"")]).succeeded
        assert client.kv.revision() == client.kv.entry("app/x").mod_revision
        inside, outside, after = client.kv.submit_puts([("app/1", b""), ("apq", b""), ("app/2", b"")])
        assert inside.result() + 1 == after.result() and "only what begins with app/" in str(outside.exception())
        with pytest.raises(AccessDenied, match="the whole store"):
            client.kv.list()
    assert cluster.admin.kv.get("apq") is None


def test_attempts_of_once_are_recorded_and_listed_under_a_prefix(cluster: KeyedCluster) -> None:
    with cluster.admin.once("daily"), client_of(cluster.file("write", b"day/")) as client:
        with pytest.raises(KeyError), client.once("day/1"):
            raise KeyError
        with client.once("day/2"):
            words = ("once", "--list", "--config", str(cluster.file("read", b"day/")))
            shown = json.loads(cluster.run(*words, "day/", "--json").stdout)
    assert [(each["name"], each["result"]) for each in shown] == [("day/1", "failed"), ("day/2", "running")]
    assert "zraft once --list PREFIX" in cluster.run(*words, code=AccessDenied.exit_code).stderr


def test_locks_and_elections_work_under_a_prefix_and_write_nothing_outside(cluster: KeyedCluster) -> None:
    before = cluster.admin.kv.revision()
    with (
        client_of(cluster.file("write", b"jobs/")) as one,
        client_of(cluster.file("write", b"jobs/")) as other,
        cluster.admin.lock("elsewhere"),
    ):
        with one.lock("jobs/a"):
            assert not other.lock("jobs/a").acquire(0.1)
            assert [(each.name, each.holds, each.left_s > 0) for each in other.locks()] == [(b"jobs/a", True, True)]
        assert other.lock("jobs/a").acquire(PATIENCE_S)
        assert one.election("jobs/boss").campaign(b"one")
        assert [each.value for each in other.locks("jobs/boss")] == [b"one"]
        written = [entry.key for entry in cluster.admin.kv.list() if entry.mod_revision > before]
        assert [key for key in written if not key.startswith((b"jobs/", b"elsewhere/"))] == []
        for attempt in (one.lock("job").acquire, lambda: one.election("boss").campaign(b"")):
            with pytest.raises(AccessDenied):
                attempt()


def test_watch_outside_the_prefix_ends_alone(cluster: KeyedCluster) -> None:
    with client_of(cluster.file("read", b"w/")) as client, client.kv.watch(prefix="w/") as inside:
        with pytest.raises(AccessDenied):
            client.kv.watch("x")
        with pytest.raises(AccessDenied):
            client.kv.watch(prefix="w", start_revision=1).take(PATIENCE_S)
        cluster.admin.kv.put("w/1", b"")
        assert inside.take(PATIENCE_S).entry.key == b"w/1"


def test_denials_come_at_once_on_each_path(cluster: KeyedCluster) -> None:
    file = cluster.file("monitor", b"p")
    with Client(file, timeout_s=1_000) as client:
        for attempt in (
            lambda: client.kv.put("p", b""),
            lambda: client.kv.get("p"),
            lambda: client.query("kv", b"", source=From.STALE),
            lambda: client.lease(),  # noqa: PLW0108
            lambda: client.leases.view(1),
            lambda: client.members.remove("n3"),
            client.pause_hooks,
            client.history.events,
            client.history.leaders,
            client.keys.list,
        ):
            with pytest.raises(AccessDenied) as raised:
                attempt()
            assert raised.type is AccessDenied and file.stem in str(raised.value)

    async def put() -> None:
        async with AsyncClient(file, timeout_s=1_000) as client:
            await client.kv.put("p", b"")

    with pytest.raises(AccessDenied):
        asyncio.run(put())


def test_revocation_ends_calls_watches_locks_and_waiting(cluster: KeyedCluster) -> None:
    file = cluster.file("write")
    with client_of(file) as client, ThreadPoolExecutor() as pool, cluster.admin.lock("taken"):
        watch, lock, lease = client.kv.watch("r"), client.lock("mine", 1_000), client.lease(4)
        assert lock.acquire()
        waiting = pool.submit(client.lock("taken", 1_000).acquire)
        eventually("it waits in line", lambda: len(cluster.admin.locks("taken")) == 2)
        cluster.admin.keys.revoke(file.stem)
        cluster.admin.kv.put("r", b"after")
        for attempt in (
            lambda: watch.take(PATIENCE_S),
            lambda: waiting.result(PATIENCE_S),
            lambda: client.kv.put("r", b""),
        ):
            with pytest.raises(KeyRefused, match="revoked"):
                attempt()
        assert lock.lost.wait(PATIENCE_S) and lease.lost.wait(PATIENCE_S) and isinstance(lease.cause, KeyRefused)
        with pytest.raises(KeyRefused):
            eventually("all nodes know", lambda: client.status() and False)
        with pytest.raises(KeyRefused):  # It needs a new connection.
            client.kv.watch("r", start_revision=1).take(PATIENCE_S)


def test_watch_that_has_to_connect_again_learns_of_the_revocation(cluster: KeyedCluster) -> None:
    file = cluster.file("read")
    with client_of(file) as client:
        client.kv.get("r")
        cluster.admin.keys.revoke(file.stem)
        for node in NODES:
            with client_of(cluster.config, node=node) as admin:
                admin.kv.get("r", from_follower=True)
        with pytest.raises(KeyRefused):
            client.watcher.watch(b"r", b"s", 1, previous=False).take(PATIENCE_S)


def test_revocation_ends_one_subscriber_and_spares_the_other(cluster: KeyedCluster) -> None:
    files = {name: cluster.file("monitor") for name in ("gone", "stays")}
    processes = {
        name: cluster.start("monitor", "--json", "--config", str(file), log=name) for name, file in files.items()
    }
    for name in files:
        eventually("it gets events", lambda: all(f'"{node}"' in cluster.output(name) for node in NODES))  # noqa: B023
    cluster.admin.keys.revoke(files["gone"].stem)
    assert processes["gone"].wait(PATIENCE_S) == 7
    leader = next(node for node in NODES if node != cluster.leader)
    cluster.run("leader", "--transfer", leader)

    def follows() -> bool:
        events = map(json.loads, cluster.output("stays").split("\n")[:-1])
        return any(event["node"] == leader and event["role"] == "leader" and event["term"] > term for event in events)

    term = cluster.admin.status()[leader].term - 1
    eventually("the other goes on", follows)
    processes["stays"].terminate()
    processes["stays"].wait(PATIENCE_S)


def test_gateway_goes_as_far_as_its_key(cluster: KeyedCluster) -> None:
    file, place = cluster.file("monitor"), f"127.0.0.1:{free_port()}"
    gateway = cluster.start("gateway", "--config", str(file), "--listen", place, log="gateway")

    def code(path: str) -> int:
        try:
            with urllib.request.urlopen(f"http://{place}{path}", timeout=PATIENCE_S) as answer:
                return answer.status
        except urllib.error.HTTPError as error:
            with error:
                return error.code
        except urllib.error.URLError:
            return 0

    for path in ("/", "/readyz", "/metrics", "/status", "/leaders", "/logs"):
        eventually(f"{path} is served", lambda: code(path) == 200)  # noqa: B023
    with urllib.request.urlopen(f"http://{place}/live", timeout=PATIENCE_S) as live:
        assert any(line.startswith(b"data:") and b'"leader"' in line for line in live)
    assert code("/get_topic/") == code("/nodes/move?x=1&y=0") == 403 and code("/nodes/position") == 200
    etcd = Json(place)
    assert etcd.call("maintenance/status")["leader"] and "alarms" not in etcd.call("maintenance/alarm")
    assert etcd.refusal("kv/range", {"key": "YQ=="})[0] == 7
    cluster.admin.keys.revoke(file.stem)
    eventually("it is not ready", lambda: (code("/readyz"), code("/status"), code("/api/v1/raft/")) == (503, 403, 403))
    assert code("/metrics") == 200, cluster.output("gateway")
    eventually("it says why", lambda: "the live page is not updated" in cluster.output("gateway"))
    with urllib.request.urlopen(f"http://{place}/live", timeout=PATIENCE_S) as live:
        assert b"KEY REFUSED" in next(line for line in live if b'"verdict"' in line)
    gateway.terminate()
    gateway.wait(PATIENCE_S)
    assert "Traceback" not in cluster.output("gateway")
