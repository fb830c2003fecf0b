"""Real nodes that know each other only by the name, and all that follows them by it."""

import asyncio
import itertools
import json
import re
import signal
import urllib.error
import urllib.request

import pytest

from tests.discovery.named_rig import NAME
from tests.support.awaiting import eventually
from tests.support.executables import write_script
from zraft import AsyncClient, Client, Unavailable
from zraft.config.secret import write_secret
from zraft.errors import ClusterReplaced, KeyRefused
from zraft.keys import new_pair

pytestmark = pytest.mark.processes
_DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def statuses(name, host):
    try:
        with Client(endpoints=[name.endpoint(host)], timeout_s=1) as client:
            return [each for each in client.status().values() if each is not None]
    except Unavailable:
        return []


def all_follow(name, **hosts):
    """Wait until all nodes have one leader, and say that all are at these addresses."""
    wanted = {node: name.endpoint(host) for node, host in hosts.items()}

    def agree():
        found = statuses(name, min(hosts.values()))
        places = [{node: at.client for node, at in each.members.items()} for each in found]
        return (
            places == [wanted] * len(hosts)
            and len({each.leader for each in found} | {None}) == 2
            and all(each.leader and each.endpoint == wanted[each.node] for each in found)
        )

    eventually(lambda: f"{wanted}, not {statuses(name, min(hosts.values()))}", agree)


def move(name, **hosts):
    """Start the founders at these addresses, all at once."""
    name.kill_nodes(*name.nodes)
    name.has(*hosts.values())
    name.start_nodes(initial_voters="a b c", **hosts)
    all_follow(name, **hosts)


def fetched(url):
    try:
        with _DIRECT.open(url, timeout=20) as answer:
            return answer.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.read().decode()


class Followers:
    """Programs that begin before the name exists, and have to show what happens from then on."""

    def __init__(self, name):
        self._name, self._count = name, 0
        commands = {
            "monitor": "monitor --plain",
            "events": "events -f",
            "leader": "leader --watch",
            "gateway": "gateway --listen 127.0.0.1:0",
        }
        self.processes = [name.start(*words.split(), output=output) for output, words in commands.items()]
        self.clients = [Client(timeout_s=30), Client(f"tcp://{NAME}:{name.port + 1}", timeout_s=30)]
        for output in commands:
            name.says(output, f"waiting: the name {NAME} cannot be looked up")
        self._watch = None

    def page_shows(self, node):
        """Return True once the live page has this node as its leader."""
        url = re.search("http://.*", self._name.said("gateway"))[0]
        with _DIRECT.open(f"{url}/live", timeout=20) as stream:
            return any(re.search(rf"Leader: (\S+ \()?{node}".encode(), line) for line in itertools.islice(stream, 200))

    def see(self, **hosts):
        """Check that all have arrived at these members."""
        name, self._count = self._name, self._count + 1
        self._watch = self._watch or self.clients[1].kv.watch("turn")
        self.clients[0].kv.put("turn", f"turn{self._count}".encode())
        assert self._watch.take(30).entry.value == f"turn{self._count}".encode()
        for client in self.clients:
            eventually(
                "the members",
                lambda client=client: {*filter(client.status().get, hosts)} == {*hosts} == {*client.status()},
            )

        def behind():
            members = self.clients[0].members.list()
            leader, term = members.leader, members.term
            line = re.escape(f"{leader} leads term {term} ({name.endpoint(hosts[leader])})")
            wanted = {"leader": line, "monitor": f" {leader} +t{term} ", "events": f" {leader} +t{term} "}
            said = {output: name.said(output) for output in wanted}
            return [
                f"{each} in {said[output][-1_500:]}"
                for output, each in wanted.items()
                if not re.search(each, said[output])
            ]

        eventually(lambda: "\n".join(behind()), lambda: not behind())
        name.says("gateway", "gateway: http")
        url = re.search("http://.*", name.said("gateway"))[0]
        eventually(
            lambda: fetched(f"{url}/nodes"),
            lambda: (
                sorted(re.findall(r'"(tcp://[^"]*)"', fetched(f"{url}/nodes")))
                == sorted(map(name.endpoint, hosts.values()))
            ),
        )


@pytest.fixture
def followers(name):
    made = Followers(name)
    yield made
    for client in made.clients:
        client.close()


def test_all_follow_nodes_that_move_swap_and_are_replaced(name, followers):
    for hosts in ({"a": 1, "b": 2, "c": 3}, {"a": 4, "b": 5, "c": 6}, {"a": 5, "b": 6, "c": 4}):
        move(name, **hosts)
        followers.see(**hosts)
    for process in followers.processes:  # They miss the time in which old and new members overlap.
        process.send_signal(signal.SIGSTOP)
    name.has(4, 5, 6, 7)
    name.start_nodes(d=7)
    with Client(timeout_s=30) as client:
        eventually(
            "a voter", lambda: ("d", "voter") in [(each.node, each.role) for each in client.members.list().members]
        )
        client.members.remove("a", "b", "c")
    name.kill_nodes("a", "b", "c")
    name.has(7)
    for process in followers.processes:
        process.send_signal(signal.SIGCONT)
    followers.see(d=7)
    assert [list(each.topology().endpoints) for each in followers.clients] == [["d"]] * 2
    assert followers.page_shows("d")
    for process in followers.processes:
        process.terminate()
    assert [process.wait(30) for process in followers.processes] in ([0, 0, 0, 0], [0, -signal.SIGTERM, 0, 0])


def test_a_client_ends_and_a_monitor_goes_on_when_another_cluster_has_the_name(name):
    name.has(1)
    name.start_nodes(initial_voters="a", a=1)
    name.start("monitor", "--plain", output="monitor")
    with Client(timeout_s=30) as client:
        client.kv.put("k", b"v")
        name.says("monitor", " a ")
        name.kill_nodes("a")
        name.start_nodes(initial_voters="x", cluster_id=0xD2, x=1)
        with pytest.raises(ClusterReplaced, match="00000000000000d2"):
            client.kv.get("k")
    eventually(lambda: name.said("monitor"), lambda: re.search(r" x +t1 ", name.said("monitor")))


def test_commands_need_only_the_variables(name):
    move(name, a=1, b=2, c=3)
    name.run("kv", "put", "k", "v")

    async def get():
        async with AsyncClient() as client:
            return await client.kv.get("k")

    assert asyncio.run(get()) is not None
    shown = json.loads(name.run("status", "--json"))["nodes"]
    assert [each["endpoint"] for each in shown] == [name.endpoint(host) for host in (1, 2, 3)]
    assert name.endpoint(2, 0) in name.run("member", "list")
    assert "z does not answer at the name" in name.run("member", "add", "z", code=2)
    name.run("member", "remove", "c")
    assert name.endpoint(3, 0) in name.run("member", "add", "c")


def test_a_key_file_is_all_that_a_client_needs_and_wrong_keys_are_named(name, monkeypatch):
    for file in ("secret", "other"):
        write_secret(name.place / file, [new_pair()])
    secret = {"ZRAFT_SECURITY_SECRET_FILE": str(name.place / "secret")}
    words = "key create app --role write --output app.yaml --timeout 40"
    early = name.start(*words.split(), output="key", **secret)
    name.has(1)
    name.start_replica(1, ZRAFT_DISCOVERY_EXPECT="1", **secret)
    assert early.wait(45) == 0, name.said("key")

    assert "needs a key" in name.run("status", code=7)
    assert "has another secret" in name.run("monitor", code=7, ZRAFT_SECURITY_SECRET_FILE="other")
    with Client(timeout_s=30) as client, pytest.raises(KeyRefused, match="needs a key"):
        client.kv.get("k")
    for variable in ("ZRAFT_DISCOVERY_DNS", "ZRAFT_DISCOVERY_PORT"):
        monkeypatch.delenv(variable)
    with Client("app.yaml", timeout_s=30) as client:
        client.kv.put("k", b"v")
        assert all(client.status().values())
    name.run("key", "revoke", "app", **secret)
    assert "it was revoked" in name.run("kv", "get", "k", "--config", "app.yaml", "--timeout", "30", code=7)


def test_a_script_gets_the_present_address_and_finds_the_cluster(name):
    script = write_script(
        name.place / "leader",
        f'echo "$ZRAFT_LEADER_ENDPOINT $ZRAFT_DISCOVERY_DNS $ZRAFT_DISCOVERY_PORT" >> {name.place}/seen',
    )
    (name.place / "seen").touch()
    name.has(1)
    name.start_replica(
        1, ZRAFT_DISCOVERY_EXPECT="1", ZRAFT_HOOKS_LEADER=str(script), ZRAFT_HOOKS_CHECK_PERMISSIONS="false"
    )
    name.says("seen", f"{name.endpoint(1)} {NAME} {name.port}\n")
