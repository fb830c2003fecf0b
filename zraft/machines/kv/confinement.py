"""Holds a command or query of the store against the key of its client: the role, the prefix, and the owners of leases.

A command is checked when it is applied. Only then is it known whose lease a number stands for, and a refusal leaves the other
commands of its batch alone. All branches of a transaction are checked, whichever would run.

A key without a prefix may use every lease: it could remove the entries of each anyway.
"""

from collections.abc import Mapping

from zraft.errors import AccessDenied
from zraft.machines.keys import rights
from zraft.machines.keys.commands import Key
from zraft.machines.kv import commands
from zraft.machines.kv.commands import (
    Command,
    CompareAndSet,
    Delete,
    Get,
    KeepAlive,
    List,
    Operation,
    Put,
    Query,
    Range,
    Revoke,
    Transaction,
    Write,
    printable,
)
from zraft.machines.machine import Lease
from zraft.machines.work import Work, sliced

_SHOWN_MAX = 64


def check(asked: Command | Query, key: Key, leases: Mapping[int, Lease]) -> Work[None]:
    """Raise `AccessDenied` unless a key may send this. `ListLeases` passes: its answer has only what the key may see."""
    if refusal := rights.STORE[type(asked)].refusal(key):
        raise AccessDenied(refusal)
    if not key.prefix or asked == commands.REVISION:
        return
    match asked:
        case Put() | Delete() | CompareAndSet() | Get():
            _check_range(key, asked.key)
        case List():
            _check_range(key, asked.prefix, commands.end_of_prefix(asked.prefix))
        case Range():
            _check_range(key, asked.key, asked.end)
        case Transaction():
            yield from _check_transaction(asked, key, leases)
        case Revoke() if asked.lease in leases:
            _check_lease(key, asked.lease, leases)
            for part in sliced(leases[asked.lease].keys):
                if not all(each.startswith(key.prefix) for each in part):  # Another client has attached it.
                    raise AccessDenied(f"lease {asked.lease:x} has keys outside the prefix of the key {key.name}")
                yield


def check_keep_alive(asked: KeepAlive, key: Key, leases: Mapping[int, Lease]) -> None:
    """Raise `AccessDenied` unless a key may send this. Whoever knows the number of a lease may ask how long it lasts."""
    if asked.renews and (refusal := rights.RENEWING.refusal(key)):
        raise AccessDenied(refusal)
    for number in asked.leases if asked.renews and key.prefix else ():
        _check_lease(key, number, leases)


def visible_leases(key: Key, leases: Mapping[int, Lease]) -> Work[list[int]]:
    """Return the numbers of the leases that a key with a prefix may see: its own, and those with a key under the prefix."""
    found = []
    for some in sliced(leases.items()):
        for number, lease in some:
            if lease.owner == key.public or (yield from _has_under(lease, key.prefix)):
                found.append(number)
        yield
    return found


def _has_under(lease: Lease, prefix: bytes) -> Work[bool]:
    for number, part in enumerate(sliced(lease.keys)):
        if number:
            yield
        if any(each.startswith(prefix) for each in part):
            return True
    return False


def _check_transaction(transaction: Transaction, key: Key, leases: Mapping[int, Lease]) -> Work[None]:
    waiting: list[Operation] = [transaction]
    while waiting:
        step = waiting.pop()
        if isinstance(step, Transaction):
            for part in sliced(step.conditions):
                for condition in part:
                    _check_range(key, condition.key, condition.end)
                yield
            waiting += step.then + step.otherwise
        elif isinstance(step, Write):
            _check_range(key, step.key)
            _check_lease(key, step.lease, leases)
        else:
            _check_range(key, step.key, step.end)
        yield


def _check_range(key: Key, start: bytes, end: bytes | None = None) -> None:
    if not commands.lies_under(key.prefix, start, end):
        raise AccessDenied(outside(key, start, end))


def outside(key: Key, start: bytes, end: bytes | None) -> str:
    """Return the refusal of a range that does not lie under the prefix of a key."""
    shown = printable(start[:_SHOWN_MAX])
    asked = (
        shown
        if end in (None, start + b"\0")
        else f"the range from {shown}"
        if start.strip(b"\0")
        else "the whole store"
    )
    return f"the key {key.name} may use only what begins with {printable(key.prefix)}; {asked} goes beyond that"


def _check_lease(key: Key, number: int, leases: Mapping[int, Lease]) -> None:
    if number in leases and leases[number].owner != key.public:
        raise AccessDenied(
            f"lease {number:x} is another client's; the key {key.name} has a prefix, and may use only its own"
        )
