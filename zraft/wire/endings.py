"""Why a leadership, or a run of the job, has ended."""

from enum import StrEnum

from zraft.raft.transfer_reason import TransferReason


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
    CHANGED = "changed"
    """The node has taken another job, or none."""
    STOPPED = "stopped"
    RESUMED = "resumed"
    """The job has moved at the end of a pause, in which its node had lost leadership."""
    RECYCLED = "recycled"
    """The service has exited with 0, and was not started again at once."""
    SHUTDOWN = "shutdown"
    UNKNOWN = "unknown"


_TRANSFERS: dict[str, Ending] = {
    "": Ending.TRANSFER,
    TransferReason.COMMAND: Ending.TRANSFER,
    TransferReason.STOPPING: Ending.SHUTDOWN,
    TransferReason.FAILBACK: Ending.FAILBACK,
    TransferReason.DRAINED: Ending.DRAIN,
    TransferReason.JOB_FAILED: Ending.CRASH,
    TransferReason.DECLINES: Ending.CRASH,
    TransferReason.CHECK_FAILS: Ending.CHECK_FAILED,
}


def ending_of_transfer(reason: str) -> Ending:
    """Return the ending for a `TransferReason`. It is empty if the leader gave none."""
    return _TRANSFERS.get(reason, Ending.UNFIT)
