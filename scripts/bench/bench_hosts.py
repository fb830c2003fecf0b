"""Runs a cluster on three hosts of the tests' bridge, for the benchmarks."""

import random
import re
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from tests.promises.promises_bridge import Bridge, Machine
from tests.promises.promises_hosts import this_host
from tests.support.awaiting import eventually
from tests.support.executables import write_script
from tests.support.sandbox import Sandbox, sandbox

PATIENCE_S = 150
RECORD = 'echo "$ZRAFT_NODE $(date +%s.%N)" >> "${ZRAFT_CONFIG%/*}/../../starts"'
_SUPERVISORD = """
[supervisord]
logfile = {own}/log
pidfile = {own}/pid
childlogdir = {own}
[unix_http_server]
file = {own}/socket
[supervisorctl]
serverurl = unix://{own}/socket
[rpcinterface:supervisor]
supervisor.rpcinterface_factory = supervisor.rpcinterface:make_main_rpcinterface
[program:app]
command = {own}/app
autostart = false
"""


@contextmanager
def joined_hosts(
    *flags: str, boot: Callable[[Machine], None] = lambda _: None
) -> Iterator[tuple[Bridge, list[Machine]]]:
    """Give a new bridge and its hosts, after `boot`, and ``zraft init`` and ``zraft join`` with these flags."""
    with sandbox("zb") as path, this_host(Sandbox.with_tmp(path)) as here:
        bridge = Bridge(here)
        first, *others = hosts = [bridge.machine(name) for name in "abc"]
        for host in hosts:
            boot(host)
        token = re.findall(r"zraft1\w+", first.zraft("init", "--listen", f"tcp://{first.address}:7100", *flags))[0]
        for host in others:
            host.zraft("join", token, "--listen", f"tcp://{host.address}:7100", *flags)
        yield bridge, hosts


def start_supervisord(host: Machine) -> None:
    """Give a host its own ``/etc/supervisor``, whose program ``app`` records its starts, and start supervisord."""
    own = host.directory / "supervisor"
    if not own.exists():
        own.mkdir()
        write_script(own / "app", f'echo "{host.name} $(date +%s.%N)" >> {host.place.path}/starts; exec sleep 3600')
        (own / "supervisord.conf").write_text(_SUPERVISORD.format(own=own))
        host.run("mount", "--bind", own, "/etc/supervisor")
    host.run("supervisord", "-c", own / "supervisord.conf")
    eventually(
        "supervisord answers",
        lambda: "STOPPED" in host.run("supervisorctl", "-c", own / "supervisord.conf", "status", code=None),
    )


class Starts:
    """The starts that the leader scripts of these hosts record with `RECORD`."""

    def __init__(self, hosts: list[Machine]) -> None:
        self._hosts = hosts
        self._record = hosts[0].place.path / "starts"
        self._record.touch()

    def read(self) -> list[tuple[str, float]]:
        """Return the node and the wall time of each start."""
        return [(node, float(moment)) for node, moment in map(str.split, self._record.read_text().splitlines())]

    def holder(self) -> Machine:
        """Wait until all nodes follow a leader that has started its script; return its host."""

        def settled() -> Machine | None:
            leader = self._hosts[0].leader(within_s=PATIENCE_S)["node"]
            starts = self.read()
            return next((each for each in self._hosts if starts and each.name == leader == starts[-1][0]), None)

        holder = eventually("the leader runs its script", settled, PATIENCE_S)
        time.sleep(random.uniform(0, 0.1))  # noqa: S311 - any moment between two heartbeats
        return holder

    def gap_since(self, began: float) -> float:
        """Wait for the first start after this wall time; return how much later it came."""
        later = eventually("the next script starts", lambda: [at for _, at in self.read() if at > began], PATIENCE_S)
        return later[0] - began
