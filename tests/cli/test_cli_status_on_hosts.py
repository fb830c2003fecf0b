"""What the status of a cluster on several hosts leaves out, and the order of its rows."""

import json

import pytest
from msgspec.structs import replace

from tests.replica import job_situations as situations
from zraft.cli.common.status_text import block, table
from zraft.config.loading import load_file_alone
from zraft.monitor.model import MonitorModel


def listing(names):
    ports = {"peer": 7101, "client": 7102, "events": 7103}
    nodes = [{"id": name, **{end: f"tcp://{name}.test:{port}" for end, port in ports.items()}} for name in names]
    return load_file_alone("/srv/cluster.yaml", json.dumps({"nodes": nodes}))


@pytest.mark.parametrize(
    ("secrets", "shown"),
    [
        ([[], [], []], []),
        ([["old"], ["old"], ["old"]], []),
        ([["old"], None, ["old"]], []),
        ([["old", "new"], None, ["old", "new"]], ["Secret: old, also accepted: new"]),
        ([["old"], ["new"], ["old"]], ["Secret of n1 n3: old", "Secret of n2: new"]),
        ([["old"], [], ["old"]], ["Secret of n1 n3: old", "Secret of n2: none"]),
    ],
)
def test_fingerprint_is_shown_only_while_the_secret_changes_or_differs(secrets, shown):
    running = situations.running()
    answers = {
        name: None if own is None else replace(running[name], secrets=own)
        for name, own in zip(("n1", "n2", "n3"), secrets, strict=True)
    }
    assert [line for line in table(listing(answers), answers, colour=False) if "Secret" in line] == shown


@pytest.mark.parametrize("listed", ["web10 db web2 9", "web2 9 web10 db"])
def test_rows_are_in_the_order_of_names_whatever_the_file_lists_first(listed):
    names = listed.split()
    _, *rows = table(listing(names), dict.fromkeys(names), colour=False)
    assert [row.split()[0] for row in rows] == ["9", "db", "web2", "web10"]
    assert [row.name for row in MonitorModel(names).scene(0, 0).rows] == ["9", "db", "web2", "web10"]


@pytest.mark.parametrize(("is_required", "answer"), [(False, "only as a last resort"), (True, "no")])
def test_node_whose_check_fails_says_whether_it_may_run_the_job(is_required, answer):
    status = situations.running()["n2"]
    condition = replace(status.condition, check_failure="exit code 1", is_check_required=is_required)
    lines = [" ".join(line.split()) for line in block(replace(status, condition=condition))]
    assert f"may run the job {answer}: its health check fails: exit code 1" in lines
