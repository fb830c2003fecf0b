"""Notices that a configuration file or a DNS name leads to another cluster, as after ``zraft cluster up --fresh``."""

import os

from zraft.config import Config
from zraft.config.loading import load_again
from zraft.discovery.finding import lookups_for
from zraft.errors import ClusterReplaced, ConfigError


class ClusterFile:
    """The file of a configuration that is in use."""

    def __init__(self, loaded: Config) -> None:
        self._loaded = loaded
        self._changed_ns = _changed_ns(loaded.path)
        self._lookups = None if loaded.discovery.dns is None else lookups_for(loaded)

    def is_replaced(self) -> bool:
        """Return whether the file has another cluster id than when it was loaded."""
        if self._lookups is not None:
            self._lookups.read()
            return isinstance(self._lookups.trouble, ClusterReplaced)
        now_ns = _changed_ns(self._loaded.path)
        if now_ns in (self._changed_ns, 0):
            return False
        self._changed_ns = now_ns
        try:
            return load_again(self._loaded.path).cluster_id != self._loaded.cluster_id
        except ConfigError:
            return False  # It is being written.


def _changed_ns(path: str) -> int:
    """Return when the file was written; 0 if there is none."""
    try:
        return os.stat(path).st_mtime_ns
    except OSError:
        return 0
