"""The notices that prove the end of a script lease, so that the next leader need not wait (step 6 of the proof).

A `Notice` reveals one of the two secrets of a lease, whose hashes are in the log; see `lease_holder`. The proof is in
`zraft.hooks.deciding.guarantee`.

The secret ``released`` proves that the job has ended, and ``died`` that the node's process has too. A notice of the
second kind may have an `order`: the nodes that should stand for election, the preferred one first. In the code, `held`
is the last lease in the log.
"""

from collections.abc import Callable

from zraft.raft.state import EndedLeader
from zraft.raft.types import NodeId, Term
from zraft.replica.environment import Clock
from zraft.replica.job.consensus import AppliedLog, Consensus
from zraft.replica.job.stop_memory import StopMemory
from zraft.wire.script_lease import Notice, decode_notice, encode_notice, shows

CAMPAIGN_EVERY_MS = 50.0
"""Delay between the elections that two successors start, one after the other, after the leader's process has ended."""


class LeaseNotices:
    """Collects, verifies and forwards the notices that prove that the last script lease has ended.

    A notice for a lease that this node has not applied yet is kept until then; one for an older lease is ignored. A
    forged notice proves nothing, since it lacks the secret of the lease.
    """

    def __init__(
        self,
        raft: Consensus,
        machines: AppliedLog,
        clock: Clock,
        send: Callable[[NodeId, Notice], object],
        log: Callable[[str, str], None],
        *,
        memory: StopMemory,
    ) -> None:
        self._memory = memory
        self._raft = raft
        self._machines = machines
        self._clock = clock
        self._send = send
        self._log = log
        self._pending: dict[NodeId, Notice] = {}
        """By sender: the newest notice whose lease is not applied yet."""
        self._proof: Notice | None = None
        """The newest notice that has proved the end of a lease."""
        self._withheld: Notice | None = None
        """Proof for a lease of this node whose cleanup was killed.

        It is published only if a leader would otherwise wait for ever.
        """
        self.has_news = False
        """A notice has arrived or proved something since the caller last reset this flag."""

    @property
    def shown(self) -> Term:
        """Term of the newest lease that is proved to have ended; 0 if there is none."""
        return 0 if self._proof is None else self._proof.term

    def take(self, source: NodeId, notice: Notice) -> None:
        """Store a notice from `source` that a script lease has ended, and verify it against the log."""
        self._pending[source] = notice
        self.look()
        self.has_news = True

    def handle_attached(self, source: NodeId, data: bytes) -> None:
        """Handle a notice attached to a vote request. Must come before the request itself."""
        notice = decode_notice(data)
        if notice is None:
            self._log("WARNING", f"dropped invalid notice attached to a vote request from {source}")
        else:
            self.take(source, notice)

    def spread(self, notice: Notice) -> None:
        """Send a notice to all peers, and handle it here."""
        for peer in self._raft.peers:
            self._send(peer, notice)
        self.take(self._raft.id, notice)

    def prove(self, notice: Notice, *, is_clean: bool) -> None:
        """Publish the proof for a lease of an earlier process, or withhold it if the cleanup was killed."""
        if is_clean:
            self.spread(notice)
        else:
            self._withheld = notice
            self.look()

    def pass_on(self, leader: NodeId) -> None:
        """Send the proof that the last lease has ended to a new leader, which may have been down and missed it."""
        held = self._machines.lease_state.held
        if self._proof is not None and held is not None and self._proof.term == held.lease.term:
            self._send(leader, self._proof)

    def remind(self) -> None:
        """Send the proof that the last lease has ended to the leader again.

        It may have been lost, and a leader may wait for it without a time limit.
        """
        if self._raft.leader not in (None, self._raft.id):
            self.pass_on(self._raft.leader)

    def look(self) -> None:
        """Check all kept notices against the last lease in the log."""
        held = self._machines.lease_state.held
        if held is None:
            return
        withheld = self._withheld
        if withheld is not None and held.unbounded and withheld.term == held.lease.term:
            self._withheld = None
            self.spread(withheld)
        for source, notice in list(self._pending.items()):
            if notice.term > held.lease.term:
                continue
            del self._pending[source]
            proved = shows(notice, held.lease)  # Which of the two secrets the notice has, if any.
            if proved and notice.term > self.shown:
                self._proof = Notice(notice.term, notice.secret, notice.order)
                self._memory.note_down(held.lease, self._clock.now_ms(), notice.secret)
                self.remind()
            if proved == "died":
                self._leader_died(notice)

    def _leader_died(self, notice: Notice) -> None:
        """Tell the core that the leader's process has ended, and when to stand for election, by the notice's order."""
        raft = self._raft
        if raft.gone.term == notice.term and not notice.order:
            return  # The core knows of this end already, and the notice adds nothing.
        place = notice.order.index(raft.id) if raft.id in notice.order else None
        wait_ms = None if place is None else place * CAMPAIGN_EVERY_MS
        gone = EndedLeader(notice.term, encode_notice(Notice(notice.term, notice.secret)))
        raft.leader_ended(gone, wait_ms, self._clock.now_ms())
        self.has_news = True
