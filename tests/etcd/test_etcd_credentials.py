"""Certificates and users change under a running gateway, and whatever fails in TLS is said."""

import http.client
import re
import signal
import socket
import ssl
import time
from contextlib import closing

import grpc
import pytest

from tests.etcd.etcd_rig import Grpc, Json, b64, under
from tests.etcd.faults_rig import UNAVAILABLE, changes_of, create, ending_of, running, with_gateways
from tests.gateway.access_rig import basic
from tests.gateway.certificates import authority, signed
from tests.support.awaiting import PATIENCE_S, eventually
from zraft.gateway.users import hash_password

pytestmark = pytest.mark.processes
DENIED = (7, "etcdserver: permission denied")
HASH = hash_password("pw")
QUICK, NEVER = {"credentials.LOOK_S": 0.1}, {"credentials.LOOK_S": 3_600}


@pytest.fixture(scope="module")
def clusters():
    with running(1) as made:
        yield made


@pytest.fixture
def rig(clusters):
    with with_gateways(clusters) as made:
        yield made


def logged(gateway, text):
    return eventually(lambda: f"{text}: {gateway.lines}", lambda: [line for line in gateway.lines if text in line])


# -- TLS ---------------------------------------------------------------------------------------------------------------


def with_tls(rig, place, *words, limits=QUICK):
    return rig.gateway("n1", f"--cert={place}/gateway.crt", f"--key={place}/gateway.key", *words, limits=limits)


def get(gateway, place, path="/version", client=None):
    """Return the certificate that a new connection is shown, and the answer."""
    context = ssl.create_default_context(cafile=place / "ca.crt")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    if client is not None:
        context.load_cert_chain(*client)
    with closing(http.client.HTTPSConnection(gateway.address, timeout=PATIENCE_S, context=context)) as connection:
        connection.request("GET", path)
        return connection.sock.getpeercert(), connection.getresponse().read().decode()


@pytest.mark.parametrize("limits", [QUICK, NEVER], ids=["by itself", "at SIGHUP"])
def test_certificate_is_renewed_under_a_watch_and_a_keep_alive(rig, tmp_path, prefix, limits):
    gateway = with_tls(rig, authority(tmp_path, "gateway"), limits=limits)
    caller = rig.keep(Grpc(gateway.address, grpc.ssl_channel_credentials((tmp_path / "ca.crt").read_bytes())))
    lease, old = {"ID": caller.lease(60)}, get(gateway, tmp_path)[0]
    watch, alive = rig.keep(caller.watch(key=b64(prefix))), rig.keep(caller.open("lease/keepalive", lease))
    assert alive.next()["TTL"] == "60"
    logged(gateway, "the certificate expires soon")

    signed(tmp_path, "gateway", days=20_000)  # Beyond 2049, where the time has another form.
    if limits is NEVER:
        gateway.process.send_signal(signal.SIGHUP)
    eventually("the new one is shown", lambda: get(gateway, tmp_path)[0] != old)
    alive.send(lease)
    revision = caller.put(prefix)
    assert alive.next()["TTL"] == "60" and changes_of(watch.next()) == [(revision, prefix)]
    shown, metrics = get(gateway, tmp_path, "/metrics")
    (end,) = re.findall(r'^zraft_certificate_expiry_timestamp_seconds{option="cert"} (.*)', metrics, re.MULTILINE)
    assert float(end) == ssl.cert_time_to_seconds(shown["notAfter"]) > time.time() + 19_999 * 86_400


def test_bad_files_leave_the_old_certificate_in_force(rig, tmp_path):
    gateway = with_tls(rig, authority(tmp_path, "gateway", "other"))
    old = get(gateway, tmp_path)[0]
    for harm, reason in [
        (lambda: (tmp_path / "other.key").replace(tmp_path / "gateway.key"), "the private key that belongs to it"),
        ((tmp_path / "gateway.crt").unlink, "No such file"),
        (lambda: signed(tmp_path, "gateway", days=-1), "has expired"),
    ]:
        harm()
        assert "keeps the old certificates" in logged(gateway, reason)[0]
        assert get(gateway, tmp_path)[0] == old


def test_intermediate_authority_is_trusted_by_itself_and_can_be_replaced(rig, tmp_path):
    authority(tmp_path, "gateway")
    trusted, _ = signed(tmp_path, "team", is_authority=True)
    inside, beside = signed(tmp_path, "inside", by="team"), signed(tmp_path, "beside")
    gateway = with_tls(rig, tmp_path, f"--client-ca={trusted}")
    assert "etcdserver" in get(gateway, tmp_path, client=inside)[1]
    with pytest.raises(ssl.SSLError, match="UNKNOWN_CA"):
        get(gateway, tmp_path, client=beside)
    trusted.write_bytes((tmp_path / "ca.crt").read_bytes())
    logged(gateway, "has read the certificates again")
    assert "etcdserver" in get(gateway, tmp_path, client=beside)[1], "its root has no keyUsage"


def test_failed_handshake_is_told_to_the_client_and_logged_once(rig, tmp_path):
    expired = signed(authority(tmp_path, "gateway"), "late", days=-1)
    gateway = with_tls(rig, tmp_path, f"--client-ca={tmp_path}/ca.crt")
    for client, alert in [(expired, "CERTIFICATE_EXPIRED"), (None, "CERTIFICATE_REQUIRED")] * 3:
        with pytest.raises(ssl.SSLError, match=alert):
            get(gateway, tmp_path, client=client)
    with socket.create_connection((gateway.host, gateway.port)) as plain:
        plain.sendall(b"GET / HTTP/1.1\r\n\r\n")
        logged(gateway, "does not speak TLS")
    assert [len(logged(gateway, each)) for each in ("certificate has expired", "has no certificate")] == [1, 1]


# -- users -------------------------------------------------------------------------------------------------------------


def write_users(file, **users):
    """Each user is its right, and then its prefixes."""
    lines = [(name, *text.partition(" ")) for name, text in users.items()]
    file.write_text("".join(f"{name} {right} {HASH} {prefixes}\n" for name, right, _, prefixes in lines))
    return file


def as_user(rig, encoding, gateway, name):
    token = Json(gateway.address).call("auth/authenticate", {"name": name, "password": "pw"})["token"]
    return rig.caller(encoding, gateway, token=token)


def test_streams_of_a_removed_or_changed_user_end(rig, tmp_path, encoding, prefix):
    users = write_users(tmp_path / "users", gone="read", changed="read", stays="write")
    gateway = rig.gateway("n1", f"--users={users}", limits=QUICK)
    callers = [as_user(rig, encoding, gateway, name) for name in ("gone", "changed", "stays")]
    gone, changed, stays = (rig.keep(each.watch(key=b64(prefix))) for each in callers)
    page = rig.keep(http.client.HTTPConnection(gateway.address, timeout=PATIENCE_S))
    page.request("GET", "/live", headers=basic("gone", "pw"))
    live = page.getresponse()

    users.write_text("stays")
    assert f"{users}:1" in logged(gateway, "keeps the old users")[0] and callers[0].get(prefix) is None
    write_users(users, changed="read other/", stays="write", new="read")
    assert ending_of(gone) == DENIED and ending_of(changed)[0] == UNAVAILABLE
    assert live.read().count(b"event: hello") == 1
    revision = callers[2].put(prefix, "1")
    assert changes_of(stays.next()) == [(revision, prefix)]
    assert (
        callers[0].refusal("kv/range", under(prefix))[0] == 16
        and callers[1].refusal("kv/range", under(prefix)) == DENIED
    )
    assert as_user(rig, encoding, gateway, "new").get(prefix) == "1"


@pytest.fixture(scope="module")
def two(clusters, tmp_path_factory):
    """Yield two gateways with the same users."""
    users = write_users(tmp_path_factory.mktemp("two") / "users", ann="write a/ c/", bob="write b/", root="administer")
    with with_gateways(clusters) as rig:
        yield [rig.gateway("n1", f"--users={users}") for _ in range(2)]


def test_user_with_prefixes_gets_no_other_key_by_any_call(rig, two, encoding):
    ann, bob = (as_user(rig, encoding, two[0], name) for name in ("ann", "bob"))
    bob.put("b/secret", "hidden")
    ann.put("a/1", "mine")
    ann.put("c/1")
    foreign, name, lease = {"key": b64("b/secret")}, {"name": b64("b/line")}, ann.lease()
    for path, body in [
        *((f"kv/{each}", foreign) for each in ("range", "put", "deleterange")),
        ("kv/range", foreign | {"serializable": True}),
        ("kv/range", {"key": b64("a/"), "range_end": b64("c0"), "count_only": True}),
        ("kv/range", {"key": b64("a/"), "range_end": b64("\0")}),
        ("kv/txn", {"compare": [foreign]}),
        ("kv/txn", {"failure": [{"request_txn": {"failure": [{"request_range": foreign}]}}]}),
        ("lock/lock", name | {"lease": lease}),
        ("lock/unlock", foreign),
        *((f"election/{each}", name) for each in ("leader", "observe")),
        ("election/campaign", name | {"lease": lease}),
        *((f"election/{each}", {"leader": name | foreign | {"rev": 1}}) for each in ("proclaim", "resign")),
    ]:
        assert ann.refusal(path, body) == DENIED, (path, body)
    assert (ann.get("a/1"), ann.get("a/1", serializable=True), bob.get("b/secret")) == ("mine", "mine", "hidden")
    ann.call("lock/unlock", {"key": ann.call("lock/lock", {"name": b64("c/line"), "lease": lease})["key"]})
    assert ann.call("maintenance/status")["leader"] and ann.call("cluster/member/list")["members"]


def test_user_with_prefixes_gets_no_other_key_by_any_route(two):
    gateway, ann, root = two[0], basic("ann", "pw"), basic("root", "pw")
    assert (
        gateway.ask("PUT", "/kv/b/locked", "hidden", **root).code < 300 > gateway.ask("PUT", "/kv/a/k", "", **ann).code
    )
    assert [gateway.ask(method, "/kv/b/locked", **ann).code for method in ("GET", "PUT", "DELETE")] == [403] * 3
    paths = [path for path, methods in gateway.get("/openapi.json", **root).json["paths"].items() if "get" in methods]
    shown = {path: gateway.get(path, **ann).text for path in (*paths, "/data/keys", "/data/locks")}
    assert len(shown) > 10 and not [path for path, text in shown.items() if "b/locked" in text or "hidden" in text]
    assert any("b/locked" in gateway.get(path, **root).text for path in shown)


def test_refused_watch_ends_alone(rig, two):
    ann = as_user(rig, Grpc, two[0], "ann")
    stream = rig.keep(ann.watch(**under("a/watched/")))
    for request in (under("b/"), under("a"), {"key": b64("b/1"), "start_revision": 1}):
        stream.send(create(**request))
        refused = stream.next()
        assert refused["canceled"] and DENIED[1] in refused["cancel_reason"]
    revision = ann.put("a/watched/1")
    assert changes_of(stream.next()) == [(revision, "a/watched/1")]


def test_lease_is_its_users_at_every_gateway(rig, two, encoding):
    own, of_root = (as_user(rig, encoding, two[0], name).lease() for name in ("ann", "root"))
    ann, bob, root = (as_user(rig, encoding, two[1], name) for name in ("ann", "bob", "root"))
    for caller, key, lease in [(bob, "b/1", own), (ann, "a/1", of_root)]:
        assert caller.refusal("kv/put", {"key": b64(key), "lease": lease}) == DENIED
        assert caller.refusal("lock/lock", {"name": b64(key), "lease": lease}) == DENIED
        assert [caller.refusal(f"lease/{each}", {"ID": lease}) for each in ("keepalive", "revoke")] == [DENIED] * 2
        assert {"ID": lease} not in caller.call("lease/leases").get("leases", [])
    ann.put("a/leased", lease=own)
    assert "keys" not in bob.call("lease/timetolive", {"ID": own, "keys": True})
    assert ann.call("lease/keepalive", {"ID": own})["TTL"] == root.call("lease/keepalive", {"ID": own})["TTL"] == "600"
    ann.call("lease/revoke", {"ID": own})
    assert root.get("a/leased") is None
