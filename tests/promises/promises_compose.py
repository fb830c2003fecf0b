"""What ``docker compose`` does with ``config/docker/compose.yaml``, done with machines on a bridge and a real name server.

Commands, variables and volumes are read from that file. As in Docker, the name has a container's address from its start to
its stop, also while it is paused.
"""

import contextlib
import itertools
import os
import signal
import subprocess
from collections.abc import Iterable

import yaml

from tests.promises.promises_bridge import Bridge, Machine
from tests.promises.promises_hosts import Host
from tests.support.awaiting import SOON_S, eventually
from tests.support.networktools import needs_root_and
from tests.support.sandbox import ROOT, ZRAFT, Sandbox

needs_name_server = needs_root_and("dnsmasq", "getent", untested="replicas that are found by a name are")
SERVICES = yaml.safe_load((ROOT / "config/docker/compose.yaml").read_text())["services"]
NAME = SERVICES["node"]["environment"]["ZRAFT_DISCOVERY_DNS"]


class Compose:
    """The project of the file: its network, its volumes, and the running containers of the service ``node``."""

    def __init__(self, bridge: Bridge, place: Sandbox) -> None:
        self._bridge, self._place = bridge, place
        self._numbers = itertools.count(1)
        self.running: dict[Machine, subprocess.Popen[str]] = {}
        """The oldest first."""
        self._records = place.path / "records"
        self._records.touch()
        self._resolver = bridge.machine("resolver")
        self.name_server = self._resolver.start(
            "dnsmasq", "--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts", f"--local=/{NAME}/",
            f"--addn-hosts={self._records}", "--log-facility=/dev/null",
        )  # fmt: skip
        eventually("the name server listens", lambda: ":0035 " in self._resolver.run("cat", "/proc/net/udp"), SOON_S)
        self._outside = self.container()
        self.client = self._with_variables(self._outside, "node")
        """A container without a node, with the variables of one."""
        self._with_variables(self._outside, "secret").run(*self._command("secret"))

    def container(self) -> Machine:
        """Make a container with an address that none has had."""
        made = self._bridge.machine(f"container{next(self._numbers)}")
        made.replace_file("/etc/resolv.conf", f"nameserver {self._resolver.address}\noptions ndots:0\n")
        made.replace_file("/etc/hosts", "127.0.0.1 localhost\n")
        return made

    def load(self, *steps):
        """Return `Machine.repeating` for the client's container; the generator also gets the variables of a node."""
        return self._outside.repeating(*steps, self.variables("node"))

    def scale(self, count: int = SERVICES["node"]["deploy"]["replicas"]) -> None:
        """Make and start containers, or stop the newest ones; all at once."""
        self.start(*[self.container() for _ in range(count - len(self.running))])
        self.stop(*list(self.running)[count:])

    def start(self, *containers: Machine) -> None:
        for each in containers:
            self.running[each] = self._with_variables(each, "node").start(*self._command("node"))
        self.announce()

    def stop(self, *containers: Machine) -> None:
        for each in containers:
            self.running[each].terminate()
        for each in containers:
            assert self.running.pop(each).wait(SOON_S) == 0, each.output
            eventually(f"{each} has no process", lambda each=each: not each.processes(), SOON_S)
        self.announce()

    def signal_all(self, container: Machine, number: signal.Signals) -> None:
        """Send a signal to every process of a container, as ``pause``, ``unpause`` and ``kill`` do in effect."""
        for pid in container.processes():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    def move(self, containers: Iterable[Machine], addresses: Iterable[str]) -> None:
        for each, address in list(zip(containers, addresses, strict=True)):
            each.move(address)
        self.announce()

    def announce(self) -> None:
        """Give the name the addresses of the running containers."""
        draft = self._records.with_suffix(".draft")
        draft.write_text("".join(f"{each.address} {NAME}\n" for each in self.running))
        draft.replace(self._records)
        self.name_server.send_signal(signal.SIGHUP)

    def variables(self, service: str) -> dict[str, str]:
        return {key: self._mapped(value, service) for key, value in SERVICES[service].get("environment", {}).items()}

    def _with_variables(self, container: Machine, service: str) -> Host:
        return container.under("env", *map("=".join, self.variables(service).items()))

    def _command(self, service: str) -> list[str]:
        program, *words = SERVICES[service]["command"]
        assert program == "zraft"
        return [*ZRAFT, *(self._mapped(word, service) for word in words)]

    def _mapped(self, word: str, service: str) -> str:
        """Return a word with a directory of the test in place of a volume's mount point."""
        for volume, mounted, *_ in (each.split(":") for each in SERVICES[service]["volumes"]):
            if word.startswith(mounted):
                (self._place.path / volume).mkdir(mode=0o700, exist_ok=True)
                return f"{self._place.path / volume}{word.removeprefix(mounted)}"
        assert not word.startswith("/"), f"{word} is in no volume of {service}"
        return word
