"""Decides which connections a gateway without users trusts: those of its own account, of root, and of named accounts.

A connection is judged once, when it is accepted. The result is its *refusal*: the text with which all its requests are
answered, except those for the probes and the metrics. A trusted connection has an empty refusal.
"""

import asyncio
import os
import shlex
import socket
import subprocess
import time
from collections.abc import Coroutine, Sequence
from typing import Any

from loguru import logger

from zraft.config import accounts
from zraft.config.endpoints import is_loopback
from zraft.system.peer_accounts import Address, Kernel, Listing

_TO_OTHER_HOSTS = (
    "this gateway has no users, and cannot tell the account of a client on another host or in another container."
    f" Even {accounts.FLAG} {accounts.ANY} admits only its own host. To let others in, start zraft gateway with --cert,"
    " --key and --users; or with --insecure, if you trust all who can reach it"
)


class Accounts:
    """Judges the connections to `listener`.

    `names` are the accounts to trust besides root, this process's own, and the one that has run sudo. A refusal quotes
    `command`, which starts this gateway again.
    """

    def __init__(self, listener: socket.socket, names: Sequence[str], command: str) -> None:
        self._names = names
        self._command = command
        self._port = listener.getsockname()[1]
        self._own = {0, os.geteuid(), accounts.uid_of(os.environ.get("SUDO_UID", "0"))}
        self._refusals: dict[int, str] = {}
        """The refusal of each uid that has connected, since the lookup of a name can be slow."""
        self._kernel: Kernel | None
        try:
            self._kernel = Kernel(listener)
        except OSError:
            self._kernel = None
        self._lsof = asyncio.Lock()
        self._listing: Listing | None = None
        self._listed_at = 0.0
        """When the newest run of ``lsof`` began."""

    def refusal_of(self, connection: asyncio.BaseTransport) -> str | Coroutine[Any, Any, str]:
        """Return the refusal of a new connection; if that takes a while, return a coroutine for it."""
        client = connection.get_extra_info("peername")
        server = connection.get_extra_info("sockname")
        if client is None or server is None:
            return self._to_unknown()
        if accounts.ANY in self._names and _is_local(client, server):
            return ""
        if self._kernel is not None:
            return self._judge(self._kernel.account_of(client, server), connection, client, server)
        return self._ask_lsof(connection, client, server) if _is_local(client, server) else _TO_OTHER_HOSTS

    def close(self) -> None:
        """Release what the lookup holds."""
        if self._kernel is not None:
            self._kernel.close()

    async def _ask_lsof(self, connection: asyncio.BaseTransport, client: Address, server: Address) -> str:
        """Return the refusal. Only one ``lsof`` runs at a time, for all connections that were accepted before it."""
        accepted_at = time.monotonic()
        async with self._lsof:
            if self._listed_at <= accepted_at:
                self._listed_at = time.monotonic()
                self._listing = None
                try:
                    self._listing = await asyncio.to_thread(Listing, self._port)
                except (OSError, subprocess.TimeoutExpired) as error:
                    logger.warning("cannot tell the account of a client, since lsof has failed: {}", error)
            uid = None if self._listing is None else self._listing.account_of(client, server)
        return self._judge(uid, connection, client, server)

    def _judge(self, uid: int | None, connection: asyncio.BaseTransport, client: Address, server: Address) -> str:
        """Return the refusal of a connection whose addresses the account `uid` was found to have."""
        if uid is None or _has_ended(connection):
            return self._to_unknown() if _is_local(client, server) else _TO_OTHER_HOSTS
        if uid not in self._refusals:
            is_trusted = uid in self._own or accounts.ANY in self._names or uid in map(accounts.uid_of, self._names)
            self._refusals[uid] = "" if is_trusted else self._to_account(accounts.name_of(uid))
        return self._refusals[uid]

    def _to_account(self, name: str) -> str:
        missing = accounts.unknown(self._names)  # The flag would refuse them.
        advice = self._advice([*(each for each in self._names if each not in missing), name])
        return f"this gateway does not trust the account {name}. To admit it, {advice}"

    def _to_unknown(self) -> str:
        advice = self._advice([accounts.ANY])
        return f"this gateway cannot tell which account has connected. To admit all accounts of its host, {advice}"

    def _advice(self, names: Sequence[str]) -> str:
        command = f"{self._command} {shlex.join(accounts.as_flags(names))}"
        return (
            f"add {names[-1]} to {accounts.KEY} in its configuration, and restart it, as with zraft cluster restart."
            f" Or start it again as {accounts.name_of(os.geteuid())}, with the variables of its last start: {command}"
        )


def _is_local(client: Address, server: Address) -> bool:
    """Return whether the addresses of a connection show that its client is on this host."""
    return bool(client[0] == server[0]) or is_loopback(client[0].removeprefix("::ffff:"))


def _has_ended(connection: asyncio.BaseTransport) -> bool:
    """Return whether a connection was reset. Another account's may have its addresses by now."""
    if connection.is_closing():
        return True
    return bool(connection.get_extra_info("socket").getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))
