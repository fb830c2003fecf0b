"""``/kv/KEY``, with a real node."""

import json
import re
import socket
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import quote

import pytest

from tests.gateway.access_rig import basic
from tests.gateway.data_rig import Site, ask, site_of
from tests.gateway.gateway_rig import Gateway
from tests.support.awaiting import PATIENCE_S
from tests.support.manual import PAGE_OF
from zraft.client.transactions import Delete
from zraft.gateway.rest.preconditions import TAGS_MAX
from zraft.gateway.users import hash_password

pytestmark = pytest.mark.processes
MIB = 1 << 20
MANUAL = PAGE_OF["gateway"]


@pytest.fixture(scope="module")
def running() -> Iterator[Site]:
    with site_of(1, ZRAFT_LIMITS_STORE_BYTES_MAX=str(3 * MIB)) as made:
        yield made


@pytest.fixture
def site(running: Site) -> Site:
    """Return the site with an empty store."""
    running.client.kv.transaction(then=[Delete(b"", prefix=True)])
    return running


def stored(site: Site) -> dict[bytes, bytes]:
    return {entry.key: entry.value for entry in site.client.kv.list()}


def test_key_is_made_read_replaced_and_removed(site: Site) -> None:
    made = site.ask("PUT", "/kv/a", b"one")
    site.client.kv.put("other", b"")
    read, head = site.ask("GET", "/kv/a"), site.ask("HEAD", "/kv/a")
    assert (made.code, read.code, read.body, head.code, head.body) == (201, 200, b"one", 200, b"")
    assert made.headers["etag"] == read.headers["etag"] == f'"{site.client.kv.entry("a").mod_revision}"'
    assert head.headers | {"date": ""} == read.headers | {"date": ""}
    again = site.ask("PUT", "/kv/a", b"two")
    assert (again.code, again.headers["etag"]) == (204, f'"{site.client.kv.entry("a").mod_revision}"')
    assert site.ask("GET", "/kv/a").headers["etag"] == again.headers["etag"]
    assert [site.ask(method, "/kv/a").code for method in ("DELETE", "DELETE", "GET", "HEAD")] == [204, 404, 404, 404]
    assert stored(site) == {b"other": b""}


@pytest.mark.parametrize(
    ("path", "key"),
    [
        ("a/b/", b"a/b/"),
        ("/registry//x", b"/registry//x"),
        ("a%2Fb%20c+d%3F%23", b"a/b c+d?#"),
        ("%2541%zz", b"%41%zz"),
        ("%C3%A9%FF%00%FE", b"\xc3\xa9\xff\0\xfe"),
        ("a%0Ab%0A", b"a\nb\n"),
        ("kv/kv/../x", b"kv/kv/../x"),
        ("?key=..", b".."),
        ("?key=/a+b%2B%26%FF", b"/a b+&\xff"),
    ],
)
def test_key_is_the_bytes_of_the_address(site: Site, path: str, key: bytes) -> None:
    assert site.ask("PUT", f"/kv/{path}", b"it").code == 201
    assert stored(site) == {key: b"it"}
    assert site.ask("GET", f"/kv/{quote(key, safe='')}").body == b"it"
    assert (site.ask("DELETE", f"/kv/{path}").code, stored(site)) == (204, {})


@pytest.mark.parametrize("path", ["/kv/", "/kv/?key=", "/kv/a?recurse", "/kv/a?key=a", "/kv/?key=a&key=b", "/kv/?a"])
def test_address_without_exactly_one_key_is_refused(site: Site, path: str) -> None:
    site.client.kv.put("a", b"stays")
    for method in ("GET", "PUT", "DELETE"):
        answer = site.ask(method, path)
        assert (answer.code, "/kv/KEY" in json.loads(answer.body)["error"]) == (400, True)
    assert stored(site) == {b"a": b"stays"}


@pytest.mark.parametrize("named", [None, "application/x-www-form-urlencoded", "application/json", "text/html"])
@pytest.mark.parametrize("value", [b"", b' {"a":  1.0}\n', b"{no json", b"a=1&b=%20+", bytes(range(256))])
def test_body_is_stored_as_it_came(site: Site, value: bytes, named: str | None) -> None:
    assert site.ask("PUT", "/kv/a", value, **({"Content_Type": named} if named else {})).code == 201
    assert (stored(site), site.ask("GET", "/kv/a").body) == ({b"a": value}, value)


@pytest.mark.parametrize(
    ("value", "media_type"),
    [
        (b"<!doctype html><script>alert(1)</script>", "text/plain; charset=utf-8"),
        (b"<svg>\xff", "application/octet-stream"),
        (b"a\0", "application/octet-stream"),
    ],
)
def test_value_has_no_type_that_runs(site: Site, value: bytes, media_type: str) -> None:
    site.ask("PUT", "/kv/x.html", value, Content_Type="text/html")
    headers = site.ask("GET", "/kv/x.html", Accept="text/html").headers
    assert (headers["content-type"], headers["x-content-type-options"]) == (media_type, "nosniff")
    assert {"default-src 'none'", "sandbox"} <= {*headers["content-security-policy"].split("; ")}
    assert headers["cache-control"] == "private, no-cache"


HOLDS, IS_CURRENT, FAILS = "holds", "If-None-Match fails", "If-Match fails"
CONDITIONS = [
    # If-Match, If-None-Match (N is the revision of the key), the outcome with the key, whether it can be made
    ('"N"', None, HOLDS, False),
    ('"1", , "a,b" ,"N",', None, HOLDS, False),
    ("*", None, HOLDS, False),
    ('"N0"', None, FAILS, False),
    ('"0N", "0", "", "N99999999999999999999"', None, FAILS, False),
    ('W/"N"', None, FAILS, False),
    ("", None, FAILS, False),
    (None, "*", IS_CURRENT, True),
    (None, '"N"', IS_CURRENT, True),
    (None, '"N0", W/"N"', IS_CURRENT, True),
    (None, '"N0", "0", "x"', HOLDS, True),
    (None, '"x"', HOLDS, True),
    ('"N"', '"N0"', HOLDS, False),
    ("*", '"N"', IS_CURRENT, False),
    ('"N0"', '"N"', FAILS, False),
]


@pytest.mark.parametrize(("match", "none_match", "outcome", "makes"), CONDITIONS)
def test_conditions(site: Site, match: str | None, none_match: str | None, outcome: str, makes: bool) -> None:
    """Each row with each method, for a key that exists and for one that does not."""
    named = {"If_Match": match, "If_None_Match": none_match}
    for method, code, after in (
        ("GET", 200, b"old"),
        ("HEAD", 200, b"old"),
        ("PUT", 204, b"new"),
        ("DELETE", 204, None),
    ):
        site.client.kv.put("a", b"older")
        revision = site.client.kv.put("a", b"old")
        headers = {name: text.replace("N", str(revision)) for name, text in named.items() if text is not None}
        body = b"new" if method == "PUT" else None
        answer = site.ask(method, "/kv/a", body, **headers)
        if outcome == HOLDS:
            assert (answer.code, site.client.kv.get("a")) == (code, after), method
        else:
            assert answer.code == (304 if outcome == IS_CURRENT and code == 200 else 412), method
            assert (answer.headers["etag"], site.client.kv.revision()) == (f'"{revision}"', revision)
        absent = site.ask(method, "/kv/absent", body, **headers)
        assert absent.code == (404 if method != "PUT" else 201 if makes else 412), method
        assert site.client.kv.delete("absent") == (absent.code == 201)


@pytest.mark.parametrize("text", ["7", '"7', '"7" "8"', '*, "7"', 'w/"7"', '"a b"', "," * 30_000 + "x"], ids=len)
@pytest.mark.parametrize("header", ["If-Match", "If-None-Match"])
def test_malformed_condition_changes_nothing(site: Site, header: str, text: str) -> None:
    answer = site.ask("PUT", "/kv/a", b"new", **{header: text})
    assert (answer.code, stored(site)) == (400, {})
    assert json.loads(answer.body)["error"].startswith(f"{header} must be *, or tags in double quotes")


def test_lists_of_tags_have_a_limit(site: Site) -> None:
    revision = site.client.kv.put("a", b"old")

    def tags(first: int, count: int) -> str:
        return ", ".join(f'"{each}"' for each in range(first, first + count))

    assert site.ask("PUT", "/kv/a", b"new", If_Match=tags(revision, TAGS_MAX + 1)).code == 400
    both = {"If_Match": tags(revision, TAGS_MAX), "If_None_Match": tags(revision + 1, TAGS_MAX)}
    assert (site.ask("PUT", "/kv/a", b"new", **both).code, stored(site)) == (204, {b"a": b"new"})


def sent(site: Site, request: bytes, *, ends: bool = False) -> bytes:
    with socket.create_connection((site.gateway.host, site.gateway.port), PATIENCE_S) as connection:
        connection.sendall(request)
        if ends:
            connection.shutdown(socket.SHUT_WR)
        return connection.recv(4_096)


def test_lines_of_a_header_are_one_list(site: Site) -> None:
    revision = site.client.kv.put("a", b"")
    lines = b'If-Match: "x"\r\nIf-Match: "%d"\r\nIf-Match: "y"\r\n' % revision
    assert sent(site, b"DELETE /kv/a HTTP/1.1\r\nHost: localhost\r\n%b\r\n" % lines).startswith(b"HTTP/1.1 204")


def test_part_of_a_value_is_not_stored(site: Site) -> None:
    assert sent(site, b"PUT /kv/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 10\r\n\r\nhalf", ends=True) == b""
    assert site.ask("PUT", "/kv/a", b"half", Content_Range="bytes 0-3/10").code == 400
    assert (site.ask("PUT", "/kv/later", b"").code, stored(site)) == (201, {b"later": b""})


def test_counter_loses_no_step_among_many_writers(site: Site) -> None:
    def count(_: int) -> int:
        refused = 0
        for _ in range(10):
            while True:
                old = site.ask("GET", "/kv/n")
                code = site.ask("PUT", "/kv/n", b"%d" % (int(old.body) + 1), If_Match=old.headers["etag"]).code
                if code != 412:
                    break
                refused += 1
        return refused

    with ThreadPoolExecutor(6) as threads:
        made = threads.map(lambda _: site.ask("PUT", "/kv/n", b"0", If_None_Match="*").code, range(6))
        assert sorted(made) == [201, *[412] * 5]
        assert sum(threads.map(count, range(6))) > 0, "they have never met"
    assert stored(site) == {b"n": b"60"}


def test_limits_of_key_value_and_store(site: Site) -> None:
    def put(key: str, size: int, **headers: str) -> tuple[int, str]:
        answer = site.ask("PUT", f"/kv/{key}", bytes(size), **headers)
        return answer.code, json.loads(answer.body)["error"] if answer.body else ""

    assert [put("k" * 4_096, 0)[0], put("a", MIB)[0], put("b", MIB)[0]] == [201, 201, 201]
    assert put("k" * 4_097, 0) == (414, "the key has 4,097 bytes; the limit is 4,096 (limits.key_bytes_max)")
    too_long = (413, "the value has 1,572,865 bytes; the limit is 1,572,864 (limits.value_bytes_max)")
    assert put("k" * 4_096, 3 * MIB // 2 + 1) == too_long
    code, reason = put("c", MIB)
    assert (code, reason.startswith("the store is full")) == (507, True)
    assert put("c", MIB, If_Match="*")[0] == 412
    assert [site.ask("DELETE", "/kv/a").code, put("c", MIB)[0]] == [204, 201]
    assert site.ask("GET", "/kv/c").body == bytes(MIB)


def test_other_methods_are_refused(site: Site) -> None:
    answer = site.ask("POST", "/kv/a", b"new")
    assert (answer.code, answer.headers["allow"], stored(site)) == (405, "GET, HEAD, PUT, DELETE", {})


def test_rights_under_the_path_of_a_proxy(site: Site, tmp_path: Path) -> None:
    """A proxy may leave its path in the request or not; neither makes it a part of the key."""
    hashed = hash_password("secret")
    (tmp_path / "users").write_text(f"reader read {hashed}\nwriter write {hashed}\n")
    guarded = Gateway(site.gateway.clusters, "--users", str(tmp_path / "users"), ZRAFT_ROOT_PATH="/raft")
    reader, writer = basic("reader", "secret"), basic("writer", "secret")
    try:
        assert ask(guarded, "PUT", "/raft/kv/%FF/a", b"it", **writer).code == 201
        assert ask(guarded, "GET", "/kv/%FF/a", **reader).body == b"it"
        for method in ("PUT", "DELETE"):
            assert [ask(guarded, method, "/kv/%FF/a", **who).code for who in ({}, reader)] == [401, 403]
        for path in ("/kv/%FF/a", "/data/keys", "/data/locks", "/data/writes", "/data/escort"):
            assert [ask(guarded, "GET", path, **who).code for who in ({}, reader)] == [401, 200], path
    finally:
        assert guarded.end() == 0
    assert stored(site) == {b"\xff/a": b"it"}


def test_commands_of_the_manual(site: Site, tmp_path: Path) -> None:
    """Each line prints what its comment begins with."""
    (block,) = [each for each in re.findall(r"```sh\n(.*?)```", MANUAL.read_text(), re.DOTALL) if "/kv/" in each]
    program = re.sub(r"(?m) +# .*$", "; echo", block).replace("http://127.0.0.1:2379", site.gateway.url)
    done = subprocess.run(["sh", "-ec", program], capture_output=True, text=True, timeout=60, check=True, cwd=tmp_path)
    assert done.stdout.splitlines() == re.findall(r"(?m) # (\w+)", block)
    assert stored(site) == {}
