"""The clean stop of a node: when its loop ends, and what a leader does before that."""

import math
import signal
from collections.abc import Callable

from loguru import logger

from zraft.errors import ZraftError
from zraft.hooks.running.guard_process import GuardProcess
from zraft.node.reporting import service_manager
from zraft.replica.environment import Clock
from zraft.replica.replica import Replica
from zraft.signals import CLUSTER_STOPS_MS, SAME_SIGNAL_MS, StopSignals
from zraft.system.descriptors import is_readable
from zraft.wire.event_types import StoppingEvent
from zraft.wire.events import Publisher

MISSES_MAX = 2
"""How many renewals the guard may leave unanswered before it counts as hung."""
LOADING_MS_MAX = 10_000
"""How long the guard may take to start. It needs almost a second on a busy host."""
EXTEND_EVERY_MS = 500
"""How often systemd is asked for more time. It forgets a request that arrives while ``ExecStop`` is still running."""


def stop_signals(*, is_supervised: bool) -> StopSignals:
    """Return the stop signals of a node. A second signal hurries the stop, unless it only repeats the first.

    At a shutdown of its host, a supervised node gets one signal from the system, and another from its supervisor at any
    later time. So it ignores every repetition. A supervisor that is in a hurry sends SIGKILL instead.
    """
    return StopSignals(math.inf if is_supervised else SAME_SIGNAL_MS)


class CleanStop:
    """Stops a node on a signal, or when its guard is gone: transfers leadership first, then lets the loop end.

    Without a guard the job may not run. `patience_ms` is the timeout of the transfer, and `scripts_ms` returns the
    longest time that the hooks may take afterwards. A job with a stop grace finishes before the transfer.

    The loop calls `finished` before each turn, which goes through these stages:

    1. Nothing happens until a signal arrives or the guard is gone.
    2. A job with a stop grace may finish its work.
    3. The stop is announced, and a leader begins its transfer.
    4. The hooks are stopped once this node no longer leads, or may wait no longer.
    """

    def __init__(
        self,
        signals: StopSignals,
        guard: GuardProcess,
        replica: Replica,
        *,
        publisher: Publisher,
        clock: Clock,
        patience_ms: float,
        scripts_ms: Callable[[], float] = lambda: 0,
        is_supervised: bool = False,
    ) -> None:
        self.signals = signals
        self._guard = guard
        self._replica = replica
        self._publisher = publisher
        self._clock = clock
        self._patience_ms = patience_ms
        self._stopping = False
        """Whether the stop has been announced."""
        self._has_lost_data = False
        self._scripts_ms = scripts_ms
        self.is_supervised = is_supervised
        self._extend_at_ms = -math.inf
        """When to ask systemd for more time again."""
        self._cluster_stops_until_ms: float | None = None
        """Until when the last signal that the cluster is shutting down counts; None if none does."""
        self.deadline = math.inf
        """When to stop even if the leadership transfer has not finished."""

    def note_lost_data(self, why: str) -> None:
        """Log that the data directory is gone, and let no stop wait for the job. Any thread may call this.

        Without its lock file, a second process of this node could start during the stop grace.
        """
        self._has_lost_data = True
        logger.error("{}", why)

    def finished(self) -> bool:
        """Return whether the loop must end: a stop was requested, and the transfer is over or has taken too long.

        The transfer is over when this node has sent its vote, which the successor may need. A second signal ends the
        waiting.
        """
        received = self.signals.numbers
        if self.is_supervised and not received:
            self._follow_cluster_stop()
        if not received and self._guard.closed is None:
            return False
        if not self._stopping and self._waits_for_job():
            return False
        if not self._stopping:
            self._begin(
                signal.Signals(received[0]).name if received else str(self._guard.closed),
                is_planned=bool(received),
            )
        raft = self._replica.raft
        # Waiting needs a transfer that has begun (a finite deadline) and has time left. A second signal ends it, and so
        # does the signal `alone`, which says that no other node can take over.
        may_wait = len(received) <= 1 and not self.signals.alone and self._clock.now_ms() < self.deadline < math.inf
        if may_wait and raft.leader == raft.id:
            return False
        self._replica.stop_hooks()
        # A write during an election is the vote for the successor, which is sent only when it is on disk.
        writes_vote = raft.leader is None and raft.writing_since < math.inf
        return not (may_wait and writes_vote)

    def _follow_cluster_stop(self) -> None:
        """Start no job for as long as the supervisor keeps saying that the cluster is shutting down."""
        if self.signals.cluster_stops:
            self.signals.cluster_stops = False
            self._cluster_stops_until_ms = self._clock.now_ms() + CLUSTER_STOPS_MS
            self._replica.placement.expect_cluster_stop()
        elif self._cluster_stops_until_ms is not None and self._clock.now_ms() >= self._cluster_stops_until_ms:
            self._cluster_stops_until_ms = None
            self._replica.placement.forget_cluster_stop()

    def _waits_for_job(self) -> bool:
        """Let the job finish; return whether it still runs. A second signal leaves it only the short grace period."""
        if self._guard.closed is not None or not self._replica.placement.finish_before_shutdown():
            return False
        if len(self.signals.numbers) > 1 or self._has_lost_data:
            return False
        now_ms = self._clock.now_ms()
        if now_ms >= self._extend_at_ms:
            self._extend_at_ms = now_ms + EXTEND_EVERY_MS
            service_manager.extend_stop_timeout(self._patience_ms + self._scripts_ms())
        return True

    def _begin(self, reason: str, *, is_planned: bool) -> None:
        """Announce the stop, and start the leadership transfer if this node leads."""
        self._stopping = True
        logger.info("stopping on {}", reason)
        service_manager.notify(service_manager.STOPPING)
        self._guard.watch(0)  # The guard shall no longer kill this process for being silent.
        self._publisher.publish(StoppingEvent(reason=reason, planned=is_planned))
        if self._replica.transfer_leadership():
            self.deadline = self._clock.now_ms() + self._patience_ms
            self._replica.turn()

    def look_after_guard(self, now: float, late_ms_max: float) -> None:
        """Close a guard that does not answer: it might not end the job in time."""
        if self._guard.misses(now) < MISSES_MAX:
            return
        silent_ms = self._guard.silent_ms(now)
        # A guard that has not obeyed any order yet is still starting, and gets more time.
        if silent_ms <= (late_ms_max if self._guard.obeys else LOADING_MS_MAX):
            return
        # If this process was stopped instead, answers of the guard are waiting to be read.
        if not is_readable(self._guard.fileno(), 0):
            self._guard.give_up(f"the guard has not answered for {silent_ms:.0f} ms")

    def check_guard(self) -> None:
        """Raise `ZraftError` if the node stops because its guard is gone."""
        if self._guard.closed is not None and not self.signals.numbers:
            raise ZraftError(f"{self._guard.closed}; without it no hook may run, so this node has stopped")
