"""What a leader reports of the last holder of the script lease, while the job may still be up there."""

from enum import StrEnum, auto

import msgspec

from zraft.raft.types import NodeId

UNKILLABLE = "a process of the job belongs to another user, and cannot be killed"
"""The one `PowerOffView.failure` that is not that of a hook. The guard sends it."""
HOOK_GONE = "it is no longer configured"
"""The failure of a follower hook that was still needed when its node restarted without it."""


class HolderState(StrEnum):
    """What the leader knows of that lease holder. In all but the last two states, the job waits for it."""

    STOPPING = auto()
    """Its host answers, and its follower hook has not succeeded yet."""
    STOP_FAILED = auto()
    """Its host answers, and its follower hook has failed."""
    SILENT = auto()
    """Its host is silent, and no power-off hook is due yet."""
    POWERING_OFF = auto()
    """The power-off hook is running for the first time."""
    POWER_OFF_FAILED = auto()
    """The power-off hook has failed, and is being repeated."""
    POWERED_OFF = auto()
    """The power-off hook has succeeded, and the host has not been heard since."""
    UNCONFIRMED = auto()
    """The job was started although the power-off hook had not succeeded, and the host has not been heard since."""


class PowerOffView(msgspec.Struct, frozen=True):
    """The key ``power_off`` in the leader's view of the script lease."""

    node: NodeId
    """The last lease holder."""
    state: str
    """A `HolderState`; later versions may send others."""
    failure: str = ""
    """How its follower hook or the power-off hook has failed, such as ``exit code 1``."""
    due_in_ms: int | None = None
    """With ``SILENT``: the time until the power-off hook runs; None without one, or if no start is due."""
    starts_in_ms: int | None = None
    """With ``SILENT`` and ``POWER_OFF_FAILED``: the time until the job starts anyway; None if it does not."""
    ago_ms: int = 0
    """With ``POWERED_OFF`` and ``UNCONFIRMED``: how long ago that was."""

    @property
    def is_awaited(self) -> bool:
        """Whether the job waits for the lease holder, since its service may still be up."""
        return self.state not in (HolderState.POWERED_OFF, HolderState.UNCONFIRMED)
