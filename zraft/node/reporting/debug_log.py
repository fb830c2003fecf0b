"""Additional log lines at level DEBUG: connections, elections, slow writes, orders to the guard, client sessions.

Only at that level, the interfaces to the network, the disk, the guard and the state machines are wrapped in classes
that log. So at other levels this costs nothing, not even a check of the level.

Each wrapper has all methods of its interface. Those that are of no interest for the log only pass their call on.
"""

import platform
from collections.abc import Callable, Iterable, Iterator
lazy import importlib.metadata

import msgspec
from loguru import logger

from zraft import __version__
from zraft.config import Config
from zraft.machines.state import Machines, Result
from zraft.machines.work import Work
from zraft.node.reporting import log_sinks
from zraft.raft import describe
from zraft.raft.messages import InstallSnapshot, PreVote, PreVoteResponse, RequestVote, RequestVoteResponse, TimeoutNow
from zraft.raft.ready import Write
from zraft.raft.types import Entry, EntryId, EntryKind, NodeId, Snapshot
from zraft.replica.environment import Environment, Guard, Network
from zraft.storage.wal import Storage
from zraft.storage.write_queue import DiskNews, Draft, State, WriteQueue
from zraft.wire.confidential import Confidential
from zraft.wire.generations import Generation
from zraft.wire.requests import Batch, Outcome, Reply
from zraft.wire.script_lease import PeerMessage

SLOW_WRITE_MS = 50.0
"""A write that takes longer than this to be durable is logged."""
_ELECTION_MESSAGES = PreVote | PreVoteResponse | RequestVote | RequestVoteResponse | TimeoutNow


def log_startup(config: Config, node_id: NodeId, storage: Storage) -> None:
    """Log the versions, the configuration, and what the data directory contains."""
    libraries = ", ".join(f"{name} {importlib.metadata.version(name)}" for name in ("pyzmq", "msgspec", "loguru"))
    logger.debug(
        "zraft {} on Python {}, {}; {}", __version__, platform.python_version(), libraries, platform.platform()
    )
    # The settings that do not come from the file, each with the flag or variable that has set it.
    origins = ", ".join(f"{key} by {origin}" for key, origin in sorted(config.origins.items()))
    logger.debug("configuration {}{}", config.path, f"; {origins}" if origins else "")
    recovered = storage.recovered
    last_entry = describe.entry_id(recovered.entries[-1].id) if recovered.entries else "none"
    logger.debug(
        "data directory {}, disk_id {}: term {}, voted for {}, {} entries, last {};"
        " {} bytes of an incomplete write trimmed",
        config.data_directory(node_id),
        storage.disk_id,
        recovered.hard_state.term,
        recovered.hard_state.voted_for,
        len(recovered.entries),
        last_entry,
        recovered.trimmed_bytes,
    )


def logged(environment: Environment) -> Environment:
    """Return `environment` with a network, disk and guard that log what passes through them."""
    network = LoggedNetwork(environment.network)
    disk = LoggedDisk(environment.disk, environment.clock.now_ms)
    return msgspec.structs.replace(environment, network=network, disk=disk, guard=LoggedGuard(environment.guard))


class LoggedNetwork:
    """Logs connections to peers, messages of elections, and error replies to clients."""

    def __init__(self, network: Network) -> None:
        self._network = network
        self._connected: dict[NodeId, bool] = {}
        """Whether the last message to each peer was sent."""

    def send(self, target: NodeId, message: PeerMessage) -> bool:
        """Send `message` to a peer; return whether it was sent."""
        sent = self._network.send(target, message)
        # Log the first message to a peer, and each change between sent and dropped.
        if sent is not self._connected.get(target):
            self._connected[target] = sent
            logger.debug("connected to {}" if sent else "not connected to {}: messages are dropped", target)
        if isinstance(message, _ELECTION_MESSAGES):
            # The text has the message's term only if that differs from the second argument. With -1 it always does.
            logger.debug("to {}: {}{}", target, describe.message(message, -1), "" if sent else " (dropped)")
        return sent

    def send_to(self, address: str, target: NodeId, message: PeerMessage) -> bool:
        """Send `message` to a process at `address` that claims to be `target`."""
        return self._network.send_to(address, target, message)

    def set_generation(self, generation: Generation, *, has_served: bool) -> None:
        """Mark later messages with this generation of the cluster."""
        self._network.set_generation(generation, has_served=has_served)

    def reply(self, client: bytes, reply: Reply) -> None:
        """Answer a client, and log the reply unless it is a success or an ordinary refusal."""
        if reply.outcome not in (Outcome.DONE, Outcome.REFUSED):
            # On an encrypted port, a client's name is the number of its connection, a space, its key and its routing
            # id. Only the number is logged, since the rest would help to impersonate the client.
            number = client.partition(b" ")[0]
            line = f"replied {Outcome(reply.outcome).name} to client {number.hex()}"
            # The message may quote data. So the log file gets the first text, and the public gets the second.
            log_sinks.log("DEBUG", Confidential(f"{line}: {reply.message}", line))
        self._network.reply(client, reply)


class LoggedDisk:
    """Logs slow writes and the start of snapshots. The other methods only pass their call on; see `WriteQueue`."""

    def __init__(self, disk: WriteQueue, now_ms: Callable[[], float]) -> None:
        self._disk = disk
        self._now_ms = now_ms
        self._pending: dict[int, tuple[float, Write]] = {}
        """By id: each write, and when it was submitted."""

    def submit(self, write: Write) -> None:
        """Submit `write` to the disk, and record when."""
        self._pending[write.id] = self._now_ms(), write
        self._disk.submit(write)

    def completed(self) -> list[int]:
        """Return the ids of durable writes."""
        durable = self._disk.completed()
        for id in durable:
            began_ms, write = self._pending.pop(id)
            took_ms = self._now_ms() - began_ms
            if took_ms > SLOW_WRITE_MS:
                size = sum(len(entry.data) for entry in write.entries)
                logger.debug("slow write: {} entries, {:,} bytes, {:.0f} ms", len(write.entries), size, took_ms)
        return durable

    def save(self, draft: Draft, state: State) -> None:
        """Start a snapshot."""
        began_ms = self._now_ms()
        self._disk.save(draft, state)
        took_ms = self._now_ms() - began_ms
        logger.debug("started snapshot up to {}: fork took {:.1f} ms", describe.entry_id(draft.last), took_ms)

    def receive(self, piece: InstallSnapshot) -> None:
        """Store a piece of the leader's snapshot."""
        self._disk.receive(piece)

    def fetch(self, target: NodeId, wanted: InstallSnapshot) -> None:
        """Read a piece of a snapshot for a follower."""
        self._disk.fetch(target, wanted)

    def note_commit(self, committed: EntryId) -> None:
        """Have a later write store the commit index."""
        self._disk.note_commit(committed)

    def flush_commit(self) -> None:
        """Store the commit index."""
        self._disk.flush_commit()

    def store_generation(self, data: bytes) -> None:
        """Replace the generation file."""
        self._disk.store_generation(data)

    def news(self) -> list[DiskNews]:
        """Return the results of snapshot reads and writes since the last call."""
        return self._disk.news()

    def pieces(self, snapshot: Snapshot) -> Iterator[bytes]:
        """Yield the data of a snapshot."""
        return self._disk.pieces(snapshot)


class LoggedGuard:
    """Logs the orders to the guard."""

    def __init__(self, guard: Guard) -> None:
        self._guard = guard

    def tell(self, order: dict[str, object]) -> None:
        """Send an order to the guard, and log it unless it is a ping."""
        if order["kind"] != "ping":
            # Without arguments and variables, which may contain secrets.
            shown = [f"{key}={order[key]}" for key in ("event", "seq", "timeout_ms") if key in order]
            if isinstance(argv := order.get("argv"), list):
                shown.append(f"program={argv[0]}")
            logger.debug("order to the guard: {}", " ".join((str(order["kind"]), *shown)))
        self._guard.tell(order)

    def renew(self, seq: int, deadline_ms: int | None, order: Iterable[NodeId], now_ms: float) -> None:
        """Renew the script lease. That happens too often to be logged."""
        self._guard.renew(seq, deadline_ms, order, now_ms)


class LoggedMachines(Machines):
    """Logs when client sessions begin and end."""

    def applying(self, entry: Entry, *, batch: Batch | None = None) -> Work[Result]:
        """Apply `entry`, and log if that has opened or ended sessions."""
        sessions_before = len(self.sessions)
        result = yield from super().applying(entry, batch=batch)
        sessions_after = len(self.sessions)
        if entry.kind == EntryKind.SESSION and result.value is not None:
            logger.debug("session {} opened; {} open", result.value, sessions_after)
        elif sessions_after < sessions_before:
            logger.debug("{} sessions closed or expired; {} open", sessions_before - sessions_after, sessions_after)
        return result
