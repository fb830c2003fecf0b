"""``scripts/examples/floating-ip`` in isolated network namespaces."""

import subprocess
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tests.examples.hooked import EXAMPLES, run_as_hook, three_nodes
from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.executables import write_program
from tests.support.networktools import needs_root_and

pytestmark = [pytest.mark.processes, needs_root_and("ip", "unshare", "nsenter", untested="the floating address is")]
FLOATING = EXAMPLES / "floating-ip" / "floating-ip"
ADDRESS = "192.0.2.10"
RUN = [FLOATING, f"{ADDRESS}/24", "eth0"]
NODES = ("n1", "n2", "n3")


class Namespace:
    """A network of its own, for as long as a process of ours is in it."""

    def __init__(self) -> None:
        self.process = subprocess.Popen(
            ["unshare", "--net", "sh", "-c", "echo made; exec cat"],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
        )  # fmt: skip
        assert self.process.stdout is not None
        if self.process.stdout.readline() != "made\n":
            pytest.skip(f"NO NETWORK NAMESPACE CAN BE MADE HERE: {self.process.communicate()[1]}")
        self.enter = ["nsenter", "--target", str(self.process.pid), "--net"]
        self.ip("link set lo up")

    def ip(self, words: str) -> str:
        """Run ``ip WORDS`` in there; return what it prints."""
        done = subprocess.run(
            [*self.enter, "ip", *words.split()], capture_output=True, text=True, timeout=PATIENCE_S, check=False
        )
        assert done.returncode == 0, (words, done)
        return done.stdout

    def addresses(self) -> list[str]:
        """Return the IPv4 addresses of eth0."""
        return [line.split()[3] for line in self.ip("-o -4 address show dev eth0").splitlines()]

    def has_it(self) -> bool:
        return f"{ADDRESS}/32" in self.addresses()

    def mac(self) -> str:
        return self.ip("-o link show dev eth0").partition("link/ether ")[2].split()[0]

    def end(self) -> None:
        self.process.communicate(timeout=PATIENCE_S)


class Street:
    """Three machines and a neighbour, on one bridge."""

    def __init__(self, ends: ExitStack) -> None:
        self.neighbour = self._made(ends)
        self.neighbour.ip("link add bridge type bridge")
        self.neighbour.ip("address add 192.0.2.1/24 dev bridge")
        self.neighbour.ip("link set bridge up")
        self.machines = {node: self._made(ends) for node in NODES}
        for number, (node, machine) in enumerate(self.machines.items(), 2):
            pid = machine.process.pid
            self.neighbour.ip(f"link add {node} type veth peer name eth0 netns {pid}")
            self.neighbour.ip(f"link set {node} master bridge up")
            machine.ip(f"address add 192.0.2.{number}/24 dev eth0")
            machine.ip("link set eth0 up")

    @staticmethod
    def _made(ends: ExitStack) -> Namespace:
        made = Namespace()
        ends.callback(made.end)
        return made

    def known_at(self) -> str | None:
        """Return the machine that the neighbour believes has the address, without asking anybody."""
        told = self.neighbour.ip(f"neighbour show to {ADDRESS} dev bridge").split()
        mac = told[told.index("lladdr") + 1] if "lladdr" in told else None
        return next((node for node, machine in self.machines.items() if machine.mac() == mac), None)

    def ask(self) -> str | None:
        """Have the neighbour send something to the address, so that it must find out who has it; return who."""
        send = f"import socket; socket.socket(socket.AF_INET, socket.SOCK_DGRAM).sendto(b'x', ('{ADDRESS}', 9))"
        subprocess.run([*self.neighbour.enter, "python3", "-c", send], timeout=PATIENCE_S, check=False)
        return self.known_at()

    def run(self, event: str, node: str, code: int = 0) -> str:
        done = run_as_hook(RUN, event, node=node, code=code, around=self.machines[node].enter)
        return done.stderr if code else done.stdout


@pytest.fixture
def street() -> Iterator[Street]:
    with ExitStack() as ends:
        yield Street(ends)


def test_address_is_added_and_removed_repeatedly(street: Street) -> None:
    machine = street.machines["n1"]
    for event, has_it in (
        ("follower", False),
        ("leader", True),
        ("leader", True),
        ("follower", False),
        ("follower", False),
        ("leader", True),
        ("stop", False),
    ):
        said = street.run(event, "n1")
        assert machine.has_it() is has_it
        assert said == f"floating-ip: {ADDRESS}/24 is {'here, on eth0' if has_it else 'not here'}\n"
        assert "192.0.2.2/24" in machine.addresses(), "its own address is left alone"


def test_address_is_removed_with_any_prefix(street: Street) -> None:
    machine = street.machines["n1"]
    machine.ip(f"address add {ADDRESS}/25 dev eth0")
    street.run("follower", "n1")
    assert machine.addresses() == ["192.0.2.2/24"]


def test_neighbours_learn_new_machine_at_once(street: Street) -> None:
    street.run("leader", "n1")
    eventually("the neighbour finds it at n1", lambda: street.ask() == "n1")
    street.run("follower", "n1")
    assert street.known_at() == "n1", "nobody has told it yet"
    street.run("leader", "n2")
    eventually("the neighbour knows it at n2, and has not asked", lambda: street.known_at() == "n2", within_s=3)


def test_errors_are_reported(street: Street) -> None:
    around = street.machines["n1"].enter
    for run, code, said in (
        ([FLOATING, ADDRESS], 126, "run me by zraft"),
        ([FLOATING, ADDRESS, "eth0"], 126, "is not ADDRESS/PREFIX"),
        ([FLOATING, f"{ADDRESS}/24", "eth7"], 1, "this host has no interface eth7"),
    ):
        assert said in run_as_hook(run, "leader", code=code, around=around).stderr


def test_exactly_one_machine_has_address(street: Street) -> None:
    more = f"run: [PLACE/on-machine, {FLOATING}, {ADDRESS}/24, eth0], timeout_ms: 10000"
    with three_nodes(leader=f"{{{more}, mode: oneshot}}", follower=f"{{{more}}}") as clusters:
        enter = "".join(
            f'  {node}) {" ".join(machine.enter)} -- "$@" ;;\n' for node, machine in street.machines.items()
        )
        write_program(clusters.place / "on-machine", f"#!/bin/sh\ncase $ZRAFT_NODE in\n{enter}esac\n")
        clusters.ready("--nodes", "3")

        def holders() -> list[str]:
            return [node for node, machine in street.machines.items() if machine.has_it()]

        first = clusters.leader()
        eventually("the leader has the address", lambda: holders() == [first])
        clusters.control_line("kill", first)
        (second,) = eventually("another has it", lambda: holders() not in ([], [first]) and holders())
        assert second != first
        eventually("the neighbour finds it there", lambda: street.ask() == second)
        clusters.end()
        assert holders() == [], "the last one has taken it away when it was stopped"
