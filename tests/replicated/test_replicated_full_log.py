"""A cluster in virtual time whose machine cannot write or restore its snapshot."""

import re

import pytest

from tests.replica.virtual_cluster import VirtualCluster
from tests.replica.virtual_leases import runs, successor
from tests.replicated.mistaken import Mended, Tags, place
from zraft.machines.keys.commands import MACHINE as KEYS
from zraft.machines.keys.commands import Key
from zraft.machines.keys.store import Keys
from zraft.machines.kv.commands import Get, Put
from zraft.machines.user.chunks import RestoreFailed
from zraft.raft.types import Role
from zraft.replica import log_limit
from zraft.replica.requests.access import sees_private_status
from zraft.wire.requests import Answer, Commands, Outcome

pytestmark = pytest.mark.medium

PERIOD, VALUE = 20_000, bytes(5_000)
LIMIT, ROOM = log_limit.PERIODS * PERIOD, 12_000


class Story:
    def __init__(self):
        self.cluster = VirtualCluster(
            mount=lambda: {"tags": Tags(), KEYS: Keys()}, snapshot_bytes=PERIOD, script_lease=True
        )
        options = {"sessions": {"ttl_ms": 600_000}, "limits": {"history_bytes_max": 1}}
        self.cluster.options = dict.fromkeys(self.cluster.ids, options)
        self.cluster.start()
        self.session = self.cluster.open_session(self.cluster.settled())
        self.cluster.run(2_000)

    def send(self, batch):
        reply = self.cluster.call(self.cluster.led(), Commands(0), batch)
        assert reply.outcome == Outcome.DONE, reply
        return reply.result[0]

    def tag(self, command):
        return self.send(self.cluster.batch(self.session, command, machine="tags"))

    def put(self):
        answer = self.send(self.cluster.batch(self.session, Put(b"k", VALUE)))
        self.cluster.run(100)
        return answer

    def fill(self):
        """Put until that is refused; return how often it was not."""
        self.tag(b"set")
        return next(count for count in range(100) if self.put()[0] != Answer.DONE)

    def warnings(self):
        return [self.cluster.status(node).warnings for node in self.cluster.running]


@pytest.fixture
def story(monkeypatch):
    monkeypatch.setattr(log_limit, "BYTES_MIN", 0)
    monkeypatch.setattr(log_limit, "ROOM_BYTES", ROOM)
    return Story()


def test_node_warns_and_tries_again_with_growing_pauses(story):
    story.tag(b"set")
    for _ in range(5):
        story.put()
    story.cluster.run(100_000)
    for node, (warning,) in zip(story.cluster.running, story.warnings(), strict=True):
        assert warning.startswith("the state machine tags cannot write its snapshot: TypeError: ")
        assert place("dumps") in warning and "the log is kept" in warning
        pauses = [int(found[1]) for _, line in node.lines if (found := re.search(r"trying again in (\d+) s", line))]
        assert pauses[:7] == [1, 2, 4, 8, 16, 30, 30] and len(pauses) < 10
        assert node.replica.raft.log.base.index == 0
    assert story.put()[0] == Answer.DONE
    may_see = sees_private_status(Key("name", "public", "read", prefix=b"a/"))
    assert not story.cluster.led().replica.status(with_private=may_see).warnings


def test_full_log_refuses_only_commands(story):
    cluster = story.cluster
    for _ in range(30):  # The limit counts from the last snapshot.
        assert story.put()[0] == Answer.DONE
    assert (LIMIT - PERIOD) // len(VALUE) - 1 <= story.fill() <= LIMIT // len(VALUE)
    leader = cluster.settled()
    last, refusal = leader.replica.raft.log.last_index, story.put()
    assert refusal[0] == Answer.STORE_FULL and leader.replica.raft.log.last_index == last
    assert all(words in refusal.decode() for words in ("the state machine tags", place("dumps"), "correct the class"))
    assert cluster.answered(cluster.read(leader, Get(b"k"))).result[0][0] == Answer.DONE
    assert story.send(cluster.batch(story.session, b"", machine=KEYS))[0] != Answer.STORE_FULL
    follower = next(node for node in cluster.running if node is not leader)
    assert cluster.call(follower, Commands(0), cluster.batch(story.session, Put(b"k", b""))).outcome == Outcome.REFUSED
    leader.kill()
    new = successor(cluster, leader)
    cluster.until(lambda: new.term in runs(new, "leader"), "the next leader script")
    story.session = cluster.open_session(new)
    assert story.put() == refusal


def test_repetition_of_an_applied_batch_gets_its_answer(story):
    other = story.cluster.open_session(story.cluster.led())
    batch = story.cluster.batch(other, Put(b"once", b""))
    answer = story.send(batch)
    story.fill()
    assert story.send(batch) == answer


def test_repetition_of_a_waiting_batch_is_not_refused(story):
    cluster = story.cluster
    story.fill()
    leader, batch = cluster.led(), cluster.batch(story.session, b"set" + bytes(ROOM - 1_000), machine="tags")
    first, again = (cluster.ask(leader, Commands(0), batch) for _ in range(2))
    assert cluster.answered(first).result == cluster.answered(again).result == [bytes([Answer.DONE]) + b"2"]


def test_new_leader_refuses_nothing_for_good_before_it_has_applied_its_log(story):
    cluster = story.cluster
    story.fill()
    cluster.settled().kill()
    new = cluster.until(lambda: next((node for node in cluster.running if node.role == Role.LEADER), None))
    assert cluster.answered(cluster.put(new, story.session, b"k")).outcome == Outcome.REFUSED


def test_snapshot_of_the_leader_ends_the_warning(story):
    cluster = story.cluster
    story.fill()
    late = next(node for node in cluster.running if node is not cluster.led())
    cluster.isolate(late.id)
    story.tag(b"cure")
    cluster.run(32_000)
    for _ in range(15):
        story.put()
    cluster.run(1_000)
    assert cluster.status(late).warnings
    cluster.heal()
    cluster.settled()
    assert not cluster.status(late).warnings


def test_command_cures_it(story):
    story.fill()
    story.cluster.run(70_000)
    assert story.tag(b"cure")[0] == Answer.DONE
    story.cluster.run(1_500)
    assert story.put()[0] == Answer.DONE
    story.cluster.run(30_000)
    assert story.warnings() == [[], [], []]
    assert story.fill() > 10 and story.tag(b"cure" + bytes(ROOM - 100))[0] == Answer.DONE


def test_room_for_the_machine_ends_and_a_mended_class_cures_it(story):
    cluster = story.cluster
    story.fill()
    assert [story.tag(b"set" + VALUE)[0] for _ in range(3)] == [Answer.DONE, Answer.DONE, Answer.STORE_FULL]
    cluster.mount = lambda: {"tags": Mended(), KEYS: Keys()}
    for node in cluster.running:
        node.kill()
        node.start()
        cluster.settled()
    cluster.run(2_000)
    assert story.warnings() == [[], [], []]
    assert story.put()[0] == Answer.DONE and story.tag(b"")[1:] == b"4"


def test_follower_that_cannot_install_a_snapshot_ends_and_loses_nothing(story, monkeypatch):
    cluster = story.cluster
    late = next(node for node in cluster.running if node is not cluster.led())
    late.kill()
    story.tag(b"")
    for _ in range(15):
        story.put()
    monkeypatch.setenv("MISTAKEN_RESTORE", "1")
    late.start()
    with pytest.raises(RestoreFailed, match=f"the state machine tags .*DecodeError.*{place('decodes')}") as raised:
        cluster.run(5_000)
    assert "damaged" not in str(raised.value)
    late.kill()
    monkeypatch.delenv("MISTAKEN_RESTORE")
    late.start()
    cluster.settled()
    assert late.machines.query("tags", b"")[1:] == b"1"
