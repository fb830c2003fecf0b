"""When `job stop` and `job start` stop waiting, and what they say."""

import pytest
from msgspec.structs import replace

from tests.replica import job_situations as situations
from zraft.client.admin.jobstart import StartWait
from zraft.client.admin.jobstop import CLEANUP_PATIENCE_S, ProofWait, silent_nodes_warning
from zraft.client.observe.jobstate import job_state
from zraft.client.observe.readywait import await_run, drain_notes
from zraft.errors import ZraftError
from zraft.wire.jobstop import Awaits, StopView


def stop(awaits, number=3):
    return StopView(number, 0, 0, "", awaits, "n1", left_ms=90_000)


def waiting(notes=None, *, covers_lease=False):
    return ProofWait(60, ([] if notes is None else notes).append, covers_lease=covers_lease)


@pytest.mark.parametrize("awaits", [*Awaits, "what a later version awaits"])
def test_only_a_proof_ends_the_wait(awaits):
    wait = waiting()
    assert wait.take(stop(awaits), 0) is None
    assert wait.take(stop(None), 1) == stop(None)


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


def test_silent_node_is_named_only_if_there_is_a_follower_script():
    statuses = situations.running()
    assert silent_nodes_warning(job_state(statuses)) == ""
    assert silent_nodes_warning(job_state(statuses | {"n2": None})).startswith("n2 did not answer")
    bare = {name: replace(each, condition=replace(each.condition, cleanup="")) for name, each in statuses.items()}
    assert silent_nodes_warning(job_state(bare | {"n2": None})) == ""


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


def test_no_command_waits_for_a_stopped_job():
    looks = [situations.stopped()]
    run, statuses = await_run(looks.pop, 0, float("inf"), "n1")
    assert run.is_stopped and "zraft job start" in run.text
    assert [*drain_notes("n1", run, statuses)] == []
