"""An nginx in front of a gateway, by default with ``proxy_pass`` and no other setting."""

import os
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.awaiting import PATIENCE_S, eventually

NGINX = shutil.which("nginx", path=f"{os.environ.get('PATH', '')}:/usr/sbin:/sbin")
needs_nginx = pytest.mark.skipif(NGINX is None, reason="nginx is not installed: apt-get install nginx-light")


@contextmanager
def proxying(
    place: Path, port: int, url: str, settings: str = "", path: str = "/", *, tls: tuple[Path, Path] | None = None
) -> Iterator[None]:
    """Pass all requests for `path` at a port of 127.0.0.1 on to `url`; nginx has its files in `place`.

    `tls` is a certificate and its key.
    """
    secure = "" if tls is None else f" ssl; ssl_certificate {tls[0]}; ssl_certificate_key {tls[1]}"
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    paths = " ".join(f"{kind}_temp_path {place}/{kind};" for kind in kinds)
    (place / "nginx.conf").write_text(
        f"pid {place}/pid; daemon off; master_process off; events {{}}\n"
        f"http {{ access_log off; {paths} {settings}\n"
        f"server {{ listen 127.0.0.1:{port}{secure}; location {path} {{ proxy_pass {url}; }} }} }}\n"
    )
    process = subprocess.Popen([NGINX, "-e", place / "error.log", "-p", place, "-c", place / "nginx.conf"])
    try:
        eventually("nginx listens", lambda: _listens(port))
        yield
    finally:
        process.terminate()
        process.wait(PATIENCE_S)


def _listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
