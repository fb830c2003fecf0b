"""Connects the comparison of states with the node's messages, requests and roles; `node` has the method.

Every node has a `Comparison`, which computes its checksums and digests. A leader also has a `Referee`, which sends
each node an `Inquiry`, collects their `Report`s, and finds the majority.
"""

from collections.abc import Iterable
from math import inf

import msgspec

from zraft.raft.core import Raft
from zraft.raft.leader import Leader
from zraft.raft.types import NodeId
from zraft.replica.divergence.leader import Referee
from zraft.replica.divergence.node import Comparison
from zraft.replica.environment import Network
from zraft.replica.stalls import StallDetector
from zraft.wire.comparison import DigestOrder, Inquiry, Report, Verification
from zraft.wire.requests import Outcome, Reply, VerifyRequest


class Verifier:
    """Runs divergence detection: reports as a follower, runs a `Referee` as leader, and answers ``zraft verify``.

    `every_ms` is how often a leader compares the states of the used machines; 0 for never.
    """

    def __init__(self, raft: Raft, own: Comparison, stalls: StallDetector, network: Network, every_ms: int = 0) -> None:
        self._raft = raft
        self._own = own
        self._stalls = stalls
        self._network = network
        self._every_ms = every_ms
        self._referee: Referee | None = None
        self._inquiry: tuple[NodeId, Inquiry] | None = None
        """The sender of the newest inquiry, and that inquiry."""
        self._newest: Verification | None = None
        """The result of the newest full comparison.

        It outlasts the term: a leader that turns out to differ has lost its role when the client asks again.
        """

    def receive(self, source: NodeId, message: Inquiry | Report, now: float) -> None:
        """Answer the leader's inquiry, or pass a follower's report to the referee."""
        if isinstance(message, Inquiry):
            self._inquiry = source, message
            self._report()
        elif message.term == self._raft.term and (referee := self._present_referee()) is not None:
            referee.take(source, message, now)

    def request(self, client: bytes, request: VerifyRequest, now: float) -> None:
        """Answer with a comparison that is new enough, or have the client ask again."""
        if self._newest is not None and self._newest.index > request.after:
            reply = Reply(request.id, Outcome.DONE, msgspec.to_builtins(self._newest), self._raft.leader)
        else:
            referee = self._present_referee()
            why = "does not lead" if referee is None else referee.compare_states(DigestOrder(request.within_ms), now)
            reply = Reply(request.id, Outcome.REFUSED, None, self._raft.leader_hint, why)
        self._network.reply(client, reply)

    def compare_soon(self, machines: Iterable[str]) -> bool:
        """Have the states of these machines compared, even with `every_ms` 0; return False if this node does not lead.

        The request ends with the term. The nodes learn the findings as those of any other comparison.
        """
        referee = self._present_referee()
        if referee is not None:
            referee.compare_soon(machines)
        return referee is not None

    @property
    def due_at(self) -> float:
        """The time at which `turn` has work, even if no further message arrives."""
        if self._own.is_digesting:
            return -inf
        return inf if self._referee is None else self._referee.due_at

    def turn(self, now: float) -> None:
        """Report finished digests, and run the referee as leader. No deadline is needed: heartbeats cause turns."""
        referee = self._present_referee()
        has_digests = self._own.finish_digests(now)
        if referee is None and has_digests:
            self._report()
        if referee is not None:
            if has_digests:
                referee.ask_soon()
            self._newest = referee.turn(now) or self._newest

    def _present_referee(self) -> Referee | None:
        """Return the referee of this term, and create it if needed; None if this node does not lead."""
        role = self._raft.role
        if not isinstance(role, Leader):
            self._referee = None
        elif self._referee is None or self._referee.leader is not role:
            self._referee = Referee(self._raft, role, self._own, self._stalls, self._network, every_ms=self._every_ms)
        return self._referee

    def _report(self) -> None:
        """Answer the newest inquiry if it is of the current term. As for any message, the term must be durable."""
        if self._inquiry is not None:
            leader, inquiry = self._inquiry
            if inquiry.term == self._raft.term == self._raft.durable.term:
                self._network.send(leader, self._own.answer(inquiry))
