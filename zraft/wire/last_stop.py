"""What a node has heard about the end of the job's last run. It is stored in a file, and reported to other nodes."""

from typing import Annotated

import msgspec

from zraft.raft.types import Term

FAILURE_MAX = 200
"""The longest `LastStop.failure`, in characters."""


class LastStop(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """The job of one script lease is down, or its stop has failed."""

    term: Term
    released_hash: bytes
    """That of the lease. The term alone does not name it, since another founding of the cluster repeats terms."""
    failure: Annotated[str, msgspec.Meta(max_length=FAILURE_MAX)]
    """Why the job could not be stopped; empty if it is down. It has no default, so that damage never reads as down."""
    secret: bytes = b""
    """That of the notice which has proved that the job is down; empty if other evidence has."""
