"""`client.history`: pages from the log, events of the nodes, and notes about missing ones."""

from collections.abc import Callable
from typing import Any

import pytest

from tests.client.recorder import Recorder, event
from zraft.client.calls.call import Call, NextQuery
from zraft.client.history import HistoryClient
from zraft.client.transport.topology import Topology
from zraft.config import Config
from zraft.errors import InvalidRequest, Unavailable
from zraft.machines.history.store import History
from zraft.machines.machine import Applied
from zraft.raft.types import Ballot

TERMS = 2_345


class Asked:
    """A fake client with a local history and the nodes of a configuration."""

    def __init__(self, config: Config) -> None:
        self.timeout_s = 15.0
        self._config = config
        self.machine = History()

    def submit(self, call: Call) -> Any:
        assert call.machine == "history"
        read = call.read
        found = read(self.machine.query(call.payload))
        while isinstance(found, NextQuery):
            found = read(self.machine.query(found.payload))
        return found

    def wait(self, found: Any) -> Any:
        return found

    def topology(self) -> Topology:
        return Topology.of(self._config)


@pytest.fixture
def client(watched: Config) -> Asked:
    made = Asked(watched)
    for term in range(1, TERMS + 1):
        ballot = Ballot("n1", ("n1", "n2"), (), ("n1", "n2", "n3"), "timeout", 1, term)
        made.machine.leader_elected(ballot, Applied(term, term, term, 0, "n1", None))
    return made


@pytest.fixture
def nodes(record: Callable[[str], Recorder]) -> list[Recorder]:
    return [record(name) for name in ("n1", "n2", "n3")]


def history(client: Asked) -> HistoryClient:
    return HistoryClient(client)  # type: ignore[arg-type]


def test_history_combines_all_pages(client: Asked, nodes: list[Recorder]) -> None:
    elections, leaders = history(client).elections(), history(client).leaders()
    assert [election.term for election in elections] == list(range(1, TERMS + 1))
    assert [leader.term for leader in leaders] == list(range(1, TERMS + 1))
    assert {node.asked[0].kinds for node in nodes} == {("vote", "candidacy")}


def test_leaders_come_from_the_log_only(client: Asked, nodes: list[Recorder]) -> None:
    """The nodes have other reasons in their event files. These must not be used."""
    for node in nodes:
        change = {"role": "follower", "leader": None, "reason": "quorum_lost", "prev_role": "leader"}
        node.file = [event(node.id, term, "role", term=term, **change) for term in range(1, TERMS + 1)]
    leaders = history(client).leaders()
    assert [leader.ended for leader in leaders] == ["timeout"] * (TERMS - 1) + [None]
    assert [node.asked for node in nodes] == [[], [], []]
    for node in nodes:
        node.close()
    assert history(client).leaders() == leaders


def test_history_of_one_term(client: Asked, nodes: list[Recorder]) -> None:
    nodes[1].file = [
        event("n2", 1, "vote", what="requested", pre=False, term=7, transfer=False),
        event("n2", 2, "vote", what="requested", pre=False, term=8, transfer=False),
    ]
    (election,) = history(client).elections(7)
    assert [(each.node, each.outcome) for each in election.candidacies] == [("n1", "won"), ("n2", "unknown")]
    assert [leader.term for leader in history(client).leaders(7)] == [7]
    assert (history(client).elections(TERMS + 1), history(client).leaders(TERMS + 1)) == ([], [])


@pytest.mark.medium
def test_silent_node_is_noted(client: Asked, record: Callable[[str], Recorder]) -> None:
    for name in ("n1", "n3"):
        record(name)
    notes: list[str] = []
    assert len(history(client).elections(note=notes.append)) == TERMS
    assert notes == ["n2 does not answer; events that only it has recorded are missing"]
    assert history(client).events() == []


def test_events_are_filtered_by_node_kind_and_time(client: Asked, nodes: list[Recorder]) -> None:
    for node in nodes:
        node.file = [event(node.id, 1, "role", wall_ms=5), event(node.id, 2, "vote", wall_ms=9)]
    found = history(client).events(["n3", "n1"], kinds=["role"])
    assert [(each.node, each.kind) for each in found] == [("n1", "role"), ("n3", "role")]
    assert [each.wall_ms for each in history(client).events(since_ms=6)] == [9, 9, 9]
    assert history(client).events([]) == []


def test_unknown_kinds_and_nodes_are_refused(client: Asked) -> None:
    with pytest.raises(InvalidRequest, match="no event of the kind 'log' is recorded; there are candidacy, "):
        history(client).events(kinds=["log"])
    with pytest.raises(InvalidRequest, match="there is no node 'n9'; there are n1, n2, n3"):
        history(client).events(["n9"])


def test_events_without_any_answer_are_unavailable(client: Asked) -> None:
    client.timeout_s = 0.1
    with pytest.raises(Unavailable, match="none of n1, n2, n3 answers"):
        history(client).events()
