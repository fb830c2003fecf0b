"""Opens the sockets of a node, and keeps them in step with the members and their addresses."""

import socket
from functools import partial

from loguru import logger

from zraft.config import Config
from zraft.config import Node as NodeConfig
from zraft.discovery.lookup import Lookup
from zraft.discovery.resolver import resolver_of
from zraft.discovery.twins import Process
from zraft.hooks.running.guard_process import GuardProcess
from zraft.keys import KeyPair, Keyring
from zraft.node.network.name_watch import NameWatch
from zraft.node.network.peers import PeerMembership
from zraft.node.network.transport import FaultyLinks, Rejections, Transport
from zraft.node.reporting import log_sinks
from zraft.node.reporting.counters import NodeCounters
from zraft.node.reporting.event_file import EventFile
from zraft.raft.core import Raft
from zraft.raft.types import NodeId
from zraft.replica.environment import Clock
from zraft.replica.membership.addressee import Addressee
from zraft.wire.codec import new_boot_id
from zraft.wire.event_reading import body_of
from zraft.wire.event_types import RoleEvent
from zraft.wire.events import Event, Publisher
from zraft.wire.generations import LEAP_MIN

SILENT_INTERVALS = 3
"""For the metrics: after this many silent heartbeat intervals, a leader counts as gone since its last heartbeat."""


class Connections:
    """The sockets of a node, and what watches them. `listening` has the endpoints to which it binds."""

    def __init__(
        self,
        config: Config,
        listening: NodeConfig,
        secret: tuple[KeyPair, ...],
        *,
        clock: Clock,
        event_file: EventFile,
        guard: GuardProcess,
    ) -> None:
        self.me = config.node(listening.id)
        self.secret = secret
        node = self.me.id
        boot_id = new_boot_id()
        cluster_id = config.cluster_id
        self.rejected = Rejections(clock.now_ms)
        """Counts and logs invalid messages."""
        self.counters = counters = NodeCounters(node, SILENT_INTERVALS * config.heartbeat.interval_ms / 1_000)
        self.addressee = Addressee(node, clock.now_ms, logger.warning)
        """Decides whether a message is meant for this node."""
        self.resolver = resolver = None if config.discovery.dns is None else resolver_of(config)
        self.name_watch = (
            None if resolver is None else NameWatch(resolver, Process(node, boot_id), cluster_id, logger.info)
        )
        self._connected_addresses: object = None
        """The resolver's node addresses when the peer connections were last updated."""
        self.transport = transport = Transport(
            listening,
            [],
            cluster_id,
            boot_id,
            self.rejected,
            advertised=self.me.peer,
            counters=counters,
            patience_s=config.election.timeout_upper_ms / 1_000,
            addressee=self.addressee,
            keyring=Keyring.of_secret(secret, "security.secret_file") if secret else None,
        )
        tell_guard = partial(guard.peers, node, boot_id, cluster_id)  # Whom to notify when a script lease has ended.
        self.peers = PeerMembership(config, node, transport.links, logger.log, tell_guard)

        def record(event: Event) -> None:
            event_file.record(event)
            body = body_of(event)
            if body is not None:
                counters.record(body)
            if isinstance(body, RoleEvent):
                log_sinks.echo_leader(body)

        self.publisher = self.rejected.publisher = Publisher(
            config.cluster.name,
            node,
            boot_id,
            clock.wall_ms,
            transport.publish,
            has_audience=transport.has_subscribers_for,
            record=record,
        )
        self.faulty_links = FaultyLinks(config.cluster.faults, transport, self.publisher, logger.warning)

    def follow_name(self) -> None:
        """Connect to the new addresses of the cluster's DNS name, if it has any."""
        if self.resolver is not None and self.resolver.places is not self._connected_addresses:
            self._connected_addresses = self.resolver.places
            self.peers.renew_addresses()

    def look(self, raft: Raft, now: float) -> None:
        """Follow removals and moves of members, and check for other clusters and duplicate ids."""
        self.peers.disconnect_removed(raft)
        self.peers.follow_orders(raft)
        self.transport.claimants.renew()
        # A restore makes the term leap to a huge number, which no elections could reach.
        self.transport.other_clusters.may_be_restored = raft.term >= LEAP_MIN
        self.transport.other_clusters.look()
        if self.name_watch is not None:
            self.name_watch.look(now)

    def lookup(self) -> Lookup | None:
        """Return the newest lookup of the cluster's DNS name; None without discovery, or before the first lookup."""
        return None if self.resolver is None else self.resolver.look()

    def conflicts(self) -> list[str]:
        """Return the warnings that degrade the cluster: another cluster at a member's address, or a duplicate id."""
        others = self.transport.other_clusters
        found = others.refusers(self.transport.links.refusals())
        # With DNS discovery, addresses pass from one cluster to the next. Calls from another are then no conflict.
        return found + (others.callers() if self.name_watch is None else self.name_watch.conflicts())

    def address_warnings(self) -> list[str]:
        """Return the warnings about addresses that are no conflicts."""
        others = self.transport.other_clusters
        found = others.warnings()
        return found if self.name_watch is None else found + others.callers() + self.name_watch.warnings()

    def hosts(self) -> dict[NodeId, str]:
        """Return the host names of identical replicas."""
        return {} if self.name_watch is None else self.name_watch.hosts | {self.me.id: socket.gethostname()}
