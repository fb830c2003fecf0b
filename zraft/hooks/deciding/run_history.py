"""What one node knows of the runs of the job on all nodes: crashes, and the length of an outage. No I/O.

Each node passes the newest `RunSummary` on. So neither a handover nor the restart of a node hides a crash loop, or
gives an outage the time of an ordinary start again.

The `version` of a summary is a pair: the term of its run, and a counter that rises with each change.
"""

from math import inf

from zraft.raft.types import NodeId, Term
from zraft.wire.readiness import Course, Readiness, RunSummary


class RunHistory:
    """Merges the runs of `node` with the summaries of other nodes."""

    # `newest` is the newest summary of all. `_before` is the newest one that precedes this node's last run; the
    # crashes in it are those to which that run adds.
    newest = _before = RunSummary()
    unready_since = inf
    """Since when the cluster has had leaders, but no ready run."""
    _run = Course()
    """This node's last run: its term, its number and its readiness."""

    def __init__(self, node: NodeId, *, has_job: bool) -> None:
        self._node = node
        self._has_job = has_job

    def job_changed(self, *, has_job: bool) -> None:
        """Follow another job of this node, or none. The time without a job was no outage."""
        if not self._has_job:
            self.unready_since = inf
        self._has_job = has_job
        self.heard(self.newest)

    def heard(self, summary: RunSummary) -> bool:
        """Merge the summary that another node has sent; return whether it was new to this node."""
        if summary.node == self._node and not self._has_job:  # The user has removed the job since.
            # Replace the summary by an empty one of the same term, with a higher counter.
            summary = RunSummary((summary.version[0], summary.version[1] + 1))
        if summary.version > self.newest.version:
            self.newest = summary
        elif self._before.version < summary.version < (self._run.term, 0):  # Newer, but from before this node's run.
            self._before = summary
        else:
            return False
        return True

    def follow(self, run: Course, *, has_lost_processes: bool = False, has_cleanup: bool = False) -> None:
        """Summarize this node's last run, unless a later one is known."""
        newest_term, counter = self.newest.version
        if not self._has_job or not run.term or run.term < newest_term:
            return
        if run.seq != self._run.seq:
            self._before = self.newest
        self._run = run
        is_ready = run.readiness is Readiness.READY and not has_lost_processes
        crashes = self._before.crashes.after(run)
        # The counter rises only if something else has changed.
        if RunSummary((run.term, counter), self._node, is_ready, crashes, has_cleanup) != self.newest:
            self.newest = RunSummary((run.term, counter + 1), self._node, is_ready, crashes, has_cleanup)

    def observe(self, term: Term, now_ms: float, *, has_leader: bool, is_paused: bool) -> None:
        """Update `unready_since`. While hooks are paused, the run of an earlier term still counts."""
        newest_term, _ = self.newest.version
        if self.newest.is_ready and (is_paused or newest_term == term):
            self.unready_since = inf
        elif has_leader:
            self.unready_since = min(self.unready_since, now_ms)
