"""Validates the arguments of calls to a user's state machine, before the calls are queued.

Calls are encoded later, by another thread and in batches. There one wrong argument would fail the whole batch, or look
like a node that does not answer.
"""

from collections.abc import Callable
from enum import Enum
from typing import Any

from zraft.errors import WrongArgument
from zraft.wire.requests import From

NAME_MAX = 64


def checked(machine: object, payload: object, read: object, what: str) -> tuple[str, bytes, Callable[[bytes], Any]]:
    """Validate and return the first three arguments of a `Call`; `what` names `payload` in error messages."""
    if not isinstance(payload, bytes | bytearray | memoryview):
        fix = "write b'...', or text.encode()" if isinstance(payload, str) else "encode it first"
        raise WrongArgument(f"{what} must be bytes, not {type(payload).__name__}; {fix}")
    if not callable(read):
        raise WrongArgument(f"read must be a function that converts the bytes of the answer, not {type(read).__name__}")
    return machine_name(machine), bytes(payload), read  # Copy a mutable payload.


def machine_name(machine: object) -> str:
    """Validate the name of a state machine, and return it as a plain str."""
    # A member of an enum stands for its value. The first test is only a shortcut for the usual case.
    name = machine if type(machine) is str or not isinstance(machine, Enum) else machine.value
    if not isinstance(name, str):
        raise WrongArgument(f"the name of a state machine must be a str, not {type(name).__name__}")
    if len(name) > NAME_MAX or not name.isascii():
        raise WrongArgument(
            f"{name[:NAME_MAX]!a} is no name of a state machine: that has at most {NAME_MAX} ASCII characters"
        )
    return str.__str__(name)  # A plain str, also for a subclass that overrides `__str__`.


def checked_source(source: Any) -> From:
    """Convert `source` to a `From`, which says which nodes may answer a query; raise `WrongArgument` if invalid."""
    try:
        return From(source)
    except ValueError:
        raise WrongArgument(
            f"source must be From.LEADER, From.ANY or From.STALE of zraft.client, not {source!r}"
        ) from None
