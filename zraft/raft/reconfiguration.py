"""The leader's work on the membership: registers nodes, adds learners, promotes them, and completes changes.

A change is in effect at this node as soon as it is appended, committed or not (`membership`). The current leader
completes it, even if an earlier leader began it. So this module stores nothing that a new leader could not find in its
log. The exception is the progress of learners, which each leader measures itself.
"""

from collections import deque
from collections.abc import Callable, Iterable
from math import inf
from typing import NamedTuple

import msgspec

from zraft.raft import moves, quorum
from zraft.raft.membership import Change, NotYet, Refused, enter_joint, leave_joint, target_membership
from zraft.raft.policy import can_take_over
from zraft.raft.progress import Progress
from zraft.raft.state import State
from zraft.raft.types import Endpoints, EntryId, EntryKind, Index, Membership, NodeId, encode_membership

ROUNDS_MISSED = 2.5
"""A follower that did not answer for so many heartbeat intervals may have failed."""


class _CatchUpRound(NamedTuple):
    """One round of a learner's catch-up (thesis §4.2.1).

    It ends when the learner reaches the end that the log had when the round began.
    """

    goal: Index
    began: float


class _Departure(NamedTuple):
    """A removed node that still gets the log, so that it learns of its removal."""

    disk_id: str
    until: float
    """When to stop that."""


class Reconfiguration:
    """The members, as the leader of one term sees them.

    `append` appends an entry to the leader's log. `met` has the data directories from which the voters
    answered the candidate.
    """

    def __init__(self, state: State, append: Callable[[EntryKind, bytes], EntryId], met: dict[NodeId, str]) -> None:
        self._state = state
        self._append = append
        self._met = met
        """The data directories from which nodes have answered this leader, registered or not."""
        self.progress: dict[NodeId, Progress] = {}
        """What is known about each follower (paper figure 2, nextIndex and matchIndex)."""
        self.lost: set[NodeId] = set()
        """Nodes that answered from another data directory than the registered one; they do not count."""
        self.replaceable: tuple[NodeId, ...] = ()
        """Set by the caller: voters that are gone. Each promotion of a learner removes one, unless it answers again."""
        self._leaving: dict[NodeId, _Departure] = {}
        """Removed nodes that may not know of their removal yet."""
        self._catch_up_rounds: dict[NodeId, _CatchUpRound] = {}
        """The current catch-up round of each learner."""
        self.is_frozen = False
        """The successor of a leadership transfer has been told to stand for election. It would lack an entry appended
        now, and nodes that hold the entry would refuse it their votes. So all changes are left to the next leader."""
        self._log_ends = deque([(state.now, state.log.last_index)])
        """The end of the log at earlier times, one heartbeat apart; the first is at least an election timeout ago."""
        self._track_members()

    @property
    def current(self) -> Membership:
        """The current membership."""
        return self._state.memberships.current

    def counts(self, peer: NodeId) -> bool:
        """Return whether `peer` gets entries and counts: its data directory is registered, and it is not moving."""
        current = self._state.memberships.current
        if current.moves and peer in moves.moving(current):
            return False
        return peer not in self.lost and (peer in current.disk_ids or peer in self._leaving)

    def disk_id_of(self, peer: NodeId) -> str | None:
        """Return the registered data directory of a member, or of a removed node that may not know it yet."""
        departure = self._leaving.get(peer)
        return self.current.disk_ids.get(peer) if departure is None else departure.disk_id

    def recognizes(self, peer: NodeId, disk_id: str) -> bool:
        """Return whether `disk_id` is the registered data directory of `peer`; if so, its data is not lost."""
        known = self.disk_id_of(peer)
        if known == disk_id and peer in self.lost:
            self.lost.remove(peer)
            self._state.note("data_back", node=peer)
        return known == disk_id

    # -- data directories ----------------------------------------------------------------------------------------------

    def note_disk_id(self, peer: NodeId, disk_id: str) -> None:
        """Register the data directory from which a node answers, if none is registered for it."""
        if peer not in self.current.disk_ids and peer not in self._leaving and not self.is_frozen:
            # This includes a node seen before: it may have been leaving then, and could not be registered.
            self._met[peer] = disk_id
            self.register()

    def entries_lost(self, peer: NodeId, lost_from: Index) -> Progress:
        """Forget the progress of a follower whose disk has lost acknowledged entries, and return its new progress.

        Entries that were committed through it stay committed. Until it has the lost entries back, it does not vote for
        a candidate that lacks any of them (`State.lacks_entries`).
        """
        before = self.progress[peer]
        if before.match_index < lost_from:
            return before
        self._state.note("entries_lost", node=peer, index=lost_from)
        self.progress[peer] = Progress(lost_from, self._state.now)
        self.progress[peer].promised = before.promised
        return self.progress[peer]

    def data_lost(self, source: NodeId) -> None:
        """Stop counting a node that has come back with another data directory."""
        if source in self.progress and source not in self.lost:
            self.lost.add(source)
            self._state.note("data_lost", node=source)

    def register(self) -> None:
        """Add the data directories of nodes that answered for the first time to the membership.

        This does not wait for an earlier change to finish. The voters stay the same, so any two quorums still share
        one. If it did wait, a new cluster could get stuck: its first leader's voters fail before they have its log, and
        a majority of other nodes is not registered yet, so they get no entries.

        A voter that is leaving is not registered. Suppose that n3 has lost its data and is renewed. In the new
        membership it is a learner, but in the old one it is still a voter, and its blank disk must not count there.
        """
        state = self._state
        current = self.current
        stays = {*current.voters, *(node for node in current.learners if node not in current.outgoing)}
        members = [node for node in (state.id, *state.peers) if node in stays]
        new = {node: self._met[node] for node in members if node in self._met and node not in current.disk_ids}
        if not new:
            return
        state.note("membership", registered=", ".join(sorted(new)))
        self._change_to(msgspec.structs.replace(current, disk_ids={**current.disk_ids, **new}))

    # -- changes -------------------------------------------------------------------------------------------------------

    def change(self, change: Change, first_own_index: Index) -> EntryId:
        """Begin a change of membership, and return the entry that puts it into effect.

        Raises
        ------
        Refused
            Another change is not finished, this leader has committed nothing in its term yet, the change is invalid, a
            learner has not caught up, the cluster would lose its quorum, or the caller keeps a member.
        """
        self._check_free(first_own_index)
        goal = target_membership(self.current, change)
        unready = [node for node in change.promote if not self._is_ready(node)]
        if unready:
            # A voter that lacks the log delays commits. One that never answered would not even know that it has a vote.
            raise NotYet(
                f"{', '.join(unready)} must answer and catch up with the log before the promotion; try again later"
            )
        self._check_quorum(goal)
        self._check_leaving(goal)
        self._state.note("membership_change", voters=goal.voters, learners=goal.learners)
        return self._change_to(enter_joint(self.current, goal))

    def _check_free(self, first_own_index: Index) -> None:
        """Raise `NotYet` unless a new change may begin now."""
        if self._state.log.commit_index < first_own_index:
            # Otherwise two leaders could each begin a change without knowing of the other's, and act on memberships
            # whose majorities share no node. This bug was found in 2015 in the published algorithm for changes of one
            # node at a time.
            raise NotYet("this leader has committed nothing in its term yet; try again in a moment")
        if self._state.memberships.open_change(self._state.log.commit_index):
            raise NotYet("another membership change is in progress; try again when it is done")

    def move(
        self, node: NodeId, to: Endpoints, old: Iterable[Endpoints], first_own_index: Index, *, is_ordered: bool
    ) -> None:
        """Begin to move a member to another address; see `moves`.

        Raises `Refused` unless the other voters can store that.
        """
        self._check_free(first_own_index)
        state = self._state
        voters = self.current.voters
        others = [each for each in voters if each != node and (each == state.id or self.answers(each))]
        if not is_ordered and (node == state.id or len(others) < quorum.majority(len(voters))):
            raise Refused(f"{quorum.majority(len(voters))} other voters must store the move, and {len(others)} answer")
        state.note("moving", node=node, address=to.peer)
        self._change_to((moves.ordered if is_ordered else moves.begun)(self.current, node, to, old))

    def committed(self) -> None:
        """Complete a joint membership or a move once it is committed."""
        memberships = self._state.memberships
        if self.is_frozen:
            return
        if self.current.outgoing and memberships.changed_at <= self._state.log.commit_index:
            self._change_to(leave_joint(self.current))
        elif moves.moving(self.current) and memberships.changed_at <= self._state.log.commit_index:
            self._change_to(moves.finished(self.current))

    @property
    def has_removed_leader(self) -> bool:
        """Whether a membership without this leader is committed, so that it must step down."""
        current = self.current
        log = self._state.log
        return (
            self._state.id not in current.voters
            and not current.outgoing
            and self._state.memberships.changed_at <= log.commit_index
        )

    def tick(self, first_own_index: Index) -> None:
        """Stop sending to nodes removed an election timeout ago, and promote learners that have caught up.

        No learner is promoted before this leader has committed an entry of its term, for the reason given in `change`.
        """
        now = self._state.now
        self._record_log_end(now)
        for peer in [peer for peer, departure in self._leaving.items() if now >= departure.until]:
            del self._leaving[peer], self.progress[peer]
        if self.current.learners and self._state.log.commit_index >= first_own_index and not self.is_frozen:
            self._promote()

    def acknowledged(self, peer: NodeId) -> None:
        """Update a learner's catch-up round after an acknowledgement."""
        if peer not in self.current.learners:
            return
        log = self._state.log
        now = self._state.now
        running = self._catch_up_rounds.setdefault(peer, _CatchUpRound(log.last_index, now))
        if self.progress[peer].match_index < running.goal:
            return
        # Thesis §4.2.1: the last round must be shorter than an election timeout, or the promotion could cost
        # availability. A learner that holds the whole log has caught up in any case: without new entries there is no
        # further round.
        in_step = self.progress[peer].match_index == log.last_index
        if in_step or now - running.began < self._state.settings.election_timeout_lower_ms:
            self.progress[peer].caught_up = True
        self._catch_up_rounds[peer] = _CatchUpRound(log.last_index, now)

    def _promote(self) -> None:
        """Promote learners that have caught up, if no other change is open and the new quorum answers."""
        current = self.current
        ready = tuple(node for node in current.learners if node not in current.manual and self._is_ready(node))
        if not ready or self._state.memberships.open_change(self._state.log.commit_index):
            return
        gone = [node for node in self.replaceable if node in current.voters and not self.answers(node)]
        replaced = dict(zip([node for node in ready if node not in current.replacing], gone, strict=False))
        goal = target_membership(current, Change(promote=ready, remove=tuple(replaced.values())))
        if self._why_no_quorum(goal):
            return  # Try again later: the future voters must answer now.
        try:
            self._check_leaving(goal)
        except Refused:
            return  # Try again later too. The status says why the caller keeps that member.
        for new, old in replaced.items():
            self._state.note("replaced", new=new, old=old)
        self._state.note("membership_change", voters=goal.voters, learners=goal.learners)
        self._change_to(enter_joint(current, goal))

    def _is_ready(self, learner: NodeId) -> bool:
        """Return whether a learner answers, has caught up, and is at most an election timeout behind."""
        progress = self.progress.get(learner)
        if progress is None or not progress.caught_up:
            return False
        marked_at, marked = self._log_ends[0]
        long_ago = marked_at <= self._state.now - self._state.settings.election_timeout_lower_ms
        return self.answers(learner) and not (long_ago and progress.match_index < marked)

    def _record_log_end(self, now: float) -> None:
        """Record the current end of the log."""
        settings = self._state.settings
        marks = self._log_ends
        if now - marks[-1][0] >= settings.heartbeat_interval_ms:
            marks.append((now, self._state.log.last_index))
        while len(marks) > 1 and marks[1][0] <= now - settings.election_timeout_lower_ms:
            marks.popleft()

    def _check_leaving(self, goal: Membership) -> None:
        current = self.current
        if leaving := ({*current.members} - {*goal.members}) | ({*current.voters} - {*goal.voters}):
            self._state.policy.check_leaving(leaving)

    def _check_quorum(self, goal: Membership) -> None:
        if set(goal.voters) == set(self.current.voters):
            return
        missing = self._why_no_quorum(goal)
        if missing:
            raise Refused(missing)
        silent = [
            node for node in goal.voters if node != self._state.id and not self.answers(node, heartbeats=ROUNDS_MISSED)
        ]
        if len(goal.voters) - len(silent) < quorum.majority(len(goal.voters)):
            # It may have failed just now. Then the change would lose the quorum.
            raise NotYet(f"{', '.join(silent)} did not answer the last heartbeats; try again in a moment")

    def _why_no_quorum(self, goal: Membership) -> str:
        """Return why `goal` would have no quorum now; empty if it would have one."""
        alive = [node for node in goal.voters if node == self._state.id or self.answers(node)]
        needed = quorum.majority(len(goal.voters))
        # Renewed nodes will be voters again. And if no present voter may lead, the change makes nothing worse.
        renewed = [node for node in goal.learners if node in self.lost]
        known = [node for node in self.current.voters if self._has_met(node)]
        if any(map(self._may_lead, known)) and not any(map(self._may_lead, (*goal.voters, *renewed))):
            return (
                f"none of the remaining voters may lead: {', '.join(goal.voters)} have priority 0, "
                "or cannot take over now; zraft status says why"
            )
        if len(alive) >= needed:
            return ""
        return (
            f"{needed} of the {len(goal.voters)} remaining voters ({', '.join(goal.voters)}) must answer, but only "
            f"{len(alive)} {'does' if len(alive) == 1 else 'do'} ({', '.join(alive) or 'none'})"
        )

    def _may_lead(self, node: NodeId) -> bool:
        progress = self.progress.get(node)
        if node == self._state.id:
            return bool(self._state.settings.priority)
        return progress is None or can_take_over(self._state.policy.applied_to(node, progress.standing))

    def _has_met(self, node: NodeId) -> bool:
        return node == self._state.id or node in self.lost or self.progress[node].heard_at > -inf

    def answers(self, node: NodeId, *, heartbeats: float | None = None) -> bool:
        """Return whether a registered follower has answered within an election timeout, or `heartbeats` intervals."""
        settings = self._state.settings
        progress = self.progress.get(node)
        window: float = settings.election_timeout_upper_ms
        if heartbeats is not None:
            window = min(window, heartbeats * settings.heartbeat_interval_ms)
        since = self._state.now - window
        return progress is not None and self.counts(node) and progress.heard_at >= since

    def _change_to(self, new: Membership) -> EntryId:
        before = self.current
        id = self._append(EntryKind.MEMBERSHIP, encode_membership(new))
        self._track_members(before)
        return id

    def _track_members(self, before: Membership | None = None) -> None:
        """Start tracking new members, and begin to end the tracking of removed ones."""
        state = self._state
        current = self.current
        for peer in state.peers:
            forgotten = before is not None and peer in before.disk_ids and peer not in current.disk_ids
            has_moved = before is not None and moves.move_of(before, peer) != moves.move_of(current, peer)
            if peer in self.progress and peer not in self._leaving and not (forgotten or has_moved):
                continue
            if before is not None:
                # It joins, moves or is renewed, so what is known about it may be wrong for its new data directory.
                self.lost.discard(peer)
                self._met.pop(peer, None)
                self._leaving.pop(peer, None)
                self._catch_up_rounds.pop(peer, None)
            # No registration follows a move, so the entry of the move is the probe.
            self.progress[peer] = Progress(state.log.last_index + (0 if has_moved else 1), state.now)
        for peer in self.progress.keys() - set(state.peers) - self._leaving.keys():
            disk_id = before.disk_ids.get(peer) if before is not None else None
            if disk_id is None or peer in self.lost:
                del self.progress[peer]
            else:
                until = state.now + state.settings.election_timeout_upper_ms
                self._leaving[peer] = _Departure(disk_id, until)
