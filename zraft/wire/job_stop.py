"""The stop of the job: its log entries, its replicated state, and what a leader reports of it.

The entries are of the kind SCRIPT_LEASE, and need feature level 9. A stop is *proved* once a leader knows that the job
has ended everywhere. Step 8 in `zraft.hooks.deciding.guarantee` says why no leader hook runs after that.
"""

from enum import StrEnum, auto

import msgspec

from zraft.raft.types import NodeId

REASON_MAX = 500
"""The longest reason, in characters. It is part of every status."""


class Stop(msgspec.Struct, frozen=True, array_like=True, tag="stop"):
    """Data of an entry: the job ends, and no node starts it until a `Start`."""

    at_ms: int = 0
    """Milliseconds since 1970 by the leader's clock; only for people."""
    reason: str = ""
    has_cleanup: bool = False
    """Whether the leader knew of a follower hook set by the user. A later leader may reach no node that has one."""


class StopProved(msgspec.Struct, frozen=True, array_like=True, tag="stopped"):
    """Data of an entry: a leader has seen the proof for the stop of this number, so no later one must wait for it."""

    number: int


class Start(msgspec.Struct, frozen=True, array_like=True, tag="start"):
    """Data of an entry: the stop ends."""


class StandingStop(msgspec.Struct, frozen=True, array_like=True):
    """The stop that is in effect, as part of the replicated state."""

    number: int
    """Tells this stop from earlier and later ones."""
    order: Stop
    is_proved: bool = False


class Cleanup(StrEnum):
    """Whether the user's follower hook has undone what the leader hook has done on a node."""

    DONE = auto()
    OWED = auto()
    FAILED = auto()


class Awaits(StrEnum):
    """What the proof of a stop still lacks."""

    LEADER = auto()
    """An established leader of a later term than the last lease."""
    LEASE = auto()
    """A `script_lease.Notice` that the lease has ended, or its expiry."""
    NOTICE = auto()
    """A notice, because the lease is unbounded."""
    CLEANUP = auto()
    """The end of a follower hook."""
    REPAIR = auto()
    """A successful run of a follower hook that has failed."""
    REPORT = auto()
    """A report on the follower hook from the last lease holder, which is unreachable."""
    COMMIT = auto()
    """Only the entry `StopProved`."""


class StopView(msgspec.Struct, frozen=True):
    """The stop as one node knows it. Until the stop is proved, all nodes but the leader report `Awaits.LEADER`."""

    number: int
    at_ms: int
    ago_ms: int
    reason: str
    awaits: str | None = None
    """An `Awaits`, of which later versions may have more; None once the stop is proved."""
    node: NodeId | None = None
    """The node that the proof waits for."""
    left_ms: int = 0
    """With `Awaits.LEASE`: how long that takes at most."""
