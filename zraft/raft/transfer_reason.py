"""Why a leader transfers leadership. The core only passes this on, to its notes and to the successor."""

from enum import StrEnum, auto
from typing import NamedTuple


class TransferReason(StrEnum):
    """The kind of a transfer. The values are those of the key ``reason`` of a ``transfer`` event."""

    COMMAND = auto()
    STOPPING = auto()
    """The leader's node is about to stop cleanly."""
    FAILBACK = auto()
    """The successor has a higher priority."""
    DRAINED = auto()
    REMOVED = auto()
    JOB_FAILED = auto()
    DECLINES = auto()
    """The leader does not want to lead at present, usually because its job has just failed."""
    CHECK_FAILS = auto()
    NO_JOB = auto()
    """Only other nodes have the job, as during ``zraft job set``."""
    UNFIT = auto()
    """Any other fault or lack of the leader; the text says which."""


class Why(NamedTuple):
    """The reason for one transfer. All parts are empty if the caller gives none."""

    reason: str = ""
    """A `TransferReason`. It is a plain string, since a later version may send one that this version does not know."""
    text: str = ""
    """The reason in words, as logs and displays show it; see `zraft.wire.transfer_words`."""
    failure: str = ""
    """With ``JOB_FAILED``: how the job has failed, such as ``exit code 3``."""


UNSTATED = Why()
