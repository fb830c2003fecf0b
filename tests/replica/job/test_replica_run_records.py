"""What nodes record of the runs of the job, in virtual time."""

import pytest
from msgspec.structs import replace

from tests.job.history_events import runs_of
from tests.replica.virtual_environment import Clock
from tests.replica.virtual_service import FAILS, Service
from zraft.admin.job.run_words import why_ended
from zraft.cli.job.history import table
from zraft.config.job.definition import Mode
from zraft.job.state.own_runs import OwnRuns
from zraft.monitor.timeline import happenings
from zraft.replica.job.run_recorder import RunRecorder
from zraft.replica.job.witness import REWRITE_MS, Witness
from zraft.wire.endings import Ending
from zraft.wire.event_types import HookEvent
from zraft.wire.requests import HooksPause, JobStopRequest
from zraft.wire.run_record import RunRecord
from zraft.wire.script_lease import Notice

BEGIN_MS = 1_200_000_000


@pytest.fixture(autouse=True)
def ahead_ms(monkeypatch):
    """How far the clock of each node is ahead."""
    ahead = {}
    monkeypatch.setattr(Clock, "wall_ms", lambda clock: BEGIN_MS + int(clock.now_ms()) + ahead.get(clock.node, 0))
    return ahead


class Job(Service):
    """A job that has run on n1 for five seconds."""

    def __init__(self, *priorities, **options):
        super().__init__(*priorities or (10, 1, 1), **options)
        self.served_by("n1")
        self.run(5_000)

    def events_of(self, *nodes):
        return [event for node in nodes or self.ids for event in self[node].events]

    def runs(self, *nodes):
        """Return the runs of this test, as these nodes have recorded them."""
        runs = runs_of(self.events_of(*nodes))
        return runs[next(at for at, run in enumerate(runs) if run.node == "n1") :]

    def moves(self):
        """Wait until the job is ready on another node; return when it has started."""
        self.until(lambda: set(self.holders()) - {"n1"}, "the job moves", 20_000)
        started = self.now
        self.run(2_000)
        return started


@pytest.mark.parametrize("skewed", ["n1", "n2", "n3"])
@pytest.mark.parametrize("skew_ms", [0, -60_000, 60_000])
def test_survivors_bound_the_outage_after_a_power_cut(ahead_ms, skewed, skew_ms):
    ahead_ms[skewed] = skew_ms
    job = Job()
    job["n1"].kill()
    lost_at = job.now
    outage_ms = job.moves() - lost_at
    lost, _ = job.runs("n2", "n3")
    assert (lost.ending, lost.is_estimated, lost.is_skew_unknown) == (Ending.HOST_LOST, True, False)
    assert outage_ms - 100 <= lost.gap_ms <= outage_ms + 1_200


def test_time_without_a_quorum_is_an_outage_although_the_next_node_has_heard_nothing(ahead_ms):
    """Nomad too dates the end of a lost allocation from when a server notices it."""
    ahead_ms["n2"] = -60_000
    job = Job(10, 5, 0)
    job["n2"].kill()
    job["n1"].kill()
    lost_at = job.now
    job["n2"].events.clear()
    job.run(60_000)
    job.boot("n2")
    outage_ms = job.moves() - lost_at
    assert outage_ms - 100 <= job.runs("n2", "n3")[0].gap_ms <= outage_ms + 1_200
    assert any(
        f"down for at most {round(outage_ms, -4) // 10_000:.0f}" in line.text
        for line in happenings(job.events_of("n2", "n3"))
    )


def test_lone_survivor_writes_what_it_has_heard():
    job = Job()
    for node in ("n1", "n2"):
        job[node].kill()
    lost_ms = BEGIN_MS + job.now
    job.run(3_000)
    assert 0 <= lost_ms - job.runs("n3")[0].until_ms <= 1_200


def test_survivors_write_that_the_guard_has_proved_the_death_of_the_node():
    job = Job()
    claim = next(order for order in job["n1"].guard.orders if order.get("event") == "leader")["script_lease"]
    job["n1"].kill()
    job["n2"].hear("n1", Notice(claim["term"], bytes.fromhex(claim["died"]), ("n2",)))
    job.moves()
    assert job.runs("n2")[0].ending == Ending.NODE_DIED


def returned(rebooted_term):
    """Return the recorder of a node whose last process has left a run open."""
    node = Job()["n2"]
    node.scheduler.settings = replace(node.scheduler.settings, rebooted_term=rebooted_term)
    placement = node.replica.placement
    earlier = [replace(OPEN, node="n2"), replace(OPEN, term=2)]
    return RunRecorder(node.replica.raft, node.scheduler, placement.planned_stop, node.replica._environment, earlier)


@pytest.mark.parametrize(("rebooted_term", "ending"), [(0, Ending.NODE_DIED), (1, Ending.HOST_LOST)])
def test_returning_node_closes_its_run_and_keeps_the_bound(rebooted_term, ending):
    (run,) = returned(rebooted_term).own.newest
    assert (run.ending, run.is_over) == (ending, False)


@pytest.mark.parametrize(("life", "known"), [("of the job", (900, True)), ("later", (0, False))])
def test_only_the_guard_that_had_the_job_makes_its_end_exact(life, known):
    recorder = returned(0)
    cleanup = HookEvent(hook="", seq=2, event="follower", term=1, state="started", by_guard=True, life=life, at_ms=900)
    recorder.observe_late([cleanup], "of the job")
    assert (recorder.own.newest[-1].until_ms, recorder.own.newest[-1].is_over) == known


def test_partitioned_node_tells_the_exact_end_after_its_return():
    job = Job()
    job.isolate("n1")
    job.moves()
    assert job.runs("n2", "n3")[0].is_estimated
    job.heal()
    job.run(2_000)
    cut = job.runs("n2", "n3")[0]
    assert (cut.ending, cut.is_estimated) == (Ending.CUT_OFF, False)


def test_node_that_shuts_down_tells_the_others_without_a_heartbeat():
    job = Job()
    node = job["n1"]
    node.replica.placement.expect_stop()
    node.replica.stop_hooks()
    node.turn()
    node.kill()
    job.moves()
    ended = job.runs("n2")[0]
    assert (ended.ending, ended.is_estimated) == (Ending.SHUTDOWN, False)


@pytest.mark.parametrize(
    ("act", "reason"),
    [
        (lambda job: job.drain("n1"), "n1 was drained"),
        (lambda job: job["n1"].set_check(**FAILS), "health check failed (exit code 1)"),
        (lambda job: job.call(job.led(), JobStopRequest(0, True, "migration")), "stopped by command (migration)"),
        (lambda job: job["n1"].replica.placement.restart_script(), "restarted by command"),
    ],
)
@pytest.mark.parametrize("is_pair", [False, True])
def test_node_says_why_it_has_ended_its_run(act, reason, is_pair):
    job = Job(mode=Mode.ONESHOT if is_pair else Mode.SERVICE)
    if is_pair:
        job["n1"].guard.leader_ends(0)
        job.run(100)
    act(job)
    job.run(3_000)
    assert why_ended(job.runs()[0]) == reason


def test_failing_check_is_not_blamed_for_another_end():
    """HubSpot/Singularity#934 showed a message on the check for tasks that had ended otherwise."""
    job = Job(10, 0, 0)
    job["n1"].set_check(**FAILS)
    job.call(job.led(), JobStopRequest(0, True, ""))
    job.run(1_000)
    assert job.runs()[0].ending == Ending.STOPPED


def test_failing_check_is_an_outage_although_the_job_stays():
    job = Job(10, 0, 0)
    job["n1"].set_check(**FAILS)
    job.run(30_000)
    _, lines = table(runs_of(job.events_of(), job.statuses()))
    assert lines[-1].cells[-1] == "(still running); its health check fails"
    job["n1"].set_check()
    job.run(2_000)
    failed, recovered = job.runs("n2")
    assert (why_ended(failed), recovered.is_running) == ("health check failed (exit code 1)", True)
    assert failed.down_ms == pytest.approx(30_000, abs=100)


def test_outage_begins_when_the_check_has_last_passed():
    job = Job()
    passed_at = job.now
    job.run(2_000)
    job["n1"].set_check(passed_at=passed_at)
    job.run(2_000)
    job["n1"].set_check(passed_at=passed_at, **FAILS)
    job.moves()
    assert 4_000 <= job.runs()[0].gap_ms <= 5_000


def test_run_outlasts_the_leadership_in_a_pause():
    job = Job()
    job.call(job.led(), HooksPause(0, True))
    job.isolate("n1")
    job.run(10_000)
    job.heal()
    job.run(2_000)
    assert [run.is_running for run in job.runs()] == [True]
    job.call(job.led(), HooksPause(0, False))
    job.run(5_000)
    first = job.runs()[0]
    assert first.ending == Ending.RESUMED and first.duration_ms > 17_000 and first.gap_ms < 1_000


def test_job_with_a_check_is_ready_only_once_that_has_passed():
    job = Job(10, 0, 0, checks={"n1": {"round_ms": 1_000, "is_unproven": True, "is_starting": True}})
    assert job.runs()[0].ready_ms is None
    job["n1"].set_check(round_ms=1_000)
    (run,) = job.runs()
    assert run.ready_ms - run.started_ms > 5_000


def test_key_with_a_prefix_sees_no_record():
    replica = Job()["n1"].replica
    assert replica.status().condition.own_runs and not replica.status(with_private=False).condition.own_runs


OPEN = RunRecord(node="n1", term=1, seq=1, started_ms=0, until_ms=0)


def test_witness_writes_only_news_and_that_not_at_once():
    written = []
    witness = Witness(written.append)
    for second in range(2 * REWRITE_MS // 1_000):
        witness.heard([replace(OPEN, until_ms=second * 1_000)], second * 1_000, second * 1_000 + 7)
        assert witness.due_at > second * 1_000
        if witness.due_at < second * 1_000 + 1_000:
            witness.write()
    assert [(run.until_ms, run.skew_ms) for run in written] == [(0, None), (1_000, 7), (REWRITE_MS, 7)]


def test_witness_keeps_the_end_if_an_older_heartbeat_arrives_later():
    written = []
    witness = Witness(written.append)
    ended = replace(OPEN, until_ms=5, ending="crash", is_over=True)
    for run in (ended, replace(OPEN, until_ms=9)):
        witness.heard([run], 0, 0)
    witness.write()
    assert written == [ended]


def test_old_heartbeats_that_a_frozen_node_finds_do_not_pass_for_another_clock():
    written = []
    witness = Witness(written.append)
    for second in range(100):
        read_ms = second * 1_000 if second < 5 else 160_000
        witness.heard([replace(OPEN, until_ms=second * 1_000)], read_ms, read_ms + 7)
    witness.write()
    assert written[-1].skew_ms == 7


def own_run():
    own = OwnRuns("n1", lambda plan: (Ending.CUT_OFF, ""), [OPEN])
    own.unseen_ms_max = 7_000
    own.seen(10_000, is_up=True)
    return own


@pytest.mark.parametrize(("at_ms", "known"), [(16_000, (16_000, True)), (70_000, (10_000, False))])
def test_time_in_which_the_whole_host_was_frozen_does_not_count(at_ms, known):
    own = own_run()
    own.observe(HookEvent(hook="", seq=1, event="leader", term=1, state="killed", reason="deadline"), at_ms)
    assert (own.newest[-1].until_ms, own.newest[-1].is_over) == known


def test_lost_daemon_ends_the_run_although_the_node_gives_it_up_later():
    own = own_run()
    for at_ms in (10_400, 11_000, 15_000):
        own.seen(at_ms, is_up=False)
    own.give_up(15_500)
    assert (own.newest[-1].until_ms, own.newest[-1].is_over) == (10_400, True)
