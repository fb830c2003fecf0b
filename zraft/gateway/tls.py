"""Loads a gateway's certificate, its key and the CA of its clients, and explains TLS errors."""

import ssl
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from math import inf
from pathlib import Path

from loguru import logger
lazy from cryptography import x509

from zraft.errors import ConfigError
from zraft.gateway.settings import Settings
from zraft.named_files import by_name, is_special, reading
from zraft.supervisor.gateways import how_to_install

NEAR_S = 14 * 86_400
"""A certificate that expires within this time gets a warning."""
REMIND_S = 86_400
"""How often that warning is repeated."""
LOG_AGAIN_S = 60.0
"""The time between two lines about handshakes that fail for the same reason."""
_NO_TLS = "the client does not speak TLS; give it an https:// endpoint"
_NOT_TRUSTED = "the client does not accept --cert; give it the authority, and a name that the certificate has"
_MEANINGS = {
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": "the client has no certificate, and --client-ca needs one",
    "HTTP_REQUEST": _NO_TLS,
    "WRONG_VERSION_NUMBER": _NO_TLS,
    "TLSV1_ALERT_UNKNOWN_CA": _NOT_TRUSTED,
    "SSLV3_ALERT_BAD_CERTIFICATE": _NOT_TRUSTED,
    "SSLV3_ALERT_CERTIFICATE_UNKNOWN": _NOT_TRUSTED,
    "SSLV3_ALERT_CERTIFICATE_EXPIRED": "the client says that --cert has expired",
}
"""By the reason that OpenSSL gives."""


class Tls:
    """The TLS context for new connections; raises `ConfigError` if the files cannot be used.

    Attributes
    ----------
    ends : dict
        When the certificates expire, in seconds since 1970, by the name of their option. With several CAs, the latest
        time counts. An option is missing if its time cannot be read.
    """

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self.context, self.ends = _load(settings)
        self._warned_at = -inf
        self._refusals: dict[str, tuple[float, int]] = {}
        """For each reason: when it was logged, and how often it has happened since."""

    def load_again(self) -> None:
        """Use the files as they are now; raise `ConfigError`, and change nothing, if they are bad."""
        context, ends = _load(self._settings)
        for option, end in ends.items():
            if end <= time.time() < self.ends.get(option, inf):  # An expired certificate must not replace a valid one.
                raise ConfigError(self._about_end(option, end))
        self.context = context
        self.ends = ends
        self._warned_at = -inf

    def warn_of_ends(self) -> None:
        """Log the certificates that expire soon, once a day, and again when one has expired."""
        now = time.time()
        near = {option: end for option, end in self.ends.items() if end < now + NEAR_S}
        is_reminder_due = now >= self._warned_at + REMIND_S
        has_just_expired = any(self._warned_at < end <= now for end in near.values())
        if near and (is_reminder_due or has_just_expired):
            self._warned_at = now
            for option, end in near.items():
                logger.warning("{}; renew it, and the gateway reloads it", self._about_end(option, end))

    def _about_end(self, option: str, end: float) -> str:
        path = self._settings.certificate if option == "cert" else self._settings.client_ca
        verb = "has expired" if end <= time.time() else "expires soon,"
        return f"--{option} {path}: the certificate {verb} on {datetime.fromtimestamp(end, UTC):%Y-%m-%d at %H:%M} UTC"

    def refused(self, peer: str, why: ssl.SSLError | str) -> None:
        """Log a failed handshake, unless one was logged for the same reason just before."""
        reason = why if isinstance(why, str) else _reason_of(why)
        now = time.monotonic()
        logged_at, count = self._refusals.get(reason, (-inf, 0))
        if now < logged_at + LOG_AGAIN_S:
            self._refusals[reason] = logged_at, count + 1
            return
        self._refusals[reason] = now, 0
        logger.warning("TLS handshake with {} failed: {}{}", peer, reason, f" ({count} more before)" if count else "")


def _reason_of(error: ssl.SSLError) -> str:
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"--client-ca does not accept the client's certificate: {error.verify_message}"
    words = (error.reason or type(error).__name__).lower().replace("_", " ")
    return f"{_MEANINGS[error.reason]} ({words})" if error.reason in _MEANINGS else words


def _load(settings: Settings) -> tuple[ssl.SSLContext, dict[str, float]]:
    """Return a new context, and the value for `Tls.ends`."""
    assert settings.certificate is not None, "the gateway has no TLS"
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.options |= ssl.OP_NO_RENEGOTIATION
    # As in etcd, and unlike the defaults of some Pythons: an intermediate authority is enough, and it
    # needs no keyUsage.
    context.verify_flags = (context.verify_flags | ssl.VERIFY_X509_PARTIAL_CHAIN) & ~ssl.VERIFY_X509_STRICT
    context.set_alpn_protocols(["http/1.1", "h2"])  # So only clients of gRPC, which offer nothing else, get HTTP/2.
    options = f"--cert {settings.certificate}, --key {settings.key}"
    try:
        with _rereadable(settings.certificate) as (path, certificate):
            context.load_cert_chain(path, settings.key and by_name(settings.key), _refuse_passphrase)
    except ssl.SSLError as error:
        reason = "--cert needs a certificate in PEM form, and --key the private key that belongs to it"
        raise ConfigError(f"{options}: {reason} ({error})") from error
    except OSError as error:
        raise ConfigError(f"{options}: cannot be used: {error}") from error
    authorities = []
    if settings.client_ca is not None:
        try:
            context.load_verify_locations(by_name(settings.client_ca))
        except OSError as error:
            raise ConfigError(f"--client-ca {settings.client_ca}: cannot be used: {error}") from error
        context.verify_mode = ssl.CERT_REQUIRED
        authorities = context.get_ca_certs(binary_form=True)
    return context, _ends(certificate, authorities)


def _refuse_passphrase() -> str:
    """Refuse a key that would make OpenSSL ask for a passphrase at the terminal."""
    raise ConfigError("--key: the private key has a passphrase; store it without one: openssl pkey -in KEY -out NEW")


@contextmanager
def _rereadable(path: Path) -> Iterator[tuple[Path, bytes]]:
    """Yield a path at which OpenSSL can read a file, and the content. A pipe is copied, since it can be read once."""
    with reading(path) as file:
        content = file.read()
    if not is_special(path):
        yield path, content
        return
    with tempfile.NamedTemporaryFile() as copy:
        copy.write(content)
        copy.flush()
        yield Path(copy.name), content


def _ends(certificate: bytes, authorities: list[bytes]) -> dict[str, float]:
    """Return the value for `Tls.ends`, from the content of ``--cert`` and the authorities in DER."""
    try:
        _ = x509  # Its first use imports it. A gateway without TLS does not need it.
    except ModuleNotFoundError as error:
        raise ConfigError(f"TLS needs the package cryptography; {how_to_install()}") from error

    ends: dict[str, float] = {}
    # The parser skips such a block, and would take the next certificate of the chain for the gateway's.
    if b"-----BEGIN TRUSTED CERTIFICATE-----" in certificate:
        _warn_of_unknown_end("cert", "it has a TRUSTED CERTIFICATE; convert that with: openssl x509 -in CERT -out NEW")
    else:
        try:
            ends["cert"] = x509.load_pem_x509_certificate(certificate).not_valid_after_utc.timestamp()
        except (ValueError, x509.InvalidVersion) as error:
            _warn_of_unknown_end("cert", str(error))
    if authorities:
        try:
            latest = max(x509.load_der_x509_certificate(each).not_valid_after_utc for each in authorities)
            ends["client-ca"] = latest.timestamp()
        except (ValueError, x509.InvalidVersion) as error:
            _warn_of_unknown_end("client-ca", str(error))
    return ends


def _warn_of_unknown_end(option: str, reason: str) -> None:
    """Log that a certificate is used unwatched. OpenSSL accepts more forms than the parser."""
    logger.warning("--{}: cannot read when the certificate expires, so there will be no warning: {}", option, reason)
