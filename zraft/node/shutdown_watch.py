"""Notices that the host shuts down while the health check of a managed unit fails.

At a reboot, systemd may stop that unit long before the node. The health check then fails, and the node would kill the
service after the grace period, while it still saves its data.
"""

import subprocess
import threading
from math import inf

from loguru import logger

from zraft.hooks.deciding.health_check import CheckContext, CheckResult

ASK_EVERY_MS = 1_000
ANSWER_S = 5


class ShutdownWatch:
    """Asks systemd in a thread, and only after a run of the check has failed beside the job."""

    def __init__(self) -> None:
        self._is_stopping = False
        self._ask_at = 0.0

    def context_for(self, context: CheckContext, result: CheckResult, now_ms: float) -> CheckContext:
        """Return the context of the health check. While the host shuts down, no run counts."""
        if not context.leader_run or result.passed_at == inf:
            self._is_stopping = False
        elif now_ms >= self._ask_at:
            self._ask_at = now_ms + ASK_EVERY_MS
            threading.Thread(target=self._ask, daemon=True).start()
        return context._replace(is_restarting=True) if self._is_stopping else context

    def _ask(self) -> None:
        try:
            done = subprocess.run(
                ["systemctl", "is-system-running"],  # noqa: S607 - each distribution has its own place
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=ANSWER_S,
                check=False,
            )
        except (OSError, subprocess.TimeoutExpired) as error:
            logger.warning("cannot ask systemd whether this host shuts down: {}", error)
            self._is_stopping = False
        else:
            self._is_stopping = done.stdout.strip() == b"stopping"
