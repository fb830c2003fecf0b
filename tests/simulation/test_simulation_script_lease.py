"""Leader scripts must not overlap while clocks keep to their bound. Overlaps beyond it are detected."""

from collections import Counter
from typing import Any

import msgspec
import pytest

from zraft.hooks.programs import HookSettings
from zraft.raft.types import Entry, EntryKind, NodeId, Term
from zraft.replica.job import lease_notices
from zraft.simulation import guard
from zraft.simulation import node as simulated_node
from zraft.simulation.clients import Workload
from zraft.simulation.cluster import Simulation
from zraft.simulation.invariants import LeaderScripts
from zraft.simulation.node import Process
from zraft.simulation.plan import GRACE_MS, KILL_MARGIN_MS, Plan, draw, hook_settings
from zraft.simulation.run import live, run
from zraft.simulation.violation import Violation
from zraft.wire.codec import PEER_KINDS
from zraft.wire.script_lease import Notice, ScriptLease, entry_data

pytestmark = pytest.mark.long

Patch = pytest.MonkeyPatch
SEEDS = range(3)
EVENTS = 6_000
TIMEOUTS_MS = {"election_lower_ms": 150.0, "election_upper_ms": 300.0, "heartbeat_ms": 50.0}
LEADER_CHANGES = {"pause": 900.0, "isolate": 900.0, "kill": 1_500.0}
"""Faults that change the leader in different ways."""
CLOCKS = {"clock_rate": 300.0, "guard_late": 1.0}
NOTICE = next(code for code, kind in PEER_KINDS.items() if kind is Notice)


def plan(seed: int, **changes: Any) -> Plan:
    """Return a plan with three nodes, one client, and no faults but those in `changes`."""
    calm = {"faults": {}, "spare": 0, "clients": 1, "events": EVENTS, "priorities": (1, 1, 1), "machine": ""}
    drawn = draw(seed, nodes=3)
    return msgspec.structs.replace(drawn, **(calm | TIMEOUTS_MS | {"clock_drift": 0.2, "grace_ms": GRACE_MS} | changes))


def run_simulation(plan: Plan) -> Simulation:
    """Run both phases of a plan; a violation is raised."""
    simulation = Simulation(plan)
    live(simulation, Workload(simulation.context))
    return simulation


def sum_of(simulations: list[Simulation]) -> Counter[str]:
    """Return how often each fault happened, and as ``starts`` the number of leader scripts."""
    total: Counter[str] = Counter()
    for simulation in simulations:
        total.update(simulation.context.hits)
        total["starts"] += simulation.context.checker.checked["I23"]
    return total


# -- the checker -------------------------------------------------------------------------------------------------------


class GivenScripts(LeaderScripts):
    """A checker with given leaders of each term, and given committed leases (by default, one per leader)."""

    def __init__(self, leaders: dict[Term, NodeId], leases: dict[Term, NodeId] | None = None) -> None:
        taken = leaders if leases is None else leases
        data = {term: entry_data(ScriptLease(term, node, 500, b"r" * 32, b"d" * 32)) for term, node in taken.items()}
        committed = [
            Entry(term, index, EntryKind.SCRIPT_LEASE, 0, data[term]) for index, term in enumerate(sorted(data), 1)
        ]
        super().__init__(leaders, committed, Counter())


LED = {1: "n1", 2: "n2", 3: "n3"}


def test_overlap_is_a_violation() -> None:
    scripts = GivenScripts(LED)
    scripts.started("one", "n1", 1, lasting=False)
    with pytest.raises(Violation, match="n2 starts a script with token 2 during .*n1.*") as caught:
        scripts.started("two", "n2", 2, lasting=False)
    assert caught.value.id == "I23"


def test_successive_scripts_are_no_violation() -> None:
    scripts = GivenScripts(LED)
    for term, node in LED.items():
        scripts.started(node, node, term, lasting=False)
        scripts.ended(node, "leader")
    assert (scripts.overlaps, [*scripts.tokens]) == (0, [1, 2, 3])


def test_lasting_effects_end_when_undone() -> None:
    for event, undone in (("leader", False), ("follower", True), ("stop", True)):
        scripts = GivenScripts(LED)
        scripts.started("one", "n1", 1, lasting=True)
        scripts.ended("one", event)
        if undone:
            scripts.started("two", "n2", 2, lasting=False)
        else:
            with pytest.raises(Violation, match="during"):
                scripts.started("two", "n2", 2, lasting=False)


def test_scripts_of_killed_guard_have_ended() -> None:
    scripts = GivenScripts(LED)
    scripts.started("one", "n1", 1, lasting=True)
    scripts.guard_killed("one")
    scripts.started("two", "n2", 2, lasting=False)


def test_overlap_is_allowed_only_for_suspended_machine() -> None:
    scripts = GivenScripts(LED)
    scripts.started("one", "n1", 1, lasting=False)
    scripts.suspended("one")
    scripts.started("two", "n2", 2, lasting=False)
    with pytest.raises(Violation, match="during .*n2"):
        scripts.started("three", "n3", 3, lasting=False)


def test_failed_script_may_run_again_under_its_lease() -> None:
    scripts = GivenScripts(LED)
    for _ in range(2):
        scripts.started("one", "n1", 1, lasting=False)
        scripts.ended("one", "leader")
    with pytest.raises(Violation, match="token 1"):
        scripts.started("another guard", "n1", 1, lasting=False)


def test_token_of_another_leader_is_a_violation() -> None:
    with pytest.raises(Violation, match="the leader of that term was n2"):
        GivenScripts(LED).started("one", "n1", 2, lasting=False)


def test_uncommitted_lease_is_a_violation() -> None:
    with pytest.raises(Violation, match="token 2, whose lease is not committed"):
        GivenScripts(LED, {1: "n1", 3: "n3"}).started("two", "n2", 2, lasting=False)


def test_falling_token_is_a_violation() -> None:
    scripts = GivenScripts(LED)
    scripts.started("two", "n2", 2, lasting=False)
    scripts.ended("two", "leader")
    with pytest.raises(Violation, match="token 1 after token 2"):
        scripts.started("one", "n1", 1, lasting=False)


def test_expected_overlaps_are_counted() -> None:
    scripts = GivenScripts(LED)
    scripts.strict = False
    for term, node in LED.items():
        scripts.started(node, node, term, lasting=False)
    assert scripts.overlaps == 2


# -- clocks ------------------------------------------------------------------------------------------------------------


def endless(patch: Patch) -> None:
    """Let scripts run until they are killed."""
    patch.setattr(guard, "STUBBORN_SHARE", 1.0)
    patch.setattr(guard, "RUN_MS", 1e6)


def test_scripts_never_overlap_within_clock_bound(monkeypatch: Patch) -> None:
    endless(monkeypatch)
    faults = LEADER_CHANGES | CLOCKS
    total = sum_of([run_simulation(plan(seed, leader_mode="service", faults=faults)) for seed in SEEDS])
    assert all(total[kind] > 10 for kind in faults), total
    assert total["starts"] > 20


def hung(seed: int, *, strict: bool) -> int:
    """Pause the node with the slowest clock repeatedly while it holds the lease. Return the number of overlaps.

    Its priority is higher, so it becomes leader again each time. Its guard continues, as late as it may be. The follower
    hook does not block, since the guard's signs of life would make the next leader wait longer than the bound.
    """
    yields = {"leader_mode": "service", "yield_timeouts": 3.0, "priorities": (2, 1, 1), "follower_retries": True}
    simulation = Simulation(plan(seed, faults={"clock_rate": 1e12, "guard_late": 1.0}, **yields))
    scripts = simulation.context.checker.scripts
    scripts.strict = strict
    for node, rate in zip(simulation.nodes.values(), (0.8, 1.2, 1.2), strict=True):
        node.clock.run_at(rate)
        node.start_after(0)
    slow = simulation.nodes["n1"]
    for _ in range(4):
        known = set(scripts.tokens)
        assert simulation.run_until(
            lambda known=known: set(scripts.tokens) - known and holds_lease(slow.process), 60_000
        )
        assert slow.process is not None
        slow.process.paused = True
        simulation.run_for(3_000)
        slow.process.resume()
    assert len(scripts.tokens) >= 8
    return scripts.overlaps


def holds_lease(process: Process | None) -> bool:
    return process is not None and process.raft.is_established and process.replica.lease_holder.holds_lease


def test_hung_leader_does_not_overlap_at_clock_bound(monkeypatch: Patch) -> None:
    endless(monkeypatch)
    assert [hung(seed, strict=True) for seed in SEEDS] == [0] * len(SEEDS)


def without_drift(node: NodeId, plan: Plan) -> HookSettings:
    """Return settings that say that all clocks run at the same rate."""
    return msgspec.structs.replace(hook_settings(node, plan), clock_drift_max=0.0)


def test_scripts_overlap_beyond_clock_bound(monkeypatch: Patch) -> None:
    """The simulations are as before, but nodes have a wrong bound. This proves that overlaps are detected."""
    endless(monkeypatch)
    monkeypatch.setattr(simulated_node, "hook_settings", without_drift)
    assert all(hung(seed, strict=False) > 0 for seed in SEEDS)
    for seed in SEEDS:
        with pytest.raises(Violation, match="I23 does not hold: .* during"):
            hung(seed, strict=True)


SUSPENDED = {"suspend": 300.0, "kill": 3_000.0}


def test_suspended_machine_overlaps_and_is_allowed_to(monkeypatch: Patch) -> None:
    endless(monkeypatch)
    plans = [plan(seed, leader_mode="service", faults=SUSPENDED) for seed in SEEDS]
    total = sum_of([run_simulation(each) for each in plans])
    assert total["suspend"] > 10 and total["starts"] > 10
    monkeypatch.setattr(LeaderScripts, "suspended", lambda scripts, guard: None)
    assert "I23" in {run(each).broken for each in plans}


# -- notices -----------------------------------------------------------------------------------------------------------

FALSE_NOTICES = {"forged_notice": 30.0, "old_notice": 30.0, "isolate": 900.0, "pause": 900.0}


def test_forged_and_repeated_notices_have_no_effect() -> None:
    total = sum_of([run_simulation(plan(seed, faults=FALSE_NOTICES)) for seed in range(4)])
    assert total["forged_notice"] > 100 and total["old_notice"] > 100 and total["starts"] > 20


def test_accepting_forged_notices_is_a_violation(monkeypatch: Patch) -> None:
    monkeypatch.setattr(lease_notices, "shows", lambda notice, lease: "released" if notice.term == lease.term else "")
    # About half of the seeds show it, and each change of timing changes which. The search ends at the first.
    assert any(run(plan(seed, faults=FALSE_NOTICES)).broken == "I23" for seed in range(30))


def time_without_lease(seed: int, *, lose_notices: bool) -> float:
    """Kill the leader. Return the milliseconds of true time until the next leader script starts."""
    simulation = Simulation(plan(seed, faults={}, leader_mode="service", yield_timeouts=3.0, follower_retries=True))
    context = simulation.context
    tokens = context.checker.scripts.tokens
    for node in simulation.nodes.values():
        node.start_after(0)
    assert simulation.run_until(lambda: tokens, 10_000)
    simulation.run_for(1_000)
    if lose_notices:
        context.network.filtered = frozenset((NOTICE,))
    (leader,) = simulation.leaders()
    before = len(tokens)
    leader.node.stays_down = True
    leader.node.kill()
    killed_at = context.now
    assert simulation.run_until(lambda: len(tokens) > before, 60_000)
    return context.now - killed_at


def test_lost_notices_only_delay_the_next_lease() -> None:
    timeout_ms = TIMEOUTS_MS["election_upper_ms"]
    handover_ms = 3 * timeout_ms + GRACE_MS + KILL_MARGIN_MS
    for seed in SEEDS:
        with_notices = time_without_lease(seed, lose_notices=False)
        without = time_without_lease(seed, lose_notices=True)
        assert with_notices < GRACE_MS + timeout_ms < handover_ms <= without < handover_ms + 3 * timeout_ms


def test_cluster_makes_progress_without_notices(monkeypatch: Patch) -> None:
    monkeypatch.setattr(guard.SimulatedGuard, "_send", lambda guard, notice: None)
    total = sum_of([run_simulation(plan(seed, faults=LEADER_CHANGES)) for seed in SEEDS])
    assert total["starts"] > 10
