"""Users, tokens and certificates: every method with every right, in both encodings, and with etcdctl."""

import http.client
import ssl
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.etcd.etcd_rig import BY_PATH, Caller, Json, Refused, Served, b64, etcdctl, needs_etcdctl
from tests.gateway.access_rig import basic
from tests.gateway.certificates import authority
from tests.gateway.gateway_rig import Gateway
from tests.support.awaiting import PATIENCE_S
from zraft.gateway.users import hash_password

pytestmark = pytest.mark.processes
USERS = {"rita": "read", "walter": "write", "ada": "administer"}
DENIED, NAMELESS = (7, "etcdserver: permission denied"), (3, "etcdserver: user name is empty")
NOT_FOR_READERS = {
    *("kv/put", "kv/deleterange", "lock/lock", "lock/unlock", "election/campaign", "election/proclaim"),
    *("election/resign", "lease/grant", "lease/revoke", "kv/lease/revoke", "lease/keepalive"),
}
NOT_FOR_WRITERS = {
    *("kv/compaction", "auth/user/list", "auth/role/list"),
    *(f"maintenance/{each}" for each in ("defragment", "hash", "hashkv", "snapshot", "transfer-leadership")),
}


@pytest.fixture(scope="module")
def users(tmp_path_factory: pytest.TempPathFactory) -> Path:
    file = tmp_path_factory.mktemp("users") / "users"
    file.write_text("".join(f"{name} {right} {hash_password(f'{name}-pw')}\n" for name, right in USERS.items()))
    return file


@pytest.fixture(scope="module")
def guarded(three: Served, users: Path) -> Iterator[Gateway]:
    gateway = Gateway(three.clusters, "--node", "n1", "--users", str(users))
    yield gateway
    assert gateway.end() == 0 and "Traceback" not in "".join(gateway.lines)


@pytest.fixture(scope="module")
def encrypted(three: Served, users: Path) -> Iterator[Gateway]:
    """Yield a gateway with TLS, client certificates, and the same users."""
    place = authority(users.parent, "gateway", "walter", "nobody")
    files = (f"--cert={place}/gateway.crt", f"--key={place}/gateway.key", f"--client-ca={place}/ca.crt")
    gateway = Gateway(three.clusters, "--node", "n2", f"--users={users}", *files)
    yield gateway
    assert gateway.end() == 0 and "Traceback" not in "".join(gateway.lines)


def address(gateway: Gateway) -> str:
    return f"{gateway.host}:{gateway.port}"


def token_of(gateway: Gateway, name: str) -> str:
    return Json(address(gateway)).call("auth/authenticate", {"name": name, "password": f"{name}-pw"})["token"]


def refusals(caller: Caller) -> dict[str, tuple[int, str] | None]:
    """Call every method with a request that changes nothing of note."""
    found: dict[str, tuple[int, str] | None] = {}
    with closing(caller):
        for path in BY_PATH.keys() - {"auth/authenticate"}:
            try:
                caller.call(path, {"create_request": {}} if path == "watch" else {})
                found[path] = None
            except Refused as refused:
                found[path] = refused.code, refused.message
    return found


def test_every_method_needs_its_right(guarded: Gateway, encoding: type[Caller]) -> None:
    assert {*refusals(encoding(address(guarded))).values()} == {NAMELESS}
    forged = token_of(guarded, "rita").replace(b"rita".hex(), b"ada".hex())
    assert {*refusals(encoding(address(guarded), token=forged)).values()} == {(16, "etcdserver: invalid auth token")}
    for name, forbidden in (("rita", NOT_FOR_READERS | NOT_FOR_WRITERS), ("walter", NOT_FOR_WRITERS), ("ada", set())):
        found = refusals(encoding(address(guarded), token=token_of(guarded, name)))
        assert {path for path, refusal in found.items() if refusal == DENIED} == forbidden
        assert NAMELESS not in found.values()


def test_reader_may_only_read_in_a_transaction(guarded: Gateway, encoding: type[Caller]) -> None:
    key = {"key": b64("guarded")}
    with closing(encoding(address(guarded), token=token_of(guarded, "rita"))) as reader:
        assert reader.call("kv/txn", {"compare": [key], "success": [{"request_range": key}]})["succeeded"]
        for step in ({"request_put": key}, {"request_delete_range": key}):
            assert reader.refusal("kv/txn", {"success": [step]}) == DENIED
            assert reader.refusal("kv/txn", {"failure": [{"request_txn": {"failure": [step]}}]}) == DENIED
        assert reader.refusal("maintenance/alarm", {"action": "DEACTIVATE"}) == DENIED
        assert reader.get("guarded") is None and reader.call("auth/status")["enabled"]


def test_wrong_password_gets_no_token(guarded: Gateway, encoding: type[Caller]) -> None:
    with closing(encoding(address(guarded))) as caller:
        for name, password in (("rita", "walter-pw"), ("nobody", "nobody-pw"), ("", "")):
            refusal = caller.refusal("auth/authenticate", {"name": name, "password": password})
            assert refusal == (3, "etcdserver: authentication failed, invalid user ID or password")


def test_curl_may_send_its_password_with_each_request(guarded: Gateway) -> None:
    assert guarded.post("/v3/kv/put", {"key": b64("by-curl")}, **basic("walter", "walter-pw")).code == 200
    assert guarded.post("/v3/kv/put", {"key": b64("by-curl")}, **basic("rita", "rita-pw")).code == 403
    assert guarded.post("/v3/kv/put", {"key": b64("by-curl")}, **basic("walter", "wrong")).code == 401
    assert guarded.get("/v3/../nodes").code == 404


@needs_etcdctl
def test_etcdctl_with_a_user(guarded: Gateway, tmp_path: Path) -> None:
    at, ada = address(guarded), "--user=ada:ada-pw"
    assert etcdctl(at, "--user=walter:walter-pw", "put", "by-user", "1") == "OK\n"
    assert etcdctl(at, "--user=rita:rita-pw", "get", "by-user") == "by-user\n1\n"
    assert "permission denied" in etcdctl(at, "--user=rita:rita-pw", "del", "by-user", code=1)
    assert "user name is empty" in etcdctl(at, "get", "by-user", code=1)
    assert "invalid user ID or password" in etcdctl(at, "--user=rita:wrong", "get", "by-user", code=2)
    assert etcdctl(at, "--user=walter:walter-pw", "lock", "by-user-lock", "echo", "mine") == "mine\n"
    assert "is healthy" in etcdctl(at, ada, "endpoint", "health") and at in etcdctl(at, ada, "endpoint", "status")
    assert "Snapshot saved" in etcdctl(at, ada, "snapshot", "save", str(tmp_path / "saved"))
    assert etcdctl(at, ada, "user", "list").split() == sorted(USERS)


def shown(users: Path, name: str) -> tuple[str, ...]:
    place = users.parent
    return f"--cacert={place}/ca.crt", f"--cert={place}/{name}.crt", f"--key={place}/{name}.key"


@needs_etcdctl
def test_etcdctl_with_certificates(encrypted: Gateway, users: Path) -> None:
    at, walter, nobody = encrypted.url, shown(users, "walter"), shown(users, "nobody")
    assert etcdctl(at, *walter, "put", "by-certificate", "x" * 100_000) == "OK\n"
    assert etcdctl(at, *walter, "lock", "by-certificate-lock", "echo", "mine") == "mine\n"
    assert "permission denied" in etcdctl(at, *walter, "defrag", code=1)
    assert "user name is empty" in etcdctl(at, *nobody, "get", "by-certificate", code=1)
    assert len(etcdctl(at, *nobody, "--user=rita:rita-pw", "get", "by-certificate")) > 100_000
    assert "permission denied" in etcdctl(at, *walter, "--user=rita:rita-pw", "del", "by-certificate", code=1)
    etcdctl(at, walter[0], "--command-timeout=1s", "del", "by-certificate", code=1)
    assert etcdctl(at, *walter, "del", "by-certificate") == "1\n"


def test_token_holds_at_another_gateway_and_json_shares_the_port(
    guarded: Gateway, encrypted: Gateway, users: Path
) -> None:
    context = ssl.create_default_context(cafile=users.parent / "ca.crt")
    context.load_cert_chain(users.parent / "nobody.crt", users.parent / "nobody.key")
    context.set_alpn_protocols(["h2", "http/1.1"])  # As curl and browsers do.
    with closing(http.client.HTTPSConnection(address(encrypted), timeout=PATIENCE_S, context=context)) as connection:
        connection.request("POST", "/v3/maintenance/status", "", {"Authorization": token_of(guarded, "rita")})
        assert connection.getresponse().status == 200 and connection.sock.selected_alpn_protocol() == "http/1.1"
