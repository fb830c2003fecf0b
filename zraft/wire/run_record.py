"""What a node says of one of its own runs of the job.

Its heartbeats and notices carry the record, and each node that hears it writes it to its event file. The record is not
in the Raft log, because runs also end while nothing can be committed. It decides nothing about who runs the job.
"""

import msgspec

from zraft.raft.types import NodeId, Term

REFRESH_MS = 1_000
"""How often the node of an open run moves `RunRecord.until_ms` forward."""
RunKey = tuple[Term, int, int]


class RunRecord(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One run of the job, and the event ``run``. Times are in milliseconds since 1970, by the clock of `node`."""

    node: NodeId
    """The node on which the job has run."""
    term: Term
    """The term of its script lease."""
    seq: int
    """The number of the leader hook's run that has begun it."""
    started_ms: int
    """When that hook started."""
    until_ms: int
    """The run has lasted at least until then."""
    is_over: bool = False
    """Whether `until_ms` is its end."""
    ready_ms: int | None = None
    """Since when it has served; None if it never became ready."""
    release: str = ""
    """The target of the link behind which the job's directory was at its start."""
    restarts: int = 0
    """How often the service has exited with 0 and started again at once, which continues a run."""
    ending: str = ""
    """An `Ending`; empty while the run is open."""
    detail: str = ""
    """More on the ending, such as ``exit code 3``. It has no output of a hook or check, and no path."""
    has_succeeded: bool = False
    """Whether the leader hook has exited with 0, after starting a service."""
    lapsed_plan: str = ""
    """The `StopCause` of a planned stop that ended this run but was called off, so that the job restarted in place."""
    cut_short: bool = False
    """Whether a fault shortened its planned stop."""
    grace_expired: bool = False
    """Whether the job was killed at the end of its stop grace."""
    needed_sigkill: bool = False
    """Whether zraft had to end one of its processes with SIGKILL."""
    skew_ms: int | None = None
    """In an event: how far the clock of the node that writes it is ahead of that of `node`; None if unknown."""

    @property
    def key(self) -> RunKey:
        """Identifies the run. Terms are in order even if the clocks of the hosts differ."""
        return self.term, self.seq, self.started_ms

    @property
    def knowledge(self) -> tuple[bool, bool, int, bool, bool]:
        """Of two copies of a record, the one with the higher value is the newer."""
        return self.is_over, bool(self.ending), self.until_ms, self.ready_ms is not None, self.needed_sigkill
