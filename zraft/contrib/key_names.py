"""Turns users' text of any length into keys."""

import hashlib

from zraft.client.client import Client
from zraft.client.transactions import raw
from zraft.errors import InvalidRequest


def key_for(client: Client, prefix: str, text: str, *, spare_bytes: int = 0) -> bytes:
    """Return prefix and text as a key. A text that no key can hold, with `spare_bytes` after it, is hashed."""
    limits = client.limits or client.topology().limits
    try:
        key = raw(prefix + text)
    except InvalidRequest:
        return _hashed(prefix, text)
    return key if len(key) + spare_bytes <= limits.key_bytes_max else _hashed(prefix, text)


def _hashed(prefix: str, text: str) -> bytes:
    return raw(f"{prefix}#{hashlib.sha256(text.encode('utf-8', 'surrogatepass')).hexdigest()[:32]}")
