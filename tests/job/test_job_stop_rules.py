"""When `job stop` and `job start` stop waiting, and what they say."""

import pytest
from msgspec.structs import replace

from tests.replica import job_situations as situations
from zraft.admin.job import polling, start
from zraft.admin.job.remains import remains
from zraft.admin.job.start import StartWait
from zraft.admin.job.stop import CLEANUP_PATIENCE_S, ProofWait
from zraft.admin.observe.findings import Level
from zraft.admin.observe.verdict import judge
from zraft.client.observe.ready_wait import await_run, drain_notes
from zraft.errors import ZraftError
from zraft.job.state.job_state import job_state
from zraft.wire.job_stop import Awaits, StopView


def stop(awaits, number=3):
    return StopView(number, 0, 0, "", awaits, "n1", left_ms=90_000)


def waiting(notes=None, *, covers_lease=False):
    return ProofWait(60, ([] if notes is None else notes).append, facts, covers_lease=covers_lease)


@pytest.mark.parametrize("awaits", [*Awaits, "what a later version awaits"])
def test_only_a_proof_ends_the_wait(awaits):
    wait = waiting()
    assert wait.take(stop(awaits), 0) is None
    assert wait.take(stop(None), 1) == (stop(None), [], [])


def test_timeout_says_that_the_stop_stands():
    """An error left it open whether the resource was disabled in ClusterLabs/pcs#107."""
    with pytest.raises(ZraftError, match="recorded but not yet proved.*n1"):
        waiting().take(stop(Awaits.LEASE), 60)


def test_default_timeout_covers_the_lease_once():
    notes = []
    wait = waiting(notes, covers_lease=True)
    assert wait.take(stop(Awaits.LEASE), 0) is wait.take(stop(Awaits.LEASE), 149) is None
    assert len(notes) == 1 and "script lease" in notes[0]
    with pytest.raises(ZraftError):
        wait.take(stop(Awaits.LEASE), 150)


@pytest.mark.parametrize("later", [None, stop(None, number=7)])
def test_start_in_between_fails_the_stop(later):
    wait = waiting()
    wait.take(stop(Awaits.LEASE), 0)
    with pytest.raises(ZraftError, match="has ended this stop"):
        wait.take(later, 1)


@pytest.mark.parametrize("awaits", [Awaits.REPAIR, Awaits.REPORT])
def test_missing_cleanup_names_its_node_before_the_timeout(awaits):
    wait = waiting()
    wait.take(stop(awaits), 0)
    assert wait.take(stop(Awaits.CLEANUP), CLEANUP_PATIENCE_S) is None, "a retry may finish"
    with pytest.raises(ZraftError, match="may still run on n1"):
        wait.take(stop(awaits), CLEANUP_PATIENCE_S)


def test_process_that_cannot_be_killed_is_not_blamed_on_the_follower_hook():
    wait = ProofWait(60, print, lambda: facts(has_unfinished_run=True), covers_lease=False)
    failed = replace(stop(Awaits.REPAIR), node="n2")
    wait.take(failed, 0)
    with pytest.raises(ZraftError, match="but the job has not ended on n2"):
        wait.take(failed, CLEANUP_PATIENCE_S)


def facts(silent=(), **condition_of_n2):
    statuses = situations.stopped()
    changed = replace(statuses["n2"], condition=replace(statuses["n2"].condition, **condition_of_n2))
    return job_state(statuses | {"n2": changed} | dict.fromkeys(silent)).facts


@pytest.mark.parametrize(
    "report",
    [
        {"cleanup": "owed"},
        {"cleanup": "failed", "owes_cleanup": True},
        {"cleanup": "failed", "is_cleanup_stuck": True},
        {"cleanup": "", "has_unfinished_run": True},
    ],
)
def test_present_report_beats_a_recorded_proof(report):
    """A failed stop command still gave exit code 0 in systemd/systemd#6478."""
    wait = ProofWait(60, print, lambda: facts(**report), covers_lease=False)
    assert wait.take(stop(None), 0) is None, "the node gets a moment"
    with pytest.raises(ZraftError, match="stop is recorded, but .* on n2"):
        wait.take(stop(None), CLEANUP_PATIENCE_S)


@pytest.mark.parametrize(
    ("report", "kind"),
    [
        ({"silent": ["n2"]}, "silent"),
        ({"cleanup": "failed"}, "follower_failed"),
        ({"cleanup": "", "lacks_cleanup": True, "owes_cleanup": True}, "no_follower_script"),
    ],
)
def test_doubt_does_not_fail_the_stop(report, kind):
    stopped = ProofWait(60, print, lambda: facts(**report), covers_lease=False).take(stop(None), 0)
    assert [(each.node, each.kind) for each in stopped.doubts] == [("n2", kind)]


def test_silent_node_is_no_doubt_for_a_plain_job():
    statuses = situations.stopped()
    bare = {
        name: replace(each, condition=replace(each.condition, cleanup="", runs=None)) for name, each in statuses.items()
    }
    assert [*remains(job_state(bare | {"n2": None}).facts)] == []


def test_stop_does_not_lower_the_verdict_on_a_stuck_cleanup():
    statuses = facts(is_cleanup_stuck=True, to_repair="/srv/1/stop.sh").nodes.known
    verdict = judge(statuses)
    assert verdict.level is Level.FAILING
    assert "may still run on n2" in verdict.advice and "/srv/1/stop.sh" in verdict.advice
    assert job_state(statuses).phase == "stopped"


def test_start_watches_a_new_run_but_not_one_that_was_there():
    running = situations.running()
    wait = StartWait(0, 60, None, print)
    assert wait.take(running, 3) is None
    assert wait.take(running, 6).node == "n1"
    assert StartWait(0, 60, None, print).take(running, 0).node == "n1"


@pytest.mark.parametrize(
    ("situation", "now", "text"),
    [
        (situations.crashed, 1, "failed on n1"),
        (situations.stopped, 1, "stopped the job"),
        (situations.cut, 60, "timeout"),
    ],
)
def test_start_fails_without_a_ready_run(situation, now, text):
    with pytest.raises(ZraftError, match=text):
        StartWait(0, 60, None, print).take(situation(), now)


@pytest.mark.parametrize(
    ("before", "words"), [(situations.stopped, "the stop has ended, but "), (situations.crashed, "")]
)
def test_failed_start_speaks_of_a_stop_only_if_there_was_one(monkeypatch, before, words):
    monkeypatch.setattr(start, "ask_all", lambda config: (config, before()))
    monkeypatch.setattr(polling, "ask_all", lambda config: (config, situations.crashed()))
    for name in ("_check_leaders_files", "reread_everywhere", "set_stopped"):
        monkeypatch.setattr(start, name, lambda *given, **named: [])
    with pytest.raises(ZraftError, match=f"^{words}the job failed on n1"):
        start.start_job(None, 60, None, print)


def test_no_command_waits_for_a_stopped_job():
    looks = [situations.stopped()]
    run, statuses = await_run(looks.pop, 0, float("inf"), "n1")
    assert run.is_stopped and "zraft job start" in run.text
    assert [*drain_notes("n1", run, statuses)] == []


def test_watch_of_a_healthy_start_is_no_note():
    notes, steps = [], []
    StartWait(0, 60, None, notes.append, progress=steps.append).take(situations.running(), 1_000)
    assert not notes and ["watches the new run" in each for each in steps] == [True]
