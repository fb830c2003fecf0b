"""The rules of ``--floating-ip``, without a network."""

import json
import re
from ipaddress import ip_interface
from pathlib import Path

import pytest
import yaml

from tests.support.manual import PAGE_OF
from tests.support.saved_flags import save_flags
from zraft import config
from zraft.cli.service import unit_text
from zraft.cluster import floating_ip
from zraft.config.job.definition import Mode
from zraft.config.job.edit import JobEdit
from zraft.config.schema import scripts_of
from zraft.errors import ConfigError
from zraft.floating_ip.address import Assigned, FloatingIp, Interface, parse_all
from zraft.floating_ip.command_line import Call
from zraft.floating_ip.watch import LinkJudge
from zraft.hooks.deciding.leftovers import Leftovers
from zraft.hooks.programs import Program, RunContext, hook_settings, run_order
from zraft.hooks.running.guard_reports import Output
from zraft.hooks.running.holder_reports import ProcessesGone, ProcessesLeft
from zraft.job.checking.start_check import check_hooks
from zraft.job.flags import parse_flags

HOST = [
    Interface(name, True, b"", [Assigned(ip_interface(each), ".100/" in each) for each in addresses.split()])
    for name, addresses in {
        "eth0": "10.0.0.1/24 10.0.0.100/24 fd00::1/64",
        "eth1": "10.1.0.1/16",
        "wlan": "10.1.5.1/24 10.2.0.1/24",
        "twin": "10.2.0.2/24",
    }.items()
]
NODES = "nodes:\n  - {id: a, peer: 'tcp://10.0.0.1:1', client: 'tcp://10.0.0.1:2', events: 'tcp://10.0.0.1:3'}\n"


def interface_of(text):
    return FloatingIp.parse(text).usable_interface(HOST, expires=True).name


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("10.0.0.100/24", "eth0"),
        ("10.1.0.9/32", "eth1"),
        ("10.1.5.9/24", "wlan"),
        ("FD00::9/64", "eth0"),
        ("192.0.2.1/24@wlan", "wlan"),
    ],
)
def test_interface_is_found_by_subnet_or_name(text, name):
    """The longest prefix wins, which ClusterLabs/resource-agents#2001 asked for."""
    assert interface_of(text) == name


@pytest.mark.parametrize(
    ("text", "why"),
    [
        *((each, "is not ADDRESS/PREFIX") for each in ("", "10.0.0.9", "10.0.0.9/33", "10.0.0.9/24@", "db/24")),
        *((each, "is reserved") for each in ("10.0.0.0/24", "10.0.0.255/24", "224.0.0.18/32", "::1/128")),
        ("10.0.0.1/32@eth1", "own address, on eth0"),
        ("10.2.0.9/24", "wlan and twin are in the subnet"),
        ("10.0.0.9/24,fd00::9/64", "give each address separately"),
        ("10.0.0.9/24@eth0 dev eth1", "is not ADDRESS/PREFIX"),
        ("192.0.2.1/24", "name the interface"),
        ("10.0.0.9/24@eth7", "no interface eth7"),
    ],
)
def test_unusable_address_is_refused(text, why):
    with pytest.raises(ConfigError, match=why):
        interface_of(text)


def written(tmp_path, more="", addresses=("10.0.0.100/24",), **variables):
    settings = config.load(tmp_path / "cluster.yaml", text=NODES + more, env=variables)
    return floating_ip.with_hooks(NODES + more, settings, parse_all(addresses), JobEdit())


def test_flag_writes_what_the_manual_shows(tmp_path):
    shown = re.search(r"```yaml\n(.*?)```", PAGE_OF["floating-ip"].read_text(), re.DOTALL)[1]
    assert yaml.safe_load(written(tmp_path)) == yaml.safe_load(NODES + shown)
    edited = shown.replace("grace_ms: 200", "grace_ms: 900")
    assert yaml.safe_load(written(tmp_path, edited.replace(".100/", ".7/"))) == yaml.safe_load(NODES + edited)


def test_longer_election_timeouts_stay_in_effect(tmp_path):
    assert "yield_after_ms" not in written(tmp_path, "election: {timeout_lower_ms: 4000, timeout_upper_ms: 5000}\n")


def test_variable_that_would_replace_the_hooks_is_refused(tmp_path):
    with pytest.raises(ConfigError, match="ZRAFT_HOOKS_FOLLOWER would take the place"):
        written(tmp_path, ZRAFT_HOOKS_FOLLOWER="/a")


def test_repeated_address_is_refused():
    with pytest.raises(ConfigError, match="fd00::9 is given twice"):
        parse_all(["fd00::9/64", "10.0.0.9/24", "FD00:0::9/128"])


BOTH = ["/usr/bin/env", "zraft-floating-ip", "10.0.0.100/24", "fd00::100/64"]


def test_scripts_go_behind_the_addresses_and_keep_the_default_limits(tmp_path):
    text = written(tmp_path, "hooks: {leader: /a, follower: /b}\n", addresses=BOTH[2:])
    assert yaml.safe_load(text)["hooks"] == {
        "leader": {"run": [*BOTH, "--", "/a"]},
        "follower": {"run": [*BOTH, "--", "/b"]},
    }


def test_later_flags_keep_the_addresses_and_drop_the_short_limits(tmp_path):
    file = tmp_path / "cluster.yaml"
    file.write_text(written(tmp_path, addresses=BOTH[2:]))
    assert not save_flags(file, parse_flags("sleep 9", "true", "oneshot", None, "true x"))
    shell, cwd = ["/bin/sh", "-c"], str(Path.cwd())
    assert yaml.safe_load(file.read_text())["hooks"] == {
        "leader": {"run": [*BOTH, "--", *shell, "sleep 9"], "mode": "oneshot", "cwd": cwd},
        "follower": {"run": [*BOTH, "--", *shell, "true"], "cwd": cwd},
        "check": {"run": [*shell, "true x"], "cwd": cwd},
    }
    save_flags(file, parse_flags("none", None, None, None, "none"))
    hooks = yaml.safe_load(file.read_text())["hooks"]
    assert hooks["leader"]["run"] == BOTH and "check" not in hooks


@pytest.mark.parametrize("hooks", ["", "hooks: {leader: {run: [/a, x], mode: oneshot}, follower: /b}\n"])
def test_none_removes_the_addresses_and_their_short_limits(tmp_path, hooks):
    def load(text):
        return config.load(tmp_path / "cluster.yaml", text=text, env={})

    text = written(tmp_path, hooks)
    after = load(floating_ip.with_hooks(text, load(text), floating_ip.checked(["none"]), JobEdit())).hooks
    assert scripts_of(after) == scripts_of(load(NODES + hooks).hooks)
    assert (after.grace_ms, after.yield_after_ms) == (5_000, None)


def order_of(tmp_path, hook, event="leader"):
    settings = config.load(tmp_path / "c.yaml", text=f"{NODES}hooks: {json.dumps({event: hook})}", env={})
    context = RunContext(event, None, 3, "election", "a", None, 0)
    return run_order(hook_settings(settings, "a", {}), event, 1, context)


def test_only_the_command_gets_the_variables_and_the_directory_of_the_hook(tmp_path):
    order = order_of(tmp_path, {"run": [*BOTH, "--", "/a"], "env": {"LD_PRELOAD": "x"}, "cwd": "/usr"})
    setting = json.loads(order["env"]["_ZRAFT_COMMAND"])
    assert "LD_PRELOAD" not in order["env"] and order["env"]["ZRAFT_TERM"] == "3"
    assert (setting["env"]["LD_PRELOAD"], setting["cwd"], setting["may_exit"]) == ("x", "/usr", False)
    assert order["argv"][2:] == [*BOTH[2:], "--", "/a", "leader", "leader", "a", "3"] and order["ends_at_exit"]


def test_timeout_of_a_oneshot_does_not_end_the_addresses(tmp_path):
    order = order_of(tmp_path, {"run": [*BOTH, "--", "/a"], "mode": "oneshot"})
    assert (order["timeout_ms"], order["env"]["ZRAFT_TIMEOUT_MS"], order["ends_at_exit"]) == (None, "60000", True)
    assert order_of(tmp_path, {"run": [*BOTH, "--", "/a"]}, "follower")["timeout_ms"] == 60_000


def test_script_behind_the_addresses_is_checked(tmp_path):
    settings = config.load(tmp_path / "c.yaml", text=written(tmp_path, f"hooks: {{leader: {tmp_path}/x}}\n"), env={})
    assert "x (in" in check_hooks(settings)[0][0]


@pytest.mark.parametrize(
    ("run", "warning"),
    [
        ([*BOTH, "--", "ngnix"], "no such program"),
        ([*BOTH, "10.0.0.9"], "is not ADDRESS/PREFIX"),
        (BOTH[:3], "other floating IPs"),
    ],
)
def test_typo_in_the_file_gets_a_warning(tmp_path, run, warning):
    text = f"{NODES}hooks: {json.dumps({'leader': {'run': run}, 'follower': {'run': BOTH}})}"
    assert warning in check_hooks(config.load(tmp_path / "c.yaml", text=text, env={}))[1][0]


def test_processes_that_outlive_a_service_get_a_warning():
    leftovers = Leftovers()
    for report, warns in (
        (Output(seq=1, stream="stdout", line="floating-ip: the command has exited, but left process 7"), False),
        (ProcessesLeft([7]), True),
        (ProcessesGone(were_killed=False), False),
    ):
        leftovers.reported("leader", Program(("/job",), mode=Mode.SERVICE), report)
        assert ("left process 7," in leftovers.warning) is warns


@pytest.mark.parametrize(
    ("broken", "why"),
    [
        (
            HOST[1:],
            "none of eth1, wlan, twin is in the subnet of 10.0.0.100; name the interface: 10.0.0.100/24@INTERFACE",
        ),
        ([HOST[0]._replace(is_up=False)], "eth0 is down"),
        (
            [*HOST, HOST[1]._replace(assigned=[Assigned(ip_interface("fd00::100/128"), False)])],
            "fd00::100 is this host's own address, on eth1",
        ),
    ],
)
def test_link_counts_as_failed_at_the_start_or_after_two_seconds(broken, why):
    judge = LinkJudge(Call.of(BOTH))
    looks = [(broken, 0), (HOST, 1), (broken, 2), (broken, 3.9), (HOST, 4), (broken, 5), (broken, 7)]
    assert [judge.look(*each) for each in looks] == [why, "", "", "", "", "", why]


def test_units_of_two_clusters_have_other_names(tmp_path):
    unit = unit_text(config.load(tmp_path / "c.yaml", text=NODES, env={}), "a", "web")
    assert all(each in unit for each in ("/zraft-web.service", "--now zraft-web\n", "=zraft node a (web)\n"))


def test_unit_has_capabilities_only_for_a_floating_ip(tmp_path):
    plain, floating = (
        unit_text(config.load(tmp_path / "c.yaml", text=each, env={}), "a") for each in (NODES, written(tmp_path))
    )
    assert "Capabilities" not in plain and "\nAmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW\n" in floating


def test_wider_subnet_does_not_stand_in_for_an_interface_that_has_lost_its_address():
    judge, without = LinkJudge(Call(("10.1.5.9/24",), ())), [each for each in HOST if each.name != "wlan"]
    looks = [judge.look(seen, 10.0 * at) for at, seen in enumerate([without, HOST, without, without, HOST])]
    assert looks == ["", "", "", "wlan has lost its own address", ""]


def test_address_on_a_loopback_device_gets_neither_prefix_nor_route():
    loopback = Interface("lo", True, b"", [], is_loopback=True)
    floating = FloatingIp.parse("10.0.1.100/24@lo").fitted_to(loopback)
    assert not floating.needs_prefix(loopback)
    assert [line.split()[:3] for line in floating.additions(loopback, expires=True)] == [
        ["address", "replace", "10.0.1.100/32"]
    ]
