"""Judges the restart of a *pair*: a service that the leader hook starts, and the follower hook stops. No I/O.

The leader ends its term, so the rest is an ordinary handover, usually to the same node. Nothing is recorded in the log,
and the job therefore starts again whatever happens to the command.

The *cleanup* is the run of the follower hook that stops the old service. A *doubt* is a text on why that service may
still be up. In a status, `script` is the node's last run of the leader hook.
"""

from msgspec.structs import replace

from zraft.admin.job.start import StartWait
from zraft.admin.job.stop import Note
from zraft.client.observe.ready_wait import Statuses
from zraft.errors import ZraftError
from zraft.job.state.standbys import conditions_of
from zraft.raft.types import NodeId
from zraft.wire.requests import Status
from zraft.wire.script_lease import CleanupResult, PairRestart


class PairWait:
    """Follows a `restart` that the leader `node` has begun. The caller passes each poll of the statuses to `take`."""

    def __init__(
        self, node: NodeId, restart: PairRestart, began: float, timeout_s: float, *, watch_s: float | None, note: Note
    ) -> None:
        self._node = node
        self._restart = restart
        self._until = began + timeout_s
        self._note = note
        self._start = StartWait(began, timeout_s, watch_s, note, done="the restart began")
        self._cleanup: CleanupResult | None = None
        """The newest result of the follower hook for the old run."""

    def take(self, statuses: Statuses, now: float) -> Status | None:
        """Return the status of the job's node, or None to look again; raise `ZraftError` if either hook has failed.

        It first waits for a ready new run, as after ``zraft job start``. Then it checks that the old service was
        stopped.
        """
        old = statuses.get(self._node)  # The node of the old run.
        if old is not None and old.last_cleanup is not None and old.last_cleanup.term == self._restart.ended_term:
            self._cleanup = old.last_cleanup
        try:
            job = self._start.take({name: self._without_old_run(each) for name, each in statuses.items()}, now)
        except ZraftError:
            if doubt := self._doubt(old):
                self._note(doubt)
            raise
        if job is None:
            return None
        if job.node is None:
            raise ZraftError("the job was removed during the restart")
        doubt = self._doubt(old)
        if doubt and old is not None and old.is_cleaning and now < self._until:
            return None
        if doubt and not self._restart.had_failed:  # If the old run had failed anyway, the doubt is only a note.
            raise ZraftError(f"{doubt}. The job was started again on {job.node}. For details, run: zraft job logs")
        self._note_pending_cleanups(statuses, doubt)
        return statuses[job.node]

    def _without_old_run(self, status: Status | None) -> Status | None:
        """Hide the run from before the restart, so that it is not mistaken for the new one."""
        if status is None or status.script is None or status.script.term >= self._restart.first_term:
            return status
        return replace(status, script=None)

    def _doubt(self, old: Status | None) -> str:
        """Return why the old service may still be up; empty if it was stopped, or if there was none."""
        if not self._restart.ended_term:
            return ""
        if self._cleanup is not None and self._cleanup.has_left_processes:
            return (
                f"the follower hook on {self._node} left a process, which zraft ended at the hook's timeout, so the old"
                " service may still be up there. Let the hook wait for the service's stop, and leave no process"
            )
        if self._cleanup is not None and self._cleanup.has_timed_out:
            return (
                f"the follower hook timed out on {self._node}, so the old service may still be up there."
                " If it needs more time to stop, raise --follower-timeout"
            )
        if self._cleanup is not None and self._cleanup.has_succeeded:
            return ""
        if self._cleanup is not None:
            why = f"the follower hook failed on {self._node}"
        elif old is None:
            why = f"{self._node} became unreachable before its follower hook finished"
        else:
            why = f"the follower hook has not finished on {self._node}"
        return f"{why}, so the old service may still be up there"

    def _note_pending_cleanups(self, statuses: Statuses, doubt: str) -> None:
        """Report each node on which an earlier run of the service may still be up."""
        if doubt:
            self._note(doubt)
        for name, condition in conditions_of(each for each in statuses.values() if each).items():
            if condition.owes_cleanup and not (doubt and name == self._node):
                self._note(f"{name} has a pending cleanup, so an earlier run of the service may still be up there")
