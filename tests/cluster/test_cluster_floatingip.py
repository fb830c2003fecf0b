"""The rules of ``--floating-ip``, without a network."""

import re
from ipaddress import ip_interface

import pytest
import yaml

from tests.sandbox import ROOT
from zraft import config
from zraft.cli.service import unit_text
from zraft.cluster import floatingip
from zraft.cluster.scriptflags import Scripts
from zraft.errors import ConfigError
from zraft.floatingip.address import Assigned, FloatingIp, Interface

HOST = [
    Interface(name, True, b"", [Assigned(ip_interface(each), ".100/" in each) for each in addresses.split()])
    for name, addresses in {
        "eth0": "10.0.0.1/24 10.0.0.100/24 fd00::1/64",
        "eth1": "10.1.0.1/16",
        "wlan": "10.1.5.1/24",
    }.items()
]
NODES = "nodes:\n  - {id: a, peer: 'tcp://10.0.0.1:1', client: 'tcp://10.0.0.1:2', events: 'tcp://10.0.0.1:3'}\n"


def interface_of(text):
    floating = FloatingIp.parse(text)
    floating.refuse_own(HOST)
    return floating.choose(HOST).name


@pytest.mark.parametrize(
    ("text", "name"),
    [("10.0.0.100/24", "eth0"), ("10.1.0.9/32", "eth1"), ("FD00::9/64", "eth0"), ("192.0.2.1/24@wlan", "wlan")],
)
def test_interface_is_found_by_subnet_or_name(text, name):
    assert interface_of(text) == name


@pytest.mark.parametrize(
    ("text", "why"),
    [
        *((each, "is not ADDRESS/PREFIX") for each in ("", "10.0.0.9", "10.0.0.9/33", "10.0.0.9/24@", "db/24")),
        *((each, "is reserved") for each in ("10.0.0.0/24", "10.0.0.255/24", "224.0.0.18/32", "::1/128")),
        ("10.0.0.1/32@eth1", "own address, on eth0"),
        ("10.1.5.9/24", "eth1 and wlan are in the subnet"),
        ("192.0.2.1/24", "name the interface"),
        ("10.0.0.9/24@eth7", "no interface eth7"),
    ],
)
def test_unusable_address_is_refused(text, why):
    with pytest.raises(ConfigError, match=why):
        interface_of(text)


def written(tmp_path, more="", **variables):
    settings = config.load(tmp_path / "cluster.yaml", text=NODES + more, env=variables)
    return floatingip.with_hooks(NODES + more, settings, FloatingIp.parse("10.0.0.100/24"))


def test_flag_writes_what_the_manual_shows(tmp_path):
    shown = re.search(r"```yaml\n(.*?)```", (ROOT / "zraft" / "docs" / "floating-ip.md").read_text(), re.DOTALL)[1]
    assert yaml.safe_load(written(tmp_path)) == yaml.safe_load(NODES + shown)
    edited = shown.replace("grace_ms: 200", "grace_ms: 900")
    assert yaml.safe_load(written(tmp_path, edited.replace(".100/", ".7/"))) == yaml.safe_load(NODES + edited)


def test_longer_election_timeouts_stay_in_effect(tmp_path):
    assert "yield_after_ms" not in written(tmp_path, "election: {timeout_lower_ms: 4000, timeout_upper_ms: 5000}\n")


def test_other_scripts_are_not_replaced(tmp_path):
    for refused in (
        lambda: floatingip.checked("10.0.0.100/24", Scripts(tmp_path)),
        lambda: written(tmp_path, "hooks: {leader: /a}\n"),
        lambda: written(tmp_path, ZRAFT_HOOKS_FOLLOWER="/a"),
    ):
        with pytest.raises(ConfigError, match="zraft help redis"):
            refused()


def test_unit_has_capabilities_only_for_a_floating_ip(tmp_path):
    plain, floating = (
        unit_text(config.load(tmp_path / "c.yaml", text=each, env={}), "a") for each in (NODES, written(tmp_path))
    )
    assert "Capabilities" not in plain and "\nAmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW\n" in floating
