"""Creates the parts of a node from the configuration: storage, state machines, health check, event file, publisher.

It also has the checks that a node makes at its start. This is not the bootstrap of a new cluster.
"""

import itertools
import math
import os
import secrets
import sys
import time
from collections.abc import Callable
from functools import partial

from loguru import logger

from zraft import __version__
from zraft.config import Config, Node, up_options
from zraft.config.endpoints import is_private
from zraft.config.job.definition import Job, Script
from zraft.config.secret import exposure, node_secret
from zraft.discovery.lookup import Lookup
from zraft.discovery.members import endpoints_of
from zraft.errors import ConfigError, StorageError, Unavailable
from zraft.hooks.checking import host_loss
from zraft.hooks.checking.manager_check import service_fault
from zraft.hooks.checking.preflight import Needs
from zraft.hooks.deciding.health_check import CheckSettings, HealthCheck
from zraft.job import bundled
from zraft.job.checking import job_shell, summary
from zraft.job.checking.start_check import check_hooks
from zraft.job.script_env import ScriptEnvironment, env_files
from zraft.keys import KeyPair
from zraft.machines.machine import StateMachine
from zraft.machines.state import Machines
from zraft.machines.user.call_timer import Watch
from zraft.node.reporting import debug_log, log_sinks
from zraft.node.reporting.event_file import EventFile
from zraft.raft.core import Raft
from zraft.raft.moves import others_can_decide
from zraft.raft.state import Settings
from zraft.raft.types import Endpoints, NodeId, Recovered
from zraft.replica.environment import Clock
from zraft.replica.membership.addresses import Addresses
from zraft.replica.membership.autopilot import Discovery
from zraft.replica.membership.foundings import FOUNDING_TIMEOUTS
from zraft.storage import generation_file, version_file
from zraft.storage.data_directory import has_log, refuse_if_unfinished, start_from
from zraft.storage.filesystem import OsFileSystem
from zraft.storage.wal import Storage
from zraft.wire import names, split_brain
from zraft.wire.generations import UNMARKED, Mark
from zraft.wire.sockets import own_address
lazy from zraft.floating_ip.watch import LinkWatch
lazy from zraft.node.first_start import refuse_beside_old_members
lazy from zraft.node.preflight_watch import PreflightWatch

LOOKUP_AGAIN_S = 2.0
"""How long to wait for a name server, or before asking it again."""
FIRST_SOONER = 4
"""The factor by which the first election of a new cluster comes sooner than later ones."""


def open_storage(config: Config, node_id: NodeId) -> Storage:
    """Lock and read the node's data directory.

    Raises like `refuse_if_unfinished`, `refuse_beside_old_members` and `Storage.open`.
    """
    directory = config.data_directory(node_id)
    refuse_if_unfinished(directory)
    is_first_start = not version_file.is_current(directory)
    if is_first_start and has_log(directory):
        refuse_beside_old_members(config, node_id)
    storage = Storage.open(
        OsFileSystem(directory),
        cluster_id=config.cluster_id,
        node=node_id,
        segment_bytes=config.storage.segment_bytes,
        new_disk_id=lambda: secrets.token_hex(16),
        progress=every_second(logger.info),
    )
    if is_first_start:
        try:
            version_file.write(directory)
        except OSError as error:
            logger.warning("cannot record this version, so the next start asks the members for theirs: {}", error)
    return storage


def read_mark(config: Config, node_id: NodeId) -> Mark:
    """Return what the node's data directory records about generations; raises like `generation_file.read`."""
    return generation_file.read(OsFileSystem(config.data_directory(node_id)), Mark.decode) or UNMARKED


def discovery(config: Config, lookup: Callable[[], Lookup | None]) -> Discovery | None:
    """Return the settings for DNS discovery; None if the configuration lists the nodes."""
    settings = config.discovery
    is_manual = config.membership.promote == "manual"
    if settings.dns is None:
        return None
    return Discovery(
        config.cluster_id, settings.expect, settings.remove_after_ms, is_manual, lookup, partial(endpoints_of, config)
    )


def secret(config: Config) -> tuple[KeyPair, ...]:
    """Load the key pairs of the cluster secret, and warn if other users can read its file."""
    pairs = node_secret(config)
    if config.security.secret_file is not None and (warning := exposure(config.security.secret_file)):
        logger.warning("{}", warning)
    return pairs


def health_check(config: Config, node_id: NodeId) -> HealthCheck | None:
    """Return the health check of the node; None if `hooks.check` is not configured."""
    check = config.hooks.check
    if check is None:
        return None
    script_env = ScriptEnvironment.of(check, config)
    cwd = script_env.cwd or os.path.dirname(config.path) or "/"
    timing = (check.interval_ms, check.timeout_ms, check.rise, check.fall)
    settings = CheckSettings(
        check.run,
        node_id,
        config.cluster.name,
        dict(os.environ),
        cwd,
        *timing,
        script_env.user,
        script_env.env | script_env.path_env,
        is_required=check.required,
        start_period_ms=check.start_period_ms,
        is_only_one=check.only_one,
        inherits_env=check.inherit_env,
        is_only_leader=check.only_leader,
    )
    return HealthCheck(settings, config.data_directory(node_id) / "check.lock", log_sinks.log)


def link_watch(config: Config) -> LinkWatch | None:
    """Return the watch of the node's floating IPs; None if its job has none to watch."""
    if (call := Job.of(config.hooks).floating_ips) is None or not call.expires:
        return None
    return LinkWatch(call)


def preflight_watch(config: Config, node_id: NodeId) -> PreflightWatch | None:
    """Return the watch of what the hooks need; None without a leader hook of the user or an `env_file`."""
    script = config.hooks.program("leader")
    if script is not None and bundled.is_default(Script.parse(script.run)):
        script = None
    files = env_files(config)
    if script is None and not files:
        return None
    job = None if script is None else Needs.of(config, script)
    power_off = config.hooks.program("power_off")
    ask_manager = None if config.hooks.managed is None else partial(service_fault, config, node_id)
    return PreflightWatch(job, files, None if power_off is None else Needs.of(config, power_off), ask_manager)


def every_second(log: Callable[[str], None], now_s: Callable[[], float] = time.monotonic) -> Callable[[str], None]:
    """Return a function that passes at most one line of progress per second to `log`, and none in the first second."""
    due = now_s() + 1

    def limited(line: str) -> None:
        nonlocal due
        if now_s() >= due:
            due = now_s() + 1
            log(line)

    return limited


def event_file(config: Config, node_id: NodeId) -> EventFile:
    """Open the node's event file. Problems with it are logged, and do not stop the node."""
    # A deleted data directory must not come back: with only events in it, it would look as if it had lost its log.
    fs = OsFileSystem(config.data_directory(node_id) / "events", creates_parents=False)
    return EventFile(fs, lambda line: logger.warning("{}", line), log_sinks.earlier_output)


def python_version() -> str:
    """Return the version of Python, such as 3.15.1."""
    return ".".join(map(str, sys.version_info[:3]))


def core_settings(config: Config, node_id: NodeId, disk_id: str, clock: Clock) -> Settings:
    """Return the settings of the Raft core."""
    own = config.node(node_id)
    failback = config.election.failback_after_ms
    # In the configuration, None means never. The core takes infinity for never, and None for "auto".
    failback_after_ms: float | None
    if failback is None:
        failback_after_ms = math.inf
    elif failback == "auto":
        failback_after_ms = None
    else:
        failback_after_ms = failback
    return Settings(
        id=node_id,
        disk_id=disk_id,
        election_timeout_lower_ms=config.election.timeout_lower_ms,
        first_sooner=FIRST_SOONER,
        founding_wait_ms=FOUNDING_TIMEOUTS * config.election.timeout_upper_ms,
        election_timeout_upper_ms=config.election.timeout_upper_ms,
        heartbeat_interval_ms=config.heartbeat.interval_ms,
        priority=own.priority,
        disk_stall_ms=config.election.timeout_upper_ms,
        version=__version__,
        python=python_version(),
        wall_ms_at_zero=clock.wall_ms() - int(clock.now_ms()),
        endpoints=Endpoints(own.peer, own.client, own.events) if config.discovery.dns is None else None,
        is_joined_host=config.spans_hosts,
        failback_after_ms=failback_after_ms,
    )


def recover(
    config: Config,
    storage: Storage,
    mounted: dict[str, StateMachine],
    on_failure: Callable[[str, BaseException], None],
    watch: Watch,
) -> tuple[Machines, Recovered]:
    """Restore the newest snapshot; return state machines and the start state of the core. Raises like `start_from`."""
    kind: type[Machines] = Machines
    if log_sinks.shows("DEBUG"):
        debug_log.log_startup(config, storage.node, storage)
        kind = debug_log.LoggedMachines
    machines = kind(
        mounted,
        ttl_ms=config.sessions.ttl_ms,
        count_max=config.sessions.count_max,
        on_failure=on_failure,
        watch=watch,
    )
    return machines, start_from(storage, machines.restore, logger.error)


def check_scripts(config: Config) -> None:
    """Log the warnings about all configured hooks; raise `ConfigError` if one of them cannot be run."""
    errors, warnings = check_hooks(config)
    for warning in warnings:
        logger.warning("{}", warning)
    if errors:
        raise ConfigError(*errors)
    if up_options.VARIABLE not in os.environ:  # `zraft cluster up` says this once for all its nodes.
        for warning in job_shell.start_warnings(config, os.environ):
            logger.warning("{}", warning)
    for line in (*summary.start_lines(config, is_for_log=True), *host_loss.start_lines(config)):
        logger.info("{}", line)


def wait_for_name_server(listening: Node) -> None:
    """Block until DNS resolves this node's host name, or answers that there is no such host."""
    for attempt in itertools.count():
        try:
            own_address(listening.peer, "peer socket")
        except Unavailable as error:
            if not attempt:
                logger.warning("{}; trying again", error)
            time.sleep(LOOKUP_AGAIN_S)  # Nothing tells when a name server is back.
        else:
            return


def check_address_family(given: Node, listening: Node) -> None:
    """Warn if others are given an IPv6 address, while the node listens on IPv4. Only a proxy would make that work.

    `given` has the endpoints that others use, and `listening` those to which the node binds.
    """
    if (
        given.peer.startswith("tcp://[")
        and not listening.peer.startswith("tcp://[")
        and not names.host_name(listening.peer)
    ):
        text = 'others connect to {}, but {} accepts only IPv4; unless a proxy is in between, set listen: "[::]"'
        logger.warning(text, given.peer, listening.peer)


def check_reachable(config: Config, listening: Node) -> None:
    """Raise `ConfigError` if other hosts cannot reach this node, because its name resolves to loopback here."""
    name = names.host_name(listening.peer)
    if name is None:
        return
    address = own_address(listening.peer, "peer socket")
    others = [node for node in config.nodes if names.host_name(node.peer) != name] if is_private(address) else []
    others = [node for node in others if _is_elsewhere(node)]
    if others:
        raise ConfigError(
            f"{listening.peer}: on this host, {name} is the address {address[len('tcp://') :].rpartition(':')[0]}, at"
            f" which {others[0].id} cannot reach {listening.id}; remove {name} from the line of that address in"
            " /etc/hosts, or add"
            f' listen: "0.0.0.0" to {listening.id} in the configuration'
        )


def _is_elsewhere(node: Node) -> bool:
    """Return whether a node is on another host. A loopback address means this host."""
    address = names.numeric(node.peer, LOOKUP_AGAIN_S)
    return address is None or not is_private(address)


def check_repairable(raft: Raft, storage: Storage) -> None:
    """Raise `StorageError` if the disk has lost acknowledged entries, and no other voter could send them."""
    current = raft.memberships.current
    if raft.lacks_entries and not {*current.voters, *current.outgoing} - {raft.id}:
        recover_advice = "" if raft.settings.endpoints is None else ", or go on without them (zraft cluster recover)"
        refill_advice = split_brain.refill(raft.id, "another member", has_joined_hosts=raft.settings.is_joined_host)
        raise StorageError(
            f"{storage}: acknowledged entries up to {raft.acknowledged.index} of term {raft.acknowledged.term} are"
            " lost, and there is no other voter to send them; if this data is from before other hosts joined:"
            f" {refill_advice}. Otherwise put back an intact copy of the directory, restore a snapshot"
            f" (zraft snapshot restore){recover_advice}"
        )


def check_movable(raft: Raft, addresses: Addresses) -> None:
    """Raise `ConfigError` if this node has a new address, and the other voters are no quorum to commit the move."""
    current = raft.memberships.current
    own = raft.settings.endpoints
    if own is None or not raft.waits_for_move or addresses.ordered(raft.id, current) == own:
        return
    if not others_can_decide(current, raft.id):
        raise ConfigError(
            f"{raft.id} is at {own.peer}, but the cluster has it at {current.endpoints[raft.id].peer}, and the other"
            " voters are no majority that could move it; if this host is a clone, delete its data and let it join"
            f" under another id; if not, run on each host: zraft member move {raft.id}={own.peer}"
        )
