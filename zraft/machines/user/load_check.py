"""Finds mistakes in a user's machine when it is loaded, long before its first snapshot would show them."""

import copy
import inspect
from collections.abc import Callable

from zraft.machines.classes import is_adapter
from zraft.machines.failures import reraise_ctrl_c
from zraft.machines.machine import StateMachine
from zraft.machines.user import chunks
from zraft.machines.user.tracebacks import definition_of, with_place

METHODS = ("apply", "query", "snapshot", "restore")


class Unfit(Exception):
    """The reason why a class cannot be mounted."""


def check_methods(path: str, machine: object) -> None:
    """Raise `Unfit` unless an object has the four methods, and a node can call them."""
    missing = [name for name in METHODS if not callable(getattr(machine, name, None))]
    if missing:
        raise Unfit(f"{path} is no state machine: it lacks {', '.join(missing)}; see zraft.machines.machine")
    for name in METHODS:
        method = getattr(machine, name)
        if inspect.iscoroutinefunction(method) or inspect.isasyncgenfunction(method):
            raise Unfit(
                f"{with_place(f'{path}.{name}', definition_of(method))} is an async def; write def:"
                " a state machine must not wait for anything, and AsyncClient can await its calls all the same"
            )


def check_defaults(name: str, machine: StateMachine, warn: Callable[[str], None]) -> None:
    """Warn of defaults that vary. Only a leader refuses one, since only it knows what the cluster's data has."""
    if not is_adapter(machine):
        return
    for text in machine.offer.warnings:
        warn(f"the state machine {name} {text}")


def spare_of(machine: StateMachine) -> StateMachine | None:
    """Return a copy of a new machine; None if it holds something that cannot be copied, such as a file or a lock.

    Calling the constructor a second time instead would repeat its side effects, however long they take.
    """
    if is_adapter(machine):
        # This is a `Replicated` class, which holds only data. So a second adapter for that class does no harm.
        return type(machine)(type(machine.state))
    if hasattr(machine, "__del__"):
        return None
    try:
        return copy.deepcopy(machine)
    except BaseException as error:  # noqa: BLE001 - the class need not support this
        reraise_ctrl_c(error)
        return None


def try_snapshot(name: str, spare: StateMachine, warn: Callable[[str], None]) -> None:
    """Restore a spare machine from its own snapshot; raise `Unfit` if `restore` raises, and warn of other mistakes."""
    try:
        taken = list(chunks.chunks_of(name, spare))
    except chunks.SnapshotFailed as failure:
        warn(f"{failure}; that was tried with its empty state; until a snapshot succeeds, the log cannot be shortened")
        return
    try:
        chunks.restore(name, spare, taken)
    except chunks.RestoreFailed as failure:
        # With a cause, `restore` itself has raised. Without one, it has only left chunks unread.
        if taken and failure.__cause__ is not None:
            raise Unfit(f"restore() cannot read what snapshot() has written: {failure.why}; correct it") from failure
        warn(
            f"the state machine {name} cannot restore a snapshot of its empty state: {failure.why};"
            " a start may fail by that"
        )
