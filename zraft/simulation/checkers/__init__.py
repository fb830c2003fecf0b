"""The checkers: compare what clients were told with what the cluster has done.

There are five. Each uses other information, and none shares code with the parts that it checks:

- `replay` replays the committed log and compares it with all answers (C1).
- `linearizability` uses only the operations on one key (C2).
- `tokens` uses only the final state of the nodes (C3).
- `watches` compares what clients have seen with all changes (C4).
- `leases` compares the ends of leases, and the lock holders, with what clients were promised (I14, C5).

The codes in parentheses are the numbers of the invariants, as in the message of a `Violation`.
"""

from collections.abc import Mapping, Sequence

import msgspec

from zraft.machines.digest import digest_of
from zraft.machines.kv.commands import Change
from zraft.machines.kv.store import KeyValueStore
from zraft.machines.machine import StateMachine
from zraft.raft.types import Entry, NodeId
from zraft.simulation.checkers import linearizability, tokens
from zraft.simulation.checkers.linearizability import Verdict, by_key
from zraft.simulation.checkers.replay import LogChecker, describe
from zraft.simulation.history import Operation
from zraft.simulation.machines import LISTS_MACHINE, AppendOnlyLists
from zraft.simulation.violation import Violation

States = Mapping[NodeId, Mapping[str, StateMachine]]
"""The state machines of each node, by name."""


class Judgement(msgspec.Struct, frozen=True):
    """What the checkers have checked without finding a violation."""

    operations: int
    """Number of operations, unfinished ones included."""
    both: int
    """Number of operations that both the log checker and the linearizability checker have judged."""
    keys: int
    """Number of keys whose operations are linearizable."""
    undecided: int
    """Number of keys for which the linearizability checker gave up."""
    tokens: int
    """Number of appended tokens that were checked."""
    store: KeyValueStore
    """The key-value store after the whole log."""
    changes: Mapping[int, list[Change]]
    """All its changes, by revision."""


def judge(
    operations: Sequence[Operation],
    log: Sequence[Entry],
    machines: Mapping[str, StateMachine],
    *,
    states: States | None = None,
) -> Judgement:
    """Run all checkers on a history.

    `log` has all committed entries from index 1, and is applied to the empty `machines`. `states` has the state
    machines of all nodes that have applied the whole log.

    Raises
    ------
    Violation
        C1, C2 or C3 does not hold.
    """
    checker = LogChecker(operations, log, machines)
    checker.check()
    calls_by_key = by_key(operations, checker.places)
    verdicts = {}
    for (machine, key), calls_on_key in calls_by_key.items():
        verdicts[machine, key] = verdict = linearizability.judge(calls_on_key)
        if verdict is Verdict.ILLEGAL:
            found = describe(linearizability.culprit(calls_on_key).operation)
            raise Violation("C2", f"no order explains the operations on {key!r} of {machine} up to this one: {found}")
    legal = [key for key, verdict in verdicts.items() if verdict is Verdict.LEGAL]
    return Judgement(
        operations=len(operations),
        both=sum(len(calls_by_key[key]) for key in legal),
        keys=len(legal),
        undecided=len(verdicts) - len(legal),
        tokens=_check_final_states(operations, checker, states or {}),
        store=checker.store,
        changes=checker.changes.by_revision,
    )


def _check_final_states(operations: Sequence[Operation], checker: LogChecker, states: States) -> int:
    """Compare the final states of nodes with the replayed log. Return how many tokens were checked."""
    expected = {name: digest_of(machine.snapshot()) for name, machine in checker.machines.items()}
    for node, machines in states.items():
        for name, digest in expected.items():
            if digest_of(machines[name].snapshot()) != digest:
                raise Violation("C1", f"the state machine {name} on {node} differs from that of the replayed log")
    # Check the lists of each node; if there is no node, those of the replay.
    lists = [machines[LISTS_MACHINE] for machines in states.values()] or [checker.machines[LISTS_MACHINE]]
    count = 0
    for each in lists:
        assert isinstance(each, AppendOnlyLists), f"{LISTS_MACHINE} is another machine"
        count = tokens.check(operations, each.lists)
    return count
