"""A node is an actor: one thread that owns its state, and acts only on messages.

Each turn of its loop has four steps:

1. **Wait** for a message, or for the next deadline, such as the election timeout.
2. **Take** what the disk, the peers, the clients and the guard have sent, and give that to the replica.
3. **Step** the replica, which runs Raft and has no I/O of its own. It sends and publishes through interfaces that
   never block.
4. **Tidy up**: connect to new members, admit subscribers, and publish the status.

Where to read on:

* `zraft/replica/replica.py`: what a step does. `_change_role` there publishes a new role, and tells the hooks.
* `zraft/node/network/transport.py`: the sockets. Peers and clients arrive at a ROUTER each; events leave by a PUB.
* `zraft/node/assembly.py`: builds the actor. `zraft/node/server.py` runs it as a process.
"""

import math

import msgspec

from zraft.hooks.running.guard_process import GuardProcess
from zraft.hooks.running.guard_reports import GuardReport
from zraft.node.clean_stop import CleanStop
from zraft.node.disk.disk_thread import DiskThread
from zraft.node.hooks import Scripts
from zraft.node.housekeeping import Housekeeping
from zraft.node.network.name_watch import NameWatch
from zraft.node.network.peers import PeerMembership
from zraft.node.network.transport import Transport
from zraft.node.reporting.turn_times import TurnTimes
from zraft.node.requests import ClientRequests
from zraft.replica.budget import BUDGET_MS
from zraft.replica.environment import Clock
from zraft.replica.replica import Replica
from zraft.wire.poller import Source

MESSAGES_PER_TURN_MAX = 256
"""How many messages from peers, and how many from clients, one turn takes. Neither can starve the other."""

REPORTS_PER_TURN_MAX = 10
"""How many reports of the guard one turn takes.

Most reports are lines that a hook has printed. Logging a burst of them in one turn would delay heartbeats.
"""


class Actor(msgspec.Struct, frozen=True):
    """The event loop of a node."""

    replica: Replica
    """The state: Raft, the replicated data, and the decision which hook runs."""
    transport: Transport
    """The mailbox: all ZeroMQ sockets. Its poller also waits for the disk, the guard and signals."""
    peers: PeerMembership
    """Keeps a DEALER socket to each member."""
    name_watch: NameWatch | None
    """With DNS discovery: knows whether two processes claim one node id."""
    clients: ClientRequests
    """Checks the requests of clients, and passes them to the replica."""
    disk: DiskThread
    """Writes and syncs the log, so that the loop never waits for a disk."""
    guard: GuardProcess
    """The pipes to the process that runs the hooks."""
    scripts: Scripts
    """Passes the guard's reports and the health check to the replica."""
    housekeeping: Housekeeping
    """Publishes the status every second, among other chores."""
    stop: CleanStop
    """Says when the loop ends. A leader hands over first."""
    times: TurnTimes
    """Measures how long each turn takes."""
    clock: Clock

    def run(self) -> None:
        """Take turns until a signal, or the loss of the guard, has stopped the node."""
        while not self.stop.finished():
            self._turn()

    def _turn(self) -> None:
        replica = self.replica
        transport = self.transport

        # 1. Wait.
        ready, reports = self._wait()
        if ready is None:
            return
        now = replica.tick()  # Timers come first, so that no message is handled with an outdated time.
        self.times.began(now)

        # 2. Take what has arrived: peers before clients, since a late heartbeat costs an election.
        if self.disk in ready:
            replica.disk_done()
        if transport.peers_in in ready:
            self._receive_from_peers()
        transport.authenticate(ready)
        self.clients.serve(ready, MESSAGES_PER_TURN_MAX)
        self.scripts.take(reports, now)
        self.clients.reloads.turn()

        # 3. Step: send to peers, write to the disk, apply entries, answer clients, publish events and order hooks.
        replica.turn()

        # 4. Tidy up: reach new members, admit subscribers, and publish the status.
        self.peers.connect_new(replica.raft)
        self.guard.flush()  # Step 3 has sent the orders for hooks. This writes what did not fit into the pipe.
        if transport.events in ready:
            transport.drain_subscriptions()
        if self.stop.signals in ready:
            self.stop.signals.take()
        self.housekeeping.turn(self.times.ended(now))

    def _wait(self) -> tuple[set[Source] | None, list[GuardReport]]:
        """Sleep until there is work; return the sources that can be read, and the guard's reports.

        The sources are None if the turn can be skipped: only the guard has woken the loop, and it has nothing to
        report.
        """
        replica = self.replica
        guard = self.guard
        deadline = min(
            replica.deadline,
            self.housekeeping.deadline,
            self.stop.deadline,
            self.scripts.deadline,
            self.clients.reads.deadline,
            self.clients.release_link.deadline,
        )
        wait_ms = 0.0 if replica.busy or guard.has_reports else deadline - self.clock.now_ms()
        if replica.busy:
            self.disk.give_way(BUDGET_MS)
        ready = self.transport.poller.poll(max(0, math.ceil(wait_ms)))
        reports = guard.receive(REPORTS_PER_TURN_MAX) if guard in ready or guard.has_reports else []
        if guard in ready and len(ready) == 1 and not reports and wait_ms > 0 and self.clock.now_ms() < deadline:
            guard.flush()
            return None, reports  # Only the answer to a ping or a renewal.
        return ready, reports

    def _receive_from_peers(self) -> None:
        """Pass votes, entries, heartbeats and their answers from the ROUTER socket to the replica."""
        for source, message, address, generation in self.transport.receive_peers(MESSAGES_PER_TURN_MAX):
            if self.name_watch is None or self.name_watch.counts(source):
                self.replica.receive(source, message, address, generation)
