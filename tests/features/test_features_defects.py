"""Defects of other Raft systems that zraft must not have: one test for each."""

import os
import pickle
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from tests.hooks.hooks_rig import as_message
from tests.raft.raft_rig import Packet, Rig
from tests.replica import virtual_environment
from tests.replica.replies import value_in
from tests.replica.virtual_cluster import CLIENT, ELECTION_MS, HEARTBEAT_MS, VirtualCluster, VirtualNode
from tests.wire.whole_events import whole
from zraft.client.observe.subscriptions import Feed
from zraft.errors import ProtocolError
from zraft.hooks.running.guard_process import GuardProcess
from zraft.machines.kv.commands import Delete, Deleted, Get, Put, decode_deleted
from zraft.monitor.cluster_view import DOWN_AFTER_MS, ClusterView
from zraft.raft.messages import AppendEntries, PreVote, PreVoteResponse, RequestVote, RequestVoteResponse
from zraft.raft.types import HardState, Role
from zraft.wire.codec import PEER_KINDS, REPLY_KINDS, REQUEST_KINDS, Codec
from zraft.wire.event_reading import body_of
from zraft.wire.events import Event
from zraft.wire.requests import Answer, Commands, Outcome


def followers(cluster: VirtualCluster) -> list[VirtualNode]:
    return [node for node in cluster.nodes.values() if node.role != Role.LEADER]


# -- votes -------------------------------------------------------------------------------------------------------------


def rig() -> Rig:
    made = Rig(3)
    for id in made.ids:
        made.start(id)
    return made


def ask_for_vote(rig: Rig, voter: str, candidate: str, term: int) -> bool | None:
    """Send a vote request; return the answer once it is durable, or None."""
    last = rig.rafts[voter].log.last
    request = RequestVote(term=term, last=last, transfer=False, disk_id=rig.disks[candidate].disk_id)
    before = len(rig.network)
    rig.deliver(Packet(candidate, voter, request))
    while rig.disks[voter].waiting:
        rig.disk_step(voter)
    answers = [packet.message for packet in rig.network[before:] if isinstance(packet.message, RequestVoteResponse)]
    rig.network.clear()
    return answers[0].granted if answers else None


def test_vote_is_granted_once_per_term() -> None:
    """(paper §5.2) A node votes for one candidate, also if it restarts in between."""
    made = rig()
    assert ask_for_vote(made, "n3", "n1", 1) is True
    assert ask_for_vote(made, "n3", "n2", 1) is False
    assert ask_for_vote(made, "n3", "n1", 1) is True, "the same candidate may ask again: its answer was lost"
    made.crash("n3")
    made.start("n3")
    assert ask_for_vote(made, "n3", "n2", 1) is False


def test_vote_is_free_again_in_next_term() -> None:
    """A vote belongs to its term; in the next term the node can vote for another candidate."""
    made = rig()
    assert ask_for_vote(made, "n3", "n1", 1) is True
    assert ask_for_vote(made, "n3", "n2", 2) is True
    assert (made.rafts["n3"].term, made.rafts["n3"].voted_for) == (2, "n2")


def stand(rig: Rig, candidate: str) -> None:
    """Start an election on a node: it wins the pre-vote, and its vote requests are lost."""
    rig.campaign(candidate)
    while True:
        rig.network = [packet for packet in rig.network if isinstance(packet.message, PreVote | PreVoteResponse)]
        if rig.disks[candidate].waiting:
            rig.disk_step(candidate)
        elif rig.network:
            rig.deliver(rig.network.pop(0))
        else:
            return


def granted(rig: Rig, voter: str, term: int) -> RequestVoteResponse:
    return RequestVoteResponse(term=term, granted=True, reason="", disk_id=rig.disks[voter].disk_id)


def test_votes_of_earlier_term_do_not_count() -> None:
    """A candidate counts only votes of its own term, not late ones of an earlier term."""
    made = rig()
    stand(made, "n1")
    stand(made, "n1")
    raft = made.rafts["n1"]
    assert (raft.role.name, raft.term) == (Role.CANDIDATE, 2)
    for voter in ("n2", "n3"):
        made.deliver(Packet(voter, "n1", granted(made, voter, 1)))
    assert (raft.role.name, raft.term) == (Role.CANDIDATE, 2)
    assert ask_for_vote(made, "n2", "n1", 2) is True
    made.deliver(Packet("n2", "n1", granted(made, "n2", 2)))
    assert raft.role.name == Role.LEADER, "one of its own term does"


def test_term_vote_and_log_survive_a_crash(cluster: VirtualCluster, leader: VirtualNode, session: int) -> None:
    """All nodes are killed and restarted; acknowledged writes are still there."""
    cluster.answered(cluster.put(leader, session, b"k", b"v"))
    cluster.settled()
    before = {id: (node.term, node.replica.raft.voted_for) for id, node in cluster.nodes.items()}
    last = leader.replica.raft.log.last
    for node in cluster.nodes.values():
        node.kill()
    for node in cluster.nodes.values():
        node.start()
    for id, node in cluster.nodes.items():
        durable = node.replica.raft
        assert HardState(*before[id]) == HardState(durable.term, durable.voted_for)
        assert durable.log.last == last
    reply = cluster.answered(cluster.read(cluster.led(), Get(b"k")))
    assert value_in(reply.result[0]) == b"v"


# -- slow and stopped nodes --------------------------------------------------------------------------------------------


def took(cluster: VirtualCluster, leader: VirtualNode, session: int) -> float:
    """Return the duration of a write in virtual milliseconds."""
    began = cluster.now
    reply = cluster.answered(cluster.put(leader, session, b"k"))
    assert reply.outcome == Outcome.DONE
    return cluster.now - began


def test_dead_node_does_not_delay_writes(cluster: VirtualCluster, leader: VirtualNode, session: int) -> None:
    healthy = took(cluster, leader, session)
    followers(cluster)[0].kill()
    assert [took(cluster, leader, session) for _ in range(20)] == [healthy] * 20
    cluster.run(10 * ELECTION_MS[1])
    assert cluster.led() is leader, "heartbeats go to each node by itself, too"


def test_paused_nodes_do_not_delay_writes() -> None:
    """Two of five nodes are paused; writes do not wait for them."""
    cluster = VirtualCluster(5).start()
    leader = cluster.settled()
    session = cluster.open_session(leader)
    healthy = took(cluster, leader, session)
    for node in followers(cluster)[:2]:
        node.paused = True
    assert [took(cluster, leader, session) for _ in range(20)] == [healthy] * 20
    for node in cluster.nodes.values():
        node.paused = False
    cluster.settled()


@pytest.mark.parametrize("count", [3, 5, 7])
def test_slow_heartbeats_do_not_end_leadership(count: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Messages and disk writes take twice the heartbeat interval, and the leader stays."""
    cluster = VirtualCluster(count).start()
    leader = cluster.settled()
    term = leader.term
    monkeypatch.setattr(virtual_environment, "MESSAGE_MS", 2.0 * HEARTBEAT_MS)
    monkeypatch.setattr(virtual_environment, "SYNC_MS", 2.0 * HEARTBEAT_MS)
    session = cluster.open_session(leader)
    cluster.run(20 * ELECTION_MS[1])
    assert (cluster.led(), leader.term) == (leader, term)
    assert cluster.answered(cluster.put(leader, session, b"k")).outcome == Outcome.DONE


# -- what is served ----------------------------------------------------------------------------------------------------


def test_heartbeat_carries_many_entries(cluster: VirtualCluster, leader: VirtualNode, session: int) -> None:
    """Entries are sent at once and in few messages, without waiting for the next heartbeat."""
    leader.effects.clear()
    began = cluster.now
    asked = [cluster.ask(leader, Commands(0), cluster.batch(session, Put(b"%d" % number, b""))) for number in range(60)]
    assert {cluster.answered(id).outcome for id in asked} == {Outcome.DONE}
    assert cluster.now - began < HEARTBEAT_MS / 2
    sent = [effect[2] for effect in leader.effects if effect[0] == "send" and isinstance(effect[2], AppendEntries)]
    assert max(len(message.entries) for message in sent) == 60
    assert len(sent) < 10


def test_read_needs_a_quorum(cluster: VirtualCluster, leader: VirtualNode, session: int) -> None:
    """A leader without a majority does not answer reads, because its data may be old."""
    cluster.answered(cluster.put(leader, session, b"k", b"old"))
    cluster.isolate(leader.id)
    asked = cluster.read(leader, Get(b"k"))
    assert leader.role == Role.LEADER
    other = cluster.led(other_than=leader.id)
    cluster.answered(cluster.put(other, session, b"k", b"new"))
    assert cluster.answered(asked).outcome == Outcome.REFUSED
    cluster.heal()
    reply = cluster.answered(cluster.read(cluster.settled(), Get(b"k")))
    assert value_in(reply.result[0]) == b"new"


def test_delete_of_missing_key_is_answered(cluster: VirtualCluster, leader: VirtualNode, session: int) -> None:
    """The answer is the same on every node, and no node fails."""
    reply = cluster.call(leader, Commands(0), cluster.batch(session, Delete(b"none"), Put(b"k", b"v"), Delete(b"none")))
    first, _, last = reply.result
    assert [answer[0] for answer in reply.result] == [Answer.DONE] * 3
    assert [decode_deleted(answer[1:]) for answer in (first, last)] == [Deleted(False, 1), Deleted(False, 2)]
    cluster.settled()
    assert len(cluster.running) == 3


class Bomb:
    """An object that runs a program when it is unpickled."""

    def __init__(self, mark: Path) -> None:
        self.mark = mark

    def __reduce__(self) -> tuple[object, tuple[object, ...]]:
        return os.mkdir, (str(self.mark),)


def test_pickle_from_network_is_not_loaded(
    cluster: VirtualCluster, leader: VirtualNode, session: int, tmp_path: Path
) -> None:
    """Pickles are rejected as messages, within messages, and as commands; no module may import pickle."""
    mark = tmp_path / "exploded"
    bomb = pickle.dumps(Bomb(mark))
    codec = Codec(virtual_environment.CLUSTER_ID, "n1", 1)
    for kinds in (PEER_KINDS, REQUEST_KINDS, REPLY_KINDS):
        for frames in ([bomb], [bomb, bomb], [codec.encode(Commands(1))[0], bomb], [*codec.encode(Commands(1)), bomb]):
            with pytest.raises(ProtocolError):
                codec.decode(frames, kinds)
    batches = (bomb, msgspec.msgpack.encode([session, 9, "kv", [bomb]]))
    outcomes = []
    for batch in batches:
        leader.requests.append((CLIENT, Commands(1_000 + len(outcomes)), batch))
        outcomes.append(cluster.answered(1_000 + len(outcomes)))
    assert outcomes[0].outcome == Outcome.INVALID
    assert outcomes[1].result[0][0] == Answer.INVALID
    pickle.loads(bomb)
    assert mark.exists(), "the bomb works"
    mark.rmdir()
    cluster.settled()
    assert not mark.exists()


# -- scripts -----------------------------------------------------------------------------------------------------------


@pytest.fixture
def guard(tmp_path: Path) -> Iterator[GuardProcess]:
    made = GuardProcess(200, tmp_path / "hooks.lock")
    yield made
    made.close(0, lambda report: None)


@pytest.mark.processes
def test_leader_scripts_do_not_overlap(guard: GuardProcess, tmp_path: Path) -> None:
    """The next script starts only after the last one and its children, which ignore SIGTERM, have exited."""
    notes = tmp_path / "notes"
    notes.touch()
    script = f"trap '' TERM; (trap '' TERM; echo begins >> {notes}; sleep 30; echo late >> {notes}) & wait"
    order = {
        "kind": "run",
        "env": {"PATH": os.environ["PATH"]},
        "cwd": "/",
        "timeout_ms": None,
        "grace_ms": 200,
        "deadline_ms": None,
        **dict.fromkeys(("user", "script_lease", "follows", "afterwards")),
    }
    reports: list[dict] = []

    def until(kind: str, seq: int) -> dict:
        while (
            found := next((each for each in reports if (each["kind"], each.get("seq")) == (kind, seq)), None)
        ) is None:
            guard.flush()
            reports.extend(map(as_message, guard.receive()))
        return found

    guard.tell(order | {"seq": 1, "event": "leader", "argv": ["/bin/sh", "-c", script]})
    until("started", 1)
    while "begins" not in notes.read_text():
        guard.flush()
        reports.extend(map(as_message, guard.receive()))
    listing = "for each in /proc/[0-9]*; do tr '\\0' ' ' < $each/cmdline; done 2> /dev/null | grep -c 'late >> [^ ]*notes' || true"
    guard.tell(
        order
        | {"seq": 2, "event": "follower", "argv": ["/bin/sh", "-c", f"{listing} >> {notes}; echo next >> {notes}"]}
    )
    until("ended", 2)
    kinds = [(each["kind"], each["seq"]) for each in reports if each["kind"] in ("started", "ended", "killed")]
    assert kinds.index(("started", 2)) > max(at for at, (_, seq) in enumerate(kinds) if seq == 1)
    assert "late" not in notes.read_text().splitlines()


def test_leader_script_starts_once_per_term() -> None:
    """Repeated changes of role in a term do not start it again."""
    cluster = VirtualCluster(script_lease=True).start()
    cluster.until(
        lambda: [node for node in cluster.running if "leader" in node.guard.told], "a node acquires the script lease"
    )
    leader = cluster.settled()
    for reason in ("again", "and again"):
        leader.replica.placement.role_changed(reason)
        leader.replica.turn()
    assert leader.guard.told == ["follower", "leader"]


# -- the monitor -------------------------------------------------------------------------------------------------------


def event(seq: int, kind: str, **data: object) -> Event:
    return Event(1, "c", "n1", "b", seq, 0, 1, None, kind, whole(kind, data))


def test_feed_delivers_events_at_once() -> None:
    """Live events are passed on without delay."""
    feed = Feed(20)
    for seq in range(1, 100):
        (delivery,) = feed.live(event(seq, "role", term=seq), now_ms=1_000_000 + seq)
        assert [each.seq for each in delivery.events] == [seq]


def test_silent_node_stays_in_the_monitor() -> None:
    """A node that is down keeps its row, with its age."""
    view = ClusterView(["n1", "n2"])
    assert [(row.node, row.state, row.age_ms) for row in view.rows(0)] == [("n1", "down", None), ("n2", "down", None)]
    elected = event(1, "role", role="leader", term=1, leader="n1")
    view.update(elected, body_of(elected), 0)
    later = DOWN_AFTER_MS + 500
    assert [(row.node, row.state, row.age_ms) for row in view.rows(later)] == [
        ("n1", "down", later),
        ("n2", "down", None),
    ]
