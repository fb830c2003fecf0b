"""What a removal says about the voters that may still fail."""

from unittest.mock import Mock

import pytest

from zraft.cluster.resize import failures_after_removal


@pytest.mark.parametrize(
    ("voters", "text"),
    [
        (2, "1 voter is left: the cluster then tolerates no failure"),
        (4, ""),
        (5, "4 voters are left: the cluster then tolerates 1 failure"),
    ],
)
def test_removal_warns_unless_as_many_voters_may_fail_as_before(voters: int, text: str) -> None:
    members = [Mock(node=f"n{number}", role="voter", answers=True, lost_data=False) for number in range(voters)]
    assert failures_after_removal(Mock(members=members), ["n0"]) == text
