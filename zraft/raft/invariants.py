"""What must be true of one node's state, and of two successive states; each check names its rule in English.

Tests and simulations run all checks after every step. A node in production runs the cheap ones for every `Ready`, and
stops with a report if one fails, because continuing could lose acknowledged data. Rules *between* nodes (at most one
leader per term, log matching, …) need the state of all nodes, so the simulator checks them.
"""

from itertools import pairwise
from typing import NamedTuple, NoReturn

from zraft.raft import quorum
from zraft.raft.core import Raft
from zraft.raft.leader import Leader
from zraft.raft.progress import Progress
from zraft.raft.types import EntryId, Index, NodeId, Role, Term


class Broken(AssertionError):
    """An invariant does not hold: a bug in zraft, or a memory fault."""


class ComparedState(NamedTuple):
    """The part of a node's state that `check_step` compares with the next state."""

    term: Term
    voted_for: NodeId | None
    role: Role
    last: EntryId
    commit_index: Index
    last_applied: Index
    match: dict[tuple[NodeId, str, Progress], Index]
    """Match index of each follower. A new data directory, or the report of lost entries, starts a new key."""


def compared_state(raft: Raft) -> ComparedState:
    """Return the part of the state that `check_step` compares."""
    log = raft.log
    followers = raft.role.progress if isinstance(raft.role, Leader) else {}
    known = raft.memberships.current.disk_ids
    match = {(peer, known[peer], each): each.match_index for peer, each in followers.items() if peer in known}
    return ComparedState(
        term=raft.term,
        voted_for=raft.voted_for,
        role=raft.role.name,
        last=log.last,
        commit_index=log.commit_index,
        last_applied=log.last_applied,
        match=match,
    )


def check(raft: Raft) -> None:
    """Raise `Broken` if a cheap check of this state fails."""
    log = raft.log
    role = raft.role
    if not log.last_applied <= log.commit_index <= log.last_index:
        _broken("applied <= committed <= last", raft)
    if log.base.index > log.last_applied:
        _broken("entries that a snapshot covers are applied", raft)
    if not log.stable_index <= log.handed_index <= log.last_index:
        _broken("durable <= handed to the disk <= last", raft)
    if not log.last_term <= raft.term >= raft.durable.term:
        _broken("log and disk contain no term later than the node's own", raft)
    if log.uncommitted_bytes < 0:
        _broken("the amount of uncommitted data is not negative", raft)
    if raft.memberships.changed_at > log.last_index:
        _broken("the current membership is in the log", raft)
    if isinstance(role, Leader):
        _check_leader(raft, role)
    elif role.leader == raft.id:
        _broken("only a leader follows itself", raft)


def _check_leader(raft: Raft, leader: Leader) -> None:
    if raft.voted_for != raft.id or raft.durable.term != raft.term:
        _broken("a leader has voted for itself, and its term is durable", raft)
    last = raft.log.last_index
    if last < leader.first_own_index:
        _broken("a leader's log has an entry of its own term", raft)
    for progress in leader.progress.values():
        if not progress.match_index < progress.next_index <= last + 1:
            _broken("a follower's match index < next index <= last index + 1", raft)
        if len(progress.inflight) > raft.settings.inflight_max:
            _broken("the messages in flight to a follower are within its window", raft)


def check_deep(raft: Raft) -> None:
    """Raise `Broken` if any check of this state fails, including the slow ones that read the whole log."""
    check(raft)
    log = raft.log
    entries = log.slice(log.first_index, log.last_index, 1 << 62)
    before = log.base
    for entry in entries:
        _demand(entry.index == before.index + 1, "a log has no gap", raft)
        _demand(entry.term >= before.term, "terms never decrease along a log", raft)
        before = entry.id
    _demand(
        all(a.time_ms <= b.time_ms for a, b in pairwise(entries)),
        "cluster time never decreases along a log",
        raft,
    )
    uncommitted = sum(len(entry.data) for entry in entries if entry.index > log.commit_index)
    _demand(log.uncommitted_bytes == uncommitted, "the amount of uncommitted data is correct", raft)


def check_step(before: ComparedState, raft: Raft) -> None:
    """Raise `Broken` if the step from `before` to the present state was not allowed."""
    log = raft.log
    after = compared_state(raft)
    _demand(after.term >= before.term, "the term never decreases", raft)
    _demand(after.commit_index >= before.commit_index, "the commit index never decreases", raft)
    _demand(after.last_applied >= before.last_applied, "the applied index never decreases", raft)
    if after.term == before.term:
        _demand(
            before.voted_for in (None, after.voted_for), "a node votes once per term and does not change its vote", raft
        )
        if before.role is Role.LEADER and after.role is Role.LEADER:
            _demand(log.term_at(before.last.index) == before.last.term, "a leader only appends to its log", raft)
            _demand(
                all(after.match.get(p, i) >= i for p, i in before.match.items()),
                "a follower's match index never decreases",
                raft,
            )
            _demand(
                after.commit_index == before.commit_index or log.term_at(after.commit_index) == after.term,
                "a leader commits only with an entry of its own term (paper §5.4.2)",
                raft,
            )
    if after.role is Role.LEADER and after.commit_index > before.commit_index and isinstance(raft.role, Leader):
        counts = raft.role.reconfiguration.counts  # Copies on a disk that is known to be lost do not count.
        held = {peer: index for (peer, _, _), index in after.match.items() if counts(peer)} | {
            raft.id: log.stable_index
        }
        _demand(
            quorum.reached(held, raft.memberships.current) >= after.commit_index,
            "entries that a leader commits are durable on a quorum",
            raft,
        )


def _demand(holds: bool, sentence: str, raft: Raft) -> None:
    if not holds:
        _broken(sentence, raft)


def _broken(sentence: str, raft: Raft) -> NoReturn:
    log = raft.log
    raise Broken(
        f"{raft.id} in term {raft.term} as {raft.role.name}: this must be true, but is not: {sentence} "
        f"(last={log.last_index} handed={log.handed_index} stable={log.stable_index} "
        f"commit={log.commit_index} applied={log.last_applied})"
    )
