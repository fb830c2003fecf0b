"""The storage ``zraft://`` for the package limits, and so for Flask-Limiter and slowapi; for fixed windows.

Importing this module registers it. ``zraft://`` alone finds the cluster as ``Client()`` does, ``zraft:///etc/app.yaml`` names a
configuration file, and ``zraft://a:7101,b:7101`` client endpoints. ``?prefix=app/limits/`` replaces the prefix ``limits/``.
"""

import time
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

from limits.errors import ConfigurationError
from limits.storage import Storage

from zraft.client.client import Client
from zraft.client.transactions import Delete
from zraft.errors import ZraftError
from zraft.machines.kv.commands import Removed


class ZraftStorage(Storage):
    """Counts hits in keys with a TTL. The options `prefix` and `timeout_s` may also stand in the URI."""

    STORAGE_SCHEME = ["zraft"]  # noqa: RUF012 - as the base class has it

    def __init__(self, uri: str = "zraft://", wrap_exceptions: bool = False, **options: Any) -> None:
        super().__init__(uri, wrap_exceptions=wrap_exceptions)
        parts = urlsplit(uri)
        given = dict(parse_qsl(parts.query, keep_blank_values=True)) | options
        self._prefix, timeout_s = str(given.pop("prefix", "limits/")), float(given.pop("timeout_s", 5.0))
        path = unquote(parts.path) if parts.path != "/" else ""
        if given or not self._prefix or (path and parts.netloc):
            raise ConfigurationError(
                f"{uri}: write zraft://, zraft:///FILE or zraft://HOST:PORT; the options are a prefix, and timeout_s"
            )
        endpoints = [f"tcp://{each}" for each in parts.netloc.split(",")] if parts.netloc else None
        self.client = Client(path or None, endpoints=endpoints, timeout_s=timeout_s)

    @property
    def base_exceptions(self) -> type[Exception]:
        """What its methods raise."""
        return ZraftError

    def incr(self, key: str, expiry: int, amount: int = 1) -> int:
        """Count hits in the window of a key, which begins with the first; return their sum."""
        return self.client.kv.increment(self._prefix + key, amount, expiry)

    def get(self, key: str) -> int:
        """Return the hits in the window."""
        return int(self.client.kv.get(self._prefix + key) or 0)

    def get_expiry(self, key: str) -> float:
        """Return when the window ends, by the wall clock."""
        return (self.client.kv.time_left(self._prefix + key) or 0) + time.time()

    def check(self) -> bool:
        """Return whether the cluster serves."""
        try:
            self.client.kv.revision()
        except ZraftError:
            return False
        return True

    def reset(self) -> int:
        """End all windows; return how many there were."""
        results = self.client.kv.transaction(then=[Delete(self._prefix, prefix=True)]).results
        return sum(each.count for each in results if isinstance(each, Removed))

    def clear(self, key: str) -> None:
        """End the window of a key."""
        self.client.kv.delete(self._prefix + key)
