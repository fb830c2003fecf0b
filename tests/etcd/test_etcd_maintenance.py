"""Members, status, alarms and hashes, and what is unimplemented."""

import json
import subprocess
from contextlib import closing, suppress

import grpc
import pytest

from tests.etcd.etcd_rig import Caller, Grpc, Json, Refused, Served, b64, served, under
from tests.gateway.gateway_rig import Gateway
from tests.support.awaiting import eventually
from tests.support.cluster_rig import temporary_cluster
from tests.support.faulty_store import plant_bug

pytestmark = pytest.mark.processes


def ids(caller: Caller) -> dict[str, str]:
    return {each["name"]: each["ID"] for each in caller.call("cluster/member/list")["members"]}


def test_each_gateway_speaks_for_its_node(three: Served, encoding: type[Caller]) -> None:
    leader, clusters = three.clusters.leader(), set()
    for node, address in three.addresses.items():
        with closing(encoding(address)) as caller:
            written = caller.put("/status")
            status, listed = caller.call("maintenance/status"), caller.call("cluster/member/list")
            known = ids(caller)
        assert {each["name"]: each["clientURLs"] for each in listed["members"]} == {
            name: [f"http://{each}"] for name, each in three.addresses.items()
        }
        assert (status["header"]["member_id"], status["leader"]) == (known[node], known[leader])
        assert int(status["header"]["revision"]) == written and "revision" not in listed["header"]
        assert int(status["dbSizeQuota"]) == 1 << 30 and "errors" not in status
        clusters.add((status["header"]["cluster_id"], *known.values()))
    assert len(clusters) == 1 and len(set(known.values())) == 3


def test_serializable_read_sees_the_writes_of_its_gateway(three: Served, prefix: str) -> None:
    with closing(Grpc(three.follower())) as caller:
        for number in range(100):
            revision = caller.put(prefix, str(number))
            assert caller.get(prefix, serializable=True, revision=revision * (number % 2)) == str(number)


def test_gateway_without_a_node_speaks_for_the_leader(three: Served) -> None:
    gateway, leader = Gateway(three.clusters), three.clusters.leader()
    try:
        caller = Json(f"localhost:{gateway.port}")
        urls = {each["name"]: each["clientURLs"] for each in caller.call("cluster/member/list")["members"]}
        assert urls[leader] == [f"http://localhost:{gateway.port}", f"http://{three.addresses[leader]}"]
        status = caller.call("maintenance/status")
        assert status["header"]["member_id"] == status["leader"] == ids(caller)[leader]
        caller.put("/alone", "1")
        assert caller.get("/alone", serializable=True) == "1"
    finally:
        assert gateway.end() == 0


def test_advertised_name_of_a_certificate_is_listed_as_it_is(three: Served) -> None:
    gateway = Gateway(three.clusters, "--node", "n3", "--advertise", "https://localhost:2379/")
    try:
        members = Json(f"127.0.0.1:{gateway.port}").call("cluster/member/list")["members"]
        assert [each["clientURLs"] for each in members if each["name"] == "n3"] == [["https://localhost:2379"]]
    finally:
        assert gateway.end() == 0


def test_hash_is_that_of_verify(three: Served) -> None:
    callers = [Json(address) for address in three.addresses.values()]
    for lease in callers[0].call("lease/leases").get("leases", ()):  # A lease of an earlier test must not expire below.
        with suppress(Refused):  # It has expired just now.
            callers[0].call("lease/revoke", lease)
    before = callers[0].call("maintenance/hash")["hash"]
    revision = callers[0].put("/hashed")
    found = [caller.call("maintenance/hash") for caller in callers]
    digests = json.loads(three.clusters.run("verify", "--json").stdout)["digests"]["kv"]
    assert [f"{each['hash']:08x}" for each in found] == [digests[node][:8] for node in three.addresses]
    assert found[0]["hash"] != before and int(found[0]["header"]["revision"]) == revision


def test_hash_of_a_revision_is_the_same_at_each_node_and_in_each_term(three: Served) -> None:
    callers = [Json(address) for address in three.addresses.values()]

    def hashes(revision: int) -> set[int]:
        return {caller.call("maintenance/hashkv", {"revision": revision})["hash"] for caller in callers}

    revision = callers[0].put("/hashed", "1")
    first = hashes(0)
    three.clusters.run("leader", "--transfer", min(three.addresses.keys() - {three.clusters.leader()}))
    assert len(first) == 1 and hashes(0) == first
    assert hashes(callers[0].put("/hashed", "2")) != first == hashes(revision)
    assert callers[0].refusal("maintenance/hashkv", {"revision": revision + 1_000})[0] == 11


def test_what_is_unimplemented_names_the_command(caller: Caller) -> None:
    known = ids(caller)
    for path, body, command in [
        ("cluster/member/add", {}, "zraft member add"),
        ("cluster/member/remove", {"ID": known["n3"]}, "zraft member remove"),
        ("cluster/member/update", {"ID": known["n3"]}, "zraft member add"),
        ("cluster/member/promote", {}, "zraft member promote"),
        ("maintenance/downgrade", {}, "zraft help upgrading"),
        ("maintenance/alarm", {"action": "ACTIVATE", "alarm": "NOSPACE"}, "zraft status"),
        *((f"auth/{path}", {}, "zraft gateway --users") for path in ("enable", "user/add", "role/grant")),
    ]:
        code, message = caller.refusal(path, body)
        assert code == 12 and command in message, path
    assert ids(caller) == known and "alarms" not in caller.call("maintenance/alarm")


def test_unknown_method_and_garbage_over_grpc(three: Served) -> None:
    with closing(Grpc(three.addresses["n1"])) as caller:
        for name, request, code in [
            ("/etcdserverpb.KV/RangeStream", b"", grpc.StatusCode.UNIMPLEMENTED),
            ("/etcdserverpb.KV/Nothing", b"", grpc.StatusCode.UNIMPLEMENTED),
            ("/etcdserverpb.KV/Put", b"\xff\xff", grpc.StatusCode.INVALID_ARGUMENT),
            ("/etcdserverpb.KV/Put", bytes(3 << 20), grpc.StatusCode.RESOURCE_EXHAUSTED),
        ]:
            with pytest.raises(grpc.RpcError) as caught:
                caller.channel.unary_unary(name)(request)
            assert caught.value.code() == code
        assert caller.refusal("kv/range", {"key": b64("a"), "sort_target": 9}) == (3, "etcdserver: invalid sort option")
        assert caller.refusal("lease/grant", {"ID": -1})[0] == 3
        assert "limits.key_bytes_max" in caller.refusal("kv/put", {"key": b64(bytes(5_000))})[1]


def test_curl_gets_json_where_it_offers_http2(three: Served) -> None:
    words = [
        "curl",
        "-s",
        "--noproxy",
        "*",
        "--http2",
        f"http://{three.addresses['n1']}/v3/kv/range",
        "-d",
        '{"key":"Pw=="}',
    ]
    assert "revision" in json.loads(subprocess.run(words, capture_output=True, check=True).stdout)["header"]


def test_full_store_and_a_differing_node_raise_alarms() -> None:
    with temporary_cluster("ze") as clusters:
        plant_bug(clusters)
        clusters.environment["ZRAFT_LIMITS_STORE_BYTES_MAX"] = "100000"
        cluster = Served(clusters, 3)
        faulty, healthy, other = map(Json, cluster.addresses.values())
        known = ids(healthy)

        healthy.put("big/1", "x" * 60_000)
        full = (8, "etcdserver: mvcc: database space exceeded")
        assert healthy.refusal("kv/put", {"key": b64("big/2"), "value": b64("x" * 60_000)}) == full
        (alarm,) = other.call("maintenance/alarm")["alarms"]
        assert alarm == {"memberID": known["n3"], "alarm": "NOSPACE"}
        assert "alarms" not in other.call("maintenance/alarm", {"alarm": "CORRUPT"})
        eventually("the status has it", lambda: "alarm:NOSPACE" in str(other.call("maintenance/status").get("errors")))
        assert "still full" in healthy.refusal("maintenance/alarm", alarm | {"action": "DEACTIVATE"})[1]
        healthy.call("kv/deleterange", under("big/"))
        assert "alarms" not in other.call("maintenance/alarm")
        healthy.call("maintenance/alarm", alarm | {"action": "DEACTIVATE"})

        healthy.put("quiet", "1")
        assert faulty.call("maintenance/hashkv")["hash"] != healthy.call("maintenance/hashkv")["hash"]
        assert faulty.call("maintenance/hash")["hash"] != healthy.call("maintenance/hash")["hash"]
        (alarm,) = eventually("the alarm", lambda: healthy.call("maintenance/alarm").get("alarms"))
        assert alarm == {"memberID": known["n1"], "alarm": "CORRUPT"}
        eventually("its status has it", lambda: "alarm:CORRUPT" in str(faulty.call("maintenance/status").get("errors")))
        assert "zraft verify" in healthy.refusal("maintenance/alarm", alarm | {"action": "DEACTIVATE"})[1]
        with pytest.raises(Refused, match="etcdserver: corrupt cluster"):
            faulty.get("quiet", serializable=True)
        assert faulty.get("quiet") == "1"

        clusters.run("cluster", "pause", "n1")
        assert faulty.refusal("kv/range", {"key": b64("health")})[0] == 14, "etcdctl endpoint health asks for that"
        assert healthy.get("health") is None and faulty.get("quiet") == "1"


@pytest.mark.thorough
def test_new_node_is_listed() -> None:
    with served(1) as cluster:
        cluster.clusters.run("cluster", "add")
        cluster.clusters.remember()
        eventually("the shared answer is renewed", lambda: [*ids(Json(cluster.all))] == ["n1", "n2"])
