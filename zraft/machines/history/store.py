"""The state machine ``history``: keeps the newest ballots, which leaders write into the log.

It depends only on committed entries, so it is the same on every node. Lost elections, and leaders that never committed
an entry, leave no trace in the log. They are recorded only in the event files of the nodes.
"""

from bisect import bisect_right
from collections import deque
from collections.abc import Iterable, Iterator, Sequence

import msgspec

from zraft.errors import InvalidRequest
from zraft.machines.history import commands
from zraft.machines.history.commands import PAGE_MAX, Election, Elections, ElectionsPage, Leadership, LeadersPage
from zraft.machines.machine import Applied
from zraft.raft.types import Ballot, Membership
from zraft.wire.decoding import lazy_decoder

_encode = commands.encode
_decode = lazy_decoder(list[Election])


class History:
    """The elections of the cluster; an `Observer`.

    It keeps the last `terms_max` elections; that number must be the same on every node.
    """

    def __init__(self, *, terms_max: int = commands.TERMS_MAX) -> None:
        self._elections: deque[Election] = deque(maxlen=terms_max)
        """Oldest first."""

    def leader_elected(self, ballot: Ballot, at: Applied) -> None:
        """Add the ballot of the new leader; drop the oldest one if there are too many."""
        assert not self._elections or at.term > self._elections[-1].term, f"a second leader in term {at.term}"
        self._elections.append(Election(at.term, at.time_ms, ballot))

    def membership_changed(self, membership: Membership, at: Applied) -> None:
        """Do nothing: each ballot has the voters of its election."""

    def apply(self, command: bytes, at: Applied) -> bytes:
        """Raise InvalidRequest: the history has no commands."""
        raise InvalidRequest("the history writes itself: it takes no commands")

    def query(self, query: bytes) -> bytes:
        """Answer a `commands.Query`."""
        try:
            decoded = commands.decode_query(query)
        except (msgspec.MsgspecError, ValueError) as error:
            raise InvalidRequest("not a query of history") from error
        first, end = self._span(decoded.after, decoded.term)
        more = end < len(self._elections) and decoded.term is None
        if type(decoded) is Elections:
            return _encode(ElectionsPage([self._elections[position] for position in range(first, end)], more))
        return _encode(LeadersPage([self._leadership(position) for position in range(first, end)], more))

    def _span(self, after: int, term: int | None) -> tuple[int, int]:
        """Return the positions of the first election on the page and of the one after the last."""
        if term is not None:
            after = max(after, term - 1)
        first = bisect_right(self._elections, after, key=lambda election: election.term)
        end = min(first + PAGE_MAX, len(self._elections))
        if term is not None:
            is_found = first < end and self._elections[first].term == term
            end = first + 1 if is_found else first  # The page has that one election, or none.
        return first, end

    def _leadership(self, position: int) -> Leadership:
        """Return the leadership that began with the election at `position`, and ended with the next one."""
        election = self._elections[position]
        own = (election.ballot.leader, election.term, election.ballot.wall_ms, election.time_ms)
        if position + 1 == len(self._elections):
            return Leadership(*own, None, None, None)
        following = self._elections[position + 1]
        return Leadership(*own, following.ballot.wall_ms, following.time_ms, following.ballot.cause)

    def snapshot(self) -> Iterator[bytes]:
        """Return the state as of this call, in chunks of about 100 KiB."""
        return _chunks(list(self._elections))

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the state by that of a snapshot."""
        elections = [election for chunk in chunks for election in _decode(chunk)]
        self._elections = deque(elections, self._elections.maxlen)


def _chunks(elections: Sequence[Election]) -> Iterator[bytes]:
    for first in range(0, len(elections), PAGE_MAX):
        yield _encode(list(elections[first : first + PAGE_MAX]))
