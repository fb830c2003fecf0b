"""Exceptions and recursion in state machines: every node must give the same answer, while its log may say more.

Python counts recursion from the bottom of the stack. So a command that recurses without end would stop at one depth
when it arrives, and at another when a node replays it. Its answer and the state it leaves could then differ between
nodes. For that reason `Machines` sets the recursion limit for each command, relative to `stack_depth`.
"""

import inspect
import re
import signal
import sys
from traceback import walk_stack

from zraft.errors import UnfitMachine, ZraftError
from zraft.machines.error_text import text_of
from zraft.machines.feature_level import OWN_MACHINES
from zraft.machines.machine import ScheduledCommand
from zraft.machines.validation_errors import without_inputs
from zraft.text import one_line
from zraft.wire.requests import ANSWERS_BYTES_MAX, BATCH_BYTES_MAX, REFUSALS, Answer

SHOWN_MAX = 200
"""Characters of an exception or a description that are shown."""
FRAMES_MAX = 1_000
"""Frames that a state machine may use below its caller; by default Python allows as many in total."""
_TIME_MAX_MS = (1 << 63) - 1
_find_depth = re.compile(r"at the recursion depth (\d+):").search
_CODES = {error: code for code, error in REFUSALS.items()}


class MissingZone(UnfitMachine):
    """The host lacks a time zone. The node stops, since its answer would differ from that of the others."""

    def __init__(self, zone: str, host: str = "this host") -> None:
        super().__init__(f"{host} lacks the time zone {zone!r:.40}; install tzdata")


def no_machine(name: str) -> str:
    """Return the refusal of a call for a machine that no node has."""
    return (
        f"no machine {name!r} is mounted; start the nodes with --machine module:Class, or in pytest set zraft_machines"
    )


def reraise_ctrl_c(error: BaseException) -> None:
    """Raise `error` again if it comes from Ctrl-C in the terminal of this process.

    A process with its own handler for SIGINT, such as a node, gets no KeyboardInterrupt from Ctrl-C. There a state
    machine has raised it.
    """
    if isinstance(error, KeyboardInterrupt) and signal.getsignal(signal.SIGINT) is signal.default_int_handler:
        raise error


def refusal_answer(refusal: ZraftError, *, with_code: bool = True) -> bytes:
    """Return the answer for a command or query that a machine has refused."""
    code = _CODES.get(type(refusal), Answer.INVALID) if with_code else Answer.INVALID
    return bytes([code]) + str(refusal).encode(errors="backslashreplace")


def failure_answer(machine: str, error: BaseException, level: int, *, is_command: bool) -> bytes:
    """Return the answer for a bug in a machine: only the exception's type, as its text may contain memory addresses."""
    code = Answer.INVALID
    text = f"the machine {machine} failed: {type(error).__name__}"
    # Old data: below level 5, a failure has no code of its own, and a shorter text.
    if level >= OWN_MACHINES:
        effect = "part of the command's change may stay; " if is_command else ""
        code = Answer.FAILED
        text = f"{text}; {effect}the log of the node has the traceback"
    return bytes([code]) + text.encode(errors="backslashreplace")


def as_bytes(result: bytes | str | None) -> bytes:
    """Return the result of a user's `apply` or `query` as bytes: a str as UTF-8, and None as empty bytes."""
    if isinstance(result, bytes | bytearray | memoryview):
        return result
    if result is None or isinstance(result, str):
        return (result or "").encode()
    raise TypeError(f"apply() and query() must return bytes, not {type(result).__name__}")


def answers_too_long(machine: str, size: int) -> ValueError:
    """Return the error for answers that do not fit into a reply."""
    return ValueError(
        f"the answers of the machine {machine} to one request, in which a client sends all that waits,"
        f" have {size:,} bytes by now; {ANSWERS_BYTES_MAX:,} at most"
    )


def describe_error(error: BaseException) -> str:
    """Return an exception as one line of limited length; never raises, even if the exception's own `__str__` does."""
    try:
        text = text_of(without_inputs(error))
    except BaseException as worse:  # noqa: BLE001 - an exception without a text must not stop a node
        reraise_ctrl_c(worse)
        text = f"its text is not available: {type(worse).__name__}"
    return one_line(f"{type(error).__name__}: {text}"[:SHOWN_MAX])


def check_scheduled(scheduled: ScheduledCommand | None) -> ScheduledCommand | None:
    """Return `scheduled`; raise TypeError or ValueError if the leader could not propose it."""
    if scheduled is None:
        return None
    if not isinstance(scheduled, ScheduledCommand):
        raise TypeError(f"errand() returned {type(scheduled).__name__}; it must return a ScheduledCommand or None")
    if type(scheduled.due_ms) is not int or not isinstance(scheduled.command, bytes):
        raise TypeError("errand() returned a ScheduledCommand whose due_ms is not an int or whose command is not bytes")
    if scheduled.due_ms > _TIME_MAX_MS or len(scheduled.command) > BATCH_BYTES_MAX:
        raise ValueError("errand() returned a ScheduledCommand whose due_ms or command is too large")
    return scheduled


def stack_depth() -> int:
    """Return the stack depth of the caller as the interpreter counts it. Counting frames would take longer."""
    try:
        sys.setrecursionlimit(1)
    except RecursionError as error:  # Python refuses this inside any function, and names the depth in the message.
        return depth_in(str(error)) - 1  # Without the frame of this function.
    raise AssertionError("a function runs at a depth of less than 1")


def depth_in(refusal: str) -> int:
    """Return the depth that Python's refusal of a recursion limit names, or else the number of the caller's frames."""
    found = _find_depth(refusal)
    if found:
        return int(found[1])
    return sum(1 for _ in walk_stack(inspect.currentframe())) - 1  # Without the frame of this function.
