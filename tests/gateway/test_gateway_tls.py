"""TLS: certificates of the gateway and of its clients, and users with passwords behind them."""

import http.client
import ssl
from pathlib import Path

import pytest

from tests.gateway.certificates import authority, openssl
from tests.gateway.gateway_rig import Gateway
from tests.support.awaiting import PATIENCE_S
from tests.support.cluster_rig import Cluster

pytestmark = pytest.mark.processes


@pytest.fixture(scope="module")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a directory with an authority, and certificates for the gateway and for the client `walter`."""
    return authority(tmp_path_factory.mktemp("tls"), "gateway", "walter")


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


def test_client_needs_a_certificate(cluster: Cluster, certificates: Path) -> None:
    files = ("--cert", "gateway.crt", "--key", "gateway.key", "--client-ca", "ca.crt")
    gateway = Gateway(cluster, *(word if word.startswith("--") else str(certificates / word) for word in files))
    assert gateway.url.startswith("https://")
    assert get(gateway, certificates, "walter") == 200
    with pytest.raises((ssl.SSLError, ConnectionError)):
        get(gateway, certificates, None)
    assert gateway.end() == 0


def test_user_needs_a_password(cluster: Cluster, certificates: Path) -> None:
    users = certificates / "users"
    line = cluster.run("gateway", "--hash-password", code=2).stderr
    assert "1 to 1,024 bytes" in line, "the standard input is empty here"
    users.write_text(f"rita read scrypt${'0' * 32}${'0' * 64}\n")
    files = ("--cert", str(certificates / "gateway.crt"), "--key", str(certificates / "gateway.key"))
    gateway = Gateway(cluster, *files, "--users", str(users))
    assert get(gateway, certificates, None) == 401
    assert gateway.end() == 0


def test_unusable_certificate_is_named(cluster: Cluster, certificates: Path) -> None:
    done = cluster.run("gateway", "--cert", str(certificates / "users"), "--key", str(certificates / "ca.key"), code=2)
    assert f"--cert {certificates}/users" in done.stderr


def test_key_with_a_passphrase_is_refused_without_a_question(cluster: Cluster, certificates: Path) -> None:
    locked = certificates / "locked.key"
    openssl("pkey", "-in", certificates / "gateway.key", "-aes256", "-passout", "pass:secret", "-out", locked)
    done = cluster.run("gateway", "--cert", str(certificates / "gateway.crt"), "--key", str(locked), code=2)
    assert "has a passphrase" in done.stderr
