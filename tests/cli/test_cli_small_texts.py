"""The parts of the output that depend on a count or a flag, without a cluster."""

import pytest
from msgspec.structs import replace

from tests.support.statuses import status
from zraft import config
from zraft.admin.observe.findings import Level, Verdict
from zraft.cli.common import status_text
from zraft.cli.kv.transfer import keys_text
from zraft.cli.service import gateway_unit_text
from zraft.cli.status import _entry_count
from zraft.wire.fitness import Condition
from zraft.wire.requests import FloatingIpView, MachineView, StallReason
from zraft.wire.script_lease import RunState, ScriptRun

NODES = "nodes:\n  - {id: n1, peer: 'tcp://127.0.0.1:1', client: 'tcp://127.0.0.1:2', events: 'tcp://127.0.0.1:3'}\n"
LEADER = status("n1", "leader", 1, "n1")


@pytest.fixture
def settings(tmp_path):
    return config.load(tmp_path / "cluster.yaml", text=NODES, env={})


@pytest.mark.parametrize(
    ("wide", "has_hosts", "optional"),
    [
        (True, True, {"ENDPOINT", "VOTED", "PID", "APPLIED", "HOST"}),
        (True, False, {"ENDPOINT", "VOTED", "PID", "APPLIED"}),
        (False, True, {"HOST"}),
        (False, False, {"APPLIED"}),
    ],
)
def test_table_chooses_its_columns(settings, wide, has_hosts, optional):
    answer = replace(LEADER, host="web", hosts={"n1": "web"}) if has_hosts else LEADER
    headers = status_text.table(settings, {"n1": answer}, colour=False, wide=wide)[0].split()
    assert {*headers} == {"NODE", "ROLE", "TERM", "LEADER", "COMMIT", "LAST", "HEALTHY", "UPTIME", *optional}


@pytest.mark.parametrize(("why", "shown"), [(StallReason.TOO_OLD, " shut out "), (StallReason.STUCK, " yes ")])
def test_table_calls_no_node_healthy_that_is_shut_out(settings, why, shown):
    answers = {"n1": status("n1", "follower", 1, "n2")}
    leader = replace(status("n2", "leader", 1, "n2"), hindered={"n1": why})
    assert shown in status_text.table(settings, answers, colour=False, all_answers=answers | {"n2": leader})[1]


@pytest.mark.parametrize(
    ("job", "shown"),
    [(("./job", 7), ["command ./job (pid 7)"]), (("./job", None), ["command ./job"]), ((None, None), [])],
)
def test_block_shows_the_command_of_the_job(monkeypatch, job, shown):
    monkeypatch.setattr(status_text, "job_of", lambda _: job)
    assert [" ".join(line.split()) for line in status_text.block(LEADER) if "command" in line] == shown


@pytest.mark.parametrize(("count", "shown"), [(1, "1 automatic restart after"), (2, "2 automatic restarts after")])
def test_block_counts_restarts(count, shown):
    answer = replace(LEADER, script=ScriptRun(RunState.RUNS, 1, 0, restarts=count))
    assert shown in "\n".join(status_text.block(answer))


@pytest.mark.parametrize(
    ("node", "log", "as_json", "count"),
    [(None, None, False, 0), ("n1", None, False, 10), ("n1", None, True, 0), ("n1", 3, True, 3), ("n1", 0, False, 0)],
)
def test_status_asks_only_for_the_entries_that_it_shows(node, log, as_json, count):
    assert _entry_count(node, log, as_json=as_json) == count


def test_keys_are_counted_in_words():
    assert [*map(keys_text, (0, 1, 2_000))] == ["0 keys", "1 key", "2,000 keys"]


@pytest.mark.parametrize("insecure", [True, False])
def test_gateway_unit_is_insecure_only_on_request(settings, insecure):
    unit = gateway_unit_text(settings, "n1", {}, insecure=insecure)
    assert f"gateway --node n1{' --insecure' if insecure else ''} --config " in unit


def test_table_below_a_verdict_shows_the_job_and_the_warnings(settings, monkeypatch):
    monkeypatch.setattr(status_text, "job_of", lambda _: ("./job", 7))
    run = ScriptRun(RunState.RUNS, 1, 0, restarts=2)
    answer = replace(LEADER, script=run, condition=Condition(is_holder=True), warnings=["slow disk"])
    lines = status_text.table(settings, {"n1": answer}, colour=False, verdict=Verdict(Level.OK, "n1 leads.", ()))
    assert lines[-3:] == [
        "Job:   ./job (pid 7 on n1)",
        "Job on n1: 2 automatic restarts after an exit with 0",
        "warning: n1: slow disk",
    ]


@pytest.mark.parametrize(
    ("fields", "shown"),
    [
        ({"host": "web"}, "host web"),
        ({"starved_ms": 2_000}, "slow was starved of CPU for 2.0 s"),
        ({"unconnected": ["n2", "n3"]}, "not connected to n2 n3"),
        ({"machines": {"zoo": MachineView(2, 2)}}, "state machines zoo version 2"),
        ({"secrets": ["new", "old"]}, "secret new, also accepted: old"),
        (
            {"floating_ips": [FloatingIpView("10.0.0.8/24", is_here=True), FloatingIpView("10.0.0.9/24")]},
            "floating IP 10.0.0.8/24 (here), 10.0.0.9/24 (not here)",
        ),
    ],
)
def test_block_has_a_line_for_each_optional_field(fields, shown):
    usual = [" ".join(line.split()) for line in status_text.block(LEADER)]
    lines = [" ".join(line.split()) for line in status_text.block(replace(LEADER, **fields))]
    assert lines == [*usual, shown]
