"""The membership of the cluster: lists, adds, promotes and removes nodes.

Each request is built with the id 0. The real id is filled in when the request is sent.
"""

import logging
from collections.abc import Callable
from pathlib import Path

import msgspec

from zraft.client.calls.caller import Caller
from zraft.client.transport.leader_request import LeaderClient, read_result
from zraft.client.transport.status import TIMEOUT_S, ask, read_status
from zraft.config import endpoints as parsing
from zraft.errors import InvalidRequest
from zraft.raft.types import Endpoints, NodeId
from zraft.system.clock import monotonic
from zraft.wire.requests import (
    DrainRequest,
    Joining,
    Members,
    MembershipChange,
    MembersRequest,
    Outcome,
    Reply,
    Status,
    StatusRequest,
)
lazy from zraft.client.observe import ready_wait
lazy from zraft.client.observe.finish_watch import PROGRESS_EVERY_S, stop_grace_s

FIRST_NOTE_S = 1.0


class MembersClient:
    """The membership; use it as `Client.members`.

    Each method returns a `Members` object, whose attribute `members` has a `Member` for each node. A change returns
    once it is complete. A change that is already in effect succeeds, so it may be repeated. If you name a node that is
    not a member, `promote` and `drain` raise `InvalidRequest`, but `remove` succeeds.

    If the nodes keep refusing a change, the call may take up to 1 s longer than the client's `timeout_s`.

    Every method raises these errors of `zraft.errors`:

    * `InvalidRequest` if the request is invalid or would lose the quorum; the message shows the arithmetic.
    * `Unavailable` if nothing happened.
    * `OutcomeUnknown`, only for changes, if no node answered in time.
    """

    def __init__(self, client: Caller) -> None:
        self._client = client
        self._known: dict[NodeId, str] = {}
        """The client endpoints of the members, from the last answer."""

    def list(self) -> Members:
        """Return the members as the leader sees them; linearizable."""
        return self._ask(MembersRequest(0))

    def add(
        self,
        node: NodeId,
        endpoints: Endpoints,
        *,
        manual: bool = False,
        replaces: NodeId | None = None,
        http: str | None = None,
    ) -> Members:
        """Add a node as a learner.

        The node must already run, started with ``zraft node run --join``. The leader makes it a voter once it has the
        log.

        Parameters
        ----------
        node
            The name of the node.
        endpoints
            The node's `Endpoints`. Relative ipc paths are relative to the current directory.
        manual
            Whether the node stays a learner until `promote`.
        replaces
            A voter to remove in the same change that makes the new node a voter.
        http
            The URL by which others reach the gateway of the node, if it has one.
        """
        joining = Joining(node, absolute(endpoints), replaces, http)
        return self._ask(MembershipChange(0, add=(joining,), manual=manual))

    def promote(self, *nodes: NodeId) -> Members:
        """Make learners voters, all in one change."""
        return self._ask(MembershipChange(0, promote=nodes))

    def remove(self, *nodes: NodeId, on_note: Callable[[str], object] | None = None) -> Members:
        """Remove members, all in one change. If the leader is among them, it transfers leadership.

        The job's node first stops the job, and the call waits for that, beyond the client's `timeout_s`. If the stop
        has failed there, this raises `InvalidRequest`, and so do `renew` and `replaces`. Your function `on_note` gets
        the progress of a long stop.

        If a member ran the job during `pause_hooks` and no longer answers, the job may still be running.
        If you name that member in `remove`, in `renew`, or as `replaces`, zraft assumes that its host is off. Unlike
        the commands, these calls do not ask you to confirm that. So power the host off first, or two copies of the
        job can run.
        """
        return self._ask(MembershipChange(0, remove=nodes), on_note)

    def renew(self, *nodes: NodeId) -> Members:
        """Make members that have lost their data learners again; members that have their data stay as they are."""
        return self._ask(MembershipChange(0, renew=nodes))

    def drain(
        self,
        node: NodeId,
        *,
        wait: bool = False,
        timeout_s: float | None = None,
        on_note: Callable[[str], object] | None = None,
    ) -> Members:
        """Keep the job off a member until `undrain`.

        With `wait`, return when the job is ready on another node. Raise `ZraftError` if that run fails, or if the
        job has not moved within `timeout_s`; the member stays drained. A run that is still starting then is no
        error. That and other notes are strings, which go to your function `on_note`, or else to the log as warnings.

        The default of `timeout_s` is 60 s plus the job's stop grace. While the job finishes, notes report its progress.
        """
        if not wait:
            self._send(DrainRequest(0, node, True))
            return self.list()
        if timeout_s is not None and not (isinstance(timeout_s, int | float) and timeout_s > 0):
            raise InvalidRequest(f"timeout_s must be a number above 0, not {timeout_s!r}; nothing was drained")
        began = monotonic()
        self.list()  # Finds the members that the configuration lacks.
        statuses = self._statuses()
        is_standby = ready_wait.is_standby(node, statuses)
        until = began + (timeout_s or ready_wait.TIMEOUT_S + stop_grace_s(statuses))
        self._send(DrainRequest(0, node, True))
        if not is_standby:  # A standby does not run the job, so there is no move to wait for.
            ready_wait.await_drain(self._statuses, began, until, node, on_note or logging.getLogger(__name__).warning)
        return self.list()

    def _statuses(self) -> dict[NodeId, Status | None]:
        topology = self._client.topology().present()
        replies = ask(
            topology.cluster_id, self._known | topology.endpoints, StatusRequest, TIMEOUT_S, keyring=topology.keyring
        )
        return {name: None if reply is None else read_status(reply.result) for name, reply in replies.items()}

    def undrain(self, node: NodeId) -> Members:
        """Let a drained member run the job again."""
        self._send(DrainRequest(0, node, False))  # False ends the drain.
        return self.list()

    def _ask(
        self, request: MembersRequest | MembershipChange, on_note: Callable[[str], object] | None = None
    ) -> Members:
        members = read_result(self._send(request, on_note), Members)
        self._known = {each.node: each.endpoints.client for each in members.members if each.endpoints is not None}
        return members

    def _send(
        self, request: MembersRequest | MembershipChange | DrainRequest, on_note: Callable[[str], object] | None = None
    ) -> Reply:
        """Send a request to the leader, and return its reply; raise `InvalidRequest` if it refuses."""
        client = self._client
        until = monotonic() + client.timeout_s
        topology = client.topology()
        known = msgspec.structs.replace(topology, endpoints=self._known | topology.endpoints)
        leader = LeaderClient(known, client.patience_s)
        if on_note is not None:
            leader.on_wait = _now_and_then(on_note)
        try:
            reply = leader.ask(
                lambda id: msgspec.structs.replace(request, id=id),
                until,
                changes=not isinstance(request, MembersRequest),
            )
        finally:
            leader.close()
        if reply.outcome != Outcome.DONE:
            raise InvalidRequest(reply.message)
        return reply


def _now_and_then(note: Callable[[str], object]) -> Callable[[str], None]:
    """Return a function that passes its text on to `note` once the wait is noticeable, and then at intervals."""
    due_at = monotonic() + FIRST_NOTE_S

    def pass_on(text: str) -> None:
        nonlocal due_at
        if monotonic() >= due_at:
            due_at = monotonic() + PROGRESS_EVERY_S
            note(text)

    return pass_on


def absolute(endpoints: Endpoints) -> Endpoints:
    """Return endpoints with absolute ipc paths, which every node can use; raise `InvalidRequest` for an invalid one."""
    if all(map(parsing.is_canonical, msgspec.structs.astuple(endpoints))):
        return endpoints
    try:
        parsed = [parsing.endpoint(text, Path.cwd()) for text in msgspec.structs.astuple(endpoints)]
    except ValueError as error:
        raise InvalidRequest(f"an endpoint {error}") from error
    return Endpoints(*parsed)
