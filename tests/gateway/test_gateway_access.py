"""Who may do what: foreign sites, users with passwords, certificates, and addresses that others can reach."""

import asyncio
import base64
import json
from pathlib import Path

import pytest

from tests.gateway.access_rig import basic, control, show_right
from tests.gateway.asgi import ask, request
from zraft.errors import ConfigError
from zraft.gateway.access import OPEN_PATHS, AccessControl, check_protection
from zraft.gateway.logins import common_name
from zraft.gateway.settings import Settings
from zraft.gateway.users import CHECKS_MAX, Passwords, Right, hash_password, read_users

pytestmark = pytest.mark.medium


@pytest.fixture(scope="module")
def users(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("users") / "users"
    path.write_text(
        "\ufeff# who may do what\r\n"
        f"rita read {hash_password('secret')}\r\n\r\n"
        f"  walter  write {hash_password('pass:word ü')}  \r\n"
        f"ada administer {hash_password('x')}"
    )
    return path


# -- other sites -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "host", ["127.0.0.1:2379", "[::1]:2379", "localhost", "LocalHost.:80", "db.example:1", "10.1.2.3"]
)
def test_own_host_is_served(host: str) -> None:
    assert ask(control(), headers={"Host": host}).code == 200


@pytest.mark.parametrize(
    "host", ["evil.example", "evil.example:2379", "127.0.0.1.evil.example", "localhost.evil.example"]
)
def test_foreign_host_is_refused(host: str) -> None:
    """A page whose name was made to mean this machine (DNS rebinding)."""
    answer = ask(control(), headers={"Host": host})
    assert answer.code == 403
    assert b"--advertise" in answer.body


@pytest.mark.parametrize(
    ("headers", "code"),
    [
        ({"Origin": "http://127.0.0.1:2379"}, 200),
        ({"Origin": "http://127.0.0.1:80"}, 403),
        ({"Origin": "http://evil.example"}, 403),
        ({"Origin": "null"}, 403),
        ({"Sec-Fetch-Site": "same-origin"}, 200),
        ({"Sec-Fetch-Site": "none"}, 200),
        ({"Sec-Fetch-Site": "cross-site"}, 403),
        ({"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "navigate"}, 200),
    ],
)
def test_foreign_origin_is_refused(headers: dict[str, str], code: int) -> None:
    """Links from other sites work; pictures, forms and programs there do not."""
    assert ask(control(), headers=headers).code == code


@pytest.mark.parametrize("path", sorted(OPEN_PATHS))
def test_probes_are_served_under_any_name(path: str) -> None:
    assert ask(control(), path=path, headers={"Host": "zraft.example"}).code == 200


@pytest.mark.parametrize(
    ("url", "origin", "code"),
    [
        ("https://ops.example:8443", "https://ops.example:8443", 200),
        ("https://Ops.example:443", "https://ops.example", 200),
        ("http://ops.example:80", "http://ops.example", 200),
        ("https://ops.example:443", "http://ops.example", 403),
        ("http://ops.example:443", "http://ops.example", 403),
        ("https://ops.example:8443", "https://ops.example", 403),
        ("https://ops.example:8443", "https://other.example:8443", 403),
    ],
)
def test_origin_of_a_proxy_is_the_advertised_one(url: str, origin: str, code: int) -> None:
    app = AccessControl(show_right, Settings(), (), url)
    assert ask(app, "POST", "/nodes/move", {"Origin": origin}).code == code


def test_unknown_proxy_gets_the_script_of_the_page_but_no_data(users: Path) -> None:
    headers = {"Origin": "http://ops.example"}
    assert [ask(control(), path=path, headers=headers).code for path in ("/page.js", "/live")] == [200, 403]
    assert ask(control(users), path="/page.js", headers=headers).code == 401


def test_link_of_another_site_changes_nothing() -> None:
    headers = {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "navigate"}
    assert ask(control(), "POST", headers=headers).code == 403


# -- users -------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("name", "password", "right"),
    [("rita", "secret", "READ"), ("walter", "pass:word ü", "WRITE"), ("ada", "x", "ADMINISTER")],
)
def test_user_has_the_right_of_the_file(users: Path, name: str, password: str, right: str) -> None:
    app = control(users)
    for _ in range(2):  # The second time, the password is known.
        assert ask(app, headers=basic(name, password)).body.decode() == right


@pytest.mark.parametrize(
    "headers",
    [
        {},
        basic("rita", "Secret"),
        basic("rita", ""),
        basic("nina", "secret"),
        basic("", ""),
        {"Authorization": "Basic !!!"},
        {"Authorization": "Basic é"},
        {"Authorization": "Bearer abc"},
        {"Authorization": "Basic " + base64.b64encode(b"\xff:\xff").decode()},
        basic("rita", "secret" + "x" * 100_000),
    ],
)
def test_others_are_asked_for_a_password(users: Path, headers: dict[str, str]) -> None:
    answer = ask(control(users), headers=headers)
    assert answer.code == 401
    assert answer.headers["www-authenticate"].startswith("Basic ")


def test_refusal_has_the_envelope_of_the_status_api(users: Path) -> None:
    """It tells nothing of the cluster."""
    answer = ask(control(users), path="/api/v1/raft/")
    error = json.loads(answer.body)["error"]
    assert (answer.code, error["status_code"], error["code"]) == (401, 401, "UNAUTHORIZED")
    assert (error["term"], error["id"]) == (None, None)
    assert json.loads(ask(control(), path="/api/v1/raft", headers={"Host": "evil.example"}).body)["apiVersion"]


def test_probes_need_no_password(users: Path) -> None:
    assert ask(control(users), path="/livez").body == b"NONE"


def test_wrong_passwords_do_not_hold_up_others(users: Path) -> None:
    """Checking one takes a while, so it happens beside the requests of known users."""

    async def run() -> list[int]:
        app = control(users)
        await request(app, headers=basic("rita", "secret"))
        wrong = [asyncio.create_task(request(app, headers=basic("rita", str(each)))) for each in range(20)]
        await asyncio.sleep(0)
        assert (await request(app, headers=basic("rita", "secret"))).code == 200
        assert not all(task.done() for task in wrong), "it came after them"
        return [answer.code for answer in await asyncio.gather(*wrong)]

    assert asyncio.run(run()) == [401] * 20


def test_queue_of_passwords_is_bounded(users: Path) -> None:
    """Known passwords and probes pass a full queue, and it takes others again when it has room."""

    async def run() -> None:
        app = control(users)
        await request(app, headers=basic("rita", "secret"))
        wrong = [request(app, headers=basic("rita", str(each))) for each in range(CHECKS_MAX)]
        *refused, late, known, probe = await asyncio.gather(
            *wrong,
            request(app, headers=basic("ada", "x")),
            request(app, headers=basic("rita", "secret")),
            request(app, path="/livez", headers=basic("ada", "x")),
        )
        assert {answer.code for answer in refused} == {401}
        assert (late.code, late.headers["retry-after"], known.code, probe.code) == (503, "1", 200, 200)
        assert (await request(app, headers=basic("ada", "x"))).code == 200

    asyncio.run(run())


def test_many_clients_of_one_user_share_a_check(users: Path) -> None:
    """As after a restart. That the first of them gives up does not end it."""

    async def run() -> list[Right]:
        passwords = Passwords(read_users(users))
        first, *others = [asyncio.create_task(passwords.user_of("ada", "x")) for _ in range(CHECKS_MAX * 3)]
        await asyncio.sleep(0)
        first.cancel()
        return [each.right for each in await asyncio.gather(*others)]

    assert set(asyncio.run(run())) == {Right.ADMINISTER}


def test_certificate_with_the_name_of_a_user_needs_no_password(users: Path) -> None:
    certificate = {"subject": ((("organizationName", "x"),), (("commonName", "walter"),))}
    assert common_name(certificate) == "walter"
    assert ask(control(users), certificate=certificate).body == b"WRITE"


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("", "has no user"),
        ("rita read secret", ":1: must be NAME"),
        ("rita all scrypt$00$00", ":1: must be NAME"),
        ("rita read scrypt$00$00", ":1: must be NAME"),
        (f"a read {hash_password('x')}\na write {hash_password('y')}", ":2: a has a line already"),
    ],
)
def test_wrong_file_of_users_is_refused(tmp_path: Path, text: str, why: str) -> None:
    (tmp_path / "users").write_text(text)
    with pytest.raises(ConfigError, match=why):
        read_users(tmp_path / "users")


def test_same_password_has_another_hash_each_time() -> None:
    assert hash_password("x") != hash_password("x")
    with pytest.raises(ConfigError, match="1 to 1,024 bytes"):
        hash_password("")


# -- where it listens --------------------------------------------------------------------------------------------------

FILE = Path("x")


@pytest.mark.parametrize(
    "settings",
    [
        Settings(),
        Settings(host="::1"),
        Settings(host="localhost"),
        Settings(host="0.0.0.0"),
        Settings(host="db.example", certificate=FILE, key=FILE),
        Settings(host="0.0.0.0", insecure=True),
        Settings(host="0.0.0.0", certificate=FILE, key=FILE, users=FILE),
        Settings(host="::", certificate=FILE, key=FILE, client_ca=FILE),
    ],
)
def test_protected_gateway_may_listen(settings: Settings) -> None:
    check_protection(settings)


@pytest.mark.parametrize(
    ("settings", "why"),
    [
        (Settings(host="10.0.0.5", users=FILE), "other hosts"),
        (Settings(certificate=FILE), "belong together"),
        (Settings(client_ca=FILE), "needs TLS"),
    ],
)
def test_unprotected_gateway_is_refused(settings: Settings, why: str) -> None:
    with pytest.raises(ConfigError, match=why):
        check_protection(settings)


def test_rights_are_in_order() -> None:
    assert Right.NONE < Right.READ < Right.WRITE < Right.ADMINISTER
