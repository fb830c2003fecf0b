"""Leases of a cluster in virtual time, compared with a plain model of when each must end."""

from random import Random
from typing import Any, NamedTuple

import pytest

from tests.replica.virtual_cluster import ELECTION_MS, HEARTBEAT_MS, VirtualCluster, VirtualNode
from tests.replica.virtual_expiry import LEASE, cluster, grant, keys, left_ms
from tests.replica.virtual_state import levels, standing
from zraft.machines.kv.commands import LEASE_TIMES, Grant, KeepAlive, Revoke, Transaction, Write, decode_times
from zraft.raft.types import FEATURE_LEVEL
from zraft.replica.requests import expiry
from zraft.wire.requests import Answer, Commands, Outcome, TransferRequest

__all__ = ["cluster"]
NUMBERS = [1, 2, 3, 4]
COMMIT_MS = 30
"""An entry is applied at the leader within this time."""
LATE_MS = HEARTBEAT_MS + COMMIT_MS
"""After an entry that ends leases, the leader proposes the next one in its next turn."""


def granting(number: int, seconds: int, count: int = 1) -> list[Any]:
    """Return the commands that grant a lease with some keys."""
    return [
        Grant(number, seconds),
        Transaction([], [Write(b"%d/%d" % (number, n), b"", number) for n in range(count)], []),
    ]


class Deadline(NamedTuple):
    """A lease runs out between two times: its seconds count from a moment within the request that began them."""

    seconds: int
    earliest: float
    latest: float


class Model:
    """Takes random steps with a cluster, and knows the deadline of each lease."""

    def __init__(self, seed: int) -> None:
        self.random, self.cluster = Random(seed), VirtualCluster(seed=seed).start()
        self.cluster.until(lambda: levels(self.cluster) == [FEATURE_LEVEL] * 3, "all nodes have the newest level")
        self.leader = self.cluster.settled()
        self.session = self.cluster.open_session(self.leader)
        self.deadlines: dict[int, Deadline] = {}
        self.proposes_from = 0.0
        """Until then the leader could not end any lease."""

    def check(self) -> None:
        now, present = self.cluster.now, self.leader.machines.leases
        assert {*present} <= {*self.deadlines}
        assert {*keys(self.leader)} == {b"%d/0" % number for number in present}
        for number, deadline in [*self.deadlines.items()]:
            if number in present:
                assert now <= max(deadline.latest, self.proposes_from) + LATE_MS, f"lease {number} lasts too long"
            else:
                assert now >= deadline.earliest, f"lease {number} has ended too early"
                del self.deadlines[number]

    def begin(self, number: int, seconds: int, asked_at: float, late_ms: float = HEARTBEAT_MS) -> None:
        """Give a lease its full time. The leader begins to count a new one in its next turn."""
        latest = self.cluster.now + late_ms + seconds * 1_000
        self.deadlines[number] = Deadline(seconds, asked_at + seconds * 1_000, latest)

    def send(self, *commands: Any) -> list[bytes]:
        reply = self.cluster.call(self.leader, Commands(0), self.cluster.batch(self.session, *commands))
        assert reply.outcome == Outcome.DONE
        return reply.result

    def follower(self) -> VirtualNode:
        return self.random.choice([node for node in self.cluster.running if node is not self.leader])

    def run(self, for_ms: float) -> None:
        end = self.cluster.now + for_ms
        while self.cluster.now < end:
            self.cluster.run(min(20, end - self.cluster.now))
            self.check()

    # -- steps ---------------------------------------------------------------------------------------------------------

    def grant(self) -> None:
        """Grant some leases in one batch. Each takes the place of an earlier one of its number."""
        chosen = {n: self.random.choice([2, 2, 3, 600]) for n in self.random.sample(NUMBERS, self.random.randint(1, 2))}
        asked_at = self.cluster.now
        answers = self.send(*(each for n, seconds in chosen.items() for each in (Revoke(n), *granting(n, seconds))))
        assert {answer[0] for answer in answers[1::3]} == {Answer.DONE}
        for number, seconds in chosen.items():
            self.begin(number, seconds, asked_at)

    def revoke(self) -> None:
        number = self.random.choice(NUMBERS)
        self.send(Revoke(number))
        self.deadlines.pop(number, None)

    def ask(self) -> None:
        """Keep some leases alive, or only ask how long they last."""
        numbers, renews = self.random.sample(NUMBERS, self.random.randint(1, 4)), self.random.random() < 0.5
        asked_at = self.cluster.now
        reply = self.cluster.answered(self.cluster.read(self.leader, KeepAlive(numbers, renews), machine=LEASE_TIMES))
        for number, left in zip(numbers, decode_times(reply.result[0][1:]), strict=True):
            deadline, now = self.deadlines.get(number), self.cluster.now
            if left == -1:
                assert deadline is None or now >= deadline.earliest
                continue
            assert deadline is not None and asked_at < deadline.latest
            if renews:
                assert deadline.seconds * 1_000 - 1 <= left <= deadline.seconds * 1_000
                self.begin(number, deadline.seconds, asked_at, late_ms=0)
            else:
                assert deadline.earliest - now - 1 <= left <= deadline.latest - asked_at

    def wait(self) -> None:
        """Let time pass until shortly before or after the next lease runs out."""
        left = min((each.earliest - self.cluster.now for each in self.deadlines.values()), default=0)
        self.run(min(left, 2_500) - self.random.choice([-150, -10, -3, 0, 2, 10, 300, 300, 900]))

    def transfer(self) -> None:
        """Change the leader, which gives each lease its full time."""
        self.run(2 * HEARTBEAT_MS)
        asked_at, target = self.cluster.now, self.follower()
        assert self.cluster.call(self.leader, TransferRequest(0, target.id)).outcome == Outcome.DONE
        self.cluster.until(lambda: target.replica.raft.is_established, "the other one leads")
        self.leader = target
        for number in target.machines.leases:
            self.begin(number, self.deadlines[number].seconds, asked_at)

    def fail_to_transfer(self) -> None:
        """Choose a successor that never catches up. The term stays, and for a while nothing can be proposed."""
        self.run(2 * HEARTBEAT_MS)
        target, term = self.follower(), self.leader.term
        self.cluster.isolate(target.id)
        self.send(Revoke(0))
        assert self.cluster.call(self.leader, TransferRequest(0, target.id)).outcome == Outcome.DONE
        self.proposes_from = self.cluster.now + ELECTION_MS[1] + HEARTBEAT_MS
        self.run(ELECTION_MS[1] + 2 * HEARTBEAT_MS)
        self.cluster.heal()
        self.run(2 * HEARTBEAT_MS)
        assert self.leader.term == term


@pytest.mark.long
@pytest.mark.parametrize("seed", range(12))
def test_leases_end_at_their_deadlines(seed: int) -> None:
    model = Model(seed)
    steps = [*[model.grant, model.ask, model.wait] * 3, model.revoke, model.transfer, model.fail_to_transfer]
    for _ in range(60):
        model.random.choice(steps)()
        model.check()


@pytest.mark.parametrize(("count", "wanted"), [(0, [3, 3, 1]), (1, [3, 3, 1]), (2, [2, 2, 2, 1]), (4, [1] * 7)])
def test_many_leases_end_in_entries_of_limited_size(
    cluster: VirtualCluster, count: int, wanted: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    """One entry at a time is in the log."""
    monkeypatch.setattr(expiry, "ENDED_MAX", 3)
    monkeypatch.setattr(expiry, "CHANGES_MAX", 4)
    leader = cluster.settled()
    commands = [command for number in range(1, 8) for command in granting(number, 2, count)]
    cluster.call(leader, Commands(0), cluster.batch(cluster.open_session(leader), *commands))
    cluster.run(HEARTBEAT_MS)
    cluster.run(leader.replica.pending.expiry.deadline - cluster.now - 1)
    leases, log, ended = leader.machines.leases, leader.replica.raft.log, []
    last = log.last_index
    while before := len(leases):
        cluster.until(lambda before=before: len(leases) < before, "more leases end", within_ms=LATE_MS)
        assert log.last_index - log.last_applied <= 1
        ended.append(before - len(leases))
    cluster.run(5 * HEARTBEAT_MS)
    assert (ended, log.last_index) == (wanted, last + len(wanted))


@pytest.mark.parametrize("after_ms", [130, 150, 170])
def test_lease_ends_between_two_heartbeats(cluster: VirtualCluster, after_ms: int) -> None:
    """Also if the last entry is the end of another lease."""
    leader = cluster.settled()
    cluster.call(leader, Commands(0), cluster.batch(cluster.open_session(leader), Grant(1, 2)))
    cluster.run(1_000)
    grant(cluster, 2)
    cluster.run(after_ms)
    assert left_ms(cluster) == 2_000
    renewed = cluster.now
    cluster.run(after_ms)
    assert left_ms(cluster, renews=False) < 2_000
    cluster.run(after_ms)
    cluster.until(lambda: not keys(leader), "the keys are gone")
    assert 2_000 <= cluster.now - renewed <= 2_000 + COMMIT_MS


def test_first_answer_of_a_new_leader_knows_the_leases(cluster: VirtualCluster) -> None:
    """The question has waited for the election, and is answered in the turn in which the leader is established."""
    grant(cluster, 5)
    leader = cluster.settled()
    successor = next(node for node in cluster.running if node is not leader)
    standing(cluster, leader, successor)
    reply = cluster.answered(cluster.read(successor, KeepAlive([LEASE]), machine=LEASE_TIMES))
    assert decode_times(reply.result[0][1:]) == [5_000]


@pytest.mark.parametrize("later_ms", range(5))
def test_lease_is_known_as_soon_as_it_is_granted(cluster: VirtualCluster, later_ms: int) -> None:
    leader = cluster.settled()
    cluster.ask(leader, Commands(0), cluster.batch(cluster.open_session(leader), Grant(LEASE, 5)))
    cluster.run(later_ms)
    reply = cluster.answered(cluster.read(leader, KeepAlive([LEASE]), machine=LEASE_TIMES))
    assert decode_times(reply.result[0][1:]) == [5_000 if leader.machines.leases else -1]


def test_lease_ends_under_a_leader_that_lost_an_end(cluster: VirtualCluster) -> None:
    """Its proposal was far ahead in a log that another leader has replaced."""
    first = cluster.settled()
    session = cluster.open_session(first)
    cluster.call(first, Commands(0), cluster.batch(session, *granting(1, 2)))
    cluster.run(1_900)
    cluster.isolate(first.id)
    for _ in range(20):
        cluster.put(first, session, b"lost")
    cluster.led(other_than=first.id)
    cluster.heal()
    second = cluster.settled()
    cluster.run(2 * HEARTBEAT_MS)
    assert cluster.call(second, TransferRequest(0, first.id)).outcome == Outcome.DONE
    cluster.until(lambda: first.replica.raft.is_established, "the first one leads again")
    assert keys(first) == [b"1/0"]
    cluster.until(lambda: not keys(first), "the key is gone", within_ms=2_000 + LATE_MS)


def test_each_question_about_leases_has_its_answer(cluster: VirtualCluster) -> None:
    leader = cluster.settled()
    cluster.call(leader, Commands(0), cluster.batch(cluster.open_session(leader), *granting(1, 5)))
    asked = cluster.read(leader, KeepAlive([2]), "nonsense", KeepAlive([1, 2]), machine=LEASE_TIMES)
    unknown, invalid, both = cluster.answered(asked).result
    assert (decode_times(unknown[1:]), invalid[0], decode_times(both[1:])) == ([-1], Answer.INVALID, [5_000, -1])
