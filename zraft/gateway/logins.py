"""Authenticates users: by a certificate, a password, or a token that etcd's clients get for a password.

Clients log in at one gateway and call all. So a token is not stored but signed, with the hash of the user's password
and the gateway's key for the cluster. Gateways with the same users file and the same secret accept each other's tokens,
and a new password revokes them.

Forging a token needs that file, and also that key unless the cluster is unencrypted. With those, an attacker could ask
the nodes directly too.
"""

import hmac
import time
from collections.abc import Callable, Collection, Mapping
from typing import Any

from zraft.config import Config
from zraft.config.secret import keyring_of
from zraft.gateway.settings import Settings
from zraft.gateway.users import ANYBODY, NOBODY, Passwords, User, read_users

TOKEN_S = 3_600
"""A token is valid for this long after it was issued, and at each gateway after its last use there."""
_USED_MAX = 10_000
"""For how many tokens the time of the last use is kept."""


class Logins:
    """Finds the user who sends a request. Without users, all whom `accounts` does not refuse have every right.

    Tokens are signed with `secret` and the user's password hash.
    """

    def __init__(self, users: Mapping[str, User], secret: bytes = b"") -> None:
        self._users = users
        self._secret = secret
        self.passwords = Passwords(users)
        self.on_change: list[Callable[[], None]] = []
        """Called after the users have been replaced."""
        self._used: dict[str, float] = {}
        """When each token was last used; the oldest first."""

    @classmethod
    def of(cls, settings: Settings, config: Config | None = None) -> Logins:
        """Read the file of users; raise `ConfigError` if it is wrong."""
        if settings.users is None:
            return cls({})
        keyring = None if config is None else keyring_of(config)
        # The cluster's id and the gateway's secret key. Each is the word "None" if there is none.
        secret = f"{config and config.cluster_id} {keyring and keyring.own.secret}"
        return cls(read_users(settings.users), secret.encode())

    @property
    def names(self) -> Collection[str]:
        """The names of all users."""
        return self._users.keys()

    def replace(self, users: Mapping[str, User]) -> None:
        """Replace all users, and notify `on_change`. `users` must not be empty."""
        assert users, "without users, everybody could do everything"
        self._users = self.passwords.users = users
        for listener in self.on_change:
            listener()

    def present(self, user: User) -> User | None:
        """Return a user as the users file now defines it; None if it was removed."""
        return self._users.get(user.name) if user.name else user

    def user_of(self, certificate: Any, token: str = "") -> User:
        """Return the user of a token if there is one, or else of a certificate as the `ssl` module gives it."""
        if not self._users:
            return ANYBODY  # A trusted account, a client certificate, or --insecure.
        user = self._owner(token) if token else self._users.get(common_name(certificate))
        return user or NOBODY

    async def log_in(self, name: str, password: str) -> str | None:
        """Return a token; None if name or password are wrong. Raises like `Passwords.user_of`."""
        if await self.passwords.user_of(name, password) is NOBODY:
            return None
        return self._token(name, int(time.time()))

    def _token(self, name: str, made_at: int) -> str:
        """Return the token ``NAME_IN_HEX.TIME.SIGNATURE``."""
        text = f"{name.encode().hex()}.{made_at}"
        key = self._secret + self._users[name].hash.encode()
        return f"{text}.{hmac.digest(key, text.encode(), 'sha256').hex()}"

    def _owner(self, token: str) -> User | None:
        """Return the user of a token, and record its use; None if the token is invalid or has expired."""
        try:
            encoded, seconds, _ = token.split(".")
            name = bytes.fromhex(encoded).decode()
            made_at = int(seconds)
        except ValueError:
            return None
        if name not in self._users or not token.isascii() or not hmac.compare_digest(token, self._token(name, made_at)):
            return None
        now = time.time()
        last_used_at = self._used.pop(token, made_at)  # It is inserted again below, as the newest.
        if now > last_used_at + TOKEN_S:
            return None
        if len(self._used) >= _USED_MAX:
            del self._used[next(iter(self._used))]
        self._used[token] = now
        return self._users[name]


def common_name(certificate: Any) -> str:
    """Return the common name of a client's certificate; empty without one."""
    parts = {} if not certificate else {key: value for part in certificate["subject"] for key, value in part}
    return str(parts.get("commonName", ""))
