"""Single rules for shell lines and for advice."""

from msgspec.structs import replace

from tests.replica import job_situations as situations
from zraft.job.shellwords import wrapped_command
from zraft.job.state.jobstate import job_state
from zraft.job.state.jobwords import explain


def test_wrapper_with_unusual_options_is_not_followed():
    assert wrapped_command("timeout", ["60", "./job"]) == ["./job"]
    assert wrapped_command("timeout", ["-k", "5", "60", "./job"]) == []


def test_advice_for_a_failed_run_names_a_drained_node():
    statuses = {name: each and replace(each, drained=("n3",)) for name, each in situations.crashed().items()}
    words = explain(job_state(statuses))
    assert words is not None and "n3 is drained. Run: zraft member undrain n3" in words.advice
