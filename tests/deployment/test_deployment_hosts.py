"""Replicas are named by their hosts, and a gateway waits in the open."""

import json
import re
import socket
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest

from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.ports import free_port
from zraft.discovery.hostnames import with_hosts

HOSTS = {"0a1b2c3d": "zraft-0", "99887766": "zraft-1", "aaaaaaaa": "shared", "bbbbbbbb": "shared"}


@pytest.mark.parametrize(
    ("text", "wanted"),
    [
        ("0a1b2c3d leads.", "zraft-0 (0a1b2c3d) leads."),
        ("start 0a1b2c3d   (or 99887766)", "start zraft-0 (0a1b2c3d)   (or zraft-1 (99887766))"),
        (
            "99887766 is ill: zraft status 99887766; 0a1b2c3d too",
            "zraft-1 (99887766) is ill: zraft status 99887766; zraft-0 (0a1b2c3d) too",
        ),
        ("/data/0a1b2c3d/log, tcp://0a1b2c3d@node:7100, 0a1b2c3d0", None),
        ("aaaaaaaa leads", None),
        ("zraft-0 (0a1b2c3d) leads", None),
    ],
)
def test_text_names_the_host_but_commands_keep_the_id(text, wanted):
    assert with_hosts(text, HOSTS) == (wanted or text)


@pytest.mark.processes
def test_status_and_members_name_the_host_also_of_a_silent_replica(name):
    name.has(1, 2, 3)
    replicas = {f"pod-{each}": name.start_replica(each, LC_HOST=f"pod-{each}") for each in (1, 2, 3)}

    def hosts():
        nodes = json.loads(name.run("status", "--json"))["nodes"]
        return {each["host"]: each["node"] for each in nodes}

    name.run("kv", "put", "a", "1", "--timeout=30")
    ids = eventually("all are there", lambda: (found := hosts()).keys() == replicas.keys() and found)
    eventually("the leader knows all", lambda: len(re.findall(r"pod-\d", name.run("member", "list"))) == 3)
    follower = next(line.split()[-1] for line in name.run("status").splitlines() if line.split()[1] == "follower")
    replicas[follower].kill()
    said = name.run("status")
    assert f"{follower} ({ids[follower]}) is unreachable. Check its container" in said
    table = said[said.index("\nNODE") :]  # Sentences are wrapped only on a terminal.
    assert max(map(len, table.splitlines())) <= 80 and hosts() == ids
    assert {each["host"]: each["node"] for each in json.loads(name.run("member", "list", "--json"))["members"]} == ids


def get(port, path):
    try:
        with urlopen(f"http://127.0.0.1:{port}{path}", timeout=PATIENCE_S) as answer:
            return answer.status, answer.read().decode()
    except HTTPError as error:
        with error:
            return error.code, error.read().decode()


@pytest.mark.processes
def test_gateway_says_for_what_it_waits_and_then_serves_at_the_same_port(name):
    port, secret = free_port(), {"ZRAFT_SECURITY_SECRET_FILE": "secret", "ZRAFT_DISCOVERY_EXPECT": "1"}
    gateway = name.start("gateway", "--wait", "--config", "<key>.yaml", "--listen", str(port), output="gateway")
    name.says("gateway", "waiting: there is no <key>.yaml yet")
    code, page = get(port, "/")
    assert (
        code == 200
        and "no &lt;key&gt;.yaml yet" in page
        and [get(port, each)[0] for each in ("/livez", "/nodes")] == [200, 503]
    )
    with socket.create_connection(("127.0.0.1", port)):  # A silent client delays nothing.
        name.run("secret", "create", "secret")
        name.has(1)
        node = name.start_replica(1, **secret)
        create = ("key", "create", "gateway", "--output", "<key>.yaml", "--timeout=30", "--keep")
        # The file is written before its key is registered, so a waiting gateway could be refused once.
        name.run(*create, "--role", "monitor", "--output", "made.yaml", **secret)
        (name.place / "made.yaml").rename(name.place / "<key>.yaml")
        eventually("it serves", lambda: get(port, "/nodes/position")[0] == 200)
    assert "WARNING" not in name.said("1")

    assert "revoke that first" in name.run(*create, "--role", "write", code=2, **secret)
    assert "kept the key" in name.run(*create, "--role", "monitor", "--replace", **secret)
    assert "old key stays" in name.run(*create, "--role", "read", "--replace", "--output", "no/key", code=2, **secret)
    assert "kept the key" in name.run(*create, "--role", "monitor", **secret)
    name.run(*create, "--role", "write", "--replace", **secret)
    assert [each["role"] for each in json.loads(name.run("key", "list", "--json", **secret))] == ["write"]
    name.run("kv", "put", "a", "1", "--config", "<key>.yaml")
    gateway.terminate()
    node.terminate()
    assert gateway.wait(PATIENCE_S) == node.wait(PATIENCE_S) == 0

    waiting = name.start("gateway", "--wait", "--config", "<key>.yaml", "--listen", str(port), output="again")
    name.says("again", "no node answers")
    assert "no node answers" in get(port, "/")[1]
    waiting.terminate()
    assert waiting.wait(PATIENCE_S) == 0
