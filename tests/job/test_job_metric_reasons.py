"""The label ``reason`` of the job's metrics has the values of 0.18, whatever the displays say."""

import pytest
from msgspec.structs import replace

from tests.replica import job_situations as situations
from zraft.gateway.metrics import _from_service
from zraft.job.state.job_state import Cause, Fault, job_state
from zraft.job.state.job_words import explain
from zraft.job.state.metric_reasons import reason_of
from zraft.wire.power_off import HolderState, PowerOffView
from zraft.wire.voter_count import voter_count

RELEASED = {
    Cause.STOPPED: "the job is stopped",
    Cause.RUN_FAILED: "the leader script fails on n2 n3: exit code 3.",
    Cause.ADDRESS_CONTESTED: "n1 has 10.0.0.9, and another host answers for it too.",
    Cause.LINK_DOWN: "the leader n1 cannot hold its floating IP: eth0 is down.",
    Cause.ADDRESS_MISSING: "the leader script runs on n1, but 10.0.0.9 is not there.",
    Cause.CHECK_FAILS: "the health check fails on the leader n1: it timed out.",
    Cause.CHECK_NOT_RECOVERED: "the health check has failed on n2, and has not passed on the new leader n1 yet.",
    Cause.SILENT_IN_PAUSE: "scripts are paused, and n1, which had the leader script, does not answer.",
    Cause.FAILED_IN_PAUSE: "scripts are paused, and the leader script has failed on n1.",
    Cause.ENDED_IN_PAUSE: "scripts are paused, and the leader script has stopped on n1.",
    Cause.NO_FIT_NODE: "no node may run the leader script.",
    Cause.CRASH_LOOP: "the leader script is in a crash loop.",
    Cause.CLEANUP_STUCK: "the follower script keeps failing on the former leader n1: signal 9.",
    Cause.FINISHING: "the job is finishing on n1",
    Cause.NO_LEADER: "the leader script runs nowhere",
    Cause.LEADER_LACKS_JOB: "the leader script of n2 n3 runs nowhere, since n1 has none",
    Cause.LEADER_LACKS_ADDRESS: "the leader n1 lacks the floating IP 10.0.0.9",
    Cause.DAEMON_LOOP: "the leader script keeps exiting with 0 on n1 and leaving processes, which zraft ends",
    Cause.SLOW_START: "the leader script is not ready on n1",
    Cause.UNBOUNDED_LEASE: "the leader script may still run on n1",
    Cause.SLOW_HANDOVER: "the leader script runs nowhere",
    Cause.LOST_PROCESSES: "the job may be down, since all processes that the leader hook started on n1 are gone",
    Cause.UNWATCHED_DAEMON: "the leader script has put itself into the background on n1, so zraft cannot watch it",
    Cause.NO_STANDBY: "no other node has the leader script and could take over",
    Cause.TAKEOVER_BLOCKED: "the job cannot start, since the follower hook fails on n1.",
    Cause.POWER_OFF_FAILED: "the job waits for the power-off of n1, which fails.",
}


@pytest.fixture(scope="module")
def statuses():
    return situations.stopped()


def job_with(cause, statuses, *, is_holder=False):
    failures = {"link_failure": "eth0 is down", "check_failure": "it timed out"}
    own = statuses["n1"]
    condition = replace(own.condition, is_holder=is_holder, follower_failure="signal 9", **failures)
    changed = replace(own, condition=condition, script=replace(own.script, ending="exit code 3"))
    job = job_state(statuses | {"n1": changed})
    facts = job.facts._replace(runs=dict.fromkeys(statuses, job.facts.runs["n1"]))
    holder = PowerOffView("n1", HolderState.STOP_FAILED, "signal 9")
    facts = facts._replace(lease=replace(facts.lease, power_off=holder))
    return job._replace(facts=facts, fault=Fault(cause, "n1", ("n2", "n3"), "10.0.0.9"))


@pytest.mark.parametrize("cause", Cause)
def test_label_keeps_its_spelling_and_the_display_has_the_new_words(cause, statuses):
    job = job_with(cause, statuses)
    assert reason_of(job) == RELEASED[cause]
    line = explain(job).line
    assert "leader script" not in line and "follower script" not in line


def test_variants_of_labels_keep_their_spelling(statuses):
    holder = job_with(Cause.CLEANUP_STUCK, statuses, is_holder=True)
    assert reason_of(holder) == "the follower script has not stopped an earlier release on n1."
    everywhere = holder._replace(fault=Fault(Cause.RUN_FAILED, "n1", ("n1", "n2", "n3")))
    assert reason_of(everywhere) == "the leader script fails on every node: exit code 3."
    one_down = job_with(Cause.NO_LEADER, statuses | {"n2": None})
    assert reason_of(one_down) == "the leader script runs on no node that answers"


@pytest.mark.parametrize(
    ("situation", "metric", "reason"),
    [
        (situations.crashed, "zraft_service_failing", "the leader script fails on n1: exit code 1."),
        (situations.cut, "zraft_service_degraded", "the leader script runs nowhere"),
        (situations.running, "zraft_service_failing", ""),
    ],
)
def test_metric_has_the_label(situation, metric, reason):
    families = {each.name: each for each in _from_service(voter_count(situation()))}
    assert [(each.labels, each.value) for each in families[metric].samples] == [({"reason": reason}, bool(reason))]
