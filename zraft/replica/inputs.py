"""What a replica is built from, beside its `Environment`: its options, and what earlier processes have stored.

A *describer* is a function that turns a command of one state machine into text, for ``zraft log show`` and for events.
"""

from collections.abc import Iterable, Mapping, Sequence

import msgspec

from zraft.hooks.deciding.previous_runs import NO_RUNS, PreviousRuns
from zraft.machines.state import Machines
from zraft.raft.state import Settings
from zraft.raft.types import Membership, Recovered
from zraft.replica.log_text import Describer
from zraft.replica.membership.addresses import Addresses
from zraft.replica.membership.autopilot import Discovery
from zraft.wire.comparison import Difference, Digests
from zraft.wire.generations import UNMARKED, Mark
from zraft.wire.last_stop import LastStop
from zraft.wire.run_record import RunRecord


class Options(msgspec.Struct, frozen=True):
    """The settings of a replica, from the node's configuration."""

    settings: Settings
    """The settings of the Raft core."""
    bootstrap: Membership
    """The first membership of the cluster."""
    addresses: Addresses
    """Finds the endpoints of each member."""
    describers: Mapping[str, Describer]
    """For each state machine, the function that turns its commands into text."""
    snapshot_bytes: int
    """Length of log after which a snapshot is due; see `compaction`."""
    heartbeats: bool = False
    """Whether an event is published for every heartbeat."""
    discovery: Discovery | None = None
    """For a cluster that is found by a DNS name: its members join and are removed by themselves."""
    compare_every_ms: int = 0
    """How often a leader compares the states of the users' machines that have been used; 0 for never."""
    size_describers: Mapping[str, Describer] | None = None
    """Like `describers`, but their texts have the size of each value in place of the value; None without encryption.

    A client gets these texts if its access key has a lower role than ``read``, and so may not read data.
    """

    @property
    def events_have_values(self) -> bool:
        """Whether events may show data. In an encrypted cluster they may not, since not every subscriber may read."""
        return self.size_describers is None

    def describers_for(self, *, with_values: bool) -> Mapping[str, Describer]:
        """Return how to describe log entries, with or without their values."""
        if with_values:
            return self.describers
        return self.size_describers or {}


class Stored(msgspec.Struct, frozen=True):
    """What the data directory holds."""

    machines: Machines
    """Sessions and state machines: empty, or restored from the newest snapshot in `recovered`."""
    recovered: Recovered
    """What the Raft core has persisted: its term, its vote, its log and its snapshots."""
    mark: Mark = UNMARKED
    """This node's record about forced recoveries of the cluster, each of which starts a new generation."""
    differences: Iterable[Difference] = ()
    """The state machines in which this node is known to differ from other nodes."""
    digests: Digests | None = None
    """The digests of the state at the last clean stop, with which the replayed state is compared; None if unknown."""
    runs: PreviousRuns = NO_RUNS
    """What earlier processes of this node have recorded about the runs of its job and its hooks."""
    records: Sequence[RunRecord] = ()
    """The newest runs of the job that they have written down, of any node, oldest first."""
    last_stop: LastStop | None = None
    """What they have heard about the last stop of the job, on any node."""
