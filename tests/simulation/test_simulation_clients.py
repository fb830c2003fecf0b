"""Simulated clients of a correct system: the checkers trust their history, so it must be true."""

from collections import Counter
from typing import Any

import msgspec
import pytest

from tests.simulation.pretended_cluster import LEADER, OTHER, PretendedCluster
from zraft.errors import ConfigError
from zraft.machines.machine import Applied
from zraft.simulation import clients
from zraft.simulation.checkers import judge
from zraft.simulation.clients import Workload
from zraft.simulation.history import Ending, History, Kind
from zraft.simulation.machines import USER_MACHINE, create_machines
from zraft.simulation.plan import draw
from zraft.simulation.violation import Violation
from zraft.wire.requests import Batch, Commands, Queries

pytestmark = pytest.mark.medium

CLIENT_KINDS = {"client_crash": 0.1, "client_gives_up": 0.2, "client_idle": 0.05}


def run_simulation(
    seed: int = 0, *, loss: int = 5, until: float = 1_000, **changes: Any
) -> tuple[PretendedCluster, Workload]:
    plan = msgspec.structs.replace(draw(seed, nodes=3, faults=[]), clients=6, keys=3, session_ttl_ms=400)
    plan = msgspec.structs.replace(plan, client_think_ms=10, client_timeout_ms=20, **changes)
    cluster = PretendedCluster(plan, loss=loss)
    workload = Workload(cluster)  # type: ignore[arg-type]
    workload.start()
    cluster.run(until)
    workload.finish()
    cluster.run(until + 10_000)
    return cluster, workload


def endings(workload: Workload) -> Counter[Ending]:
    return Counter(each.ending for each in workload.history.operations)


def test_finished_workload_ends_all_requests() -> None:
    cluster, workload = run_simulation()
    assert not workload.pending
    assert endings(workload)[Ending.OK] > 100
    newest = max(each.invoked_ms for each in workload.history.operations if each.kind is not Kind.OPEN)
    assert newest <= 1_000
    asked = len(cluster.requests)
    cluster.run(1_000_000)
    assert len(cluster.requests) == asked


@pytest.mark.parametrize("faults", [{}, {"duplicate": 0.1}, CLIENT_KINDS, {"duplicate": 0.1, **CLIENT_KINDS}])
def test_history_is_true(faults: dict[str, float]) -> None:
    cluster, workload = run_simulation(3, faults=faults, loss=15)
    judge(workload.history.operations, cluster.committed, create_machines(), states={LEADER: cluster.state_machines})


def test_repeated_batch_is_identical() -> None:
    cluster, _ = run_simulation(loss=25)
    batches: dict[tuple[int, int], Batch] = {}
    repeated = 0
    for _, _, request, batch in cluster.requests:
        if isinstance(request, Commands):
            assert batch is not None
            known = batches.setdefault((batch.session, batch.sequence), batch)
            assert known == batch
            repeated += known is not batch
    assert repeated > 10
    per_session = Counter(session for session, _ in batches)
    for session, count in per_session.items():
        assert sorted(sequence for other, sequence in batches if other == session) == list(range(1, count + 1))


def test_clients_follow_and_remember_leader_hints(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(clients, "SOURCES", (1, 0, 0))  # Only queries for the leader.
    cluster, _ = run_simulation(loss=0)
    asked = Counter(node for _, node, _, _ in cluster.requests)
    assert asked[LEADER] > 5 * asked[OTHER] > 0


def test_closed_loop_clients_send_one_request_at_a_time() -> None:
    _, workload = run_simulation()
    most: Counter[bytes] = Counter()
    for number, each in enumerate(workload.history.operations):
        others = [
            other
            for other in workload.history.operations[:number]
            if other.client == each.client and (other.returned is None or other.returned > each.invoked)
        ]
        apart = {(other.kind, other.invoked_ms) for other in [*others, each] if other.kind is not Kind.OPEN}
        most[each.client] = max(most[each.client], len(apart))
    assert min(most.values()) == 1
    assert max(most.values()) > 1


def test_client_faults_happen_and_are_counted() -> None:
    cluster, workload = run_simulation(faults=CLIENT_KINDS, loss=20, until=3_000)
    assert all(cluster.hits[kind] > 5 for kind in CLIENT_KINDS), cluster.hits
    assert any(each.client.endswith(b".2") for each in workload.history.operations), "one has crashed and begun again"
    assert endings(workload)[Ending.UNKNOWN] > 5
    assert endings(workload)[Ending.FAILED] > 0, "some operations failed for certain"
    assert len({each.session for each in workload.history.operations if each.kind is Kind.OPEN}) > 6


def test_no_operation_fails_for_certain_with_duplicates() -> None:
    _, workload = run_simulation(faults={"duplicate": 0.1, "client_gives_up": 0.3, "client_idle": 0.1}, loss=20)
    assert endings(workload)[Ending.FAILED] == 0


def test_no_client_faults_after_the_last_fault() -> None:
    plan = msgspec.structs.replace(draw(1, nodes=3, faults=[]), clients=3, client_think_ms=5, faults=CLIENT_KINDS)
    cluster = PretendedCluster(plan)
    cluster.healed = True
    workload = Workload(cluster)  # type: ignore[arg-type]
    workload.start()
    cluster.run(2_000)
    assert not cluster.hits


def test_reply_without_request_is_a_violation() -> None:
    cluster, _ = run_simulation()
    cluster.damaged(b"c1.1")
    with pytest.raises(Violation, match="I20"):
        cluster.unasked(b"c1.1")


def test_same_seed_gives_same_history() -> None:
    first, second = (run_simulation(4)[1].history.operations for _ in range(2))
    assert first == second
    assert run_simulation(5)[1].history.operations != first


def test_history_orders_all_invocations_and_returns() -> None:
    history = History()
    one = history.invoke(b"a", Kind.READ, 1.0)
    other = history.invoke(b"b", Kind.READ, 1.0)
    history.succeed(one, b"\x00", 1, 1)
    history.lose(other)
    assert (one.invoked, other.invoked, one.returned, other.returned) == (1, 2, 3, None)
    assert not history.pending
    with pytest.raises(AssertionError, match="has already ended"):
        history.fail(one)


# -- a user's state machine --------------------------------------------------------------------------------------------


class Counting:
    """Counts, and defines its own commands and queries."""

    def __init__(self) -> None:
        self.count = 0

    def apply(self, command: bytes, at: Applied) -> bytes:
        self.count += command[0]
        return b"%d" % self.count

    def query(self, query: bytes) -> bytes:
        return b"%d" % self.count

    def snapshot(self) -> list[bytes]:
        return [b"%d" % self.count]

    def restore(self, chunks: Any) -> None:
        self.count = int(b"".join(chunks) or b"0")

    def simulated_commands(self, random: Any) -> list[bytes]:
        return [bytes([random.randrange(256)])]

    def simulated_queries(self, random: Any) -> list[bytes]:
        return [b""]


class Mute(Counting):
    """Defines neither commands nor queries."""

    simulated_commands = simulated_queries = None


class Forgetful(Counting):
    """Not deterministic: its answers depend on the number of instances."""

    made = 0

    def __init__(self) -> None:
        super().__init__()
        Forgetful.made += 1
        self.count = Forgetful.made


@pytest.mark.parametrize("name", ["Counting", "Mute"])
def test_user_machine_is_used_and_checked(name: str) -> None:
    cluster, workload = run_simulation(machine=f"{__name__}:{name}")
    own = [each for each in workload.history.operations if each.machine == USER_MACHINE]
    assert len(own) > 50
    judge(workload.history.operations, cluster.committed, create_machines(f"{__name__}:{name}"))
    asked = [
        request
        for _, _, request, _ in cluster.requests
        if isinstance(request, Queries) and request.machine == USER_MACHINE
    ]
    assert bool(asked) == (name == "Counting")


def test_nondeterministic_machine_is_detected() -> None:
    cluster, workload = run_simulation(machine=f"{__name__}:Forgetful")
    with pytest.raises(Violation, match="C1"):
        judge(workload.history.operations, cluster.committed, create_machines(f"{__name__}:Forgetful"))


def test_missing_machine_is_reported() -> None:
    with pytest.raises(ConfigError, match="there is no module nowhere"):
        create_machines("nowhere:At")
