"""The migration: when the exact codec is enabled for a class that has data, all nodes get the leader's state.

A snapshot in the legacy codec loses things, such as the zone of a time. So nodes may differ by which
snapshot they began with, and legacy digests cannot show it. The leader therefore writes its state into the
log, once (`zraft.replica.upgrades.migration`):

1. `Step.BEGIN` marks the state that the leader writes, in a forked child. Commands go on, and each node notes them.
2. `Step.PIECE` entries carry that snapshot.
3. At `Step.END` each node restores it, applies the noted commands again, and compares the result with its own state. If
   they differ it takes the result. If they agree, it keeps its own.

The state goes into the log even if all nodes agree. A node that later replays the log from a legacy snapshot then
still ends with it. A new leader or a new schema ends the attempt. No snapshot is taken during one, so pieces and
commands are in none.
"""

from enum import IntEnum
from typing import NamedTuple

import msgspec

from zraft.machines.machine import Applied
from zraft.text import one_line
from zraft.wire.requests import Batch

MACHINE = "zraft/handover"
"""The name under which the steps are in the log."""


class Step(IntEnum):
    """What one entry does."""

    BEGIN = 0
    PIECE = 1
    END = 2
    ABORT = 3


class Command(msgspec.Struct, frozen=True, array_like=True):
    """One step for one user's machine."""

    step: Step
    machine: str
    piece: bytes = b""


encode = msgspec.msgpack.Encoder().encode
decode = msgspec.msgpack.Decoder(Command).decode


def describe(command: bytes) -> str:
    """Describe a command on one line; never raises."""
    try:
        decoded = decode(command)
    except msgspec.MsgspecError, UnicodeDecodeError:
        return f"not a step of a handover ({len(command)} B)"
    return one_line(f"{decoded.step.name.lower()} of the state of {decoded.machine} ({len(decoded.piece)} B)")


class Attempt(NamedTuple):
    """A migration that has begun."""

    machine: str
    pieces: list[bytes]
    noted: list[tuple[Batch, Applied]]
    """The commands that the machine has applied since `Step.BEGIN`, each in a batch of its own, for the replay."""


class Completed(NamedTuple):
    """A migration that has ended on this node."""

    machine: str
    difference: str
    """The path of a place at which this node differed from the leader; empty if it did not."""
