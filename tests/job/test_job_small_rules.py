"""Single rules for shell lines and for advice."""

import pytest
from msgspec.structs import replace

from tests.replica import job_situations as situations
from tests.support.statuses import status
from zraft.job.shell_words import wrapped_command
from zraft.job.state.job_state import job_state
from zraft.job.state.job_words import explain
from zraft.job.state.standbys import unfit_nodes
from zraft.wire.fitness import Condition
from zraft.wire.voter_count import voter_count


def test_wrapper_with_unusual_options_is_not_followed():
    assert wrapped_command("timeout", ["60", "./job"]) == ["./job"]
    assert wrapped_command("timeout", ["-k", "5", "60", "./job"]) == []


def test_advice_for_a_failed_run_names_a_drained_node():
    statuses = {name: each and replace(each, drained=("n3",)) for name, each in situations.crashed().items()}
    words = explain(job_state(statuses))
    assert words is not None and "n3 is drained. Run: zraft member undrain n3" in words.advice


@pytest.mark.parametrize(
    ("priority", "has_job", "found"),
    [(0, True, ["n1 leads only until another node can: it has priority 0."]), (0, False, []), (1, True, [])],
)
def test_tie_breaker_that_leads_is_reported_only_if_there_is_a_job(priority, has_job, found):
    condition = Condition(priority=priority, has_job=has_job)
    leader = replace(status("n1", "leader", 1, "n1"), voters=["n1"], condition=condition)
    assert unfit_nodes(voter_count({"n1": leader}), leader) == found
