"""The storage ``zraft://`` for the package limits, and so for Flask-Limiter and slowapi; for fixed windows.

Importing this module registers it. ``zraft://`` alone finds the cluster as ``Client()`` does,
``zraft:///etc/app.yaml`` names a configuration file, and ``zraft://a:7101,b:7101`` client endpoints.
``?prefix=app/limits/`` replaces the prefix ``limits/``.

After a timeout the storage is a circuit breaker: calls fail at once, until a thread's probe gets an answer.
"""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

from limits.errors import ConfigurationError
from limits.storage import Storage

from zraft.client.client import Client
from zraft.client.kv import KeyValueClient
from zraft.client.transactions import Delete
from zraft.contrib.key_names import key_for
from zraft.errors import OutcomeUnknown, Unavailable, ZraftError
from zraft.machines.kv.commands import Removed
from zraft.system.host import halt_unless, this_process

_PROBE_S = 0.1
"""The pause between two probes during an outage."""


class ZraftStorage(Storage):
    """Counts hits in keys with a TTL. The options `prefix` and `timeout_s` may also stand in the URI."""

    STORAGE_SCHEME = ["zraft"]  # noqa: RUF012 - as the base class has it

    def __init__(self, uri: str = "zraft://", wrap_exceptions: bool = False, **options: Any) -> None:
        super().__init__(uri, wrap_exceptions=wrap_exceptions)
        parts = urlsplit(uri)
        given = dict(parse_qsl(parts.query, keep_blank_values=True)) | options
        self._prefix = str(given.pop("prefix", "limits/"))
        timeout_s = float(given.pop("timeout_s", 5.0))
        path = unquote(parts.path) if parts.path != "/" else ""
        if given or not self._prefix or (path and parts.netloc):
            raise ConfigurationError(
                f"{uri}: write zraft://, zraft:///FILE or zraft://HOST:PORT; the options are a prefix, and timeout_s"
            )
        endpoints = [f"tcp://{each}" for each in parts.netloc.split(",")] if parts.netloc else None
        self.client = Client(path or None, endpoints=endpoints, timeout_s=timeout_s)
        self._outages: dict[int, ZraftError] = {}
        """During an outage: its latest error, by process, since a forked child has no probing thread."""

    @property
    def base_exceptions(self) -> type[Exception]:
        """What its methods raise."""
        return ZraftError

    def incr(self, key: str, expiry: int, amount: int = 1, *, elastic_expiry: bool = False) -> int:
        """Count hits in the window of a key, which begins with the first; return their sum."""
        if elastic_expiry:  # Only limits 4 has this argument.
            raise ConfigurationError("zraft:// has no elastic expiry; use the strategy fixed-window")
        with self._store() as kv:
            return kv.increment(self._key(key), amount, expiry)

    def get(self, key: str) -> int:
        """Return the hits in the window."""
        with self._store() as kv:
            return int(kv.get(self._key(key)) or 0)

    def get_expiry(self, key: str) -> float:
        """Return when the window ends, by the wall clock."""
        with self._store() as kv:
            return (kv.time_left(self._key(key)) or 0) + time.time()

    def check(self) -> bool:
        """Return whether the cluster serves."""
        try:
            with self._store() as kv:
                kv.revision()
        except ZraftError:
            return False
        return True

    def reset(self) -> int:
        """End all windows; return how many there were."""
        with self._store() as kv:
            results = kv.transaction(then=[Delete(self._prefix, prefix=True)]).results
        return sum(each.count for each in results if isinstance(each, Removed))

    def clear(self, key: str) -> None:
        """End the window of a key."""
        with self._store() as kv:
            kv.delete(self._key(key))

    def _key(self, key: str) -> bytes:
        return key_for(self.client, self._prefix, key)

    @contextmanager
    def _store(self) -> Iterator[KeyValueClient]:
        """Yield the client's key-value store. Fail at once during an outage, and start a probe when one begins."""
        if (outage := self._outages.get(process := this_process())) is not None:
            raise Unavailable(f"not sent, since the cluster has not answered after this error: {outage}")
        try:
            yield self.client.kv
        except (Unavailable, OutcomeUnknown) as error:
            if self._outages.setdefault(process, error) is error:  # Only the first thread that fails starts a probe.
                threading.Thread(target=self._probe, args=(process,), name="zraft-limits", daemon=True).start()
            raise

    def _probe(self, process: int) -> None:
        """Ask the cluster until it answers or the client is closed, and then end the outage."""
        while self.client._caller.is_open:
            try:
                self.client.kv.revision()
                break
            except ZraftError as error:
                self._outages[process] = error
            time.sleep(_PROBE_S)
            halt_unless(process)  # This thread must not go on in a forked child.
        del self._outages[process]
