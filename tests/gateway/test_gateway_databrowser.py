"""The view of the data in a real browser, directly and behind nginx.

With ``ZRAFT_SOAK=1`` the store has 100,000 keys. ``ZRAFT_PICTURES=DIR`` keeps pictures of the view there.
"""

import json
import os
import re
import signal
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.gateway.browser import PROGRAM, Browser, Tab, browsing
from tests.gateway.data_rig import TEXTS, Site, site_of
from tests.gateway.drillpage import click
from tests.gateway.gateway_rig import Gateway
from tests.gateway.proxy import needs_nginx, proxying
from tests.keys.keyed_cluster import keyed_cluster
from tests.support.awaiting import eventually
from tests.support.ports import free_port
from zraft import DistDict
from zraft.client.transactions import Delete

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(PROGRAM is None, reason="there is no Chromium: apt-get install chromium"),
]
USERS = 100_000 if os.environ.get("ZRAFT_SOAK") == "1" else 2_000
MARKUP = "<img src=x onerror=document.title='owned'>"
SCRIPT = "document.title='owned'"
ODD = {
    MARKUP.encode(): f"</code></td><script>{SCRIPT}</script>".encode(),
    b"/app//page.html": f"<!doctype html><script>{SCRIPT}</script>".encode(),
    b"/app/logo.svg": f'<svg xmlns="http://www.w3.org/2000/svg" onload="{SCRIPT}"/>'.encode(),
    b"/app/run.js": SCRIPT.encode(),
    b"/app/empty": b"",
    b"/app/image": bytes(range(256)) * 4_096,
    b"/app/long/" + b"k" * 4_000: "Grüße, 世界. ".encode() * 50_000,
    b"/app/\xff\n\xe2\x80\xaeodd": b'{\n  "replicas": 3\n}',
}
KEY_CODES = {"Enter": 13, "Tab": 9}


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with browsing() as made:
        yield made


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with site_of(3) as made:
        eventually("the gateway counts writes", lambda: made.gateway.get("/data/writes").json.get("revision"))
        users = [(f"users/{each:06}", b'{"name": "<b>user %d</b>"}' % each) for each in range(USERS)]
        for future in made.client.kv.submit_puts([*users, *ODD.items()]):
            future.result()
        yield made


@pytest.fixture(params=[pytest.param("directly", marks=pytest.mark.thorough), pytest.param("nginx", marks=needs_nginx)])
def url(request: pytest.FixtureRequest, site: Site, tmp_path: Path) -> Iterator[str]:
    if request.param == "directly":
        yield f"{site.gateway.url}/"
        return
    port = free_port()
    with proxying(tmp_path, port, f"{site.gateway.url}/", path="/raft/"):
        yield f"http://127.0.0.1:{port}/raft/"


@contextmanager
def opened(browser: Browser, url: str, **look: object) -> Iterator[Tab]:
    tab = browser.open(url, **look)
    try:
        yield tab
    finally:
        tab.ask("Page.close")


@contextmanager
def contender(site: Site, name: str) -> Iterator[subprocess.Popen[bytes]]:
    """Yield a process that holds or awaits a lock."""
    clusters = site.gateway.clusters
    program = "import sys, zraft; client = zraft.Client(sys.argv[1]); (lock := client.lock(sys.argv[2], 2)).acquire(); input()"
    words = [clusters.command[0], "-c", program, clusters.directory / "cluster.yaml", name]
    with subprocess.Popen(words, cwd=clusters.place, env=clusters.environment, stdin=subprocess.PIPE) as process:
        try:
            yield process
        finally:
            process.kill()


def press(tab: Tab, key: str) -> None:
    text = {"text": "\r"} if key == "Enter" else {}
    tab.ask("Input.dispatchKeyEvent", type="keyDown", key=key, windowsVirtualKeyCode=KEY_CODES[key], **text)
    tab.ask("Input.dispatchKeyEvent", type="keyUp", key=key, windowsVirtualKeyCode=KEY_CODES[key])


def tab_to(tab: Tab, id: str) -> None:
    for _ in range(8):
        press(tab, "Tab")
        if tab.run("document.activeElement.id") == id:
            return
    raise AssertionError(f"the key Tab does not lead to {id}")


def test_keys_are_found_and_paged_with_the_keyboard(browser: Browser, site: Site, url: str) -> None:
    with opened(browser, url) as tab:
        tab.until("#level", "OK")
        assert (
            tab.run("performance.getEntriesByType('resource').filter((each) => /\\/data\\/(?!logs)/.test(each.name))")
            == []
        )
        tab_to(tab, "to-data")
        press(tab, "Enter")
        tab.until("#range", "1 to 25 of ")
        assert not tab.run("document.getElementById('ring').checkVisibility()")
        tab_to(tab, "prefix")
        tab.ask("Input.insertText", text="users/")
        tab.until("#range", f"1 to 25 of {USERS:,} keys")
        took_s = []
        for button, first in (("previous", 0), ("next", 25), ("next", 50), ("last", USERS - 25), ("last", USERS - 25)):
            if tab.run("document.activeElement.id") != button:
                tab_to(tab, button)
            began = time.monotonic()
            press(tab, "Enter")
            tab.until("#range", f"{first + 1:,} to {first + 25:,} of")
            took_s.append(time.monotonic() - began)
            assert f'users/{first:06}\n\t\n{{"name": "<b>user {first}</b>"}}' in tab.text("#keys tr")
        print(f"{USERS:,} keys at {url}: turning a page takes {max(took_s) * 1_000:.0f} ms at most")
        press(tab, "Tab")
        key = f"users/{USERS - 25:06}"
        revision = site.client.kv.put(key, site.client.kv.get(key))
        tab.until("#keys tr", f"\t{revision:,}\t")
        assert tab.run("document.activeElement.textContent") == key, "a row that changes keeps the focus"
        tab.run("document.getElementById('previous').click()")
        tab.until("#range", f"{USERS - 49:,} to ")
        with opened(browser, tab.run("location.href")) as second:
            second.until("#range", f"1 to 25 of {USERS:,} keys")
            assert second.run("document.getElementById('prefix').value") == "users/"
            second.run("document.getElementById('to-cluster').click()")
            second.until("#nodes", "LEADER")
            assert second.run("document.getElementById('to-data').hash") == "#data?prefix=users%2F"
            second.run(r"location.hash = '#data?prefix=/app/\\xff'")
            second.until("#keys", r"/app/\xff\n\u202eodd")
            assert second.text("#range") == "1 key"
            second.run("location.hash = '#data?prefix=nothing'")
            second.until("#range", "No key has this prefix.")


def test_markup_stays_text_in_every_look(browser: Browser, site: Site, url: str) -> None:
    pictures = os.environ.get("ZRAFT_PICTURES")
    with ExitStack() as stack:
        stack.enter_context(site.client.lock(MARKUP))
        election = site.client.election("scheduler")
        election.campaign(b"<i>web1</i>:8080")
        stack.callback(election.resign)
        stack.enter_context(contender(site, MARKUP))
        tab = stack.enter_context(opened(browser, f"{url}#data"))
        site.client.escort.march(900, 300, every_ms=200)
        stack.callback(site.client.escort.march, 0, 0, every_ms=1)
        for selector, words in (
            ("#locks", MARKUP),
            ("#locks", "waits"),
            ("#locks", "<i>web1</i>"),
            ("#size", " of 1 GiB"),
        ):
            tab.until(selector, words)
        for words in (MARKUP, "</code></td><script>", "binary 00 01 02", "1 MiB", "Grüße, 世界.", "empty"):
            tab.until("#keys", words)
        tab.until("#rates", "at most")
        status = next(iter(site.client.status().values()))
        gauge = tab.run("parseFloat(document.getElementById('used').style.width)")
        assert gauge == pytest.approx(100 * status.store_bytes / status.store_bytes_max, abs=0.1) != 0
        assert tab.run("document.querySelectorAll('body :is(img, i, script), #keys b').length") == 0
        assert "owned" not in tab.run("document.title")
        for width, scheme in ((1400, "light"), (1400, "dark"), (390, "light"), (390, "dark")):
            tab.look(width, scheme=scheme)
            assert tab.run("document.documentElement.scrollWidth") <= width
            if pictures:
                tab.photograph(Path(pictures) / f"{'nginx' if '/raft/' in url else 'directly'}-{width}-{scheme}.png")
        links = tab.run("Object.fromEntries([...document.querySelectorAll('#keys a')].map((a) => [a.title, a.href]))")
        loads = """new Promise((done) => document.head.append(Object.assign(document.createElement('link'),
            {rel: 'modulepreload', href: %s, onload: () => done(true), onerror: () => done(false)})))"""
        assert [tab.run(loads % json.dumps(each)) for each in (links["/app/run.js"], f"{url}keys.js")] == [False, True]
        for key in (MARKUP, "/app//page.html", "/app/logo.svg"):
            tab.ask("Page.navigate", url=links[key])
            tab.until("body", ODD[key.encode()].decode())
            assert "owned" not in tab.run("document.title")


def test_text_is_shown_as_it_is_and_escapes_look_different(browser: Browser, site: Site) -> None:
    for text in TEXTS:
        site.client.kv.put(f"~/{text}", text)
    site.client.kv.put(b"~/\n\xff", "a\u202eb")
    with site.client.lock(TEXTS[0]), opened(browser, f"{site.gateway.url}/#data?prefix=~/") as tab:
        tab.until("#range", "6 keys")
        tab.until("#locks", TEXTS[0])
        assert [tab.text("#keys").count(text) for text in TEXTS] == [2] * len(TEXTS)
        marked = """[...document.querySelectorAll('#keys *')].filter((each) => each.matches('span')
            && getComputedStyle(each).backgroundColor !== getComputedStyle(each.parentNode).backgroundColor)"""
        assert tab.run(f"{marked}.map((each) => each.textContent)") == [r"\n", r"\xff", r"\u202e"]
        for prefix, key in ((r"~/C:\n", TEXTS[-1]), (r"~/\n", r"\n\xff"), ("~/C:\\new\\\\", TEXTS[-1])):
            tab.run("document.getElementById('prefix').select()")
            tab.ask("Input.insertText", text=prefix)
            tab.until("#range", "1 key")
            assert tab.text("#keys a") == f"~/{key}"


def test_back_returns_to_the_same_page_of_keys(browser: Browser, site: Site) -> None:
    with opened(browser, f"{site.gateway.url}/#data?prefix=users/") as tab:
        tab.until("#range", "1 to 25 of")
        click(tab, "#next")
        tab.until("#range", "26 to 50 of")
        tab.run("location.hash = '#data?prefix=nothing'")
        tab.until("#range", "No key")
        tab.run("history.back()")
        tab.until("#range", "26 to 50 of")
        tab.run("addEventListener('unload', () => {})")  # The browser then does not keep the page in its memory.
        click(tab, "#keys a")
        tab.until("body > pre", "user 25")
        tab.back()
        tab.until("#range", "26 to 50 of")
        assert tab.run("document.getElementById('prefix').value") == "users/"


def test_back_undoes_each_turn_of_the_page(browser: Browser, site: Site) -> None:
    with opened(browser, site.gateway.url) as tab:
        tab.until("#level", "OK")
        tab.run("location.hash = '#data?prefix=users/'")
        tab.until("#range", "1 to 25 of")
        tab.run("for (const _ of 'ab') document.getElementById('next').click()")  # Both before the answer.
        tab.until("#range", "26 to 50 of")
        click(tab, "#last")
        tab.until("#range", f"to {USERS:,} of")
        for step, shown in (("back", "26 to 50 of"), ("back", "1 to 25 of"), ("forward", "26 to 50 of")):
            tab.run(f"history.{step}()")
            tab.until("#range", shown)
            assert tab.run("document.getElementById('keys').checkVisibility()")


@pytest.mark.parametrize("width", [1400, 390])
def test_back_returns_to_the_row_whose_value_was_opened(browser: Browser, site: Site, width: int) -> None:
    """The browser has not kept the page, and the list of locks above or beside the keys grows later."""
    link = "#keys tr:nth-child(20) a"
    top = f"document.querySelector('{link}')?.getBoundingClientRect().top"
    with (
        site.client.lock("a"),
        site.client.lock("b"),
        opened(browser, f"{site.gateway.url}/#data?prefix=users/", width=width, height=400) as tab,
    ):
        loaded = (("#range", "1 to 25 of"), ("#lock-count", "2 locks"), ("#level", "OK"))
        for selector, words in loaded:
            tab.until(selector, words)
        tab.run(f"document.querySelector('{link}').scrollIntoView({{block: 'center'}})")
        tab.run("addEventListener('unload', () => {})")
        before = tab.run(top)
        assert tab.run("scrollY") > 200
        click(tab, link)
        tab.until("body > pre", "user 19")
        tab.back()
        for selector, words in loaded:
            tab.until(selector, words)
        assert tab.run(top) == pytest.approx(before, abs=3)
        assert tab.run("document.activeElement.textContent") == "users/000019"
        tab.run("document.getElementById('show-escort').click()")  # In a wide window, it lies beside that row.
        tab.until("#positions", "n1")
        tab.run("document.activeElement.blur(); scrollBy(0, -1)")  # The focus no longer tells the browser what to hold.
        with site.client.lock("c"):
            tab.until("#lock-count", "3 locks")
            assert tab.run(top) == pytest.approx(before, abs=3)


def test_text_has_its_own_direction(browser: Browser, site: Site) -> None:
    """An escape or a label before it does not count."""
    persian = f"{TEXTS[0]} zraft {TEXTS[0]}"
    site.client.kv.put("dir/1", persian)
    site.client.kv.put("dir/2", f"\n{persian}")
    DistDict(site.client, "dir/")["3"] = persian
    site.client.kv.put("dir/4", f"zraft {TEXTS[0]}")
    site.client.kv.put(persian, "v")
    directions = "[...document.querySelectorAll('%s')].map((each) => getComputedStyle(each).direction)"
    with site.client.lock(persian), opened(browser, f"{site.gateway.url}/#data?prefix=dir/") as tab:
        tab.until("#range", "4 keys")
        assert tab.run(directions % "#keys code") == ["rtl", "rtl", "rtl", "ltr"]
        tab.run(f"location.hash = '#data?prefix={TEXTS[0]}'")
        tab.until("#keys a", persian)
        tab.until("#locks", persian)
        assert set(tab.run(directions % "#prefix, #keys a, #locks li:last-child .name")) == {"rtl"}
    site.client.kv.transaction(then=[Delete("dir/", prefix=True), Delete(persian)])


@pytest.mark.parametrize("back", ["document.getElementById('to-data').click()", "history.back()"])
def test_prefix_survives_a_switch_of_tabs_right_after_it(browser: Browser, site: Site, back: str) -> None:
    with opened(browser, f"{site.gateway.url}/#data") as tab:
        tab.until("#range", "1 to 25 of")
        tab.run("""document.getElementById('prefix').focus(); document.execCommand('insertText', false, 'users/00001');
            document.getElementById('to-cluster').click()""")
        tab.until("#nodes", "LEADER")
        tab.run(back)
        tab.until("#range", "10 keys")
        assert tab.run("document.getElementById('prefix').value") == "users/00001"


def test_page_is_full_although_many_locks_are_held(browser: Browser, site: Site) -> None:
    rows = "document.querySelectorAll('#keys tr').length"
    with ExitStack() as stack:
        for number in range(30):
            stack.enter_context(site.client.lock(f"users/000000-{number}"))
        tab = stack.enter_context(opened(browser, f"{site.gateway.url}/#data?prefix=users/"))
        tab.until("#range", f"1 to 55 of {USERS + 30:,} keys, with 30 hidden")
        assert tab.run(rows) == 25 and "users/000024" in tab.text("#keys")
        tab.run("document.getElementById('unfold').click()")
        tab.until("#keys", "users/000000-")
        assert (tab.run(rows), tab.text("#range")) == (55, f"1 to 55 of {USERS + 30:,} keys")
        click(tab, "#next")
        tab.until("#keys tr", "users/000025")


def test_view_shows_the_data_of_the_user_first(browser: Browser) -> None:
    with site_of(1) as small, small.client.lock("job"), opened(browser, f"{small.gateway.url}/#data") as tab:
        DistDict(small.client, "app/")["sizes"] = [1, "two"]
        tab.until("#keys", "msgpack [1, 'two']")
        tab.until("#folded", "1 key of locks")
        assert "job/" not in tab.text("#keys") and "revision" in tab.text("#key-table thead")
        tab.run("document.getElementById('unfold').click()")
        tab.until("#keys", "job/")
        escort = "document.getElementById('escort-part').checkVisibility()"
        tab.until("#march", "Has not moved yet")
        assert not tab.run(escort)
        with opened(browser, f"{small.gateway.url}/#data") as second:
            second.until("#keys", "msgpack")
            second.run("document.getElementById('show-escort').click()")
            assert second.run(escort)
        small.client.escort.move(1, 0)
        eventually("the escort appears", lambda: tab.run(escort))


def test_view_stops_asking_while_it_is_not_seen(browser: Browser, site: Site) -> None:
    with opened(browser, site.gateway.url) as tab:
        tab.until("#level", "OK")
        tab.run("""window.asked = []; const real = fetch;
            window.fetch = (address, options) => { asked.push([address.split('?')[0], options.signal]); return real(address, options); };
            window.hide = (value) => {
                Object.defineProperty(document, 'hidden', {value, configurable: true});
                document.dispatchEvent(new Event('visibilitychange'));
            }""")
        going = "new Set(asked.filter(([, signal]) => !signal.aborted).map(([address]) => address)).size"
        for step, parts in (
            ("location.hash = '#data'", 4),
            ("hide(true)", 0),
            ("hide(false)", 4),
            ("history.back()", 1),  # The logs.
            ("hide(true)", 0),
        ):
            tab.run(step)
            eventually(step, lambda: tab.run(going) == parts, 10)  # noqa: B023 - a signal ends by itself after 20 s


def test_lock_passes_on_when_its_holder_vanishes(browser: Browser, site: Site) -> None:
    with opened(browser, f"{site.gateway.url}/#data?prefix=users/") as tab, contender(site, "job") as first:
        tab.until("#locks", f"pid {first.pid} ")
        with contender(site, "job") as second:
            tab.until("#locks", f"pid {second.pid} ")
            line = "[...document.querySelectorAll('#locks .name')].find((each) => each.innerText === 'job').nextSibling"
            words = tab.run(f"{line}.innerText").split()
            assert [*filter({"holds", "waits", str(first.pid), str(second.pid)}.__contains__, words)] == [
                *("holds", str(first.pid), "waits", str(second.pid))
            ]
            first.send_signal(signal.SIGKILL)
            eventually("the first has gone", lambda: f"pid {first.pid} " not in tab.text("#locks"))
            assert tab.run(f"{line}.innerText").split()[::3][:2] == ["holds", str(second.pid)]
        tab.until("#lock-count", "No program holds or awaits a lock.")


def test_escort_is_drawn_as_it_moves_and_writes_are_known_from_before(browser: Browser, site: Site) -> None:
    eventually("the escort rests", lambda: (march := site.client.escort.formation().march) is None or march.arrived)
    with opened(browser, f"{site.gateway.url}/#data") as tab:
        eventually("the puts of the keys", lambda: re.search(r"and [\d,]{3,} at most", tab.text("#rates")))
        tab.until("#positions .leader", "[0, 0]")
        tab.run("""window.seen = new Set(); new MutationObserver(() => window.seen.add(
            document.querySelector('#plane .leader').getAttribute('transform') + document.querySelector('.grid').getAttribute('d')
        )).observe(document.getElementById('plane'), {childList: true})""")
        site.client.escort.march(9_000, 0, every_ms=50)
        tab.until("#march", "Marches to [9000, 0]")
        answers = "performance.getEntriesByType('resource').filter((each) => each.name.includes('data/escort')).length"
        eventually("it glides between the answers", lambda: tab.run(f"window.seen.size > 3 * {answers}"))
        site.client.escort.march(40, 0, every_ms=1)
        tab.until("#march", "Rests after")
        tab.until("#positions .leader", "[40, 0]")
        site.client.escort.move(900_000, -5_000)
        tab.until("#positions .leader", "[900040, -5000]")
        inside = """[...document.querySelectorAll('#plane g')].filter((node) => {
            const {e: x, f: y} = node.transform.baseVal[0].matrix; return x > 0 && x < 360 && y > 0 && y < 280; }).length"""
        eventually("the picture follows", lambda: "900,040" in tab.run("document.getElementById('plane').textContent"))
        eventually("all nodes are in it", lambda: tab.run(inside) == 3)
        site.client.escort.move(-900_040, 5_000)


def test_view_says_that_there_is_no_leader_and_goes_on(browser: Browser, site: Site) -> None:
    clusters = site.gateway.clusters
    with opened(browser, f"{site.gateway.url}/#data?prefix=users/000001") as tab:
        tab.until("#keys", "user 1")
        assert tab.text("#leaderless") == ""
        for node in ("n1", "n2"):
            clusters.control_line("stop", node)
        tab.until("#level", "NO LEADER")
        tab.until("#leaderless", "There is no leader")
        assert "user 1" in tab.text("#keys")
        if pictures := os.environ.get("ZRAFT_PICTURES"):
            tab.photograph(Path(pictures) / "no-leader.png")
        tab.run("document.getElementById('prefix').select()")
        tab.ask("Input.insertText", text="users/000002")
        assert (tab.text("#keys"), tab.text("#range")) == ("", "Not read yet.")
        for node in ("n1", "n2"):
            clusters.control_line("start", node)
        clusters.remember()
        site.client.kv.put("users/000002", b"back again")
        tab.until("#keys", "back again")
        assert tab.text("#leaderless") == ""


@pytest.mark.thorough
def test_requests_without_a_leader_are_answered() -> None:
    asked = [("GET", "/kv/a"), ("PUT", "/kv/a"), ("DELETE", "/kv/a"), ("GET", "/data/keys"), ("GET", "/data/locks")]
    with site_of(3) as small, ThreadPoolExecutor(len(asked)) as threads:
        for node in ("n1", "n2"):
            small.gateway.clusters.control_line("stop", node)
        answers = [*threads.map(lambda each: small.gateway.ask(*each), asked)]
        assert [(each.code, [*each.json]) for each in answers] == [(503, ["error"])] * len(asked)
        eventually("the rate is unknown", lambda: small.gateway.get("/data/writes").code == 503)


@pytest.mark.skipif(USERS < 100_000, reason="only with ZRAFT_SOAK=1")
def test_list_of_keys_costs_the_nodes_little(site: Site) -> None:
    pids = [status.pid for status in site.client.status().values()]

    def used_ms() -> float:
        return sum(int(Path(f"/proc/{pid}/schedstat").read_text().split()[0]) for pid in pids) / 1e6

    for what, starts in (("the same", [USERS // 2] * 200), ("other", range(0, USERS, USERS // 200))):
        before = used_ms()
        assert all(len(site.gateway.get(f"/data/keys?start=users/{at:06}").json["rows"]) == 25 for at in starts)
        each_ms = (used_ms() - before) / len(starts)
        print(f"a list of {what} keys takes the three nodes {each_ms:.1f} ms of processor time")
        assert each_ms < 10


def test_view_goes_as_far_as_the_key_of_the_gateway(browser: Browser) -> None:
    with keyed_cluster() as cluster:
        cluster.admin.kv.put("app/a", b"ours")
        cluster.admin.kv.put("b", b"theirs")
        monitor = Gateway(cluster.shell, "--config", str(cluster.file("monitor")))
        confined = Gateway(cluster.shell, "--config", str(cluster.file("read", b"app/")))
        cluster.shell.pids |= {monitor.process.pid, confined.process.pid}
        with opened(browser, f"{monitor.url}/#data") as tab:
            for part in ("keys", "locks", "writes"):
                assert tab.until(f"#{part}-problem", "has the role monitor").startswith("Not allowed: ")
            tab.until("#march", "Has not moved yet")  # This role may read the escort.
            tab.until("#size", " of 1 GiB")
            if pictures := os.environ.get("ZRAFT_PICTURES"):
                tab.photograph(Path(pictures) / "monitor.png")
        # A key with a prefix gets no events, so its page soon knows no leader, and stops asking.
        assert confined.get("/data/keys").code == 403 and "ours" in confined.get("/data/keys?prefix=app/").text
        assert [monitor.get("/kv/b").code, confined.get("/kv/b").code, confined.ask("PUT", "/kv/app/a").code] == [
            403
        ] * 3
        assert (confined.get("/kv/app/a").text, monitor.end(), confined.end()) == ("ours", 0, 0)


def test_terms_of_a_recovered_cluster_fit_their_circles(browser: Browser, site: Site) -> None:
    with opened(browser, f"{site.gateway.url}/") as tab:
        tab.until("#level", "OK")
        tab.run("""void import(document.querySelector('script[src$="page.js"]').src).then((page) => {
            const node = page.drawNode({name: 'n1', state: 'follower', term: 1798596562964181, last_index: 1});
            document.getElementById('ring').append(node);
            const term = node.querySelectorAll('text')[2];
            window.drawn = [term.textContent, term.getBBox().width, node.querySelector('circle').r.baseVal.value];
        })""")
        text, width, radius = eventually("the node is drawn", lambda: tab.run("window.drawn ?? null"))
        assert text == "term …181" and 0 < width / 2 < (radius**2 - 20**2) ** 0.5
