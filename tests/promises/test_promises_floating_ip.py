"""The floating IP on hosts of a bridge: the page of the manual under faults, and the script alone."""

import json
import os
import random
import re
import signal
import subprocess
import sys
import time

import pytest
import yaml

from tests.promises.promises_bridge import needs_bridge
from tests.promises.promises_pages import AddressRecord, Reader, await_verdict, blocks
from tests.support.awaiting import FINE_PAUSE_S, SOON_S, eventually
from tests.support.measuring import LIMIT_S, figures, size
from tests.support.networktools import needs_root_and
from tests.support.sandbox import ROOT

pytestmark = [pytest.mark.processes, pytest.mark.timeout(2 * LIMIT_S), needs_bridge]
V4, V6 = "10.0.0.100/24", "fd00::100/64"
SCRIPT = ("env", f"_ZRAFT_PYTHON={sys.executable}", ROOT / "zraft" / "hooks" / "bin" / "zraft-floating-ip")
FAULTS = ("partition", "one-way link", "kill node", "freeze node", "kill script")


def has(host, address=V4):
    return bool(host.run("ip", "-o", "address", "show", "to", address.partition("/")[0]))


class Floating:
    """The three hosts of the manual's page."""

    def __init__(self, bridge):
        self.bridge, self.hosts = bridge, [bridge.machine(name) for name in "abc"]
        self.arrivals = AddressRecord(bridge, "10.0.0.100").arrivals
        said = Reader(*self.hosts).follow(blocks("floating-ip", "sh")[0])
        assert said.count("pauses about 2.7 s after the loss of its host") == 3

    def holder(self, but=None):
        return eventually(
            "a host has the address", lambda: next((x for x in self.hosts if x is not but and has(x)), None), SOON_S
        )

    def survive(self, fault):
        leader = self.hosts[0].leader(within_s=90)
        old = next(each for each in self.hosts if each.name == leader["node"])
        eventually("the leader has the address", lambda: has(old), SOON_S)
        others, before, processes = [each for each in self.hosts if each is not old], self.arrivals(), old.processes()
        match fault:
            case "partition":
                self.bridge.cut([old], others)
            case "one-way link":
                self.bridge.cut_one_way(*random.Random(before).sample([[old], others], 2))
            case "kill script":
                os.kill(min(pid for pid, line in processes.items() if "floating_ip" in line), signal.SIGKILL)
            case _:
                os.kill(leader["pid"], signal.SIGKILL if fault == "kill node" else signal.SIGSTOP)
        eventually(f"the address returns after: {fault}", lambda: self.arrivals() > before, SOON_S)
        self.bridge.heal()
        if fault == "freeze node":
            os.kill(leader["pid"], signal.SIGCONT)

    def stop(self):
        for host in self.hosts:
            host.zraft("cluster", "down")
        assert self.arrivals() and not any(map(has, self.hosts))


def test_two_hosts_never_have_the_address(bridge):
    cluster, faults = Floating(bridge), list(FAULTS * size(1, 10))
    assert "pauses about 2.7 s" in cluster.hosts[1].zraft("status")
    random.Random(1).shuffle(faults)
    for fault in faults:
        cluster.survive(fault)
    cluster.stop()
    figures("floating IP", f"{len(faults)} faults, {cluster.arrivals()} arrivals of the address, no overlap")


@pytest.mark.thorough
@pytest.mark.timeout(900)
def test_address_stays_on_a_busy_host(bridge, here):
    cluster = Floating(bridge)
    cluster.holder()
    before, seconds = cluster.arrivals(), size(10, 600)
    for spinner in [here.start("timeout", seconds, "sh", "-c", "while :; do :; done") for _ in range(os.cpu_count())]:
        spinner.wait()
    assert cluster.holder() and cluster.arrivals() == before
    cluster.stop()


@pytest.fixture
def hosts(bridge):
    made = [bridge.machine(name) for name in "abc"]
    for number, host in enumerate(made, 1):
        host.run("ip", "address", "add", f"fd00::{number}/64", "dev", "line", "nodad")
    return made


def lead(host, address=V4):
    script = host.start(*SCRIPT, address, "leader")
    eventually("the script adds the address", lambda: has(host, address), SOON_S)
    return script


def stop(script):
    script.terminate()
    assert script.wait(10) == 0


@pytest.mark.parametrize("address", [V4, V6])
def test_address_of_a_killed_script_expires_before_the_next_script_adds_it(hosts, address):
    """Without that wait, duplicate address detection left the address unusable in kube-vip#523."""
    a, b, _ = hosts
    lead(a, address).kill()
    script = lead(b, address)
    assert not has(a, address) and "still answers" not in b.output
    stop(script)
    assert not has(b, address)


@pytest.mark.parametrize("address", [V4, V6, "10.0.0.100/25"])
def test_address_is_announced_and_is_no_source(hosts, address):
    """vip-manager#420 announced no IPv6 address, and keepalived#200 lacked the router flag."""
    (a, b, _), ip = hosts, address.partition("/")[0]
    a.run("sh", "-c", "echo 1 > /proc/sys/net/ipv6/conf/line/forwarding")
    b.run("ip", "neighbour", "add", ip, "lladdr", "02:00:00:00:00:01", "dev", "line", "nud", "stale")
    script, mac = lead(a, address), json.loads(a.run("ip", "-json", "link", "show", "line"))[0]["address"]
    entry = f"{mac} router" if address == V6 else mac
    eventually("the neighbour's cache changes", lambda: entry in b.run("ip", "neighbour", "show", ip), SOON_S)
    a.run("ip", "link", "set", "line", "address", "02:00:00:00:77:77")  # As a bond does in keepalived#2298.
    eventually("the cache has the new MAC", lambda: "00:77:77" in b.run("ip", "neighbour", "show", ip), SOON_S)
    assert f"src {ip} " not in a.run("ip", "route", "get", ip.replace("100", "101"))
    stop(script)


def test_removed_address_returns_after_the_own_one(hosts):
    """As in keepalived#836 and kube-vip#173: the network service removes foreign addresses."""
    a = hosts[0]
    script = lead(a)
    a.run("ip", "address", "flush", "to", "10.0.0.100")
    began = time.monotonic()
    eventually("the address is back", lambda: has(a), 2, pause_s=FINE_PAUSE_S)
    figures("floating IP", f"a removed address is back after {time.monotonic() - began:.2f} s")
    a.run("sh", "-c", "ip -4 address flush dev line; sleep 0.6; ip address add 10.0.0.1/24 dev line")
    eventually("the address is back", lambda: has(a), 2)
    own_first = ["10.0.0.1/24", "10.0.0.100/32"]  # In kube-vip#682, programs took the first address for the host's.
    eventually(
        "the own address is first",
        lambda: a.run("ip", "-4", "-br", "address", "show", "line").split()[2:] == own_first,
        2,
    )
    a.run("ip", "link", "set", "line", "down")
    assert script.wait(10) == 1 and has(a, "10.0.0.1/24") and not has(a)


def test_script_leaves_the_own_address_alone(hosts):
    assert "own address" in hosts[0].run(*SCRIPT, "10.0.0.1/24", "leader", code=1)
    assert "stays: 10.0.0.1 is this host's own" in hosts[0].run(*SCRIPT, "10.0.0.1/24", "follower")
    assert has(hosts[0], "10.0.0.1/24")


def test_init_refuses_what_cannot_work_and_writes_nothing(bridge):
    a = bridge.machine("a")
    for host, address, fix in (
        (a, "10.0.0.1/24", "own address"),
        (a, f"{bridge.machine('b').address}/24", "another host answers"),
        (a.under("env", "PATH=/nowhere"), V4, "install iproute2"),
        (a.under("setpriv", "--bounding-set=-net_admin", "--inh-caps=-net_admin"), V4, "needs CAP_NET_ADMIN"),
    ):
        assert fix in host.zraft("init", "--listen", "tcp://10.0.0.1:7100", "--floating-ip", address, code=2)
    assert not any(a.directory.iterdir())


# -- several addresses, and a command behind them ------------------------------------------------------------------------

BINDS = (
    "import socket; socket.socket().bind(('10.0.0.100', 80)); socket.socket(socket.AF_INET6).bind(('fd00::100', 80))"
)


def test_command_can_bind_to_all_addresses_and_its_exit_removes_them(hosts):
    """In kube-vip#711, a program could not bind to its address."""
    a = hosts[0]
    a.run(*SCRIPT, V4, V6, "--", sys.executable, "-Sc", f"{BINDS}; raise SystemExit(7)", code=7)
    assert not has(a) and not has(a, V6)
    assert "cannot run missing: No such file" in a.run(*SCRIPT, V4, "--", "missing", code=127)


def test_addresses_stay_until_the_last_process_has_ended(hosts):
    a, late = hosts[0], "trap 'sleep 2.5; ip -o address > seen; exit' TERM; touch began; sleep 60 & wait"
    script = a.start(*SCRIPT, V4, V6, "--", "sh", "-c", f"({late}) | cat")
    eventually("the command runs", (a.directory / "began").exists, SOON_S)
    script.terminate()
    assert script.wait(10) == 128 + signal.SIGTERM and not has(a)
    assert all(each in (a.directory / "seen").read_text() for each in ("10.0.0.100/", "fd00::100/"))


def test_lost_link_ends_a_stubborn_command_and_fails_the_run(bridge, hosts):
    a = hosts[0]
    script = a.start("env", "ZRAFT_GRACE_MS=300", *SCRIPT, V4, "--", "sh", "-c", "trap '' TERM; touch began; sleep 60")
    eventually("the command runs", (a.directory / "began").exists, SOON_S)
    bridge.set_carrier(a, is_up=False)
    assert script.wait(10) == 1 and "line is down" in a.output and not has(a) and not a.processes()


def test_removal_of_one_address_leaves_the_others_of_its_subnet(hosts):
    """In keepalived#442, one instance took the addresses of another along."""
    a = hosts[0]
    a.run("sh", "-c", "ip -4 address flush dev line; echo 0 > /proc/sys/net/ipv4/conf/all/promote_secondaries")
    first, second = lead(a, f"{V4}@line"), lead(a, "10.0.0.101/24@line")
    assert "dev line" in a.run("ip", "route", "get", "10.0.0.2"), "an interface without the subnet needs a route"
    assert a.run("ip", "-4", "-br", "address", "show", "line").split()[2:].count(V4) == 1, "dnsmasq reads the netmask"
    a.run("ip", "address", "add", "10.0.0.1/24", "dev", "line")

    def prefixes():
        return [each.partition("/")[2] for each in a.run("ip", "-4", "-br", "address", "show", "line").split()[2:]]

    eventually("both give the prefix up, and follow the host's own", lambda: prefixes() == ["24", "32", "32"], SOON_S)
    assert "src 10.0.0.1 " in a.run("ip", "route", "get", "10.0.0.2")
    stop(first)
    assert has(a, "10.0.0.1") and has(a, "10.0.0.101") and "here again" not in a.output
    stop(second)


@needs_root_and("dhcpcd", "dnsmasq", untested="a floating IP under DHCP is")
@pytest.mark.parametrize("promotes", [1, 0])
def test_routes_from_dhcp_do_not_depend_on_the_address(bridge, promotes):
    router, a = bridge.machine("router"), bridge.machine("a")
    server = ("--conf-file=", "--port=0", "--no-ping", "--leasefile-ro", "--dhcp-range=10.0.0.50,10.0.0.50")
    router.start("dnsmasq", "--no-daemon", "--dhcp-authoritative", *server)
    a.run("sh", "-ec", "mount -t tmpfs none /run; mount -t tmpfs none /var/lib; ip -4 address flush dev line")
    for scope in ("all", "line"):
        a.run("sh", "-c", f"echo {promotes} > /proc/sys/net/ipv4/conf/{scope}/promote_secondaries")

    def lease():
        a.run("dhcpcd", "--oneshot", "--nobackground", "-4", "--noarp", "--nodelay", "--script=/bin/true", "line")
        return a.run("ip", "-4", "route")

    routes = lease()
    assert "default via 10.0.0.1" in routes
    script = lead(a)
    a.run("ip", "address", "delete", "10.0.0.50/24", "dev", "line")
    assert lease() == routes and has(a)
    script.terminate()
    script.wait(10)
    assert a.run("ip", "-4", "route") == routes and has(a, "10.0.0.50")
    for is_killed in (False, True):  # Now the floating IP comes first, and so has the prefix.
        a.run("ip", "-4", "address", "flush", "dev", "line")
        script = lead(a, f"{V4}@line")
        lease()
        script.send_signal(signal.SIGKILL if is_killed else signal.SIGTERM)
        eventually("the address is gone", lambda: not has(a), SOON_S)
        assert a.run("ip", "-4", "route") == routes and has(a, "10.0.0.50")


def test_expiry_of_an_address_with_its_prefix_leaves_a_later_one_of_the_host(bridge):
    a = bridge.machine("a")
    a.run("sh", "-c", "ip -4 address flush dev line; cd /proc/sys/net/ipv4/conf; echo 0 | tee */promote_secondaries")
    script = lead(a, f"{V4}@line")
    a.run("sh", "-ec", f"kill -9 {script.pid}; ip address add 10.0.0.1/24 dev line; ip route add default via 10.0.0.9")
    eventually("the address is gone", lambda: not has(a), SOON_S)
    assert "via 10.0.0.9 dev line src 10.0.0.1 " in a.run("ip", "route", "get", "192.0.2.1")


def enter(host, *flags, token=None, **options):
    words = ("init",) if token is None else ("join", token)
    return host.zraft(*words, "--listen", f"tcp://{host.address}:7100", *flags, **options)


def test_notification_runs_as_its_user_and_the_addresses_stay(hosts):
    a = hosts[0]
    notify = 'echo "as $(id -un) in $PWD: $0 $1 $COLOUR $ZRAFT_FLOATING_IPS, $(ip -o address | grep -c 100/)"'
    enter(
        a, "--floating-ip", V4, "--floating-ip", V6, "--leader-script", notify, "--leader-mode", "oneshot", "--no-start"
    )
    file = a.directory / ".zraft" / "cluster.yaml"
    written = yaml.safe_load(file.read_text())
    written["hooks"]["leader"] |= {"user": "nobody", "cwd": "/usr", "env": {"COLOUR": "blue"}, "timeout_ms": 1_500}
    file.write_text(yaml.safe_dump(written))
    a.zraft("cluster", "up", "--detach")
    line = "as nobody in /usr: leader leader blue 10.0.0.100 fd00::100, 2"
    eventually("the notification", lambda: line in a.zraft("cluster", "logs"), SOON_S)
    await_verdict(a, "OK", r"has been running on a for [3-9]")
    assert "Floating IP: 10.0.0.100, fd00::100 on a" in a.zraft("status") and has(a) and has(a, V6)


def test_command_gets_one_sigterm_and_its_timeout(bridge):
    a = bridge.machine("a")
    counts = (
        "import signal\nwhile signal.sigtimedwait({15}, 1 if 'n' in dir() else 60): n = open('terms', 'a').write('.')"
    )
    (a.directory / "job.py").write_text(
        f"import signal\nsignal.pthread_sigmask(0, {{15}})\nopen('terms', 'a')\n{counts}"
    )
    enter(a, "--floating-ip", V4, "--leader-script", f"exec {sys.executable} job.py")
    eventually("the job runs", (a.directory / "terms").exists, SOON_S)
    a.zraft("cluster", "down")
    assert (a.directory / "terms").read_text() == "."
    limited = ("env", '_ZRAFT_COMMAND={"may_exit": true}', "ZRAFT_TIMEOUT_MS=300")
    assert "raise hooks.leader.timeout_ms" in a.run(*limited, *SCRIPT, V4, "--", "sleep", "20", code=124, within_s=10)
    script = a.start(*limited, *SCRIPT, V4, "--", "sh", "-c", "(sleep 2; touch outlived) &")
    eventually("the daemon has exited by itself", lambda: "those processes have ended" in a.output, SOON_S)
    assert (a.directory / "outlived").exists(), "the timeout applies only to the command"
    assert has(a), "the command itself has succeeded"
    stop(script)


@pytest.mark.parametrize(("command", "code"), [("printf mail; exit 3", 3), ("sleep 20", 124)])
def test_address_stays_after_an_ignored_failure(bridge, command, code):
    a, setting = bridge.machine("a"), '_ZRAFT_COMMAND={"may_exit": true, "may_fail": true}'
    script = a.start("env", setting, "ZRAFT_TIMEOUT_MS=900", *SCRIPT, V4, "--", "sh", "-c", command)
    eventually("the command has ended", lambda: f"has ended with exit code {code}" in a.output, SOON_S)
    assert has(a) and script.poll() is None
    a.run("env", setting, *SCRIPT, "10.0.0.101/24", "--", "missing", code=127)


def test_job_behind_an_address_gets_one_sigterm_and_its_task_none(bridge):
    a = bridge.machine("a")
    (a.directory / "job.py").write_text(
        "import os, signal, subprocess, sys\n"
        "task = subprocess.Popen(['sleep', '60'], process_group=0)\n"
        "signal.pthread_sigmask(signal.SIG_BLOCK, {15}); open('pid', 'w').write(str(os.getpid())); terms = 0\n"
        "while signal.sigtimedwait({15}, 1 if terms else 60): terms += 1\n"
        "open('seen', 'w').write(f'{terms} {task.poll()} {sys.argv[1:]} {os.environ[\"COLOUR\"]}')\n"
    )
    a.under("env", "COLOUR=blue").zraft(
        "init",
        "--listen",
        "tcp://10.0.0.1:7100",
        "--floating-ip",
        V4,
        "--grace",
        "2",
        "--",
        sys.executable,
        "job.py",
        "a b",
    )
    file = a.directory / "pid"
    pid = eventually("the job runs", lambda: file.exists() and file.read_text(), SOON_S)
    assert f"job.py 'a b' (pid {pid} on a)" in a.zraft("status")
    a.zraft("cluster", "down")
    assert (a.directory / "seen").read_text() == "1 None ['a b'] blue" and not a.processes()


def test_job_behind_an_address_recycles_itself_and_gets_its_stop_signal(bridge):
    a = bridge.machine("a")
    runs = a.directory / "runs"
    job = """trap 'echo QUIT >>runs; exit' QUIT; trap 'echo TERM >>runs; exit' TERM; echo $ZRAFT_TERM >>runs
    sleep 600 & if [ $(wc -l <runs) = 3 ]; then wait; else sleep 1.1; fi"""
    flags = "--floating-ip", V4, "--on-success", "restart", "--stop-signal", "QUIT", "--grace", "0.5"
    a.zraft("init", "--listen", "tcp://10.0.0.1:7100", *flags, "--", "sh", "-c", job)
    eventually("the third run", lambda: runs.exists() and len(runs.read_text().split()) == 3, SOON_S)
    await_verdict(a, "OK")
    assert has(a) and "2 automatic restarts" in a.zraft("status")
    a.zraft("cluster", "down")
    assert runs.read_text().split() == [runs.read_text()[0]] * 3 + ["QUIT"] and not (a.processes() or has(a))


def test_hosts_that_differ_and_a_second_owner_are_reported(hosts):
    a, b, c = hosts
    token = re.search(r"zraft1\w+", enter(a, "--floating-ip", V4, "--floating-ip", V6))[0]
    assert "another host answers for 10.0.0.3" in enter(b, "--floating-ip", "10.0.0.3/24", token=token, code=2)
    assert "differ (b: 10.0.0.100; the leader: 10.0.0.100 fd00::100)" in enter(b, "--floating-ip", V4, token=token)
    assert re.search("warning: [ab] [ab]: the floating IPs differ", b.zraft("status"))
    assert "differ" not in enter(b, "--floating-ip", V6, "--floating-ip", V4, token=token)
    for address in (V4, V6):  # As after a killed keepalived, or in keepalived#2700 and kube-vip#996.
        c.run("ip", "address", "add", address, "dev", "line", *["nodad"] * (address == V6))
        await_verdict(b, "FAILING", f"a has {address.partition('/')[0]}, and another host answers")
        c.run("ip", "address", "delete", address, "dev", "line")
    await_verdict(b, "OK")


def test_second_interface_on_the_same_switch_is_no_other_host(bridge, hosts):
    a = hosts[0]
    bridge.switch.run("ip", *f"link add name spare up master switch type veth peer name line2 netns {a.pid}".split())
    a.run("ip", "link", "set", "line2", "up")
    lead(a)
    assert "still answers" not in a.run(*SCRIPT, V4, "--", "true")


def test_address_returns_soon_after_the_link(bridge):
    """In keepalived#1716, a start without a link ended in a wrong state."""
    a = bridge.machine("a")
    enter(a, "--floating-ip", V4, "--check", "true", "--no-start")
    bridge.set_carrier(a, is_up=False)
    a.zraft("cluster", "up", "--detach")
    for _ in range(2):
        await_verdict(a, "FAILING", "line is down")
        eventually("the address is gone", lambda: not has(a), SOON_S)
        bridge.set_carrier(a, is_up=True)
        eventually("the address is back", lambda: has(a), 5)
        bridge.set_carrier(a, is_up=False)


@pytest.mark.parametrize("address", ["10.0.1.100/24", "fd01::100/64"])
def test_address_on_loopback_takes_no_neighbour(bridge, address):
    host, ip = bridge.machine("a"), address.partition("/")[0]
    script = lead(host, f"{address}@lo")
    assert f"{ip}/{128 if ':' in ip else 32} " in host.run("ip", "-o", "address", "show", "dev", "lo")
    assert "dev lo" not in host.run("ip", "route", "get", ip.replace("100", "77"), code=None)
    stop(script)
    assert not has(host, address)


def test_standby_can_listen_on_the_address_while_the_leader_does(hosts):
    listen = "import zraft.system.ports as p; s = p.listen('10.0.0.100', 2379); print('listens', flush=True); input()"
    script = lead(hosts[0])
    for count, host in enumerate(hosts[:2], 1):
        host.run("sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_nonlocal_bind")
        host.start(sys.executable, "-c", listen, stdin=subprocess.PIPE)
        eventually(lambda host=host: host.output, lambda host=host, count=count: host.output.count("listens") == count)
    stop(script)
