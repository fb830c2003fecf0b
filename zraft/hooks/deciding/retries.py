"""The failure of a `follower` or `leader_changed` script, and when to repeat that script. No I/O."""

from math import inf

from zraft.hooks.guard.script_lease import retry_delay_ms


class Retry:
    """Tracks one role script from a failed run until a run succeeds."""

    def __init__(self) -> None:
        self.failure = ""
        """How the newest finished run has failed, such as ``exit code 1``; empty if it has not."""
        self.count = 0
        """The number of failed runs since the role or the leader has changed."""
        self.due_at = inf
        """When to repeat the script."""

    def finished(self, failure: str, now_ms: float) -> None:
        """Record the end of a run; `failure` is empty after a success."""
        is_hurried = self.due_at == -inf
        self.failure, self.count = failure, self.count + 1 if failure else 0
        self.due_at = inf if not failure else now_ms if is_hurried else now_ms + retry_delay_ms(self.count)

    def ordered(self, *, is_retry: bool) -> None:
        """Record that the script runs again. Its failure stands until that run has succeeded."""
        self.count = self.count if is_retry else 0
        self.due_at = inf

    def hurry(self) -> None:
        """Repeat a failed script at once, or as soon as its current run has failed too."""
        if self.failure:
            self.due_at = -inf
