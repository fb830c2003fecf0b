"""What a replica is built from, beside its `Environment`: its options, and what earlier processes have stored."""

from collections.abc import Iterable, Mapping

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


class Options(msgspec.Struct, frozen=True):
    """The settings of a replica, from the node's configuration."""

    settings: Settings
    bootstrap: Membership
    """The first membership of the cluster."""
    addresses: Addresses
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
    """For an encrypted cluster: like `describers`, but without values. Keys below the role ``read`` get these texts."""

    @property
    def events_have_values(self) -> bool:
        """Whether events may show data. In an encrypted cluster, keys below the role ``read`` may subscribe."""
        return self.size_describers is None

    def describers_for(self, *, with_values: bool) -> Mapping[str, Describer]:
        """Return how to describe log entries, with or without their values."""
        return self.describers if with_values else self.size_describers or {}


class Stored(msgspec.Struct, frozen=True):
    """What the data directory holds."""

    machines: Machines
    """Sessions and state machines: empty, or restored from the newest snapshot in `recovered`."""
    recovered: Recovered
    mark: Mark = UNMARKED
    """What is recorded about generations."""
    differences: Iterable[Difference] = ()
    """The divergences of this node."""
    digests: Digests | None = None
    """What `Replica.digests_to_keep` has returned."""
    runs: PreviousRuns = NO_RUNS
    """What earlier processes of this node have recorded about the runs of its job and its hooks."""
