"""`/metrics`: the names that etcd's dashboards look for, and numbers that are right."""

import json
import re
import subprocess
from pathlib import Path

import msgspec
import pytest

from tests.gateway.gateway_rig import Gateway
from tests.gateway.metrics_rig import needs_promtool, numbers, scrape
from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster, temporary_cluster
from zraft.gateway.metrics import Reading, text_of
from zraft.wire.counters import WATCH, Counters, RequestCounts
from zraft.wire.requests import Status
from zraft.wire.voters import voters_of

DASHBOARD = Path(__file__).parents[2] / "config" / "grafana" / "zraft.json"
OF_ETCD = {
    *("etcd_server_has_leader", "etcd_server_is_leader", "etcd_server_leader_changes_seen_total"),
    *("etcd_server_proposals_committed_total", "etcd_server_proposals_applied_total"),
    *("etcd_server_proposals_pending", "etcd_server_proposals_failed_total", "etcd_mvcc_db_total_size_in_bytes"),
    *("etcd_disk_wal_fsync_duration_seconds_bucket", "etcd_network_peer_round_trip_time_seconds_bucket"),
    *("etcd_network_client_grpc_received_bytes_total", "etcd_network_client_grpc_sent_bytes_total"),
    *("etcd_network_peer_received_bytes_total", "etcd_network_peer_sent_bytes_total"),
    *("grpc_server_started_total", "grpc_server_handled_total", "grpc_server_handling_seconds_bucket"),
    "process_resident_memory_bytes",
}
"""What the dashboard and the alerts of etcd ask for. They also ask for a backend's commits, which zraft does not have."""
STATUS = Status("n1", "ipc://a", "follower", 3, "n2", "n2", 40, 39, 41, 5, 300, True, 9.5, 1)


def queries() -> list[str]:
    """Return the queries of the dashboard, with a value for Grafana's own variable."""
    panels = json.loads(DASHBOARD.read_text())["panels"]
    return [target["expr"].replace("$__rate_interval", "1m") for panel in panels for target in panel["targets"]]


@pytest.mark.processes
def test_metrics_have_the_names_of_etcd(gateway: Gateway) -> None:
    found = scrape(gateway)
    assert OF_ETCD <= found.keys()
    assert (found["zraft_up"], found["etcd_server_has_leader"], found["etcd_server_is_leader"]) == (1, 1, 1)
    assert found["etcd_server_leader_changes_seen_total"] >= 1
    assert found["process_resident_memory_bytes"] > 1 << 20


@pytest.mark.processes
def test_metrics_count_puts(cluster: Cluster, gateway: Gateway) -> None:
    before = scrape(gateway)
    for number in range(10):
        cluster.run("kv", "put", f"metrics/{number}", "1")
    names = (
        "etcd_server_proposals_committed_total",
        "etcd_server_proposals_applied_total",
        "etcd_disk_wal_fsync_duration_seconds_count",
        "grpc_server_handled_total",
    )

    def lagging() -> list[str]:
        after = scrape(gateway)
        return [name for name in names if after[name] < before[name] + 10]

    # The gateway reuses a reading for a moment, and ten puts can be quicker than that.
    eventually(lambda: f"{lagging()} count the puts", lambda: not lagging())


@pytest.mark.processes
def test_metrics_are_those_of_the_chosen_node(cluster: Cluster) -> None:
    leader = cluster.leader()
    follower = next(node for node in ("n1", "n2", "n3") if node != leader)
    gateway = Gateway(cluster, "--node", follower)
    answer = gateway.get("/metrics").text
    assert f'zraft_info{{node="{follower}"' in answer
    assert numbers(answer)["etcd_server_is_leader"] == 0
    assert gateway.end() == 0


@pytest.mark.processes
def test_every_gateway_tells_which_voters_answer() -> None:
    def up(gateway: Gateway) -> str:
        return "".join(re.findall(r'^zraft_voter_up{voter="n."} (.)', gateway.get("/metrics").text, re.MULTILINE))

    with temporary_cluster("zm") as harmed:
        harmed.control_line("up", "--nodes", "3", "--detach")
        harmed.remember()
        gateway = Gateway(harmed, "--node", "n3")
        try:
            eventually("all answer", lambda: up(gateway) == "111")
            harmed.control_line("pause", "n3")
            eventually("its own node is missing", lambda: up(gateway) == "110")
            harmed.control_line("resume", "n3")
            harmed.control_line("down")
            eventually("all are missing", lambda: up(gateway) == "000")
        finally:
            assert gateway.end() == 0


def test_learner_is_no_voter() -> None:
    statuses = {"n1": STATUS, "n2": None, "n3": msgspec.structs.replace(STATUS, node="n3", role="learner")}
    assert voters_of(statuses).names == ["n1", "n2"]


def test_watches_are_streams_as_in_etcd() -> None:
    """Its alert on slow requests looks at the unary ones."""
    text = text_of(Reading(STATUS, Counters(requests={WATCH: RequestCounts(), "Queries": RequestCounts()}))).decode()
    assert re.findall(r"^grpc_server_handling_seconds_count{(.*)}", text, re.MULTILINE) == [
        'grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream"',
        'grpc_method="Queries",grpc_service="zraft",grpc_type="unary"',
    ]


@pytest.mark.processes
def test_dashboard_uses_existing_metrics(gateway: Gateway) -> None:
    known = {*scrape(gateway), "zraft_script_runs_total", "zraft_script_lease_held"}  # The cluster runs no scripts.
    used = {*re.findall(r"\b(?:zraft|etcd|grpc|process)_\w+(?=\{)", " ".join(queries()))}
    assert len(used) >= 15 and used <= known, used - known


@needs_promtool
def test_dashboard_queries_are_valid(tmp_path: Path) -> None:
    """Promtool checks queries only as parts of rules."""
    rules = tmp_path / "rules.json"
    recorded = [{"record": f"query{n}", "expr": query} for n, query in enumerate(queries())]
    rules.write_text(json.dumps({"groups": [{"name": "dashboard", "rules": recorded}]}))
    checked = subprocess.run(["promtool", "check", "rules", rules], capture_output=True, text=True, check=False)
    assert checked.returncode == 0, checked.stderr


@pytest.mark.processes
@needs_promtool
def test_promtool_accepts_metrics(gateway: Gateway) -> None:
    text = gateway.get("/metrics").text
    checked = subprocess.run(["promtool", "check", "metrics"], input=text, capture_output=True, text=True, check=False)
    assert (checked.returncode, checked.stdout, checked.stderr) == (0, "", "")


def test_metrics_without_an_answer() -> None:
    assert numbers(text_of(Reading(None, None)).decode()) == {"zraft_up": 0, "etcd_server_has_leader": 0}


def test_metrics_of_a_node_that_does_not_count() -> None:
    found = numbers(text_of(Reading(STATUS, None)).decode())
    assert (found["zraft_up"], found["etcd_server_proposals_committed_total"]) == (1, 40)
    assert "grpc_server_handled_total" not in found


def test_metrics_of_counters_without_values() -> None:
    found = numbers(text_of(Reading(STATUS, Counters())).decode())
    assert found["etcd_disk_wal_fsync_duration_seconds_count"] == 0
