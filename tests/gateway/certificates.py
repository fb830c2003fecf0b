"""Makes certificates with openssl."""

import subprocess
from pathlib import Path


def openssl(*words: object) -> None:
    subprocess.run(["openssl", *map(str, words)], check=True, capture_output=True, timeout=60)


def signed(place: Path, name: str, *, by: str = "ca", days: int = 2, is_authority: bool = False) -> tuple[Path, Path]:
    """Make a certificate for `name` that an authority in `place` has signed; return it and its key."""
    key, request, certificate = (place / f"{name}.{end}" for end in ("key", "csr", "crt"))
    openssl("req", "-newkey", "rsa:2048", "-nodes", "-subj", f"/CN={name}", "-keyout", key, "-out", request)
    extra = place / f"{name}.ext"
    extra.write_text(
        "basicConstraints=critical,CA:TRUE\n" if is_authority else "subjectAltName=DNS:localhost,IP:127.0.0.1\n"
    )
    signer = ("-CA", place / f"{by}.crt", "-CAkey", place / f"{by}.key", "-CAcreateserial")
    openssl("x509", "-req", "-in", request, *signer, "-days", days, "-extfile", extra, "-out", certificate)
    return certificate, key


def authority(place: Path, *names: str) -> Path:
    """Make an authority in `place`, and a certificate for each name; return `place`."""
    ca = ("-addext", "keyUsage=critical,keyCertSign", "-keyout", place / "ca.key", "-out", place / "ca.crt")
    openssl("req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", 2, "-subj", "/CN=zraft test authority", *ca)
    for name in names:
        signed(place, name)
    return place
