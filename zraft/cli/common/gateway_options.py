"""The options of a gateway that several commands share."""

import re
from pathlib import Path
from typing import Annotated

import typer

from zraft.config import endpoints
from zraft.errors import ConfigError

_PLACE = re.compile(r"(?:(?P<host>\[[^\]]+\]|[^:\[\]]*):)?(?P<port>[0-9]{1,5})")
_PORT_MAX = 65_535
Advertise = Annotated[
    str | None, typer.Option(metavar="URL", help="By what URL others reach it; default: http of its node.")
]
Certificate = Annotated[Path | None, typer.Option(metavar="FILE", help="Certificate, for TLS.")]
PrivateKey = Annotated[Path | None, typer.Option(metavar="FILE", help="Private key of the certificate.")]
ClientAuthority = Annotated[
    Path | None, typer.Option("--client-ca", metavar="FILE", help="Who signs the certificates that clients need.")
]
Users = Annotated[
    Path | None, typer.Option(metavar="FILE", help="Lines of NAME, read|write|administer, a hash, and any prefixes.")
]
Insecure = Annotated[
    bool, typer.Option("--insecure", help="Let all accounts and other hosts in without TLS and names.")
]
HttpAccounts = Annotated[
    list[str] | None,
    typer.Option(
        "--http-account",
        metavar="NAME",
        help="Trust this account too, besides the gateway's own and root. Repeat it for more; any: all of this host.",
    ),
]


def url_of(text: str) -> str:
    """Return the URL of ``--advertise``."""
    try:
        return endpoints.url(text)
    except ValueError as error:
        raise ConfigError(f"--advertise: {error}") from None


def place_of(text: str) -> tuple[str, int]:
    """Return host and port of ``--listen``. ``PORT`` alone means this host only, and ``:PORT`` all interfaces."""
    match = _PLACE.fullmatch(text)
    if match is None or int(match["port"]) > _PORT_MAX:
        raise ConfigError(f"--listen: must be HOST:PORT, such as 127.0.0.1:2379 or [::1]:2379, not {text!r}")
    host = (match["host"] or "").strip("[]")
    if not host:
        host = "127.0.0.1" if match["host"] is None else "0.0.0.0"  # noqa: S104 - the user has asked for it
    return host, int(match["port"])
