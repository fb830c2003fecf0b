"""The users of a gateway: their rights, the file that names them, and their passwords.

The file has a line for each user:

    NAME RIGHT HASH [PREFIX ...]

RIGHT is ``read``, ``write`` or ``administer``; ``zraft gateway --hash-password`` prints a HASH. With prefixes, the user
gets only the keys that begin with one of them.
"""

import asyncio
import hashlib
import hmac
import re
import secrets
from collections.abc import Mapping
from enum import IntEnum
from pathlib import Path
from typing import NamedTuple

from zraft.config.environment import read_text
from zraft.errors import ConfigError, Unavailable
from zraft.gateway.ui.key_list import typed
from zraft.machines.keys.commands import PREFIX_BYTES_MAX
from zraft.machines.kv import commands

PASSWORD_BYTES_MAX = 1_024
CHECKS_MAX = 20
"""How many different passwords may wait for their check: about a second of work."""
_COST = 1 << 14
"""scrypt's N. With the next two parameters, a check takes 16 MiB and some 50 ms."""
_BLOCK = 8
"""scrypt's r."""
_PARALLEL = 1
"""scrypt's p."""
_KNOWN_MAX = 1_000
"""How many verified passwords are cached, so that not every request spends 50 ms on the check.

They are kept as hashes, with a key of this process.
"""
_LINE = re.compile(r"(?P<name>[^\s:#]+)\s+(?P<right>read|write|administer)\s+(?P<hash>scrypt\$\S+)(?P<prefixes>\s.*)?")


class Right(IntEnum):
    """What a user may do; each right includes those before it."""

    NONE = 0
    """Ask whether the gateway and its node work."""
    READ = 1
    WRITE = 2
    """Change replicated data."""
    ADMINISTER = 3
    """Change the cluster: cut links, kill and pause nodes, move leadership."""


class User(NamedTuple):
    """One line of the file of users."""

    right: Right
    hash: str = ""
    name: str = ""
    prefixes: tuple[bytes, ...] = ()
    """If there are any, it gets only the keys that begin with one of them."""

    @property
    def in_store(self) -> commands.User | None:
        """The user as the nodes record it; None if its name is empty or too long for them."""
        return commands.User(self.name, self.prefixes) if 0 < len(self.name) <= commands.USER_NAME_MAX else None


NOBODY = User(Right.NONE)
"""An unauthenticated client of a gateway with users, or an untrusted one of a gateway without."""
ANYBODY = User(Right.ADMINISTER)
"""A trusted client of a gateway without users."""


def hash_password(password: str) -> str:
    """Return what the file of users has for this password."""
    if not 0 < len(password.encode()) <= PASSWORD_BYTES_MAX:
        raise ConfigError(f"a password has 1 to {PASSWORD_BYTES_MAX:,} bytes")
    salt = secrets.token_bytes(16)
    return f"scrypt${salt.hex()}${_scrypt(password, salt).hex()}"


def read_users(path: Path) -> dict[str, User]:
    """Read a file of users; raise `ConfigError` with all lines that are wrong."""
    users: dict[str, User] = {}
    mistakes = []
    content = read_text(path, "the file of users", once=True)
    for number, line in enumerate(content.splitlines(), 1):
        text = line.strip()
        if not text or text.startswith("#"):
            continue
        match = _LINE.fullmatch(text)
        if match is None or not _is_hash(match["hash"]):
            mistakes.append(
                f"{path}:{number}: must be NAME, then read, write or administer, then what --hash-password prints"
            )
        elif match["name"] in users:
            mistakes.append(f"{path}:{number}: {match['name']} has a line already; remove one of them")
        else:
            words = (match["prefixes"] or "").split()
            user = User(Right[match["right"].upper()], match["hash"], match["name"], tuple(map(typed, words)))
            users[user.name] = user
            if mistake := _about_prefixes(user, words):
                mistakes.append(f"{path}:{number}: {mistake}")
    if not users and not mistakes:
        mistakes.append(f"{path}: has no user; add a line with NAME, RIGHT and HASH")
    if mistakes:
        raise ConfigError(*mistakes)
    return users


def _about_prefixes(user: User, words: list[str]) -> str:
    """Return what is wrong with the prefixes of a user; empty if nothing is."""
    if not words:
        return ""
    if user.right is Right.ADMINISTER:
        return "a user with prefixes has the right read or write; administer reaches all keys"
    if suspect_words := [word for word in words if word[0] in "#'\"" or word[-1] in ",*" or _is_hash(word)]:
        return (
            f"{suspect_words[0][:40]} is no plain prefix; separate prefixes by blanks, without quotes, commas,"
            " stars or a comment, and write such a character in a prefix as \\xNN"
        )
    if len(words) > commands.USER_PREFIXES_MAX or max(map(len, user.prefixes)) > PREFIX_BYTES_MAX:
        return f"a user has at most {commands.USER_PREFIXES_MAX} prefixes, of at most {PREFIX_BYTES_MAX} bytes"
    return "" if user.in_store else f"a user with prefixes has a name of at most {commands.USER_NAME_MAX} characters"


def _is_hash(text: str) -> bool:
    return re.fullmatch(r"scrypt\$[0-9a-f]{32}\$[0-9a-f]{64}", text) is not None


def _scrypt(password: str, salt: bytes) -> bytes:
    return hashlib.scrypt(password.encode(), salt=salt, n=_COST, r=_BLOCK, p=_PARALLEL, dklen=32)


class Passwords:
    """Checks passwords, one at a time, in a thread."""

    def __init__(self, users: Mapping[str, User]) -> None:
        self.users = users
        self._key = secrets.token_bytes(32)
        self._known: dict[bytes, None] = {}
        """Names and passwords that were right, as hashes."""
        self._checks: dict[bytes, asyncio.Task[User]] = {}
        """The checks that run or wait, by the same hashes. Requests with the same name and password share one."""
        self._turn = asyncio.Lock()

    async def user_of(self, name: str, password: str) -> User:
        """Return the user; `NOBODY` if name or password are wrong. An unknown name takes as long as a known one.

        Raises
        ------
        Unavailable
            Too many other passwords wait for their check. One that was right before never waits.
        """
        user = self.users.get(name)
        # The user's stored hash is part of it, so that a new password in the file invalidates the cache.
        login_hash = hmac.digest(self._key, f"{user and user.hash} {name}\0{password}".encode(), "sha256")
        if user is not None and login_hash in self._known:
            return user
        if login_hash not in self._checks:
            if len(self._checks) >= CHECKS_MAX:
                raise Unavailable(f"{CHECKS_MAX} passwords wait for their check already; try again")
            self._checks[login_hash] = asyncio.create_task(self._check(user, password, login_hash))
        verified = await asyncio.shield(self._checks[login_hash])
        present = self.users.get(name, NOBODY)  # The file may have changed meanwhile.
        return present if verified.hash == present.hash else NOBODY

    async def _check(self, user: User | None, password: str, seen: bytes) -> User:
        """Verify a password, and cache a success under `seen`. An unknown user is checked against a dummy hash."""
        known = user or User(Right.NONE, f"scrypt${'0' * 32}${'0' * 64}")
        _, salt, expected = known.hash.split("$")
        try:
            async with self._turn:
                found = await asyncio.to_thread(_scrypt, password[:PASSWORD_BYTES_MAX], bytes.fromhex(salt))
        finally:
            del self._checks[seen]
        if user is None or not hmac.compare_digest(found.hex(), expected):
            return NOBODY
        if len(self._known) >= _KNOWN_MAX:
            self._known.clear()
        self._known[seen] = None
        return user
