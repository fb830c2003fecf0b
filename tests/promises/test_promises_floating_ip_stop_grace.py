"""A job with a stop grace behind a floating IP, on hosts of a bridge."""

import os
import re
import signal
import sys

import pytest

from tests.hooks.hooks_rig import command_line
from tests.job.finishing_worker import FLAGS, FinishingWorker
from tests.promises.promises_bridge import needs_bridge
from tests.promises.promises_pages import AddressRecord
from tests.support.awaiting import alive, eventually
from tests.support.measuring import LIMIT_S
from zraft.config.edit import with_value
from zraft.system.procfs import status_fields

pytestmark = [pytest.mark.processes, pytest.mark.timeout(2 * LIMIT_S), needs_bridge]
IP = "10.0.0.100"
OVER_A_LIFETIME_S = 2.5


def has_address(host):
    return bool(host.run("ip", "-o", "address", "show", "to", IP))


def enter(host, command, *job):
    return host.zraft(*command, "--listen", f"tcp://{host.address}:7100", "--floating-ip", f"{IP}/24", *FLAGS, *job)


def begin(host, *words):
    return host.start(sys.executable, "-m", "zraft", *words)


def ancestor(pid, program):
    while program not in command_line(pid):
        pid = int(status_fields(pid)["PPid"])
    return pid


@pytest.fixture
def draining(bridge):
    """Return three hosts, a worker, its run on the first host, and the drain for which it is finishing."""
    hosts = [bridge.machine(name) for name in "abc"]
    record = AddressRecord(bridge, IP)
    worker = FinishingWorker(hosts[0].directory)
    token = re.search(r"zraft1\w+", enter(hosts[0], ["init"], "--", *worker.command))[0]
    for host in hosts[1:]:
        enter(host, ["join", token], "--", *worker.command)
    hosts[0].leader()
    run = worker.started()
    drain = begin(hosts[2], "member", "drain", "a")
    worker.keeps_working(run, OVER_A_LIFETIME_S)
    assert has_address(hosts[0])
    yield hosts, worker, run, drain
    assert record.arrivals() == 2


def test_address_stays_until_the_job_has_finished(draining):
    hosts, worker, run, drain = draining
    worker.finish(run)
    assert drain.wait(30) == 0
    assert worker.started(after=run).node != "a"
    assert not has_address(hosts[0])
    assert run.grace_ms == 300


@pytest.mark.parametrize(
    ("program", "number"),
    [
        ("guard.py", signal.SIGSTOP),
        pytest.param("guard.py", signal.SIGKILL, marks=pytest.mark.thorough),
        pytest.param("keeper.py", signal.SIGSTOP, marks=pytest.mark.thorough),
        pytest.param("keeper.py", signal.SIGKILL, marks=pytest.mark.thorough),
    ],
)
def test_address_leaves_a_partitioned_host_in_time(bridge, draining, program, number):
    hosts, worker, run, _ = draining
    bridge.cut(hosts[:1], hosts[1:])
    os.kill(ancestor(run.pid, program), number)
    assert worker.started(after=run).node != "a"
    assert not has_address(hosts[0])
    assert worker.runs("signal") == [run]


def test_lost_address_cuts_the_stop_short(bridge):
    host = bridge.machine("a")
    worker = FinishingWorker(host.directory)
    enter(host, ["init"], "--", *worker.command)
    run = worker.started()
    begin(host, "job", "stop")
    worker.keeps_working(run)
    bridge.set_carrier(host, is_up=False)
    eventually("the job is killed", lambda: not alive(run.pid))
    eventually("the history has the fault", lambda: '"cut_short": true' in host.zraft("hooks", "history", "--json"))
    assert not has_address(host)
    assert worker.runs("signal") == [run]


def test_wrapped_job_of_another_user_finishes_after_its_own_stop_signal(bridge):
    host = bridge.machine("a")
    task = "trap 'sleep 3; echo held=$(ip -o address | grep -c 100/); exit' USR1; echo as=$(id -un); sleep 600 & wait"
    enter(host, ["init"], "--no-start", "--stop-signal", "USR1", "--cwd", "/", "--", "sh", "-c", f"({task}); true")
    file = host.directory / ".zraft" / "cluster.yaml"
    file.write_text(with_value(file.read_text(), ("hooks", "leader", "user"), "nobody"))
    host.zraft("cluster", "up", "--detach")
    eventually("the job runs", lambda: "as=nobody" in host.zraft("job", "logs"))
    host.zraft("job", "stop")
    assert "held=1" in host.zraft("job", "logs")
    assert not has_address(host)
