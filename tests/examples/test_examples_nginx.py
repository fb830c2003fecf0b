"""``scripts/examples/nginx`` with a real nginx, on free loopback ports and in its own directory."""

import http.client
import os
import re
import shutil
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.request import urlopen

import pytest

from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.cluster_rig import Cluster, temporary_cluster
from tests.support.executables import write_script
from tests.support.ports import free_port, free_ports_in_a_row
from tests.support.sandbox import ZRAFT, sandbox

EXAMPLE = Path(__file__).parents[2] / "scripts" / "examples" / "nginx"
NGINX = shutil.which("nginx", path=f"{os.environ.get('PATH', '')}:/usr/sbin:/sbin")
pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(
        NGINX is None, reason="NGINX IS NOT INSTALLED, so its example is not tested: apt-get install nginx-light"
    ),
]
NODES = ("n1", "n2", "n3")


class Service(ThreadingHTTPServer):
    """What runs beside a node: answers with the node's name."""

    def __init__(self, name: str) -> None:
        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                self.send_response(200)
                self.send_header("Content-Length", str(len(name)))
                self.end_headers()
                self.wfile.write(name.encode())

            def log_message(self, *_: object) -> None: ...

        super().__init__(("127.0.0.1", 0), Handler)
        self.thread = threading.Thread(target=self.serve_forever, args=(0.02,))
        self.thread.start()

    def end(self) -> None:
        self.shutdown()
        self.thread.join()
        self.server_close()


class Site:
    """An nginx with the example's configuration, and services for it to pass requests to."""

    def __init__(self, place: Path) -> None:
        self.place = place
        self.upstream = place / "conf.d" / "zraft-leader.conf"
        self.upstream.parent.mkdir()
        self.services = {name: Service(name) for name in NODES}
        self.map = place / "services"
        self.map.write_text("".join(f"{name} 127.0.0.1:{each.server_port}\n" for name, each in self.services.items()))
        self.port = free_port()
        shown = (EXAMPLE / "site.conf").read_text()
        assert "listen 127.0.0.1:8080;" in shown
        (place / "site.conf").write_text(shown.replace("127.0.0.1:8080", f"127.0.0.1:{self.port}"))
        paths = "".join(
            f"{kind}_temp_path {place}/{kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        )
        self.file = place / "nginx.conf"
        self.file.write_text(
            f"pid {place}/pid; error_log {place}/error.log; daemon off; worker_processes 1; events {{}}\n"
            f"http {{ access_log off; {paths} include conf.d/*.conf; include site.conf; }}\n"
        )
        self.call = f"{NGINX} -e {place}/error.log -p {place} -c {self.file}"
        self.process: subprocess.Popen[bytes] | None = None

    @property
    def variables(self) -> dict[str, str]:
        """What `follow-leader` is to know."""
        return {"NGINX_SERVICES": str(self.map), "NGINX_UPSTREAM": str(self.upstream), "NGINX_COMMAND": self.call}

    def start(self) -> None:
        self.process = subprocess.Popen(self.call.split())
        eventually("nginx answers", lambda: self.answer() is not None)

    def answer(self) -> str | None:
        """Return the name of the service that answers; None when none does."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE_S)
        try:
            connection.request("GET", "/")
            return connection.getresponse().read().decode()
        except ConnectionError, http.client.HTTPException:
            return None
        finally:
            connection.close()

    def answers(self, name: str) -> None:
        """Wait until that service answers: nginx reloads by and by."""
        eventually(f"{name} answers", lambda: self.answer() == name)

    def follow(self, leader: str, term: int, code: int = 0) -> str:
        """Run `follow-leader` as `zraft leader` does; return what it says."""
        environment = os.environ | self.variables | {"ZRAFT_LEADER": leader, "ZRAFT_TERM": str(term)}
        done = subprocess.run(
            [EXAMPLE / "follow-leader"],
            env=environment,
            capture_output=True,
            text=True,
            timeout=PATIENCE_S,
            check=False,
        )
        assert done.returncode == code, done
        assert sorted(path.name for path in self.upstream.parent.iterdir()) in ([], [self.upstream.name])
        return done.stderr if code else done.stdout

    def end(self) -> None:
        if self.process is not None:
            self.process.send_signal(signal.SIGTERM)
            self.process.wait(PATIENCE_S)
        for service in self.services.values():
            service.end()


@pytest.fixture
def site() -> Iterator[Site]:
    with sandbox("zx") as place:
        made = Site(place)
        yield made
        made.end()


def test_requests_reach_service_of_leader(site: Site):
    assert "is it running?" in site.follow("n2", 1, code=1)
    site.start()
    site.answers("n2")
    for term, leader in enumerate(("n1", "n3", "n3", "n2"), 2):
        said = site.follow(leader, term)
        assert said == f"nginx: {leader}, term {term}, at 127.0.0.1:{site.services[leader].server_port}\n"
        site.answers(leader)


def test_failed_check_restores_old_file(site: Site):
    site.follow("n1", 3, code=1)
    site.start()
    before = site.upstream.read_bytes()
    site.map.write_text("n2 127.0.0.1:99999\n")
    said = site.follow("n2", 4, code=1)
    assert "invalid port" in said
    assert "nginx refuses the configuration with 127.0.0.1:99999" in said
    assert site.upstream.read_bytes() == before
    assert site.answer() == "n1"
    site.process.send_signal(signal.SIGHUP)  # type: ignore[union-attr]
    site.answers("n1")


def test_failed_first_check_leaves_no_file(site: Site):
    site.map.write_text("n2 127.0.0.1:99999\n")
    site.follow("n2", 4, code=1)
    assert not site.upstream.exists()


@pytest.mark.parametrize("address", ["127.0.0.1:80;}", "a{b", "$host", "x;include", "`id`"])
def test_invalid_address_is_not_written(site: Site, address: str):
    site.map.write_text(f"n1 {address}\n")
    assert "is no address; write HOST:PORT" in site.follow("n1", 1, code=1)
    assert not site.upstream.exists()


def test_missing_input_is_named(site: Site):
    assert "no service of n9; add a line: n9 HOST:PORT" in site.follow("n9", 1, code=1)
    site.map.unlink()
    assert "services: cannot be read" in site.follow("n1", 1, code=1)
    assert "run me by: zraft leader --watch" in site.follow("", 1, code=1)


def test_older_leader_does_not_replace_newer_one(site: Site):
    site.follow("n1", 10, code=1)
    before = site.upstream.read_bytes()
    assert "is of term 10, and n2 led term 9" in site.follow("n2", 9, code=1)
    assert site.upstream.read_bytes() == before


def test_interrupted_script_restores_old_file(site: Site):
    site.follow("n1", 1, code=1)
    before = site.upstream.read_bytes()
    slow = write_script(site.place / "slow", f"echo checks > {site.place}/checks\nexec sleep 60")
    environment = os.environ | site.variables | {"ZRAFT_LEADER": "n2", "ZRAFT_TERM": "2", "NGINX_COMMAND": str(slow)}
    run = subprocess.Popen([EXAMPLE / "follow-leader"], env=environment, start_new_session=True)
    eventually("it checks", (site.place / "checks").exists)
    assert site.upstream.read_bytes() != before
    os.killpg(run.pid, signal.SIGTERM)
    assert run.wait(PATIENCE_S) == 1
    assert site.upstream.read_bytes() == before


def test_default_services_match_the_largest_cluster():
    lines = (EXAMPLE / "services").read_text().splitlines()
    assert [line.split()[0] for line in lines if not line.startswith("#")] == [f"n{n}" for n in range(1, 10)]


def test_nginx_follows_leader_of_real_cluster(site: Site):
    """Whoever leads, through a handover, the leader's death, and a pause, requests reach its service."""
    clusters = Cluster.at(site.place)
    watch = None
    try:
        clusters.control_line("up", "--nodes", "3", "--detach")
        clusters.remember()
        watch = subprocess.Popen(
            [*ZRAFT, "leader", "--watch", "--", str(EXAMPLE / "follow-leader")],
            cwd=site.place,
            env=clusters.environment | site.variables,
        )
        eventually("the upstream is there", site.upstream.exists)
        site.start()
        first = clusters.leader()
        site.answers(first)
        second = next(name for name in NODES if name != first)
        clusters.run("leader", "--transfer", second)
        site.answers(second)
        clusters.control_line("kill", second)
        eventually("requests reach the leader's service", lambda: site.answer() == led_by(clusters))
        third = led_by(clusters)
        clusters.control_line("pause", str(third))
        eventually(
            "requests reach the next one's",
            lambda: third != led_by(clusters) is not None and site.answer() == led_by(clusters),
        )
        clusters.control_line("resume", str(third))
        assert re.search(rf"# term \d+, leader {led_by(clusters)}\n", site.upstream.read_text())
    finally:
        if watch is not None:
            watch.send_signal(signal.SIGINT)
            assert watch.wait(PATIENCE_S) == 130
        clusters.remember()
        clusters.control_line("down")
        clusters.destroy()


def led_by(clusters: Cluster) -> str | None:
    done = clusters.run("leader", code=None)
    return done.stdout.split()[0] if done.returncode == 0 else None


def test_nginx_does_not_get_the_variable_of_its_own_name(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    """It would read the value as a list of inherited sockets, and log an emergency."""
    monkeypatch.setenv("NGINX", "nginx")
    assert "could not be reloaded" in site.follow("n1", 1, code=1)
    assert "NGINX" not in (site.place / "error.log").read_text()


def test_demo_follows_the_leader_and_cleans_up() -> None:
    first = free_ports_in_a_row(10)
    with temporary_cluster("zn") as cluster:
        copy = shutil.copytree(EXAMPLE, cluster.place / "my copy")
        for file in (copy / "services", copy / "site.conf"):
            file.write_text(re.sub(r":808(\d)", lambda found: f":{first + int(found[1])}", file.read_text()))

        def answer() -> str | None:
            with suppress(OSError), urlopen(f"http://127.0.0.1:{first}", timeout=PATIENCE_S) as answered:
                return answered.read().decode()
            return None

        cluster.control_line("up", "--nodes", "3", "--detach")
        variables = cluster.environment | {"PATH": f"{Path(sys.executable).parent}:{os.defpath}"}
        with subprocess.Popen([copy / "demo"], cwd=cluster.place, env=variables, process_group=0) as demo:
            try:
                for leader in ("n2", "n3"):
                    cluster.run("leader", "--transfer", leader)
                    eventually("the leader answers", lambda: answer() == f"the service of {cluster.leader()}\n")
            finally:
                os.killpg(demo.pid, signal.SIGINT)
        eventually("nginx has ended", lambda: answer() is None)
        cluster.control_line("down")
