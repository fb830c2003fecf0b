"""A cluster whose data a test may change, with a gateway."""

import http.client
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import NamedTuple

from tests.gateway.asgi import Response
from tests.gateway.gateway_rig import Gateway
from tests.support.awaiting import PATIENCE_S
from tests.support.cluster_rig import temporary_cluster
from zraft import Client

TEXTS = (
    "\u0645\u06cc\u200c\u0631\u0648\u0645",
    "山田\u3000太郎",
    "prix\xa0: 1\u202f000",
    "👩\u200d👩\u200d👧",
    "C:\\new\\\\xff",
)
"""Ordinary texts that Python would escape."""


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
    with temporary_cluster("zd") as clusters:
        clusters.environment |= environment
        clusters.control_line("up", "--nodes", str(nodes), "--detach")
        clusters.remember()
        gateway = Gateway(clusters)
        clusters.pids.add(gateway.process.pid)
        with Client(clusters.directory / "cluster.yaml", timeout_s=PATIENCE_S) as client:
            yield Site(gateway, client)
        assert gateway.end() == 0
        assert not any("Traceback" in line for line in gateway.lines), "\n".join(gateway.lines)
        clusters.remember()
