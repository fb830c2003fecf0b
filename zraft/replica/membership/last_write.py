"""Finds the last write of a client in the log, for the operator who must choose a side of a split brain."""

from bisect import bisect_left

import msgspec

from zraft.machines.state import OWN_SESSION
from zraft.raft.log import Log
from zraft.raft.types import Ballot, Entry, EntryKind, Index
from zraft.wire.requests import BatchHead


class LastWrite:
    """Searches the log for the last client write: on demand, so that writes cost nothing, and no entry twice."""

    def __init__(self, log: Log) -> None:
        self._log = log
        self._searched: Index = 0
        """The index up to which the log has been searched."""
        self._found: tuple[Index, int] = 0, 0
        """The last result of `find`."""

    def find(self, cluster_time_ms: int, wall_ms: int) -> tuple[Index, int]:
        """Return index and wall time of the last committed command of a client; 0 for what is unknown.

        The arguments are the present time by both clocks; the cluster time is 0 if the node has no leader.
        """
        log = self._log
        # The committed entries that were not searched yet, newest first.
        entries = map(log.entry, range(log.commit_index, max(self._searched, log.base.index), -1))
        if (entry := next(filter(_is_of_client, entries), None)) is not None:
            # The fallback is the entry's age in cluster time, which is right only without a change of leader since.
            by_age_ms = wall_ms - max(0, cluster_time_ms - entry.time_ms) if cluster_time_ms else 0
            fallback_ms = by_age_ms if entry.term == log.last_term else 0
            self._found = entry.index, self._by_ballot_ms(entry) or fallback_ms
        elif self._searched < log.base.index:  # A snapshot covers entries that were never searched.
            self._found = 0, 0
        self._searched = log.commit_index
        return self._found

    def _by_ballot_ms(self, entry: Entry) -> int:
        """Return the wall time of an entry; 0 if a snapshot covers the election of its term.

        The first entry of a term has a `Ballot` with the wall time of the election. The cluster time between the two
        entries is added to that.
        """
        log = self._log
        indexes = range(log.first_index, entry.index + 1)
        first = log.entry(indexes[bisect_left(indexes, entry.term, key=lambda index: log.entry(index).term)])
        if first.kind != EntryKind.NOOP:
            return 0
        return msgspec.msgpack.decode(first.data, type=Ballot).wall_ms + entry.time_ms - first.time_ms


def _is_of_client(entry: Entry) -> bool:
    try:
        return entry.kind == EntryKind.COMMAND and _decode_head(entry.data).session != OWN_SESSION
    except msgspec.MsgspecError, ValueError, RecursionError:
        return False  # The state machines have refused it too.


_decode_head = msgspec.msgpack.Decoder(BatchHead).decode
