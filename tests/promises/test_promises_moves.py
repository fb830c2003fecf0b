"""Joined hosts that get new addresses, or are cloned."""

import itertools
import json
import re
import shutil
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.promises.promises_bridge import Bridge, Machine, needs_bridge
from tests.promises.promises_hosts import Host
from tests.promises.promises_joined import init, listen, members, on
from tests.support.awaiting import SOON_S, eventually
from tests.support.manual import PAGE_OF
from tests.support.measuring import LIMIT_S, figures
from tests.support.ports import free_ports_in_a_row
from tests.support.sandbox import Sandbox
from zraft import Client
from zraft.errors import OutcomeUnknown, Unavailable

pytestmark = [pytest.mark.processes, pytest.mark.timeout(2 * LIMIT_S)]
WAIT_S = 60


def puts(file: str, name: str) -> Iterator[str | None]:
    """Write new keys; yield each that was acknowledged."""
    with Client(file, timeout_s=1.5) as client:
        for number in itertools.count():
            time.sleep(0.005)  # Leaves the processor to the nodes.
            try:
                client.kv.put(f"{name}/{number}", b"kept")
            except OutcomeUnknown, Unavailable:
                yield None
            else:
                yield f"{name}/{number}"


def goes_on(written: list[str | None]) -> None:
    before = len(written)
    eventually("puts are acknowledged", lambda: sum(map(bool, written[before:])) >= 50, WAIT_S)


def peers(host: Host) -> dict[str, str]:
    """Return the address of each member that answers the leader."""
    shown = host.zraft("member", "list", "--json", "--timeout", "20")
    listed = json.loads(shown[shown.index("{") :])["members"]
    return {each["node"]: each["endpoints"]["peer"] for each in listed if each["answers"]}


def at(machine: Machine) -> str:
    return f"tcp://{machine.address}:7100"


@needs_bridge
@pytest.mark.thorough
def test_one_host_and_then_all_get_new_addresses_under_load(bridge: Bridge):
    *hosts, outside = a, b, c, _ = [bridge.machine(name) for name in ("a", "b", "c", "outside")]
    token = json.loads(a.zraft("init", "--name", "prod", "--listen", at(a), "--json"))["token"]
    for each in (b, c):
        each.zraft("join", token, "--listen", at(each))
    key = outside.directory / "app.yaml"
    create_key = ("key", "create", "app", "--role", "write", "--output", key, "--keep")
    a.zraft(*create_key)
    with outside.repeating(puts, str(key), "first") as first:
        goes_on(first)
        c.zraft("cluster", "down")
        c.move("10.0.0.13")
        file = c.directory / ".zraft" / "cluster.yaml"
        file.write_text(file.read_text().replace("10.0.0.3:", "10.0.0.13:"))
        c.zraft("cluster", "up", "--detach")
        eventually("c has moved", lambda: peers(a).get("c") == at(c), WAIT_S)
        a.zraft("leader", "--transfer", "c", "--timeout", "20")
        goes_on(first)
        assert re.search(r"^c +leader", outside.zraft("status", "--config", key), re.MULTILINE)
        b.zraft("kv", "put", "through", "c")
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda each: each.zraft("cluster", "down"), hosts))
    for number, each in enumerate(hosts, 21):
        each.move(f"10.0.0.{number}")
    page = PAGE_OF["hosts"].read_text()
    (command,) = re.findall(r"^\$ zraft (member move a=.*)$", page, re.MULTILINE)
    for each in hosts:
        each.zraft(*command.split())
        each.zraft("cluster", "up", "--detach")
    eventually("all have moved", lambda: peers(b) == {each.name: at(each) for each in hosts}, WAIT_S)
    a.zraft(*create_key)
    with outside.repeating(puts, str(key), "second") as second:
        goes_on(second)
        d = bridge.machine("d")
        d.zraft("join", re.findall(r"zraft1\w+", c.zraft("token", "create"))[0], "--listen", at(d))
        goes_on(second)
    eventually("the orders are deleted", lambda: not list(a.place.path.glob("*/.zraft/*.moves")), SOON_S)
    acknowledged = set(filter(None, first + second))
    assert acknowledged <= set(d.zraft("kv", "list").split())
    assert "all 4 nodes agree" in d.zraft("verify")
    figures("moves", f"{len(acknowledged)} acknowledged puts, none lost")


def readdress(place: Sandbox, directory: str) -> str:
    """Give a stopped node three other ports in its configuration; return its new address."""
    file, port = place.path / directory / "cluster.yaml", free_ports_in_a_row(3)
    ports = itertools.count(port)
    file.write_text(re.sub(r"127\.0\.0\.1:\d+", lambda _: f"127.0.0.1:{next(ports)}", file.read_text()))
    return f"tcp://127.0.0.1:{port}"


def test_clone_counts_only_after_the_original_and_clients_follow(here: Host, place: Sandbox):
    token = init(here)
    for name in "bc":
        here.zraft("join", token, "--dir", name, "--id", name, *listen())
    a, c, clone = (on(here, name) for name in ("a", "c", "clone"))
    a.zraft("key", "create", "app", "--role", "admin", "--output", "app.yaml")
    c.zraft("cluster", "down")
    shutil.copytree(place.path / "c", place.path / "clone", ignore=shutil.ignore_patterns("*.sock"))
    c.zraft("cluster", "up", "--detach")
    old, new = peers(a)["c"], readdress(place, "clone")
    assert f"c still answers at {old}" in clone.zraft("member", "move", f"c={new}", code=2)
    clone.zraft("cluster", "up", "--detach")
    refusal = f"c is not moved to {new}: c still answers at {old}"
    eventually("status says so", lambda: refusal in " ".join(a.zraft("status").split()), WAIT_S)
    assert a.zraft("status").startswith("DEGRADED")
    eventually("the clone says so", lambda: refusal in clone.zraft("status", "c"), WAIT_S)
    c.zraft("cluster", "down")
    eventually("c has moved", lambda: peers(a).get("c") == new, WAIT_S)
    c.zraft("cluster", "up", "--detach")
    a.zraft("leader", "--transfer", "c", "--timeout", "20")
    with Client(place.path / "app.yaml", timeout_s=20) as client:  # Its address for the leader is that of the old copy.
        client.kv.put("key", b"value")
    stale = here.under("env", "ZRAFT_CONFIG=app.yaml")
    assert peers(stale)["c"] == new and stale.statuses()["c"]["role"] == "leader"
    assert c.zraft("kv", "get", "key") == "value"


def test_two_voters_need_the_command_and_recovery_takes_the_present_address(here: Host, place: Sandbox):
    here.zraft("join", init(here), "--dir", "b", "--id", "b", *listen())
    a, b = on(here, "a"), on(here, "b")
    a.zraft("kv", "put", "key", "value")
    b.zraft("cluster", "down")
    new = readdress(place, "b")
    assert f"run on each host: zraft member move b={new}" in b.zraft("node", "run", code=2)
    for words, says in (("b", "NODE=ADDRESS"), (f"x={new}", "no such member"), ("b=0.0.0.0:7100", "the address of b")):
        assert says in a.zraft("member", "move", words, code=2)
    for host in (a, b):  # The node of a goes on running.
        host.zraft("member", "move", f"b={new}")
    b.zraft("cluster", "up", "--detach")
    assert a.zraft("kv", "get", "key", "--timeout", "30") == "value"
    eventually("the log has the move", lambda: not list(place.path.glob("*/*.moves")), WAIT_S)
    a.zraft("cluster", "down")
    b.zraft("cluster", "down")
    last = readdress(place, "b")
    lost = json.loads(b.zraft("cluster", "recover", "--dry-run", "--json"))["cluster_id"]
    b.zraft("cluster", "recover", "--yes-lose", lost)
    b.zraft("cluster", "up", "--detach")
    assert peers(b) == {"b": last}
    here.zraft("join", re.findall(r"zraft1\w+", b.zraft("token", "create"))[0], "--dir", "c", "--id", "c", *listen())
    assert members(place, "c") == {"b": "voter", "c": "voter"}
