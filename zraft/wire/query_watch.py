"""How a client waits until a query of a user's machine gives a different answer.

It sends all its watched queries to the leader in one `Queries` for `QUERY_WATCHES`, which replaces the one before. The
leader replies as soon as one answer differs, or after `QUERY_WATCH_S`: DONE for those that differ, and DEFERRED for the
others, which the client sends again. The reply has no data. The client gets the new answer by an ordinary query, so
that is linearizable.
"""

from hashlib import blake2b
from typing import Annotated

import msgspec


class Watched(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A query, and the answer that the client has."""

    machine: Annotated[str, msgspec.Meta(max_length=64)]
    query: bytes
    digest: bytes
    """See `answer_digest`."""


def answer_digest(result: bytes) -> bytes:
    """Return the digest of what a machine has returned for a query."""
    return blake2b(result, digest_size=16).digest()
