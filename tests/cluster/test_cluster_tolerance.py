"""The line that says how many failures a cluster tolerates."""

import pytest

from zraft.cluster.resize import failures_allowed
from zraft.wire.requests import Member, Members


def voter(name: str) -> Member:
    return Member(
        node=name,
        role="voter",
        leader=name == "a",
        promote=None,
        replaces=None,
        match_index=1,
        answers=True,
        lost_data=False,
        endpoints=None,
    )


@pytest.mark.parametrize(
    ("names", "line"),
    [
        ("a", "1 voter (a): tolerates no failure; three voters tolerate one"),
        ("ab", "2 voters (a, b): tolerates no failure; three voters tolerate one"),
        ("abc", "3 voters (a, b, c): tolerates 1 failure"),
    ],
)
def test_tolerance_line_counts_voters(names: str, line: str) -> None:
    members = Members(leader="a", term=1, last_index=1, changing=False, members=tuple(map(voter, names)))
    assert failures_allowed(members) == line
