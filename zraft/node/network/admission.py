"""Connects a replica's `Access`, which authorizes client keys, to the sockets of its node."""

from collections.abc import Callable, Iterator
from typing import Any

from zraft.machines.keys.commands import Key
from zraft.node.network.transport import Transport
from zraft.replica.requests.access import Access
from zraft.wire.authenticator import EVENTS
from zraft.wire.handshakes import ACCEPTED, UNDECIDED, UNKNOWN

_STATUS = {True: ACCEPTED, False: UNKNOWN, None: UNDECIDED}
"""The answer to the authenticator for each result of `Access.admits`."""


class Admission:
    """Authorizes each connection and each request of a client."""

    def __init__(self, access: Access, transport: Transport, now_ms: Callable[[], float]) -> None:
        self._access = access
        self._transport = transport
        self._now_ms = now_ms
        transport.set_keys(self)

    def admission(self, port: str, key: str) -> int:
        """Return the authenticator's status for a key that connects to `port`: accepted, unknown or undecided."""
        return _STATUS[self._access.admits(key, self._now_ms(), to_events=port == EVENTS)]

    def requests(
        self, count_max: int, is_late: Callable[[], bool]
    ) -> Iterator[tuple[bytes, Any, bytes | None, Key | None]]:
        """Receive client requests, and yield the authorized ones as (client, request, batch, key).

        The key is None for a client that needs none, such as one that has the cluster secret.
        """
        for client, request, batch in self._transport.receive_clients(count_max, is_late):
            if (public := self._transport.key_of(client)) is None:
                yield client, request, batch, None
            elif (key := self._access.check(client, public, request, batch)) is not None:
                yield client, request, batch, key
