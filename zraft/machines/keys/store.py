"""The state machine ``zraft/keys``: the public keys of clients, and the role of each."""

from collections.abc import Collection, Iterable, Iterator

import msgspec

from zraft.errors import InvalidRequest
from zraft.machines.keys import commands
from zraft.machines.keys.commands import JOIN, KEYS_MAX, Create, Key, Revoke
from zraft.machines.machine import Applied

_KEYS_PER_CHUNK = 500
_encode = commands.encode


class Keys:
    """The keys of clients, and the tokens with which nodes join. It is `Numbering`, to learn of a recovery by `leap`.

    *The secret* is the shared secret of the nodes. It may do everything, and is not stored here.
    """

    def __init__(self) -> None:
        self.by_public: dict[str, Key] = {}
        """In the order in which they were created."""
        self._by_name: dict[str, Key] = {}
        self.next_end_ms = 0
        """When the next key expires; 0 if none does."""

    def is_revoked(self, key: Key | None) -> bool:
        """Return whether the key of a request that has waited is gone by now. None stands for the secret."""
        return key is not None and self.by_public.get(key.public) != key

    def apply(self, command: bytes, at: Applied) -> bytes:
        """Carry out a `commands.Command`."""
        try:
            decoded = commands.decode_command(command)
        except (msgspec.MsgspecError, ValueError) as error:
            raise InvalidRequest(f"not a command of {commands.MACHINE}") from error
        if isinstance(decoded, Create):
            return _encode(self._create(decoded))
        if isinstance(decoded, Revoke):
            return _encode(self._revoke(decoded))
        if at.session:
            raise InvalidRequest("only the leader decides what has expired")
        # The command is `Forget`. A key whose `ends_ms` is 0 never expires.
        self._keep([key for key in self.by_public.values() if not 0 < key.ends_ms <= decoded.now_ms])
        return _encode(None)

    def _create(self, command: Create) -> Key:
        commands.check(command)
        if command.name in self._by_name:
            raise InvalidRequest(f"there is a key {command.name} already; choose another name, or revoke that key")
        if command.public in self.by_public:
            raise InvalidRequest(f"that is the public key of {self.by_public[command.public].name}; make a new pair")
        if len(self.by_public) >= KEYS_MAX:
            raise InvalidRequest(f"a cluster has at most {KEYS_MAX:,} keys and tokens; revoke some")
        ends_ms = command.now_ms + command.lasts_ms if command.lasts_ms else 0
        key = Key(command.name, command.public, command.role, command.prefix, command.now_ms, ends_ms)
        self.by_public[key.public] = self._by_name[key.name] = key
        if ends_ms and (not self.next_end_ms or ends_ms < self.next_end_ms):
            self.next_end_ms = ends_ms
        return key

    def _revoke(self, command: Revoke) -> Key | None:
        key = self._by_name.get(command.name)
        if key is None or command.public not in ("", key.public):
            return None
        del self.by_public[key.public], self._by_name[key.name]
        if key.ends_ms:
            self._find_next_end()
        return key

    def _keep(self, keys: list[Key]) -> None:
        self.by_public = {key.public: key for key in keys}
        self._by_name = {key.name: key for key in keys}
        self._find_next_end()

    def _find_next_end(self) -> None:
        self.next_end_ms = min((key.ends_ms for key in self.by_public.values() if key.ends_ms), default=0)

    def query(self, query: bytes) -> bytes:
        """Answer `commands.ListKeys`."""
        try:
            commands.decode_query(query)
        except (msgspec.MsgspecError, ValueError) as error:
            raise InvalidRequest(f"not a query of {commands.MACHINE}") from error
        return _encode([self._by_name[name] for name in sorted(self._by_name)])

    def leap(self, by: int) -> None:
        """Forget all tokens: each is worth the secret, and its revocation may be among the entries that were lost."""
        self._keep([key for key in self.by_public.values() if key.role != JOIN])

    def drop_all(self, *, but: Collection[str] = ()) -> list[Key]:
        """Forget all tokens, and all keys `but` those with these names; return the forgotten keys, sorted by name.

        Raises `InvalidRequest`, and forgets nothing, if no key has one of the names.
        """
        keys = {name: key for name, key in sorted(self._by_name.items()) if key.role != JOIN}
        if unknown := [name for name in but if name not in keys]:
            known = f"the keys are {', '.join(keys)}" if keys else "there are no keys"
            raise InvalidRequest(f"cannot keep the client key {unknown[0]!r}, since there is no such key; {known}")
        dropped = [key for name, key in keys.items() if name not in but]
        self._keep([key for key in self.by_public.values() if key.name in but])
        return dropped

    def snapshot(self) -> Iterator[bytes]:
        """Return the keys as of this call."""
        keys = list(self.by_public.values())
        return (_encode(keys[first : first + _KEYS_PER_CHUNK]) for first in range(0, len(keys), _KEYS_PER_CHUNK))

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the keys by those of a snapshot."""
        self._keep([key for chunk in chunks for key in commands.decode_keys(chunk)])
