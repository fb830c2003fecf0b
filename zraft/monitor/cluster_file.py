"""Notices that a configuration file or a DNS name leads to another cluster, as after ``zraft cluster up --fresh``."""

import os
from contextlib import suppress

from zraft.client.transport.status import ask_nodes
from zraft.config import Config
from zraft.config.loading import load_again
from zraft.discovery.finding import lookups_for
from zraft.errors import ClusterReplaced, ConfigError
from zraft.system.clock import monotonic
from zraft.wire.requests import Hello

ASK_EVERY_S = 1.0
"""How often to ask whether the nodes still run, once the file has given their cluster another name."""


class ClusterFile:
    """Watches the file, or the DNS name, from which a configuration in use was loaded."""

    def __init__(self, loaded: Config) -> None:
        self._loaded = loaded
        self._written = loaded
        """The newest valid content of the file."""
        self._changed_ns = _changed_ns(loaded.path)
        self._ask_at = 0.0
        """When `_is_running` may ask the nodes again."""
        self._lookups = None if loaded.discovery.dns is None else lookups_for(loaded)

    def is_replaced(self) -> bool:
        """Return whether the file describes another cluster than when it was loaded.

        A new name counts only once the nodes have stopped. They keep their name until then, so a monitor that took the
        new one would fail, and a process manager such as honcho would then stop the cluster too.
        """
        if self._lookups is not None:
            self._lookups.read()
            return isinstance(self._lookups.trouble, ClusterReplaced)
        self._read_if_changed()
        if self._written.cluster_id == self._loaded.cluster_id:
            return False
        is_renamed = self._written.cluster.name != self._loaded.cluster.name
        return not (is_renamed and self._is_running())

    def _read_if_changed(self) -> None:
        now_ns = _changed_ns(self._loaded.path)
        if now_ns not in (self._changed_ns, 0):  # The file has changed, and exists.
            self._changed_ns = now_ns
            with suppress(ConfigError):  # It is being written.
                self._written = load_again(self._loaded.path)

    def _is_running(self) -> bool:
        """Return whether any node of the loaded cluster answers. Between two queries, assume that one does."""
        if monotonic() < self._ask_at:
            return True
        self._ask_at = monotonic() + ASK_EVERY_S
        return any(reply is not None for reply in ask_nodes(self._loaded, Hello).values())


def _changed_ns(path: str) -> int:
    """Return when the file was written; 0 if there is none."""
    try:
        return os.stat(path).st_mtime_ns
    except OSError:
        return 0
