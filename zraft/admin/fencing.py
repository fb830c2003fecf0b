"""Checks fencing tokens: a token is valid until a process presents (*shows*) a higher one for the same name.

The highest token of NAME is the value of the key ``fence/NAME``, in decimal digits. It is read and raised linearizably.
So if two tokens are shown at the same time, the lower one is refused, no matter which nodes are asked.
"""

from zraft.errors import InvalidRequest, OutcomeUnknown, SessionExpired, Unavailable, ZraftError
from zraft.system.clock import monotonic
from zraft.text import one_line
lazy from zraft.client.client import Client

PREFIX = "fence/"
TOKEN_MAX = (1 << 63) - 1


class Fenced(ZraftError):
    """The fencing token is out of date: the store has recorded a higher token for the same name."""

    def __init__(self, name: str, token: int, highest: int) -> None:
        super().__init__(
            f"{one_line(name)}: token {token} is out of date, {highest} is the highest shown; nothing was run, because "
            f"another process has taken over, or the key {PREFIX}{one_line(name)} was imported from another cluster"
        )
        self.highest = highest


def is_fence(key: bytes, value: bytes) -> bool:
    """Return whether an entry has the highest token of some name."""
    return key.startswith(PREFIX.encode()) and value.isdigit()


def show_token(client: Client, name: str, token: int) -> None:
    """Record `token` as the highest fencing token of `name`, so that lower tokens are refused from now on.

    Raises
    ------
    Fenced
        A higher token was already shown.
    InvalidRequest
        The store does not accept the name, or the value of its key is not a token.
    Unavailable
        The store could not be read or changed in time.
    """
    key = PREFIX + name
    until = monotonic() + client.timeout_s
    while monotonic() < until:
        entry = client.kv.entry(key)
        highest = None if entry is None else _parse_token(key, entry.value)
        if highest is not None and highest > token:
            raise Fenced(name, token, highest)
        if highest == token:
            return
        try:
            expected = None if entry is None else entry.mod_revision
            if client.kv.compare_and_set(key, expected, b"%d" % token) is not None:
                return
        except OutcomeUnknown, SessionExpired:
            continue  # Read the key again to see whether it was changed.
    raise Unavailable(
        f"{one_line(name)}: the token could not be shown in time; nothing was run; is a majority up? zraft status"
    )


def _parse_token(key: str, value: bytes) -> int:
    if not value.isdigit() or int(value) > TOKEN_MAX:
        raise InvalidRequest(
            f"{key}: holds {value[:40]!r}, which is not a token; remove it with: zraft kv delete {key}"
        )
    return int(value)
