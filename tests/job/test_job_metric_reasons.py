"""The label ``reason`` of the job's metrics names the fault in a few words."""

import pytest
from msgspec.structs import replace

from tests.replica import job_situations as situations
from zraft.gateway.metrics import _from_service
from zraft.job.state.cause_words import reason_of
from zraft.job.state.job_state import Cause, Fault, job_state
from zraft.job.state.job_words import explain
from zraft.wire.power_off import HolderState, PowerOffView
from zraft.wire.voter_count import voter_count


@pytest.fixture(scope="module")
def statuses():
    return situations.stopped()


def job_with(cause, statuses):
    failures = {"link_failure": "eth0 is down", "check_failure": "it timed out"}
    own = statuses["n1"]
    condition = replace(own.condition, is_holder=False, follower_failure="signal 9", **failures)
    changed = replace(own, condition=condition, script=replace(own.script, ending="exit code 3"))
    job = job_state(statuses | {"n1": changed})
    facts = job.facts._replace(runs=dict.fromkeys(statuses, job.facts.runs["n1"]))
    holder = PowerOffView("n1", HolderState.STOP_FAILED, "signal 9")
    facts = facts._replace(lease=replace(facts.lease, power_off=holder))
    return job._replace(facts=facts, fault=Fault(cause, "n1", ("n2", "n3"), "10.0.0.9"))


@pytest.mark.parametrize("cause", Cause)
def test_label_and_display_use_the_words_of_the_manual(cause, statuses):
    job = job_with(cause, statuses)
    assert reason_of(job)
    for text in (reason_of(job), explain(job).line):
        assert "leader script" not in text and "follower script" not in text


@pytest.mark.parametrize(
    ("situation", "metric", "reason"),
    [
        (situations.crashed, "zraft_service_failing", "job failed on n1"),
        (situations.cut, "zraft_service_degraded", "job is waiting to start"),
        (situations.running, "zraft_service_failing", ""),
    ],
)
def test_metric_has_the_label(situation, metric, reason):
    families = {each.name: each for each in _from_service(voter_count(situation()))}
    assert [(each.labels, each.value) for each in families[metric].samples] == [({"reason": reason}, bool(reason))]
