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
from zraft.config.effective import Report, settings_of
from zraft.hooks.checking.host_loss import host_loss
from zraft.hooks.deciding.previous_runs import LOCK
from zraft.hooks.running.foreign_processes import ForeignProcessWatch
from zraft.hooks.running.guard_process import GuardProcess
from zraft.hooks.stop_file import StopFile
from zraft.job.checking.start_check import with_bundled
from zraft.machines.machine import StateMachine
from zraft.machines.registry import mount, size_describers
from zraft.node import bootstrap
from zraft.node.actor import Actor
from zraft.node.clean_stop import CleanStop, stop_signals
from zraft.node.disk import digest_file
from zraft.node.disk.digest_child import ForkedDigester
from zraft.node.disk.disk_thread import DiskThread
from zraft.node.disk.export_child import ForkedExport
from zraft.node.health import Health
from zraft.node.hooks import CurrentJob, HostChecks, Scripts, new_scheduler, previous_runs, take_over
from zraft.node.housekeeping import Housekeeping
from zraft.node.network.connections import Connections
from zraft.node.reporting import debug_log, log_sinks, service_manager
from zraft.node.reporting.event_file import EventFile
from zraft.node.reporting.failure_log import FailureLog
from zraft.node.reporting.slow_calls import SlowCalls
from zraft.node.reporting.slow_host import SlowHost
from zraft.node.reporting.turn_times import TurnTimes
from zraft.node.requests import ClientRequests
from zraft.raft.state import Settings
from zraft.raft.types import Membership
from zraft.replica.environment import Clock, Environment
from zraft.replica.inputs import Options, Stored
from zraft.replica.log_text import Describer
from zraft.replica.replica import Replica
from zraft.storage.wal import Storage
from zraft.system import call_record
from zraft.system.clock import CLOCK
from zraft.system.run_queue import RunQueue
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
    stop_file: StopFile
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
        A hook cannot be run, a state machine cannot be loaded, or an endpoint or the data directory is in use.
    StorageError
        The data directory is damaged, belongs to another node, or cannot be used.
    """
    config = with_bundled(config)
    node = listening.id
    clock = NodeClock()
    started_at = clock.now_ms()
    directory = config.data_directory(node)

    # What the user has written comes first: a mistake there leaves the data directory untouched.
    bootstrap.check_scripts(config)
    secret = bootstrap.secret(config)
    mounted, describers = mount(config, logger.warning, resets=resets)

    # The outside: data directory, guard and sockets.
    storage = bootstrap.open_storage(config, node)
    # Which generation of the cluster this data belongs to. Each ``zraft cluster recover`` begins a new one.
    generation_mark = bootstrap.read_mark(config, node)
    # The call record is shared memory, in which the node notes that it is busy in a state machine, and so not hung.
    # Under systemd there is no supervisor to read it, so the guard does.
    call_record_fd = call_record.inherited_descriptor()  # A supervisor gives one, and restarts a node that hangs.
    guard_watches = call_record_fd is None and service_manager.runs_this_process()
    if guard_watches:
        call_record_fd = call_record.create()
    guard = GuardProcess(config.hooks.grace_ms, directory / LOCK, call_record_fd if guard_watches else None)
    if secret:
        guard.secret([pair.secret for pair in secret])
    # Notices processes of the hooks that belong to another user, and so cannot be ended.
    foreign_processes = ForeignProcessWatch(guard.pid, logger.error)
    event_file = bootstrap.event_file(config, node)
    connections = Connections(config, listening, secret, clock=clock, event_file=event_file, guard=guard)
    peers = connections.peers
    publisher = connections.publisher
    failure_log = FailureLog(clock.now_ms, mounted)
    slow_calls = SlowCalls(
        config=config, machines=mounted, describers=describers, has_peers=peers.has_peers, record=call_record_fd
    )
    machines, recovered = bootstrap.recover(
        config=config, storage=storage, mounted=mounted, on_failure=failure_log.failed, watch=slow_calls
    )
    disk = DiskThread(storage, clock.now_ms, connections.counters)
    slow_host = SlowHost(RunQueue(), config.election.timeout_lower_ms, logger.log)
    times = TurnTimes(clock.now_ms, connections.counters, slow_calls, slow_host)
    checks = HostChecks(config, node)
    checks.start()

    # The replica.
    earlier_runs = previous_runs(config, node, event_file)
    scheduler = new_scheduler(config, node, peers.clients, earlier_runs, recovered.hard_state.term)
    take_over(earlier_runs, scheduler.settings, publisher, guard)
    report = report or Report("", settings_of(msgspec.structs.replace(config, path=""), node))
    job = CurrentJob(config, checks, host_loss(scheduler.settings, config.election.timeout_upper_ms), report)
    health = Health(
        config=config,
        connections=connections,
        disk=disk,
        event_file=event_file,
        guard=guard,
        foreign_processes=foreign_processes,
        job=job,
        times=times,
        started_at=started_at,
    )
    digester = ForkedDigester()
    # The first digester compares the state with other nodes. This one compares it with the state before a restart.
    replay_digester = ForkedDigester()
    options = _options(
        config=config,
        settings=bootstrap.core_settings(config, node, storage.disk_id, clock),
        connections=connections,
        mounted=mounted,
        describers=describers,
    )
    stop_file = StopFile(directory)
    stored = Stored(
        machines=machines,
        recovered=recovered,
        mark=generation_mark,
        differences=event_file.differences,
        digests=digest_file.read(directory),
        runs=earlier_runs,
        records=event_file.runs,
        last_stop=stop_file.read(recovered.hard_state.term),
    )
    replica = Replica(options, stored, _environment(clock, health, digester, replay_digester, stop_file), scheduler)
    bootstrap.check_repairable(replica.raft, storage)
    bootstrap.check_movable(replica.raft, peers.addresses)

    # The actor.
    scripts = Scripts(
        replica=replica,
        scheduler=scheduler,
        job=job,
        publisher=publisher,
        directory=directory,
        job_life=earlier_runs.life,
    )
    clients = ClientRequests(connections, scripts, guard, storage=storage, event_file=event_file, clock=clock)
    stop = CleanStop(
        stop_signals(is_supervised=report.is_supervised),
        guard,
        replica,
        publisher=publisher,
        clock=clock,
        patience_ms=config.election.timeout_upper_ms,
        scripts_ms=lambda: job.config.hooks.short_stopping_ms,
        is_supervised=report.is_supervised,
    )
    housekeeping = Housekeeping(
        job=job,
        replica=replica,
        machines=machines,
        connections=connections,
        guard=guard,
        foreign_processes=foreign_processes,
        times=times,
        why_slow=health.why_slow,
        stop=stop,
        failure_log=failure_log,
        line_every_s=status_every_s,
        on_voting=on_voting,
    )
    actor = Actor(
        replica=replica,
        transport=connections.transport,
        peers=peers,
        name_watch=connections.name_watch,
        clients=clients,
        disk=disk,
        guard=guard,
        scripts=scripts,
        housekeeping=housekeeping,
        stop=stop,
        times=times,
        clock=clock,
    )
    return Node(
        config=config,
        actor=actor,
        connections=connections,
        storage=storage,
        event_file=event_file,
        stop_file=stop_file,
        digester=digester,
        replay_digester=replay_digester,
        guard_watches=guard_watches,
    )


def _options(
    config: Config,
    settings: Settings,
    connections: Connections,
    mounted: dict[str, StateMachine],
    describers: Mapping[str, Describer],
) -> Options:
    return Options(
        settings=settings,
        bootstrap=Membership(() if connections.me.join else config.initial_voters),
        addresses=connections.peers.addresses,
        describers=describers,
        snapshot_bytes=config.storage.snapshot_bytes,
        heartbeats=config.events.heartbeats,
        discovery=bootstrap.discovery(config, connections.lookup),
        compare_every_ms=config.comparison.every_ms,
        size_describers=size_describers(mounted) if connections.secret else None,
    )


def _environment(
    clock: Clock, health: Health, digester: ForkedDigester, replay_digester: ForkedDigester, stop_file: StopFile
) -> Environment:
    """Return the replica's interfaces to the outside world."""
    connections = health.connections
    environment = Environment(
        clock=clock,
        random=random.Random(secrets.randbits(64)),  # noqa: S311 - only for timeouts
        network=connections.transport,
        disk=health.disk,
        guard=health.guard,
        secrets=secrets.SystemRandom(),
        publisher=connections.publisher,
        host=health,
        log=log_sinks.log if connections.resolver is None else health.log,
        log_at=log_sinks.log_at,
        digester=digester,
        export=ForkedExport,
        replay_digester=replay_digester,
        store_last_stop=stop_file.store,
        on_refusal=partial(connections.rejected, CLIENT),
        drop_subscribers=connections.transport.drop_subscribers,
    )
    return debug_log.logged(environment) if log_sinks.shows("DEBUG") else environment
