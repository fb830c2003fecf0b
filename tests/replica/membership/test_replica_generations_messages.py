"""What one node stores, sends and reports when it meets other generations. A node's address is ``at-`` and its name."""

from math import inf
from random import Random
from types import SimpleNamespace

import pytest

from zraft.raft.core import Raft
from zraft.raft.messages import Heartbeat
from zraft.raft.state import Settings
from zraft.raft.types import Endpoints, Entry, EntryKind, HardState, Membership, Recovered
from zraft.replica.membership.generations import KNOCK, LASTING_TIMEOUTS, Generations
from zraft.wire.generations import HOSTS_MAX, ORIGINAL, UNMARKED, Generation, Mark, MemberHost, Presence, Side
from zraft.wire.split_brain import SPLIT_BRAIN

TIMEOUT_MS = 1_000
NEWER, NEWEST = Generation(3, 7), Generation(9, 1)


def host(node):
    return MemberHost(node, Endpoints(f"at-{node}", "", ""), f"disk-{node}")


def presence(node, generation, *, serves=True, disk_id="disk-n1", members=(), **more):
    side = Side(generation, node if serves else None, (node, *members), (disk_id,))
    return Presence(1, side, f"at-{node}", (host(node),), **more)


class Node:
    """The `Generations` of n1, whose other member is n2. This class is also its network, disk and addresses."""

    def __init__(self, mark=UNMARKED, last_index=3):
        self.sent, self.lines, self.unreachable = [], [], set()
        self.stored, self.marks_with = mark, ORIGINAL
        log = [Entry(1, index + 1, EntryKind.TICK, 0, b"") for index in range(last_index)]
        settings = Settings("n1", "disk-n1", endpoints=host("n1").endpoints)
        self.raft = Raft(settings, Recovered(HardState(1), log), Membership(("n1", "n2")), Random(0), 0)
        clock = SimpleNamespace(now_ms=lambda: self.raft.now, wall_ms=lambda: 0)
        environment = SimpleNamespace(network=self, disk=self, clock=clock)
        self.generations = Generations(self.raft, mark, self, environment, lambda *line: self.lines.append(line))

    def hears(self, node, generation, **more):
        self.generations.receive(node, presence(node, generation, **more), 0)

    def follows_n2(self):
        self.raft.step("n2", Heartbeat(1, 0, 1), 0)
        self.generations.found_leader(0)

    def one(self, node, membership):
        return host(node).endpoints

    def send(self, node, message):
        return node in self.raft.peers and self.send_to(f"at-{node}", node, message)

    def send_to(self, address, node, message):
        if address in self.unreachable:
            return False
        self.sent.append((address, message))
        return True

    def set_generation(self, generation, *, has_served):
        self.marks_with = generation

    def store_generation(self, data):
        self.stored = Mark.decode(data)


SURVIVOR = Mark(NEWER, (host("n1"), host("n3")), is_survivor=True)


def test_node_that_was_never_recovered_probes_only_while_it_starts():
    node = Node()
    node.generations.turn(0)
    node.generations.turn(2 * TIMEOUT_MS)
    assert (node.sent, node.generations.deadline) == ([("at-n2", KNOCK)], inf)
    assert not node.generations.refusal()


def test_old_node_stays_out_once_its_members_have_answered_and_after_a_restart():
    node = Node()
    node.hears("n3", NEWER)
    assert node.raft.policy.abstains and not node.stored.stays_out_for
    node.hears("n2", ORIGINAL, serves=False)
    assert (node.stored.stays_out_for, node.stored.rival) == (("n3",), NEWER)
    again = Node(node.stored)
    again.generations.turn(0)
    assert again.raft.policy.abstains
    assert [(level, "n1 stays out" in line) for level, line in again.lines] == [("WARNING", True)]


def test_node_that_stays_out_names_the_newest_side():
    node = Node(Mark(ORIGINAL, (), stays_out_for=("n3",), rival=NEWER))
    node.hears("n4", NEWEST)
    node.hears("n3", NEWER)
    assert (node.stored.stays_out_for, node.stored.rival) == (("n4",), NEWEST)


def test_survivor_asks_at_former_addresses_before_it_takes_part():
    node = Node(SURVIVOR)
    node.generations.turn(0)
    assert node.generations.refusal() and "at-n3" in dict(node.sent)
    node.generations.turn(2 * TIMEOUT_MS)
    assert not node.generations.refusal()


@pytest.mark.parametrize(
    ("own", "last_index", "members", "taken"),
    [
        (ORIGINAL, 0, ("n1",), NEWER),
        (ORIGINAL, 3, ("n1",), ORIGINAL),
        (ORIGINAL, 0, (), ORIGINAL),
        (NEWEST, 0, ("n1",), NEWEST),
    ],
)
def test_only_a_blank_member_takes_the_newer_generation_of_a_caller(own, last_index, members, taken):
    node = Node(Mark(own, ()), last_index)
    node.generations.called("n3", NEWER, Heartbeat(1, 0, 1), "at-n3", 0)
    node.hears("n3", NEWER, members=members)
    assert node.stored.generation == node.marks_with == taken


def test_side_that_serves_goes_on_and_reports_a_split_brain_while_it_lasts():
    node = Node()
    node.follows_n2()
    node.hears("n3", NEWER)
    node.generations.turn(0)
    assert not node.generations.refusal()
    assert [(level, line.startswith(SPLIT_BRAIN)) for level, line in node.lines] == [("ERROR", True)]
    node.generations.turn(LASTING_TIMEOUTS * TIMEOUT_MS)
    assert not node.generations.split_brain()


def test_relative_is_answered_and_a_stranger_is_ignored():
    node = Node()
    node.hears("n4", NEWER, disk_id="disk-of-a-stranger", asks=True)
    assert (node.sent, node.stored, node.raft.policy.abstains) == ([], UNMARKED, False)
    node.hears("n3", NEWER, asks=True)
    assert [(address, message.asks) for address, message in node.sent] == [("at-n3", False)]


def test_caller_is_asked_once_per_timeout_and_reported_if_it_never_answers():
    node = Node()
    for now in range(0, 3 * TIMEOUT_MS, TIMEOUT_MS // 2):
        assert not node.generations.warnings()
        node.generations.called("n3", NEWER, Heartbeat(1, 0, 1), "at-n3", now)
    assert len(node.sent) == 3
    assert node.generations.warnings()[0].startswith("n3 calls")


@pytest.mark.parametrize("caller", ["n2", "n3"])
def test_caller_behind_nat_is_answered_at_its_known_address(caller):
    node = Node(SURVIVOR)
    node.unreachable.add("private")
    node.generations.called(caller, ORIGINAL, KNOCK, "private", 0)
    assert [*dict(node.sent)] == [f"at-{caller}"]


def test_node_tracks_a_limited_number_of_others():
    node = Node()
    for number in range(HOSTS_MAX + 1):
        node.generations.called("n3", Generation(5, number), KNOCK, "at-n3", 0)
        node.hears("n3", Generation(5, number))
    assert len(node.sent) == len(node.generations.rivals()) == HOSTS_MAX
