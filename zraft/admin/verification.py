"""Has the nodes compare their whole states, for ``zraft verify``."""

from zraft.admin.observe.leader import find_leader
from zraft.client.transport.leader_request import LeaderClient, read_result
from zraft.client.transport.status import ask_all, refuse_old_leader
from zraft.client.transport.topology import Topology
from zraft.config import Config
from zraft.errors import InvalidRequest, StorageError, Unavailable
from zraft.system.clock import monotonic
from zraft.wire import split_brain
from zraft.wire.comparison import Verification
from zraft.wire.requests import Outcome, VerifyRequest
from zraft.wire.sides import main_side, rival_sides

ELECTION_S = 5.0
"""How long to wait for a leader."""
_LEADER_SHARE = 0.9
"""The leader's share of the timeout. The rest leaves time for its partial result to arrive."""


def verify(config: Config, timeout_s: float) -> Verification:
    """Compare the states of all members at one log index, which covers all writes acknowledged before the call.

    Raises
    ------
    Unavailable
        There is no leader, or it does not answer in time.
    StorageError
        Two sides of the cluster serve, each with its own leader.
    """
    until = monotonic() + timeout_s
    leader = find_leader(config, min(timeout_s, ELECTION_S))
    config, answers = ask_all(config)
    # In a split brain, two groups of nodes each serve as the cluster. These are the *sides*.
    if sides := rival_sides(answers):
        split_brain.forget()  # Drop the warning that `ask_all` has noted, since this error says the same.
        raise StorageError(f"{split_brain.warning(sides)} See zraft status")
    if leader is None:
        raise Unavailable("cannot compare: there is no leader; is a majority of the nodes up? zraft status")
    refuse_old_leader(answers.values())
    known = main_side(answers.values())  # The statuses of the nodes that answer, if they belong to the main side.
    after = max((status.commit_index for status in known), default=0)

    def request(id: int) -> VerifyRequest:
        within_ms = max(0, int((until - monotonic()) * _LEADER_SHARE * 1_000))
        return VerifyRequest(id, after, within_ms)

    client = LeaderClient(Topology.of(config), config.election.timeout_upper_ms / 1_000)
    try:
        reply = client.ask(request, until, changes=False)
    finally:
        client.close()
    if reply.outcome != Outcome.DONE:
        raise InvalidRequest(reply.message)
    return read_result(reply, Verification)
