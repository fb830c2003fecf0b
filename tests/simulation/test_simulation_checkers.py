"""All checkers on whole histories: they accept a correct system, and find each bug."""

from typing import Any

import msgspec
import pytest

from tests.simulation.pretended_cluster import BUGS, PretendedCluster
from zraft.raft.types import EntryKind
from zraft.simulation.checkers import judge, linearizability, tokens
from zraft.simulation.checkers.linearizability import Verdict, by_key
from zraft.simulation.checkers.replay import LogChecker
from zraft.simulation.clients import Workload
from zraft.simulation.history import Ending, Kind, Operation
from zraft.simulation.machines import LISTS_MACHINE, create_machines
from zraft.simulation.plan import draw
from zraft.simulation.violation import Violation

pytestmark = pytest.mark.long

SEEDS = range(2)
SEEN_BY = {
    "lost": {"C1", "C2", "C3"},
    "twice": {"C1", "C2", "C3"},
    "retried": {"C1", "C2", "C3"},
    "stale": {"C1", "C2"},
    "stale, and silent": {"C1", "C2"},
    "too early": {"C1", "C2"},
    "displaced": {"C1", "C2"},
    "invented": {"C1", "C2", "C3"},
    "refused, and done": {"C1"},
}
"""The checkers that must find each bug, in at least one seed. Others may find it too."""


def run_simulation(seed: int, *, bug: str = "", loss: int = 3, **changes: Any) -> tuple[PretendedCluster, Workload]:
    plan = msgspec.structs.replace(
        draw(seed, nodes=3, faults=[]),
        clients=5,
        keys=3,
        client_think_ms=5,
        client_timeout_ms=20,
        session_ttl_ms=5_000,
        **changes,
    )
    cluster = PretendedCluster(plan, bug=bug, loss=loss)
    workload = Workload(cluster)  # type: ignore[arg-type]
    workload.start()
    cluster.run(1_000)
    workload.finish()
    cluster.run(10_000)
    assert not workload.pending
    return cluster, workload


def seen_by(cluster: PretendedCluster, operations: list[Operation]) -> set[str]:
    """Return the invariants that the checkers find violated."""
    found = set()
    checker = LogChecker(operations, cluster.committed, create_machines())
    try:
        checker.check()
    except Violation as violation:
        found.add(violation.id)
    if any(linearizability.judge(calls) is Verdict.ILLEGAL for calls in by_key(operations).values()):
        found.add("C2")
    try:
        tokens.check(operations, cluster.lists)
    except Violation as violation:
        found.add(violation.id)
    return found


@pytest.mark.parametrize("seed", SEEDS)
def test_all_checkers_accept_correct_system(seed: int) -> None:
    cluster, workload = run_simulation(seed)
    operations = workload.history.operations
    judgement = judge(operations, cluster.committed, create_machines(), states={"n1": cluster.state_machines})
    assert judgement.undecided == 0
    assert judgement.both > 100
    assert judgement.tokens > 10
    assert {each.kind for each in operations} >= {Kind.OPEN, Kind.WRITE, Kind.READ}


@pytest.mark.parametrize("bug", BUGS)
def test_expected_checkers_find_each_bug(bug: str) -> None:
    seen: set[str] = set()
    for seed in SEEDS:
        cluster, workload = run_simulation(seed, bug=bug, loss=10)
        assert cluster.wrong, "the bug has happened"
        found = seen_by(cluster, workload.history.operations)
        assert "C1" in found, f"seed {seed}: the log checker finds all bugs"
        seen |= found
    assert seen >= SEEN_BY[bug]


def test_no_checker_objects_to_correct_system() -> None:
    for seed in SEEDS:
        cluster, workload = run_simulation(seed)
        assert seen_by(cluster, workload.history.operations) == set()


# -- falsified histories of a correct system ---------------------------------------------------------------------------


@pytest.fixture(scope="module")
def truth() -> tuple[PretendedCluster, Workload]:
    return run_simulation(1)


def a_write(operations: list[Operation]) -> Operation:
    return next(each for each in operations[50:] if each.kind is Kind.WRITE and each.is_ok and each.machine == "kv")


def a_read(operations: list[Operation]) -> Operation:
    return next(each for each in operations[50:] if each.kind is Kind.READ and len(each.answer) > 2)


def an_opening(operations: list[Operation]) -> Operation:
    return next(each for each in operations if each.kind is Kind.OPEN and each.is_ok)


def lie(operation: Operation, **changes: Any) -> None:
    for name, value in changes.items():
        assert getattr(operation, name) != value
        setattr(operation, name, value)


LIES = {
    "another answer": lambda of: lie(a_write(of), answer=b"\x00\xcd\x7f\xff"),
    "another value read": lambda of: lie(a_read(of), answer=b"\x00\xc0"),
    "no such index": lambda of: lie(a_read(of), index=1_000_000),
    "before the first entry": lambda of: lie(a_write(of), index=0),
    "a later place": lambda of: lie(a_write(of), index=a_write(of).index + 1),
    "another term": lambda of: lie(a_write(of), term=2),
    "failed": lambda of: lie(a_write(of), ending=Ending.FAILED),
    "another batch": lambda of: lie(a_write(of), sequence=10_000),
    "another command": lambda of: lie(a_write(of), request=a_write(of).request + b"x"),
    "another host": lambda of: lie(a_write(of), machine=LISTS_MACHINE),
    "another session": lambda of: lie(an_opening(of), session=10_000),
    "it was asked for later than that": lambda of: lie(a_write(of), invoked=10_000_000, returned=10_000_001),
    "it had ended before that": lambda of: lie(of[-1] if of[-1].is_ok else a_read(of), invoked=0, returned=1),
    "read later than that": lambda of: lie(a_read(of), invoked=10_000_000, returned=10_000_001),
}


@pytest.mark.parametrize("name", LIES)
def test_log_checker_finds_falsified_history(truth: tuple[PretendedCluster, Workload], name: str) -> None:
    cluster, workload = truth
    operations = [msgspec.structs.replace(each) for each in workload.history.operations]
    LIES[name](operations)
    with pytest.raises(Violation, match="C1 does not hold"):
        LogChecker(operations, cluster.committed, create_machines()).check()


def test_log_checker_finds_missing_entry(truth: tuple[PretendedCluster, Workload]) -> None:
    cluster, workload = truth
    place = next(each.index for each in workload.history.operations if each.kind is Kind.WRITE and each.is_ok)
    log = list(cluster.committed)
    log[place - 1] = msgspec.structs.replace(log[place - 1], kind=EntryKind.TICK, data=b"")
    with pytest.raises(Violation, match="C1"):
        LogChecker(workload.history.operations, log, create_machines()).check()


def test_different_final_state_is_found(truth: tuple[PretendedCluster, Workload]) -> None:
    cluster, workload = truth
    with pytest.raises(Violation, match="the state machine kv on n2 differs"):
        judge(workload.history.operations, cluster.committed, create_machines(), states={"n2": create_machines()})


def test_stale_read_must_return_an_earlier_state(truth: tuple[PretendedCluster, Workload]) -> None:
    cluster, workload = truth
    operations = [msgspec.structs.replace(each) for each in workload.history.operations]
    late = a_read(operations)
    lie(late, kind=Kind.STALE, invoked=10_000_000, returned=10_000_001)
    LogChecker(operations, cluster.committed, create_machines()).check()
    lie(late, answer=b"\x00\xc0")
    with pytest.raises(Violation, match="C1"):
        LogChecker(operations, cluster.committed, create_machines()).check()


@pytest.mark.parametrize(
    ("change", "found"),
    [
        (lambda tokens: tokens.append(tokens[0]), "twice"),
        (lambda tokens: tokens.pop(3), "is not in"),
        (lambda tokens: tokens.append(b"unknown"), "no client has appended it"),
        (lambda tokens: tokens.reverse(), "was invoked after the one at"),
    ],
)
def test_token_checker_finds_wrong_lists(truth: tuple[PretendedCluster, Workload], change: Any, found: str) -> None:
    cluster, workload = truth
    lists = {key: list(tokens) for key, tokens in cluster.lists.items()}
    change(lists[b"k1"])
    with pytest.raises(Violation, match=found):
        tokens.check(workload.history.operations, lists)
