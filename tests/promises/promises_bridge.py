"""Machines on a bridge, made of namespaces, with a network that can be cut.

A process holds each namespace, also that of the bridge. So nothing has a name on this machine, nothing is left when the
processes have ended, and several tests can use the same addresses at once.
"""

import importlib
import itertools
import json
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

import pytest

from tests.promises.promises_hosts import Host
from tests.support.awaiting import SOON_S
from tests.support.networktools import needs_root_and

needs_bridge = needs_root_and("ip", "nft", "unshare", "nsenter", "hostname", untested="machines on a bridge are")
_OWN = ("--net", "--mount", "--uts")
_FILTER = """
table bridge cuts {
    set lost { type ifname . ifname; }
    chain forward { type filter hook forward priority 0; ether type ip iifname . oifname @lost drop; }
}
"""
"""Lets ARP pass, so that a cut in one direction does not become one in both."""


class Machine(Host):
    """A host on the bridge, with mounts and a host name of its own. Its commands start in `directory`."""

    def __init__(self, here: Host, name: str) -> None:
        self.name = name
        self.address = ""
        self.second_addresses: tuple[str, ...] = ()
        """With their prefixes, on the interface ``line2``; see `Bridge.plug`."""
        self.directory = here.place.path / name
        self.directory.mkdir(mode=0o700)
        self.pid = _hold(here, *_OWN, f"--wd={self.directory}")
        """Of the process that holds its namespaces."""
        super().__init__(here.place, here._ending, ["nsenter", f"--target={self.pid}", *_OWN, "--wd"])
        self.keep_resident()
        self.run("hostname", name)

    def __repr__(self) -> str:
        return f"{self.name} at {self.address}"

    def move(self, address: str) -> None:
        """Replace its address, and announce the new one."""
        steps = ("address flush dev line", f"address add {address}/24 dev line", "link set line up")
        self.run("ip", "-batch", "-", given="\n".join(("link set lo up", "link set line down", *steps, "")))
        self.address = address

    def processes(self) -> dict[int, str]:
        """Return the processes that run on it, with their command lines."""
        own = _network_of(self.pid)
        return {pid: line for pid, line in self.place.remains().items() if pid != self.pid and _network_of(pid) == own}

    def power_off(self) -> None:
        """Kill all its processes without a last packet or script, and unplug it until `power_on`."""
        lines = ("line", "line2") if self.second_addresses else ("line",)
        self.run("ip", "-batch", "-", given="".join(f"link set {each} down\n" for each in lines))
        while pids := self._pids():
            _send(signal.SIGSTOP, pids)
            _send(signal.SIGKILL, pids)
        self.run("ip", "-batch", "-", given="".join(f"address flush dev {each}\n" for each in lines))

    @contextmanager
    def frozen(self) -> Iterator[None]:
        """Stop all its processes during a block. Its kernel still answers, unless it is also unplugged."""
        stopped: set[int] = set()
        try:
            while pids := self._pids() - stopped:
                _send(signal.SIGSTOP, pids)
                stopped |= pids
            yield
        finally:
            _send(signal.SIGCONT, self._pids())

    def _pids(self) -> set[int]:
        own = _network_of(self.pid)
        assert own not in (None, _network_of(os.getpid())), "it has no network of its own"
        return {int(x) for x in os.listdir("/proc") if x.isdigit() and _network_of(int(x)) == own} - {self.pid}

    def power_on(self) -> None:
        """Plug it in again, if it is off."""
        if not self.run("ip", "link", "show", "line", "up").strip():
            self.move(self.address)
            self.configure_second_line()

    def configure_second_line(self) -> None:
        for each in self.second_addresses:
            self.run("sh", "-c", f"ip link set line2 up && ip address add {each} dev line2 {'nodad' * (':' in each)}")

    @contextmanager
    def repeating(self, steps: Callable[..., Iterable[Any]], *arguments: Any) -> Iterator[list[Any]]:
        """Run a generator of a test module in a process on this machine, until the end of the block.

        The yielded list grows by what the generator yields. Arguments and results travel as JSON. An exception of the
        generator fails the test.
        """
        words = ("-m", __name__, steps.__module__, steps.__name__, json.dumps(arguments))
        process = self.start(sys.executable, *words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)  # fmt: skip
        results: list[Any] = []
        errors: list[str] = []
        readers = [
            threading.Thread(target=results.extend, args=(map(json.loads, process.stdout),), daemon=True),
            threading.Thread(target=errors.extend, args=(process.stderr,), daemon=True),
        ]
        for reader in readers:
            reader.start()
        try:
            yield results
            process.stdin.close()
            process.wait(3 * SOON_S)
        finally:
            process.kill()
            for reader in readers:
                reader.join()
            sys.stderr.writelines(errors)
        assert process.returncode == 0, "".join(errors)


class Bridge:
    """Connects machines with addresses in 10.0.0.0/24."""

    def __init__(self, here: Host) -> None:
        self._here = here
        self.switch = here.under("nsenter", f"--target={_hold(here, '--net')}", "--net")
        self.machines: list[Machine] = []
        for command, given in (("ip -batch -", "link add name switch up type bridge\n"), ("nft -f -", _FILTER)):
            if refusal := self.switch.run(*command.split(), given=given, code=None):
                pytest.skip(f"NO BRIDGE CAN BE MADE HERE: {refusal}")

    def machine(self, name: str, address: str | None = None) -> Machine:
        """Add a machine; unless given, the addresses are 10.0.0.1, 10.0.0.2 and so on."""
        made = Machine(self._here, name)
        self.machines.append(made)
        cable = f"link add name {_port(made)} up master switch type veth peer name line netns {made.pid}"
        self.switch.run("ip", *cable.split())
        made.run("sh", "-c", "echo 1 > /proc/sys/net/ipv4/conf/line/arp_notify")
        made.move(address or f"10.0.0.{len(self.machines)}")
        return made

    def plug(self, machine: Machine, *addresses: str) -> None:
        """Give a machine of another bridge a second interface, on this one."""
        cable = f"link add name {_port(machine)} up master switch type veth peer name line2 netns {machine.pid}"
        self.switch.run("ip", *cable.split())
        machine.second_addresses = addresses
        machine.configure_second_line()

    def set_carrier(self, machine: Machine, *, is_up: bool) -> None:
        """Pull a machine's cable, or plug it in again."""
        self.switch.run("ip", "link", "set", _port(machine), "up" if is_up else "down")

    def limit_rate(self, machine: Machine, rate: str) -> None:
        """Slow down all traffic to a machine, to a rate such as ``8mbit``."""
        self.switch.run(
            "tc", *f"qdisc replace dev {_port(machine)} root tbf rate {rate} burst 32k latency 100ms".split()
        )

    def cut_one_way(self, senders: Iterable[Machine], receivers: Iterable[Machine]) -> None:
        """Lose all packets from these machines to those, in addition to earlier cuts."""
        self._lose(itertools.product(senders, receivers))

    def cut(self, half: Iterable[Machine], other: Iterable[Machine]) -> None:
        """Lose all packets between two groups. Machines in neither group still reach both."""
        pairs = list(itertools.product(half, other))
        self._lose([*pairs, *(pair[::-1] for pair in pairs)])

    def heal(self) -> None:
        """End all cuts."""
        self.switch.run("nft", "flush set bridge cuts lost")

    @contextmanager
    def unplugged(self, machine: Machine) -> Iterator[None]:
        """Lose all frames from and to a machine during a block, also ARP. Its own link stays up."""
        self.switch.run("ip", "link", "set", _port(machine), "nomaster")
        try:
            yield
        finally:
            self.switch.run("ip", "link", "set", _port(machine), "master", "switch")

    def _lose(self, pairs: Iterable[tuple[Machine, ...]]) -> None:
        elements = ", ".join(f"{_port(sender)} . {_port(receiver)}" for sender, receiver in pairs)
        self.switch.run("nft", f"add element bridge cuts lost {{ {elements} }}")


def _hold(here: Host, *namespaces: str) -> int:
    """Start a process that keeps new namespaces until the test ends, also if the test is killed; return its id."""
    holder = here.start("unshare", *namespaces, "sh", "-c", "echo held; read _", stdin=subprocess.PIPE, stdout=subprocess.PIPE)  # fmt: skip
    if (said := holder.stdout.readline()) != "held\n":
        pytest.skip(f"NO NAMESPACE CAN BE MADE HERE: {said}")
    return holder.pid


def _send(number: int, pids: Iterable[int]) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)


def _port(machine: Machine) -> str:
    return f"port{machine.pid}"


def _network_of(pid: int) -> str | None:
    try:
        return os.readlink(f"/proc/{pid}/ns/net")
    except FileNotFoundError, ProcessLookupError, PermissionError:
        return None


def _repeat(module: str, name: str, arguments: str) -> None:
    """Print what a generator yields, until standard input ends."""
    reader = threading.Thread(target=os.read, args=(0, 1), daemon=True)
    reader.start()
    for result in getattr(importlib.import_module(module), name)(*json.loads(arguments)):
        print(json.dumps(result), flush=True)
        if not reader.is_alive():
            break


if __name__ == "__main__":
    _repeat(*sys.argv[1:])
