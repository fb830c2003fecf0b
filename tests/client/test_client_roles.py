"""Which node ``leader`` and ``follower`` mean."""

import pytest

from tests.support.statuses import status
from zraft.admin.observe.roles import assign_roles

ANSWERS = {
    "n1": status("n1", "leader", 1, "n1"),  # Cut off, and not yet aware of it.
    "n2": status("n2", "follower", 1, "n1"),
    "n3": None,
    "n4": status("n4", "follower", 2, "n5"),
    "n5": status("n5", "leader", 2, "n5"),
    "n6": status("n6", "follower", 2, "n5"),
}


@pytest.mark.parametrize(
    ("names", "nodes"),
    [
        ("leader follower", ["n5", "n4"]),
        ("follower n4", ["n6", "n4"]),
        ("follower follower follower", ["n4", "n6", None]),
        ("n3 typo", ["n3", "typo"]),
    ],
)
def test_roles_are_those_of_the_newest_term(names: str, nodes: list[str | None]) -> None:
    assert assign_roles(names.split(), ANSWERS) == nodes


def test_node_with_the_name_of_a_role_comes_first_even_if_it_is_down() -> None:
    assert assign_roles(["leader", "follower"], ANSWERS | {"leader": None}) == ["leader", "n4"]


def test_roles_are_vacant_without_a_leader() -> None:
    assert assign_roles(["leader", "follower"], {"n2": ANSWERS["n2"]}) == [None, None]
