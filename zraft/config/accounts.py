"""The names in ``gateway.accounts`` and ``--http-account``."""

import pwd
from collections.abc import Iterable

from zraft.errors import ConfigError

ANY = "any"
"""Stands for all accounts of a host."""
KEY = "gateway.accounts"
VARIABLE = "ZRAFT_GATEWAY_ACCOUNTS"
FLAG = "--http-account"


def uid_of(name: str) -> int | None:
    """Return the uid that a name or a number stands for; None if this host has no such account."""
    try:
        return pwd.getpwnam(name).pw_uid
    except KeyError, ValueError:
        return int(name) if name.isascii() and name.isdigit() else None


def name_of(uid: int) -> str:
    """Return the name of an account, or its number if it has none."""
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)


def unknown(names: Iterable[str]) -> list[str]:
    """Return the names for which this host has no account."""
    return [name for name in names if name != ANY and uid_of(name) is None]


def checked(given: Iterable[str] | None) -> tuple[str, ...]:
    """Return the values of the flag, each once; raise `ConfigError` if one is no account of this host."""
    names = tuple(dict.fromkeys(given or ()))
    if missing := unknown(names):
        raise ConfigError(f"{FLAG}: this host has no account {missing[0]!r}; give it one name or uid, or {ANY}")
    return names


def as_flags(names: Iterable[str]) -> list[str]:
    """Return the words of a command line that admit these accounts."""
    return [word for name in names for word in (FLAG, name)]
