"""Why a leadership, or a run of the job, has ended."""

import re
from enum import StrEnum

from zraft.raft.types import STOPPING
from zraft.wire.fitness import BY_COMMAND, RELUCTANT


class Ending(StrEnum):
    """The reason for an end. The values are those of ``zraft job history --json``."""

    CRASH = "crash"
    """The job has failed by itself, or has exceeded its timeout."""
    CANNOT_START = "cannot_start"
    CHECK_FAILED = "check_failed"
    HOST_LOST = "host_lost"
    """The node has stopped answering. The others cannot tell a dead host from one that is frozen or cut off."""
    NODE_DIED = "node_died"
    GUARD_DIED = "guard_died"
    CUT_OFF = "cut_off"
    """By its own record, the node has lost its majority."""
    UNFIT = "unfit"
    """The node had another fault, for example of its disk or its network link."""
    TRANSFER = "transfer"
    DRAIN = "drain"
    FAILBACK = "failback"
    REMOVED = "removed"
    RESTART = "restart"
    STOPPED = "stopped"
    RECYCLED = "recycled"
    """The service has exited with 0, to be started again."""
    SHUTDOWN = "shutdown"
    UNKNOWN = "unknown"


_TRANSFERS = {
    "": Ending.TRANSFER,
    BY_COMMAND: Ending.TRANSFER,
    STOPPING: Ending.SHUTDOWN,
    RELUCTANT: Ending.CRASH,
    "drained": Ending.DRAIN,
    "health check fails": Ending.CHECK_FAILED,
}
"""The ending, by the reason that a leader sends with a leadership transfer.

`RELUCTANT` is the reason of a leader that gives up leadership because its hooks fail.
"""


def failure_in(why: str) -> str:
    """Return how the job has failed, such as ``exit code 3``, from the reason for a transfer; empty if it has none."""
    found = re.fullmatch(r"leader script failed \((.+)\)", why)
    return found[1] if found else ""


def ending_of_transfer(why: str) -> Ending:
    """Classify the text that a leader of any version sends with a transfer."""
    if failure_in(why):
        return Ending.CRASH
    if why.endswith("has a higher priority"):
        return Ending.FAILBACK
    return _TRANSFERS.get(why, Ending.UNFIT)
