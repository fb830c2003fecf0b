"""SIGTERM to all processes of the leader's host, as at a reboot, cuts no follower hook short, and powers nothing off."""

import os
import re
import signal
import subprocess
from contextlib import ExitStack, suppress

import pytest

from tests.support.awaiting import alive, eventually
from tests.support.cluster_rig import temporary_cluster
from tests.support.measuring import size
from tests.support.ports import free_ports_in_a_row
from tests.support.sandbox import ZRAFT, children

pytestmark = [pytest.mark.processes, pytest.mark.soak]
TRIALS = size(2, 20)
SCRIPTS = {
    "start.sh": "touch up/$ZRAFT_NODE; ls up | wc -l >>copies\n",
    "stop.sh": "test -e up/$ZRAFT_NODE || exit 0\nsleep 1 && rm up/$ZRAFT_NODE\n",
    "off.sh": "echo $ZRAFT_TARGET >>targets\n",
}
JOB = (
    *("--leader-mode", "oneshot", "--leader-script", "sh start.sh", "--follower-script", "sh stop.sh"),
    *("--power-off-script", "sh off.sh", "--grace", "0.2"),
)


class Hosts:
    """The run directories a, b and c. A host is the processes of one of them, and a file stands for its service."""

    def __init__(self, cluster, ending, *, is_supervised):
        self.cluster = cluster
        self.place = cluster.place
        self.ending = ending
        self.is_supervised = is_supervised
        self.processes = {}
        (self.place / "up").mkdir()
        for name, text in SCRIPTS.items():
            (self.place / name).write_text(text)
        port = free_ports_in_a_row(3)
        flags = {host: ("--id", host, "--listen", f"tcp://127.0.47.{ord(host)}:{port}", *JOB) for host in "abc"}
        token = re.search(r"zraft1\w+", cluster.run("init", *flags["a"], ZRAFT_DIR="a").stdout)[0]
        for host in "bc":
            cluster.run("join", token, *flags[host], ZRAFT_DIR=host)
        for host in "abc":
            cluster.run("cluster", "down", ZRAFT_DIR=host)
            self.boot(host)

    def boot(self, host):
        words = ("cluster", "up") if self.is_supervised else ("node", "run", "--id", host)
        process = subprocess.Popen(
            [*ZRAFT, *words],
            cwd=self.place,
            env=self.cluster.environment | {"ZRAFT_DIR": host},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            start_new_session=True,
        )
        self.ending.enter_context(process)
        self.ending.callback(process.kill)
        self.processes[host] = process
        eventually("all is well", lambda: self.is_well(host))

    def is_well(self, host):
        is_ok = self.cluster.run("status", "--strict", code=None, ZRAFT_DIR=host).returncode == 0
        return is_ok and len(self.serving()) == 1

    def serving(self):
        return os.listdir(self.place / "up")

    def shut_down(self, host):
        """Send SIGTERM to the host's processes, the supervisor last, so that its node gets two distinct signals."""
        process = self.processes[host]
        pids = [*children(process.pid, recursive=True), process.pid]
        for pid in pids:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)
        if not self.is_supervised:
            process.send_signal(signal.SIGHUP)  # As systemd does to the processes of a login session.
        process.wait(60)
        eventually("the host's processes have exited", lambda: not any(map(alive, pids)))


@pytest.mark.timeout(120 + 20 * TRIALS)
@pytest.mark.parametrize("is_supervised", [True, False])
def test_signals_to_all_processes_let_the_follower_hook_succeed(is_supervised):
    with temporary_cluster("zh") as cluster, ExitStack() as ending:
        hosts = Hosts(cluster, ending, is_supervised=is_supervised)
        for _ in range(TRIALS):
            (holder,) = hosts.serving()
            hosts.shut_down(holder)
            assert holder not in hosts.serving(), "the follower hook was cut short"
            eventually("the service has moved", hosts.serving)
            hosts.boot(holder)
        assert {*(cluster.place / "copies").read_text().split()} == {"1"}
        assert not (cluster.place / "targets").exists()
