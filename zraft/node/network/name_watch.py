"""Warns of problems with DNS discovery: duplicate node ids, unlisted replicas, partial answers, other clusters.

A replica is *unlisted* if the cluster's DNS name lacks its address. Neither the members nor `zraft status` can ask it
then, so it names itself in the `Hello` requests that it sends. *Twins* are processes that run under one node id.
"""

from collections.abc import Callable
from math import inf

from zraft.discovery.lookup import Lookup, is_node_id
from zraft.discovery.resolver import Resolver
from zraft.discovery.twins import Process, Twins
from zraft.raft.types import NodeId
from zraft.wire.requests import MEMBERS_MAX

UNLISTED_MS = 10_000.0
"""How long a new replica may be missing from DNS before it warns."""
PARTIAL_MS = 45_000.0
"""How long partial DNS answers cause no warning. Name servers' caches disagree for a while after each change."""
HEARD_MS = 5_000.0
"""How long a replica that is missing from DNS is reported after its last `Hello`."""
_ELSEWHERE = "an address that the name lacks"


class NameWatch:
    """Checks the lookups of the cluster's DNS name for duplicate node ids and missing replicas. `inform` logs."""

    def __init__(self, resolver: Resolver, me: Process, cluster_id: int, inform: Callable[[str], None]) -> None:
        self._resolver = resolver
        self._me = me
        self._cluster_id = cluster_id
        self._inform = inform
        self._twins = Twins()
        self._lookup: Lookup | None = None
        self._now_ms = -inf
        """When the newest lookup arrived."""
        self._unlisted_since = self._partial_since = inf
        """Since when this node has been unlisted, and since when DNS answers have been partial; `inf` if not."""
        self._heard_at: dict[Process, float] = {}
        """When each process last reported that it is missing from DNS."""
        self.hosts: dict[NodeId, str] = {}
        """The host name of each replica that answers, and of each member that has answered before."""

    def counts(self, sender: NodeId) -> bool:
        """Return whether to accept a peer's message: not if two processes share its node id, or this node's.

        Such twins accept no message at all, so that the leader counts neither of them.
        """
        # The addresses of the twins, by their node id.
        twins = self._twins.places
        return sender not in twins and self._me.node not in twins

    def heard(self, process: Process, now_ms: float) -> None:
        """Record the `Hello` of a process that is missing from DNS."""
        if is_node_id(process.node) and (process in self._heard_at or len(self._heard_at) < MEMBERS_MAX):
            self._heard_at[process] = now_ms

    def look(self, now_ms: float) -> None:
        """Check the newest DNS lookup for problems; called about once a second, which also keeps the lookups going."""
        lookup = self._resolver.look()
        if lookup is None or lookup is self._lookup:
            return
        # The processes of this cluster that the name leads to. One with several addresses keeps the lowest.
        listed = {
            Process(each.node, each.boot_id): address
            for address, each in sorted(lookup.answers.items(), reverse=True)
            if each is not None and each.cluster_id == self._cluster_id
        }
        heard_since_last_lookup = [process for process, at in self._heard_at.items() if at >= self._now_ms]
        self._lookup = lookup
        self._now_ms = now_ms
        self._heard_at = {process: at for process, at in self._heard_at.items() if now_ms < at + HEARD_MS}
        # This process and those that have called it are running too, even if the name does not lead to them.
        self._find_twins(dict.fromkeys((self._me, *heard_since_last_lookup), _ELSEWHERE) | listed)
        self._remember_hosts(lookup)
        self._unlisted_since = min(self._unlisted_since, now_ms) if self._is_unlisted(lookup) else inf
        self._partial_since = min(self._partial_since, now_ms) if lookup.is_partial else inf
        must_name_itself = self._is_unlisted_for_long or (
            self._me.node in self._twins.places and self._me not in listed
        )
        self._resolver.unlisted = self._me if must_name_itself else None

    def conflicts(self) -> list[str]:
        """Return a sentence for each id under which several processes run."""
        return [
            f"several processes run as {node}, at {' and at '.join(places)}, so none of them counts; stop the copy, and"
            " delete its directory"
            for node, places in sorted(self._twins.places.items())
        ]

    def warnings(self) -> list[str]:
        """Return warnings about replicas missing from DNS, partial DNS answers, and other clusters at the name."""
        name = self._resolver.name
        unlisted = {each.node for each in (*self._heard_at, *([self._me] if self._is_unlisted_for_long else ()))}
        found = [
            f"the name {name} does not lead to {node}, so the leader cannot add it; give the name the address of that"
            " replica, also while it is not ready (docker compose run: --use-aliases)"
            for node in sorted(unlisted - self._twins.places.keys() - self._members())
        ]
        if self._now_ms >= self._partial_since + PARTIAL_MS:
            found.append(
                f"the name server gives only a part of the addresses of {name} each time, so a replica that is gone is"
                " removed late; let it give all (Consul: dns_config.udp_answer_limit and enable_truncate)"
            )
        if self._lookup is not None and (stranger := self._lookup.warning_for(self._cluster_id)):
            found.append(stranger)
        return found

    @property
    def _is_unlisted_for_long(self) -> bool:
        return self._now_ms >= self._unlisted_since + UNLISTED_MS

    def _remember_hosts(self, lookup: Lookup) -> None:
        """Update `hosts` from the answers of a lookup."""
        answers = [each for each in lookup.answers.values() if each is not None and each.cluster_id == self._cluster_id]
        members = {node for each in answers for node in each.members}
        remembered = {node: host for node, host in self.hosts.items() if node in members or not members}
        self.hosts = remembered | {each.node: each.host for each in answers if each.host}

    def _find_twins(self, running: dict[Process, str]) -> None:
        """Update the twins from the running processes and their addresses, and log each duplicate that is gone."""
        before = self._twins.places
        self._twins.see(running, self._now_ms)
        for node in sorted(before.keys() - self._twins.places.keys()):
            self._inform(f"{node} counts again: its copy is gone")

    def _is_unlisted(self, lookup: Lookup) -> bool:
        """Return whether only a missing DNS record keeps the leader from adding this node.

        This goes by the leader's answer, since this node's own log may be too old to tell.
        """
        me = self._me.node
        leader = lookup.leader_of(self._cluster_id)
        if lookup.failure or leader is None or me in leader.members or leader.has_barred(me):
            return False
        return all(each is None or each.node != me for each in lookup.answers.values())

    def _members(self) -> set[NodeId]:
        leader = self._lookup and self._lookup.leader_of(self._cluster_id)
        return {*leader.members} if leader else set()
