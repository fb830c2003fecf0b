"""What the state, the waits and the histories say about a job that finishes for a planned stop."""

from types import SimpleNamespace

import pytest

from tests.job.history_events import runs_of
from tests.replica.finishing_situations import draining, exited, later, stopping, with_stop_grace, without_successor
from zraft.admin.job.run_words import why_ended
from zraft.admin.observe.findings import Level
from zraft.admin.observe.verdict import judge
from zraft.cli.job import status
from zraft.client.observe.finish_watch import OBSTACLE_S, FinishWatch
from zraft.client.observe.leader_periods import leader_periods
from zraft.client.observe.ready_wait import awaited_run
from zraft.gateway.ui.scene import script_state
from zraft.hooks.running.guard_reports import Stuck
from zraft.job.state.finishing import finishing_sentence
from zraft.job.state.job_state import job_state
from zraft.wire.requests import JobStopRequest
from zraft.wire.script_lease import Finishing


def watching(service):
    notes = []
    watch = FinishWatch(notes.append)
    watch.take(service.statuses(), 0)
    return watch, notes


def endings(service):
    return [why_ended(run) for run in runs_of(service["n1"].events) if run.node == "n1"]


def test_sentence_tolerates_an_unknown_cause():
    assert finishing_sentence("n1", Finishing("new", 1_900, 2_500)).endswith("before a planned stop: 1 s of 2.5 s")


def test_verdict_is_degraded_only_after_the_time_of_a_handover():
    service = draining()
    assert [judge(later(service, span_ms)).level for span_ms in (0, 3_000)] == [Level.OK, Level.DEGRADED]


@pytest.mark.parametrize(("plan", "phase", "cause"), [(draining, "waiting", "drain"), (stopping, "stopped", "stop")])
def test_json_page_and_wait_show_the_progress(plan, phase, cause):
    statuses = later(plan())
    keys = status.as_keys(status.Report(job_state(statuses)))
    assert (keys["phase"], keys["finishing"]["node"], keys["finishing"]["cause"]) == (phase, "n1", cause)
    rows = [SimpleNamespace(name=name, state="up", status=each) for name, each in statuses.items()]
    awaited = awaited_run(statuses, 0)
    assert not awaited.is_stopped
    for text in (keys["message"], script_state(rows)[1], awaited.text):
        assert f"job is finishing on n1 before a {cause}: 4 s of 300 s" in text


def test_watch_notes_only_progress_if_the_job_finishes():
    service = draining()
    watch, notes = watching(service)
    for second in (5, 10):
        watch.take(later(service, 5_000), second)
    watch.take(exited(service).statuses(), 11)
    assert [note.rpartition(": ")[2] for note in notes] == ["0 s of 300 s", "10 s of 300 s"]
    assert endings(service) == ["n1 was drained"]


def test_expired_grace_is_reported_although_the_next_run_has_started():
    service = with_stop_grace(6_000)
    service["n1"].replica.placement.restart_script()
    watch, notes = watching(service)
    service.run(6_000)
    watch.take(exited(service).statuses(), 7)
    assert notes[1:] == ["the job was killed on n1 at the end of its stop grace of 6 s"]
    assert endings(service) == ["restarted by command (killed at the end of its stop grace)", ""]


def test_fault_is_reported_instead_of_the_plan():
    service = without_successor()
    watch, notes = watching(service)
    service["n1"].set_check(link_failure="eth1 is down")
    watch.take(later(service, 100), 1)
    assert "a fault cut the stop short" in notes[-1]
    assert endings(service) == ["n1 could not keep the job (a fault cut the planned stop short)"]


def test_watch_gives_up_once_the_job_has_finished_without_a_successor():
    service = without_successor()
    watch, _ = watching(service)
    watch.take(service.statuses(), 100)
    watch.take(exited(service).statuses(), 101)
    assert not watch.obstacle
    watch.take(service.statuses(), 101 + OBSTACLE_S)
    assert watch.obstacle.endswith("Run: zraft member undrain n1")


@pytest.mark.parametrize(
    ("is_called_off", "of_term", "of_run"),
    [(False, "job stopped", "stopped by command (migration)"), (True, "", "restarted, since a stop was called off")],
)
def test_stop_ends_the_leadership_only_with_the_run(is_called_off, of_term, of_run):
    service = stopping()
    node = service["n1"]
    term = node.term

    def why():
        return next(each.why for each in leader_periods([], node.events) if each.term == term)

    assert not why()
    if is_called_off:
        service.call(node, JobStopRequest(0, False))
    exited(service)
    assert (why(), endings(service)[0]) == (of_term, of_run)


def test_shutdown_does_not_wait_for_a_job_that_has_survived_sigkill():
    node = with_stop_grace()["n1"]
    assert node.replica.placement.finish_before_shutdown()
    node.replica.guard_reported(Stuck(seq=node.scheduler.runs.leader_run, pids=[7]))
    node.turn()
    assert not node.replica.placement.finish_before_shutdown()
