"""Tells the reader of this host's log files that the job runs on another host."""

from collections.abc import Callable

from zraft.client.transport.status import ask_all
from zraft.config import Config
from zraft.config.members import with_members
from zraft.errors import ZraftError
from zraft.job.state.job_state import job_state
from zraft.raft.types import NodeId
from zraft.system.clock import monotonic
from zraft.wire.script_lease import RunState

ASK_EVERY_S = 1.0


class JobPlace:
    """Calls `say` each time that the job is found on another node, unless that node is one of this host."""

    def __init__(self, settings: Config, say: Callable[[str], None]) -> None:
        self._own = {node.id for node in settings.nodes}
        self._config = with_members(settings)
        self._say = say
        self._node: NodeId | None = None
        """The node on which the job was last found."""
        self._has_failed = False
        """Whether the last query failed, so that a series of failures is reported once."""
        self._due = 0.0
        """When to ask the nodes next."""

    def look(self) -> None:
        """Ask the nodes, unless they have just been asked."""
        if monotonic() < self._due:
            return
        try:
            self._ask()
            self._has_failed = False
        except ZraftError as error:
            if not self._has_failed:
                self._say(f"cannot ask which node runs the job: {error}")
            self._has_failed = True
        self._due = monotonic() + ASK_EVERY_S

    def _ask(self) -> None:
        """Ask where the job runs, and report a new node unless it is on this host."""
        self._config, statuses = ask_all(self._config)
        job = job_state(statuses)
        if job.run is None or job.run.node == self._node:
            return
        moved = "" if self._node is None else "the job has moved: "
        self._node = job.run.node
        if self._node in self._own:
            return
        host = job.facts.nodes.known[self._node].host
        where = f"{self._node} on the host {host}" if host else self._node
        verb = "was the last to run" if job.run.state is RunState.FAILED else "runs"
        self._say(f"{moved}{where} {verb} the job; for the output of all hosts: zraft job logs --follow")
