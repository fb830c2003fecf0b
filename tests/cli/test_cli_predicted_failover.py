"""The failover that displays predict if only some nodes have the power-off hook."""

import json

import pytest
from msgspec.structs import replace

from tests.promises.promises_pair_hosts import HOSTS, pair_hosts
from tests.replica import job_situations as situations
from zraft.cli.common.status_text import table
from zraft.cli.status import as_json
from zraft.config.loading import load_file_alone
from zraft.wire.script_lease import HostLoss

NAMES = ("n1", "n2", "n3")
LONG, SHORT = 89_000, 2_000
PLAIN = HostLoss(LONG, "hooks.follower.timeout_ms")
HOOK = replace(PLAIN, power_off_ms=SHORT)
SILENT = "silent"


@pytest.fixture(scope="module")
def config():
    ports = {"peer": 7101, "client": 7102, "events": 7103}
    nodes = [{"id": name, **{end: f"tcp://{name}.test:{port}" for end, port in ports.items()}} for name in NAMES]
    return load_file_alone("/srv/cluster.yaml", json.dumps({"nodes": nodes}))


@pytest.fixture(scope="module")
def running():
    return situations.running()


def reporting(statuses, losses, voters=NAMES):
    return {
        name: None if loss is SILENT else replace(statuses[name], host_loss=loss, voters=[*voters])
        for name, loss in zip(NAMES, losses, strict=True)
    }


def predicted(text):
    return [node["host_loss_ms"] for node in json.loads(text)["nodes"]]


@pytest.mark.parametrize(
    ("losses", "voters", "expected"),
    [
        ((HOOK, HOOK, HOOK), NAMES, [SHORT, SHORT, SHORT]),
        ((HOOK, PLAIN, PLAIN), NAMES, [LONG, LONG, LONG]),
        ((HOOK, HOOK, PLAIN), NAMES, [LONG, LONG, LONG]),
        ((PLAIN, HOOK, HOOK), NAMES, [LONG, LONG, LONG]),
        ((HOOK, HOOK, None), NAMES, [SHORT, SHORT, None]),
        ((HOOK, HOOK, SILENT), NAMES, [SHORT, SHORT, None]),
        ((HOOK, HOOK, PLAIN), ("n1", "n2"), [SHORT, SHORT, LONG]),
    ],
)
def test_short_failover_needs_the_hook_on_each_answering_voter_with_the_job(config, running, losses, voters, expected):
    answers = reporting(running, losses, voters)
    assert predicted(as_json(config, answers)) == expected
    (line,) = [each for each in table(config, answers, colour=False) if each.startswith("Failover: ")]
    assert ("about 2 s" if expected[0] == SHORT else "about 89.0 s") in line


@pytest.mark.parametrize(
    ("loss", "ending"),
    [
        (HostLoss(8_900, "hooks.grace_ms"), "8.9 s if its host is lost"),
        (HostLoss(382_900, "hooks.follower.timeout_ms"), "382.9 s if its host is lost; less with --managed"),
        (HostLoss(123_000, "hooks.grace_ms"), "123.0 s if its host is lost; zraft help failover"),
    ],
)
def test_line_on_the_failover_is_short(config, running, loss, ending):
    lines = table(config, reporting(running, [loss] * 3), colour=False)
    (line,) = [each for each in lines if each.startswith("Failover: ")]
    assert line.endswith(ending) and len(line) <= 80


def test_display_of_one_node_counts_the_other_voters(config, running):
    answers = reporting(running, (HOOK, PLAIN, HOOK))
    shown = {"n1": answers["n1"]}
    assert predicted(as_json(config, shown, all_answers=answers)) == [LONG]
    assert "about 89.0 s" in " ".join(table(config, shown, colour=False, all_answers=answers))


@pytest.mark.processes
def test_commands_for_one_node_ask_its_standbys():
    with pair_hosts() as hosts:
        hosts.start()
        first = HOSTS[0]
        hosts.on(first, "job", "set", "--power-off-script", "true")
        hosts.holder()
        own = hosts.cluster.run("status", first, "--json", ZRAFT_DIR=first).stdout
        checked = json.loads(hosts.cluster.run("hooks", "check", "--json", ZRAFT_DIR=first).stdout)["handover"]
        assert predicted(own)[0] > checked["waits_ms"] > checked["power_off_ms"]
        assert "if its host is lost" in hosts.on(first, "monitor", "--once", "--node", first)
