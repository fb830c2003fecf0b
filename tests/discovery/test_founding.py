"""The decisions of a node without a cluster, and what it says while it waits."""

import random

import pytest
from msgspec.structs import replace

from zraft.discovery.bootstrap import PATIENCE_MS, Bootstrap, Identity, Terms
from zraft.discovery.lookup import Lookup, Sighting

TERMS = Terms("node", 3, "zraft")
A, B, C, D = "aaaaaaaa", "bbbbbbbb", "cccccccc", "dddddddd"


def empty(node: str, **terms) -> Bootstrap:
    return Bootstrap(Identity(node), replace(TERMS, **terms), random.Random(node).getrandbits)


def member(cluster: int, /, **hello) -> Sighting:
    return Sighting(D, cluster, {"cluster": "zraft", "discovery": "node"} | hello)


def lookup(*found: Bootstrap | Sighting | None, failure: str = "") -> Lookup:
    seen = [Sighting(x.identity.node, 0, x.hello()) if isinstance(x, Bootstrap) else x for x in found]
    return Lookup(1, {f"10.0.0.{number}": each for number, each in enumerate(seen, 1)}, failure)


def pledged() -> tuple[Bootstrap, Bootstrap, Bootstrap]:
    """Return a proposer, a node that is pledged to it, and one that is not yet."""
    nodes = a, b, _ = empty(A), empty(B), empty(C)
    a.step(lookup(*nodes), 0)
    b.step(lookup(*nodes), 0)
    assert a.identity.pledge == b.identity.pledge is not None
    return nodes


def test_founding_needs_every_pledge_and_tells_the_founders():
    nodes = a, b, c = pledged()
    a.step(lookup(*nodes), 1)
    assert (a.identity.cluster, a.waiting) == (None, f"waiting for the pledges of {C}")
    c.step(lookup(*nodes), 1)
    a.step(lookup(None, None, c), 2)
    assert a.identity.initial_voters == (A, B, C)
    late = empty(D)
    for each in (b, late):
        each.step(lookup(member(int(a.identity.cluster, 16)), None, failure="no answer"), 3)
        assert each.identity.cluster == a.identity.cluster
    assert (b.identity.initial_voters, late.identity.initial_voters) == ((A, B, C), ())


@pytest.mark.parametrize(
    ("others", "words"),
    [
        ([empty(B)], "for 3 nodes at node (discovery.expect); it leads to 2"),
        ([empty(B), empty(B)], "it leads to 2"),
        ([empty(B), empty(C), None], "for an answer from 10.0.0.4"),
        ([None] * 7, "10.0.0.6 and 2 more"),
        ([empty(B), empty(C, expect=2)], f"the same discovery.expect: this one has 3, {C} has 2"),
        ([empty(B), empty(C), empty(D, name="other")], f"{D} at 10.0.0.4, which belongs to another cluster"),
        ([empty(B), empty(C), member(5, cluster="other")], "another cluster"),
        ([empty(B), empty(C), Sighting("n1", 5, {"cluster": "zraft"})], "n1 at 10.0.0.4, which belongs to another"),
        ([empty(B), Sighting(C, 0, {"cluster": "zraft", "founding": {"expect": "3"}})], "another cluster"),
        ([empty(B), Sighting("n1", 0, empty(C).hello())], "another cluster"),
        ([member(1), member(2)], "one cluster, not to 0000000000000001, 0000000000000002"),
    ],
)
def test_founding_waits_and_says_for_what(others, words):
    a = empty(A)
    a.step(lookup(a, *others), 0)
    assert a.identity == Identity(A)
    assert words in a.hello()["waiting"]


def test_founding_needs_a_look_up_that_succeeds_and_has_this_node():
    a, others = empty(A), [empty(B), empty(C), empty(D)]
    a.step(lookup(a, *others, failure="the name server does not answer"), 0)
    assert (a.identity, a.waiting.rpartition(": ")[2]) == (Identity(A), "the name server does not answer")
    a.step(lookup(*others), 0)
    assert a.identity == Identity(A)
    assert a.waiting.startswith("waiting until node leads to this node too; give the name its address")


@pytest.mark.parametrize("terms", [{"join": True}, {"cluster": f"{7:016x}"}])
def test_founding_is_left_out_with_join_or_a_cluster_id(terms):
    a = empty(A, **terms)
    a.step(lookup(a, empty(B), empty(C)), 0)
    assert (a.identity, a.waiting.endswith("none is bootstrapped")) == (Identity(A), True)
    a.step(lookup(member(7), *([member(8)] if "cluster" in terms else [])), 0)
    assert a.identity == Identity(A, f"{7:016x}")


def test_founding_of_one_node():
    a = empty(A, expect=1)
    a.step(lookup(a), 0)
    assert a.identity.initial_voters == (A,)


def test_pledge_is_only_for_the_list_that_the_node_sees():
    a, b, c = pledged()
    c.step(lookup(a, b, c, empty(D)), 0)
    assert c.identity.pledge is None


def test_pledge_outlasts_a_silent_proposer_and_names_it():
    _, b, c = pledged()
    before = b.identity
    b.step(lookup(b, c, empty(D)), 0)
    assert "gone for good" not in b.waiting
    b.step(lookup(b, c, empty(D)), 1e12)
    assert b.identity == before
    assert f"an answer from {A}" in b.waiting


@pytest.mark.parametrize("cause", ["time", "restart", "list"])
def test_proposal_is_given_up_which_frees_the_pledge(cause):
    a, b, c = pledged()
    a.step(lookup(a, b, None), PATIENCE_MS - 1)
    assert a.identity.given_up == 0
    if cause == "restart":
        a = Bootstrap(a.identity, TERMS, random.getrandbits)
    a.step(lookup(a, b, c, empty(D) if cause == "list" else None), PATIENCE_MS - (cause != "time"))
    b.step(lookup(a, b), 0)
    assert (a.identity.given_up, b.identity.pledge) == (1, None)


def test_pledged_node_prefers_its_own_cluster_and_is_no_founder_of_another():
    a, b, _ = pledged()
    b.step(lookup(member(1), member(int(b.identity.pledge.cluster, 16))), 0)
    a.step(lookup(member(1)), 0)
    assert (b.identity.initial_voters, a.identity.initial_voters, a.identity.cluster) == ((A, B, C), (), f"{1:016x}")


@pytest.mark.parametrize(("boot_id", "proposes"), [(1, True), (2, False)], ids=["one process", "two"])
def test_two_addresses_under_one_id_are_a_list_only_for_one_process(boot_id, proposes):
    a = empty(A)
    a.step(lookup(a, empty(B), *(Sighting(C, 0, empty(C).hello(), each) for each in (1, boot_id))), 0)
    assert (a.identity.pledge is not None) == proposes
    assert (f"one process runs as {C}, not those at 10.0.0.3, 10.0.0.4" in a.waiting) != proposes
