"""Finds out whether the watches of a client still follow the cluster on which they began.

A watch asks any node, which may be behind or belong to another cluster. So the answers to a watch cannot decide that,
but a linearizable read can. The read fails if another cluster has replaced this one. If the cluster was created again
with the same id, the read has a lower revision or term than an earlier answer. It also tells the client which nodes
have joined, and whether its key is still accepted.
"""

from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial

from zraft.client.calls.call import Call
from zraft.client.transport.connection import Connection
from zraft.errors import AccessDenied, ClusterReplaced, Unavailable
from zraft.system.clock import monotonic
from zraft.wire.requests import From, Header, Reply

AGAIN_S = 0.2
"""The minimum interval between two reads that check whether the cluster was replaced."""


class ClusterCheck:
    """Detects, by linearizable reads, that the cluster under a `Watcher` was replaced or refuses the client's key.

    `read` builds the call for such a read. `end` fails all watches with the given error, from any thread.
    """

    def __init__(
        self,
        connection: Connection,
        read: Callable[[], Call[int]],
        end: Callable[[ClusterReplaced | AccessDenied], None],
    ) -> None:
        self._connection = connection
        self._read = read
        self._end = end
        self._seen = Header(0, 0)
        """The highest revision and term that the watches know of."""
        self.is_needed = False
        """Whether a checking read is due, for example because the watches have dropped their node."""
        self._call: Call[int] | None = None
        self._again_at = 0.0

    def watch_begins(self, *, is_first: bool) -> None:
        """Record the client's newest revision and term as a watch starts; with `is_first`, forget earlier ones."""
        if is_first:
            self._seen = Header(0, 0)
        self._note(self._connection.header)

    def answered(self, reply: Reply) -> None:
        """Record the revision and term of a watch reply; request a check if the reply names an unknown leader."""
        self._note(reply.header)
        topology = self._connection.topology
        if topology is not None and not topology.single_node and reply.leader not in (None, *topology.endpoints):
            self.is_needed = True

    def advance(self) -> None:
        """Submit the read that checks for a replaced cluster, if one is due; do not wait for it."""
        if not self.is_needed or monotonic() < self._again_at or not (self._call is None or self._call.done()):
            return
        # Clear the flag before the read is sent, since another thread may set it again at any time.
        self.is_needed, self._again_at = False, monotonic() + AGAIN_S
        call = self._read()
        seen = self._seen
        call.source = From.ANY  # A client may be bound to a follower.
        with suppress(Unavailable):  # The client is being closed.
            self._call = self._connection.submit(call)
            call.add_done_callback(partial(self._judge, call, seen))

    def _note(self, header: Header | None) -> None:
        if header is not None:
            self._seen = Header(max(self._seen.revision, header.revision), max(self._seen.term, header.term))

    def _judge(self, call: Call[int], seen: Header, _: Future[int]) -> None:
        """Evaluate a finished read. `seen` has the highest revision and term that were known when it was sent."""
        error = call.exception()
        now = call.header
        if isinstance(error, ClusterReplaced | AccessDenied):
            self._end(error)
        elif isinstance(error, Unavailable):
            self.is_needed = True
        elif now is not None and (now.revision < seen.revision or now.term < seen.term):
            why = (
                f"the cluster has gone back from revision {seen.revision} in term {seen.term} "
                f"to revision {now.revision} in term {now.term}: it was replaced by one with the same id; "
                "open a new client, or start the command again"
            )
            self._end(ClusterReplaced(why))
