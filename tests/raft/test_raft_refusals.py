"""What is refused, and the texts: snapshot pieces, leadership transfers, and memberships without a possible leader."""

import hashlib

import pytest

from tests.raft.raft_rig import Packet, led, set_policy
from zraft.raft import quorum
from zraft.raft.membership import Change
from zraft.raft.messages import CHUNK_BYTES_MAX, InstallSnapshot, flaw
from zraft.raft.types import Endpoints, EntryId, Membership, Snapshot

MEMBERS = Membership(("n1", "n2", "n3"))
NOWHERE = Endpoints("", "", "")
LAST = EntryId(1, 9)


def piece(
    offset: int, size: int, *, whole: int = 100, last: EntryId = LAST, members: Membership = MEMBERS
) -> InstallSnapshot:
    snapshot = Snapshot(last, 0, members, whole, hashlib.sha256(b"").digest())
    return InstallSnapshot(2, snapshot, offset, bytes(size))


@pytest.mark.parametrize(
    ("message", "told"),
    [
        (piece(0, 100), None),
        (piece(90, 10), None),
        (piece(90, 11), "bytes 90 to 101 of a snapshot of 100"),
        (piece(-1, 10), "bytes -1 to 9 of a snapshot of 100"),
        (piece(5, 0), "bytes 5 to 5 of a snapshot of 100"),
        (piece(0, CHUNK_BYTES_MAX + 1, whole=1 << 20), f"a piece of {CHUNK_BYTES_MAX + 1} bytes"),
        (piece(0, 1, last=EntryId(3, 9)), "a snapshot of EntryId(term=3, index=9) in a message of term 2"),
        (piece(0, 1, last=EntryId(0, 9)), "a snapshot of EntryId(term=0, index=9) in a message of term 2"),
        (piece(0, 1, last=EntryId(1, 0)), "a snapshot of EntryId(term=1, index=0) in a message of term 2"),
        (piece(0, 1, members=Membership(())), "a snapshot without voters"),
    ],
)
def test_flaw_describes_invalid_snapshot_piece(message: InstallSnapshot, told: str | None) -> None:
    assert flaw(message) == told


def test_quorum_without_voters_decides_nothing() -> None:
    no_voters = Membership(())
    assert quorum.reached({"n1": 7}, no_voters) == 0
    assert quorum.tally({"n1": True}, no_voters) is quorum.Tally.LOST


def test_change_without_possible_leader_is_refused() -> None:
    rig = led(priorities={"n2": 0, "n3": 0})
    said: list[str] = []
    rig.say = said.append
    assert rig.change("n1", Change(remove=("n1",))) is None
    assert said[-1].endswith(
        "none of the remaining voters may lead: n2, n3 have priority 0, or cannot take over now; zraft status says why"
    )


def test_leader_is_removable_while_others_are_busy() -> None:
    rig = led()
    for id in ("n2", "n3"):
        set_policy(rig.rafts[id], is_busy=True)
    rig.elapse(200, flowing=True)
    assert rig.transfer("n1", "n2") is None
    assert rig.change("n1", Change(remove=("n1",))) is not None
    rig.elapse(3_000, flowing=True)
    assert {raft.leader for id, raft in rig.rafts.items() if id != "n1"} <= {"n2", "n3"}


def test_only_possible_leader_is_not_removable_after_data_loss() -> None:
    rig = led(priorities={"n2": 0, "n3": 0})
    rig.crash("n1")
    rig.wipe("n1")
    rig.start("n1")
    rig.elapse(10_000, flowing=True)
    leader = next(id for id in ("n2", "n3") if rig.rafts[id].leader == id)
    said: list[str] = []
    rig.say = said.append
    assert rig.change(leader, Change(remove=("n1",))) is None
    assert said[-1].endswith("have priority 0, or cannot take over now; zraft status says why")
    assert rig.change(leader, Change(renew=("n1",))) is not None


def test_change_works_when_no_voter_may_lead() -> None:
    rig = led(spare=1, priorities={"n2": 0, "n3": 0, "n4": 0})
    rig.crash("n1")
    rig.wipe("n1")
    rig.start("n1")
    rig.elapse(10_000, flowing=True)
    leader, other = sorted(("n2", "n3"), key=lambda id: rig.rafts[id].leader != id)
    assert rig.change(leader, Change(renew=("n1",))) is not None
    rig.crash("n1")
    rig.elapse(1_000, flowing=True)
    assert rig.rafts[leader].memberships.current.voters == ("n2", "n3")
    assert rig.change(leader, Change(add={"n4": NOWHERE})) is not None
    rig.elapse(1_000, flowing=True)
    assert rig.rafts[leader].memberships.current.voters == ("n2", "n3", "n4")
    rig.crash(other)
    rig.crash(leader)
    rig.start(leader)
    rig.elapse(15_000, flowing=True)
    leader = next(id for id in (leader, "n4") if rig.rafts[id].leader == id)
    assert rig.change(leader, Change(remove=(other,))) is not None, "a leader that has never heard it"


def test_learner_is_not_promoted_without_answering_quorum() -> None:
    rig = led(spare=1)
    rig.change("n1", Change(add={"n4": NOWHERE}))
    rig.cut = {("n2", "n1"), ("n3", "n1")}
    rig.elapse(900, flowing=True)
    assert rig.rafts["n1"].memberships.current.voters == ("n1", "n2", "n3")
    rig.cut.clear()
    rig.elapse(1_000, flowing=True)
    assert rig.rafts["n1"].memberships.current.voters == ("n1", "n2", "n3", "n4")


def test_leader_with_stalled_disk_stays_if_the_others_are_no_majority() -> None:
    rig = led(2)
    rig.disks["n1"].held = True
    rig.propose("n1", b"x")
    rig.elapse(1_500, flowing=True)
    assert rig.rafts["n1"].role.name == "leader"


def test_leader_without_successor_steps_down_only_when_its_disk_hangs() -> None:
    rig = led(3, priorities={"n2": 0, "n3": 0})
    rig.disks["n1"].held = True
    rig.propose("n1", b"x")
    rig.elapse(9_500, flowing=True)
    assert rig.rafts["n1"].role.name == "leader"
    rig.elapse(1_000, flowing=True)
    assert rig.rafts["n1"].role.name != "leader"


def test_snapshot_of_deposed_leader_is_not_installed() -> None:
    rig = led()
    rig.crash("n3")
    for _ in range(2):
        for number in range(3):
            rig.propose("n1", bytes([number]))
        rig.elapse(200, flowing=True)
        rig.snapshot("n1")
        rig.stabilize()
    newest = rig.rafts["n1"].snapshots.newest
    assert newest is not None
    raft = rig.start("n3")
    whole = rig.disks["n1"].piece(InstallSnapshot(1, newest, 0), 1 << 20)
    assert whole is not None
    rig.deliver(Packet("n1", "n3", whole))
    raft.become_follower(raft.term + 1, None, "higher_term")
    rig.turn("n3")
    while rig.disks["n3"].waiting:
        rig.disk_step("n3")
    assert raft.log.base.index == 0
    rig.elapse(3_000, flowing=True)
    assert raft.log.last_applied == len(rig.witness.ledger)


def test_removed_node_without_data_is_forgotten_at_once() -> None:
    rig = led()
    rig.crash("n3")
    rig.wipe("n3")
    rig.start("n3")
    rig.elapse(300, flowing=True)
    rig.change("n1", Change(remove=("n3",)))
    rig.elapse(300, flowing=True)
    role = rig.rafts["n1"].role
    assert role.name == "leader"
    assert "n3" not in role.progress  # type: ignore[attr-defined]
