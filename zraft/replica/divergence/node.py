"""Detects whether this node's state has diverged from the other replicas, and restricts the node if it has.

Raft makes the logs equal. The states are equal only if the machines are deterministic and correct. So they
are compared:

* **Answers**, all the time. A node keeps a checksum of the answers to each entry (`checksums`), and reports the new
  ones when the leader asks. That finds a difference within seconds, if it shows in an answer.
* **States**, on request, and now and then those of the users' machines that have been used (`usage`). The leader
  appends an entry, at which each node makes a digest of the snapshot of each machine.

The leader only collects and counts (`leader`). Each node decides for itself what a finding means for it. If it differs
from a majority that agrees, it does not lead while another node can, and answers no reads of that machine. If no
majority agrees, no node is known to be wrong, and all go on. A `Difference` is the record of a divergence in one
machine. It ends only when the state of the node is found to be that of a majority. It is recorded as an event, so it
outlasts a restart, and is deleted with the data directory.

Nothing of this is part of the replicated state, so it needs no feature level.

The leader sends each node an `Inquiry`, and gets a `Report`. A `Finding` is the leader's result for one machine at one
entry: the checksum or digest of each node, and the majority among them. Its `seen_in` says which of the two it was.
"""

from collections.abc import Callable, Mapping
from functools import partial
from math import inf
from typing import NamedTuple

import msgspec

from zraft.machines.kv.commands import CHANGES, LEASE_TIMES, MACHINE
from zraft.machines.registry import DESCRIBERS
from zraft.machines.state import Machines, Result
from zraft.raft.core import Raft
from zraft.raft.types import Entry, EntryKind, Index, NodeId
from zraft.replica.divergence.checksums import Checksums
from zraft.replica.environment import Digester
from zraft.replica.usage import Usage
from zraft.wire.comparison import STATE, Difference, Digests, Finding, Inquiry, Report, read_order
from zraft.wire.confidential import Confidential

_MACHINE_OF = {CHANGES: MACHINE, LEASE_TIMES: MACHINE}
"""Maps the query targets for watches and lease TTLs to the key-value store, which they read."""


class Differences(NamedTuple):
    """How a node differs from the others. Only its `Comparison` changes that."""

    node: NodeId
    by_machine: dict[str, Difference]

    def refusal(self, machine: str | None = None) -> str:
        """Return why this node must not answer reads of a machine, or for None of all machines; empty if it may."""
        wanted = None if machine is None else _MACHINE_OF.get(machine, machine)
        found = (each for each in self.by_machine.values() if wanted in (None, each.machine))
        outvoted = next((each for each in found if each.outvotes(self.node)), None)
        return "" if outvoted is None else f"has diverged from the majority in the state machine {outvoted.machine}"


class Comparison:
    """Computes this node's checksums and digests, and tracks where it has diverged from the other nodes.

    `known` has the differences that an earlier process of this node has recorded. `on_change` is called when a
    difference begins, changes or ends.
    """

    def __init__(
        self,
        raft: Raft,
        machines: Machines,
        digester: Digester,
        usage: Usage,
        *,
        known: Differences,
        log: Callable[[str, str], None],
        on_change: Callable[[Difference], None],
    ) -> None:
        self._raft = raft
        self._machines = machines
        self._digester = digester
        self._usage = usage
        self._log = log
        self._on_change = on_change
        self.checksums = Checksums(machines.index)
        self.differences = known.by_machine
        self.refusal = known.refusal
        self._verified: dict[str, Index] = {}
        """For each machine, the last entry at which this node's state was found to be that of the majority."""
        self._is_fresh = True
        """Whether this node has not reported since it started or installed a snapshot."""
        self._reported: Index = 0
        """The last entry whose checksum was reported."""
        self._compared: Index = 0
        """The last entry whose checksum a leader has finished comparing."""
        self._taken: dict[tuple[str, str], Finding] = {}
        """The newest finding of each machine and kind. The leader repeats them, since messages may be lost."""
        self._first_new_index = raft.log.last_index + 1
        """The first index after the recovered log. Digest orders before it were meant for an earlier process."""
        self._digests = Digests(0)
        """The newest state digests; empty while they are being computed."""
        self._digesting_until = inf
        """When to give up the digests that are being made; infinite if none are."""
        self._is_automatic = False
        """Whether the leader ordered the digests without a client's request. Then no client learns of a failure."""
        for difference in self.differences.values():
            log("ERROR", f"{difference.text}; {difference.advice}")

    # -- the state of this node ----------------------------------------------------------------------------------------

    def applied(self, entry: Entry, result: Result, now: float) -> None:
        """Note the answers to the entry that was just applied, or make the digests that it orders."""
        machine = self._machines.last_machine
        self.checksums.add(machine, result)
        self._usage.note(machine)
        if entry.kind != EntryKind.TICK or entry.index < self._first_new_index:
            return
        order = read_order(entry.data)  # A TICK entry with data is an order for digests.
        if order is None or any(
            each.data for each in self._raft.log.unapplied(EntryKind.TICK) if each.index > entry.index
        ):
            return  # Only the newest order counts, because a node that catches up applies many old ones.
        self._digests = Digests(entry.index)
        self._digesting_until = now + order.within_ms
        self._is_automatic = bool(order.machines)
        self._usage.ordered(entry.id, order.machines)
        self._digester.begin(entry.index, partial(self._machines.digests, order.machines))

    def restored(self) -> None:
        """Note that the state was replaced by a snapshot of the leader."""
        self.checksums = Checksums(self._machines.index)
        self._is_fresh = True

    @property
    def is_digesting(self) -> bool:
        """Whether digests are being computed."""
        return self._digesting_until < inf

    def finish_digests(self, now: float) -> bool:
        """Collect the digests if they are ready, or cancel them at their timeout; return whether either happened."""
        if self._digesting_until == inf:
            return False
        digests = self._digester.take()
        if digests is None and now < self._digesting_until:
            return False
        self._digester.cancel()
        self._digests = digests or Digests(self._digests.at, failure="did not finish in time")
        self._digesting_until = inf
        if self._is_automatic and self._digests.failure:
            line = f"the automatic comparison of states at entry {self._digests.at} is incomplete"
            self._log("WARNING", Confidential(f"{line}: this node {self._digests.failure}", line))
        return True

    # -- the leader's questions ----------------------------------------------------------------------------------------

    def answer(self, inquiry: Inquiry) -> Report:
        """Process the findings in the leader's inquiry, and return this node's report of checksums and digests."""
        for finding in inquiry.findings:
            self._take(finding)
        checksums = self.checksums
        # The leader's index may refer to an earlier process, whose replay of the log can have had other answers.
        self._compared = max(self._compared, min(inquiry.compared, self._reported))
        self._reported = checksums.last
        is_fresh = self._is_fresh
        self._is_fresh = False
        return Report(
            inquiry.term,
            *checksums.after(self._compared),
            disputed={index: checksums.of(index) for index in inquiry.disputed if index <= checksums.last},
            digests=self._digests_at(inquiry.digests_at),
            differences=tuple(self.differences.values()),
            verified=dict(self._verified),
            is_fresh=is_fresh,
            used=self._usage.report(inquiry),
        )

    def _digests_at(self, index: Index) -> Digests | None:
        """Return the digests of an entry, or a failure if this node has missed it; None if they may still come."""
        if index == self._digests.at:
            return self._digests if index and self._digesting_until == inf else None
        has_passed = 0 < index <= self._machines.index
        return Digests(index, failure="was starting or catching up; try again") if has_passed else None

    def _take(self, finding: Finding) -> None:
        """Record or clear a divergence according to a finding, if it is new and about this node's current state."""
        key = (finding.machine, finding.seen_in)
        machine = finding.machine
        me = self._raft.id
        if self._taken.get(key) == finding or finding.at <= self._verified.get(machine, 0):
            return
        if not self._own_value(finding) or finding.values.get(me) != self._own_value(finding):
            return  # The finding does not have the value that this node has now.
        self._taken[key] = finding
        found = difference_of(finding)
        if me in finding.majority:
            self._agree(finding)
            if found is not None:
                self._log("WARNING", f"{found.text}; {found.advice}")
        elif found is not None:
            self._differ(found)

    def _own_value(self, finding: Finding) -> bytes:
        """Return this node's checksum or digest for the entry of a finding; empty if it has none."""
        if finding.seen_in != STATE:
            return self.checksums.of(finding.at)
        return self._digests.machines.get(finding.machine, b"") if self._digests.at == finding.at else b""

    def _agree(self, finding: Finding) -> None:
        """Clear a divergence if this node's whole state, or the very answers in dispute, match the majority."""
        known = self.differences.get(finding.machine)
        if finding.seen_in == STATE:
            self._verified[finding.machine] = finding.at
        if known is None or known.at > finding.at:
            return
        if finding.seen_in == STATE or (known.seen_in, known.at) == (finding.seen_in, finding.at):
            del self.differences[finding.machine]
            self._log(
                "INFO", f"agrees with the majority again in the state machine {finding.machine}, at entry {finding.at}"
            )
            self._on_change(known)

    def _differ(self, found: Difference) -> None:
        """Record a divergence. A known one keeps its entry range, since later entries say less about the cause."""
        known = self.differences.get(found.machine)
        if known is not None:
            if known.majority and not found.majority:
                return
            found = msgspec.structs.replace(found, seen_in=known.seen_in, after=known.after, at=known.at)
        if found != known:
            self.differences[found.machine] = found
            self._log("ERROR", f"{found.text}; {found.advice}")
            self._on_change(found)


def groups_of(values: Mapping[NodeId, bytes]) -> list[tuple[NodeId, ...]]:
    """Return the nodes in groups with equal values, the largest first."""
    groups = {tuple(sorted(node for node in values if values[node] == value)) for value in values.values()}
    return sorted(groups, key=lambda group: (-len(group), group))


def difference_of(finding: Finding) -> Difference | None:
    """Return the difference that a finding shows; None if all of its nodes agree."""
    groups = groups_of(finding.values)
    if len(groups) < 2:  # noqa: PLR2004
        return None
    return Difference(
        finding.machine,
        finding.seen_in,
        finding.after,
        finding.at,
        tuple(groups),
        finding.majority,
        _fix(finding),
    )


def _fix(finding: Finding) -> str:
    """Return the steps that end a difference. A restart may replay the log to another state, so saving comes first."""
    steps = []
    if finding.machine not in DESCRIBERS:
        steps.append(
            "make its class deterministic, its snapshot too, and equal on all nodes (zraft help state-machines)"
        )
    if finding.majority:
        steps += (f"zraft member replace {node}" for node in sorted(finding.values.keys() - {*finding.majority}))
    else:
        save = "before any restart, save the state that is to stay: zraft snapshot save --node NODE"
        steps = [save, *steps, "zraft snapshot restore, if the divergence remains"]
    return "; then ".join(steps)
