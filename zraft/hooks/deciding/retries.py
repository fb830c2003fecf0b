"""Decides when a failed follower hook or `leader_changed` hook runs again. No I/O."""

from math import inf

from zraft.hooks.guard.script_lease import retry_delay_ms


class Retry:
    """The retry state of one hook, from a failed run until a run succeeds. The delay doubles with each failure."""

    def __init__(self) -> None:
        self.failure = ""
        """How the newest finished run has failed, such as ``exit code 1``; empty if it has not."""
        self.count = 0
        """The number of failed runs since the role or the leader has changed."""
        self.due_at = inf
        """When to run the hook again: ``inf`` if no retry is waiting, and ``-inf`` for as soon as possible."""

    def finished(self, failure: str, now_ms: float) -> None:
        """Record the end of a run; `failure` is empty after a success."""
        self.failure = failure
        if not failure:
            self.count = 0
            self.due_at = inf
            return
        self.count += 1
        was_hurried = self.due_at == -inf
        self.due_at = now_ms if was_hurried else now_ms + retry_delay_ms(self.count)

    def ordered(self, *, is_retry: bool) -> None:
        """Record that a new run of the hook was ordered. `failure` stays set until a run has succeeded.

        A run that is no retry, but is for a new role or leader, resets the backoff.
        """
        if not is_retry:
            self.count = 0
        self.due_at = inf

    def hurry(self) -> None:
        """Skip the backoff of a failed hook. If a retry is running now, skip the backoff after that one."""
        if self.failure:
            self.due_at = -inf
