"""The pairs of jobs between which the hosts of a search change."""

from enum import StrEnum

from msgspec.structs import replace

from zraft.hooks.programs import HookSettings, Program
from zraft.hooks.restart_policy import OnFailure


class Change(StrEnum):
    """How the new job differs from the first. Each difference makes the lease longer or shorter."""

    GRACE = "grace"
    """It has another command, and twice the grace period."""
    REPAIR = "repair"
    """Only its follower hook is another one, with twice the timeout."""
    CLEAN_STOP = "clean-stop"
    """It has another command, and its follower hook blocks."""
    NO_FOLLOWER = "no-follower"
    """It has another command, and no follower hook."""


def changed(settings: HookSettings, change: Change) -> HookSettings:
    """Return the settings of the new job."""
    leader = replace(settings.programs["leader"], argv=("new leader",))
    follower = settings.programs["follower"]
    match change:
        case Change.GRACE:
            return _with(replace(settings, grace_ms=2 * settings.grace_ms), leader=leader)
        case Change.REPAIR:
            timeout_ms = 2 * (follower.timeout_ms or 0)
            return _with(settings, follower=replace(follower, argv=("new follower",), timeout_ms=timeout_ms))
        case Change.CLEAN_STOP:
            return _with(settings, leader=leader, follower=replace(follower, on_failure=OnFailure.BLOCK))
        case Change.NO_FOLLOWER:
            return replace(settings, programs={"leader": leader})


def _with(settings: HookSettings, **programs: Program) -> HookSettings:
    return replace(settings, programs={**settings.programs, **programs})
