"""Adds the nodes that answer at the cluster's DNS name to the membership, and removes members that are gone.

DNS only suggests changes, and never defines a quorum: each decision is an ordinary membership change, which the core
may refuse. A wrong answer costs little, since a node that was removed here joins again when it answers.

A member is *gone* if it is silent, and the address at which it answered last is missing from the name or answers with
another id. Only a lookup that has succeeded and includes the leader can show that. If the name server gives partial
answers, a lookup has the addresses of all recent answers (`discovery.answers`).

A `Lookup` is one resolution of the name. For each address it has a *sighting*, which says which node has answered
there, or None. A node is *barred* if ``zraft member remove`` has removed it; it is then not added again. A member is
*renewed* if it has lost its data: it becomes a learner, and catches up.
"""

from collections.abc import Callable, Iterable
from math import inf

import msgspec

from zraft.discovery.lookup import Lookup, Sighting
from zraft.raft.core import Raft
from zraft.raft.leader import Leader
from zraft.raft.membership import Change, Refused
from zraft.raft.types import Endpoints, NodeId
from zraft.replica.job.lease_holder import LeaseHolder
from zraft.wire.requests import MEMBERS_MAX

LOOK_EVERY_MS = 100
"""How often to poll for a newer DNS lookup."""
STALE_MS = 10_000
"""The age at which the newest DNS lookup counts as failed."""


class Discovery(msgspec.Struct, frozen=True):
    """The settings and callbacks of a node whose cluster uses DNS discovery."""

    cluster_id: int
    expect: int
    """The expected number of voters. No voter is removed if fewer would remain."""
    remove_after_ms: int
    """How long a member is gone before it is removed, if no newcomer replaces it."""
    manual: bool
    """Whether newcomers stay learners until a request promotes them."""
    lookup: Callable[[], Lookup | None]
    """Returns the newest DNS lookup, without blocking."""
    endpoints_of: Callable[[NodeId], Endpoints]


class Pilot:
    """Keeps the membership in step with DNS: as leader, starts at most one membership change per lookup."""

    def __init__(self, raft: Raft, discovery: Discovery, lease: LeaseHolder, log: Callable[[str, str], None]) -> None:
        self._raft = raft
        self._discovery = discovery
        self._lease = lease
        self._log = log
        self._spared: NodeId | None = None
        """The member that is not removed because its job may still run, as last logged."""
        self.look_at = -inf
        """When to poll for a newer lookup next."""
        self._number: int | None = None
        """The number of the last lookup that was handled."""
        self._looked_up_at = -inf
        """When the last new lookup arrived."""
        self._addresses: dict[NodeId, set[str]] = {}
        """Where each member answered last, without the addresses that have answered with another id since."""
        self._voter_count_when_seen: dict[NodeId, int] = {}
        """The voter count when each member last answered. A higher count means that it has been replaced."""
        self._leader: Leader | None = None
        """This node's leader role at the last poll; None if it did not lead."""
        self._gone_since: dict[NodeId, float] = {}
        """Since when each gone member has been gone, the earliest first."""
        self._is_barred = False
        """Whether the leader keeps this node out, as last logged."""

    def turn(self, now: float) -> None:
        """Handle a new DNS lookup, if there is one; as leader, add or remove members accordingly."""
        if now < self.look_at:
            return
        self.look_at = now + LOOK_EVERY_MS
        role = self._raft.role
        leader = role if isinstance(role, Leader) else None
        if leader is not self._leader or now > self._looked_up_at + STALE_MS:
            self._leader = leader
            self._forget_gone()
        lookup = self._discovery.lookup()
        if lookup is None or lookup.number == self._number:
            return
        self._number = lookup.number
        self._looked_up_at = now
        sightings = [each for each in lookup.answers.values() if each is not None]
        self._record_addresses(lookup)
        self._log_if_barred(lookup)
        if leader is not None:
            self._find_gone(leader, lookup, now)
            self._change(leader, sightings, now)

    def _record_addresses(self, lookup: Lookup) -> None:
        """Record where the members answer. Followers do that too, since each may be the next leader."""
        current = self._raft.memberships.current
        found: dict[NodeId, set[str]] = {}
        for address, sighting in lookup.answers.items():
            if sighting is not None:
                found.setdefault(sighting.node, set()).add(address)
        taken = {address for addresses in found.values() for address in addresses}
        known = {node: addresses - taken for node, addresses in self._addresses.items() if node in current.members}
        self._addresses = known | found
        count = len(current.voters)
        self._voter_count_when_seen = {
            node: count if node in found else self._voter_count_when_seen.get(node, count) for node in current.members
        }

    def _log_if_barred(self, lookup: Lookup) -> None:
        """Log why this node is not added. Its own log cannot tell: it may have been down when it was removed."""
        own = self._raft.id
        leader = lookup.leader_of(self._discovery.cluster_id)
        if leader is None:
            return
        if leader.has_barred(own) and not self._is_barred:
            advice = f"this node can be stopped, or added again: zraft member add {own}"
            self._log("WARNING", f"stays out of the cluster, since zraft member remove has removed it; {advice}")
        self._is_barred = leader.has_barred(own)

    # -- who is gone ---------------------------------------------------------------------------------------------------

    def _forget_gone(self) -> None:
        """Forget which members are gone, which restarts their removal timers."""
        self._gone_since = {}
        if self._leader is not None:
            self._leader.reconfiguration.replaceable = ()

    def _find_gone(self, leader: Leader, lookup: Lookup, now: float) -> None:
        """Update which members are gone, and tell the core which voters a newcomer may replace."""
        found = {each.node for each in lookup.answers.values() if each is not None}
        if lookup.failure or self._raft.id not in found:
            if self._gone_since:
                why = lookup.failure or "this node is not among its addresses"
                self._log("WARNING", f"removing no member while the look-up of the name is doubtful: {why}")
            self._forget_gone()
            return
        unanswered = {address for address, each in lookup.answers.items() if each is None}
        # A member is not gone while one of its last addresses is still in the name, and merely does not answer.
        gone = [
            node
            for node in self._raft.peers
            # A member that this node has never seen may be at any address that does not answer.
            if node not in found
            and not self._addresses.get(node, unanswered) & unanswered
            and self._is_silent(leader, node, now)
            and self._may_remove(node)
        ]
        self._log_gone(gone)
        kept = {node: since for node, since in self._gone_since.items() if node in gone}
        self._gone_since = kept | {node: now for node in gone if node not in kept}
        voters = self._raft.memberships.current.voters
        has_enough = len(voters) >= self._discovery.expect
        leader.reconfiguration.replaceable = tuple(node for node in self._gone_since if node in voters and has_enough)

    def _may_remove(self, node: NodeId) -> bool:
        """Return whether a member may be removed or renewed without an operator. DNS cannot show that a host is off."""
        # The unbounded holder is the node whose job may still run without a deadline, because hooks were paused.
        if node == self._lease.unbounded_holder and node != self._spared:
            self._spared = node
            fix = f"if its host is off: zraft job start --assume-stopped {node}"
            self._log("WARNING", f"keeping {node}, whose job has no deadline since a pause; {fix}")
        holder = self._lease.last_holder
        awaited = holder.doubted if holder.failure else holder.awaited  # The last lease, if no time ends the wait.
        may_have_service = awaited is not None and awaited.node == node
        if may_have_service and node != self._spared:
            self._spared = node
            fix = f"if it is down: zraft job start --assume-stopped {node}"
            self._log("WARNING", f"keeping {node}, whose service is not known to be down; {fix}")
        return self._raft.is_established and node != self._lease.unbounded_holder and not may_have_service

    def _is_silent(self, leader: Leader, node: NodeId, now: float) -> bool:
        progress = leader.progress[node]
        timeout_ms = self._raft.settings.election_timeout_upper_ms
        if progress.snapshot is not None and progress.offset:
            timeout_ms += self._discovery.remove_after_ms  # It answers nothing while it loads a snapshot.
        return now > max(progress.heard_at, leader.timer_from) + timeout_ms

    def _log_gone(self, gone: list[NodeId]) -> None:
        """Log the members that are newly gone, and those that are back."""
        voters = self._raft.memberships.current.voters
        expect = self._discovery.expect
        for node in self._gone_since:
            if node not in gone and node in self._raft.peers:
                self._log("INFO", f"{node} no longer counts as gone: it answers, or the name has its address again")
        for node in gone:
            if node not in self._gone_since:
                plan = f"it will be removed within {self._discovery.remove_after_ms / 1_000:g} s"
                if node in voters and len(voters) <= expect:
                    plan = f"it stays a voter until a newcomer replaces it, since discovery.expect is {expect}"
                self._log("WARNING", f"{node} is gone: it is silent, and at no address of the name; {plan}")

    # -- changes -------------------------------------------------------------------------------------------------------

    def _change(self, leader: Leader, sightings: list[Sighting], now: float) -> None:
        """Start the first due membership change that the core accepts. The others wait for the next lookup."""
        ours = sorted({each.node for each in sightings if each.cluster_id == self._discovery.cluster_id})
        for change, sentence in (*self._renewals(leader, ours), *self._removals(now), *self._joinings(ours)):
            try:
                self._raft.change_membership(change, now)
            except Refused as refused:
                self._log("DEBUG", f"not yet {sentence}: {refused}")
            else:
                self._log("INFO", sentence)
                return

    def _renewals(self, leader: Leader, answering: list[NodeId]) -> Iterable[tuple[Change, str]]:
        """Yield a change, with its log line, for each member that has lost its data."""
        for node in answering:
            if node in leader.reconfiguration.lost and self._may_remove(node):
                yield Change(renew=(node,)), f"{node} lost its data; demoting it to learner until it catches up"

    def _removals(self, now: float) -> Iterable[tuple[Change, str]]:
        """Yield a change, with its log line, for each member that has been gone long enough or is replaced."""
        voters = self._raft.memberships.current.voters
        for node, since in self._gone_since.items():
            if node in voters and len(voters) <= self._discovery.expect:
                continue
            if now >= since + self._discovery.remove_after_ms:
                yield Change(remove=(node,)), f"removing {node}, which has been gone for {(now - since) / 1_000:.0f} s"
            elif node in voters and len(voters) > self._voter_count_when_seen[node]:
                yield Change(remove=(node,)), f"removing {node}, which is gone, since a newcomer has taken its place"

    def _joinings(self, answering: list[NodeId]) -> Iterable[tuple[Change, str]]:
        """Yield one change, with its log line, that adds the new nodes as learners."""
        current = self._raft.memberships.current
        excluded = {*current.members, *(current.barred or ())}
        room = max(0, MEMBERS_MAX - len(current.members))
        new = [node for node in answering if node not in excluded][:room]
        if new:
            change = Change(
                add={node: self._discovery.endpoints_of(node) for node in new}, manual=self._discovery.manual
            )
            yield change, f"adding {', '.join(new)} as learner: found at the name of the cluster"
