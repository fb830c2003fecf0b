"""The node process: one thread that runs an event loop around a `Replica`.

Each turn of the loop first lets the replica's timers run. Then it takes what the disk, the peers, the clients and the
guard have sent: a limited number of messages each, peers before clients. At the end it carries out what the Raft core
has decided. Between events and deadlines it sleeps.
"""

import gc
import math
import os
import random
import secrets
import signal
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import msgspec
from loguru import logger

from zraft import __version__
from zraft.config import Config
from zraft.config import Node as NodeConfig
from zraft.config.addresshooks import has_service
from zraft.config.effective import Report, settings_of
from zraft.config.endpoints import url_for_others
from zraft.config.socketplace import mode_warnings
from zraft.discovery.hostnames import with_hosts
from zraft.discovery.lookup import Lookup
from zraft.discovery.resolver import resolver_of
from zraft.discovery.twins import Process
from zraft.errors import StorageError, ZraftError
from zraft.files import LockWatch
from zraft.hooks import hostloss
from zraft.hooks.foreignprocesses import ForeignProcessWatch
from zraft.hooks.guard.scriptlease import CLEANERS
from zraft.hooks.guardprocess import GuardProcess
from zraft.hooks.healthcheck import CheckResult
from zraft.hooks.previousruns import LOCK, read_previous_runs, take_orphan_reports
from zraft.hooks.programs import hook_settings, with_bundled
from zraft.hooks.scheduler import HookScheduler
from zraft.keys import Keyring, fingerprint
from zraft.machines.keys import rights
from zraft.machines.registry import mount, size_describers
from zraft.machines.user.chunks import RestoreFailed
from zraft.node import bootstrap, scriptrestart
from zraft.node.disk import digestfile
from zraft.node.disk.digestchild import ForkedDigester
from zraft.node.disk.diskthread import DiskThread
from zraft.node.disk.exportchild import ForkedExport
from zraft.node.network.admission import Admission
from zraft.node.network.joins import Joins
from zraft.node.network.namewatch import NameWatch
from zraft.node.network.peers import PeerMembership
from zraft.node.network.transport import FaultyLinks, Rejections, Transport
from zraft.node.reporting import debuglog, logsinks, memory, servicemanager
from zraft.node.reporting.counters import NodeCounters, drops, to_peers
from zraft.node.reporting.failurelog import FailureLog
from zraft.node.reporting.slowcalls import SlowCalls
from zraft.node.reporting.slowhost import SlowHost
from zraft.node.volume import ReplicaDirectory
from zraft.raft.types import FEATURE_LEVEL, Membership, NodeId
from zraft.replica import logtext
from zraft.replica.budget import BUDGET_MS, by_clock
from zraft.replica.confidential import Confidential
from zraft.replica.environment import Clock, Environment
from zraft.replica.membership.addressee import Addressee
from zraft.replica.reminders import Reminders
from zraft.replica.replica import Replica
from zraft.signals import StopSignals
from zraft.storage.segments import LOCK_NAME
from zraft.system.clock import CLOCK
from zraft.system.descriptors import is_readable
from zraft.system.runqueue import RunQueue
from zraft.wire import names
from zraft.wire.codec import new_boot_id
from zraft.wire.counters import Counters
from zraft.wire.events import Event, Publisher
from zraft.wire.generations import LEAP_MIN
from zraft.wire.requests import (
    CountersRequest,
    FloatingIpView,
    Hello,
    HooksRestart,
    JoinRequest,
    LinkFaults,
    Outcome,
    PastEvents,
    Reply,
    StatusRequest,
)
from zraft.wire.slowness import describe_slowness

MESSAGES_PER_TURN_MAX = 256
"""How many messages from peers, and how many from clients, one turn of the loop takes."""
GARBAGE_OBJECTS_MAX = 20_000
"""How many objects may accumulate before the garbage collector looks for cycles among them."""
STATUS_EVERY_MS = 1_000
"""How often a node publishes its status and pings its guard."""
STATUS_SLACK_MS = 120
"""How long the periodic status may wait for a turn that comes anyway, as with the next heartbeat."""
MISSES_MAX = 2
"""How many renewals the guard may leave unanswered before it counts as hung."""
SILENT_INTERVALS = 3
"""After how many heartbeat intervals without a heartbeat the leader counts as gone since the last one."""
LOADING_MS_MAX = 10_000
"""How long the guard may take to start. It needs almost a second on a busy host."""


@contextmanager
def node_process(
    config: Config, node_id: NodeId, *, quiet: bool, log_file: Path | None = None, warns: bool = True
) -> Iterator[None]:
    """Set up this process for the node that the block runs: open its log, and log the error that ends the node."""
    logsinks.configure(config, node_id, file=log_file, quiet=quiet)
    if warns:
        logsinks.say_warnings(config)
    gc.disable()  # Until the event loop runs: the recovered state stays, and scanning it as it grows takes time.
    with logsinks.saying_end():
        yield


def run(
    config: Config,
    node_id: NodeId,
    *,
    listening: NodeConfig | None = None,
    status_every_s: float | None = None,
    watches_lock: bool = True,
    directory: ReplicaDirectory | None = None,
    on_ready: Callable[[], None] | None = None,
    resets: bool = False,
    report: Report | None = None,
) -> int:
    """Run the node `node_id` of `config` until SIGTERM, SIGINT or SIGHUP; return the exit code.

    Parameters
    ----------
    listening
        The node with the endpoints to which it binds, if they differ from those that others use.
    status_every_s
        How often to log a line of status; None for never.
    watches_lock
        Whether to stop when the lock file of the data directory is removed. A supervisor watches its own instead.
    directory
        The data directory, if the node is one of identical replicas.
    on_ready
        Called once the node serves its sockets.
    resets
        Whether clients may empty its machines, as the pytest plugin does.
    report
        Its settings, as they were loaded; None if a program has made the configuration.

    Raises
    ------
    StorageError
        The lock file was removed, or storage has failed.
    """
    listening = listening or config.node(node_id)
    bootstrap.wait_for_name_server(listening)
    bootstrap.check_address_family(config.node(node_id), listening)
    bootstrap.check_reachable(config, listening)
    node = Node(config, node_id, listening, resets=resets)
    watch = LockWatch(config.data_directory(node_id) / LOCK_NAME, logger.error) if watches_lock else None
    try:
        for warning in mode_warnings(config) if watches_lock else ():  # A supervisor says this for all its nodes.
            logger.warning("{}", warning)
        if directory is not None:
            directory.note_log()
            node.on_voting = directory.note_voting
        node.on_ready, node.report = on_ready, report
        code = node.run(status_every_s)
    except BaseException as error:
        node.failed(error)
        if watch is not None and watch.look():  # Then the error came from the missing files.
            raise _lock_lost(watch) from error
        raise
    finally:
        if watch is not None:
            watch.close()
        node.close()
    if watch is not None and watch.lost:
        raise _lock_lost(watch)
    return code


def _lock_lost(watch: LockWatch) -> StorageError:
    return StorageError(f"{watch.lost}; find out by what, and start the node again")


class Node:
    """The node process: owns the sockets, the storage and the guard, and runs the event loop around a `Replica`.

    `listening` has the endpoints to which it binds, if they differ from those that others use.

    Raises
    ------
    ConfigError
        A leader script cannot be run, a state machine cannot be loaded, or an endpoint or the data directory is in use.
    StorageError
        The data directory is damaged, belongs to another node, or cannot be used.
    """

    _longest_turn_ms = 0.0
    """The longest turn since the last status, without long calls of users' machines, which no restart would fix."""
    _connected_addresses: object = None
    """The resolver's node addresses when the peer connections were last updated."""
    _name_watch: NameWatch | None = None
    """Warns of problems with DNS discovery; None if the configuration lists the nodes."""
    _link_state = "", True
    """Why this host cannot hold its floating IPs, and whether it lacks one, as the replica was last told."""
    _previous_guard_may_run = True
    """Whether the guard of an earlier process of this node may still run scripts, and write reports."""
    on_voting: Callable[[], None] | None = None
    """Called every second while this node is a voter and has a leader."""
    on_ready: Callable[[], None] | None = None
    """Called once the node serves its sockets."""
    report: Report | None = None
    """The node's settings as they were loaded, for the status; None if a program has made the configuration."""

    def __init__(
        self, config: Config, node_id: NodeId, listening: NodeConfig | None = None, *, resets: bool = False
    ) -> None:
        self._config = config = with_bundled(config)
        self._id = node_id
        self._me = config.node(node_id)
        self._clock = NodeClock()
        self._started_at = self._clock.now_ms()
        self._boot_id = new_boot_id()
        bootstrap.check_scripts(config)
        self._secret = bootstrap.secret(config)
        self._mounted, self._describers = mount(config, logger.warning, resets=resets)
        self._failure_log = FailureLog(self._clock.now_ms, self._mounted)
        self._slow_calls = SlowCalls(config, self._mounted, self._describers)
        self._rejected = Rejections(self._clock.now_ms)
        self._storage = bootstrap.open_storage(config, node_id)
        self._mark = bootstrap.read_mark(config, node_id)
        self._guard = GuardProcess(config.hooks.grace_ms, config.data_directory(node_id) / LOCK)
        if self._secret:
            self._guard.secret([pair.secret for pair in self._secret])
        self._foreign_processes = ForeignProcessWatch(self._guard.pid, logger.error)
        self._event_file = bootstrap.event_file(config, node_id)
        self._counters = NodeCounters(node_id, SILENT_INTERVALS * config.heartbeat.interval_ms / 1_000)
        self._addressee = Addressee(node_id, self._clock.now_ms, logger.warning)
        self._resolver = None if config.discovery.dns is None else resolver_of(config)
        self._transport = self._new_transport(listening or self._me)
        self._peer_membership = PeerMembership(
            config, node_id, self._transport.links, logger.log, self._send_peers_to_guard
        )
        self._publisher = self._new_publisher()
        self._rejected.publisher = self._publisher
        self._faulty_links = FaultyLinks(config.cluster.faults, self._transport, self._publisher, logger.warning)
        self._machines, self._recovered = bootstrap.recover(
            config, self._storage, self._mounted, self._failure_log.failed, self._slow_calls
        )
        self._disk = DiskThread(self._storage, self._clock.now_ms, self._counters)
        self._slow_host = SlowHost(RunQueue(), config.election.timeout_lower_ms, logger.log)
        self._digester, self._replay_digester = ForkedDigester(), ForkedDigester()
        self._checkup, self._links = bootstrap.health_check(config, node_id), bootstrap.link_watch(config)
        self._scheduler = self._new_scheduler()
        self._host_loss = hostloss.host_loss(self._scheduler.settings, config.election.timeout_upper_ms)
        self._replica = self._new_replica()
        self._slow_calls.has_peers = lambda: self._replica.raft.peers
        self._admission = Admission(self._replica.pending.access, self._transport, self._rejected, self._clock.now_ms)
        self._joins = Joins(config, self._replica.raft, self._peer_membership.addresses)
        logsinks.attach(
            lambda: (self._publisher.role, self._publisher.term),
            lambda level, message: self._publisher.publish("log", level=level, message=message),
        )
        self._signals = StopSignals()
        self._clean_stop = CleanStop(
            self._signals,
            self._guard,
            self._replica,
            publisher=self._publisher,
            clock=self._clock,
            patience_ms=config.election.timeout_upper_ms,
        )
        self._line_every_ms = self._next_line_at = math.inf
        """How often to log a line of status, and when to log the next one."""
        self._next_status_at = self._started_at - STATUS_SLACK_MS
        """When to publish the next status."""
        self._quota_log = memory.QuotaLog()
        self._reminders = Reminders(logger.warning)
        if self._resolver is not None:
            me = Process(node_id, self._boot_id)
            self._name_watch = NameWatch(self._resolver, me, config.cluster_id, logger.info)

    def _new_transport(self, listening: NodeConfig) -> Transport:
        return Transport(
            listening,
            [],
            self._config.cluster_id,
            self._boot_id,
            self._rejected,
            advertised=self._me.peer,
            counters=self._counters,
            patience_s=self._config.election.timeout_upper_ms / 1_000,
            addressee=self._addressee,
            keyring=Keyring.of_secret(self._secret, "security.secret_file") if self._secret else None,
        )

    def _new_publisher(self) -> Publisher:
        return bootstrap.publisher(
            self._config,
            self._id,
            self._boot_id,
            clock=self._clock,
            audience=self._transport,
            record=self._record,
        )

    def _record(self, event: Event) -> None:
        self._counters.record(event)
        self._event_file.record(event)

    def _guard_reported(self, report: dict[str, Any]) -> None:
        if self._previous_guard_may_run and report["kind"] in ("started", "failed"):  # This guard has the lock.
            self._previous_guard_may_run = False
            self._publish_late_reports()
        if (event := self._replica.guard_reported(report)) is not None:
            logsinks.echo_output(event)

    def _publish_late_reports(self) -> None:
        """Publish what the previous guard did after this process had started, such as the end of a slow script."""
        try:
            for seen in take_orphan_reports(self._config.data_directory(self._id)):
                self._publisher.publish("hook", **seen)
        except StorageError as error:
            logger.warning("the history of hooks may lack runs: {}", error)

    def _new_scheduler(self) -> HookScheduler:
        """Return the scheduler of the leader scripts; publish what the previous guard did after its node had exited."""
        cleans = any(self._config.hooks.program(event) for event in CLEANERS)
        self._past = read_previous_runs(
            self._event_file.hooks, self._config.data_directory(self._id), has_cleanup=cleans
        )
        for seen in self._past.alone:
            self._publisher.publish("hook", **seen)
        settings = hook_settings(self._config, self._id, self._peer_membership.clients)
        return HookScheduler(
            msgspec.structs.replace(settings, interrupted=self._past.interrupted, owes_cleanup=self._past.owes_cleanup)
        )

    def _new_replica(self) -> Replica:
        config = self._config
        seed = secrets.randbits(64)
        timing_random, secret_random = random.Random(seed), secrets.SystemRandom()  # noqa: S311 - only for timeouts
        environment = Environment(
            self._clock,
            timing_random,
            self._transport,
            self._disk,
            self._guard,
            secret_random,
            self._digester,
            export=ForkedExport,
            replay_digester=self._replay_digester,
        )
        if logsinks.shows("DEBUG"):
            environment = debuglog.logged(environment)
        replica = Replica(
            bootstrap.core_settings(config, self._id, self._storage.disk_id, self._clock),
            self._recovered,
            Membership(() if self._me.join else config.initial_voters),
            environment=environment,
            machines=self._machines,
            describers=self._describers,
            scheduler=self._scheduler,
            publisher=self._publisher,
            host=self,
            log=logsinks.log if config.discovery.dns is None else self._log,
            heartbeats=config.events.heartbeats,
            snapshot_bytes=config.storage.snapshot_bytes,
            addresses=self._peer_membership.addresses,
            differences=self._event_file.differences,
            discovery=bootstrap.discovery(config, self.lookup),
            compare_every_ms=config.comparison.every_ms,
            size_describers=size_describers(self._mounted) if self._secret else None,
            last_digests=digestfile.read(config.data_directory(self._id)),
            mark=self._mark,
        )
        replica.lease_holder.take_over_leases(self._past)
        replica.placement.start_stop.take_over([*(each.data for each in self._event_file.hooks), *self._past.alone])
        bootstrap.check_repairable(replica.raft, self._storage)
        bootstrap.check_movable(replica.raft, self._peer_membership.addresses)
        return replica

    # -- the event loop ------------------------------------------------------------------------------------------------

    def run(self, status_every_s: float | None) -> int:
        """Run the event loop until a signal stops the node; return the exit code of the process."""
        # A terminal that closes sends SIGHUP; nohup makes its programs ignore it, and that stays so.
        self._signals.catch(() if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN else (signal.SIGHUP,))
        self._signals.catch_alone()
        for source in (self._disk, self._event_file, self._guard, self._signals):
            self._transport.poller.register(source)
        gc.freeze()  # Recovered objects live long. Without this, collecting them would delay heartbeats.
        gc.enable()
        gc.set_threshold(GARBAGE_OBJECTS_MAX)  # A turn creates no cycles, so frequent collection would be wasted.
        count = len(self._storage.recovered.entries)
        self._storage.recovered.entries.clear()  # The log has a list of its own; this one would keep them for ever.
        logger.info("node {} started: {} log entries recovered", self._id, count)
        memory.check(self._config)
        self._publisher.publish("started", version=__version__, pid=os.getpid(), entries=count)
        if status_every_s:
            self._line_every_ms = status_every_s * 1_000
            self._next_line_at = self._clock.now_ms()
        self._peer_membership.connect_new(self._replica.raft)
        self._replica.turn()
        servicemanager.notify(servicemanager.READY)
        if self.on_ready is not None:
            self.on_ready()
        while not self._clean_stop.finished():
            self._turn()
        self._clean_stop.check_guard()
        self._transport.leave_clients()
        self._guard.close(self._config.hooks.stopping_ms / 1_000, self._guard_reported, self._signals)
        self._disk.flush_commit()
        self._keep_digests()
        return 128 + signal.SIGINT if signal.SIGINT in self._signals.numbers else 0

    def _keep_digests(self) -> None:
        """Write the digests with which the next process checks its replay, unless they take too long."""
        until = self._clock.now_ms() + digestfile.STOP_MS_MAX
        digests = self._replica.digests_to_keep(
            lambda: self._replay_digester.wait((until - self._clock.now_ms()) / 1_000)
        )
        if digests is not None:
            digestfile.write(self._config.data_directory(self._id), digests)

    def _turn(self) -> None:
        """Wait for events or a deadline, and handle them."""
        replica, transport = self._replica, self._transport
        check_at = math.inf if self._checkup is None else self._checkup.deadline
        status_by = self._next_status_at + STATUS_SLACK_MS
        deadline = min(replica.deadline, status_by, self._clean_stop.deadline, self._next_line_at, check_at)
        due = 0.0 if replica.busy else deadline - self._clock.now_ms()
        if replica.busy:
            self._disk.give_way(BUDGET_MS)
        found = transport.poller.poll(max(0, math.ceil(due)))
        reports = self._guard.receive() if self._guard in found else []
        if self._guard in found and len(found) == 1 and not reports and due > 0 and self._clock.now_ms() < deadline:
            self._guard.flush()
            return  # Only the answer to a ping or a renewal.
        began, self._slow_calls.spent_ms = replica.tick(), 0.0
        self._slow_host.turn_began(began)
        if self._disk in found:
            replica.disk_done()
        if transport.peers_in in found:
            self._receive_messages()
        transport.authenticate(found)
        if transport.clients in found:
            self._receive_requests()
        if self._event_file in found:
            for client, reply in self._event_file.answers():
                transport.reply(client, reply)
        for report in reports:
            self._guard_reported(report)
        if self._checkup is not None and self._checkup.turn(began, self._scheduler.check_context):
            replica.placement.fitness_changed()
        if self._links is not None and (state := self._links.state) != self._link_state:
            self._link_changed(*state)
        replica.turn()
        self._peer_membership.connect_new(replica.raft)
        self._guard.flush()
        if transport.events in found:
            transport.drain_subscriptions()
        if self._signals in found:
            self._signals.take()
        self._do_periodic_work(began)

    def _link_changed(self, failure: str, lacks_address: bool) -> None:
        if failure != self._link_state[0]:
            logger.log("ERROR" if failure else "INFO", "floating IP: {}", failure or "this host can hold it again")
        self._link_state = failure, lacks_address
        self._replica.placement.fitness_changed()

    def _receive_messages(self) -> None:
        replica, watch = self._replica, self._name_watch
        for source, message, address, generation in self._transport.receive_peers(MESSAGES_PER_TURN_MAX):
            if watch is None or watch.counts(source):
                replica.receive(source, message, address, generation)

    def _receive_requests(self) -> None:
        for client, request, batch, key in self._admission.requests(
            MESSAGES_PER_TURN_MAX, by_clock(self._clock.now_ms)()
        ):
            match request:
                case PastEvents():
                    self._event_file.ask(client, request)
                case JoinRequest():
                    self._transport.reply(client, self._joins.answer(request, self._clock.now_ms()))
                case LinkFaults():
                    self._transport.reply(client, self._faulty_links.apply(request))
                case HooksRestart():
                    self._transport.reply(client, self._restart_script(request))
                case CountersRequest():
                    self._transport.reply(client, Reply(request.id, Outcome.DONE, self._counted()))
                case StatusRequest(settings=True) if key is None or not rights.SETTINGS.refusal(key):
                    self._transport.reply(client, self._status_with_settings(request))
                case Hello(unlisted=(node, boot_id)) if key is None and self._name_watch is not None:
                    self._name_watch.heard(Process(node, boot_id), self._clock.now_ms())
                    self._replica.request(client, request, batch, key)
                case _:
                    self._replica.request(client, request, batch, key)

    def _restart_script(self, request: HooksRestart) -> Reply:
        reply = scriptrestart.answer(request, self._config, self._replica.placement, self._scheduler, self._checkup)
        if reply.outcome == Outcome.DONE and self.report is not None:
            self.report = scriptrestart.with_current_files(self.report, self._config)
        return reply

    def _status_with_settings(self, request: StatusRequest) -> Reply:
        replica = self._replica
        self.report = self.report or Report("", settings_of(msgspec.structs.replace(self._config, path=""), self._id))
        advice, run = replica.placement.start_stop.advice, self._scheduler.last
        report = msgspec.structs.replace(self.report, advice=advice, script_pid=run.pid, script_lines=run.last_lines)
        status = msgspec.to_builtins(replica.status(request.log, request.until, with_values=True, with_private=True))
        return Reply(request.id, Outcome.DONE, status | {"settings": msgspec.to_builtins(report)}, replica.raft.leader)

    def _counted(self) -> Counters:
        """Return what this node has counted, and the sizes that it knows without asking the disk, which may hang."""
        unsent = self._transport.dropped
        return self._counters.view(
            unsent=to_peers(unsent),
            dropped=drops(self._rejected.counts, unsent, self._counters.peers.faults),
            log_bytes=(len(self._storage.segments) + 1) * self._config.storage.segment_bytes,
            snapshot_bytes=sum(snapshot.size for snapshot in list(self._storage.snapshots.kept)),
            client_connections=self._transport.client_connections,
        )

    def _do_periodic_work(self, began: float) -> None:
        """Check the guard, and once a second publish the status; `began` is when this turn began."""
        now = self._clock.now_ms()
        self._longest_turn_ms = max(self._longest_turn_ms, now - began - self._slow_calls.spent_ms)
        self._counters.turn_ended((now - began) / 1_000)
        self._clean_stop.look_after_guard(now, self._scheduler.settings.kill_margin_ms)
        if now >= self._next_line_at:
            self._next_line_at = now + self._line_every_ms
            logger.info("status {}", logtext.status_line(self._replica.status()))
        if self._resolver is not None and self._resolver.places is not self._connected_addresses:
            self._connected_addresses = self._resolver.places
            self._peer_membership.renew_addresses()
        if now < self._next_status_at:
            return
        self._next_status_at = max(now - STATUS_SLACK_MS, self._next_status_at) + STATUS_EVERY_MS
        self._peer_membership.disconnect_removed(self._replica.raft)
        self._peer_membership.follow_orders(self._replica.raft)
        self._transport.claimants.renew()
        self._look_who_is_there(now)
        self._peer_membership.renew_addresses()
        if self._replica.raft.leader is None:
            self._transport.check_own_address()
        elif self.on_voting is not None and self._replica.raft.is_voter:
            self.on_voting()
        self._replica.publish_status()
        self._slow_host.log(self.why_slow(), now)
        self._transport.split_brain = self._replica.generations.split_brain()
        self._quota_log.look(self._machines.quota, now)
        self._replica.lease_holder.notices.remind()
        if self._longest_turn_ms > self._config.heartbeat.interval_ms:
            logger.debug("slow event loop: the longest turn of the last second took {:.0f} ms", self._longest_turn_ms)
        self._longest_turn_ms = 0.0
        self._rejected.log_rest()
        self._failure_log.log_rest()
        self._guard.ping(now)
        self._foreign_processes.look_if_due(now)
        logsinks.publish_pending()

    def _look_who_is_there(self, now: float) -> None:
        self._transport.other_clusters.may_be_restored = self._replica.raft.term >= LEAP_MIN
        self._transport.other_clusters.look()
        if self._name_watch is not None:
            self._name_watch.look(now)
        self._reminders.log(self.conflicts() + self._about_addresses(), now)

    def failed(self, error: BaseException) -> None:
        """Publish that the node stops because of `error`, and leave the scripts to the guard, as after a kill.

        The guard then ends the leader script and runs the cleanup script, before it announces that the lease has ended.
        """
        self._guard.leave_alone()
        is_confidential = self._secret and isinstance(error, RestoreFailed)  # It has the text of a user's exception.
        text = "a state machine cannot restore its snapshot; see the log of the node" if is_confidential else error
        self._publisher.publish("stopping", reason=f"{type(error).__name__}: {text}")

    def close(self) -> None:
        """Close everything; raise if the disk fails now. Every acknowledged write is durable already."""
        logsinks.detach()
        self._slow_calls.close()
        self._slow_host.close()
        self._digester.cancel()
        self._replay_digester.cancel()
        self._replica.pending.close()
        self._guard.close(0, self._guard_reported)
        if self._checkup is not None:
            self._checkup.close()
        with closing(self._storage), closing(self._transport), closing(self._event_file):
            self._disk.close()

    # -- what the replica asks its host --------------------------------------------------------------------------------

    def hello(self) -> dict[str, Any]:
        """Return what a client needs to know of the cluster."""
        config = self._config
        return {
            "cluster": config.cluster.name,
            "cluster_id": config.cluster_id,
            "nodes": dict(self._peer_membership.clients),
            "limits": {
                "value_bytes_max": config.limits.value_bytes_max,
                "key_bytes_max": config.limits.key_bytes_max,
            },
            **({} if self._resolver is None else {"discovery": config.discovery.dns, "host": socket.gethostname()}),
        }

    def lookup(self) -> Lookup | None:
        """Return the newest lookup of the cluster's DNS name; None without discovery, or before the first lookup."""
        return None if self._resolver is None else self._resolver.look()

    def conflicts(self) -> list[str]:
        """Return the warnings that degrade the cluster: another cluster at a member's address, or a duplicate id."""
        others = self._transport.other_clusters
        found = others.refusers(self._transport.links.refusals())
        # Addresses of replicas pass from one cluster to the next, so there a caller is no fault of this one.
        return found + (others.callers() if self._name_watch is None else self._name_watch.conflicts())

    def _about_addresses(self) -> list[str]:
        """Return the warnings about addresses that are no conflicts."""
        others = self._transport.other_clusters
        found = others.warnings()
        return found if self._name_watch is None else found + others.callers() + self._name_watch.warnings()

    def warnings(self) -> list[str]:
        """Return the problems that the replica does not know of."""
        others = (*self._about_addresses(), self._foreign_processes.warning)
        others += (*self._slow_calls.warnings(),)
        return self._faulty_links.warnings + self._addressee.warnings() + [warning for warning in others if warning]

    def why_slow(self) -> str:
        """Return what has slowed this node lately; empty if nothing has."""
        now = self._clock.now_ms()
        return describe_slowness(self._disk.syncs.slowest_ms(now), self._slow_host.starved_ms(now))

    def check_result(self) -> CheckResult:
        """Return what the health check has found so far."""
        result = CheckResult() if self._checkup is None else self._checkup.result
        failure, lacks_address = self._link_state
        return result if self._links is None else result._replace(link_failure=failure, lacks_address=lacks_address)

    def health(self) -> dict[str, Any]:
        """Return the fields of `Status` that describe the process."""
        now = self._clock.now_ms()
        patience = self._config.election.timeout_upper_ms
        disk_answers = self._disk.oldest_pending_ms(now) < patience or self._disk.syncs.still_complete(now, patience)
        silent_ms = self._guard.silent_ms(now) - self._slow_calls.spent_ms  # Its answer could not be read meanwhile.
        guard_answers = self._guard.ready and silent_ms < 2 * STATUS_EVERY_MS
        return {
            "endpoint": names.present(self._me.client),
            "http": url_for_others(self._me.http, self._me.peer),
            "version": __version__,
            "python": bootstrap.python_version(),
            "feature_level": FEATURE_LEVEL,
            "healthy": disk_answers and guard_answers and self._longest_turn_ms < patience,
            "uptime_s": round((now - self._started_at) / 1_000, 1),
            "pid": os.getpid(),
            "host_loss": self._host_loss,
            "sync_ms": round(self._disk.syncs.slowest_ms(now)),
            "guard_pid": self._guard.pid,
            "cut_off_from": self._faulty_links.cut_off_from,
            "unconnected": self._transport.links.unconnected(),
            "starved_ms": self._slow_host.starved_ms(now),
            "secrets": [fingerprint(pair.public) for pair in self._secret],
            "mistaken_for": self._addressee.mistaken_for(),
            "host": socket.gethostname(),
            "hosts": self._hosts(),
            "floating_ips": self._floating_ips(),
            "has_service": has_service(self._config.hooks),
        }

    def _floating_ips(self) -> list[FloatingIpView]:
        if self._links is None:
            return []
        sight = self._links.sight
        return [FloatingIpView(each, each in sight.here, each in sight.contested) for each in self._links.addresses]

    def _hosts(self) -> dict[NodeId, str]:
        return {} if self._name_watch is None else self._name_watch.hosts | {self._id: socket.gethostname()}

    def _log(self, level: str, line: str) -> None:
        """Log a line of the replica. A warning names the hosts of the replicas that it is about."""
        is_advice = level == "WARNING" and not isinstance(line, Confidential)
        logsinks.log(level, with_hosts(line, self._hosts()) if is_advice else line)

    def _send_peers_to_guard(self, peers: dict[NodeId, str]) -> None:
        """Tell the guard the endpoints to notify when a script lease has ended."""
        self._guard.peers(self._id, self._boot_id, self._config.cluster_id, peers)


class CleanStop:
    """Stops a node on a signal, or when its guard is gone: transfers leadership first, then lets the loop end.

    Without a guard no leader script may run. `patience_ms` is the timeout of the transfer.
    """

    def __init__(
        self,
        signals: StopSignals,
        guard: GuardProcess,
        replica: Replica,
        *,
        publisher: Publisher,
        clock: Clock,
        patience_ms: float,
    ) -> None:
        self._signals = signals
        self._guard = guard
        self._replica = replica
        self._publisher = publisher
        self._clock = clock
        self._patience_ms = patience_ms
        self._stopping = False
        self.deadline = math.inf
        """When to stop even if the leadership transfer has not finished."""

    def finished(self) -> bool:
        """Return whether the loop must end: a stop was requested, and the transfer is over or has taken too long.

        It is over when this node has sent its vote, which the successor may need. A second signal ends the waiting.
        """
        numbers = self._signals.numbers
        if not numbers and self._guard.closed is None:
            return False
        if not self._stopping:
            self._begin(
                signal.Signals(numbers[0]).name if numbers else str(self._guard.closed), is_planned=bool(numbers)
            )
        raft = self._replica.raft
        waits = len(numbers) <= 1 and not self._signals.alone and self._clock.now_ms() < self.deadline < math.inf
        if waits and raft.leader == raft.id:
            return False
        self._replica.stop_hooks()
        writes_vote = raft.leader is None and raft.writing_since < math.inf
        return not (waits and writes_vote)

    def _begin(self, reason: str, *, is_planned: bool) -> None:
        self._stopping = True
        logger.info("stopping on {}", reason)
        servicemanager.notify(servicemanager.STOPPING)
        self._publisher.publish("stopping", reason=reason, planned=is_planned)
        if self._replica.transfer_leadership():
            self.deadline = self._clock.now_ms() + self._patience_ms
            self._replica.turn()

    def look_after_guard(self, now: float, late_ms_max: float) -> None:
        """Close a guard that does not answer: it might not end its script in time."""
        if self._guard.misses(now) < MISSES_MAX:
            return
        silent_ms = self._guard.silent_ms(now)
        if silent_ms <= (late_ms_max if self._guard.obeys else LOADING_MS_MAX):
            return
        # If this process was stopped instead, answers of the guard are waiting to be read.
        if not is_readable(self._guard.fileno(), 0):
            self._guard.give_up(f"the guard has not answered for {silent_ms:.0f} ms")

    def check_guard(self) -> None:
        """Raise `ZraftError` if the node stops because its guard is gone."""
        if self._guard.closed is not None and not self._signals.numbers:
            raise ZraftError(f"{self._guard.closed}; without it no script may run, so this node has stopped")


class NodeClock:
    """Implements `Clock`: durations that never jump and include suspended time, and wall-clock time for display."""

    def now_ms(self) -> float:
        """Return monotonic milliseconds that include suspended time, as `boot_ms` does."""
        return time.clock_gettime_ns(CLOCK) / 1e6

    def wall_ms(self) -> int:
        """Return milliseconds since 1970."""
        return time.time_ns() // 1_000_000
