"""Finds the nodes on which a stopped job may still be up, from what the nodes report now. No I/O.

The cluster proves a stop once: it records that the script lease has ended, and that its last holder has stopped the
job. A node that was down at that time may report a failed cleanup later. So each ``zraft job stop`` also checks the
current reports.

`Facts` is what all nodes have reported, and `own` is one node's `Condition`: its report on its hooks. The *cleanup* is
the run of the follower hook that stops the service. A node *owes* it if it has given the job up, and the cleanup has
not succeeded yet.
"""

from collections.abc import Iterator
from enum import StrEnum, auto
from typing import NamedTuple

from zraft.job.state.job_state import Facts
from zraft.job.state.standbys import conditions_of
from zraft.raft.types import NodeId
from zraft.wire.fitness import Condition
from zraft.wire.job_stop import Cleanup
from zraft.wire.script_lease import RunState


class Kind(StrEnum):
    """Why a copy may remain. The values are those of ``zraft job stop --json``."""

    UNFINISHED_RUN = auto()
    OWED_CLEANUP = auto()
    SILENT = auto()
    FOLLOWER_FAILED = auto()
    FOLLOWER_UNFINISHED = auto()
    NO_FOLLOWER_SCRIPT = auto()


class Remnant(NamedTuple):
    """A node on which a copy of the job may be up."""

    node: NodeId
    kind: Kind
    text: str
    """The message for the user."""

    @property
    def is_doubt(self) -> bool:
        """Whether zraft cannot tell. Otherwise the node itself reports that its part of the stop is not done."""
        return self.kind not in (Kind.UNFINISHED_RUN, Kind.OWED_CLEANUP)


def remains(facts: Facts) -> Iterator[Remnant]:
    """Yield the strongest reason for each node that has any."""
    conditions = conditions_of(facts.nodes.known.values())
    for name, own in conditions.items():
        if found := _reported(name, own, facts) or _doubted(name, own, facts):
            yield found
    # A service that a hook has started can outlive its node. So for such a job, each silent node is a doubt.
    if any(each.cleanup or each.lacks_cleanup or (each.runs and each.runs.has_cleanup) for each in conditions.values()):
        for name in facts.nodes.down:
            text = f"{name} did not answer, so if the job ran there, nothing shows that its service is down"
            yield Remnant(name, Kind.SILENT, text)


def _reported(name: NodeId, own: Condition, facts: Facts) -> Remnant | None:
    """Return the remnant if a node itself reports that its run or its cleanup has not ended."""
    run = facts.runs.get(name)
    # `told` is the run as the node has reported it. A bundled hook is zraft's example, and not the user's job.
    is_running = run is not None and run.state is RunState.RUNS and not run.told.is_bundled
    if is_running or own.has_unfinished_run or (own.is_holder and own.has_job):
        text = f"the job has not ended on {name}: end the processes that zraft status names"
        return Remnant(name, Kind.UNFINISHED_RUN, text)
    if own.is_cleanup_stuck or (own.cleanup == Cleanup.FAILED and own.owes_cleanup):
        return Remnant(name, Kind.OWED_CLEANUP, f"the service may still run on {name}: {repair_text(own)}")
    if own.cleanup == Cleanup.OWED:
        why = repair_text(own) if own.follower_failure else "its follower hook has not ended yet"
        return Remnant(name, Kind.OWED_CLEANUP, f"the service may still run on {name}: {why}")
    return None


def repair_text(own: Condition | None) -> str:
    """Return what to do about the failed follower hook of a node."""
    where = f" in {own.to_repair}" if own is not None and own.to_repair else ""
    is_ignored = own is not None and own.cleanup == Cleanup.FAILED and not own.follower_failure
    retry = "restart the node to run it again" if is_ignored else "wait for the node to retry it"
    return f"its follower hook failed (zraft job logs). Repair that hook{where}, {retry}"


def _doubted(name: NodeId, own: Condition, facts: Facts) -> Remnant | None:
    """Return the remnant if no follower hook shows that a node's service is down."""
    if own.cleanup == Cleanup.FAILED:
        text = f"the follower hook failed on {name}, so nothing shows that no service is up there"
        return Remnant(name, Kind.FOLLOWER_FAILED, text)
    if own.cleanup and own.is_cleaning:
        text = f"the follower hook has not ended on {name}, so nothing shows that no service is up there"
        return Remnant(name, Kind.FOLLOWER_UNFINISHED, text)
    if own.lacks_cleanup and own.owes_cleanup and not own.cleanup:
        text = f"the leader hook exited, and no follower hook stops what it has started on {name}"
        return Remnant(name, Kind.NO_FOLLOWER_SCRIPT, text)
    return None
