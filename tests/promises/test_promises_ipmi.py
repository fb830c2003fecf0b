"""The example of ``zraft help power-off`` works with the real ``fence_ipmilan``, against simulated controllers."""

import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest

from tests.job.real_services import shell
from tests.promises.promises_pair_hosts import HOSTS, PairHosts, pair_hosts
from tests.support.awaiting import alive, eventually
from tests.support.manual import PAGE_OF
from tests.support.ports import free_port
from tests.support.sandbox import ROOT

pytestmark = [
    pytest.mark.processes,
    pytest.mark.timeout(300),
    pytest.mark.skipif(
        not (shutil.which("/usr/sbin/fence_ipmilan") and shutil.which("ipmitool")),
        reason="NO fence_ipmilan, so the manual's power-off hook is not tested: apt-get install fence-agents ipmitool",
    ),
]

SUBNET = "127.0.38."


def example(hosts: PairHosts, port: int) -> list[str]:
    """Return the page's shell blocks, with the directory of the test and with controllers on loopback."""
    text = "\0".join(re.findall(r"^```sh\n(.*?)^```$", PAGE_OF["power-off"].read_text(), re.DOTALL | re.MULTILINE))
    text = text.replace("10.0.1.", SUBNET).replace("--ipport 623", f"--ipport {port}")
    assert re.findall(r"controller=(\S+)", text) == [f"{SUBNET}{number}" for number in (1, 2, 3)]
    assert re.findall(r"--ip (\S+) --ipport (\S+)", text) == [('"$controller"', str(port))]
    return text.replace("/etc/zraft", str(hosts.cluster.place)).split("\0")


def switch_test(hosts: PairHosts, target: str) -> str:
    """Return the page's command that runs the hook by hand."""
    (command,) = re.findall(r"^env -i .*?(?=^```$)", PAGE_OF["power-off"].read_text(), re.DOTALL | re.MULTILINE)
    command = command.replace("ZRAFT_TARGET=b", f"ZRAFT_TARGET={target}").replace("10.0.0.", SUBNET)
    return command.replace("/etc/zraft", str(hosts.cluster.place))


@contextmanager
def controllers(hosts: PairHosts, port: int) -> Iterator[None]:
    with ExitStack() as ending:
        for number, host in enumerate(HOSTS, start=1):
            words = map(str, (f"{SUBNET}{number}", port, host, hosts.record, *hosts.processes(host)))
            command = [sys.executable, "-m", "tests.promises.promises_ipmi", *words]
            process = ending.enter_context(subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True))
            ending.callback(process.kill)
            assert process.stdout.readline() == "listening\n"
        yield


def test_example_powers_a_frozen_host_off_before_the_next_start() -> None:
    with pair_hosts() as hosts:
        port = free_port()
        *files, commands = example(hosts, port)
        for text in files:
            (hosts.cluster.place / text.splitlines()[1].removeprefix("# ")).write_text(text)
        hosts.start()
        for host in HOSTS:
            shell(hosts.cluster, commands, ZRAFT_DIR=host)
            holder = hosts.holder()
        before = len(hosts.events())
        frozen = hosts.processes(holder)

        with controllers(hosts, port):
            for pid in frozen:
                os.kill(pid, signal.SIGSTOP)
            eventually(lambda: f"the service moves: {hosts.events()}", lambda: len(hosts.events()) >= before + 2)
            said = shell(hosts.cluster, switch_test(hosts, holder))
            assert "exit code 0" in said, "it succeeds if the host is off already"

        off, start = hosts.events()[before:]
        assert off == f"off {holder}"
        assert start in [f"start {host}" for host in HOSTS if host != holder]
        assert not any(map(alive, frozen))
