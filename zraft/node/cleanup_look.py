"""Repeats the preflight check of the follower hook for a request that would stop the job.

The result of `PreflightWatch` may be seconds old, and a deployment script moves a file and sends its request at once.
"""

from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from zraft.node.background_reads import BackgroundReads
from zraft.node.hooks import Scripts
from zraft.node.preflight_watch import cleanup_obstacle
from zraft.replica.environment import Clock

LOOK_MS_MAX = 500
"""How long a request waits for the check. A disk that hangs proves nothing, and is a reason to move the job."""


class CleanupLook(NamedTuple):
    """Brings `Condition.cleanup_obstacle` up to date, without blocking the loop."""

    scripts: Scripts
    reads: BackgroundReads
    clock: Clock

    def before(self, then: Callable[[], None], limit_ms: int = LOOK_MS_MAX) -> None:
        """Call `then` after the check. If that takes longer than `limit_ms`, the last result stands."""
        scripts = self.scripts
        checks = scripts.job.checks
        watch = checks.preflight
        needs = scripts.cleanup_needs if scripts.scheduler.life.is_holder else None
        if watch is None or needs is None:
            then()
            return

        def use(obstacle: str) -> None:
            if needs == scripts.cleanup_needs:  # Otherwise the job has changed meanwhile.
                watch.cleanup_obstacle = obstacle
                if checks.take_cleanup_obstacle():
                    scripts.replica.placement.fitness_checked()
            then()

        self.reads.begin(partial(cleanup_obstacle, needs), use, lambda why: then(), self.clock.now_ms(), limit_ms)
