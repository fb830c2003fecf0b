"""Who leads, by the status of the nodes."""

from random import Random
from typing import Any

import msgspec
import pytest

from tests.support.statuses import status
from zraft.client.transport.status import elected
from zraft.raft.types import Endpoints
from zraft.supervisor.gateways import Gateways
from zraft.supervisor.node_state import Backoff, ManagedNode
from zraft.supervisor.status import describe, ready_line
from zraft.wire.requests import Status
from zraft.wire.sides import leading


def by_name(*statuses: Status) -> dict[str, Status]:
    return {one.node: one for one in statuses}


LEADER = status("n1", "leader", 3, "n1")
F2, F3 = (status(name, "follower", 3, "n1") for name in ("n2", "n3"))


def test_leader_with_majority_is_elected():
    found = elected(by_name(LEADER, F2), 3)
    assert found is not None
    assert (found.leader, found.term, found.agreeing) == ("n1", 3, ("n1", "n2"))


def test_leader_is_not_elected_before_noop_is_committed():
    assert elected(by_name(status("n1", "leader", 3, "n1", commit=0), F2, F3), 3) is None


def test_leader_without_majority_is_not_elected():
    assert elected(by_name(LEADER, F2), 4) is None
    assert elected(by_name(LEADER), 3) is None


def test_followers_of_other_terms_do_not_count():
    assert elected(by_name(LEADER, status("n2", "follower", 2, "n1")), 3) is None
    assert elected(by_name(LEADER, status("n2", "follower", 3, None)), 3) is None


def test_newer_of_two_leaders_leads():
    old = status("n3", "leader", 2, "n3")
    found = leading(by_name(old, LEADER))
    assert found is LEADER


def test_followers_alone_elect_no_leader():
    assert leading(by_name(F2, F3)) is None
    assert elected(by_name(F2, F3), 3) is None


@pytest.mark.parametrize(
    ("names", "total", "line"),
    [
        (("n1", "n2", "n3", "n4", "n5"), 5, "cluster ready: n3 is the leader in term 1 (5 nodes, 1.2 s)"),
        (("n3", "n4", "n5"), 5, "cluster ready: n3 is the leader in term 1 (3 of 5 nodes, 1.2 s)"),
        (("n3",), 1, "cluster ready: n3 is the leader in term 1 (1 node, 1.2 s)"),
    ],
)
def test_ready_line_counts_nodes(names: tuple[str, ...], total: int, line: str):
    followers = [status(name, "follower", 1, "n3") for name in names if name != "n3"]
    found = elected(by_name(status("n3", "leader", 1, "n3"), *followers), total)
    assert found is not None
    assert ready_line(found, total, 1.23) == line


def test_removed_node_is_shown_as_removed() -> None:
    """A node that waits to be added has an empty log, and keeps its role."""
    members = {name: Endpoints("tcp://a:1", "tcp://a:2", "tcp://a:3") for name in ("n1", "n2")}
    joining = msgspec.structs.replace(status("n4", "follower", 0, None), last_index=0)
    removed = status("n3", "pre_candidate", 3, None)
    found = by_name(msgspec.structs.replace(LEADER, members=members), F2, removed, joining)
    nodes = {
        name: ManagedNode(name, lambda _: None, Backoff(0, 0, Random()), hung_after_ms=0, stop_ms=0, log=str)  # type: ignore[arg-type, return-value]
        for name in found
    }
    rows: Any = describe("c", nodes, found, Gateways(None, print, Random(1)))["nodes"]
    assert {row["node"]: row["role"] for row in rows} == {
        "n1": "leader",
        "n2": "follower",
        "n3": "removed",
        "n4": "follower",
    }


def test_node_without_an_answer_has_no_role() -> None:
    node = ManagedNode("n1", lambda _: None, Backoff(0, 0, Random()), hung_after_ms=0, stop_ms=0, log=str)  # type: ignore[arg-type, return-value]
    rows: Any = describe("c", {"n1": node}, {}, Gateways(None, print, Random(1)))["nodes"]
    assert [(row["state"], row["role"], row["term"]) for row in rows] == [("stopped", None, None)]
