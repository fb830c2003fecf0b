"""Keys for ZeroMQ's CURVE, as text, and the keys with which a process connects.

A key is 32 bytes. Files, logs and the replicated state have it in base64. libzmq makes the keys, and
does all cryptography.
"""

import binascii
import re
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple
lazy from struct import error as too_large

lazy import zmq
lazy from zmq.utils import z85

from zraft.errors import ConfigError

KEY_BYTES = 32
_FINGERPRINT_BYTES = 4
_BASE64 = re.compile(r"[A-Za-z0-9+/]{43}=")
_HEXADECIMAL = re.compile(r"[0-9A-Fa-f]{64}")
_Z85 = re.compile(r"[!#-&(-+\--:<-\[\]^a-{}]{40}")
"""A key in Z85, the encoding of ZeroMQ: 40 characters from its alphabet of 85."""
_Z85_DIFFERENT_MIN = 18
"""The least number of distinct characters in a key.

Most texts of 40 characters are valid Z85, such as a line of dashes. Of 10^11 random keys, at most one has
fewer distinct characters.
"""
_LINE_WITH_KEY = re.compile(r"^(?:[A-Za-z0-9+/]{43}=|[0-9A-Fa-f]{64})(?!\S)", re.MULTILINE)


class KeyPair(NamedTuple):
    """A public key, and the secret key that belongs to it."""

    public: str
    secret: str

    def __repr__(self) -> str:
        return f"KeyPair({self.public!r}, ...)"


def check_curve() -> None:
    """Raise `ConfigError` if libzmq was built without CURVE."""
    if not zmq.has("curve"):
        raise ConfigError(
            "this libzmq cannot encrypt: it was built without CURVE; install pyzmq's own build: pip install"
            " --force-reinstall --only-binary pyzmq pyzmq"
        )


def new_pair() -> KeyPair:
    """Return a random pair."""
    check_curve()
    # libzmq returns the public and the secret key. `pair_of` derives the former again, and encodes both in base64.
    return pair_of(zmq.curve_keypair()[1].decode())


def pair_of(secret: str) -> KeyPair:
    """Return the pair of a secret key; raises like `read_key`."""
    check_curve()
    secret = read_key(secret)
    return KeyPair(as_text(z85.decode(zmq.curve_public(z85.encode(as_bytes(secret))))), secret)


def read_key(text: str) -> str:
    """Return in base64 a key that is written in base64, in hexadecimal digits or in ZeroMQ's Z85.

    Raises
    ------
    ValueError
        It is none of these. The message does not show the text, which may be most of a secret.
    """
    if _BASE64.fullmatch(text):
        return as_text(as_bytes(text))  # The last letter has two unused bits, so a key has several spellings.
    if _HEXADECIMAL.fullmatch(text):
        return as_text(bytes.fromhex(text))
    if _Z85.fullmatch(text):
        if len(set(text)) < _Z85_DIFFERENT_MIN:
            raise ValueError("is not a key: it has too few different characters to be random; a comment begins with #")
        with suppress(too_large):
            return as_text(z85.decode(text.encode()))
    raise ValueError(
        f"is not a key: it has {len(text)} characters, and a key has 44 in base64, or 64 hexadecimal digits"
    )


def is_secret(text: str) -> bool:
    """Return whether a text seems to be the content of a secret file, so that no message may show it."""
    return _LINE_WITH_KEY.search(text) is not None


def as_text(key: bytes) -> str:
    """Return a key in base64."""
    return binascii.b2a_base64(key, newline=False).decode()


def as_bytes(key: str) -> bytes:
    """Return the bytes of a key in base64."""
    return binascii.a2b_base64(key)


def fingerprint(public: str) -> str:
    """Return the beginning of a public key in hexadecimal digits: enough for people to tell keys apart."""
    return as_bytes(public)[:_FINGERPRINT_BYTES].hex()


class Keyring:
    """The keys with which a process connects. Threads may share it, and it can be pickled.

    `own` identifies the process. `servers` are the cluster's public keys: a node listens with one, and there are two
    while the secret is changed. `source` names the origin of the keys in messages: a path, or words such as
    ``the token``. `read` reloads them; None if they never change.
    """

    def __init__(
        self, own: KeyPair, servers: tuple[str, ...], source: str, read: Callable[[], Keyring | None] | None = None
    ) -> None:
        self.own = own
        self.servers = servers
        self.source = source
        self._read = read
        self._secrets: dict[str, KeyPair] = {}
        """All pairs of the cluster secret, by their public keys; empty if this process does not have the secret."""

    @classmethod
    def of_secret(
        cls, pairs: tuple[KeyPair, ...], source: str, read: Callable[[], Keyring | None] | None = None
    ) -> Keyring:
        """Return the keys of a process that has the secret."""
        made = cls(pairs[0], tuple(pair.public for pair in pairs), source, read)
        made._secrets = {pair.public: pair for pair in pairs}
        return made

    def pair_for(self, server: str) -> KeyPair:
        """Return the key pair to present to a node that listens with `server`.

        A process that has the secret presents the pair of `server` itself. The node is sure to accept that one,
        whichever other secrets it has.
        """
        return self._secrets.get(server, self.own)

    @property
    def is_secret(self) -> bool:
        """Whether these are the keys of the nodes."""
        return self.own.public in self.servers

    def read_again(self) -> None:
        """Take the keys that the source has now. While it is missing or half written, the present ones stay."""
        with suppress(ConfigError):
            if self._read is not None and (found := self._read()) is not None:
                # One statement, because other threads use these keys meanwhile.
                self.own, self.servers, self._secrets = found.own, found.servers, found._secrets
