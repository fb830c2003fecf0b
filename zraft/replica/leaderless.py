"""Logs one warning a minute while a node finds no majority, in place of a line for each attempt."""

from collections.abc import Callable
from math import inf

from zraft.discovery.lookup import Lookup
from zraft.raft import quorum
from zraft.raft.candidate import PreCandidate
from zraft.raft.core import Raft
from zraft.raft.ready import Note
from zraft.text import spoken
from zraft.wire.requests import LAST_RESORT, LAST_RESORT_OF_REPLICAS

WARN_AFTER_TIMEOUTS = 3
"""For how many election timeouts a node asks for votes before it warns. An ordinary election is over by then."""
WARN_EVERY_MS = 60_000.0


class Leaderless:
    """Logs a periodic warning while this node's pre-votes find no majority.

    `is_refused` says whether the others have refused this process as their member; then they may well have a majority.
    `lookup` returns the newest DNS lookup, and is None if the nodes are listed. `slowness` is `Host.why_slow`.
    """

    def __init__(
        self,
        raft: Raft,
        log: Callable[[str, str], None],
        is_refused: Callable[[float], bool],
        *,
        slowness: Callable[[], str] = str,
        lookup: Callable[[], Lookup | None] | None = None,
    ) -> None:
        self._last_resort = LAST_RESORT if lookup is None else LAST_RESORT_OF_REPLICAS
        self._lookup = lookup
        self._slowness = slowness
        self._raft = raft
        self._is_refused = is_refused
        self._log = log
        self._attempt: PreCandidate | None = None
        """The newest pre-vote."""
        self._since = inf
        """When the first pre-vote since the last leader began."""
        self._warned_at = -inf

    def end(self) -> None:
        """Record that there is a leader."""
        self._attempt = None
        self._since = inf
        self._warned_at = -inf

    def replaces(self, note: Note, now: float) -> bool:
        """Warn of a missing majority if that is due; return whether to suppress the log line of `note`.

        `note` is what the core reports. After the first warning, the lines about pre-votes are suppressed.
        """
        if note.kind == "pre_vote_requested" and isinstance(self._raft.role, PreCandidate):
            previous_attempt = self._attempt
            self._attempt = self._raft.role
            self._since = min(self._since, now)
            warn_after_ms = WARN_AFTER_TIMEOUTS * self._raft.settings.election_timeout_upper_ms
            warn_at = max(self._since + warn_after_ms, self._warned_at + WARN_EVERY_MS)
            if previous_attempt is not None and now >= warn_at:
                self._warn(previous_attempt, now)
        elif note.kind != "vote_refused" or not note.data.get("pre"):
            return False
        return self._warned_at > -inf

    def _is_unlisted(self) -> bool:
        """Return whether the cluster's DNS name was resolved, and this node answers at none of its addresses."""
        lookup = None if self._lookup is None else self._lookup()
        if lookup is None or lookup.failure:
            return False
        return all(each is None or each.node != self._raft.id for each in lookup.answers.values())

    def _warn(self, attempt: PreCandidate, now: float) -> None:
        """Log why a pre-vote has failed, if it has."""
        current = self._raft.memberships.current
        if quorum.tally(attempt.votes, current) is quorum.Tally.WON:
            return
        voters = dict.fromkeys((*current.voters, *current.outgoing))
        silent = ", ".join(node for node in voters if node not in attempt.votes)
        refusing = ", ".join(node for node in voters if attempt.votes.get(node) is False)
        reasons = []
        if silent:
            reasons.append(f"no answer from {silent}")
        if refusing:
            reasons.append(f"refused by {refusing}")
        if attempt.is_removed:
            advice = "this node is no member any more, and can be stopped"
        elif self._is_refused(now) or quorum.tally(dict.fromkeys(attempt.votes, True), current) is quorum.Tally.WON:
            advice = "zraft status says why"  # The others refuse this process, or a majority has answered.
        elif self._is_unlisted():
            advice = (
                "the name lacks this node's address, so the others cannot answer; after a restart, that lasts as long"
                f" as the name server's cache; {self._last_resort}"
            )
        elif slowness := self._slowness():
            advice = f"this node {slowness}; relieve its host, and start the nodes that are down"
        else:
            advice = f"start the other nodes, or check the network; {self._last_resort}"
        self._warned_at = now
        self._log("WARNING", f"no majority for {spoken((now - self._since) / 1_000)}: {', '.join(reasons)}; {advice}")
