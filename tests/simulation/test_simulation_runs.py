"""No run in the job's history outlasts its real one (H1), and no outage is shorter than it was (H2)."""

import pytest
from msgspec.structs import replace

from tests.simulation.job_trials import started
from tests.simulation.serving_cluster import serving
from zraft.admin.job.history import job_runs
from zraft.replica.job.run_recorder import RunRecorder
from zraft.replica.job.witness import Witness
from zraft.simulation.plan import draw
from zraft.simulation.run import run
from zraft.simulation.run_checker import RunChecker
from zraft.simulation.violation import Violation


def history(cluster, *nodes):
    return job_runs([each for id in nodes or cluster.nodes for each in cluster.nodes[id].event_file.events])


def job_after(harm):
    """Return a cluster whose job has been harmed on its node, and has run again since."""
    trial = started()
    trial.expect_ok()
    (holder,) = trial.simulation.leaders()
    harm(holder)
    trial.simulation.run_for(15_000)
    return trial.simulation


def kill(process):
    process.node.kill()


def cut_power(process):
    process.node.lose_power("lose_all")


@pytest.mark.parametrize(
    ("harm", "ending", "is_over"),
    [(kill, "node_died", True), (cut_power, "node_died", False), (lambda each: each.stop(), "shutdown", True)],
)
def test_returning_node_knows_as_much_as_a_real_one(harm, ending, is_over):
    cluster = job_after(harm)
    cluster.context.runs.check()
    first = history(cluster)[0]
    assert (first.ending, first.is_over) == (ending, is_over)
    assert cluster.context.checker.checked["H1"] == 8 and cluster.context.checker.checked["H2"] == 4


@pytest.mark.parametrize(("after_ms", "is_kept"), [(900, False), (1_100, True)])
def test_power_cut_loses_the_events_of_the_last_second(after_ms, is_kept):
    cluster = started().simulation
    assert cluster.run_until(lambda: history(cluster), 10_000)
    (holder,) = cluster.leaders()
    cluster.run_for(after_ms)
    cut_power(holder)
    assert bool(history(cluster, holder.id)) is is_kept


def test_run_that_counts_until_its_node_returns_is_found(monkeypatch):
    def observe_late(recorder, events, life):
        for event in events:
            recorder.own.observe(event, event.at_ms + 100)

    monkeypatch.setattr(RunRecorder, "observe_late", observe_late)
    with pytest.raises(Violation, match="H1 .* ends 100 ms late"):
        job_after(kill).context.runs.check()


def test_outage_that_a_wrong_clock_hides_is_found(monkeypatch):
    read_clock = Witness.read_clock
    monkeypatch.setattr(Witness, "read_clock", lambda self, node, skew_ms, now: read_clock(self, node, 10**7, now))

    def lose(process):
        process.node.stays_down = True
        cut_power(process)

    with pytest.raises(Violation, match="H2 .* is listed as 0 ms"):
        job_after(lose).context.runs.check()


@pytest.mark.parametrize("mode", ["service", "oneshot"])
@pytest.mark.parametrize("is_host_frozen", [False, True])
def test_freeze_within_the_grace_period_counts_only_if_the_job_has_run(mode, is_host_frozen):
    cluster, holder, _ = serving(leader_mode=mode, grace_ms=5_000, faults={})
    cluster.context.healed = True  # So that the service does not exit.
    if mode == "oneshot":
        assert cluster.run_until(lambda: history(cluster, holder.id)[-1:] and history(cluster)[-1].ready_ms, 60_000)
    cluster.run_for(2_000)
    holder.paused = True
    if is_host_frozen:
        holder.guard.sleep()
    cluster.run_for(4_000)
    holder.guard.wake()
    holder.resume()
    cluster.run_for(20_000)
    cluster.context.runs.check()
    assert history(cluster)[0].is_estimated is is_host_frozen


def test_each_cluster_of_a_seed_has_its_history_checked(monkeypatch):
    checked = []
    monkeypatch.setattr(RunChecker, "check", lambda checker: checked.append(id(checker)))
    assert not run(replace(draw(0), faults={"failed_stop": 1e12}, events=200)).violation
    assert len(set(checked)) == 2
