"""What clients and commands make of a survey, and what they say when there is no cluster."""

import multiprocessing
import socket
import subprocess
import sys
import time
from contextlib import closing

import pytest

from tests.discovery.named_rig import CLUSTER, NAME, address
from tests.support.awaiting import eventually
from tests.support.sandbox import ROOT
from zraft import Client, Unavailable, config
from zraft.admin.observe.leader import SILENT_MS, Leadership
from zraft.cli import commands
from zraft.client.observe.subscriptions import Subscriptions
from zraft.client.transport import event_loop
from zraft.discovery.finding import cluster_in, located
from zraft.discovery.lookup import Lookup, Sighting
from zraft.discovery.resolver import Resolver
from zraft.errors import ClusterReplaced, ConfigError
from zraft.wire import names

pytestmark = pytest.mark.long


def sighting(node, members="", leader=None, cluster_id=CLUSTER):
    return Sighting(node, cluster_id, {"nodes": dict.fromkeys(members, ""), "leader": leader})


def found_in(*sightings, cluster_id=0, failure=""):
    lookup = Lookup(1, {f"10.0.0.{at}": each for at, each in enumerate(sightings)}, failure)
    return cluster_in(lookup, Resolver(NAME, 7100, None), cluster_id)


def test_the_leader_says_who_the_members_are():
    found = found_in(sighting("a", "abc"), sighting("b", "abc"), sighting("d", "bde", "d"))
    assert (found.members, found.gone("abcde")) == (("b", "d", "e"), ["c"])


def test_without_a_leader_most_nodes_say_it_and_nobody_is_gone():
    found = found_in(sighting("d", "abcde"), sighting("a", "abc"), sighting("b", "abc"), sighting("x", "x"), None)
    assert (found.members, found.gone("z")) == (("a", "b", "c"), [])


def test_command_in_a_replica_takes_the_cluster_of_that_replica():
    answers = {"192.0.2.1": sighting("a", "a"), "127.0.0.1": sighting("x", "x", cluster_id=0xD2)}
    assert cluster_in(Lookup(1, answers), Resolver(NAME, 7100, None)).members == ("x",)


def test_two_clusters_are_both_named_unless_one_is_chosen():
    both = sighting("a", "a"), sighting("x", "x", cluster_id=0xD2), sighting("e", cluster_id=0)
    with pytest.raises(Unavailable, match=r"2 different clusters: 0+c1 \(a\) and 0+d2 \(x\); .*ZRAFT_CLUSTER_ID"):
        found_in(*both)
    assert found_in(*both, cluster_id=0xD2).members == ("x",)


@pytest.mark.parametrize(("silent", "failure", "is_replaced"), [((), "", True), ((None,), "", False), ((), "x", False)])
def test_a_cluster_is_replaced_only_if_nothing_else_can_be_its_node(silent, failure, is_replaced):
    with pytest.raises(Unavailable, match="0000000000000007") as raised:
        found_in(sighting("a", "a"), *silent, cluster_id=7, failure=failure)
    assert isinstance(raised.value, ClusterReplaced) is is_replaced


def ways_to_ask():
    """Yield what a command, a call and a question for the members say."""
    with Client(timeout_s=0.3) as client:
        for ask in (lambda: commands.run(["status"]), lambda: client.kv.get("a"), client.members.list):
            with pytest.raises(Unavailable) as raised:
                ask()
            yield str(raised.value)


def test_it_is_said_that_the_name_does_not_exist(name):
    assert all(f"the name {NAME} cannot be looked up: Name or service not known" in each for each in ways_to_ask())


def test_it_is_said_that_nobody_answers(name):
    name.has(1, 2)
    wanted = f"no node answers at the name {NAME} (127.0.33.1, 127.0.33.2; port {name.port + 1})"
    assert all(wanted in each for each in ways_to_ask())


def test_it_is_said_what_the_nodes_wait_for(name):
    name.has(1)
    with name.greeter(1, "a", 0, waiting="2 of 3 nodes\x1b[2J"):
        said = list(ways_to_ask())
        for endpoint in (name.endpoint(1), f"tcp://{NAME}:{name.port + 1}"):
            with Client(endpoint, timeout_s=1.5) as client, pytest.raises(Unavailable) as raised:
                client.kv.get("a")
            said.append(str(raised.value))
    assert [each for each in said if "no cluster yet: 2 of 3 nodes" not in each or "\x1b" in each] == []


def test_a_client_is_made_at_once_while_the_name_server_is_silent(name):
    name.is_silent()
    began = time.monotonic()
    with Client(timeout_s=0.1) as client, pytest.raises(Unavailable, match="is still being looked up"):
        client.kv.get("a")
    assert time.monotonic() - began < names.SLOW_ANSWER_S / 2


def test_a_file_needs_no_nodes_and_the_variable_comes_before_a_file_that_is_not_named(name, monkeypatch):
    name.has(1)
    (name.place / ".zraft").mkdir()
    (name.place / ".zraft" / "cluster.yaml").write_text("not: valid")
    (name.place / "own.yaml").write_text(f"discovery: {{dns: {NAME}}}")
    with name.greeter(1, "a", cluster="prod", limits={"key_bytes_max": 9}):
        with pytest.raises(ConfigError, match="there is no node 'b' in it; its nodes are a"):
            commands.run(["status", "b"])
        monkeypatch.delenv("ZRAFT_DISCOVERY_DNS")
        found = located(config.load("own.yaml"))
    assert (found.cluster_id, found.cluster.name, found.limits.key_bytes_max) == (CLUSTER, "prod", 9)


def test_a_member_that_the_name_lacks_is_sought_where_the_others_say(name):
    name.has(1, 4)
    nodes = {"a": name.endpoint(1), "b": name.endpoint(2), "c": name.endpoint(4), "d": f"tcp://d@{NAME}:1"}
    with name.greeter(1, "a", nodes=nodes), name.greeter(4, "e", nodes=nodes):
        found = located(config.load(None))
        wanted = [name.endpoint(1), name.endpoint(2), None, None]
        eventually("their places", lambda: [names.numeric(node.client) for node in found.nodes] == wanted, 15)


def members_of(client):
    return list(client.topology().endpoints)


@pytest.mark.processes
def test_a_forked_process_makes_surveys_of_its_own(name):
    name.has(1)
    with name.greeter(1, "a"), Client() as client:
        assert members_of(client) == ["a"]
        with multiprocessing.get_context("fork").Pool(1) as pool, name.greeter(2, "b"):
            name.has(2)
            eventually("the new member", lambda: pool.apply(members_of, [client]) == ["b"], 15)


@pytest.mark.parametrize(
    "words",
    ["cluster up", "cluster up --config own.yaml", "cluster down", "cluster status", "cluster logs", "cluster recover"],
)
def test_commands_for_a_list_of_nodes_say_so_and_leave_nothing(name, words, monkeypatch):
    if "own.yaml" in words:
        monkeypatch.delenv("ZRAFT_DISCOVERY_DNS")
    (name.place / "own.yaml").write_text(f"discovery: {{dns: {NAME}}}")
    with pytest.raises(ConfigError, match=f"needs a list of nodes, but these are found by the name {NAME}"):
        commands.run(words.split())
    assert sorted(each.name for each in name.place.iterdir()) == ["answers", "own.yaml"]


@pytest.mark.parametrize("text", ["node:7100", "tcp://node", "a b", "a,b", "a@b", "n" * 255])
def test_a_name_is_one_host_name(text):
    with pytest.raises(ConfigError, match=r"ZRAFT_DISCOVERY_DNS: discovery\.dns: must be one host name"):
        config.load(None, env={"ZRAFT_DISCOVERY_DNS": text})


def test_an_endpoint_with_the_name_gets_past_a_paused_node(name, monkeypatch):
    monkeypatch.setattr(event_loop, "FIRST_ANSWER_MAX_S", 0.5)
    name.has(1, 2)
    paused = socket.create_server((address(1), name.port + 1))
    with paused, name.greeter(2, "b"), Client(f"tcp://{NAME}:{name.port + 1}", timeout_s=15) as client:
        assert members_of(client) == ["b"]


def test_another_cluster_at_a_former_address_has_not_replaced_this_one(name):
    name.has(1)
    with name.greeter(1, "a"):
        client = Client(timeout_s=1)
        assert members_of(client) == ["a"]
    name.has(2)
    with client, name.greeter(1, "x", 0xD2), pytest.raises(Unavailable) as raised:
        client.kv.get("k")
    assert not isinstance(raised.value, ClusterReplaced)


def test_subscriptions_follow_the_members_that_a_leader_names(name):
    name.has(1)
    with name.greeter(1, "a"):
        subscriptions = Subscriptions(located(config.load(None)), ["a"], ())
    with closing(subscriptions), name.greeter(1, "b", leader="b"):
        eventually("only b", lambda: subscriptions.read([]) or [*subscriptions.nodes] == ["b"], 15)


def test_a_new_leader_is_reported_once_it_has_been_reached_or_stays_silent(name):
    name.has(1)
    with name.greeter(1, "a", nodes={"a": "", "b": name.endpoint(2)}):
        found = located(config.load(None))
        for heard, now_ms in (("b", 1_001), (None, 1_000 + SILENT_MS)):
            with closing(Leadership(found, 0)) as leadership:
                leadership._note("a", {"term": 2, "leader": "b"}, 0, 1_000)
                assert leadership.take([], 1_000) is None
                if heard:
                    leadership._note(heard, {"term": 2, "leader": "b"}, 0, now_ms)
                assert leadership.take([], now_ms) == ("b", 2, name.endpoint(2))


def test_a_client_no_longer_tries_a_member_that_has_left(name):
    name.has(1)
    with Client(timeout_s=0.2) as client:
        with name.greeter(1, "a"):
            eventually("the first member", lambda: "a: refused" in complaint(client), 15)
        with name.greeter(1, "b", leader="b"):
            eventually("only the second", lambda: "(b: refused)" in complaint(client), 15)


def complaint(client):
    with pytest.raises(Unavailable) as raised:
        client.kv.get("k")
    return str(raised.value)


_UNDER_GEVENT = """
from gevent import monkey
monkey.patch_all()
from tests.discovery import named_rig
from zraft import Client
named_rig.names.look_up = named_rig.look_up
with Client(timeout_s=20) as client:
    print(*client.topology().endpoints)
"""


@pytest.mark.processes
def test_the_cluster_is_found_under_gevent(name):
    name.has(1)
    with name.greeter(1, "a"):
        ended = subprocess.run(
            [sys.executable, "-c", _UNDER_GEVENT], cwd=ROOT, capture_output=True, timeout=40, check=False
        )
    assert (ended.returncode, ended.stdout, ended.stderr) == (0, b"a\n", b"")
