"""Checks that the sender of a command or query may send it: by its role, its prefixes, and the owners of leases.

The *sender* is a client's access `Key`, or the `User` for whom a gateway acts. A sender with a prefix is *confined*: it
may use only the keys of the store that begin with it. A `Key` may have one prefix, and a `User` several. The rules are
the same for both, and a request with both must satisfy both.

A command is checked when it is applied. Only then is it known who owns a lease, and a refusal does not affect the other
commands of its batch. All branches of a transaction are checked, whichever would run.

A sender without a prefix may use every lease, since it could remove the entries of each anyway.

The keys that record the success and the last attempt of a client's `once` call lie outside all prefixes. A sender may
use those keys if the name of the `once` lies under its prefix. Only a query may cover a range of them, since the nodes
of all versions must agree on each command.
"""

from collections.abc import Mapping
from typing import NamedTuple

from zraft.errors import AccessDenied
from zraft.machines.keys import rights
from zraft.machines.keys.commands import Key
from zraft.machines.kv import commands
from zraft.machines.kv.commands import (
    Command,
    CompareAndSet,
    Delete,
    Get,
    Increment,
    KeepAlive,
    List,
    Operation,
    Put,
    Query,
    Range,
    Revoke,
    TimeLeft,
    Transaction,
    User,
    Write,
    printable,
)
from zraft.machines.machine import Lease
from zraft.machines.work import Work, sliced

_SHOWN_MAX = 64


class Bounds(NamedTuple):
    """A sender, and the prefixes to which it is confined."""

    sender: Key | User
    prefixes: tuple[bytes, ...]
    has_once: bool = True
    """Whether the sender may also use the keys of its `once` calls; False below feature level 6."""

    def __str__(self) -> str:
        return f"the {'user' if isinstance(self.sender, User) else 'key'} {self.sender.name}"

    def owns(self, lease: Lease) -> bool:
        """Return whether a lease was granted to this sender."""
        return lease.user == self.sender.name if isinstance(self.sender, User) else lease.owner == self.sender.public


def bounds_of(key: Key | None, user: User | None) -> list[Bounds]:
    """Return the `Bounds` of `key` and of `user`, for each of them that has a prefix."""
    found = []
    if key is not None and key.prefix:
        found.append(Bounds(key, (key.prefix,)))
    if user is not None and user.prefixes:
        found.append(Bounds(user, user.prefixes))
    return found


def check(
    asked: Command | Query, key: Key | None, user: User | None, leases: Mapping[int, Lease], *, has_once: bool = True
) -> Work[None]:
    """Raise `AccessDenied` unless `key` and `user` may send the request.

    `ListLeases` passes: its answer has only what they may see.
    """
    rule = rights.STORE[type(asked)]
    if key is not None and (refusal := rule.refusal(key)):
        raise AccessDenied(refusal)
    if asked == commands.REVISION:  # This query shows no key, so a prefix does not restrict it.
        return
    for bounds in bounds_of(key, user):
        if not rule.with_prefix:
            raise AccessDenied(f"{bounds} has a prefix, and may not {rule.what}")
        yield from _check_within(asked, bounds._replace(has_once=has_once), leases)


def _check_within(asked: Command | Query, bounds: Bounds, leases: Mapping[int, Lease]) -> Work[None]:
    """Raise `AccessDenied` unless all keys and leases that a request uses are within the bounds."""
    match asked:
        case Put() | Delete() | CompareAndSet() | Get() | Increment() | TimeLeft():
            check_range(bounds, asked.key)
        case List():
            check_range(bounds, asked.prefix, commands.end_of_prefix(asked.prefix))
        case Range():
            if not any(commands.lies_under(commands.once_key(each), asked.key, asked.end) for each in bounds.prefixes):
                check_range(bounds, asked.key, asked.end)
        case Transaction():
            yield from _check_transaction(asked, bounds, leases)
        case Revoke() if asked.lease in leases:
            _check_lease(bounds, asked.lease, leases)
            for part in sliced(leases[asked.lease].keys):
                if not all(each.startswith(bounds.prefixes) for each in part):  # Another client has attached it.
                    raise AccessDenied(f"lease {asked.lease:x} has keys outside the prefix of {bounds}")
                yield


def check_keep_alive(asked: KeepAlive, key: Key | None, user: User | None, leases: Mapping[int, Lease]) -> None:
    """Raise `AccessDenied` unless `key` and `user` may send the keep-alive.

    Any client that knows the number of a lease may ask for its TTL.
    """
    if not asked.renews:
        return
    if key is not None and (refusal := rights.RENEWING.refusal(key)):
        raise AccessDenied(refusal)
    for bounds in bounds_of(key, user):
        for number in asked.leases:
            _check_lease(bounds, number, leases)


def visible_leases(bounds: Bounds, leases: Mapping[int, Lease]) -> Work[dict[int, Lease]]:
    """Return the leases that a sender with a prefix may see: its own, and those with a key under the prefix."""
    found = {}
    for some in sliced(leases.items()):
        for number, lease in some:
            if bounds.owns(lease) or (yield from _has_under(lease, bounds.prefixes)):
                found[number] = lease
        yield
    return found


def _has_under(lease: Lease, prefixes: tuple[bytes, ...]) -> Work[bool]:
    """Return whether a lease has a key under one of the prefixes."""
    for number, part in enumerate(sliced(lease.keys)):
        if number:
            yield
        if any(each.startswith(prefixes) for each in part):
            return True
    return False


def _check_transaction(transaction: Transaction, bounds: Bounds, leases: Mapping[int, Lease]) -> Work[None]:
    waiting: list[Operation] = [transaction]
    while waiting:
        step = waiting.pop()
        if isinstance(step, Transaction):
            for part in sliced(step.conditions):
                for condition in part:
                    check_range(bounds, condition.key, condition.end)
                yield
            waiting += step.then + step.otherwise
        elif isinstance(step, Write):
            check_range(bounds, step.key)
            _check_lease(bounds, step.lease, leases)
        else:
            check_range(bounds, step.key, step.end)
        yield


def check_range(bounds: Bounds, start: bytes, end: bytes | None = None) -> None:
    """Raise `AccessDenied` unless a range lies under one of the prefixes."""
    if any(commands.lies_under(prefix, start, end) for prefix in bounds.prefixes):
        return
    if bounds.has_once and end is None and start.startswith(tuple(map(commands.once_key, bounds.prefixes))):
        return
    shown = printable(start[:_SHOWN_MAX])
    if end in (None, start + b"\0"):  # Both stand for a single key.
        asked = shown
    elif start.strip(b"\0"):
        asked = f"the range from {shown}"
    else:
        asked = "the whole store"
    allowed = " or ".join(map(printable, bounds.prefixes))
    raise AccessDenied(f"{bounds} may use only what begins with {allowed}; {asked} goes beyond that")


def _check_lease(bounds: Bounds, number: int, leases: Mapping[int, Lease]) -> None:
    if number in leases and not bounds.owns(leases[number]):
        raise AccessDenied(f"lease {number:x} is another client's; {bounds} has a prefix, and may use only its own")
