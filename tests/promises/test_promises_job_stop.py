"""``job stop`` and ``job start`` on hosts of a bridge. The tests judge by processes, files and addresses."""

import json

import pytest
import yaml

from tests.promises.promises_bridge import needs_bridge
from tests.promises.promises_pages import Reader, await_verdict, blocks
from tests.support.awaiting import SOON_S, eventually
from tests.support.executables import write_script
from tests.support.measuring import LIMIT_S

pytestmark = [pytest.mark.processes, pytest.mark.timeout(LIMIT_S), needs_bridge]
STUBBORN = "--grace 6 --stop-grace 6 -- sh ../job.sh"
HOOKS = "--grace 3 --follower-timeout 4 --leader-script 'touch up; hostname >> ../runs' --follower-script 'sleep 0.5; rm -f up'"
FLOATING = f"--floating-ip 10.0.0.100/24 {STUBBORN}"


class Site:
    """Three hosts with the same job."""

    def __init__(self, bridge, flags):
        self.hosts = [bridge.machine(name) for name in "abc"]
        self.path = self.hosts[0].place.path
        (self.path / "job.sh").write_text("trap '' TERM; hostname >> ../runs; flock ../lock sleep 617\n")
        self.reader = Reader(*self.hosts, bridge.machine("d"))
        for host, verb in zip(self.hosts, ("init", "join TOKEN", "join TOKEN"), strict=True):
            self.reader.follow(f"{host.name}$ zraft {verb} --listen tcp://{host.address}:7100 {flags}")
        await_verdict(self.hosts[0], "OK")
        name = eventually("the job runs", self.runs, SOON_S)[-1]
        self.holder = next(each for each in self.hosts if each.name == name)
        self.others = [each for each in self.hosts if each is not self.holder]

    def keep_holder(self):
        """Let no other host take the job, however long the next command needs to start."""
        for host in self.others:
            host.zraft("member", "drain", host.name)

    def runs(self):
        file = self.path / "runs"
        return file.read_text().split() if file.exists() else []


def processes_of_job(bridge):
    return [line for host in bridge.machines for line in host.processes().values() if "sleep 617" in line]


@pytest.mark.parametrize("flags", [STUBBORN, HOOKS, FLOATING], ids=["job", "hooks", "floating IP"])
def test_migration_of_the_manual_runs_while_nothing_else_does(bridge, flags):
    site = Site(bridge, flags)
    host = site.others[0]
    (line,) = [x for x in "".join(blocks("run-a-job", "console")).splitlines() if x.startswith("$ zraft job stop")]
    addresses = "; ".join(f"nsenter --target={x.pid} --net ip address show to 10.0.0.100" for x in site.hosts)
    look = f"flock -n ../lock true || echo job; find .. -maxdepth 2 -name up; {addresses}"
    write_script(host.directory / "migrate", f"({look}) > seen")
    assert host.run("sh", "-c", look)
    before = len(site.runs())
    site.reader.follow(host.name + line)
    assert (host.directory / "seen").read_text() == ""
    assert len(site.runs()) == before + 1
    after = host.run("sh", "-c", look)
    assert after and ("10.0.0.100" in after) == (flags == FLOATING)


def test_stop_waits_for_a_stubborn_job_on_a_host_that_is_cut_off(bridge):
    site = Site(bridge, STUBBORN)
    host = site.others[0]
    assert processes_of_job(bridge)
    bridge.cut([site.holder], site.others)
    host.zraft("job", "stop")
    assert not processes_of_job(bridge)
    before = site.runs()
    bridge.heal()
    host.leader()
    site.reader.follow(f"d$ echo TOKEN | zraft join - --listen tcp://10.0.0.4:7100 {STUBBORN}")
    host.leader(nodes=4)
    for name in (site.holder.name, "d"):
        host.zraft("leader", "--transfer", name)
    await_verdict(site.holder, "DEGRADED", "zraft job start")
    assert site.runs() == before and not processes_of_job(bridge)
    output = host.zraft("job", "start", "--json", "--watch", "0.5")
    node = json.loads(output.splitlines()[-1])["node"]  # Notes from stderr may come before it.
    assert site.runs() == [*before, node]


def test_follower_script_counts_only_when_its_host_reports(bridge):
    site = Site(bridge, HOOKS)
    host = site.others[0]
    site.keep_holder()
    bridge.cut([site.holder], site.others)
    assert f"may still run on {site.holder.name}" in host.zraft("job", "stop", code=1)
    bridge.heal()
    host.leader()
    host.zraft("job", "stop")
    assert not [*site.path.glob("*/up")]


def test_recovery_keeps_a_stop_whose_holder_never_reports(bridge):
    site = Site(bridge, HOOKS)
    host, other = site.others
    before = site.runs()
    site.keep_holder()
    site.holder.power_off()
    host.leader(nodes=2)
    assert "recorded but not yet proved" in host.zraft("job", "stop", "--timeout", "3", code=1)
    other.power_off()
    host.zraft("cluster", "down")
    cluster_id = yaml.safe_load((host.directory / ".zraft/cluster.yaml").read_text())["cluster"]["id"]
    host.zraft("cluster", "recover", "--yes-lose", cluster_id)
    assert "zraft job start" in host.zraft("cluster", "up", "--detach", "--wait", code=1)
    host.zraft("member", "undrain", host.name)
    error = host.zraft("job", "stop", code=1).splitlines()[-1]
    assert f"may still run on {site.holder.name}" in error and "zraft job start" in error
    assert site.runs() == before
    host.zraft("job", "start")
    assert site.runs() == [*before, host.name]
    host.zraft("job", "stop")
    assert not (host.directory / "up").exists()
