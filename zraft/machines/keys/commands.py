"""Commands and queries of the keys of clients, and their results, all encoded as msgpack.

==========  ==========================================
`Create`    the new `Key`
`Revoke`    the `Key`, or nil if there is none
`Forget`    nil; only the leader may send it
`ListKeys`  a list of `Key`, in the order of their names
==========  ==========================================

Only public keys are in here. The secret half of a key never leaves its file.
"""

import re
from typing import Annotated

import msgspec

from zraft.errors import InvalidRequest, TooLarge
from zraft.machines.kv.commands import printable
from zraft.wire.decoding import lazy_decoder

MACHINE = "zraft/keys"
"""The name under which the keys are mounted. No machine of a user can have a slash in its name."""
MONITOR = "monitor"
READ = "read"
WRITE = "write"
ADMIN = "admin"
JOIN = "join"
ROLES = (MONITOR, READ, WRITE, ADMIN, JOIN)
"""Each of the first four may do what the one before it may, and more. `JOIN` is the role of tokens."""
KEYS_MAX = 10_000
"""How many keys and tokens a cluster may have together."""
PREFIX_BYTES_MAX = 512
LASTS_MS_MAX = 1 << 40
"""The longest lifetime of a key that expires: about 35 years."""
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._@-]{0,63}")
_PUBLIC = re.compile(r"[A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]=")
"""32 bytes in base64, in the one way in which they can be written."""
_Ms = Annotated[int, msgspec.Meta(ge=0, le=1 << 62)]


class Key(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The key of a client, or a token, as the cluster knows it."""

    name: str
    """The name under which the key was added."""
    public: str
    """The public key, in base64."""
    role: str
    """One of ``monitor``, ``read``, ``write``, ``admin``, ``join``."""
    prefix: bytes = b""
    """It may use only the keys of the store that begin with this; empty for all."""
    created_ms: int = 0
    """When it was created, in milliseconds since 1970 by the leader's clock."""
    ends_ms: int = 0
    """When it expires, by the same clock; 0 for never."""


class Create(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=0, forbid_unknown_fields=True):
    """Adds a key; its name and its public key must be new."""

    name: str
    public: str
    role: str
    prefix: bytes = b""
    lasts_ms: _Ms = 0
    """The lifetime of the key; 0 if it never expires."""
    now_ms: _Ms = 0
    """The leader fills in its wall clock. Cluster time would not do: it stands still while there is no leader."""


class Revoke(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1, forbid_unknown_fields=True):
    """Removes a key."""

    name: str
    public: str = ""
    """Only if the name stands for this public key; empty for any."""


class Forget(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=2, forbid_unknown_fields=True):
    """Removes the keys that have expired by this time of the leader's wall clock."""

    now_ms: _Ms


class ListKeys(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=0, forbid_unknown_fields=True):
    """Reads all keys."""


Command = Create | Revoke | Forget
Query = ListKeys

encode = msgspec.msgpack.Encoder().encode
decode_command = lazy_decoder(Command)
decode_query = lazy_decoder(Query)
decode_key = lazy_decoder(Key | None)
decode_keys = lazy_decoder(list[Key])


def check(command: Create) -> None:
    """Raise `InvalidRequest` if no cluster would create this key; also used by the client."""
    check_name(command.name)
    if command.role not in ROLES:
        raise InvalidRequest(f"there is no role {command.role[:80]!a}; choose monitor, read, write or admin")
    if not _PUBLIC.fullmatch(command.public):
        raise InvalidRequest("a public key is 32 bytes in base64")
    if len(command.prefix) > PREFIX_BYTES_MAX:
        raise TooLarge(f"the prefix has {len(command.prefix):,} bytes; the limit is {PREFIX_BYTES_MAX}")
    if command.lasts_ms > LASTS_MS_MAX:
        raise TooLarge(f"a key or token with an end lasts at most {LASTS_MS_MAX // 1_000:,} s")


def check_name(name: str) -> None:
    """Raise `InvalidRequest` if no key can have this name."""
    if not _NAME.fullmatch(name):
        raise InvalidRequest(
            f"{name[:80]!a} is no name for a key: begin with a letter or digit, and use up to 64 of A-Z a-z 0-9 . _ @ -"
        )


def stamped(command: bytes, now_ms: int) -> bytes:
    """Return a command as the leader proposes it: a `Create` with the time, anything else unchanged."""
    decoded = _decoded(command)
    return encode(msgspec.structs.replace(decoded, now_ms=now_ms)) if isinstance(decoded, Create) else command


def describe(command: bytes) -> str:
    """Describe a command on one line; never raises."""
    match _decoded(command):
        case Create(name=name, role=role, prefix=prefix):
            return f"create {_shown(name.encode())}: {_shown(role.encode())}" + (f" {_shown(prefix)}" if prefix else "")
        case Revoke(name=name):
            return f"revoke {_shown(name.encode())}"
        case Forget():
            return "forget what has expired"
    return f"not a command of {MACHINE} ({len(command)} B)"


def _decoded(command: bytes) -> Command | None:
    try:
        decoded: Command = decode_command(command)
    except msgspec.MsgspecError, ValueError:
        return None
    return decoded


def _shown(text: bytes) -> str:
    return printable(text[:64])
