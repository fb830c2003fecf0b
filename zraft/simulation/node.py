"""A simulated node: a host with a clock and a disk, and the process that runs on it.

The process runs the production code: `replica.replica.Replica` with everything below it, and the real log on a
simulated disk. Only the event loop is the simulator's own; it does the same steps as that of `node.actor`. A process
has three actors with queues between them: the event loop, the disk thread and the guard. So a disk can stall while the
loop continues, and a loop can hang while hooks run.

* A *turn* is one pass of the event loop. Its *budget* is the time that it may spend on long work, such as applying
  entries; the rest of that work waits for the next turn.
* A process is *paused* while a fault has stopped it, as SIGSTOP does. The plan's `pause_share` and `pause_ms` mean
  something else: how often a budget runs out, and how long such a turn takes.
* An event that has become obsolete returns `STALE`, so that the timeline does not count it.
* `context.hits` counts how often each kind of fault has happened. `context.healed` is set once all faults have ended.
* A `Violation` names an invariant. Here these are I16 (a snapshot contains the whole state), I17 (recovery finds
  exactly what was durable) and I22 (damaged input is rejected, and nothing else raises an exception).
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from random import Random
from typing import Any

from zraft.errors import ProtocolError, StorageError
from zraft.hooks.deciding.scheduler import HookScheduler
from zraft.hooks.guard.reports import CHECK
from zraft.hooks.programs import HookSettings
from zraft.hooks.running.guard_reports import decode
from zraft.machines.machine import Applied
from zraft.machines.registry import DESCRIBERS
from zraft.machines.state import OWN_SESSION, Machines, Result
from zraft.machines.work import Work
from zraft.raft.ready import Write
from zraft.raft.state import Settings
from zraft.raft.types import Endpoints, Entry, Membership, NodeId
from zraft.replica.budget import IsLate
from zraft.replica.environment import Environment
from zraft.replica.inputs import Options, Stored
from zraft.replica.membership.addressee import Addressee
from zraft.replica.membership.addresses import Addresses
from zraft.replica.replica import Replica
from zraft.simulation.context import Context
from zraft.simulation.disk import Disk, Ended
from zraft.simulation.disk_thread import DiskThread
from zraft.simulation.durable import Durable, Image
from zraft.simulation.event_file import SYNC_MS, SimulatedEventFile
from zraft.simulation.guard import SimulatedGuard
from zraft.simulation.health_check import SimulatedCheck
from zraft.simulation.host import SimulatedHost
from zraft.simulation.invariants import Notes
from zraft.simulation.machines import USER_MACHINE
from zraft.simulation.network import Name
from zraft.simulation.observer import CLUSTER, UNSEEN
from zraft.simulation.plan import check_settings, hook_settings
from zraft.simulation.script_checker import ScriptChecker
from zraft.simulation.timeline import STALE, HostClock, chance, log_uniform
from zraft.simulation.violation import Violation
from zraft.storage import generation_file
from zraft.storage.data_directory import start_from
from zraft.storage.wal import Storage
from zraft.storage.write_queue import DiskNews, Saved
from zraft.wire.codec import PEER_KINDS, REQUEST_KINDS, Codec
from zraft.wire.comparison import Inquiry
from zraft.wire.events import Event, Publisher
from zraft.wire.generations import UNMARKED, Generation, Mark, Presence
from zraft.wire.job_stop import Awaits
from zraft.wire.last_stop import LastStop
from zraft.wire.moves import may_be_clone
from zraft.wire.requests import Batch, PastEvents, Reply
from zraft.wire.script_lease import Notice, PeerMessage

EXIT_NOTICED_MS = 20.0
"""Time until a guard notices that its node has exited."""
MESSAGES_PER_TURN_MAX = 256
"""Maximum number of messages that one turn handles, from peers and again from clients."""
SLEEP_MIN_MS = 0.001
"""Prevents endless turns without progress, when rounding puts a deadline slightly before its time."""
LOG_LINES_KEPT = 30
NEVER = float("inf")
SLOW_DISK_WINDOW = 64
"""The limit of messages in flight if all disks are slow. With a tiny limit, the log could not keep up with clients."""


def endpoints_at(address: str) -> Endpoints:
    """Return the endpoints of a simulated host."""
    return Endpoints(address, address, address)


class SimulatedNode:
    """A node, whether its process runs or not.

    Attributes
    ----------
    process : Process or None
        The running process.
    guard : SimulatedGuard or None
        The guard of the newest process. It may outlive the process.
    durable : Durable or None
        What is durable in the data directory; None before the first start and after a wipe.
    recovery_fault : str
        A kind of fault that will happen during the next recovery; empty for none.
    stays_down : bool
        The node is not restarted automatically.
    joins : bool
        With an empty log, the node waits to be added and does not bootstrap a cluster. `zraft cluster add` configures
        real nodes so.
    damaged_file : str
        The file in which a bit has flipped. Empty again when a process has started in spite of it, or the node was
        wiped.
    address : str
        Its name in the network. That is its id, unless it is a clone.
    hears : callable or None
        Decides which messages of peers reach the node; None for all.
    last_stop : LastStop or None
        What the node has stored about the job's last stop.
    event_file : SimulatedEventFile
        What the node has stored for the job's history.
    on_power_loss : callable
        Called when the host loses power while the process runs.
    """

    def __init__(self, context: Context, id: NodeId, address: str = "") -> None:
        self.context = context
        self.id = id
        self.address = address or id
        if address:  # Only a clone, which runs on a copy of a node's disk, has an address of its own.
            context.addresses.append(address)
        self.hears: Callable[[PeerMessage], bool] | None = None
        self.on_power_loss: Callable[[], None] = lambda: None
        self.random = context.random.of(f"node/{self.address}")
        self.clock = HostClock(context.timeline, self.random.uniform(0, 1e6))
        self.disk = Disk(id, context.hits)
        self.durable: Durable | None = None
        self.process: Process | None = None
        self.new_process: Callable[[SimulatedNode, Storage], Process] = Process
        self.guard: SimulatedGuard | None = None
        self.boots = 0
        self.recovery_fault = ""
        self.stays_down = False
        self.joins = False
        self.damaged_file = ""
        self.last_stop: LastStop | None = None
        self.event_file = SimulatedEventFile(context.timeline)
        context.runs.add_host(self.address, self.clock, self.event_file)
        self._interrupted: list[Write] = []
        """The writes that were in progress when the last process ended."""
        self._start_planned = False
        context.network.attach(self.address, self._receive)
        context.network.absent.add(self.address)

    def _receive(self, source: Name, frames: list[bytes], damaged: bool, addressee: Name) -> None:
        if self.process is not None:
            self.process.receive(source, frames, damaged, addressee)

    # -- start ---------------------------------------------------------------------------------------------------------

    def start_after(self, delay_ms: float) -> None:
        """Plan a start, unless one is planned already."""
        if not self._start_planned:
            self._start_planned = True
            self.context.timeline.after(delay_ms, self._start)

    def start_now(self) -> None:
        """Start the process, unless it runs."""
        self._start()

    def _start(self) -> object:
        """Recover the log and start a process. After a disk error or a crash during recovery, try again later."""
        self._start_planned = False
        if self.process is not None or self.stays_down:
            return STALE
        self.boots += 1
        try:
            process = self._recover()
        except Ended:  # A fault has killed the process during a disk operation.
            self.disk = self.disk.after_kill()
            self._restart()
            return None
        except StorageError as error:
            if isinstance(error.__cause__, OSError):  # A fault of the disk, which will end.
                self._restart()
            elif self.damaged_file:  # The log may refuse a flipped bit. The node then starts without its data.
                self.context.hits["bit_rot_refused"] += 1
                self.wipe()
            else:
                raise Violation("I17", f"{self.id} cannot start: {error}") from error
            return None
        self.process = process
        self.guard = process.guard
        self.damaged_file = ""
        self.context.checker.running[self.address] = process
        self.context.network.absent.discard(self.address)
        process.replica.turn()
        self.context.checker.check_turn(process)
        process.wake()
        return None

    def _recover(self) -> Process:
        """Recover the log and create a process, unless the planned fault prevents it."""
        fault = self.recovery_fault
        self.recovery_fault = ""
        if fault == "kill_in_recovery":
            # The number of disk operations that succeed before the process is killed.
            self.disk.end_at = self.random.choice((0, 1, 2, 3, 5, 8, 13))
        elif fault == "read_error":
            self.disk.failing["pread"] = fault
        try:
            storage = self._open_storage()
            storage.snapshots.piece_bytes = self.context.plan.piece_bytes
            self._check_recovery(storage)
            return self.new_process(self, storage)
        except Ended:
            self.context.hits[fault] += 1
            raise
        finally:
            self.disk.end_at = -1  # Never.
            self.disk.failing.clear()

    def _open_storage(self) -> Storage:
        plan = self.context.plan
        new_id = f"{self.random.getrandbits(128):032x}"
        return Storage.open(
            self.disk,
            cluster_id=self.context.cluster_id,
            node=self.id,
            segment_bytes=plan.segment_bytes,
            new_disk_id=lambda: new_id,
        )

    def _check_recovery(self, storage: Storage) -> None:
        """Compare what recovery has found with what was durable."""
        found = storage.recovered
        checker = self.context.checker
        if self.durable is None or self.durable.disk_id != storage.disk_id:
            if self.durable is not None:
                raise Violation("I17", f"{self.id} finds the disk {storage.disk_id} instead of {self.durable.disk_id}")
            self.durable = Durable(storage.disk_id)
            checker.durables[self.id, storage.disk_id] = [self.durable]
        image = Image(found.hard_state, found.base, found.entries)
        # Recovery reports damage once. It reports missing entries until they are back, also after an interrupted
        # recovery.
        if self.damaged_file and (found.damage or found.acknowledged.index):
            self.context.hits["bit_rot_lost"] += 1
            checker.check_damaged_recovery(self.id, self.durable, image, found.acknowledged)
            self.durable.replace_damaged(image)
        else:
            checker.check_recovery(self.id, self.durable, image, self._interrupted)
            self.durable.replace(image)
        self._interrupted = []

    # -- stop ----------------------------------------------------------------------------------------------------------

    def disk_failed(self, error: StorageError) -> None:
        """End the process because its disk has failed."""
        self.context.note(f"{self.id} stops: {error}")
        self._end()
        self.disk = self.disk.after_kill()
        self._restart()

    def stopped(self) -> None:
        """End the process after a clean stop."""
        assert self.process is not None, "no process runs"
        self.process.replica.lease_holder.memory.save()
        self.process.replica.placement.recorder.witness.write()
        self._end(cleanly=True)
        self.disk = self.disk.after_kill()
        self._restart()

    def kill(self) -> bool:
        """End the process as by SIGKILL: everything written remains. Return False if none runs."""
        if self.process is None:
            return False
        self._end()
        self.disk = self.disk.after_kill()
        self._restart()
        return True

    def lose_power(self, kind: str) -> bool:
        """End the process and its guard by a power loss. Return False if no process runs.

        `kind`, one of `plan.POWER_FAULTS`, decides which unsynced writes remain.
        """
        if self.process is None:
            return False
        self.process.guard.kill()
        self.on_power_loss()
        self._end()
        self.disk = self.disk.after_power_loss(kind, self.random)
        if kind != "keep_all":
            self.event_file.lose(SYNC_MS)
        self._restart()
        return True

    def wipe(self) -> None:
        """End the process and delete its data directory."""
        if self.process is not None:
            self._end()
        self.disk = Disk(self.id, self.context.hits)
        self.durable = None
        self.last_stop = None
        self.event_file.lose(NEVER)
        self._interrupted = []
        self.damaged_file = ""
        # The only voter would bootstrap a new cluster, as it needs no other vote for that.
        self.joins = self.joins or len(self.context.voters) == 1
        self._restart()

    def put_disk(self, disk: Disk, durable: Durable, *, has_lost: bool) -> None:
        """End the process, and put a copy in place of its disk. `durable` is the model of that copy.

        With `has_lost`, the entries that the copy lacks count as acknowledged and lost.
        """
        if self.process is not None:
            self._end()
        assert self.durable is not None, "the copy is one of this disk"
        self.disk = disk
        self._interrupted = []
        self.durable.put_back(durable, has_lost=has_lost)

    def put_new_disk(self, disk: Disk, durable: Durable) -> None:
        """Give a stopped node another data directory."""
        assert self.process is None, "the node runs"
        self.disk = disk
        self.durable = durable
        self._interrupted = []

    def flip_bit(self) -> bool:
        """Kill the process and flip a bit on its disk. Return False if none runs or its last write is too new.

        For up to 50 ms after a write, the log has not yet recorded that the write was durable. Damage to it then looks
        like an interrupted write, so recovery need not notice it.
        """
        if self.process is None or not self.process.disk_thread.is_settled:
            return False
        end = self.process.storage.end
        self.kill()
        self.damaged_file = self.disk.flip_bit(self.random, end)
        self.context.note(f"{self.id} rots: {self.damaged_file}")
        return True

    def _end(self, *, cleanly: bool = False) -> None:
        """End the process, interrupt its disk thread, and let its guard notice that a little later."""
        process = self.process
        self.process = None
        assert process is not None, "only a running process can end"
        del self.context.checker.running[self.address]
        process.ended = True
        process.awaits_hooks = cleanly
        self._interrupted = process.disk_thread.interrupt()
        self.context.network.absent.add(self.address)
        self.context.timeline.after(EXIT_NOTICED_MS, process.guard.retire if cleanly else process.guard.orphaned)

    def _restart(self) -> None:
        """Schedule a start after a random delay, unless the node stays down."""
        if not self.stays_down:
            self.start_after(log_uniform(self.random, 0.02, 5) * self.context.plan.election_upper_ms)

    # -- state ---------------------------------------------------------------------------------------------------------

    @property
    def has_all_entries(self) -> bool:
        """Whether the process runs and has all entries that it has ever acknowledged."""
        return self.process is not None and not self.process.raft.lacks_entries

    def is_registered_in(self, membership: Membership) -> bool:
        """Return whether `membership` contains this node with its current data directory."""
        return self.durable is not None and membership.disk_ids.get(self.id) == self.durable.disk_id


class Process:
    """A process of a node, from recovery to its end.

    Messages, reports of the guard and `call_soon` only fill queues, and call `wake`. That plans a turn, in which
    `_turn` empties the queues. A clean stop has two phases: first `awaits_job` is set while the job finishes, and then
    `_stop_by` while leadership is transferred.

    Attributes
    ----------
    notes : Notes
        What the invariant checker remembers of this process.
    state_machines : dict
        The state machines, by name.
    slowness : float
        Factor for the time that a turn takes.
    rejected : int
        Number of received messages that the codec has rejected.
    log_lines : deque
        The newest log lines with their times, for debugging.
    """

    guard_type = SimulatedGuard
    awaits_hooks = False
    """Whether it has stopped cleanly. A real process then still records how its hooks end."""

    def __init__(self, node: SimulatedNode, storage: Storage) -> None:
        self.node = node
        self.id = node.id
        self.context = node.context
        context = self.context
        self.address = node.address
        self.checker = context.checker
        self._addresses = self._configured_addresses()
        self._links: dict[NodeId, str] = {}
        """The address of each node: the last one used for a member, and the sender's address for any other node."""
        assert node.durable is not None, "a process has a data directory"
        self.durable = node.durable
        self.codec: Codec = Codec(context.cluster_id, node.id, node.boots)
        self.clock: HostClock = node.clock
        self.storage = storage
        self.slowness = 1.0
        self.paused = False
        self.ended = False
        self.rejected = 0
        self.log_lines: deque[tuple[float, str]] = deque(maxlen=LOG_LINES_KEPT)
        # The input of the next turn. A message is its source, its frames, whether it is damaged, and its addressee.
        self._from_peers: deque[tuple[Name, list[bytes], bool, Name]] = deque()
        self._from_clients: deque[tuple[Name, list[bytes], bool, Name]] = deque()
        self._addressee = Addressee(self.id, self.clock.now_ms, partial(self._log, "WARNING"))
        self._reports: deque[dict[str, Any]] = deque()
        self._calls: deque[Callable[[], object]] = deque()
        self._turn_at = NEVER
        """When the next turn is planned."""
        self._busy_until = 0.0
        """The earliest time of the next turn. This simulates the time that the last turn took."""
        self.awaits_job = False
        """Whether a clean stop waits for the job to finish."""
        self._earlier_life = node.event_file.job_life
        """The earlier process that has last had the job."""
        self._stop_by: float | None = None
        """Deadline of a clean stop: the process ends then, even if no other node leads yet."""
        self.disk_thread = self._open_disk_thread()
        self.scripts = ScriptChecker(context, node.id, lambda: self.machines.index)
        self.guard = self._start_guard()
        self._check = self._create_check() if context.plan.has_check else None
        self._scheduler = HookScheduler(self._hook_settings())
        self._delay_random = context.random.of(f"pauses/{node.address}")
        """Draws when a budget runs out, and by how much the next turn is delayed."""
        self._is_budget_spent = False
        """Whether a budget was spent in this turn."""
        self.state_machines = context.mount()
        self.machines = CheckedMachines(
            self.state_machines, ttl_ms=context.plan.session_ttl_ms, on_failure=_machine_failed
        )
        self.machines.process = self
        self.replica = self._create_replica(context.random.of(f"core/{node.address}"))
        self._take_late_reports()
        self.raft = self.replica.raft
        self.notes = Notes(self.raft)

    def _open_disk_thread(self) -> DiskThread:
        context = self.context
        return DiskThread(
            self.storage,
            self.node.disk,
            self.durable,
            timeline=context.timeline,
            plan=context.plan,
            random=context.random.of(f"disk/{self.address}"),
            ring=self.wake,  # Called when the thread has results.
            shared_delay_ms=lambda: context.sync_delay_ms,
        )

    def _start_guard(self) -> SimulatedGuard:
        return self.guard_type(
            self.id,
            self.clock,
            self.codec,
            self.context,
            random=self.context.random.of(f"scripts/{self.address}"),
            report=self._receive_report,
            predecessor=self.node.guard,
            broken=self.context.broken[self.id],
            checker=self.scripts,
            event_file=self.node.event_file,
            life=str(self.node.boots),
        )

    def _hook_settings(self) -> HookSettings:
        return hook_settings(self.id, self.context.plan)

    def _create_check(self) -> SimulatedCheck:
        settings = check_settings(self.id, self.context.plan)
        random = self.context.random.of(f"check/{self.address}")
        broken = self.context.broken[self.id]
        return SimulatedCheck(settings, random, lambda role: CHECK in broken, self.scripts.check_passed)

    def _create_host(self) -> SimulatedHost:
        return SimulatedHost(self.id, self.context, self._addressee, self.disk_thread, self._check)

    def _configured_addresses(self) -> Addresses:
        is_joined = self.context.plan.has_joined_hosts
        own = {self.id: endpoints_at(self.address)}
        first_voters = {id: endpoints_at(id) for id in self.context.voters}
        if is_joined:  # The configuration has only this node's address. The others are recorded in the log.
            return Addresses(own, own, recorded=first_voters)
        return Addresses(first_voters | own)

    def address_of(self, node: NodeId) -> str | None:
        """Return where this process sends messages for `node`, as a real node does; None without a connection."""
        current = self.raft.memberships.current
        if (node in current.members or not current.members) and (at := self._addresses.one(node, current)):
            self._links[node] = at.peer
        return self._links.get(node)

    def _create_replica(self, random: Random) -> Replica:
        context = self.context
        id = self.id
        plan = context.plan
        voters = context.voters
        settings = Settings(
            id=id,
            disk_id=self.storage.disk_id,
            election_timeout_lower_ms=plan.election_lower_ms,  # type: ignore[arg-type]
            election_timeout_upper_ms=plan.election_upper_ms,  # type: ignore[arg-type]
            heartbeat_interval_ms=plan.heartbeat_ms,  # type: ignore[arg-type]
            append_bytes_max=plan.append_bytes_max,
            apply_bytes_max=plan.apply_bytes_max,
            inflight_max=SLOW_DISK_WINDOW if "all_disks_slow" in plan.faults else plan.inflight_max,
            uncommitted_bytes_max=plan.uncommitted_bytes_max,
            priority=context.priority_of(id),
            disk_stall_ms=plan.disk_stall_ms,
            wall_ms_at_zero=self.clock.wall_offset_ms,
            endpoints=endpoints_at(self.address),
            founding_wait_ms=plan.founding_wait_ms,
            is_joined_host=plan.has_joined_hosts,
        )
        initial_voters = voters if id in voters and not self.node.joins else ()
        endpoints = {each: endpoints_at(each) for each in initial_voters if plan.has_joined_hosts}
        first = Membership(initial_voters, endpoints=endpoints)
        options = Options(settings, first, self._addresses, DESCRIBERS, plan.snapshot_bytes)
        recovered = start_from(self.storage, self.machines.restore, self._damage_reported)
        environment = Environment(
            self.clock,
            Random(random.getrandbits(64)),  # noqa: S311 - not for cryptography
            CheckedNetwork(self),
            CheckedWriteQueue(self, self.disk_thread),
            self.guard,
            context.random.of(f"secrets/{self.address}"),
            self._create_publisher(),
            host=self._create_host(),
            log=self._log,
            budget=self._begin_budget,
            store_last_stop=lambda stop: setattr(self.node, "last_stop", stop),
        )
        mark = generation_file.read(self.node.disk, Mark.decode) or UNMARKED
        records = self.node.event_file.records()
        stored = Stored(self.machines, recovered, mark, records=records, last_stop=self.node.last_stop)
        return Replica(options, stored, environment, self._scheduler)

    def _begin_budget(self) -> IsLate:
        """Return a time budget for one turn. It runs out at a random point, since work takes no virtual time."""

        def is_late() -> bool:
            is_spent = chance(self._delay_random, self.context.plan.pause_share)
            self._is_budget_spent = self._is_budget_spent or is_spent
            return is_spent

        return is_late

    def _log(self, level: str, line: str) -> None:
        self.log_lines.append((self.context.timeline.now, f"{level} {line}"))

    def publish_status(self) -> None:
        """Publish the status, as a real node does every second."""
        self.replica.publish_status()

    def _create_publisher(self) -> Publisher:
        observer = self.context.observer
        timeline = self.context.timeline
        create = partial(Publisher, CLUSTER, self.id, self.node.boots, record=self.node.event_file.record)
        if observer is None or self.address != self.id:
            return create(self.clock.wall_ms, _unexpected, has_audience=_no_audience)
        return create(lambda: int(timeline.now), observer.emit, has_audience=lambda kind: kind not in UNSEEN)

    def _damage_reported(self, line: str) -> None:
        """Raise `Violation` if recovery reports damage although no bit was flipped."""
        if not self.node.damaged_file:
            raise Violation("I17", line)

    # -- input ---------------------------------------------------------------------------------------------------------

    def receive(self, source: Name, frames: list[bytes], damaged: bool, addressee: Name) -> None:
        """Queue a message for the next turn."""
        queue = self._from_clients if isinstance(source, bytes) else self._from_peers
        queue.append((source, frames, damaged, addressee))
        self.wake()

    def _receive_report(self, report: dict[str, Any]) -> None:
        if not self.ended:
            self._reports.append(report)
            self.wake()
        elif self.awaits_hooks and (event := self._scheduler.reported(decode(report), self.clock.now_ms())):
            self.replica.placement.recorder.observe(event)

    def call_soon(self, action: Callable[[], object]) -> None:
        """Call `action` in the next turn, after the messages have been handled."""
        self._calls.append(action)
        self.wake()

    def wake(self, at_ms: float = 0.0) -> None:
        """Plan a turn of the event loop for that time, or as early as possible."""
        due = max(at_ms, self.context.timeline.now, self._busy_until)
        if due < self._turn_at and not self.paused and not self.ended:
            self._turn_at = due
            self.context.timeline.at(due, self._turn)

    def resume(self) -> None:
        """Continue after a pause."""
        self.paused = False
        self._turn_at = NEVER
        self.wake()

    def stop(self) -> None:
        """Start or continue a clean stop: let the job finish, transfer leadership, end hooks, exit.

        The first call may only begin the wait for the job. A second call ends that wait. It comes from `_turn` when
        the job has finished, or from a fault that stands for a second signal.
        """
        if self.paused or self.ended or self._stop_by is not None:
            return
        if self.awaits_job:
            self.awaits_job = False
        elif self.replica.placement.finish_before_shutdown():
            self.awaits_job = True
            self.wake()
            return
        self._stop_by = self.context.timeline.now
        if self.replica.transfer_leadership():
            self._stop_by += self.context.plan.election_upper_ms
        self.wake()

    # -- the event loop ------------------------------------------------------------------------------------------------

    def _turn(self) -> object:
        """Run one turn of the event loop.

        The steps are: handle all input; let the replica work; check the invariants; draw how long the turn took;
        continue a clean stop; plan the next turn.
        """
        timeline = self.context.timeline
        # If `_turn_at` differs, `wake` has replaced this turn by an earlier one.
        if self.ended or self.paused or self._turn_at != timeline.now:
            return STALE
        self._turn_at = NEVER
        replica = self.replica
        handled = 1  # Units of work: one for the turn itself, and one for each message.
        try:
            replica.tick()
            replica.disk_done()
            self._check_commit()
            handled += self._handle_peers() + self._handle_clients()
            while self._calls:
                self._calls.popleft()()
                self._check_commit()
            self._handle_reports()
            if self._check is not None and self._check.turn(
                self.clock.now_ms(), self._scheduler.node_condition.check_context
            ):
                replica.placement.fitness_changed()
            replica.turn()
        except StorageError as error:
            self.node.disk_failed(error)
            return None
        self.checker.check_turn(self)
        self._check_stop()
        self._busy_until = timeline.now + self.context.plan.turn_ms * self.slowness * handled
        if self.context.cpu_wait_ms:
            self._busy_until += self._delay_random.uniform(0, self.context.cpu_wait_ms)
        if self._is_budget_spent and not self.context.healed:  # So that events can arrive while work is unfinished.
            self._busy_until += self._delay_random.expovariate(1 / self.context.plan.pause_ms)
        self._is_budget_spent = False
        if self.awaits_job and not replica.placement.finish_before_shutdown():
            self.stop()
        elif self._stop_by is not None and (self.raft.leader != self.id or timeline.now >= self._stop_by):
            replica.stop_hooks()
            self.node.stopped()
            return None
        self._plan_next_turn()
        return None

    def _plan_next_turn(self) -> None:
        """Plan a turn at once if work is left, and otherwise for the next deadline."""
        if self.replica.busy or self._from_peers or self._from_clients:
            self.wake()
            return
        due = min(self.replica.deadline, NEVER if self._check is None else self._check.deadline)
        if due < NEVER:
            self.wake(max(self.clock.true_time(due), self.context.timeline.now + SLEEP_MIN_MS))
        if self._stop_by is not None:
            self.wake(self._stop_by)

    def _handle_reports(self) -> None:
        while self._reports:
            report = self._reports.popleft()
            if report["kind"] == "started":  # So the earlier guards have finished.
                self._take_late_reports()
            self.replica.guard_reported(decode(report))

    def _take_late_reports(self) -> None:
        """Tell the recorder what the guards of earlier processes have done alone."""
        if late := self.node.event_file.take_late():
            self.replica.placement.recorder.observe_late(late, self._earlier_life)

    def _handle_peers(self) -> int:
        """Handle queued messages of other nodes, and return their number."""
        count = min(len(self._from_peers), MESSAGES_PER_TURN_MAX)
        for _ in range(count):
            source, frames, damaged, addressee = self._from_peers.popleft()
            received = self._decode(frames, damaged, PEER_KINDS)
            if received is None or not self._addressee.accepts(str(addressee), received.source):
                continue
            if self.node.hears is None or self.node.hears(received.message):
                self.checker.check_received(self, addressee, received.message)
                if received.generation == self.codec.generation:
                    self._admit_guest(received.source, str(source), received.message)
                self.deliver(received.source, received.message, str(source), received.generation)
        return count

    def deliver(self, source: NodeId, message: PeerMessage, address: str, generation: Generation) -> None:
        """Let the replica handle the message of a peer."""
        self.replica.receive(source, message, address, generation)
        self._check_commit()

    def _admit_guest(self, node: NodeId, address: str, message: PeerMessage) -> None:
        """Remember the address of a sender that is not a member, so that it can be answered."""
        if (
            node not in self.raft.memberships.current.members
            and not isinstance(message, Notice | Presence)
            and not may_be_clone(message)
        ):
            self._links[node] = address

    def _handle_clients(self) -> int:
        """Handle queued requests of clients, and return their number."""
        count = min(len(self._from_clients), MESSAGES_PER_TURN_MAX)
        for _ in range(count):
            source, frames, damaged, _ = self._from_clients.popleft()  # Any node will do for these clients.
            received = self._decode(frames, damaged, REQUEST_KINDS)
            if received is None or isinstance(received.message, PastEvents):
                continue
            assert isinstance(source, bytes), "only clients send requests"
            self.checker.note_request(self, source, received.message, received.message.id)
            self.replica.request(source, received.message, received.batch)
        return count

    def _decode(self, frames: list[bytes], damaged: bool, kinds: dict[int, Any]) -> Any:
        """Return the message; None if it is damaged, which the codec must detect."""
        try:
            received = self.codec.decode(frames, kinds)
        except ProtocolError:
            self.rejected += 1
            if damaged:
                self.checker.checked["I22"] += 1
                return None
            raise
        if damaged:
            raise Violation("I22", f"{self.id} accepts a damaged message as {received}")
        return received

    def _check_stop(self) -> None:
        """Tell the checker if this node reports that a stop of the job is proved."""
        stop = self.replica.placement.stop_proof.view()
        if stop is not None and stop.awaits in (None, Awaits.COMMIT):
            self.context.stops.called_proved(self.id, self.machines.index)

    def _check_commit(self) -> None:
        if self.raft.log.commit_index != self.notes.commit_index:
            self.checker.check_commit(self)


class CheckedNetwork:
    """The `Network` of a process, which passes each message to the invariant checker first."""

    def __init__(self, process: Process) -> None:
        self._process = process
        self._network = process.context.network
        self._encoded: tuple[PeerMessage | None, list[bytes]] = (None, [])
        """The last message and its frames. A message to several nodes is encoded once, as in the real transport."""

    def send(self, target: NodeId, message: PeerMessage) -> bool:
        """Send a message to a node."""
        address = self._process.address_of(target)
        return address is not None and self.send_to(address, target, message)

    def send_to(self, address: str, target: NodeId, message: PeerMessage) -> bool:
        """Send a message to a process."""
        process = self._process
        process.checker.check_message(process, target, message)
        if isinstance(message, Inquiry):
            process.checker.check_findings(process, message)
        last_message, frames = self._encoded
        if last_message is not message:
            frames = process.codec.encode(message)
            self._encoded = message, frames
        return self._network.send(process.address, target, frames, address)

    def set_generation(self, generation: Generation, *, has_served: bool) -> None:
        """Mark later messages to nodes with this generation."""
        process = self._process
        process.codec = Codec(process.context.cluster_id, process.id, process.node.boots, generation)
        self._encoded = None, []

    def reply(self, client: bytes, reply: Reply) -> None:
        """Send an answer to a client."""
        process = self._process
        if process.ended:  # The garbage collector is closing a paused read, at a moment that no seed decides.
            return
        process.checker.check_reply(process, client, reply)
        frames = process.codec.encode(reply)
        # The client looks up, by the body frame, at which entry the node answered. The checkers need that.
        process.context.answered_at[client, frames[1]] = process.machines.term, process.machines.index
        self._network.send(process.address, client, frames)


class CheckedWriteQueue:
    """The `WriteQueue` of a process, which passes each write to the invariant checker first."""

    def __init__(self, process: Process, thread: DiskThread) -> None:
        self._process = process
        self._thread = thread
        self.completed = thread.completed
        self.save = thread.save
        self.receive = thread.receive
        self.fetch = thread.fetch
        self.pieces = thread.pieces
        self.note_commit = thread.note_commit
        self.flush_commit = thread.flush_commit
        self.store_generation = thread.store_generation

    def submit(self, write: Write) -> None:
        """Queue a write."""
        self._process.checker.check_write(self._process, write)
        self._thread.submit(write)

    def news(self) -> list[DiskNews]:
        """Return the results of snapshot work since the last call."""
        news = self._thread.news()
        for each in news:
            if isinstance(each, Saved):
                self._process.checker.states.check_saved(self._process, each.snapshot)
        return news


class CheckedMachines(Machines):
    """The replicated state of a process, which passes each applied entry to the invariant checker."""

    process: Process
    """Set right after both are created."""
    _carried_out: tuple[int, int] | None = None
    """Session and sequence number of the batch that the current entry has carried out, if any."""
    _applying: Entry | None = None
    """The entry that is applied in part."""

    def applying(self, entry: Entry, *, batch: Batch | None = None) -> Work[Result]:
        """Apply an entry."""
        self._carried_out = None
        context = self.process.context
        context.applied_at.setdefault(entry.index, context.now)
        self._applying = entry
        result = yield from super().applying(entry, batch=batch)
        self._applying = None
        self.process.checker.check_applied(self.process, entry, result, self._carried_out)
        return result

    def snapshot(self) -> Iterator[bytes]:
        """Take a snapshot, which must be of whole entries."""
        if self._applying is not None:
            raise Violation("I16", f"{self.process.id} takes a snapshot while it applies {self._applying.id}")
        return super().snapshot()

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Restore a snapshot."""
        self._applying = None
        super().restore(chunks)
        self.process.checker.states.check_restored(self.process)

    def _apply_batch(self, batch: Batch, entry: Entry) -> Work[Result]:
        if batch.session != OWN_SESSION:  # The cluster's own commands have no client session.
            self._carried_out = (batch.session, batch.sequence)
        return super()._apply_batch(batch, entry)

    def _apply_next(self, batch: Batch, at: Applied, answers: Any) -> Work[bytes]:
        """Apply the next command of a batch, and record it if it is for the user's machine."""
        if batch.machine == USER_MACHINE:  # Without a `Watch`, each command comes here.
            number = len(answers.given)
            self.process.context.own_commands.setdefault((at.index, number), (batch.commands[number], at))
        return super()._apply_next(batch, at, answers)


def _machine_failed(name: str, error: BaseException) -> None:
    if name == USER_MACHINE:
        return  # A user's machine may raise: the exception is the command's result, and is equal on every node.
    raise Violation("I22", f"the state machine {name} raised {error!r}")


def _unexpected(event: Event) -> None:
    raise AssertionError(f"published without an audience: {event}")


def _no_audience(kind: str) -> bool:
    return False
