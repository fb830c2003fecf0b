"""Notices that the log of this node has forked from that of its own generation.

A *generation* is the life of a cluster between two forced recoveries, and should have a single log.

Raft assumes that a disk keeps what it has synced. The first host of a cluster, set back to an image from before the
joins, is the only voter that it knows. So it elects itself, and commits entries of its own. When the real leader
reaches it, the core notes a second leader of its term, or a leader that contradicts a committed entry.

No node is stopped for this: only the operator knows whose writes matter.
"""

from math import inf
from typing import NamedTuple

from zraft.raft.core import Raft
from zraft.raft.ready import Note
from zraft.raft.types import NodeId, Term
from zraft.wire import split_brain
from zraft.wire.generations import Generation, Side

NOTES = ("second_leader", "contradicted")
"""The notes of the core that show a fork. They recur with each heartbeat while the other leader is heard."""


class _Sign(NamedTuple):
    """Evidence of a fork: the other leader, this node's term when it was heard, and when the evidence expires."""

    leader: NodeId = ""
    term: Term = 0
    until: float = -inf


class Forks:
    """Keeps the last sign of a fork for `lasting_ms`, separately for each of the `NOTES`."""

    def __init__(self, raft: Raft, lasting_ms: float) -> None:
        self._raft = raft
        self._lasting_ms = lasting_ms
        self._signs = dict.fromkeys(NOTES, _Sign())

    def noted(self, note: Note, now: float) -> None:
        """Record one of the `NOTES`."""
        self._signs[note.kind] = _Sign(str(note.data["source"]), self._raft.term, now + self._lasting_ms)

    def is_seen(self, now: float) -> bool:
        """Return whether there is a sign of a fork that has not expired."""
        return any(now < sign.until for sign in self._signs.values())

    def other_side(self, generation: Generation, now: float) -> Side | None:
        """Return the group of nodes that follows a second leader, as far as it is known; None without such a leader.

        That leader counts this node as a member, since it sends messages here.
        """
        raft = self._raft
        sign = self._signs["second_leader"]
        if now >= sign.until or sign.term != raft.term or raft.leader != raft.id:
            return None
        return Side(generation, sign.leader, (sign.leader, raft.id), term=sign.term)

    def conflicts(self, now: float) -> list[str]:
        """Return a warning, with the fix, if a leader contradicts what this node has committed."""
        sign = self._signs["contradicted"]
        if now >= sign.until:
            return []
        node = self._raft.id
        steps = split_brain.replacement(node, sign.leader, has_joined_hosts=self._raft.settings.is_joined_host)
        conflict = (
            f"the leader {sign.leader} contradicts what {node} has committed, as after {node} was set back to an old"
            f" image; to repair {node}: {steps}"
        )
        return [conflict]
