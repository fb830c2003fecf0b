"""Finds the release to which the job's link points, such as ``r2`` for ``current -> releases/r2``.

A status with settings has that name, so that commands can compare the hosts. The link is read for each such request, in
a thread: the answer is never older than a deployment, and a slow file system does not block the loop.
"""

import os
import threading
from math import inf

from zraft.config import Config
from zraft.config.job.definition import Hook, Job
from zraft.system import links
from zraft.wire.requests import StatusRequest
lazy from zraft.job.shell_words import code_files

WAIT_MS_MAX = 100
"""How long a request waits for the link: far less than the time after which a command calls a node unreachable."""
_POLL_MS = 1
_WAITING_MAX = 16


def release_name(script: Hook, config_path: str) -> str | None:
    """Return the name of the job's release; None if it has no such link. This may block."""
    files = [] if script.command is None else code_files(script.command)
    return links.release_name(script.cwd or os.path.dirname(os.path.realpath(config_path)), config_path, *files) or None


class ReleaseLink:
    """Holds requests for a status back while the link is being read.

    `hold` starts a thread that reads the link, and queues the request. The loop then polls `finished`, which returns
    the queued requests once the thread is done or `WAIT_MS_MAX` is over.
    """

    def __init__(self) -> None:
        self._reader: threading.Thread | None = None
        self._until_ms = 0.0
        self._waiting: list[tuple[bytes, StatusRequest]] = []
        self.name: str | None = None
        """The newest result. It stays as it is while the file system does not answer."""
        self.deadline = inf
        """When to call `finished` next."""

    def hold(self, config: Config, client: bytes, request: StatusRequest, now_ms: float) -> bool:
        """Read the link for a request; return False if the request must be answered at once instead."""
        script = Job.of(config.hooks).leader
        if script is None or len(self._waiting) >= _WAITING_MAX:
            return False
        if not self._waiting and not self._is_reading():
            self._reader = threading.Thread(target=self._read, args=(script, config.path), name="release", daemon=True)
            try:
                self._reader.start()
            except RuntimeError:  # At the limit of threads, a node must still tell its status.
                return False
            self._until_ms = now_ms + WAIT_MS_MAX
        self._waiting.append((client, request))
        self.deadline = now_ms
        return True

    def finished(self, now_ms: float) -> list[tuple[bytes, StatusRequest]]:
        """Return the requests that can be answered, with their clients."""
        if self._is_reading() and now_ms < self._until_ms:
            self.deadline = now_ms + _POLL_MS
            return []
        ready = self._waiting
        self._waiting = []
        self.deadline = inf
        return ready

    def _is_reading(self) -> bool:
        return self._reader is not None and self._reader.is_alive()

    def _read(self, script: Hook, config_path: str) -> None:
        self.name = release_name(script, config_path)
