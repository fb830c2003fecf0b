"""The membership in effect at a node, and the memberships that a requested change leads to (paper §6).

"A server always uses the latest configuration in its log, regardless of whether the entry is committed." So a
membership is in effect as soon as its entry is appended. If the entry is truncated, the previous membership is
in effect again.

A change of voters passes through a *joint* membership, in which every decision needs a majority of the old voters and a
majority of the new ones. So two disjoint majorities can never decide, even if nodes use different memberships.
Joint consensus is used instead of changes of one node at a time (thesis §4.3), because it can replace a node in one
operation. A change of learners alone moves no majority, and needs no joint membership.

Nodes join as learners (thesis §4.2.1): they get the log, and do not count until they have it. A learner that replaces a
voter takes its place in the same change that makes it a voter.
"""

from collections.abc import Iterable, Iterator

import msgspec
from msgspec import UNSET

from zraft.raft.moves import moving
from zraft.raft.types import Endpoints, Entry, EntryKind, Index, Membership, NodeId, decode_membership

BARRED_MAX = 64
"""How many barred nodes a membership records; the oldest are forgotten first."""


class Memberships:
    """The memberships in this node's log, oldest first, each with the index of its entry.

    The first one is that with which the cluster began, or that of a snapshot (paper §7).

    Invariants: there is at least one; indices increase; the last one is in effect.
    """

    def __init__(self, first: Membership, index: Index = 0) -> None:
        self._known: list[tuple[Index, Membership]] = [(index, first)]
        self.current = first
        """The current membership: the newest in the log."""
        self.changed_at: Index = index
        """Index of its entry; 0 for the one that the cluster began with; for one from a snapshot, the snapshot's
        end."""

    def appended(self, entries: Iterable[Entry]) -> None:
        """Add the memberships that `entries` contain."""
        for entry in entries:
            if entry.kind == EntryKind.MEMBERSHIP:
                self._known.append((entry.index, decode_membership(entry.data)))
                self.changed_at, self.current = self._known[-1]

    def truncated(self, first_gone: Index) -> None:
        """Remove the memberships of truncated entries."""
        while self._known[-1][0] >= first_gone:
            self._known.pop()
        self.changed_at, self.current = self._known[-1]

    def at(self, index: Index) -> Membership:
        """Return the membership in effect at `index`, which must not be compacted."""
        return next(known for changed_at, known in reversed(self._known) if changed_at <= index)

    def compacted(self, index: Index) -> None:
        """Remove the memberships that were no longer in effect at `index`."""
        while len(self._known) > 1 and self._known[1][0] <= index:
            del self._known[0]

    def restarted(self, index: Index, membership: Membership) -> None:
        """Replace all memberships by the one of a snapshot that ends at `index`."""
        self._known = [(index, membership)]
        self.changed_at, self.current = self._known[0]

    def open_change(self, commit_index: Index) -> bool:
        """Return whether a membership change is unfinished: in joint consensus, within a move, or not committed yet.

        Registrations of data directories do not count, because the voters stay the same.
        """
        if self.current.outgoing or moving(self.current):
            return True
        newest = [(index, known) for index, known in self._known if index > commit_index]
        before = next((known for index, known in reversed(self._known) if index <= commit_index), None)
        return any(before is None or _roles(known) != _roles(before) for _, known in newest)

    def others(self, commit_index: Index) -> Iterator[Membership]:
        """Yield the memberships that a truncation may restore: from the newest committed one, without the current."""
        for index, known in reversed(self._known):
            if known is not self.current:
                yield known
            if index <= commit_index:
                return

    def is_registered(self, node: NodeId, disk_id: str) -> bool:
        """Return whether `disk_id` is the registered data directory of `node`."""
        return self.current.disk_ids.get(node) == disk_id

    def has_lost_data(self, node: NodeId, disk_id: str) -> bool:
        """Return whether another data directory than `disk_id` is registered for `node`."""
        return self.current.disk_ids.get(node, disk_id) != disk_id


def _roles(membership: Membership) -> tuple[object, ...]:
    groups = membership.voters, membership.outgoing, membership.learners
    return *groups, membership.manual, membership.replacing, membership.barred, membership.moves


class Refused(Exception):
    """The change is invalid or would do harm; the text says why, with the numbers."""


class NotYet(Refused):
    """The change itself is valid, and may be accepted a moment later."""


class Waits(NotYet):
    """The change waits for work of the caller, which takes `limit_ms` at most."""

    def __init__(self, why: str, limit_ms: int) -> None:
        super().__init__(why)
        self.limit_ms = limit_ms


class Change(msgspec.Struct, frozen=True):
    """A requested change of the membership; all parts take effect together."""

    add: dict[NodeId, Endpoints] = {}
    """Nodes that join as learners, with their addresses."""
    http: dict[NodeId, str] = {}
    """URLs of the gateways of joining nodes."""
    manual: bool = False
    """The joining nodes stay learners until a request promotes them."""
    replacing: dict[NodeId, NodeId] = {}
    """Joining node to the voter that it replaces once it has caught up."""
    promote: tuple[NodeId, ...] = ()
    """Learners that become voters."""
    demote: tuple[NodeId, ...] = ()
    """Voters that become learners, until a request promotes them."""
    renew: tuple[NodeId, ...] = ()
    """Members that have lost their data: they become learners, and their new data directory will be registered."""
    remove: tuple[NodeId, ...] = ()
    """Members that leave."""
    bar: tuple[NodeId, ...] = ()
    """Nodes that must not join by themselves, until a change adds them."""


def target_membership(current: Membership, change: Change) -> Membership:
    """Return the membership in which `change` ends.

    Raises
    ------
    Refused
        It names nodes that do not exist or exist already, or it would leave no voters.
    """
    members = {*current.voters, *current.learners}
    _check(change, current, members)
    promoted = {*change.promote}
    gone = {*change.remove} | {current.replacing[node] for node in promoted if node in current.replacing}
    demoted = ({*change.demote} | {*change.renew}) - gone
    voters = tuple(node for node in current.voters if node not in gone | demoted)
    voters += tuple(node for node in current.learners if node in promoted)
    learners = tuple(node for node in current.learners if node not in promoted | gone)
    learners += tuple(node for node in current.voters if node in demoted) + tuple(change.add)
    if not voters:
        raise Refused("the change would leave no voters")
    manual = {*current.manual, *change.demote} | ({*change.add} if change.manual else set())
    kept = {*voters, *learners}
    replacing = {new: old for new, old in {**current.replacing, **change.replacing}.items() if old in voters}
    barred = tuple(node for node in dict.fromkeys((*(current.barred or ()), *change.bar)) if node not in kept)
    return Membership(
        voters=voters,
        learners=learners,
        disk_ids={node: id for node, id in current.disk_ids.items() if node in kept and node not in change.renew},
        manual=tuple(node for node in learners if node in manual),
        replacing={new: old for new, old in replacing.items() if new in learners},
        endpoints={node: at for node, at in {**current.endpoints, **change.add}.items() if node in kept},
        http={node: url for node, url in {**(current.http or {}), **change.http}.items() if node in kept} or UNSET,
        barred=barred[-BARRED_MAX:] or UNSET,
        moves={node: move for node, move in (current.moves or {}).items() if node in kept} or UNSET,
    )


def enter_joint(current: Membership, goal: Membership) -> Membership:
    """Return the first step from `current` to `goal`: a joint membership if the voters change, otherwise `goal`."""
    if set(current.voters) == set(goal.voters):
        return goal
    # A membership without registrations means a new cluster, in which blank nodes may vote. So always keep some.
    kept = {**current.disk_ids} if not goal.disk_ids else {**_outgoing_disk_ids(current, goal), **goal.disk_ids}
    # A voter that leaves still counts, so where it is must stay known.
    endpoints = {node: at for node, at in current.endpoints.items() if node in current.voters} | goal.endpoints
    moves = {node: move for node, move in (current.moves or {}).items() if node in endpoints}
    return msgspec.structs.replace(
        goal, outgoing=current.voters, disk_ids=kept, endpoints=endpoints, moves=moves or UNSET
    )


def leave_joint(joint: Membership) -> Membership:
    """Return the membership that follows a joint one: its incoming half alone (paper §6, C-new)."""
    members = {*joint.voters, *joint.learners}
    disk_ids = {node: id for node, id in joint.disk_ids.items() if node in members}
    endpoints = {node: at for node, at in joint.endpoints.items() if node in members}
    moves = {node: move for node, move in (joint.moves or {}).items() if node in members}
    return msgspec.structs.replace(joint, outgoing=(), disk_ids=disk_ids, endpoints=endpoints, moves=moves or UNSET)


def _outgoing_disk_ids(current: Membership, goal: Membership) -> dict[NodeId, str]:
    """Return the data directories of voters that leave: they still count while the membership is joint."""
    members = {*goal.voters, *goal.learners}
    return {node: id for node, id in current.disk_ids.items() if node in current.voters and node not in members}


def _check(change: Change, current: Membership, members: set[NodeId]) -> None:
    for node in change.add:
        if node in members:
            raise Refused(f"{node} is already a member")
    for new, old in change.replacing.items():
        if new not in change.add or old not in current.voters:
            raise Refused(f"{new} cannot replace {old}: a node can only replace a voter, and only when it joins")
    for node in change.promote:
        if node not in current.learners:
            raise Refused(f"{node} is not a learner; {_list('learners', current.learners)}")
    for node in change.demote:
        if node not in current.voters:
            raise Refused(f"{node} is not a voter; {_list('voters', current.voters)}")
    for node in (*change.renew, *change.remove):
        if node not in members:
            raise Refused(f"{node} is not a member; {_list('members', (*current.voters, *current.learners))}")


def _list(what: str, nodes: tuple[NodeId, ...]) -> str:
    return f"the {what} are {', '.join(nodes)}" if nodes else f"there are no {what}"
