"""Access control, compared with plain tables: of users, of sites, and of options."""

import asyncio
from itertools import product
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest
from fastapi import FastAPI

from tests.gateway.access_rig import basic, control, show_right
from tests.gateway.asgi import ask, request
from zraft.errors import ConfigError
from zraft.gateway import users
from zraft.gateway.access import AccessControl, check_protection, needs, own_names, own_url
from zraft.gateway.settings import Settings
from zraft.gateway.users import Right, User, hash_password, read_users

NAMES = ["a", "A", "ab", "b", "ü"]
PASSWORDS = ["c", "C", "bc", "c ", " c", "b:c", "ü", "x" * 1_023 + "y", "x" * 1_023 + "z"]
"""Some are alike, also when they are joined to a name."""
OPEN = ["/livez", "/readyz", "/health", "/version"]
CLOSED = ["/", "/metrics", "/livez/", "/healthy", "/health/../metrics", "/x/version", "/api/v1/raft/"]


@pytest.fixture(autouse=True)
def _cheap_hashes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(users, "_COST", 2)


def written(path: Path, table: dict[str, tuple[Right, str]]) -> Path:
    lines = [f"{name} {right.name.lower()} {hash_password(password)}\n" for name, (right, password) in table.items()]
    path.write_text("".join(lines))
    return path


def below(root: str, app: Any) -> Any:
    """Return the application as it is behind a proxy that serves it below a path."""
    return lambda scope, *rest: app(scope | {"root_path": root, "path": root + scope["path"]}, *rest)


@pytest.mark.medium
@pytest.mark.parametrize("seed", range(8))
def test_requests_in_any_order_get_the_right_of_the_table(
    seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Several requests are under way at once, and the gateway remembers few or many passwords."""
    random = Random(seed)
    monkeypatch.setattr(users, "_KNOWN_MAX", [2, 1_000][seed % 2])
    table = {name: (Right(random.randint(1, 3)), random.choice(PASSWORDS)) for name in random.sample(NAMES, 4)}
    table |= {"a": (Right.READ, "bc"), "ab": (Right.ADMINISTER, PASSWORDS[-1])} if seed < 4 else {}
    app = below(random.choice(["", "/zraft"]), control(written(tmp_path / "users", table)))

    async def one(name: str, password: str) -> None:
        certified, path = random.choice([None] * 20 + [*NAMES, "other"]), random.choice(OPEN + CLOSED)
        certificate = certified and {"subject": ((("commonName", certified),), (("organizationName", "a"),))}
        scheme = random.choice(["Basic"] * 8 + ["basic", "BASIC", "Bearer"])
        headers = {key: value.replace("Basic", scheme, 1) for key, value in basic(name, password).items()}
        right, known = table.get(name, (Right.NONE, None))
        right = right if password == known and scheme != "Bearer" else Right.NONE
        right = table[certified][0] if certified in table else right
        answer = await request(app, random.choice(["GET", "POST", "OPTIONS"]), path, headers, certificate=certificate)
        if right or path in OPEN:
            assert (answer.code, answer.body.decode()) == (200, right.name), (name, password, certified)
        else:
            assert answer.code == 401, (name, password, path)

    async def run() -> None:
        tried = [*product([*NAMES, ""], [*PASSWORDS, ""]), *[(name, known) for name, (_, known) in table.items()] * 5]
        for _ in range(3):
            random.shuffle(tried)
            for at in range(0, len(tried), 4):
                await asyncio.gather(*(one(*each) for each in tried[at : at + 4]))

    asyncio.run(run())


def test_only_a_password_that_was_right_is_not_hashed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """So the time of an answer does not tell which names exist. Few passwords are remembered."""
    app = control(written(tmp_path / "users", dict.fromkeys("abc", (Right.READ, "right"))))
    scrypt, hashed = users._scrypt, []
    monkeypatch.setattr(users, "_scrypt", lambda *given: hashed.append(given) or scrypt(*given))
    monkeypatch.setattr(users, "_KNOWN_MAX", 2)

    def hashes(name: str, password: str = "right") -> int:
        hashed.clear()
        ask(app, headers=basic(name, password))
        return len(hashed)

    assert [hashes("a"), hashes("a"), hashes("a", "wrong"), hashes("a", "wrong"), hashes("none")] == [1, 0, 1, 1, 1]
    assert [hashes("b"), hashes("a"), hashes("c"), hashes("c"), hashes("a")] == [1, 0, 1, 0, 1]


@pytest.mark.parametrize("needed", [Right.READ, Right.WRITE, Right.ADMINISTER])
def test_each_right_includes_the_lower_ones(needed: Right) -> None:
    app = FastAPI()
    app.get("/", dependencies=[needs(needed)])(lambda: None)
    assert [ask(app, user=User(right)).code for right in Right] == [403] * needed + [200] * (4 - needed)


def test_password_has_a_limit_in_bytes() -> None:
    assert hash_password("ü" * 512)
    with pytest.raises(ConfigError, match="1 to 1,024 bytes"):
        hash_password("ü" * 512 + "x")


def test_each_wrong_line_of_the_users_is_named(tmp_path: Path) -> None:
    good = hash_password("x")
    wrong = [f"a:b read {good}", f"b read {good}0", f"c read {good[:-1]}", f"d read {good} #x", f"e none {good}"]
    (tmp_path / "users").write_text("\n".join([f"a read {good}", f"  #f read {good}", *wrong, f"a read {good}"]))
    with pytest.raises(ConfigError) as refused:
        read_users(tmp_path / "users")
    assert [number for number in range(1, 10) if f"users:{number}: " in str(refused.value)] == [3, 4, 5, 6, 7, 8]


HOSTS = {
    **dict.fromkeys(["db.example", "DB.example.:80", "[::1]", "[::1]:80", "10.0.0.1:80"], True),
    **dict.fromkeys(["example", "a.db.example", "adb.example:80", "db.example.a", "[a]:80"], False),
}
"""Whether each is the gateway's own."""


def test_only_own_pages_and_links_are_served() -> None:
    app = AccessControl(show_right, Settings(), {"Db.Example."})

    async def run() -> None:
        sites, modes = [None, "none", "same-origin", "same-site", "cross-site"], [None, "cors", "navigate"]
        for host, site, mode, method in product(HOSTS, sites, modes, ["GET", "POST", "DELETE"]):
            own = [None, f"http://{host}", f"https://{host.upper()}"]
            for origin in [*own, "", "null", f"http://{host}0", f"http://a{host}"]:
                headers = {"Host": host, "Origin": origin, "Sec-Fetch-Site": site, "Sec-Fetch-Mode": mode}
                answer = await request(app, method, "/nodes", {k: v for k, v in headers.items() if v is not None})
                is_wanted = site not in ("same-site", "cross-site") or (method, mode) == ("GET", "navigate")
                assert answer.code == (200 if HOSTS[host] and origin in own and is_wanted else 403), (method, headers)

    asyncio.run(run())


def test_own_names_are_those_of_options_and_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("socket.gethostname", lambda: "machine")
    urls = ["https://one.example:1/a:b", None, "http://two.example/path", "http://[::2]:3"]
    config: Any = SimpleNamespace(nodes=[SimpleNamespace(http=url) for url in urls])
    names = own_names(config, Settings(host="listens.example", advertise="https://told.example:443/"))
    assert names == {"localhost", "machine", "listens.example", "told.example", "one.example", "two.example", "::2"}


def test_own_url_is_the_advertised_one_or_that_of_the_node() -> None:
    config: Any = SimpleNamespace(nodes=[SimpleNamespace(id=name, http=f"http://{name}:1") for name in "ab"])
    options = [Settings(), Settings(node="b"), Settings(node="b", advertise="http://c:1")]
    assert [own_url(config, settings) for settings in options] == [None, "http://b:1", "http://c:1"]


def test_gateway_listens_for_others_only_if_protected() -> None:
    local = {"127.0.0.1": True, "127.1.2.3": True, "::1": True, "localhost": True}
    local |= dict.fromkeys(["0.0.0.0", "::", "", "192.168.0.1", "localhost.example", "127.example"], False)
    for host, insecure, *files in product(local, [False, True], *[[None, Path("x")]] * 4):
        certificate, key, client_ca, known = files
        settings = Settings(host, certificate=certificate, key=key, client_ca=client_ca, users=known, insecure=insecure)
        is_whole = certificate == key and (certificate or not client_ca)
        if is_whole and (local[host] or insecure or certificate or not known):
            check_protection(settings)
            assert settings.checks_accounts == (not (insecure or client_ca or known))
        else:
            with pytest.raises(ConfigError):
                check_protection(settings)
