"""The life of a node process: builds the `Actor`, starts it, runs its loop, and closes everything."""

import gc
import os
import signal
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from loguru import logger

from zraft import __version__
from zraft.config import Config
from zraft.config import Node as NodeConfig
from zraft.config.effective import Report
from zraft.config.socket_place import mode_warnings
from zraft.errors import StorageError, ZraftError
from zraft.files import LockWatch
from zraft.machines.user.chunks import RestoreFailed
from zraft.node import bootstrap
from zraft.node.assembly import Node, build
from zraft.node.disk import digest_file
from zraft.node.reporting import log_sinks, memory, service_manager
from zraft.node.volume import ReplicaDirectory
from zraft.raft.types import NodeId
from zraft.storage.segments import LOCK_NAME
from zraft.wire.event_types import LogEvent, StartedEvent, StoppingEvent

GARBAGE_OBJECTS_MAX = 20_000
"""How many objects may accumulate before the garbage collector looks for cycles among them."""


@contextmanager
def node_process(
    config: Config, node_id: NodeId, *, quiet: bool, log_file: Path | None = None, warns: bool = True
) -> Iterator[None]:
    """Set up this process for the node that the block runs: open its log, and log the error that ends the node."""
    log_sinks.configure(config, node_id, file=log_file, quiet=quiet)
    if warns:
        log_sinks.say_warnings(config)
    gc.disable()  # Until the event loop runs: the recovered state stays, and scanning it as it grows takes time.
    with log_sinks.saying_end():
        yield


def run(
    config: Config,
    node_id: NodeId,
    *,
    listening: NodeConfig | None = None,
    status_every_s: float | None = None,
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
    ZraftError
        The node has stopped, but its follower or stop hook has not succeeded.
    """
    listening = listening or config.node(node_id)
    bootstrap.wait_for_name_server(listening)
    bootstrap.check_address_family(config.node(node_id), listening)
    bootstrap.check_reachable(config, listening)
    on_voting = None if directory is None else directory.note_voting
    node = build(config, listening, resets=resets, report=report, status_every_s=status_every_s, on_voting=on_voting)
    publisher = node.connections.publisher
    log_sinks.attach(
        lambda: (publisher.role, publisher.term),
        lambda level, message: publisher.publish(LogEvent(level=level, message=message)),
    )
    watch = LockWatch(config.data_directory(node_id) / LOCK_NAME, node.actor.stop.note_lost_data)
    try:
        # Warn of file permissions, unless there is a supervisor, which does that for all its nodes.
        warnings = () if node.actor.stop.is_supervised else mode_warnings(config)
        for warning in warnings:
            logger.warning("{}", warning)
        if directory is not None:
            directory.note_log()
        _start(node)
        if on_ready is not None:
            on_ready()
        node.actor.run()
        code = _finish(node)
    except BaseException as error:
        _failed(node, error)
        if watch.look():  # Then the error came from the missing files.
            raise _lock_lost(watch, config.data_directory(node_id)) from error
        raise
    finally:
        watch.close()
        _close(node)
    if watch.lost:
        raise _lock_lost(watch, config.data_directory(node_id))
    if why := node.actor.scripts.scheduler.cleanups.why_left_up():
        raise ZraftError(
            f"the service may still be up on {node_id}, because {why}."
            " Stop the service there, or start the node, which runs its cleanup again"
        )
    return code


def _lock_lost(watch: LockWatch, directory: Path) -> StorageError:
    if not directory.exists():
        return StorageError(f"its data directory {directory} was removed while in use; see zraft help backup")
    return StorageError(f"{watch.lost}; find out by what, and start the node again")


def _start(node: Node) -> None:
    """Prepare the process for the event loop, and announce the node."""
    actor = node.actor
    signals = node.actor.stop.signals
    entries = node.storage.recovered.entries
    publisher = node.connections.publisher
    # A terminal that closes sends SIGHUP; nohup makes its programs ignore it, and that stays so.
    signals.catch(() if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN else (signal.SIGHUP,))
    signals.catch_alone()  # The signal that no other node can take over.
    if actor.stop.is_supervised:
        signals.catch_cluster_stop()
    for source in (actor.disk, node.event_file, actor.guard, actor.clients.reads, signals):
        actor.transport.poller.register(source)
    gc.freeze()  # Recovered objects live long. Without this, collecting them would delay heartbeats.
    gc.enable()
    gc.set_threshold(GARBAGE_OBJECTS_MAX)  # A turn creates no cycles, so frequent collection would be wasted.
    count = len(entries)
    entries.clear()  # The log has a list of its own; this one would keep them for ever.
    logger.info("node {} started: {} log entries recovered", actor.replica.raft.id, count)
    memory.check(node.config)
    publisher.publish(StartedEvent(version=__version__, pid=os.getpid(), entries=count))
    actor.peers.connect_new(actor.replica.raft)
    actor.replica.turn()
    service_manager.notify(service_manager.READY)
    if node.guard_watches:
        actor.guard.watch(max(service_manager.HUNG_AFTER_MS, node.config.supervisor.hung_after_ms))


def _finish(node: Node) -> int:
    """Complete a clean stop: wait for the hooks, and store what the next start can use. Return the exit code."""
    actor = node.actor
    signals = node.actor.stop.signals
    now_ms = node.actor.clock.now_ms
    actor.stop.check_guard()
    actor.transport.leave_clients()
    actor.guard.close(actor.scripts.job.config.hooks.short_stopping_ms / 1_000, actor.scripts.reported, signals)
    actor.disk.flush_commit()
    until = now_ms() + digest_file.STOP_MS_MAX
    # The next start compares these hashes of the state with what it gets by replaying the log.
    digests = actor.replica.digests_to_keep(lambda: node.replay_digester.wait((until - now_ms()) / 1_000))
    if digests is not None:
        digest_file.write(node.config.data_directory(actor.replica.raft.id), digests)
    return 128 + signal.SIGINT if signal.SIGINT in signals.numbers else 0


def _failed(node: Node, error: BaseException) -> None:
    """Publish that the node stops because of `error`, and leave the hooks to the guard, as after a kill.

    The guard then ends the job and runs the follower or stop hook, before it announces that the script lease has ended.
    """
    node.actor.guard.leave_alone()
    # `RestoreFailed` has the text of a user's exception.
    is_confidential = node.connections.secret and isinstance(error, RestoreFailed)
    text = "a state machine cannot restore its snapshot; see the log of the node" if is_confidential else error
    node.connections.publisher.publish(StoppingEvent(reason=f"{type(error).__name__}: {text}"))


def _close(node: Node) -> None:
    """Close everything; raise if the disk fails now. Every acknowledged write is durable already."""
    node.actor.replica.lease_holder.memory.save()
    node.stop_file.close()
    log_sinks.detach()
    node.actor.times.slow_calls.close()
    node.actor.times.slow_host.close()
    node.digester.cancel()
    node.replay_digester.cancel()
    node.actor.replica.pending.close()
    node.actor.guard.close(0, node.actor.scripts.reported)
    if node.actor.guard.died_ms is not None:
        node.actor.scripts.guard_died(node.actor.guard.died_ms)
    node.actor.replica.placement.recorder.witness.write()
    node.actor.scripts.job.checks.close()
    with closing(node.storage), closing(node.actor.transport), closing(node.event_file):
        node.actor.disk.close()
