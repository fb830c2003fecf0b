"""The progress of a new member."""

from types import SimpleNamespace

import pytest

from zraft.cluster.resize import progress
from zraft.wire.requests import Member, Members

LEAPT = 1_798_596_562_964_181


@pytest.mark.parametrize(
    ("index", "line"), [(0, "n4 has no log entries yet"), (LEAPT - 7, "n4 lacks 7 of the leader's log entries")]
)
def test_progress_after_a_recovery_takes_no_index_for_a_count(index: int, line: str) -> None:
    known = Members(
        "n1", LEAPT, LEAPT, False, (Member("n4", "learner", False, "auto", None, index, True, False, None),)
    )
    assert next(progress(SimpleNamespace(members=SimpleNamespace(list=lambda: known)), ["n4"], 1)) == line
