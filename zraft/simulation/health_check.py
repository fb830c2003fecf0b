"""The health check of a simulated process: the product's `CheckState`, with runs in virtual time."""

from collections.abc import Callable
from random import Random

from zraft.hooks.deciding.health_check import CheckContext, CheckSettings, CheckState
from zraft.hooks.running.guard_reports import Ended


class SimulatedCheck:
    """Takes the place of `HealthCheck`.

    At the end of each run, `fails` is called with the run's ZRAFT_ROLE, and returns whether the run has failed. If it
    has not, `passed` is called.
    """

    def __init__(
        self, settings: CheckSettings, random: Random, fails: Callable[[str], bool], passed: Callable[[], None]
    ) -> None:
        self._state = CheckState(settings)
        self._timeout_ms = settings.timeout_ms
        self._random = random
        self._fails = fails
        self._passed = passed
        self._seq = 0
        self._role = ""
        self._ends_at: float | None = None
        """When the current run ends, by the host's clock."""
        self.result = self._state.result

    @property
    def deadline(self) -> float:
        """When to call `turn` next."""
        return self._state.deadline if self._ends_at is None else min(self._state.deadline, self._ends_at)

    def turn(self, now_ms: float, context: CheckContext) -> bool:
        """End and start runs that are due; return whether `result` has changed."""
        self._state.observe(context, now_ms)
        if self._ends_at is not None and now_ms >= self._ends_at:
            fails = self._fails(self._role)
            self._ends_at = None
            self._state.reported(Ended(seq=self._seq, exit_code=int(fails), duration_ms=0, reason="exit"))
            if not fails:
                self._passed()
        if (order := self._state.tick(now_ms)) is not None:
            self._seq = order["seq"]
            self._ends_at = now_ms + self._random.uniform(0, self._timeout_ms)
            self._role = order["env"]["ZRAFT_ROLE"]
        before = self.result
        self.result = self._state.result
        return self.result != before
