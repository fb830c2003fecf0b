"""A cluster of `zraft init` and `zraft join` on machines of a bridge: the page of the manual, cuts under load, and mistakes."""

import itertools
import json
import os
import random
import re
import signal
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any, NamedTuple

import pytest

from tests.promises.promises_bridge import Bridge, Machine, needs_bridge
from tests.promises.promises_ledger import Ledger
from tests.support.awaiting import eventually
from tests.support.executables import write_script
from tests.support.manual import PAGE_OF
from tests.support.measuring import LIMIT_S, figures, size
from tests.support.sandbox import ROOT, Sandbox
from zraft import Client
from zraft.errors import OutcomeUnknown, Unavailable
from zraft.simulation.checkers.linearizability import NEVER, Call, Verdict, judge
from zraft.simulation.history import Kind, Operation

pytestmark = [pytest.mark.processes, pytest.mark.timeout(2 * LIMIT_S), needs_bridge]

KEYS = ("x", "y", "z")
WAIT_S = 60


def listen(machine: Machine) -> tuple[str, str]:
    return "--listen", f"tcp://{machine.address}:7100"


def init(machine: Machine, *words: Any) -> str:
    return json.loads(machine.zraft("init", "--name", "prod", *listen(machine), "--json", *words))["token"]


def test_page_of_the_manual_works_as_written(bridge: Bridge, place: Sandbox):
    """Each line runs on the machine that its prompt names, beside the configuration of a checkout."""
    page = PAGE_OF["hosts"].read_text()
    lines = "".join(re.findall(r"^```sh\n(.*?)^```$", page, re.DOTALL | re.MULTILINE)).splitlines()
    (place.path / "bin").mkdir()
    write_script(place.path / "bin/zraft", f'exec {sys.executable} -m zraft "$@"')
    place.environment["PATH"] = f"{place.path / 'bin'}:{place.environment['PATH']}"
    machines = {name: bridge.machine(name) for name in "abcd"}
    for machine in machines.values():
        machine.run("cp", "-r", ROOT / "config", ROOT / "scripts", ".")
    token, said = "", {}
    for line in lines:
        name, _, command = line.partition("$ ")
        output = machines[name].run("sh", "-e", "-c", command.replace("TOKEN", token))
        said[line.partition("  ")[0]] = output
        token = next(iter(re.findall(r"zraft1\w+", output)), token)
    assert "2 voters (a, b): tolerates no failure" in said["b$ echo TOKEN | zraft join - --listen tcp://10.0.0.2:7100"]
    assert (
        "3 voters (a, b, c): tolerates 1 failure" in said["c$ echo TOKEN | zraft join - --listen tcp://10.0.0.3:7100"]
    )
    assert said["c$ zraft kv get motto"] == "together"
    assert re.search(r"^b +leader", said["c$ zraft status"], re.MULTILINE)
    assert said["b$ zraft token list"].count("token-") == said["b$ zraft token revoke --all"].count("revoked") == 2
    assert re.findall(r"^(\w) +voter", said["a$ zraft member list"], re.MULTILINE) == ["a", "b", "d"]
    assert "d is running, and waits for a quorum" in said["d$ zraft cluster up --detach"]
    assert "cluster ready" in said["a$ zraft cluster up --detach"]
    assert machines["d"].leader() and machines["d"].zraft("kv", "get", "motto") == "together"
    assert machines["c"].processes() == {}


class Seen(NamedTuple):
    """An operation of a client, with the times of the clock that all machines share."""

    key: str
    writes: bool
    value: str | None
    invoked: int
    returned: int
    revision: int


def operations(file: str, name: str) -> Iterator[Seen | None]:
    """Write values that are unique, and read; yield None for an operation that has had no effect."""
    chance = random.Random(name)
    with Client(file, timeout_s=1.5) as client:
        for number in itertools.count():
            time.sleep(0.005)  # Leaves the processor to the nodes.
            key, writes, value, began = (
                chance.choice(KEYS),
                chance.random() < 0.4,
                f"{name}{number}",
                time.monotonic_ns(),
            )
            try:
                if writes:
                    revision = client.kv.put(key, value.encode())
                else:
                    entry = client.kv.entry(key, from_follower=chance.random() < 0.5)
                    value, revision = (entry.value.decode(), entry.mod_revision) if entry else (None, 0)
            except OutcomeUnknown:
                yield Seen(key, writes, value, began, NEVER, NEVER)
            except Unavailable:
                yield None
            else:
                yield Seen(key, writes, value, began, time.monotonic_ns(), revision)


def verdict(history: list[Seen], **limits: int) -> Verdict:
    """Judge the operations on one key."""

    def call(seen: Seen) -> Call:
        def step(state: tuple) -> tuple | None:
            value = () if seen.value is None else (seen.value,)
            return value if seen.writes or state == value else None

        operation = Operation(0, b"", Kind.WRITE if seen.writes else Kind.READ, seen.invoked)
        return Call(operation, seen.invoked, seen.returned, step, (seen.revision, not seen.writes))

    read = {seen.value for seen in history if not seen.writes}
    # A write without an answer that nobody has read can be taken for one that never happened.
    return judge([call(seen) for seen in history if seen.returned != NEVER or seen.value in read], **limits)


@pytest.mark.thorough
def test_cuts_under_load_and_a_restart_of_all(bridge: Bridge, place: Sandbox):
    place.environment |= {"ZRAFT_HOOKS_GRACE_MS": "500", "ZRAFT_HOOKS_STOP_GRACE_MS": "500"}
    *nodes, outside = a, b, c, _ = [bridge.machine(name) for name in ("a", "b", "c", "outside")]
    with Ledger(place) as ledger:
        ledger.mode("ignores SIGTERM and leaves its group")
        scripts = ("--leader-script", ledger.leader, "--follower-script", ledger.follower, "--follower-timeout", "2")
        token = init(a, *scripts)
        for machine in (b, c):
            machine.zraft("join", token, *listen(machine), *scripts)
        key = outside.directory / "app.yaml"
        b.zraft("key", "create", "app", "--role", "write", "--output", key)
        files = dict.fromkeys(nodes, ".zraft/cluster.yaml") | {outside: str(key)}
        with ExitStack() as stack:
            seen = {
                each: stack.enter_context(each.repeating(operations, file, each.name)) for each, file in files.items()
            }
            for kind in ("half", "unheard", "deaf", "follower", "one link") * size(1, 10):
                _cut_and_heal(bridge, ledger, nodes, seen, kind)
            _stop_and_start(nodes, kills=True)
            _progress(seen, list(seen))
        outside.zraft("kv", "put", "last", "word", "--config", key)
        _stop_and_start(nodes, kills=False)
        assert outside.zraft("kv", "get", "last", "--config", key, "--timeout", str(WAIT_S)) == "word"
        ledger.leads(a.leader(within_s=WAIT_S)["term"] - 1, WAIT_S)
        assert "all 3 nodes agree" in c.zraft("verify")
    assert [line for line in ledger.lines if line.what == "overlap"] == []
    assert ledger.tokens() == sorted(set(ledger.tokens()))
    history = [Seen(*each) for results in seen.values() for each in results if each]
    for name in KEYS:
        assert verdict([each for each in history if each.key == name]) is Verdict.LEGAL, name
    early = sorted(
        (each for each in history if each.key == "x" and each.returned != NEVER), key=lambda each: each.returned
    )
    stale = Seen("x", False, next(each.value for each in early if each.writes), NEVER - 2, NEVER - 1, 0)
    assert verdict([*early, stale], steps_max=100_000) is not Verdict.LEGAL, "the check cannot fail"
    unknown = sum(each.returned == NEVER for each in history)
    figures("machines", f"{len(history)} operations, {unknown} without an answer, linearizable; {len(ledger.tokens())} leader scripts, no overlap")  # fmt: skip


def _cut_and_heal(bridge: Bridge, ledger: Ledger, nodes: list[Machine], seen: dict[Machine, list], kind: str) -> None:
    status = nodes[0].leader(within_s=WAIT_S)
    ledger.leads(status["term"] - 1, WAIT_S)
    leader, *others = sorted(nodes, key=lambda each: each.name != status["node"])
    match kind:
        case "half":
            bridge.cut([leader], others)
        case "unheard":
            bridge.cut_one_way([leader], others)
        case "deaf":
            bridge.cut_one_way(others, [leader])
        case "follower":
            bridge.cut([others.pop()], [leader, *others])
        case "one link":
            bridge.cut_one_way([leader], [others.pop()])
    if len(others) == 2:
        assert ledger.leads(status["term"], WAIT_S).node != leader.name
    _progress(seen, [*others, bridge.machines[-1]])
    bridge.heal()
    _progress(seen, list(seen))


def _progress(seen: dict[Machine, list], machines: list[Machine]) -> None:
    """Wait until the client on each of these machines has had many more answers."""
    goals = {each: len(seen[each]) for each in machines}

    def answers(machine: Machine) -> int:
        return sum(each is not None and Seen(*each).returned != NEVER for each in seen[machine][goals[machine] :])

    for each in machines:
        eventually(f"the client on {each} gets answers", lambda each=each: answers(each) >= 50, WAIT_S)


def _stop_and_start(nodes: list[Machine], *, kills: bool) -> None:
    def supervised(machine: Machine) -> list[int]:
        return [pid for pid, line in machine.processes().items() if "promises_bridge" not in line]

    with ThreadPoolExecutor() as pool:
        if kills:
            told = [json.loads(each.zraft("cluster", "status", "--json"))["nodes"][0]["pid"] for each in nodes]
            bosses = [pid for each in nodes for pid, line in each.processes().items() if " cluster up " in line]
            for pid in (*told, *bosses):
                os.kill(pid, signal.SIGKILL)
        else:
            list(pool.map(lambda each: each.zraft("cluster", "down"), nodes))
        eventually("all nodes are gone", lambda: not any(map(supervised, nodes)), WAIT_S)
        list(pool.map(lambda each: each.zraft("cluster", "up", "--detach"), nodes))


def test_addresses_that_cannot_work_are_explained(bridge: Bridge):
    a, b = bridge.machine("a"), bridge.machine("b")
    token = init(a)
    assert "a loopback address" in b.zraft("join", token, "--listen", "tcp://127.0.0.1:7100", code=2)
    assert "does not have that address" in b.zraft("join", token, "--listen", "tcp://10.0.0.9:7100", code=2)
    local = json.loads(
        b.zraft("init", "--dir", "../local", "--listen", "tcp://127.0.0.1:7200", "--json").partition("\n")[2]
    )
    assert "which other hosts cannot reach" in b.zraft("join", local["token"], *listen(b), code=2)
    b.replace_file("/etc/hosts", "127.0.1.1 b\n")
    assert "b is the loopback address" in b.zraft("join", token, "--listen", "tcp://b:7100", code=2)
    assert list(b.directory.iterdir()) == []
    firewall = "table inet wall { chain in { type filter hook input priority 0; iifname line tcp dport 7100 drop; }; }"
    b.run("nft", firewall)
    b.zraft("join", token, *listen(b), "--no-start")
    assert "the leader a gets no answer from tcp://10.0.0.2:7100" in b.zraft("join", token, *listen(b), "--timeout", "3", code=3)  # fmt: skip
    a.zraft("kv", "put", "still", "works")
    b.run("nft", "delete table inet wall")
    assert "b has joined prod, and votes" in b.zraft("join", token, *listen(b), "--timeout", "40")
