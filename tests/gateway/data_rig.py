"""A cluster whose data a test may change, with a gateway; and an nginx before that."""

import http.client
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import NamedTuple

from tests.awaiting import PATIENCE_S, eventually
from tests.cluster.cluster_rig import lent
from tests.gateway.asgi import Response
from tests.gateway.gateway_rig import Gateway
from tests.ports import free_port
from zraft import Client

NGINX = shutil.which("nginx") or shutil.which("nginx", path="/usr/sbin")
_NGINX_CONF = """
daemon off; master_process off; pid nginx.pid; events {{}}
http {{
  access_log off;
  client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
  server {{ listen 127.0.0.1:{port}; location /raft/ {{ proxy_pass {url}/; }} }}
}}
"""


class Site(NamedTuple):
    gateway: Gateway
    client: Client

    def ask(self, method: str, path: str, body: bytes | None = None, **headers: str) -> Response:
        return ask(self.gateway, method, path, body, **headers)


def ask(gateway: Gateway, method: str, path: str, body: bytes | None = None, **headers: str) -> Response:
    """Send one request; the body of its answer stays bytes."""
    with closing(http.client.HTTPConnection(gateway.host, gateway.port, timeout=PATIENCE_S)) as connection:
        connection.request(method, path, body, {name.replace("_", "-"): value for name, value in headers.items()})
        answer = connection.getresponse()
        return Response(answer.status, {name.lower(): value for name, value in answer.getheaders()}, answer.read())


@contextmanager
def site_of(nodes: int, **environment: str) -> Iterator[Site]:
    with lent("zd") as clusters:
        clusters.environment |= environment
        clusters.say("up", "--nodes", str(nodes), "--detach")
        clusters.remember()
        gateway = Gateway(clusters)
        clusters.pids.add(gateway.process.pid)
        with Client(clusters.directory / "cluster.yaml", timeout_s=PATIENCE_S) as client:
            yield Site(gateway, client)
        assert gateway.end() == 0
        assert not any("Traceback" in line for line in gateway.lines), "\n".join(gateway.lines)
        clusters.remember()


@contextmanager
def proxied(gateway: Gateway, place: Path) -> Iterator[str]:
    """Yield the URL at which an nginx with nothing but a ``proxy_pass`` shows the gateway, under a path."""
    assert NGINX is not None, "there is no nginx"
    port = free_port()
    (place / "nginx.conf").write_text(_NGINX_CONF.format(port=port, url=gateway.url))

    def listens() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with subprocess.Popen([NGINX, "-p", place, "-c", "nginx.conf", "-e", "stderr"]) as process:
        try:
            eventually("nginx listens", listens)
            yield f"http://127.0.0.1:{port}/raft/"
        finally:
            process.terminate()
