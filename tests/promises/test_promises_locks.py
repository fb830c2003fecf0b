"""`zraft lock`: no two commands of a name overlap, and the next one begins in time, whoever fails."""

import itertools
import os
import signal
import subprocess
import time
from collections.abc import Callable
from typing import NamedTuple

import pytest

from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster, Led
from tests.support.executables import write_script
from tests.support.measuring import LIMIT_S, figures, size
from tests.support.relay import Relay
from tests.support.sandbox import ZRAFT, Sandbox

pytestmark = [
    pytest.mark.processes,
    pytest.mark.thorough,
    pytest.mark.timeout(LIMIT_S),
    pytest.mark.skipif(os.getuid() != 0, reason="NOT RUN: only root can cut off single commands"),
]

NAMES, ROUNDS = size((3, 6), (10, 100))
TTL_S, GRACE_S = 7, 1
PAUSED_S = 2
COMMAND_FAULTS = ("ended", "killed", "stopped", "cut off")
NODE_FAULTS = ("none", "follower killed", "leader killed", "follower stopped", "leader stopped", "leader isolated")
HOLDER = """
exec 9>>"$PLACE/$1.flock"
flock -n 9 || echo "overlap $1 $ZRAFT_FENCING_TOKEN 0" >> "$PLACE/told"
echo "begins $1 $ZRAFT_FENCING_TOKEN $(date +%s.%N)" >> "$PLACE/told"
trap '' TERM
trap 'exit 0' USR1
while :; do sleep 1000 & wait; done
"""


class Line(NamedTuple):
    what: str
    name: str
    token: int
    at_s: float


class Locks:
    """For each name a command that holds the lock, and one that waits."""

    def __init__(self, cluster: Cluster, place: Sandbox) -> None:
        self.cluster, self.place = cluster, place
        self.script = write_script(place.path / "holder.sh", HOLDER)
        self.told = place.path / "told"
        self.told.touch()
        self.errors = place.path / "errors"
        self.relays = [Relay(place.path / f"relay{number}", cluster.config) for number in range(2)]
        self.holding: dict[str, subprocess.Popen[bytes]] = {}
        self.waiting: dict[str, subprocess.Popen[bytes]] = {}

    def lines(self, what: str) -> list[Line]:
        words = (line.split() for line in self.told.read_text().splitlines())
        return [Line(a, b, int(c), float(d)) for a, b, c, d in words if a == what]

    def contend(self, name: str, relay: Relay) -> subprocess.Popen[bytes]:
        options = ["--ttl", str(TTL_S), "--grace", str(GRACE_S), "--config", str(self.cluster.file)]
        with self.errors.open("ab") as errors:
            return subprocess.Popen(
                [*relay.command, *ZRAFT, "lock", name, *options, "--", str(self.script), name],
                env=self.place.environment | {"PLACE": str(self.place.path)},
                stderr=errors,
            )

    def await_next(self, count: int, faults: tuple[str, str]) -> None:
        """Wait until the next commands have begun."""
        try:
            eventually("the next ones begin", lambda: len(self.lines("begins")) == count, 60)
        except AssertionError as error:
            gone = [name for name, process in self.waiting.items() if process.poll() is not None]
            raise AssertionError(f"{faults}, ended: {gone}, told: {self.errors.read_text()[-2_000:]}") from error

    def in_line(self, count: int) -> None:
        """Wait until so many programs stand in all lines together."""
        with self.cluster.client() as client:
            eventually("all are in line", lambda: len(client.kv.list("job")) == count, 60)


def harm(fault: str, holding: dict[str, subprocess.Popen[bytes]], relay: Relay) -> None:
    """Let the commands that hold the locks end, or fail."""
    if fault == "cut off":
        relay.cut.set()
        return
    number = {"ended": signal.SIGUSR1, "killed": signal.SIGKILL, "stopped": signal.SIGSTOP}[fault]
    for process in holding.values():
        process.send_signal(number)


def harm_node(cluster: Cluster, fault: str, led: Led) -> Callable[[], object]:
    """Let a node fail; return what undoes that."""
    who, _, how = fault.partition(" ")
    node = led.node if who == "leader" else next(each.id for each in cluster.config.nodes if each.id != led.node)
    if fault == "none":
        return lambda: None
    if how == "killed":
        cluster.kill(node)
        return lambda: None
    if how == "stopped":
        pid = cluster.status()[node]["pid"]
        os.kill(pid, signal.SIGSTOP)
        return lambda: os.kill(pid, signal.SIGCONT)
    cluster.control("isolate", node)
    return lambda: cluster.control("heal")


def test_commands_of_a_name_never_overlap(cluster: Cluster, place: Sandbox):
    cluster.up(nodes=3)
    locks = Locks(cluster, place)
    names = [f"job{number}" for number in range(NAMES)]
    locks.holding = {name: locks.contend(name, locks.relays[0]) for name in names}
    eventually("all locks are held", lambda: len(locks.lines("begins")) == NAMES, 60)
    latest: dict[str, float] = {}
    faults = itertools.cycle(itertools.product(NODE_FAULTS, COMMAND_FAULTS))
    for number in range(ROUNDS):
        node_fault, fault = next(faults)
        relay, other = locks.relays[number % 2], locks.relays[(number + 1) % 2]
        locks.waiting = {name: locks.contend(name, other) for name in names}
        locks.in_line(2 * NAMES)
        led, before = cluster.await_leader(3), len(locks.lines("begins"))
        undo = harm_node(cluster, node_fault, led)
        began = time.time()
        harm(fault, locks.holding, relay)
        if node_fault.startswith("leader"):
            cluster.led(after=led)
            began = time.time()
        locks.await_next(before + NAMES, (node_fault, fault))
        took = max(line.at_s for line in locks.lines("begins")[before:]) - began
        kind = "ended, all nodes well" if (fault, node_fault) == ("ended", "none") else fault
        latest[kind] = max(took, latest.get(kind, 0.0))
        assert not locks.lines("overlap"), (node_fault, fault)
        undo()
        relay.cut.clear()
        for process in locks.holding.values():
            process.send_signal(signal.SIGCONT)
            process.wait(60)
        locks.holding = locks.waiting
    for process in locks.holding.values():
        process.send_signal(signal.SIGUSR1)
        process.wait(60)
    shown = ", ".join(f"{fault} {took:.1f} s" for fault, took in latest.items())
    figures(
        "20 locks", f"{ROUNDS} times {NAMES} locks passed on, 0 overlaps; the next ones began after at most: {shown}"
    )
    tokens = {name: [line.token for line in locks.lines("begins") if line.name == name] for name in names}
    assert all(each == sorted({*each}) for each in tokens.values()), "tokens rise"
    assert latest["ended, all nodes well"] < GRACE_S + 2, "at once after an orderly end"
    assert max(latest.values()) <= TTL_S + 1
