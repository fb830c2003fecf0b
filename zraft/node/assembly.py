"""Builds the actor of a node and its collaborators from the configuration."""

import random
import secrets
import time
from collections.abc import Callable, Mapping
from functools import partial

import msgspec
from loguru import logger

from zraft.config import Config
from zraft.config import Node as NodeConfig
from zraft.config.effective import Report
from zraft.hooks import hostloss
from zraft.hooks.foreignprocesses import ForeignProcessWatch
from zraft.hooks.guardprocess import GuardProcess
from zraft.hooks.previousruns import LOCK
from zraft.hooks.programs import with_bundled
from zraft.machines.machine import StateMachine
from zraft.machines.registry import mount, size_describers
from zraft.node import bootstrap
from zraft.node.actor import Actor
from zraft.node.cleanstop import CleanStop
from zraft.node.disk import digestfile
from zraft.node.disk.digestchild import ForkedDigester
from zraft.node.disk.diskthread import DiskThread
from zraft.node.disk.exportchild import ForkedExport
from zraft.node.health import Health
from zraft.node.housekeeping import Housekeeping
from zraft.node.network.connections import Connections
from zraft.node.reporting import debuglog, logsinks, servicemanager
from zraft.node.reporting.eventfile import EventFile
from zraft.node.reporting.failurelog import FailureLog
from zraft.node.reporting.slowcalls import SlowCalls
from zraft.node.reporting.slowhost import SlowHost
from zraft.node.reporting.turntimes import TurnTimes
from zraft.node.requests import ClientRequests
from zraft.node.scripts import HostChecks, Scripts, new_scheduler, previous_runs
from zraft.raft.state import Settings
from zraft.raft.types import Membership
from zraft.replica.environment import Clock, Environment
from zraft.replica.inputs import Options, Stored
from zraft.replica.logtext import Describer
from zraft.replica.replica import Replica
from zraft.signals import StopSignals
from zraft.storage.wal import Storage
from zraft.system import callrecord
from zraft.system.clock import CLOCK
from zraft.system.runqueue import RunQueue
from zraft.wire.authenticator import CLIENT


class NodeClock:
    """Implements `Clock`: durations that never jump and include suspended time, and wall-clock time for display."""

    def now_ms(self) -> float:
        """Return monotonic milliseconds that include suspended time, as `boot_ms` does."""
        return time.clock_gettime_ns(CLOCK) / 1e6

    def wall_ms(self) -> int:
        """Return milliseconds since 1970."""
        return time.time_ns() // 1_000_000


class Node(msgspec.Struct, frozen=True):
    """An actor, and what its process needs to start and to close it."""

    config: Config
    actor: Actor
    connections: Connections
    storage: Storage
    event_file: EventFile
    digester: ForkedDigester
    replay_digester: ForkedDigester
    guard_watches: bool
    """Whether the guard is to kill this process if it hangs."""


def build(
    config: Config,
    listening: NodeConfig,
    *,
    resets: bool,
    report: Report | None,
    status_every_s: float | None,
    on_voting: Callable[[], None] | None,
) -> Node:
    """Return a node that has read its data, bound its sockets and started its guard; see `server.run` for the options.

    Raises
    ------
    ConfigError
        A leader script cannot be run, a state machine cannot be loaded, or an endpoint or the data directory is in use.
    StorageError
        The data directory is damaged, belongs to another node, or cannot be used.
    """
    config, node, clock = with_bundled(config), listening.id, NodeClock()
    started_at, directory, election = clock.now_ms(), config.data_directory(node), config.election

    # What the user has written comes first: a mistake there leaves the data directory untouched.
    bootstrap.check_scripts(config)
    secret = bootstrap.secret(config)
    mounted, describers = mount(config, logger.warning, resets=resets)

    # The outside: data directory, guard and sockets.
    storage, mark = bootstrap.open_storage(config, node), bootstrap.read_mark(config, node)
    calls = callrecord.inherited_descriptor()  # A supervisor gives one, and restarts a node that hangs.
    guard_watches = calls is None and servicemanager.runs_this_process()
    if guard_watches:
        calls = callrecord.create()
    guard = GuardProcess(config.hooks.grace_ms, directory / LOCK, calls if guard_watches else None)
    if secret:
        guard.secret([pair.secret for pair in secret])
    foreign, event_file = ForeignProcessWatch(guard.pid, logger.error), bootstrap.event_file(config, node)
    connections = Connections(config, listening, secret, clock=clock, event_file=event_file, guard=guard)
    transport, peers, publisher = connections.transport, connections.peers, connections.publisher
    failure_log = FailureLog(clock.now_ms, mounted)
    slow_calls = SlowCalls(config, mounted, describers, peers.has_peers, calls)
    machines, recovered = bootstrap.recover(config, storage, mounted, failure_log.failed, slow_calls)
    disk = DiskThread(storage, clock.now_ms, connections.counters)
    slow_host = SlowHost(RunQueue(), election.timeout_lower_ms, logger.log)
    times, checks = TurnTimes(clock.now_ms, connections.counters, slow_calls, slow_host), HostChecks(config, node)

    # The replica.
    past = previous_runs(config, node, event_file, publisher)
    scheduler = new_scheduler(config, node, peers.clients, past)
    host_loss = hostloss.host_loss(scheduler.settings, election.timeout_upper_ms)
    health = Health(config, connections, disk, guard, foreign, checks, times, host_loss, started_at)
    digesters, hook_events = (ForkedDigester(), ForkedDigester()), [each.data for each in event_file.hooks]
    options = _options(
        config, bootstrap.core_settings(config, node, storage.disk_id, clock), connections, mounted, describers
    )
    stored = Stored(machines, recovered, mark, event_file.differences, digestfile.read(directory), past, hook_events)
    replica = Replica(options, stored, _environment(clock, health, *digesters), scheduler)
    bootstrap.check_repairable(replica.raft, storage)
    bootstrap.check_movable(replica.raft, peers.addresses)

    # The actor.
    scripts = Scripts(replica, scheduler, checks, publisher, directory)
    clients = ClientRequests(
        config, connections, scripts, storage=storage, event_file=event_file, clock=clock, report=report
    )
    stop = CleanStop(
        StopSignals(), guard, replica, publisher=publisher, clock=clock, patience_ms=election.timeout_upper_ms
    )
    watched = connections, guard, foreign, times, health.why_slow
    chores = Housekeeping(config, replica, machines, *watched, stop, failure_log, status_every_s, on_voting)
    actor = Actor(
        replica, transport, peers, connections.name_watch, clients, disk, guard, scripts, chores, stop, times, clock
    )
    return Node(config, actor, connections, storage, event_file, *digesters, guard_watches)


def _options(
    config: Config,
    settings: Settings,
    connections: Connections,
    mounted: dict[str, StateMachine],
    describers: Mapping[str, Describer],
) -> Options:
    return Options(
        settings,
        Membership(() if connections.me.join else config.initial_voters),
        connections.peers.addresses,
        describers,
        config.storage.snapshot_bytes,
        heartbeats=config.events.heartbeats,
        discovery=bootstrap.discovery(config, connections.lookup),
        compare_every_ms=config.comparison.every_ms,
        size_describers=size_describers(mounted) if connections.secret else None,
    )


def _environment(
    clock: Clock, health: Health, digester: ForkedDigester, replay_digester: ForkedDigester
) -> Environment:
    connections = health.connections
    environment = Environment(
        clock,
        random.Random(secrets.randbits(64)),  # noqa: S311 - only for timeouts
        connections.transport,
        health.disk,
        health.guard,
        secrets.SystemRandom(),
        connections.publisher,
        host=health,
        log=logsinks.log if connections.resolver is None else health.log,
        digester=digester,
        export=ForkedExport,
        replay_digester=replay_digester,
        on_refusal=partial(connections.rejected, CLIENT),
        drop_subscribers=connections.transport.drop_subscribers,
    )
    return debuglog.logged(environment) if logsinks.shows("DEBUG") else environment
