"""Who answers at the addresses of a name, while those change and the name server fails."""

import socket
import time
from contextlib import closing

import pytest
import zmq

from tests.discovery.named_rig import CLUSTER, NAME, address
from tests.support.awaiting import eventually
from zraft import config
from zraft.config.endpoints import is_canonical
from zraft.discovery import resolver
from zraft.discovery.members import endpoints_of
from zraft.wire import names
from zraft.wire.link import Channel, Connector
from zraft.wire.requests import Hello

pytestmark = pytest.mark.long


@pytest.fixture
def lookups(name, monkeypatch):
    monkeypatch.setattr(resolver, "EVERY_S", 0.05)
    monkeypatch.setattr(resolver, "HURRIED_EVERY_S", 0.05)
    return resolver.resolver_of(config.load(None))


def shows(lookups, nodes, failure=""):
    """Wait for a survey with these nodes, by address, and return it."""

    def found():
        lookup = lookups.look()
        seen = lookup and {at: each and each.node for at, each in lookup.answers.items()}
        return seen == {address(host): node for host, node in nodes.items()} and lookup.failure == failure and lookup

    return eventually(lambda: f"{nodes} {failure!r}, not {lookups.newest}", found, 15)


def place_of(node):
    return names.numeric(endpoints_of(config.load(None), node).client)


def test_a_survey_says_who_answers_at_each_address(name, lookups):
    name.has(1, 2, 3)
    with name.greeter(1, "a"), name.greeter(2, "b", 0, waiting="for a third"):
        lookup = shows(lookups, {1: "a", 2: "b", 3: None})
        assert lookups.wait(lookup, 15).number > lookup.number
    first, second, _ = lookup.answers.values()
    assert (first.cluster_id, second.cluster_id, second.hello["waiting"]) == (CLUSTER, 0, "for a third")
    assert [place_of(node) for node in "abc"] == [name.endpoint(1), name.endpoint(2), None]


def test_a_name_that_comes_later_is_found(name, lookups):
    shows(lookups, {}, "Name or service not known")
    with name.greeter(1, "a"):
        name.has(1)
        shows(lookups, {1: "a"})


def test_the_last_addresses_are_asked_while_the_name_server_is_silent(name, lookups):
    name.has(1, 2)
    with name.greeter(1, "a"):
        shows(lookups, {1: "a", 2: None})
        name.is_silent()
        shows(lookups, {1: "a", 2: None}, resolver.NO_ANSWER)
    with name.greeter(2, "a"):
        shows(lookups, {1: None, 2: "a"}, resolver.NO_ANSWER)
        assert place_of("a") == name.endpoint(2)
        name.has(2)
        shows(lookups, {2: "a"})


def test_partial_answers_count_together_from_the_first_that_differs(name, lookups):
    """So the pilot never sees a survey in which a silent member has made room for a newcomer."""
    name.has(1, 2, 3)
    shows(lookups, dict.fromkeys((1, 2, 3)))
    made = []
    lookups.add_listener(lambda: made.append(lookups.newest))
    name.has(1, 2, 3, 4, 5, limit=3)
    assert shows(lookups, dict.fromkeys((1, 2, 3, 4, 5))).is_partial
    assert all(address(host) in each.answers for each in made for host in (1, 2, 3))


def test_a_whole_answer_counts_alone_at_once(name, lookups):
    for hosts in ((1, 2, 3, 4, 5), (1, 2, 3), (1, 2, 6), (1, 7, 6), (8, 7, 6)):
        name.has(*hosts)
        assert not shows(lookups, dict.fromkeys(hosts)).is_partial


def test_looking_never_waits(name, lookups):
    name.is_silent()
    began = time.monotonic()
    assert (lookups.look(), place_of("a"), lookups.wait(None, 0.05)) == (None, None, None)
    assert time.monotonic() - began < names.SLOW_ANSWER_S / 2


def test_a_silent_node_keeps_its_place_until_another_answers_there(name, lookups):
    name.has(1)
    with name.greeter(1, "a"):
        shows(lookups, {1: "a"})
    name.has(2)
    shows(lookups, {2: None})
    assert place_of("a") == name.endpoint(1)
    name.has(1)
    with name.greeter(1, "b"):
        shows(lookups, {1: "b"})
    assert (place_of("a"), place_of("b")) == (None, name.endpoint(1))


def test_a_node_with_two_addresses_stays_at_the_one_in_use(name, lookups):
    name.has(2)
    with name.greeter(1, "a"), name.greeter(2, "a"):
        shows(lookups, {2: "a"})
        name.has(1, 2)
        shows(lookups, {1: "a", 2: "a"})
    assert place_of("a") == name.endpoint(2)


def test_an_answer_that_is_always_late_counts(name, lookups, monkeypatch):
    monkeypatch.setattr(resolver, "ROUND_TRIP_MAX_S", 0.02)
    monkeypatch.setattr(resolver, "HURRIED_EVERY_S", 0.2)
    name.has(1)
    shows(lookups, {1: None})
    with name.greeter(1, "a", delay_s=0.08):
        shows(lookups, {1: "a"})


def test_a_name_with_too_many_addresses_is_a_failure(name, lookups):
    name.has(*range(1, 66))
    shows(lookups, {}, "it has 65 addresses, and a cluster may have 64")


def test_an_answer_without_a_valid_id_is_none(name, lookups):
    name.has(1, 2)
    with name.greeter(1, "\x1b[2J"), name.greeter(2, "b"):
        lookup = shows(lookups, {1: None, 2: "b"})
        assert lookups.wait(lookup, 15).answers[address(1)] is None


def test_the_surveys_end_when_nobody_asks_and_begin_again(name, lookups, monkeypatch):
    monkeypatch.setattr(resolver, "IDLE_S", 0.1)
    monkeypatch.setattr(resolver, "RECENT_S", 0.1)
    name.has(1)
    with name.greeter(1, "a"), name.greeter(2, "b"):
        shows(lookups, {1: "a"})
        eventually("the end of the thread", lambda: not lookups._threads and not lookups.is_recent, 15)
        name.has(2)
        assert list(lookups.recent().answers) == [address(2)]


def test_the_endpoints_of_a_member_may_enter_the_log(name):
    at = endpoints_of(config.load(None), "a.1")
    assert at.events == f"tcp://a.1@{NAME}:{name.port + 2}"
    assert is_canonical(at.peer)
    assert not any(map(is_canonical, ("tcp://@x:1", "tcp://a@:1", "tcp://a@x:70000", "tcp://a@b@x:1")))


def test_surveys_are_frequent_only_while_something_is_missing(name, lookups, monkeypatch):
    monkeypatch.setattr(resolver, "EVERY_S", 30)
    name.has(1)
    with name.greeter(1, "a", 0):
        assert lookups.wait(shows(lookups, {1: "a"}), 15).number > 1
    with name.greeter(1, "b"):
        lookup = shows(lookups, {1: "b"})
        assert lookups.wait(lookup, 0.5) is lookup


def test_an_answer_counts_once(name, lookups, monkeypatch):
    monkeypatch.setattr(resolver, "FIRST_ANSWER_MAX_S", 60)  # The connection stays.
    name.has(1)
    with name.greeter(1, "a"):
        shows(lookups, {1: "a"})
    shows(lookups, {1: None})


def test_a_connection_that_stays_silent_is_made_again(name, lookups, monkeypatch):
    monkeypatch.setattr(resolver, "FIRST_ANSWER_MAX_S", 0.1)
    name.has(1)
    with zmq.Context() as context, context.socket(zmq.ROUTER) as mute:
        mute.bind(name.endpoint(1))
        askers = set()

        def has_second_asker():
            lookups.look()
            askers.update([mute.recv_multipart()[0]] if mute.poll(10) else ())
            return len(askers) > 1

        eventually("a second connection", has_second_asker, 15)


def test_others_do_not_overrule_an_address_that_the_name_still_has(name, lookups):
    name.has(1, 2)
    with name.greeter(1, "a", nodes={"a": name.endpoint(1), "b": name.endpoint(9)}):
        with name.greeter(2, "b"):
            shows(lookups, {1: "a", 2: "b"})
        shows(lookups, {1: "a", 2: None})
        assert place_of("b") == name.endpoint(2)


def test_a_socket_leaves_an_address_that_another_node_has_taken(name, lookups):
    name.has(1)
    with closing(Connector("test", CLUSTER)) as connector:
        channel = Channel(connector, endpoints_of(config.load(None), "a").client)
        with name.greeter(1, "a"):
            eventually("a connection", lambda: channel.send(Hello(0)), 15)
        with name.greeter(1, "b"):
            shows(lookups, {1: "b"})
            names.renew(channel.socket)
        assert channel.missing_address == f"it answers at no address of the name {NAME}"
        with name.greeter(2, "a"):
            name.has(2)
            eventually("an answer", lambda: (channel.send(Hello(0)), *channel.replies())[1:], 15)


@pytest.mark.skipif(not socket.has_dualstack_ipv6(), reason="this host has no IPv6")
def test_a_node_may_move_to_an_address_of_ipv6(name, lookups):
    name.has(1, "::1")
    with closing(Connector("test", CLUSTER)) as connector:
        channel = Channel(connector, endpoints_of(config.load(None), "a").client)
        for host in (1, "::1"):
            with name.greeter(host, "a"):
                shows(lookups, {1: None, "::1": None} | {host: "a"})
                list(channel.replies())
                eventually("an answer", lambda: (channel.send(Hello(0)), *channel.replies())[1:], 15)
    assert place_of("a") == f"tcp://[::1]:{name.port + 1}"
