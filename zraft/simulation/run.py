"""Runs one simulation from its plan to its report.

In the safety phase faults happen. No invariant may be violated, but the cluster need not make progress. In the liveness
phase the faults have ended, and the cluster must make progress in time. Then the checkers compare what clients were
told with the log.

Some kinds of faults need a cluster of their own, which runs after the main one.

A user's state machine is first tested alone, in a `Trial`. If the cluster fails after that, a second trial looks for
the cause in the commands that the cluster has applied.

Codes such as C1 and I14 are the numbers of invariants, which `violation` lists.
"""

import os
import traceback
from collections import Counter

import msgspec

from zraft.config.job.definition import Mode
from zraft.machines.machine import StateMachine
from zraft.raft.invariants import Broken
from zraft.raft.types import NodeId
from zraft.simulation.checkers import Judgement, judge, leases, watches
from zraft.simulation.clients import Workload
from zraft.simulation.cluster import Simulation
from zraft.simulation.disasters import Disasters, disaster_plan
from zraft.simulation.faults import Nemesis
from zraft.simulation.jobs.commands import CommandTrial
from zraft.simulation.jobs.failed_stops import FailedStopTrial
from zraft.simulation.jobs.long_stops import LongStopTrial, long_stop_plan
from zraft.simulation.jobs.stops import StopTrial
from zraft.simulation.jobs.trial import JobTrial
from zraft.simulation.liveness import Liveness
from zraft.simulation.observer import Record
from zraft.simulation.own.steps import CommandCounts, Step
from zraft.simulation.own.trial import Trial
from zraft.simulation.plan import Plan
from zraft.simulation.power_off.cluster import PowerOffCluster
from zraft.simulation.power_off.faults import HolderNemesis
from zraft.simulation.reloads import ReloadCluster, ReloadNemesis
from zraft.simulation.violation import INVARIANTS, Violation
from zraft.simulation.wipes import Wipes

SESSION_CLIENTS_EVERY = 2
"""One client runs the product's code, and one more for every this many of the simulator's own clients."""


class Report(msgspec.Struct, frozen=True):
    """The result of one simulation, as plain data: it is sent between processes, and printed by ``--json``."""

    seed: int
    events: int = 0
    """Number of events: messages, turns of event loops, syncs, faults, steps of clients."""
    virtual_ms: float = 0.0
    """Length of the simulation in virtual time."""
    trace: str = ""
    """Hash over all events."""
    hits: dict[str, int] = {}
    """How often each kind of fault happened."""
    checked: dict[str, int] = {}
    """How often each invariant was checked."""
    operations: int = 0
    """Number of operations that clients invoked."""
    judged: int = 0
    """Number of operations that both the log checker and the linearizability checker have judged."""
    undecided: int = 0
    """Number of keys for which the linearizability checker gave up."""
    violation: str = ""
    """The violated invariant or the exception, on one line; empty if there is none."""
    broken: str = ""
    """Number of the violated invariant, or type of the exception."""
    where: str = ""
    """File and line where the exception was raised, if there was one."""
    machine: CommandCounts | None = None
    """How the commands of the user's machine have ended; None without one."""
    blames_machine: bool = False
    """Whether the violation is a mistake in the user's machine."""


def run(plan: Plan, record: Record | None = None) -> Report:
    """Run the simulation of a plan. Violations and exceptions are reported, not raised.

    `record` is called with the virtual time and an event of a node.
    """
    simulation = Simulation(plan, record)
    if not plan.machine:
        return _run_cluster(simulation)
    trial = Trial(plan.machine, plan.seed)
    finding = trial.run()
    # After a finding the cluster need not run, unless the caller wants its events.
    if finding is None or record is not None:
        report = _run_cluster(simulation)
    else:
        report = Report(plan.seed)
    if finding is None:
        steps = [Step(*each) for each in simulation.context.own_commands.values()]
        if report.broken:
            finding = trial.run(steps)
        else:
            trial.count(steps)
    report = msgspec.structs.replace(report, machine=trial.counts)
    if finding is None:
        return report
    return msgspec.structs.replace(
        report, violation=finding.text, broken=finding.invariant, where=finding.where, blames_machine=True
    )


def _run_cluster(simulation: Simulation) -> Report:
    """Run the main cluster, its checkers, and the further clusters that the plan asks for."""
    context = simulation.context
    plan = context.plan
    count = 1 + plan.clients // SESSION_CLIENTS_EVERY
    workload = Workload(context, session_clients=count, coordinates=True)
    judgement: Judgement | None = None
    violation = ""
    broken = ""
    where = ""
    try:
        live(simulation, workload)
        context.runs.check()
        judgement = _judge(simulation, workload)
        _judge_coordination(simulation, workload, judgement)
        if (second := disaster_plan(plan)) is not None:
            _run_beside(simulation, Disasters(second))
        if "bad_deployment" in plan.faults and not plan.machine:
            _run_beside(simulation, JobTrial(plan))
        if "operator_commands" in plan.faults and not plan.machine:
            _run_beside(simulation, StopTrial(plan) if "job_stop" in plan.faults else CommandTrial(plan))
        if "long_stops" in plan.faults and not plan.machine:
            _run_beside(simulation, LongStopTrial(plan))
            _run_beside(simulation, _FurtherCluster(Simulation(long_stop_plan(plan))))
        if "power_off" in plan.faults and plan.leader_mode == Mode.ONESHOT and not plan.machine:
            _run_beside(simulation, _FurtherCluster(PowerOffCluster(plan), HolderNemesis))
        if "job_reload" in plan.faults and not plan.machine:
            _run_beside(simulation, ReloadTrial(plan))
        if "failed_stop" in plan.faults and not plan.machine:
            _run_beside(simulation, FailedStopTrial(plan))
        if "wipe_majority" in plan.faults and not plan.machine:
            _run_beside(simulation, Wipes(plan))
    except Violation as error:
        violation = str(error)
        broken = error.id
    except Broken as error:  # From the Raft core's checks of its own state.
        violation = str(error)
        broken = "core"
    except Exception as error:  # noqa: BLE001 - an exception in the simulated code is a finding
        violation = f"{type(error).__name__}: {error}"
        broken = type(error).__name__
        where = _place(error)
    if context.observer is not None and violation:
        context.observer.broken(violation)
    return Report(
        seed=plan.seed,
        events=context.timeline.events,
        virtual_ms=context.now,
        trace=context.timeline.trace,
        hits=dict(sorted(context.hits.items())),
        checked=_checked(simulation, judgement),
        operations=len(workload.history.operations),
        judged=judgement.both if judgement else 0,
        undecided=judgement.undecided if judgement else 0,
        violation=" ".join(violation.split()),
        broken=broken,
        where=where,
    )


def live(simulation: Simulation, workload: Workload, nemesis_type: type[Nemesis] = Nemesis) -> None:
    """Run the safety phase and the liveness phase.

    Raises
    ------
    Violation
        An invariant does not hold.
    Exception
        The simulated code raised an exception that it must not raise.
    """
    plan = simulation.context.plan
    timeline = simulation.context.timeline
    for node in simulation.nodes.values():
        node.start_after(node.random.uniform(0, plan.election_upper_ms))
    workload.start()
    nemesis = nemesis_type(simulation)
    nemesis.start()
    while timeline.events < plan.events and timeline.now < plan.safety_ms:
        timeline.step()
    Liveness(simulation, nemesis, workload).run()


class _FurtherCluster:
    """A cluster that goes through the same two phases, with another plan."""

    def __init__(self, simulation: Simulation, nemesis_type: type[Nemesis] = Nemesis) -> None:
        self._simulation = simulation
        self._nemesis_type = nemesis_type
        self.context = self._simulation.context

    def run(self) -> None:
        live(self._simulation, Workload(self.context), self._nemesis_type)


class ReloadTrial(_FurtherCluster):
    """The cluster whose nodes change their jobs."""

    def __init__(self, plan: Plan) -> None:
        self._cluster = ReloadCluster(plan)
        super().__init__(self._cluster, ReloadNemesis)

    def run(self) -> None:
        """Run both phases, and check that no reload is left waiting."""
        super().run()
        self._cluster.check_reloads()


def _run_beside(
    simulation: Simulation, other: Disasters | Wipes | JobTrial | CommandTrial | FailedStopTrial | _FurtherCluster
) -> None:
    """Run a further cluster, and add its counts to those of the first."""
    context = simulation.context
    try:
        other.run()
        other.context.runs.check()
    finally:
        context.hits.update(other.context.hits)
        context.checker.checked.update(other.context.checker.checked)
        context.note(other.context.timeline.trace)


def _judge(simulation: Simulation, workload: Workload) -> Judgement:
    """Check the history of the clients against the log and the final states (C1 to C3)."""
    context = simulation.context
    states: dict[NodeId, dict[str, StateMachine]] = {
        process.id: process.state_machines
        for process in simulation.running()
        if process.machines.index == len(context.committed)
    }
    return judge(workload.history.operations, context.committed, context.mount(), states=states)


def _judge_coordination(simulation: Simulation, workload: Workload, judgement: Judgement) -> None:
    """Check watches, leases and locks."""
    context = simulation.context
    store = judgement.store
    promises = [each for client in workload.lock_clients for each in client.promises]
    holds = [hold for client in workload.lock_clients for hold in client.holds]
    drift = context.plan.clock_drift
    checked = context.checker.checked
    checked["I14"] = leases.check_expiries(promises, context.committed, context.applied_at, drift)
    leases.check_keys(store.space)
    leases.check_queue(store.space)
    history = store.space.history
    forgotten_before = 0 if history is None else max(history.first, history.compacted)
    checked["C4"] = watches.check(workload.watch_clients, judgement.changes, forgotten_before)
    checked["C5"] = leases.check_holders(holds)
    leases.check_removals(holds, judgement.changes)


def _checked(simulation: Simulation, judgement: Judgement | None) -> dict[str, int]:
    """Return how often each invariant was checked, in the order of `INVARIANTS`."""
    counts = Counter(simulation.context.checker.checked)
    if judgement is not None:
        counts.update(C1=judgement.operations, C2=judgement.both, C3=judgement.tokens)
    return {id: counts[id] for id in INVARIANTS if counts[id]}


def _place(error: Exception) -> str:
    """Return the file and line where `error` was raised."""
    frame = traceback.extract_tb(error.__traceback__)[-1]
    return f"{os.path.basename(frame.filename)}:{frame.lineno}"
