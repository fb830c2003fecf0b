"""Small rules of the wire, without a network."""

from types import SimpleNamespace
from unittest.mock import MagicMock

import pytest

from zraft.errors import AccessDenied, KeyRefused
from zraft.keys import Keyring, new_pair
from zraft.raft.types import Role
from zraft.wire import handshakes, names, requests
from zraft.wire.codec import Codec
from zraft.wire.fitness import Condition, fault_of
from zraft.wire.generations import LEAP_MIN, ORIGINAL, Generation, NewestSeen, Presence, Side
from zraft.wire.link import Connector
from zraft.wire.requests import Hello, Outcome, Reply
from zraft.wire.sides import rival_sides


def test_only_a_presence_of_another_cluster_is_that_of_a_stranger():
    own = Codec(1, "n1", 1)
    other = Codec(2, "n1", 1)
    presence = Presence(1, Side(ORIGINAL, None, ()), "")
    assert own.is_presence_of_stranger(other.encode(presence))
    assert not own.is_presence_of_stranger(own.encode(presence))
    assert not own.is_presence_of_stranger(other.encode(Hello(1)))
    assert not own.is_presence_of_stranger([b"short"])
    assert not own.is_presence_of_stranger([other.encode(presence)[0], b"damaged"])


def test_client_accepts_no_older_generation_than_it_has_seen():
    original = Reply(1, Outcome.DONE)
    recovered = Reply(1, Outcome.DONE, generation=Generation(1, 1))
    client = SimpleNamespace(newest=NewestSeen())
    assert [Connector.accepts(client, reply) for reply in (original, recovered, original)] == [True, True, False]
    assert Connector.accepts(SimpleNamespace(newest=None), original)


@pytest.mark.parametrize(("tried", "is_right", "following"), [(0, False, 1), (1, False, 0), (1, True, 1), (2, True, 0)])
def test_next_key_is_tried_unless_the_last_was_right(tried, is_right, following):
    """The key 2 is no longer in the keyring."""
    pairs = [new_pair() for _ in range(3)]
    keyring = Keyring.of_secret(pairs[:2], "the file")
    keys = [*keyring.servers, pairs[2].public]
    failures = handshakes.Handshakes(MagicMock(), "tcp://127.0.0.1:1", keyring)
    failures._server = keys[tried]
    failures._is_right_server = is_right
    failures._take_next_keys(keyring)
    assert failures._server == keys[following]


def test_nodes_with_the_same_trouble_share_a_note(monkeypatch):
    monkeypatch.setattr(handshakes, "troubles", {"c": "is odd", "b": "is away", "a": "is odd"})
    assert handshakes.failures() == ["note: the node at b is away", "note: the node at a, c is odd"]


def test_address_in_use_stays_first(monkeypatch):
    monkeypatch.setattr(names, "_hosts", {})
    monkeypatch.setattr(names, "finders", {})
    names.place("n1", "pods", ["127.0.0.1", "127.0.0.2"], MagicMock())
    names.place("n1", "pods", ["127.0.0.3", "127.0.0.2"], MagicMock())
    assert names._hosts["n1@pods"].addresses == ("127.0.0.2", "127.0.0.3")


@pytest.mark.parametrize(("addresses", "is_enough"), [(1, False), (2, True)])
def test_wait_for_names_ends_with_a_majority(monkeypatch, addresses, is_enough):
    ended = []
    monkeypatch.setattr(names, "_hosts", {})
    monkeypatch.setattr(names._Host, "look_up", lambda *_: None)
    monkeypatch.setattr(names, "_wait_for", lambda is_true, within_s: ended.append(is_true()))
    names.wait_for_most(["tcp://slow:1", *["tcp://127.0.0.1:1"] * addresses])
    assert ended == [is_enough, False]


@pytest.mark.parametrize(("message", "error"), [(requests.REVOKED, KeyRefused), ("no", AccessDenied)])
def test_denial_of_a_revoked_key_has_its_own_error(message, error):
    assert type(requests.denial(Reply(1, Outcome.DENIED, message=message))) is error


def test_host_that_cannot_start_the_job_has_a_fault():
    assert fault_of(Condition(job_failure="no such file")) == "it cannot start the job: no such file"


def test_recovery_by_an_old_version_is_a_split_brain():
    def leader(node, term, lost_data):
        side = Side(ORIGINAL, node, (node,))
        known = {"role": Role.LEADER, "generation": ORIGINAL, "rivals": [], "side": side}
        return SimpleNamespace(node=node, term=term, lost_data=lost_data, **known)

    old = leader("n1", 1, ["n2"])
    new = leader("n2", LEAP_MIN, [])
    assert rival_sides({"n1": old, "n2": new}) == [new.side, old.side]


def test_faults_of_link_and_check_are_joined():
    node = Condition(link_failure="eth1 is down", is_unchecked=True)
    assert fault_of(node) == "it cannot hold its floating IP: eth1 is down, and its health check has not passed yet"
