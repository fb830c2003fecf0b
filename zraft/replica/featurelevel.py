"""Raises the feature level of the cluster once all members know a newer one; see `zraft.machines.featurelevel`."""

from math import inf

import msgspec

from zraft.machines import featurelevel
from zraft.machines.catalog.commands import NOT_A_SIMPLE_NAME
from zraft.machines.kv.commands import UNKNOWN_COMMAND, UNKNOWN_QUERY
from zraft.machines.state import OWN_SESSION, Machines, Result
from zraft.raft.core import Raft
from zraft.raft.leader import Leader
from zraft.raft.types import FEATURE_LEVEL, EntryKind, Index, Term
from zraft.wire.requests import Answer, Batch, Outcome

_encode = msgspec.msgpack.Encoder().encode
AGREEING = "the nodes have not agreed yet on what they all know"
_NEEDS = {
    bytes([Answer.INVALID]) + refusal.encode(): (level, words)
    for refusal, level, words in (
        (UNKNOWN_COMMAND, 1, ", or one that needs zraft 0.2"),
        (UNKNOWN_QUERY, 1, ", or one that needs zraft 0.2"),
        (NOT_A_SIMPLE_NAME, featurelevel.TOPIC_TEXTS, "; other names need zraft 0.3"),
    )
}
"""The answers that a higher level may change: that level, and the words that say so."""


class LevelRaiser:
    """Proposes higher feature levels as leader, and explains what is refused until then.

    Parameters
    ----------
    raft
        The Raft core of the node.
    machines
        The replicated state, which has the level in force.
    """

    def __init__(self, raft: Raft, machines: Machines) -> None:
        self._raft = raft
        self._machines = machines
        self._proposed: Index = 0
        """The entry that raises the level, in this node's log; 0 if it has proposed none."""
        self._term: Term = 0
        """The newest term in which this node led."""
        self._led_from = 0.0
        """Since when."""
        raft.required_level = machines.feature_level

    @property
    def is_done(self) -> bool:
        """Whether the newest level is in force, so that there is nothing to do."""
        return self._machines.feature_level >= FEATURE_LEVEL

    def is_open(self, now: float) -> bool:
        """Return whether the level may rise above 0 in a moment: the members have not all said yet what they know.

        Commands should wait for that, or a new cluster would refuse the first ones. But a member that is down must not
        hold them up for longer than an election timeout.
        """
        role = self._raft.role
        return not self._machines.feature_level and isinstance(role, Leader) and self._awaits_answers(role, 1, now)

    def _awaits_answers(self, role: Leader, level: int, now: float) -> bool:
        if self._term != self._raft.term:
            self._term, self._led_from = self._raft.term, now
        is_old = any(role.progress[peer].is_too_old(level) for peer in self._raft.peers)
        return not is_old and now < self._led_from + self._raft.settings.election_timeout_upper_ms

    def propose(self, now: float) -> None:
        """Propose the newest level that all members know, if this node leads."""
        raft = self._raft
        if not raft.is_established or self._proposed > raft.log.last_applied:
            return
        higher = range(FEATURE_LEVEL, self._machines.feature_level, -1)
        level = next((each for each in higher if not self._lagging(each)), None)
        if level is None:
            return
        data = _encode(Batch(OWN_SESSION, 0, featurelevel.MACHINE, [featurelevel.encode(level)]))
        id = raft.propose(EntryKind.COMMAND, data, now)
        self._proposed = 0 if id is None else id.index

    def applied(self) -> None:
        """Note that the level may have been raised, or come with a snapshot. From then on older nodes get no entries."""
        self._raft.required_level = self._machines.feature_level

    def explained(self, result: Result, now: float = inf) -> Result:
        """Return the result for a client, with a reason for what the cluster does not know yet.

        If it may know it in a moment, a query is refused, so that the client asks again.

        The replicated state cannot have it in its answers: an older node gives another one.
        """
        if not isinstance(result.value, list) or not any(answer in _NEEDS for answer in result.value):
            return result
        if self.is_open(now):
            return Result(Outcome.REFUSED, message=AGREEING)
        answers = [
            answer + self._reason(*_NEEDS[answer]).encode() if answer in _NEEDS else answer for answer in result.value
        ]
        return Result(result.outcome, answers, result.message)

    def too_early(self, machine: str, now: float) -> Result:
        """Return the refusal of commands for a machine that has not begun: an older node would stop at their entry."""
        level, role = featurelevel.MACHINES_FROM[machine], self._raft.role
        if not isinstance(role, Leader):
            return Result(Outcome.REFUSED, message="this node does not lead")
        if not self._raft.is_established or not self._lagging(level) or self._awaits_answers(role, level, now):
            return Result(Outcome.REFUSED, message=AGREEING)
        return Result(Outcome.INVALID, message=self._reason(level, "this needs zraft 0.8"))

    def _reason(self, level: int, words: str) -> str:
        lagging = self._lagging(level) if isinstance(self._raft.role, Leader) else []
        names = ", ".join(lagging) or "zraft status shows which"
        return f"{words} or later on all nodes; some run an older version, or do not answer: {names}"

    def _lagging(self, level: int) -> list[str]:
        """Return the members that do not know a level, as far as this leader has heard."""
        role = self._raft.role
        assert isinstance(role, Leader), "only a leader hears of levels"
        return [peer for peer in self._raft.peers if (role.progress[peer].feature_level or 0) < level]
