"""The gateway behind a real nginx, and in a real browser that knows it by a name."""

import socket
import zlib
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import pytest

from tests.gateway.browser import NAME, PROGRAM, Browser, browsing
from tests.gateway.certificates import authority, signed
from tests.gateway.drillpage import do
from tests.gateway.gateway_rig import Gateway
from tests.gateway.proxy import needs_nginx, proxying
from tests.gateway.stream import Stream
from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.cluster_rig import Cluster, temporary_cluster
from tests.support.ports import free_port
from zraft.gateway.users import hash_password

pytestmark = pytest.mark.processes
needs_browser = pytest.mark.skipif(PROGRAM is None, reason="there is no Chromium: apt-get install chromium")


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with browsing() as made:
        yield made


@needs_nginx
@pytest.mark.parametrize("settings", ["", "gzip on; gzip_types *;"])
def test_smallest_piece_of_a_stream_passes_nginx(gateway: Gateway, tmp_path: Path, settings: str) -> None:
    """With the headers of ``/live``, whose own messages would soon fill the buffer of nginx and so hide that it waits."""
    with Stream(gateway) as stream:
        head = "".join(f"{name}: {value}\r\n" for name, value in stream.answer.getheaders())
    port = free_port()
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        proxying(tmp_path, port, f"http://127.0.0.1:{server.getsockname()[1]}", settings),
        closing(HTTPConnection("127.0.0.1", port, timeout=PATIENCE_S)) as client,
    ):
        client.request("GET", "/live", headers={"Accept-Encoding": "gzip"})
        with server.accept()[0] as upstream:
            upstream.sendall(f"HTTP/1.1 200 OK\r\n{head}\r\n1\r\nx\r\n".encode())
            answer, piece, unpack = client.getresponse(), b"", zlib.decompressobj(wbits=31).decompress
            while not piece and (part := answer.read1()):
                piece = unpack(part) if settings else part
            assert piece == b"x"


@needs_nginx
@needs_browser
@pytest.mark.parametrize("host", ["127.0.0.1", NAME])
def test_page_connects_through_an_unknown_proxy(browser: Browser, gateway: Gateway, tmp_path: Path, host: str) -> None:
    port = free_port()
    with proxying(tmp_path, port, gateway.url):
        tab = browser.open(f"http://{host}:{port}/")
        tab.until("#level", "OK")
        tab.look(1366, 768)
        do(tab, "n1", "isolate")
        tab.until("#answer", "name it with --advertise")


@needs_nginx
@needs_browser
def test_page_acts_and_updates_through_the_advertised_proxy(browser: Browser, tmp_path: Path) -> None:
    port = free_port()
    with temporary_cluster("zp") as harmed:
        harmed.control_line("up", "--nodes", "3", "--detach")
        harmed.remember()
        gateway = Gateway(harmed, "--advertise", f"http://{NAME}:{port}")
        try:
            with proxying(tmp_path, port, gateway.url):
                tab = browser.open(f"http://{NAME}:{port}/")
                tab.until("#level", "OK")
                harmed.control_line("isolate", "n3")
                tab.until("#nodes", "ISOLATED")
                tab.look(1366, 768)
                do(tab, "n3", "reconnect")
                tab.until("#level", "OK")
        finally:
            assert gateway.end() == 0


@needs_nginx
@needs_browser
def test_user_sees_a_failover_through_nginx_with_tls(browser: Browser, tmp_path: Path) -> None:
    port = free_port()
    url = f"https://{NAME}:{port}"
    tls = signed(authority(tmp_path), "proxy")
    (tmp_path / "users").write_text(f"ada administer {hash_password('secret')}\n")
    with temporary_cluster("zp") as harmed:
        harmed.control_line("up", "--nodes", "3", "--detach")
        harmed.remember()
        gateway = Gateway(harmed, "--advertise", url, "--users", str(tmp_path / "users"))
        harmed.pids.add(gateway.process.pid)
        with proxying(tmp_path, port, gateway.url, "proxy_set_header Host $http_host;", tls=tls):
            assert gateway.get("/").code == 401
            tab = browser.open("about:blank")
            tab.ask("Security.setIgnoreCertificateErrors", ignore=True)  # The browser lacks the test's authority.
            tab.ask("Page.navigate", url=f"https://ada:secret@{NAME}:{port}/")
            before = harmed.await_leader(3)
            tab.until("#text", f"Leader: {before.node}")
            do(tab, before.node, "stop")
            after = harmed.led(before)
            tab.until("#text", f"Leader: {after.node}")
            tab.until("#elections", f"{after.node} won")
            eventually("the logs are shown", lambda: tab.text("#logs"))
        assert gateway.end() == 0


@needs_browser
def test_other_site_cannot_move_the_escort_under_a_name(browser: Browser, cluster: Cluster) -> None:
    """Over plain HTTP to a name, a browser sends no ``Sec-Fetch-Site``, and the page can leave out the referrer."""
    gateway = Gateway(cluster, "--advertise", f"http://{NAME}:80")
    try:
        before = gateway.get("/nodes/position").json["data"]
        tab = browser.open(f"{gateway.url}/version")
        tab.until("body", "zraft")
        url = f"http://{NAME}:{gateway.port}/nodes/move?x=1"
        tab.run(f"fetch('{url}', {{mode: 'no-cors', referrerPolicy: 'no-referrer'}}).then(() => 1)")
        tab.run(f"new Promise((done) => Object.assign(new Image(), {{onerror: () => done(1), src: '{url}'}}))")
        assert gateway.get("/nodes/position").json["data"] == before
    finally:
        assert gateway.end() == 0
