"""The gateway reads the expiry of certificates from files as people save them."""

import os
import re
import shutil
import ssl
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from loguru import logger

from tests.gateway.certificates import authority, openssl, signed
from tests.support.sandbox import ROOT
from zraft.errors import ConfigError
from zraft.gateway.settings import Settings
from zraft.gateway.tls import Tls

pytestmark = [pytest.mark.processes, pytest.mark.skipif(shutil.which("openssl") is None, reason="needs openssl")]

DAY_S = 86_400
DAYS = 30


@pytest.fixture(scope="module")
def place(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a directory with an authority that lasts for two days, and a certificate that lasts for `DAYS`."""
    made = authority(tmp_path_factory.mktemp("certificates"))
    certificate, _ = signed(made, "gateway", days=DAYS)
    openssl("x509", "-in", certificate, "-addtrust", "serverAuth", "-out", made / "trusted.crt")
    openssl("x509", "-in", certificate, "-text", "-out", made / "described.crt")
    openssl("x509", "-in", certificate, "-outform", "DER", "-out", made / "der.crt")
    (made / "note").write_bytes("Bag Attributes\n    friendlyName: Zürich\n-----\n".encode("latin-1"))
    return made


@pytest.fixture
def logged() -> Iterator[list[str]]:
    lines: list[str] = []
    sink = logger.add(lines.append, level="WARNING")
    yield lines
    logger.remove(sink)


def joined(place: Path, names: str) -> bytes:
    return b"".join((place / name).read_bytes() for name in names.split())


def load(place: Path, content: bytes, client_ca: Path | None = None) -> Tls:
    (place / "saved").write_bytes(content)
    return Tls(Settings(certificate=place / "saved", key=place / "gateway.key", client_ca=client_ca))


def days_left(tls: Tls) -> dict[str, int]:
    return {option: round((end - time.time()) / DAY_S) for option, end in tls.ends.items()}


@pytest.mark.parametrize("line_end", [b"\n", b"\r\n", b" \n"])
@pytest.mark.parametrize(
    "names", ["gateway.crt", "gateway.key gateway.crt", "gateway.crt ca.crt", "note described.crt note ca.crt note"]
)
def test_expiry_is_that_of_the_first_certificate(place, logged, names, line_end):
    assert days_left(load(place, joined(place, names).replace(b"\n", line_end))) == {"cert": DAYS}
    assert logged == []


def test_certificate_may_follow_a_byte_order_mark(place):
    assert days_left(load(place, b"\xef\xbb\xbf" + joined(place, "gateway.crt ca.crt"))) == {"cert": DAYS}


def test_certificate_may_come_from_a_pipe(place):
    output, given = os.pipe()
    os.write(given, joined(place, "gateway.crt"))
    os.close(given)
    with open(output, "rb"):
        tls = Tls(Settings(certificate=Path(f"/dev/fd/{output}"), key=place / "gateway.key"))
    assert days_left(tls) == {"cert": DAYS}


def test_latest_authority_counts(place):
    signed(place, "second", days=9, is_authority=True)
    (place / "authorities").write_bytes(joined(place, "second.crt ca.crt"))
    assert days_left(load(place, joined(place, "gateway.crt"), place / "authorities")) == {"cert": DAYS, "client-ca": 9}


@pytest.mark.parametrize("names", ["trusted.crt", "trusted.crt ca.crt"])
def test_trusted_certificate_is_used_with_a_warning(place, logged, names):
    assert load(place, joined(place, names)).ends == {}
    (line,) = logged
    assert "--cert: cannot read when the certificate expires" in line and "openssl x509 -in CERT" in line


def test_certificate_that_only_openssl_accepts_is_used_with_a_warning(place, logged):
    """It has the version 2, which the parser refuses."""
    der = (place / "der.crt").read_bytes().replace(b"\xa0\x03\x02\x01\x02", b"\xa0\x03\x02\x01\x01", 1)
    assert load(place, ssl.DER_cert_to_PEM_cert(der).encode()).ends == {}
    assert "--cert: cannot read when the certificate expires" in logged[0]


@pytest.mark.parametrize("names", ["der.crt", "gateway.key", ""])
def test_file_without_a_certificate_in_pem_is_refused(place, names):
    with pytest.raises(ConfigError, match="--cert needs a certificate in PEM form"):
        load(place, joined(place, names))


def test_missing_package_is_named():
    """It takes a new process, since this one has imported the package."""
    program = "import sys; sys.modules['cryptography'] = None; from zraft.gateway import tls; tls._ends(b'', [])"
    done = subprocess.run([sys.executable, "-c", program], cwd=ROOT, capture_output=True, text=True, check=False)
    assert re.search(r"ConfigError: TLS needs the package cryptography; .*\[gateway\]", done.stderr)


def test_gateway_without_tls_does_not_import_the_package():
    program = "import sys, zraft.gateway.server, zraft.gateway.waiting_room; assert 'cryptography' not in sys.modules"
    subprocess.run([sys.executable, "-c", program], cwd=ROOT, check=True)
