"""The text about the faults of a node."""

import pytest

from zraft.wire.fitness import Condition, fault_of


@pytest.mark.parametrize(
    ("node", "terse"),
    [
        (Condition(), ""),
        (
            Condition(check_failure="timeout", follower_failure="signal 9"),
            "health check fails: timeout, and its follower hook failed (signal 9)",
        ),
        (
            Condition(job_failure="no file", check_failure="timeout"),
            "it cannot start the job: no file, and its health check fails: timeout",
        ),
    ],
)
def test_terse_fault_lacks_only_a_leading_its(node: Condition, terse: str) -> None:
    assert fault_of(node, is_terse=True) == terse
    assert fault_of(node).removeprefix("its ") == terse
