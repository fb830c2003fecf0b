"""The order in which a real systemd stops zraft and what its follower hook needs.

A reboot stops all units in one transaction. These tests do the same with a few units, and reboot nothing.
"""

import time

import pytest

from tests.engines.box import ONLY_IN_SOAK, WAIT_S
from tests.engines.systemd_hosts import ADDRESSES, INSTALL_UNIT, lines, three_hosts, write
from tests.support.awaiting import eventually

pytestmark = ONLY_IN_SOAK
MOVE_S = 5
FOLLOWER_TIMEOUT_S = 10
SERVE = """#!/bin/sh
exec 9> /shared/out/lock
flock --nonblock 9 || hostname >> /shared/out/overlaps
echo "$(hostname) $(date +%s.%N)" >> /shared/out/starts
exec sleep infinity
"""
# The follower hook is slow, so that a manager that is stopped beside zraft is always gone first.
FILES = {
    "/usr/local/bin/serve": SERVE,
    "/usr/local/bin/start-app": "#!/bin/sh\n$(cat /etc/manager) start app",
    "/usr/local/bin/stop-app": '#!/bin/sh\nset -e\nsleep 1\n$(cat /etc/manager) stop app\necho "$ZRAFT_REASON" >> "/shared/out/$ZRAFT_NODE"',
    "/usr/local/bin/mock-switch": '#!/bin/sh\necho "$ZRAFT_TARGET" >> /shared/out/switched\nexit 1',
    "/etc/manager": "sudo systemctl",
    "/etc/supervisor/conf.d/app.conf": "[program:app]\ncommand = /usr/local/bin/serve\nautostart = false\nstartsecs = 0",
    "/etc/systemd/system/app.service": "[Service]\nExecStart=/usr/local/bin/serve",
    "/etc/polkit-1/rules.d/app.rules": (
        'polkit.addRule(function (action) { if (action.lookup("unit") == "app.service") return polkit.Result.YES; });'
    ),
}
JOB = (
    "--leader-mode oneshot --leader-script /usr/local/bin/start-app --follower-script /usr/local/bin/stop-app"
    f" --follower-timeout {FOLLOWER_TIMEOUT_S} --power-off-script /usr/local/bin/mock-switch"
)
START = "sudo systemctl start dbus polkit supervisor zraft"


def order_after(hosts, name, unit, other):
    write(hosts, name, f"/etc/systemd/system/{unit}.service.d/order.conf", f"[Unit]\nAfter={other}")
    hosts.run(name, "sudo systemctl daemon-reload")


def stop_together(hosts, name, units):
    """Stop units as shutdown.target does, and return when that began. ``systemctl stop`` has a transaction for each."""
    write(hosts, name, "/etc/systemd/system/together.target", f"[Unit]\nConflicts={units}\nAfter={units}")
    hosts.run(name, "sudo systemctl daemon-reload")
    return float(
        hosts.run(name, "date +%s.%N; sudo systemctl start together.target; sudo systemctl stop together.target")
    )


def start_under(hosts, manager):
    """Start the stopped job with this command in its hooks, and return its host."""
    for name in ADDRESSES:
        write(hosts, name, "/etc/manager", manager)
    hosts.box.run("rm -f /shared/out/starts /shared/out/switched")
    hosts.run("a", "zraft job start")
    hosts.until("a", "zraft status --strict")
    (start,) = eventually("the service runs", lambda: lines(hosts, "starts"), WAIT_S)
    hosts.box.run("rm -f /shared/out/?")
    return start.split()[0]


@pytest.fixture(scope="module")
def booted():
    """Add the hooks to hosts that already run under systemd, so that they must write their units again."""
    with three_hosts("", "python3-gunicorn", "supervisor", "polkitd") as hosts:
        for name in ADDRESSES:
            for path, text in FILES.items():
                write(hosts, name, path, text)
            hosts.run(name, "sudo chmod 755 /usr/local/bin/{serve,*-app,mock-switch}")
            assert "zraft service unit" in " ".join(hosts.run(name, f"zraft job set {JOB}").split())
            hosts.run(name, f"{INSTALL_UNIT}; sudo systemctl restart polkit supervisor zraft")
            hosts.run(name, "zraft health --ready --timeout 60")
        hosts.until("a", "zraft job stop --strict")
        yield hosts


@pytest.fixture
def hosts(booted):
    yield booted
    for name in ADDRESSES:
        booted.run(name, f"sudo rm -f /etc/systemd/system/{{*.d/order.conf,together.target}}; {INSTALL_UNIT}; {START}")
    booted.until("a", "zraft status", "3 of 3 nodes up")
    booted.until("a", "zraft job stop --strict")
    assert lines(booted, "overlaps") == []


@pytest.mark.parametrize(
    ("manager", "units"),
    [
        ("sudo supervisorctl", "supervisor.service"),
        ("sudo systemctl", "app.service"),
        ("systemctl", "app.service polkit.service dbus.service dbus.socket"),
    ],
    ids=["supervisord", "systemctl as root", "systemctl with polkit"],
)
def test_stop_of_all_units_at_once_moves_the_service_and_powers_nothing_off(hosts, manager, units):
    leader = start_under(hosts, manager)
    began = stop_together(hosts, leader, f"{units} zraft.service")
    assert lines(hosts, leader) == ["shutdown"], hosts.run(leader, "sudo journalctl --lines 40")
    (start,) = eventually("the service has moved", lambda: lines(hosts, "starts")[1:])
    successor, started = start.split()
    assert successor != leader
    assert float(started) - began < MOVE_S
    hosts.until(successor, "zraft job status", f"running on {successor}")
    assert lines(hosts, "switched") == []


def test_unit_without_the_order_fails_the_follower_hook_and_calls_the_power_off_hook(hosts):
    leader = start_under(hosts, "sudo supervisorctl")
    hosts.run(leader, "sudo sed -i '/^After=docker/d' /etc/systemd/system/zraft.service")
    stop_together(hosts, leader, "supervisor.service zraft.service")
    assert lines(hosts, leader) == []
    assert eventually("the power-off hook runs", lambda: lines(hosts, "switched"), WAIT_S)[0] == leader


def test_order_after_a_unit_that_the_hook_stops_hangs_the_stop(hosts):
    leader = start_under(hosts, "sudo systemctl")
    order_after(hosts, leader, "zraft", "app.service")
    began = time.monotonic()
    hosts.run(leader, "sudo systemctl stop zraft")
    assert time.monotonic() - began > FOLLOWER_TIMEOUT_S
    assert lines(hosts, leader) == []


@pytest.mark.parametrize("other", ["zraft.service", "multi-user.target"])
def test_order_after_a_unit_that_comes_after_zraft_drops_a_start(hosts, other):
    """A boot starts the same target. systemd chooses which job of the cycle it deletes."""
    hosts.run("c", "sudo systemctl stop zraft supervisor; sudo systemctl stop multi-user.target")
    since = hosts.run("c", "date +@%s.%6N").strip()
    order_after(hosts, "c", "supervisor", other)
    hosts.run("c", "sudo systemctl start multi-user.target")
    hosts.until("c", f"sudo journalctl --since {since} --output cat", "deleted to break ordering cycle")
    states = hosts.attempt("c", "systemctl is-active zraft supervisor").stdout.split()
    assert sorted(states) == ["active", "inactive"]
