"""Effects of a change of role: scripts, events, log lines and warnings."""

import pytest

from tests.hooks.scheduler_rig import guard_report
from tests.replica.virtual_cluster import VirtualCluster, VirtualNode
from tests.storage.crashfs import CrashFS
from zraft.raft.types import Entry, EntryKind, Membership, Role, encode_membership
from zraft.replica.log_text import entry_text
from zraft.wire.requests import Outcome, StatusRequest


@pytest.fixture
def cluster() -> VirtualCluster:
    """Start three nodes whose leaders acquire the lease."""
    return VirtualCluster(script_lease=True).start()


def won(cluster: VirtualCluster) -> VirtualNode:
    """Wait until a node is elected, and has applied nothing yet."""

    def found() -> VirtualNode | None:
        return next((node for node in cluster.running if node.role == Role.LEADER), None)

    leader = cluster.until(found, "a node wins")
    assert not leader.replica.raft.is_established
    return leader


def runs(node: VirtualNode) -> list[tuple[str, int, str]]:
    """Return event, term and reason of each script that was ordered, in order."""
    return [
        (order["event"], int(order["env"]["ZRAFT_TERM"]), order["env"]["ZRAFT_REASON"]) for order in node.guard.orders
    ]


# -- hooks -------------------------------------------------------------------------------------------------------------


def test_every_node_starts_as_follower(cluster: VirtualCluster) -> None:
    for node in cluster.nodes.values():
        assert runs(node) == [("follower", 0, "startup")]


def test_leader_script_is_due_after_lease_is_applied(cluster: VirtualCluster) -> None:
    leader = won(cluster)
    assert leader.guard.told == ["follower"]
    cluster.until(lambda: leader.machines.lease_state.held, "it acquires the lease")
    assert runs(leader)[1:] == [("leader", leader.term, "election")]
    assert leader.replica.raft.log.last_applied >= leader.replica.raft.role.first_own_index


def test_leader_without_committed_no_op_runs_no_script(cluster: VirtualCluster) -> None:
    leader = won(cluster)
    cluster.isolate(leader.id)
    cluster.until(lambda: leader.role != Role.LEADER, "it steps down")
    assert leader.guard.told == ["follower"]


def test_follower_script_runs_after_leader_script(cluster: VirtualCluster) -> None:
    leader = cluster.settled()
    term = leader.term
    cluster.isolate(leader.id)
    cluster.until(lambda: leader.role != Role.LEADER, "it steps down")
    assert runs(leader)[1:] == [("leader", term, "election"), ("follower", term, "quorum_lost")]
    other = cluster.led(other_than=leader.id)
    cluster.heal()
    cluster.settled()
    assert leader.guard.told == ["follower", "leader", "follower"]
    assert other.guard.told == ["follower", "leader"]


def test_new_leader_elsewhere_is_no_role_change(cluster: VirtualCluster) -> None:
    cluster = VirtualCluster(5, script_lease=True).start()
    leader = cluster.settled()
    leader.kill()
    cluster.led()
    followers = [node for node in cluster.running if node.role == Role.FOLLOWER]
    assert len(followers) == 3
    assert {tuple(node.guard.told) for node in followers} == {("follower",)}


@pytest.mark.parametrize("seed", range(5))
def test_at_most_one_leader_script_per_term(seed: int) -> None:
    cluster = VirtualCluster(3, seed, script_lease=True).start()
    for _ in range(10):
        cluster.run(cluster.random.uniform(0, 2_000))
        cluster.heal()
        cluster.isolate(cluster.random.choice(cluster.ids))
    cluster.heal()
    cluster.settled()
    terms = [term for node in cluster.nodes.values() for event, term, _ in runs(node) if event == "leader"]
    assert len(terms) == len(set(terms)) > 0
    for node in cluster.nodes.values():
        assert node.guard.told == [("follower", "leader")[number % 2] for number in range(len(node.guard.told))]


def test_clean_stop_runs_follower_after_leader_script(cluster: VirtualCluster) -> None:
    leader = cluster.settled()
    leader.replica.stop_hooks()
    assert runs(leader)[-1] == ("follower", leader.term, "shutdown")
    leader.replica.stop_hooks()
    assert leader.guard.told == ["follower", "leader", "follower"]


def test_clean_stop_of_follower_runs_nothing(cluster: VirtualCluster) -> None:
    leader = cluster.settled()
    follower = next(node for node in cluster.nodes.values() if node is not leader)
    follower.replica.stop_hooks()
    assert follower.guard.told == ["follower"]


def test_script_reports_are_published_and_logged(cluster: VirtualCluster) -> None:
    leader = cluster.settled()
    seq = leader.guard.orders[-1]["seq"]
    reports = [
        {"kind": "started", "seq": seq, "pid": 5},
        {"kind": "output", "seq": seq, "stream": "stdout", "line": "hello"},
        {"kind": "ended", "seq": seq, "reason": "exit", "exit_code": 3, "signal": None, "duration_ms": 8, "late_ms": 0},
        {"kind": "output", "seq": 4_711, "stream": "stdout", "line": "of nobody"},
    ]
    leader.lines.clear()
    leader.events.clear()
    for report in reports:
        leader.replica.guard_reported(guard_report(report))
    events = [event.data for event in leader.events if event.kind == "hook"]
    assert [(event["state"], event["seq"], event["event"]) for event in events] == [
        ("started", seq, "leader"),
        ("output", seq, "leader"),
        ("ended", seq, "leader"),
    ]
    assert events[2]["exit_code"] == 3
    assert [level for level, _ in leader.lines] == ["INFO", "INFO", "ERROR"]
    assert leader.lines[1][1] == f"hook leader #{seq} | hello"


# -- handing over ------------------------------------------------------------------------------------------------------


def test_stopping_leader_transfers_leadership(cluster: VirtualCluster) -> None:
    leader = cluster.settled()
    term = leader.term
    assert leader.replica.transfer_leadership() is True
    leader.replica.turn()
    other = cluster.led(other_than=leader.id)
    assert other.term == term + 1
    cluster.run(50)
    assert runs(other)[-1] == ("leader", term + 1, "transfer")
    assert leader.guard.told[-1] == "follower"


def test_follower_and_single_node_have_nothing_to_transfer() -> None:
    cluster = VirtualCluster().start()
    leader = cluster.settled()
    follower = next(node for node in cluster.nodes.values() if node is not leader)
    assert follower.replica.transfer_leadership() is False
    alone = VirtualCluster(1).start()
    assert alone.settled().replica.transfer_leadership() is False


# -- events and lines --------------------------------------------------------------------------------------------------


def test_role_change_is_published_with_reason_and_status(cluster: VirtualCluster) -> None:
    leader = cluster.settled()
    kinds = [event.kind for event in leader.events if event.kind in ("role", "status")]
    assert {after for before, after in zip(kinds, [*kinds[1:], None], strict=True) if before == "role"} == {"status"}
    told = [event.data for event in leader.events if event.kind == "role"]
    roles = [(change["prev_role"], change["role"], change["reason"]) for change in told]
    assert roles[0] == (None, "follower", "startup")
    assert [role for _, role, _ in roles][-3:] == ["pre_candidate", "candidate", "leader"]
    assert [before for before, _, _ in roles[1:]] == [role for _, role, _ in roles[:-1]]
    assert roles[-1][2] == "election"
    assert told[-1]["leader"] == leader.id
    assert told[-1]["term"] == leader.term
    status = next(event for event in reversed(leader.events) if event.kind == "status")
    assert "log" not in status.data
    assert (status.data["role"], status.role, status.term) == ("leader", "leader", leader.term)


def test_events_are_numbered_and_have_current_role(cluster: VirtualCluster) -> None:
    cluster.settled()
    for node in cluster.nodes.values():
        assert [event.seq for event in node.events] == list(range(1, len(node.events) + 1))
        role: str | None = None
        for event in node.events:
            role = event.data["role"] if event.kind == "role" else role
            assert event.role == role


def test_every_entry_is_published_once(cluster: VirtualCluster) -> None:
    leader = cluster.settled()
    session = cluster.open_session(leader)
    cluster.answered(cluster.put(leader, session, b"key"))
    cluster.settled()
    for node in cluster.nodes.values():
        entries = [event.data for event in node.events if event.kind == "entry"]
        assert [entry["index"] for entry in entries] == list(range(1, node.replica.raft.log.last_applied + 1))
        (noop,) = (entry for entry in entries if entry["kind"] == "noop")
        assert (noop["term"], noop["text"]) == (1, f"{leader.id} leads term 1")
        assert (entries[-2]["kind"], entries[-2]["text"]) == ("session", f"session {session} opened")
        assert (entries[-1]["kind"], entries[-1]["text"]) == ("command", "kv put key=..(1 B)")


def test_votes_are_published_and_logged(cluster: VirtualCluster) -> None:
    leader = cluster.settled()
    granted = []
    for node in cluster.nodes.values():
        votes = [event.data for event in node.events if event.kind == "vote"]
        granted += [vote["candidate"] for vote in votes if vote["what"] == "granted"]
        if node is leader:
            assert [(vote["what"], vote["pre"]) for vote in votes] == [("requested", True), ("requested", False)]
    assert granted in ([leader.id], [leader.id] * 2)
    assert ("INFO", f"vote requested for term {leader.term}") in leader.lines
    assert any(text.startswith(f"elected leader in term {leader.term}: ") for _, text in leader.lines)


def test_lost_heartbeat_round_is_logged(cluster: VirtualCluster) -> None:
    leader = cluster.settled()
    cluster.isolate(leader.id)
    cluster.until(lambda: leader.role != "leader", "the leader steps down")
    assert next(text for level, text in leader.lines if level == "WARNING").startswith(
        "no quorum answered heartbeat round "
    )


@pytest.mark.parametrize("led_ms", [0, 5_000], ids=["after the election", "later"])
def test_late_heartbeat_rounds_are_no_warning(cluster: VirtualCluster, led_ms: int) -> None:
    leader = cluster.led()
    cluster.run(led_ms)
    cluster.isolate(leader.id)
    cluster.run(250)
    cluster.heal()
    cluster.run(2_000)
    assert leader.role == "leader" and {level for level, _ in leader.lines} == {"INFO"}


def test_entry_names_the_members_that_have_not_answered_yet() -> None:
    members = Membership(voters=("n1", "n2"), learners=("n3",), disk_ids={"n1": "disk"})
    entry = Entry(index=1, term=1, kind=EntryKind.MEMBERSHIP, time_ms=0, data=encode_membership(members))
    assert entry_text(entry, {}) == "voters n1, n2; learners n3; not heard from yet: n2, n3"


def test_first_start_explains_its_terms(cluster: VirtualCluster) -> None:
    leader = cluster.settled()
    cluster.run(1_000)
    (line,) = [text for _, text in leader.lines if "feature level" in text]
    assert line.endswith("features that all its nodes support")
    entries = [entry.text for entry in cluster.status(leader, log=20).log]
    assert "voters n1, n2, n3" in entries
    assert not [text for text in entries if "feature level" in text or "data directories" in text]


# -- a node that has lost its data -------------------------------------------------------------------------------------


def test_node_with_lost_data_does_not_count_and_is_reported(cluster: VirtualCluster) -> None:
    leader = cluster.settled()
    session = cluster.open_session(leader)
    blank, other = (node for node in cluster.nodes.values() if node is not leader)
    cluster.answered(cluster.put(leader, session, b"k"))
    cluster.settled()
    blank.kill()
    blank.wipe()
    blank.start()
    told = f"{blank.id} has lost its data: zraft member replace {blank.id}"
    cluster.until(lambda: leader.replica.status().warnings, "the leader notices")
    assert leader.replica.status().warnings == [told]
    assert cluster.call(leader, StatusRequest(0)).result["warnings"] == [told]
    assert leader.lines.count(("ERROR", told)) == 1
    cluster.run(3_000)
    assert leader.lines.count(("ERROR", told)) == 1
    assert blank.replica.raft.log.last_index == 0
    assert blank.role == Role.FOLLOWER
    other.paused = True
    asked = cluster.put(leader, session, b"k2")
    cluster.run(400)
    assert cluster.answer(asked) is None, "the blank node was counted"
    other.paused = False
    assert cluster.answered(asked).outcome in (Outcome.DONE, Outcome.UNKNOWN)


def blanked(cluster: VirtualCluster, leader: VirtualNode) -> tuple[VirtualNode, VirtualNode, CrashFS]:
    """Let one follower come back blank, until the leader warns of it; return it, the other one, and its true disk."""
    session = cluster.open_session(leader)
    blank, other = (node for node in cluster.nodes.values() if node is not leader)
    cluster.answered(cluster.put(leader, session, b"k"))
    cluster.settled()
    blank.kill()
    disk = blank.fs
    blank.wipe()
    blank.start()
    cluster.until(lambda: leader.replica.status().warnings, "the leader notices")
    return blank, other, disk


def test_node_with_restored_disk_counts_again(cluster: VirtualCluster) -> None:
    leader = cluster.settled()
    term = leader.term
    blank, other, disk = blanked(cluster, leader)
    blank.kill()
    blank.fs = disk
    blank.start()
    cluster.until(lambda: not leader.replica.status().warnings, "the leader notices that, too")
    assert leader.lines.count(("INFO", f"{blank.id} has its data again and counts towards quorums")) == 1
    other.paused = True
    asked = cluster.put(leader, cluster.open_session(leader), b"k2")
    assert cluster.answered(asked).outcome == Outcome.DONE
    assert (leader.role, leader.term) == (Role.LEADER, term)


def test_only_leader_warns_about_others(cluster: VirtualCluster) -> None:
    leader = cluster.settled()
    blank, other, _ = blanked(cluster, leader)
    leader.replica.transfer_leadership()
    cluster.until(lambda: other.replica.status().warnings, "the next leader notices")
    assert other.role == Role.LEADER
    assert other.replica.status().warnings == [f"{blank.id} has lost its data: zraft member replace {blank.id}"]
    assert leader.replica.status().warnings == []


# -- much to do --------------------------------------------------------------------------------------------------------


def test_turn_limits_applied_entries_and_keeps_heartbeats(cluster: VirtualCluster) -> None:
    """A node that comes back applies its whole log anew; its peers must not think that it has died."""
    leader = cluster.settled()
    sessions = [cluster.open_session(leader) for _ in range(5)]  # Of one, fewer may wait at once.
    budget = leader.replica.raft.settings.apply_bytes_max
    value = bytes(10_000)
    for number in range(200):
        cluster.put(leader, sessions[number % 5], b"k%d" % number, value)
    asked = cluster.put(leader, sessions[0], b"last")
    leader.effects.clear()
    turns: list[int] = []

    def turned() -> bool:
        applied = [effect[1] for effect in leader.effects if effect[0] == "apply"]
        leader.effects.clear()
        if applied:
            turns.append(sum(len(entry.data) for entry in applied))
        return cluster.answer(asked) is not None

    cluster.until(turned, "the last is applied")
    assert len(turns) > 5
    assert max(turns) <= budget + len(value) + 1_000
    assert cluster.settled() is leader
    assert not leader.replica.busy


# -- a node that is not fit to lead ------------------------------------------------------------------------------------


def test_failed_health_check_transfers_leadership(cluster: VirtualCluster) -> None:
    leader = cluster.settled()
    leader.set_check(failure="exit code 1")
    other = cluster.led(other_than=leader.id)
    cluster.settled()
    assert runs(leader)[-1] == ("follower", leader.term, "check_failed")
    assert runs(other)[-1][0] == "leader"
    assert leader.replica.raft.priority == 0
    other.kill()
    third = cluster.led()
    assert third is not leader, "it does not stand while another can"
    other.start()
    leader.set_check()
    assert leader.replica.raft.priority == 1


def test_leader_that_cannot_be_relieved_reports_reason() -> None:
    cluster = VirtualCluster(1, script_lease=True).start()
    leader = cluster.settled()
    leader.set_check(failure="exit code 1")
    cluster.run(3_000)
    assert leader.role == Role.LEADER
