"""The keys of clients: registers, lists and revokes them.

`@operation` sends the `Call` that a method returns, and waits. So the user gets an ``X`` where the annotation says
``Call[X]``.
"""

import builtins
from math import ceil

from zraft.client.calls.call import Call
from zraft.client.calls.caller import Caller
from zraft.client.calls.operations import operation
from zraft.client.transactions import raw
from zraft.errors import InvalidRequest, NotFound
from zraft.machines.keys import commands
from zraft.machines.keys.commands import LASTS_MS_MAX, MACHINE, Create, Key, ListKeys, Revoke, encode
from zraft.wire.requests import From


class KeysClient:
    """The keys that may use an encrypted cluster; use it as `Client.keys`, with the secret or an ``admin`` key."""

    def __init__(self, caller: Caller) -> None:
        self._caller = caller

    @operation
    def add(
        self, name: str, public: str, role: str, *, prefix: str | bytes = b"", lasts_s: float | None = None
    ) -> Call[Key]:
        """Register a public key, in base64. With `lasts_s`, it expires after that time by the leader's clock.

        To also generate the key pair and a configuration file for it, use ``zraft key create`` instead.
        """
        if lasts_s is not None and not 0 < lasts_s <= LASTS_MS_MAX // 1_000:
            raise InvalidRequest(f"{lasts_s:g} s: the time must be above 0, and at most {LASTS_MS_MAX // 1_000:,} s")
        command = Create(name, public, role, raw(prefix), ceil((lasts_s or 0) * 1_000))  # 0 ms is no expiry.
        commands.check(command)
        return Call(MACHINE, encode(command), commands.decode_key)

    @operation
    def revoke(self, name: str, public: str = "") -> Call[Key]:
        """Revoke a key, and return it; raise `NotFound` if there is none. `public`, if given, must match too."""
        commands.check_name(name)

        def read(result: bytes) -> Key:
            key: Key | None = commands.decode_key(result)
            if key is None:
                raise NotFound(f"there is no key {name}; see zraft key list")
            return key

        return Call(MACHINE, encode(Revoke(name, public)), read)

    @operation
    def list(self) -> Call[builtins.list[Key]]:
        """Return all keys, by name; tokens are those with the role ``join``."""
        return Call(MACHINE, encode(ListKeys()), commands.decode_keys, From.LEADER)
