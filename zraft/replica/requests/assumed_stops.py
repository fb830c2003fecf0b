"""The request of ``zraft job start --assume-stopped``: the operator's word that the job is down on a node.

The word is in no log entry. The leader remembers it, and tells the other nodes. Until the job has started, the command
also repeats it to each new leader, with the term of the lease, so that it counts for no later one.
"""

from zraft.machines.state import Machines
from zraft.raft.core import Raft
from zraft.raft.types import NodeId
from zraft.replica.environment import Environment
from zraft.replica.job.placement import Placement
from zraft.wire.event_types import JobChange, JobEvent
from zraft.wire.requests import AssumeStopped, Outcome, Reply


def assumed_stop(
    request: AssumeStopped, raft: Raft, machines: Machines, placement: Placement, environment: Environment
) -> Reply:
    """Carry the request out, and return its reply."""
    node = request.node
    held = machines.lease_state.held
    if request.term and (node == raft.id or raft.is_established):
        placement.assume_stopped(node, request.term)
        return Reply(request.id, Outcome.DONE, request.term, raft.leader)
    if not raft.is_established:
        return Reply(request.id, Outcome.REFUSED, None, raft.leader_hint, "this node does not lead")
    why = _why_not(node, placement, environment.clock.now_ms())
    if why or held is None:
        return Reply(request.id, Outcome.INVALID, None, raft.leader, why)
    placement.assume_stopped(node, held.lease.term)
    environment.publisher.publish(JobEvent(what=JobChange.ASSUMED_STOPPED, node=node))
    environment.log("WARNING", f"assuming by command that the job of term {held.lease.term} is stopped on {node}")
    return Reply(request.id, Outcome.DONE, held.lease.term, raft.leader)


def _why_not(node: NodeId, placement: Placement, now: float) -> str:
    """Return why the word about this node is refused; empty if the job waits for it."""
    awaited = node if placement.is_held_back_by_cleanup(node) else placement.awaited_node(now)
    if awaited is None:
        return "the job waits for no node"
    if awaited != node:
        return f"the job waits for {awaited}, and not for {node}"
    if placement.runs_job(node, now):
        return f"{node} answers, and still has the job"
    return ""
