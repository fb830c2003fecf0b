"""TLS: certificates of the gateway and of its clients, and users with passwords behind them."""

import http.client
import ssl
import subprocess
from pathlib import Path

import pytest

from tests.awaiting import PATIENCE_S
from tests.cluster.cluster_rig import Clusters
from tests.gateway.gateway_rig import Gateway

pytestmark = pytest.mark.processes


def openssl(*words: object) -> None:
    subprocess.run(["openssl", *map(str, words)], check=True, capture_output=True, timeout=60)


def signed(place: Path, name: str) -> tuple[Path, Path]:
    """Make a certificate for `name` that the authority in `place` has signed; return it and its key."""
    key, request, certificate = (place / f"{name}.{end}" for end in ("key", "csr", "crt"))
    openssl("req", "-newkey", "rsa:2048", "-nodes", "-subj", f"/CN={name}", "-keyout", key, "-out", request)
    extra = place / f"{name}.ext"
    extra.write_text("subjectAltName=DNS:localhost,IP:127.0.0.1\n")
    authority = ("-CA", place / "ca.crt", "-CAkey", place / "ca.key", "-CAcreateserial")
    openssl("x509", "-req", "-in", request, *authority, "-days", 2, "-extfile", extra, "-out", certificate)
    return certificate, key


@pytest.fixture(scope="module")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a directory with an authority, and certificates for the gateway and for the client `walter`."""
    place = tmp_path_factory.mktemp("tls")
    ca = ("-keyout", place / "ca.key", "-out", place / "ca.crt")
    openssl("req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", 2, "-subj", "/CN=zraft test authority", *ca)
    signed(place, "gateway")
    signed(place, "walter")
    return place


def get(gateway: Gateway, place: Path, client: str | None) -> int:
    context = ssl.create_default_context(cafile=str(place / "ca.crt"))
    if client is not None:
        context.load_cert_chain(place / f"{client}.crt", place / f"{client}.key")
    connection = http.client.HTTPSConnection("localhost", gateway.port, timeout=PATIENCE_S, context=context)
    try:
        connection.request("GET", "/openapi.json")
        return connection.getresponse().status
    finally:
        connection.close()


def test_client_needs_a_certificate(cluster: Clusters, certificates: Path) -> None:
    files = ("--cert", "gateway.crt", "--key", "gateway.key", "--client-ca", "ca.crt")
    gateway = Gateway(cluster, *(word if word.startswith("--") else str(certificates / word) for word in files))
    assert gateway.url.startswith("https://")
    assert get(gateway, certificates, "walter") == 200
    with pytest.raises((ssl.SSLError, ConnectionError)):
        get(gateway, certificates, None)
    assert gateway.end() == 0


def test_user_needs_a_password(cluster: Clusters, certificates: Path) -> None:
    users = certificates / "users"
    line = cluster.run("gateway", "--hash-password", code=2).stderr
    assert "1 to 1,024 bytes" in line, "the standard input is empty here"
    users.write_text(f"rita read scrypt${'0' * 32}${'0' * 64}\n")
    files = ("--cert", str(certificates / "gateway.crt"), "--key", str(certificates / "gateway.key"))
    gateway = Gateway(cluster, *files, "--users", str(users))
    assert get(gateway, certificates, None) == 401
    assert gateway.end() == 0


def test_unusable_certificate_is_named(cluster: Clusters, certificates: Path) -> None:
    done = cluster.run("gateway", "--cert", str(certificates / "users"), "--key", str(certificates / "ca.key"), code=2)
    assert f"--cert {certificates}/users" in done.stderr


def test_key_with_a_passphrase_is_refused_without_a_question(cluster: Clusters, certificates: Path) -> None:
    locked = certificates / "locked.key"
    openssl("pkey", "-in", certificates / "gateway.key", "-aes256", "-passout", "pass:secret", "-out", locked)
    done = cluster.run("gateway", "--cert", str(certificates / "gateway.crt"), "--key", str(locked), code=2)
    assert "has a passphrase" in done.stderr
