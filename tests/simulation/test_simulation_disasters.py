"""Recoveries and returning members in virtual time: random nights, and one scenario for each rule."""

import os
from collections import Counter

import msgspec
import pytest

from tests.simulation.established_cluster import plan
from zraft.admin.observe.verdict import Level, judge
from zraft.simulation.disasters import Disasters, disaster_plan
from zraft.simulation.network import between
from zraft.simulation.plan import DISASTER_FAULTS, draw
from zraft.wire.generations import Presence

SEEDS = 300 if os.environ.get("ZRAFT_SOAK") else 40
ALL = ("n1", "n2", "n3")


@pytest.mark.long
@pytest.mark.soak
def test_random_nights_keep_the_generations_apart() -> None:
    seen = Counter()
    for seed in range(SEEDS):
        drawn = draw(seed, nodes=(3, 3, 5, 2, 4)[seed % 5])
        faults = drawn.faults | dict.fromkeys(DISASTER_FAULTS, 1.0)
        night = RecoveryScenario(disaster_plan(msgspec.structs.replace(drawn, faults=faults)))
        night.run()
        seen += night.context.hits + Counter(split=len(night.leaders()) > 1, out=bool(night.out()))
    print({kind: seen[kind] for kind in (*DISASTER_FAULTS, "split", "out")})
    assert all(seen[kind] for kind in (*DISASTER_FAULTS, "split", "out", "kill", "loss"))


class RecoveryScenario(Disasters):
    def process(self, id: str):
        return self.simulation.nodes[id].process

    def wait(self, seconds: float = 10) -> None:
        self.simulation.run_for(seconds * 1_000)

    def out(self) -> list[str]:
        return [each.id for each in self.simulation.running() if each.replica.status().stays_out]

    def leading(self) -> list[str]:
        return [each.id for each in self.leaders().values()]

    def verdict(self, *ids: str):
        return judge({id: self.process(id).replica.status() for id in ids})

    def cut(self, some: list[str], others: list[str]):
        return self.context.network.cut(between(some, others))

    def old_terms(self) -> set[int]:
        return {term for term in self.checker.leaders if not self.checker.side_of(term)}


@pytest.fixture(params=[False, True], ids=["listed", "joined"])
def night(request) -> RecoveryScenario:
    """Three voters that serve, and the spare hosts n4 and n5."""
    changes = {"spare": 2, "priorities": (1,) * 5, "leader_mode": "any", "has_joined_hosts": request.param}
    made = RecoveryScenario(msgspec.structs.replace(plan(3), **changes))
    made.wait(5)
    return made


@pytest.fixture
def recovered(night: RecoveryScenario) -> RecoveryScenario:
    """Return the same after n1 and n2 have died, and n3 serves alone."""
    night.halt(*ALL)
    night.recover("n3")
    night.boot("n3")
    night.wait(3)
    assert night.leading() == ["n3"]
    return night


@pytest.fixture
def split(recovered: RecoveryScenario) -> RecoveryScenario:
    heal = recovered.cut(["n3"], ["n1", "n2"])
    recovered.boot("n1", "n2")
    recovered.wait(4)
    heal()
    recovered.wait(2)
    return recovered


def test_old_members_stay_out_also_after_a_restart_without_the_new_side(recovered: RecoveryScenario) -> None:
    """Users of k3s have reported old servers that form a cluster again after a reset."""
    terms = recovered.old_terms()
    recovered.boot("n1", "n2")
    recovered.wait(0.4)
    assert recovered.out() == ["n1", "n2"]
    assert recovered.verdict(*ALL).level is Level.DEGRADED and recovered.verdict("n3").level is Level.OK
    recovered.halt(*ALL)
    recovered.boot("n1", "n2")
    recovered.wait()
    assert (recovered.out(), recovered.leading(), recovered.old_terms()) == (["n1", "n2"], [], terms)
    assert "on n1, zraft cluster recover" in recovered.verdict("n1", "n2").advice


def test_old_members_let_the_newer_side_go_first_when_all_boot_at_once(recovered: RecoveryScenario) -> None:
    terms = recovered.old_terms()
    recovered.halt("n3")
    recovered.boot("n1", "n2")
    recovered.wait(0.4)
    recovered.boot("n3")
    recovered.wait()
    assert (recovered.out(), recovered.leading(), recovered.old_terms()) == (["n1", "n2"], ["n3"], terms)


@pytest.mark.medium
def test_joined_nodes_find_old_members_without_the_survivor(recovered: RecoveryScenario) -> None:
    for id in ("n4", "n5"):
        recovered.join(recovered.process("n3"), id)
        recovered.wait(4)
    recovered.halt("n3", "n4", "n5")
    recovered.boot("n4", "n5")
    recovered.wait(5.3)
    recovered.boot("n1", "n2")
    recovered.wait()
    assert recovered.out() == ["n1", "n2"] and recovered.leading() in (["n4"], ["n5"])


@pytest.mark.medium
def test_hosts_join_again_under_their_names_and_are_no_longer_asked(recovered: RecoveryScenario) -> None:
    """Users of RKE2 have reported members with different data after they had joined a reset cluster again."""
    for id in ("n1", "n2"):
        recovered.join(recovered.process("n3"), id)
        recovered.wait(6)
    assert recovered.verdict(*ALL).level is Level.OK and "3 of 3" in recovered.verdict(*ALL).text
    assert len({b"".join(recovered.process(id).machines.snapshot()) for id in ALL}) == 1
    heard = Counter()
    recovered.simulation.nodes["n1"].hears = lambda message: heard.update([type(message)]) or True
    recovered.wait()
    assert heard and not heard[Presence]


def test_member_that_is_added_with_its_old_data_gets_nothing(split: RecoveryScenario) -> None:
    """Users of etcd have reported a member that joins again with its old data and id."""
    split.join(split.process("n3"), "n1", keeps_data=True)
    split.wait()
    assert split.process("n3").raft.memberships.current.learners == ("n1",)
    assert split.process("n1").raft.term < 100


def test_recovery_by_mistake_stays_out_and_leaves_the_majority_alone(night: RecoveryScenario) -> None:
    (leader,), terms = night.leading(), {*night.checker.leaders}
    mistaken = next(id for id in ALL if id != leader)
    night.halt(mistaken)
    night.recover(mistaken)
    heal = night.cut([mistaken], list(ALL))
    night.boot(mistaken)
    night.wait(1.1)
    heal()
    night.wait()
    assert (night.out(), night.leading(), {*night.checker.leaders}) == ([mistaken], [leader], terms)
    found = night.verdict(*ALL)
    assert found.level is Level.DEGRADED and found.text.startswith(f"Leader: {leader}") and "2 of 3" in found.text
    assert f"zraft member remove {mistaken}" in found.advice and "replace" not in found.advice


@pytest.mark.parametrize(("later_s", "winner"), [(0, "n3"), (5, "n2")])
def test_of_two_recovered_hosts_one_serves(night: RecoveryScenario, later_s: float, winner: str) -> None:
    night.halt(*ALL)
    for id in ("n2", "n3"):
        night.recover(id)
        night.wait(1)
    night.boot("n2")
    night.wait(later_s)
    night.boot("n3")
    night.wait()
    assert night.leading() == [winner] and len(night.out()) == 1


@pytest.mark.medium
def test_fresh_cluster_at_the_former_addresses_is_a_stranger(recovered: RecoveryScenario) -> None:
    for id in ("n1", "n2"):
        recovered.simulation.nodes[id].wipe()
    recovered.checker.leaders.clear()  # The stranger begins with term 1 again.
    recovered.checker.scripts.tokens.clear()
    recovered.checker._applied.clear()
    recovered.checker.states._snapshots.clear()
    for _ in range(2):
        recovered.halt("n1", "n2")
        recovered.boot("n1", "n2")
        recovered.wait()
        assert len(recovered.leading()) == 2 and not recovered.out()
        for asked in (ALL, ("n3",), ("n1", "n2")):
            verdict = recovered.verdict(*asked)
            assert verdict.level is Level.SPLIT_BRAIN and "lead different clusters" in verdict.advice


def test_split_brain_is_told_by_each_node_until_a_side_stops(split: RecoveryScenario) -> None:
    for id in ALL:
        found = split.verdict(id)
        assert (found.level, found.text, found.serves) == (Level.SPLIT_BRAIN, "2 clusters serve: n3 | n1 n2.", False)
        assert any(line.startswith("ERROR SPLIT BRAIN") for _, line in split.process(id).log_lines)
        newer, older = found.advice.split("To keep ")[1:]
        assert "stop n1 n2" in newer and "recover" not in newer and "stop n3" in older and "cluster recover" in older
    split.halt("n1", "n2")
    split.wait(6)
    assert split.verdict("n3").level is Level.OK


def test_restart_of_one_node_does_not_stop_a_side_that_serves(split: RecoveryScenario) -> None:
    """The newer side answers first here."""
    for id in ("n1", "n2"):
        split.halt(id)
        split.wait(3)
        heal = split.cut(["n1"], ["n2"])
        split.boot(id)
        split.wait(1)
        heal()
        split.wait(4)
        assert len(split.leading()) == 2 and not split.out()


def test_old_data_wins_by_another_recovery(split: RecoveryScenario) -> None:
    highest = max(split.checker.scripts.tokens)
    split.halt(*ALL)
    split.recover("n1")
    split.boot("n1")
    split.wait(3)
    split.boot(*ALL)
    split.wait()
    assert (split.leading(), split.out()) == (["n1"], ["n2", "n3"])
    assert split.process("n1").raft.term > highest + 1_000_000
