"""Members that the configuration does not list are asked, watched and shown too."""

import time
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec
import pytest

from tests.cli.command_process import Process
from tests.client.publishing_node import FakeNode, status
from tests.support.awaiting import PATIENCE_S, eventually
from zraft.admin.observe.leader import Leader, Leadership, find_leader, transfer
from zraft.client.observe.subscriptions import Subscriptions
from zraft.client.transport.status import ask_all, grown, newest
from zraft.config import Config, Node
from zraft.errors import ConfigError
from zraft.raft.types import Endpoints
from zraft.wire.requests import Status, StatusRequest

WAIT_S = 10.0


@pytest.fixture
def whole(watched: Config) -> Config:
    """Return the configuration with n4 added."""
    place = Path(watched.path).parent
    new = Node("n4", *(f"ipc://{place}/n4.{end}" for end in "pce"), join=True)
    return msgspec.structs.replace(watched, nodes=(*watched.nodes, new))


def truth(config: Config, node: str, leader: str, term: int) -> dict[str, Any]:
    """Return a status that lists all members."""
    known = status(config, node, StatusRequest(0))
    members = {each.id: Endpoints(each.peer, each.client, each.events) for each in config.nodes}
    role = "leader" if node == leader else "follower"
    return msgspec.to_builtins(
        msgspec.structs.replace(known, role=role, leader=leader, term=term, members=members, warnings=[])
    )


@pytest.fixture
def four(whole: Config, start: Callable[[str], FakeNode]) -> Iterator[dict[str, FakeNode]]:
    """Start n1 to n4; n4 leads term 5, and all list the four members."""
    nodes = {name: start(name) for name in ("n1", "n2", "n3")}
    nodes["n4"] = FakeNode(whole, "n4")
    for name, node in nodes.items():
        node.lie = truth(whole, name, "n4", 5)
    yield nodes
    nodes["n4"].close()


def test_status_asks_members_missing_in_the_configuration(
    watched: Config, whole: Config, four: dict[str, FakeNode]
) -> None:
    config, answers = ask_all(watched)
    assert config == whole
    assert {name: answer and answer.node for name, answer in answers.items()} == {name: name for name in four}


def test_status_asks_each_node_once_without_new_members(watched: Config, start: Callable[[str], FakeNode]) -> None:
    node = start("n1")
    assert ask_all(watched)[0] is watched
    assert len(node.asked) == 1


def test_find_leader_finds_node_that_joined_later(watched: Config, whole: Config, four: dict[str, FakeNode]) -> None:
    leader = Leader("n4", 5, whole.node("n4").client)
    assert find_leader(watched) == leader
    assert transfer(watched, "n4", PATIENCE_S) == leader
    with pytest.raises(ConfigError, match="there is no node 'n9' in it; its nodes are n1, n2, n3, n4"):
        transfer(watched, "n9", 2)


def test_leadership_reports_leader_that_joined_later(watched: Config, whole: Config, four: dict[str, FakeNode]) -> None:
    leadership = Leadership(watched, time.monotonic() * 1_000)
    found, deadline = [], time.monotonic() + WAIT_S
    while len(found) < 2:
        assert time.monotonic() < deadline, found
        ready = [socket for socket, _ in leadership.poller.poll(20)]
        leader = leadership.take(ready, time.monotonic() * 1_000)
        if leader is not None:
            found.append(leader)
            four["n4"].wait_for_subscriber()
            four["n4"].publish("role", role="leader", term=6, leader="n4", reason="x", prev_role="leader")
    leadership.close()
    endpoint = whole.node("n4").client
    assert found == [Leader("n4", 5, endpoint), Leader("n4", 6, endpoint)]


@pytest.mark.processes
def test_monitor_adds_row_for_joining_node(cluster_file: Path, whole: Config, four: dict[str, FakeNode]) -> None:
    monitor = Process("--plain", "--config", str(cluster_file))
    four["n1"].wait_for_subscriber()
    four["n1"].publish("status", **truth(whole, "n1", "n4", 5))
    four["n4"].wait_for_subscriber()
    four["n4"].leads(6)
    try:
        text = monitor.until(lambda text: " n4" in text, "a line of n4")
        assert "n4" in text
    finally:
        monitor.child.kill()
        monitor.child.wait()


def test_members_are_taken_from_most_current_node(whole: Config) -> None:
    def knows(term: int, applied: int, *members: str) -> Status:
        found = msgspec.convert(truth(whole, "n1", "n4", term), Status)
        named = {name: at for name, at in found.members.items() if name in members}
        return msgspec.structs.replace(found, last_applied=applied, members=named)

    old, new, silent = knows(3, 9, "n1", "n4"), knows(4, 5, "n1", "n2"), knows(9, 9)
    assert [set(members) for members in newest([old, None, new, silent])] == [{"n1", "n2"}]
    assert [set(members) for members in newest([knows(4, 6, "n3"), new])] == [{"n3"}]
    assert newest([None, silent]) == []
    assert grown(whole, [old]) is whole


def test_unreadable_members_are_ignored(watched: Config, whole: Config) -> None:
    with closing(Subscriptions(watched, ["n1", "n2", "n3"], ())) as subscriptions:
        subscriptions.meet([{}, {"members": 1}, {"members": {"n9": ["ipc:///a"]}}, None, 7])
        assert subscriptions.config == watched
        subscriptions.meet([truth(whole, "n1", "n4", 5)])
        assert subscriptions.config.nodes[3:] == (whole.node("n4"),)


def test_member_that_joins_again_elsewhere_is_followed_there(watched: Config, whole: Config) -> None:
    moved = Node("n4", *(f"{at}2" for at in msgspec.structs.astuple(whole.node("n4"))[1:4]), join=True)
    later = msgspec.structs.replace(whole, nodes=(*watched.nodes, moved))
    with (
        closing(Subscriptions(watched, ["n1", "n2", "n3"], ())) as subscriptions,
        closing(FakeNode(later, "n4")) as node,
    ):
        subscriptions.meet([truth(whole, "n1", "n4", 5), truth(later, "n1", "n4", 6)])
        node.wait_for_subscriber()
        node.leads(7)
        eventually("its event", lambda: any(heard.events for heard in subscriptions.read(subscriptions.wait(20))))
        subscriptions.meet([truth(whole, "n2", "n4", 5)])  # From a node that is behind.
        assert subscriptions.config.node("n4") == moved


def test_configured_way_to_a_member_is_kept(watched: Config) -> None:
    status = truth(watched, "n1", "n1", 5)
    status["members"]["n2"] = msgspec.to_builtins(Endpoints(*(f"ipc:///inside/{end}" for end in "pce")))
    with closing(Subscriptions(watched, ["n1", "n2", "n3"], ())) as subscriptions:
        subscriptions.meet([status, status])
        assert subscriptions.config == watched
