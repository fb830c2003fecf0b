"""Commands and queries of the key-value store, and their results, all encoded as msgpack.

====================  ==============================================================
`Put`                 the new revision, an int
`Delete`              a `Deleted`
`CompareAndSet`       the new revision, or nil if the key is not as expected
`SetLimits`           nil; only the leader may send it
`Get`                 a `KeyValue`, or nil if the key does not exist
`List`                a `Page`
====================  ==============================================================

These need feature level 1 (`zraft.machines.feature_level`); their results carry revision and term:

====================  ==============================================================
`Transaction`         a `TransactionResult`
`Compact`             a `Done`
`Grant`, `Revoke`     a `Done`
`SetHistoryLimit`     nil; only the leader may send it
`Sweep`               nil; only the leader may send it
`Range`               a `Found`
`ListLeases`          a `Leases`
====================  ==============================================================

`SetQuota` needs feature level 3. Its result is nil, and only the leader may send it.

From feature level 6 on, a command or query may name the `User` of a gateway for whom it is sent. And there are:

====================  ==============================================================
`Expiring`            the result of its write
`Increment`           the new number
`TimeLeft`            milliseconds, or nil if the key is missing or has no TTL
`Expire`              nil; only the leader may send it
====================  ==============================================================

Every node keeps the results of commands with the session, so they must stay small. The first four hold no values, and
`zraft.machines.kv.cost_estimate` limits what a transaction reads.

An unknown field makes a command invalid. If an older version ignored the field, its state would differ from that of a
newer one.
"""

from collections.abc import Callable
from enum import IntEnum
from operator import attrgetter
from typing import Annotated

import msgspec

from zraft.errors import EmptyKey, TooLarge

MACHINE = "kv"
"""The name under which the key-value store is mounted."""
KEY_BYTES_MAX = 4_096
"""Default limit for keys, until the log has a `SetLimits`."""
VALUE_BYTES_MAX = 1 << 20
"""Default limit for values, until the log has a `SetLimits`."""
KEY_BYTES_HIGHEST = 1 << 16
"""The highest limit for keys that a configuration can set. No store contains a longer key."""
VALUE_BYTES_HIGHEST = 8 << 20
"""The same for values."""
PAGE_BYTES_MAX = 1 << 20
"""A `Page` ends with the entry that reaches this size."""


class Put(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=0, forbid_unknown_fields=True):
    """Sets a key to a value."""

    key: bytes
    value: bytes


class Delete(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1, forbid_unknown_fields=True):
    """Removes a key; changes nothing if the key does not exist."""

    key: bytes


class CompareAndSet(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=2, forbid_unknown_fields=True):
    """Sets or removes a key if it is as expected; otherwise changes nothing."""

    key: bytes
    expected: bytes | Annotated[int, msgspec.Meta(ge=1)] | None
    """Bytes: the value must be equal. A number: `KeyValue.mod_revision` must be equal. None: the key must not exist."""
    value: bytes | None
    """The new value; None removes the key. Must not be None if `expected` is None (`EMPTY_CONDITION`)."""


class SetLimits(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=3, forbid_unknown_fields=True):
    """Sets the limits for the keys and values of later commands; existing entries stay.

    A leader proposes this when its configuration differs from the limits in effect. The log then determines which
    commands are refused.
    """

    key_bytes_max: Annotated[int, msgspec.Meta(ge=1)]
    value_bytes_max: Annotated[int, msgspec.Meta(ge=1)]


class Get(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=0, forbid_unknown_fields=True):
    """Reads one entry."""

    key: bytes


class List(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1, forbid_unknown_fields=True):
    """Reads entries in key order, one page at a time."""

    prefix: bytes
    """Only keys that start with this."""
    after: bytes = b""
    """Only keys after this one: the last key of the previous page."""
    limit: Annotated[int, msgspec.Meta(ge=0)] = 0
    """Maximum number of entries; 0 for as many as fit on a page."""


class KeyValue(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One entry of the store.

    Notes
    -----
    The store leaves out the last fields where they are 0, as older versions do.
    """

    key: bytes
    value: bytes
    create_revision: int
    """The store's revision when the key was created."""
    mod_revision: int
    """The store's revision when the value was last set."""
    version: int
    """How often the value was set since the key was created, including the first time."""
    lease: int = 0
    """The lease to which it is attached; 0 for none."""
    deadline_ms: int = 0
    """The cluster time at which its TTL ends; 0 for none."""


class Deleted(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The result of `Delete`."""

    existed: bool
    revision: int
    """The store's revision afterwards."""


class Page(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The result of `List`."""

    entries: list[KeyValue]
    revision: int
    """The store's revision when the page was read."""
    more: bool
    """Whether more entries follow; read them with `after`."""
    expired_ms: int = 0
    """As in `Found`."""


# -- feature level 1 ---------------------------------------------------------------------------------------------------

OPERATIONS_MAX = 128
"""Maximum number of conditions, and of operations in each branch of a transaction, nested ones included."""
CHANGES_MAX = 10_000
"""Maximum number of leases in a `KeepAlive`, and of ranges in a `Watch`.

Below feature level 3, it also limits the keys that one command changes, a condition compares, or a lease has.
"""
READ_BYTES_MAX = 1 << 20
"""How much a transaction may read below feature level 3."""
SORTED_MAX = 10_000
"""Below feature level 3: the most keys that a range in a transaction may sort by anything but the key."""
EXAMINED_MAX = 250_000
"""How many keys a transaction may look at, and a query may sort.

All other requests wait while one of these is carried out.
"""
STORE_BYTES_MAX = 1 << 30
"""The quota that a leader proposes by default."""
HISTORY_BYTES_MAX = 64 << 20
"""Default limit of the history, until the log has a `SetHistoryLimit`."""
USER_NAME_MAX = 256
"""Maximum length of the name of a `User`."""
USER_PREFIXES_MAX = 64
"""Maximum number of its prefixes."""
LEASE_S_MIN = 2
"""A shorter lease is granted for this time."""
LEASE_S_MAX = 9_000_000_000
"""A longer lease is refused."""
_U63 = msgspec.Meta(ge=0, le=(1 << 63) - 1)
_Number = Annotated[int, _U63]


class Field(IntEnum):
    """A field of an entry, to sort by or to compare."""

    KEY = 0
    VERSION = 1
    CREATED = 2
    CHANGED = 3
    VALUE = 4
    LEASE = 5


class Relation(IntEnum):
    """How a field must compare."""

    EQUAL = 0
    GREATER = 1
    LESS = 2
    NOT_EQUAL = 3


class Range(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=2, forbid_unknown_fields=True):
    """Reads the entries of a range of keys, all as of one revision. It can also be an operation of a transaction."""

    key: bytes
    """The first key."""
    end: bytes | None = None
    """The first key after the range; None for `key` alone, empty for all keys from `key` on."""
    revision: _Number = 0
    """Read the store as it was then; 0 for its present state."""
    limit: _Number = 0
    """Maximum number of entries; 0 for no limit. A node sends one page at a time, and `kv.read` fetches all."""
    order: Field = Field.KEY
    """Sort by this. Any other order than `Field.KEY` needs a range of at most 250,000 keys."""
    descending: bool = False
    keys_only: bool = False
    """Leave out the values."""
    count_only: bool = False
    """Return no entries."""
    uncounted: bool = False
    """Return 0 as the count: for all pages but the first."""
    changed: tuple[_Number, _Number] = (0, 0)
    """Return only entries whose `mod_revision` lies between these, both included; 0 for no bound."""
    created: tuple[_Number, _Number] = (0, 0)
    """The same for `create_revision`."""


REVISION = Range(b"\0", count_only=True, uncounted=True)
"""The query whose answer tells only the store's revision."""


class Found(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The result of `Range`."""

    entries: list[KeyValue]
    """A `KeyValue` for each key that was read."""
    count: int
    """How many keys the range has, with those that limit and bounds leave out."""
    more: bool
    """Whether entries were left out because of the limit or the size."""
    next: bytes | None
    """Where the next page begins, or ends if descending; None if there is none, or if it is not sorted by key."""
    revision: int
    """The store's revision when this was read."""
    term: int
    expired_ms: int = 0
    """Keys with a deadline up to this time were hidden.

    Later pages name a revision, so their reader must hide such keys.
    """


class Write(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=10, forbid_unknown_fields=True):
    """Sets a key, in a transaction."""

    key: bytes
    value: bytes = b""
    lease: _Number = 0
    """Attach the key to this lease, and detach it from another one."""
    previous: bool = False
    """Return the entry as it was before."""
    keep_value: bool = False
    """Change only the lease; the key must exist."""
    keep_lease: bool = False
    """Change only the value; the key must exist."""


class Remove(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=11, forbid_unknown_fields=True):
    """Removes a range of keys, in a transaction."""

    key: bytes
    end: bytes | None = None
    """As in `Range`."""
    previous: bool = False
    """Return the entries."""


class Condition(msgspec.Struct, frozen=True, array_like=True, gc=False, forbid_unknown_fields=True):
    """Compares a field of an entry. A key that does not exist has no value, and 0 in all other fields."""

    key: bytes
    field: Field
    relation: Relation
    operand: _Number | bytes
    """Bytes for VALUE, a number for all others."""
    end: bytes | None = None
    """With a range as in `Range`, all entries in it must compare so."""


class Transaction(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=4, forbid_unknown_fields=True):
    """Carries out one of two lists of operations, in one revision, after all conditions have been compared."""

    conditions: list[Condition]
    then: list[Operation]
    """If all conditions hold."""
    otherwise: list[Operation]


Operation = Range | Write | Remove | Transaction


class Written(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=0):
    """The result of `Write`."""

    previous: KeyValue | None
    revision: int


class Removed(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1):
    """The result of `Remove`."""

    count: int
    previous: list[KeyValue]
    revision: int


class Read(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=2):
    """The result of a `Range` in a transaction."""

    found: Found


class TransactionResult(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=3):
    """The result of a transaction."""

    succeeded: bool
    """Whether all conditions held."""
    results: list[Written | Removed | Read | TransactionResult]
    """One for each operation that was carried out."""
    revision: int
    """The store's revision after the transaction."""
    term: int


class Compact(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=5, forbid_unknown_fields=True):
    """Forgets what entries were before a revision."""

    revision: _Number


class Grant(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=6, forbid_unknown_fields=True):
    """Creates a lease: its keys are removed when it was not kept alive for its time to live."""

    lease: Annotated[int, msgspec.Meta(ge=1, le=(1 << 63) - 1)]
    """Its number, chosen by the client."""
    seconds: _Number
    """Its time to live."""


class Revoke(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=7, forbid_unknown_fields=True):
    """Ends a lease and removes its keys, in one revision. The leader proposes it for a lease that has expired."""

    lease: _Number


class SetHistoryLimit(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=8, forbid_unknown_fields=True):
    """Sets how much history is kept, as `SetLimits` does for keys and values."""

    bytes_max: _Number


class Sweep(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=9, forbid_unknown_fields=True):
    """Frees some memory of a history that is no longer needed."""


class SetQuota(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=12, forbid_unknown_fields=True):
    """Sets how much the store and the catalog may hold, as `SetLimits` does for keys and values."""

    bytes_max: Annotated[int, msgspec.Meta(ge=1, le=(1 << 63) - 1)]


class Done(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The result of `Compact`, `Grant` and `Revoke`."""

    revision: int
    term: int
    seconds: int = 0
    """For `Grant`: the time to live."""


class ListLeases(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=3, forbid_unknown_fields=True):
    """Reads one lease with its keys, or the numbers of all leases."""

    lease: _Number = 0
    """0 for all."""


LEASE_TIMES = "kv/leases"
"""In place of a machine, for queries that the leader answers from what it alone knows: how long leases still last."""


class KeepAlive(msgspec.Struct, frozen=True, array_like=True, gc=False, forbid_unknown_fields=True):
    """Gives leases their full time again, or only asks how long they last; the result is a list of milliseconds.

    It is -1 for a lease that has expired or was revoked.
    """

    leases: Annotated[list[int], msgspec.Meta(max_length=CHANGES_MAX)]
    renews: bool = True


CHANGES = "kv/changes"
"""In place of a machine, for queries that any node answers as soon as there is a change."""


class Watch(msgspec.Struct, frozen=True, array_like=True, gc=False, forbid_unknown_fields=True):
    """Waits for changes of some keys; the result is a `News`.

    Each answer says where to go on. So a client misses nothing and gets nothing twice, on any node,
    and a node buffers nothing for a slow client.
    """

    first: _Number
    """The first revision that is wanted; 0 for the next one."""
    ranges: Annotated[list[tuple[bytes, bytes]], msgspec.Meta(max_length=CHANGES_MAX)]
    """Ranges of keys, in order and without an overlap: the first key, and the end; only the last end may be empty."""
    previous: bool = False
    """Return entries as they were before, too, as far as they are known."""


class WatchRest(Watch, frozen=True):
    """Asks for more of a revision after a `News.part`.

    It is no field of `Watch`, which version 0.2.0 would then refuse.
    """

    known: _Number = 0
    """How many changes of the first revision the client has."""


SORT_KEYS: dict[Field, Callable[[KeyValue], int | bytes]] = {
    Field.KEY: attrgetter("key"),
    Field.VERSION: attrgetter("version"),
    Field.CREATED: attrgetter("create_revision"),
    Field.CHANGED: attrgetter("mod_revision"),
    Field.VALUE: attrgetter("value"),
    Field.LEASE: attrgetter("lease"),
}
"""By what to sort entries for each order of a `Range`."""


class Change(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One change of a key, as a watch yields it."""

    entry: KeyValue
    """The new entry. After a removal, it has only the key, and the revision of the removal as `mod_revision`."""
    removed: bool
    """Whether the key was deleted."""
    previous: KeyValue | None
    """The entry before the change, if the watch has ``previous=True`` and that entry is known."""


class News(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The result of `Watch`."""

    changes: list[Change]
    """All changes of the watched keys from the requested revision up to `next`, in order; only whole revisions."""
    next: int
    """The first revision that is wanted next."""
    compacted: int
    """The first revision that is still known, if the one asked for is not; otherwise 0."""
    term: int
    part: list[Change] = []
    """Instead of `changes` and `compacted`: some changes of revision `next`, which is too long for one answer.

    See `WatchRest`.
    """


class Leases(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The result of `ListLeases`."""

    leases: list[int]
    """Their numbers, in the order in which they were granted."""
    seconds: int
    """For one lease: its time to live when it was granted."""
    keys: list[bytes]
    """For one lease: its keys, in order."""
    revision: int
    term: int


class User(msgspec.Struct, frozen=True, array_like=True, gc=False, forbid_unknown_fields=True):
    """A user of a gateway. Its leases record its name."""

    name: Annotated[str, msgspec.Meta(min_length=1, max_length=USER_NAME_MAX)]
    prefixes: Annotated[tuple[bytes, ...], msgspec.Meta(max_length=USER_PREFIXES_MAX)] = ()
    """If there are any, the user is confined to them, as a key is to its prefix."""


class _ForUser(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=13, forbid_unknown_fields=True):
    """A command, query or `KeepAlive` that a gateway sends for a user."""

    user: User
    asked: msgspec.Raw


class Expiring(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=14, forbid_unknown_fields=True):
    """Carries out a write, and gives the keys that it sets a TTL."""

    ttl_ms: Annotated[int, msgspec.Meta(ge=0, le=LEASE_S_MAX * 1_000)]
    """0 for none."""
    write: Put | CompareAndSet | Transaction


class Increment(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=15, forbid_unknown_fields=True):
    """Adds to the decimal number that is the value of a key; a missing key counts as 0. Its lease and its TTL stay."""

    key: bytes
    by: Annotated[int, msgspec.Meta(ge=-(1 << 63), le=(1 << 63) - 1)]
    ttl_ms: Annotated[int, msgspec.Meta(ge=0, le=LEASE_S_MAX * 1_000)]
    """For a key that this creates; 0 for none."""


class TimeLeft(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=16, forbid_unknown_fields=True):
    """Asks how long a key still lasts. It is a command, since only those have the cluster's time."""

    key: bytes


class Expire(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=17, forbid_unknown_fields=True):
    """Removes some keys whose TTL has ended, in one revision."""


COUNTS = range(-(1 << 63), 1 << 63)
"""The range of the values that an `Increment` accepts and produces."""

Command = (
    Put
    | Delete
    | CompareAndSet
    | SetLimits
    | Transaction
    | Compact
    | Grant
    | Revoke
    | SetHistoryLimit
    | Sweep
    | SetQuota
    | Expiring
    | Increment
    | TimeLeft
    | Expire
)
Query = Get | List | Range | ListLeases
"""Put, Delete, CompareAndSet, SetLimits, Get and List work at every feature level. All others need level 1."""

encode = msgspec.msgpack.Encoder().encode
decode_command = msgspec.msgpack.Decoder(Command).decode
decode_query = msgspec.msgpack.Decoder(Query).decode
decode_revision = msgspec.msgpack.Decoder(int).decode
decode_swapped = msgspec.msgpack.Decoder(int | None).decode
decode_deleted = msgspec.msgpack.Decoder(Deleted).decode
decode_entry = msgspec.msgpack.Decoder(KeyValue | None).decode
decode_page = msgspec.msgpack.Decoder(Page).decode
decode_found = msgspec.msgpack.Decoder(Found).decode
decode_transaction = msgspec.msgpack.Decoder(TransactionResult).decode
decode_done = msgspec.msgpack.Decoder(Done).decode
decode_keep_alive = msgspec.msgpack.Decoder(KeepAlive).decode
decode_watch = msgspec.msgpack.Decoder(WatchRest).decode
decode_news = msgspec.msgpack.Decoder(News).decode
decode_times = msgspec.msgpack.Decoder(list[int]).decode
decode_leases = msgspec.msgpack.Decoder(Leases).decode
_decode_for_user = msgspec.msgpack.Decoder(_ForUser).decode
_FOR_USER = b"\x93\x0d"
"""How a `_ForUser` begins: an array of three, and its tag."""

UNKNOWN_COMMAND = "not a command of kv"
"""The refusal of any command that a version does not know. All versions must agree on it, so it must not change."""
UNKNOWN_QUERY = "not a query of kv"
"""The same for a query."""
EMPTY_CONDITION = "neither a value nor what is expected: that would change nothing; give one of them"
EMPTY_KEY = "the key is empty; give it at least one byte"
_KEY_SHOWN_MAX = 64


def for_user(user: User, asked: bytes) -> bytes:
    """Return an encoded command, query or `KeepAlive` with the user for whom it is sent."""
    return encode(_ForUser(user, msgspec.Raw(asked)))


def without_user(data: bytes) -> tuple[User | None, bytes]:
    """Return the arguments of `for_user`; None and `data` if it names no user. Raises as the decoders do."""
    if data[:2] != _FOR_USER:
        return None, data
    whole = _decode_for_user(data)
    return whole.user, bytes(whole.asked)


def once_key(name: bytes) -> bytes:
    """Return the key that records the success of `once`. It has no slash, so it is in the queue of no lock."""
    return b"zraft.once." + name.replace(b"%", b"%25").replace(b"/", b"%2F")


def once_name(key: bytes) -> bytes | None:
    """Return the name whose `once_key` is `key`; None if there is none."""
    name = key.removeprefix(once_key(b"")).replace(b"%2F", b"/").replace(b"%25", b"%")
    return name if name and once_key(name) == key else None


def end_of_prefix(prefix: bytes) -> bytes:
    """Return the first key after all that begin with `prefix`; empty if there is no such key."""
    kept = prefix.rstrip(b"\xff")
    return kept[:-1] + bytes([kept[-1] + 1]) if kept else b""


def lies_under(prefix: bytes, start: bytes, end: bytes | None) -> bool:
    """Return whether both ends of a range lie under `prefix`; `end` is as in `Range`."""
    if not start.startswith(prefix):
        return False
    last = end_of_prefix(prefix)
    return end is None or end.startswith(prefix) or end == last


def why_invalid(key: bytes, value: bytes, key_bytes_max: int, value_bytes_max: int) -> str | None:
    """Return why the store refuses this key or value, or None if it accepts them."""
    if not key:
        return EMPTY_KEY
    if len(key) > key_bytes_max:
        return f"the key has {len(key):,} bytes; the limit is {key_bytes_max:,} (limits.key_bytes_max)"
    if len(value) > value_bytes_max:
        return f"the value has {len(value):,} bytes; the limit is {value_bytes_max:,} (limits.value_bytes_max)"
    return None


def check_entry(key: bytes, value: bytes, key_bytes_max: int, value_bytes_max: int) -> None:
    """Raise an error if the store refuses this key or value; also used by the client."""
    why = why_invalid(key, value, key_bytes_max, value_bytes_max)
    if why is not None:
        raise TooLarge(why) if key else EmptyKey(why)


def describe(command: bytes) -> str:
    """Describe a command on one line, like ``put a=..(256 B)``; never raises, even for invalid bytes."""
    try:
        decoded = decode_command(without_user(command)[1])
    except msgspec.MsgspecError, ValueError, RecursionError:
        return f"not a command of kv ({len(command)} B)"
    if isinstance(decoded, Expiring):
        return _describe_decoded(decoded.write) + (f" for {decoded.ttl_ms} ms" if decoded.ttl_ms else "")
    return _describe_decoded(decoded)


def _describe_decoded(decoded: Command) -> str:
    if isinstance(decoded, Put):
        return f"put {_shown(decoded.key)}=..({len(decoded.value)} B)"
    if isinstance(decoded, Delete):
        return f"delete {_shown(decoded.key)}"
    if isinstance(decoded, SetLimits):
        return f"limit keys to {decoded.key_bytes_max} B, values to {decoded.value_bytes_max} B"
    if not isinstance(decoded, CompareAndSet):
        return _describe_newer(decoded)
    becomes = "nothing" if decoded.value is None else f"..({len(decoded.value)} B)"
    return f"set {_shown(decoded.key)}={becomes} if {_condition(decoded.expected)}"


def _describe_newer(command: Command) -> str:
    """Describe a command that needs feature level 1 or later."""
    text = "free history"  # For `Sweep`, the only command without a case.
    match command:
        case Transaction(conditions=conditions, then=then, otherwise=otherwise):
            text = f"transaction: {len(conditions)} conditions, {len(then)} or {len(otherwise)} operations"
            if not conditions and len(then) == 1:
                text = _describe_operation(then[0])
        case Compact(revision=revision):
            text = f"forget the history before revision {revision}"
        case Grant(lease=lease, seconds=seconds):
            text = f"grant lease {lease:x} for {seconds} s"
        case Revoke(lease=lease):
            text = f"revoke lease {lease:x}"
        case SetHistoryLimit(bytes_max=bytes_max):
            text = f"limit the history to {bytes_max} B"
        case SetQuota(bytes_max=bytes_max):
            text = f"limit the store to {bytes_max} B"
        case Increment(key=key):
            text = f"increment {_shown(key)}"
        case TimeLeft(key=key):
            text = f"ask for the TTL of {_shown(key)}"
        case Expire():
            text = "remove keys whose TTL has ended"
    return text


def _describe_operation(operation: Operation) -> str:
    match operation:
        case Write(key=key, value=value, lease=lease):
            return f"put {_shown(key)}=..({len(value)} B)" + (f" with lease {lease:x}" if lease else "")
        case Remove(key=key, end=None):
            return f"delete {_shown(key)}"
        case Remove(key=key):
            return f"delete a range from {_shown(key)}"
    return "transaction: one operation"


def printable(key: bytes) -> str:
    r"""Return a key or value as one line of printable text, from which its bytes can be told.

    A backslash is doubled. ``\xff`` is one byte, and ``\u00a0`` a character in UTF-8.
    """
    text = key.decode("utf-8", "surrogateescape").replace("\\", "\\\\")
    if text.isprintable():
        return text
    return "".join(char if char.isprintable() else _escaped(char) for char in text)


def printable_word(key: bytes) -> str:
    """Return the same without blanks, for a key that more text follows on its line."""
    return printable(key).replace(" ", "\\x20")


def _escaped(char: str) -> str:
    if "\udc80" <= char <= "\udcff":  # A byte that is not UTF-8.
        return f"\\x{char.encode('utf-8', 'surrogateescape').hex()}"
    return f"\\u{ord(char):04x}" if "\x80" <= char <= "\xff" else char.encode("unicode_escape").decode()


def _condition(expected: bytes | int | None) -> str:
    if expected is None:
        return "missing"
    return f"of revision {expected}" if isinstance(expected, int) else f"..({len(expected)} B)"


def _shown(key: bytes) -> str:
    return printable(key[:_KEY_SHOWN_MAX]) + (".." if len(key) > _KEY_SHOWN_MAX else "")
