"""``--managed systemd:NAME`` under a real systemd, with nodes that are not root.

One set of hosts serves all tests. The copies of Redis share a directory, so a copy has all keys only if it starts after
the last one has saved them.
"""

import json
import time
from contextlib import contextmanager

import pytest

from tests.engines.box import ONLY_IN_SOAK, WAIT_S
from tests.engines.systemd_hosts import ADDRESSES, INSTALL_UNIT, lines, three_hosts, write
from tests.promises.promises_pages import blocks
from tests.support.awaiting import eventually

pytestmark = ONLY_IN_SOAK
UNITS = "/etc/systemd/system"
REDIS = "redis-server.service"
KEYS = 1_200
SAVE_S = 12
HANG_S = 60
"""A stop that waits for another one takes longer."""
SERVE = """#!/bin/sh
exec 9> /shared/out/lock
flock --nonblock 9 || hostname >> /shared/out/overlaps
[ -e /shared/out/stubborn ] && trap '' TERM
setsid sleep infinity &
hostname >> /shared/out/starts
[ "$1" = fork ] || exec sleep infinity
"""
"""The service. Its child leaves the process group, and also holds the lock."""
PLAIN = "[Service]\nExecStart=/usr/local/bin/serve"
FILES = {
    "/usr/local/bin/serve": SERVE,
    f"{UNITS}/app@.service": f"{PLAIN}\n[Install]\nWantedBy=multi-user.target",
    f"{UNITS}/{REDIS}.d/shared.conf": "[Service]\nTimeoutStopSec=60\nReadWritePaths=/shared/out/redis",
}
NGINX = """[Unit]
After=network-online.target remote-fs.target nss-lookup.target
Wants=network-online.target
[Service]
Type=forking
PIDFile=/run/nginx.pid
ExecStartPre=/usr/sbin/nginx -t -q -g 'daemon on; master_process on;'
ExecStart=/usr/sbin/nginx -g 'daemon on; master_process on;'
ExecStop=-/sbin/start-stop-daemon --quiet --stop --retry QUIT/5 --pidfile /run/nginx.pid
TimeoutStopSec=5
KillMode=mixed
[Install]
WantedBy=multi-user.target"""
"""The settings of Debian's unit."""


def allow(hosts, name, unit):
    """Give the node's user the manual's polkit rule for a unit."""
    (rule,) = blocks("from-systemd", "js")
    text = rule.replace("nginx.service", unit).replace('"zraft"', '"user"')
    write(hosts, name, f"/etc/polkit-1/rules.d/{unit}.rules", text)


def fault(hosts, unit, prefix=""):
    """Return what the check before saving says on host c, without the cost of a whole command."""
    program = "$(echo /opt/zraft/lib/*/site-packages/zraft/hooks/bin/zraft-managed)"
    line = f"{prefix} env _ZRAFT_PYTHON=/opt/zraft/bin/python {program} check 'systemd:{unit}' c"
    return hosts.attempt("c", line).stdout.strip()


def holder(hosts):
    """Wait until all is well, and return the host of the job."""
    hosts.until("a", "zraft status --strict", "3 of 3 nodes up")
    return json.loads(hosts.until("a", "zraft job status --json"))["node"]


def other_than(name):
    return min(ADDRESSES.keys() - {name})


def give(hosts, flags):
    for name in ADDRESSES:
        hosts.run(name, f"zraft job set {flags}")
        hosts.run(name, INSTALL_UNIT)


@pytest.fixture(scope="module")
def hosts():
    with three_hosts("", "redis-server", "polkitd") as hosts:
        hosts.box.run("install -d -m 777 /shared/out/redis")
        for name in ADDRESSES:
            for path, text in FILES.items():
                write(hosts, name, path, text)
            hosts.run(name, f"sudo chmod 755 /usr/local/bin/serve; sudo systemctl disable --now {REDIS}")
            hosts.run(name, "echo 'dir /shared/out/redis' | sudo tee --append /etc/redis/redis.conf")
            hosts.run(name, "echo 'logfile \"\"' | sudo tee --append /etc/redis/redis.conf")
            allow(hosts, name, REDIS)
            allow(hosts, name, f"app@{name}.service")
        yield hosts


class TestRefusals:
    @pytest.fixture(autouse=True)
    def _without_units(self, hosts):
        yield
        hosts.run("c", f"sudo systemctl stop 'try*'; sudo find {UNITS} -name 'try*' -delete")
        hosts.run("c", "sudo systemctl daemon-reload")

    def test_job_set_saves_nothing_for_an_unknown_name(self, hosts):
        done = hosts.attempt("c", "zraft job set --managed systemd:missing")
        assert done.returncode
        assert "systemd has no unit missing.service" in done.stdout
        assert "missing" not in hosts.run("c", "cat .zraft/cluster.yaml")

    def test_debian_units_are_accepted_once_disabled_and_allowed(self, hosts):
        write(hosts, "c", f"{UNITS}/nginx.service", NGINX)
        hosts.run("c", f"sudo systemctl enable nginx {REDIS}")
        assert fault(hosts, "redis").endswith(f"run: systemctl disable --now {REDIS}"), "an alias"
        assert fault(hosts, "nginx").endswith("run: systemctl disable --now nginx.service")
        hosts.run("c", f"sudo systemctl disable --now nginx {REDIS}")
        assert fault(hosts, "nginx", "sudo") == ""
        assert fault(hosts, "nginx").endswith("add a polkit rule, as in: zraft help from-systemd")
        allow(hosts, "c", "nginx.service")
        hosts.run("c", f"sudo ln -s nginx.service {UNITS}/web.service; sudo systemctl daemon-reload")
        eventually("polkit has read the rule", lambda: fault(hosts, "nginx") == "", WAIT_S)
        assert [fault(hosts, each) for each in ("web", REDIS, "app@$ZRAFT_NODE")] == ["", "", ""]
        assert "may not manage redis-server@c.service" in fault(hosts, "redis-server@$ZRAFT_NODE.service")

    @pytest.mark.parametrize(
        ("files", "command", "words"),
        [
            ({"try.service": f"{PLAIN}\nKillMode=none"}, "", "set KillMode=mixed with: systemctl edit try.service"),
            ({"try.service": f"{PLAIN}\nKillMode=process"}, "", "has KillMode=process"),
            ({"try.service": f"{PLAIN}\nType=oneshot"}, "", "has no process of its own"),
            ({"try.service": "[Service]"}, "", "cannot load try.service (bad-setting)"),
            ({}, "mask try", "run: systemctl unmask try.service"),
            (
                {"try.service": PLAIN, "try.socket": "[Socket]\nListenStream=/run/try"},
                "start try.socket",
                "run: systemctl disable --now try.socket",
            ),
            (
                {
                    "try.service": f"[Unit]\nRequires=try.socket\n{PLAIN}",
                    "try.socket": "[Socket]\nListenStream=/run/try",
                },
                "",
                "try.service starts try.socket, which can start it again",
            ),
            (
                {"try.service": PLAIN, r"try\\x2dweb.service": f"[Unit]\nWants=try.service\n{PLAIN}"},
                r"add-wants multi-user.target 'try\x2dweb.service'",
                r"try\x2dweb.service starts try.service without zraft",
            ),
        ],
        ids=["none", "process", "oneshot", "broken", "masked", "socket", "own socket", "wanted"],
    )
    def test_unit_is_refused_with_the_fix(self, hosts, files, command, words):
        for name, text in files.items():
            write(hosts, "c", f"{UNITS}/{name}", text)
        hosts.run("c", f"sudo systemctl daemon-reload; sudo systemctl {command or 'daemon-reload'}")
        assert words in fault(hosts, "try")


class TestRedis:
    @pytest.fixture(scope="class", autouse=True)
    @classmethod
    def _redis(cls, hosts):
        give(hosts, f"--managed systemd:{REDIS} --leader-check 'systemctl is-active {REDIS}'")

    @contextmanager
    def saving_slowly(self, hosts):
        """Give the host of a Redis with unsaved keys; afterwards, another host must have them."""
        old = holder(hosts)
        hosts.until(old, "redis-cli flushall", "OK")
        hosts.run(old, f"seq {KEYS} | sed 's/.*/set & 1/' | redis-cli")
        hosts.run(old, f"redis-cli config set rdb-key-save-delay {SAVE_S * 1_000_000 // KEYS}")
        began = time.monotonic()
        yield old

        def counts():
            answers = [hosts.attempt(name, "redis-cli dbsize").stdout.strip() for name in ADDRESSES if name != old]
            return [int(each) for each in answers if each.isdecimal()]

        assert eventually("another host answers", counts, WAIT_S) == [KEYS]
        assert SAVE_S < time.monotonic() - began < HANG_S

    def test_planned_move_saves_all_keys(self, hosts):
        with self.saving_slowly(hosts) as old:
            hosts.run(old, f"zraft leader --transfer {other_than(old)}")

    def test_stop_of_the_node_saves_all_keys(self, hosts):
        with self.saving_slowly(hosts) as old:
            hosts.run(old, "sudo systemctl stop zraft; [ $(systemctl show --value -p Result zraft) = success ]")
        hosts.run(old, "sudo systemctl start zraft")

    @pytest.mark.parametrize("after", ["", "zraft.service"], ids=["both at once", "unit first"])
    def test_reboot_saves_all_keys(self, hosts, after):
        """If systemd stops the unit first, the health check fails while the node knows of no stop."""
        with self.saving_slowly(hosts) as old:
            write(hosts, old, f"/run/systemd/system/{REDIS}.d/order.conf", f"[Unit]\nAfter={after}")
            hosts.run(old, "sudo systemctl daemon-reload")
            hosts.attempt(old, "sudo systemctl reboot")
            hosts.running[old].wait(WAIT_S)
        hosts.boot(old)
        assert holder(hosts) != old
        assert hosts.attempt(old, f"systemctl is-active {REDIS}").stdout == "inactive\n"


class TestFaults:
    @pytest.fixture(scope="class", autouse=True)
    @classmethod
    def _app(cls, hosts):
        give(hosts, "--managed 'systemd:app@$ZRAFT_NODE' --leader-check none")
        hosts.until("a", "zraft job stop --strict")

    @pytest.fixture(autouse=True)
    def _never_two_copies(self, hosts):
        yield
        hosts.until("a", "zraft status", "3 of 3 nodes up")
        hosts.until("a", "zraft job stop --strict")
        assert lines(hosts, "overlaps") == []
        hosts.box.run("flock --nonblock /shared/out/lock true")

    def start(self, hosts, settings, *, is_stubborn=False):
        """Start the job with these settings in its unit, and return its host."""
        for name in ADDRESSES:
            write(hosts, name, f"{UNITS}/app@.service.d/test.conf", f"[Service]\nTimeoutStopSec=8\n{settings}")
            hosts.run(name, "sudo systemctl daemon-reload")
        hosts.box.run(f"rm -f /shared/out/starts; {'touch' if is_stubborn else 'rm -f'} /shared/out/stubborn")
        hosts.run("a", "zraft job start")
        name = self.host_of_start(hosts, 0)
        hosts.box.run("rm -f /shared/out/stubborn")
        assert holder(hosts) == name
        return name

    def host_of_start(self, hosts, number):
        return eventually("the service starts", lambda: lines(hosts, "starts")[number:], WAIT_S)[0]

    def crash(self, hosts, name):
        hosts.until(name, f"systemctl is-active app@{name}")
        hosts.run(name, f"sudo systemctl kill --kill-whom main --signal KILL app@{name}")

    @pytest.mark.parametrize(
        "settings",
        [
            "TimeoutStopSec=infinity\nRestart=always\nRestartSec=0",
            "TimeoutStopSec=90\nRestart=no\nExecStop=sleep 30\nExecStopPost=sleep 2",
        ],
        ids=["restarts", "slow stop commands"],
    )
    def test_partition_kills_a_service_that_ignores_sigterm(self, hosts, settings):
        old = self.start(hosts, settings, is_stubborn=True)
        hosts.box.run(f"ip link set to-{old} nomaster")
        try:
            new = self.host_of_start(hosts, 1)
        finally:
            hosts.box.run(f"ip link set to-{old} master hosts")
        assert holder(hosts) == new != old

    @pytest.mark.parametrize("restart", ["no", "always"])
    def test_kill_of_the_node_ends_its_service(self, hosts, restart):
        old = self.start(hosts, f"Restart={restart}\nTimeoutStopSec=90", is_stubborn=True)
        hosts.run(old, "sudo systemctl kill --kill-whom main --signal KILL zraft")
        new = self.host_of_start(hosts, 1)
        assert holder(hosts) == new
        assert len(lines(hosts, "starts")) == 2

    def test_kill_of_the_service_moves_the_job(self, hosts):
        old = self.start(hosts, "Restart=no")
        self.crash(hosts, old)
        assert self.host_of_start(hosts, 1) != old
        hosts.journal(old, "has ended (signal)")

    def test_third_restart_within_a_minute_moves_the_job(self, hosts):
        old = self.start(hosts, "Restart=always")
        for number in (1, 2):
            self.crash(hosts, old)
            assert self.host_of_start(hosts, number) == old
            assert holder(hosts) == old
        self.crash(hosts, old)
        eventually("the job moves", lambda: lines(hosts, "starts")[-1] != old, WAIT_S)
        hosts.journal(old, "was restarted 3 times within a minute")

    def test_move_cancels_a_restart_that_waits(self, hosts):
        old = self.start(hosts, "Restart=always\nRestartSec=1h")
        self.crash(hosts, old)
        hosts.until(old, f"systemctl show -p SubState app@{old}", "auto-restart")
        hosts.run(old, f"zraft leader --transfer {other_than(old)}")
        assert self.host_of_start(hosts, 1) != old
        hosts.run(old, f"systemctl show --value -p ActiveState app@{old} | grep -Ex 'inactive|failed'")

    def test_start_limit_does_not_outlast_a_run(self, hosts):
        old = self.start(hosts, "Restart=always\n[Unit]\nStartLimitBurst=1\nStartLimitIntervalSec=infinity")
        self.crash(hosts, old)
        assert self.host_of_start(hosts, 1) != old
        hosts.until(old, f"zraft leader --transfer {old}")
        assert self.host_of_start(hosts, 2) == old

    def test_processes_that_outlive_the_unit_are_killed(self, hosts):
        old = self.start(hosts, "SendSIGKILL=no\nTimeoutStopSec=0.5", is_stubborn=True)
        hosts.run(old, f"zraft leader --transfer {other_than(old)}")
        assert self.host_of_start(hosts, 1) != old

    @pytest.mark.parametrize(
        "settings",
        [
            "Type=forking\nGuessMainPID=no\nExecStart=\nExecStart=sh -c 'serve fork; sleep 7'",
            "Type=notify\nNotifyAccess=all\nExecStart=\nExecStart=sh -c '(sleep 7; systemd-notify --ready) & exec serve'",
        ],
        ids=["forking", "notify"],
    )
    def test_slow_start_is_no_failure(self, hosts, settings):
        name = self.start(hosts, settings)
        hosts.until(name, f"systemctl is-active app@{name}")
        hosts.run(name, "sudo systemctl daemon-reexec")
        assert (holder(hosts), len(lines(hosts, "starts"))) == (name, 1)

    def test_later_faults_are_named_and_leave_the_job_running(self, hosts):
        name = self.start(hosts, "")
        standby = other_than(name)
        hosts.run(name, f"sudo systemctl enable app@{name}")
        write(hosts, standby, f"{UNITS}/zraft.service.d/order.conf", f"[Unit]\nAfter=app@{standby}.service")
        hosts.run(standby, "sudo systemctl daemon-reload; sudo systemctl restart zraft")
        hosts.until(name, "zraft status | tr -s ' \\n' ' '", f"app@{name}.service starts by itself at a boot")
        hosts.until(name, "zraft status | tr -s ' \\n' ' '", f"zraft.service is ordered after app@{standby}.service")
        hosts.run(name, f"systemctl is-active app@{name}; sudo systemctl disable app@{name}")
        hosts.run(standby, f"sudo rm {UNITS}/zraft.service.d/order.conf; sudo systemctl daemon-reload")
        assert (holder(hosts), len(lines(hosts, "starts"))) == (name, 1)
