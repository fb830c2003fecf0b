"""`Mirror`: the entries under a prefix, in memory, for a cached `DistDict`.

A thread applies the changes of a watch. What this process itself writes or reads is cached at once, with its revision.
Older changes of that key, which the watch may deliver later, are skipped. So a key never goes back to an earlier value.
"""

import logging
import threading
from collections.abc import Iterable

from zraft.client.calls.caller import Caller
from zraft.client.kv import KeyValueClient
from zraft.client.patterns.dict_items import is_item
from zraft.client.transactions import end_of_prefix
from zraft.client.watches import Watch
from zraft.errors import AccessDenied, ClusterReplaced, Compacted, Unavailable, ZraftError
from zraft.machines.kv.commands import KeyValue, Range, printable
from zraft.system.host import halt_unless, this_process
from zraft.system.own_threads import own_thread

RETRY_S = 0.5
_log = logging.getLogger(__name__)


class Mirror:
    """An in-memory cache of the entries under a prefix, updated by a watch. A forked child reloads at first use."""

    def __init__(self, caller: Caller, prefix: bytes) -> None:
        self._caller = caller
        self._kv = KeyValueClient(caller)
        self._prefix = prefix
        self._entries: dict[bytes, KeyValue] = {}
        self._skipped: set[bytes] = set()
        """The keys of the entries that are not items."""
        self._ahead: dict[bytes, int] = {}
        """The keys whose cached state is newer than the watch's position, each with its revision."""
        self._process = 0
        """The process in which the watch thread runs, to detect a fork."""
        self._revision = 0
        """The revision up to which the cache has all changes."""
        self._failure: ZraftError | None = None
        """The error that has stopped the cache, raised by later reads."""
        self._lock = threading.RLock()
        self._locks = {this_process(): self._lock}
        """One lock per process, since a thread of the parent may have held its lock at a fork."""
        self._load()
        self._begin()

    def entry(self, key: bytes) -> KeyValue | None:
        """Return the entry of a key."""
        if self._process != this_process() or self._failure is not None:
            self._check()
        with self._lock:
            return self._entries.get(key)

    def entries(self, prefix: bytes) -> list[KeyValue]:
        """Return the entries of the items under a prefix, by key."""
        self._check()
        with self._lock:
            entries = self._entries.copy()
            for key in self._skipped:
                del entries[key]
        return [entries[key] for key in sorted(entries) if key.startswith(prefix)]

    def count(self) -> int:
        """Return how many of the entries are items."""
        self._check()
        with self._lock:
            return len(self._entries) - len(self._skipped)

    def note(self, key: bytes, value: bytes | None, revision: int, lease: int = 0) -> None:
        """Cache the value of `key` at `revision`, unless the cache is newer. None means that the key was missing."""
        if self._process != this_process():
            self._check()
        with self._lock:
            if revision > max(self._revision, self._ahead.get(key, 0)):
                self._ahead[key] = revision
                self._set(key, None if value is None else KeyValue(key, value, 0, revision, 0, lease))

    def note_empty(self, revision: int) -> None:
        """Record that no key under the prefix existed at `revision`; newer entries stay cached."""
        self._check()
        self._replace([], revision)

    def reload(self) -> None:
        """Read all entries from the cluster, without waiting for the watch."""
        self._check()
        self._load()

    def close(self) -> None:
        """Stop the watch that updates the cache; later reads fail."""
        self._failure = self._failure or Unavailable("this dict or its client is closed")
        if self._process == this_process():
            self._closed.set()
            if (watch := self._watch) is not None:
                watch.close()

    def consistent_entries(self) -> list[KeyValue]:
        """Return all entries as of one revision; from the cluster if some cached keys are newer than the others."""
        self._check()
        with self._lock:
            entries = None if self._ahead else self._entries.copy()
        if entries is not None:
            return [entries[key] for key in sorted(entries)]
        found = self._kv.read(Range(self._prefix or b"\0", end_of_prefix(self._prefix)))
        self._replace(found.entries, found.revision)
        return found.entries

    def _check(self) -> None:
        """Raise the error that has stopped the cache, if any. After a fork, reload the cache and start its thread."""
        if self._failure is not None:
            raise type(self._failure)(str(self._failure))
        if self._process != this_process():
            self._lock = self._locks.setdefault(this_process(), threading.RLock())
            try:
                self._load()
            except Unavailable as error:
                _log.warning("the cache of %s is as it was at the fork: %s", printable(self._prefix), error)
            self._begin()

    def _begin(self) -> None:
        """Start the thread that follows the watch, once in each process."""
        with self._lock:
            if self._process != this_process():
                # One statement, since `close` uses `_closed` as soon as `_process` is this process, and takes no lock.
                self._closed, self._process = threading.Event(), this_process()
                self._watch: Watch | None = None
                own_thread("zraft-cache", self._run, self._process).start()

    def _load(self) -> None:
        found = self._kv.read(Range(self._prefix or b"\0", end_of_prefix(self._prefix)))
        self._replace(found.entries, found.revision)

    def _replace(self, found: list[KeyValue], revision: int) -> None:
        """Make `found`, all entries as of `revision`, the content of the cache, except for keys that are newer."""
        entries = {entry.key: entry for entry in found}
        with self._lock:
            self._take(((key, entries.get(key)) for key in {*self._entries, *entries}), revision)

    def _take(self, changes: Iterable[tuple[bytes, KeyValue | None]], revision: int) -> None:
        """Apply changes as of `revision` to the cache, except to keys whose cached state is newer."""
        if revision <= self._revision:
            return
        for key, entry in changes:
            if self._ahead.get(key, 0) <= revision:
                self._set(key, entry)
        self._revision = revision
        self._ahead = {key: ahead for key, ahead in self._ahead.items() if ahead > revision}

    def _set(self, key: bytes, entry: KeyValue | None) -> None:
        self._skipped.discard(key)
        if entry is None:
            self._entries.pop(key, None)
        else:
            self._entries[key] = entry
            if not is_item(self._prefix, entry):
                self._skipped.add(key)

    def _run(self, process: int) -> None:
        """Follow the watch until the cache is closed; after an error, read all entries again first."""
        must_load = False
        while not self._closed.is_set() and self._caller.is_open:
            try:
                if must_load:
                    self._load()
                self._follow(process)
            except (ClusterReplaced, AccessDenied) as error:
                self._failure = error
                break
            except ZraftError as error:
                _log.info("the cache of %s is read again: %s", printable(self._prefix), error)
                # A compaction is no outage, so the first attempt after it needs no pause.
                self._closed.wait(0 if isinstance(error, Compacted) and not must_load else RETRY_S)
            halt_unless(process)
            must_load = True
        self.close()

    def _follow(self, process: int) -> None:
        """Apply the watch's changes until the cache is closed. `halt_unless` stops a copy of this thread in a fork."""
        arrived = threading.Event()
        with self._kv.watch(prefix=self._prefix, start_revision=self._revision + 1, stale=True) as watch:
            self._watch, watch.on_change = watch, arrived.set
            while not self._closed.is_set():
                arrived.clear()
                changes, revision = watch.take_revisions()
                with self._lock:
                    self._take(((each.entry.key, None if each.removed else each.entry) for each in changes), revision)
                if not changes:
                    arrived.wait()
                halt_unless(process)
