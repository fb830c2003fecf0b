"""The alerts of ``config/prometheus``: in each situation exactly the right ones fire, according to promtool."""

import json
import re
import subprocess
from pathlib import Path

import pytest
import yaml

from tests.gateway.gateway_rig import Gateway
from tests.gateway.metrics_rig import needs_promtool, scrape
from tests.support.manual import PAGE_OF

ROOT = Path(__file__).parents[2]
FILE = ROOT / "config" / "prometheus" / "alerts.yaml"
RULES = {rule["alert"]: rule for rule in yaml.safe_load(FILE.read_text())["groups"][0]["rules"]}
NODES = ("n1", "n2", "n3")
DISK = "etcd_disk_wal_fsync_duration_seconds_bucket"
EXPIRY = "zraft_certificate_expiry_timestamp_seconds"
"""Only a gateway with TLS has it."""
WELL = {
    **dict.fromkeys(["up", "zraft_up", "zraft_healthy", "etcd_server_has_leader", "zraft_term"], "1x20"),
    **{f'zraft_voter_up voter="{node}"': "1x20" for node in NODES},
    **dict.fromkeys(["zraft_machines_differing", "zraft_store_nearly_full", "zraft_leader_script_failed"], "0x20"),
    **{f'{DISK} le="{limit}"': "0+100x20" for limit in ("0.4096", "0.8192", "+Inf")},
    **dict.fromkeys(["etcd_server_is_leader", "zraft_split_brain", "zraft_stays_out"], "0x20"),
    "zraft_voters_spare": "1x20",
    "zraft_store_size_bytes": "10x20",
    "zraft_store_quota_bytes": "100x20",
    'zraft_snapshots_total outcome="written"': "0+1x20",
    'zraft_snapshots_total outcome="failed"': "2x20",
}
"""What each gateway of a sound cluster says for 20 minutes: a metric with its label, and its values in promtool's notation."""
GONE = dict.fromkeys(WELL, "_") | {"up": "0x20"}
NO_LEADER = {"etcd_server_has_leader": "0x20"}
SLOW = {f'{DISK} le="0.4096"': "0+90x20"}
UNFIT = {'zraft_voter_unfit voter="n2",reason="its health check fails"': "1x20"}
FAILED = {"zraft_leader_script_failed": "1x20"}


def down(*nodes: str, values: str = "0x20") -> dict[str, str]:
    return {f'zraft_voter_up voter="{node}"': values for node in nodes}


def stopped(minutes):
    return {"zraft_job_stopped": "1x20", "zraft_job_stopped_seconds": f"{60 * (minutes - 20)}+60x20"}


def certificate(days: int) -> dict[str, str]:
    """Return the series of a certificate with so many days left. The time of promtool begins at 0."""
    return {f'{EXPIRY} option="cert"': f"{days * 86_400}x20", f'{EXPIRY} option="client-ca"': f"{900 * 86_400}x20"}


SITUATIONS = {
    "all is well": ({}, {}),
    "a dead node": (
        {"all": down("n3"), "n3": {"zraft_up": "0x20"} | NO_LEADER},
        {"ZraftNodeDown": ['voter="n3"'], "ZraftMetricsMissing": ['instance="n3"']},
    ),
    "a machine is gone with its gateway": (
        {"all": down("n3"), "n3": GONE},
        {"ZraftNodeDown": ['voter="n3"'], "ZraftMetricsMissing": ['instance="n3"']},
    ),
    "a dead gateway": ({"n3": GONE}, {"ZraftMetricsMissing": ['instance="n3"']}),
    "all hosts are lost": (
        {"all": GONE},
        {"ZraftTooFewMembers": [""], "ZraftMetricsMissing": [f'instance="{node}"' for node in NODES]},
    ),
    "all hosts have left service discovery": ({"all": dict.fromkeys(WELL, "1 stale")}, {"ZraftTooFewMembers": [""]}),
    "all gateways miss a scrape": ({"all": {"up": "1x19 0", "zraft_up": "1x19 stale"}}, {}),
    "a restart": ({"all": down("n3", values="1x18 0 0")}, {}),
    "two dead nodes": (
        {"all": down("n2", "n3") | NO_LEADER},
        {"ZraftNodeDown": ['voter="n2"', 'voter="n3"'], "ZraftTooFewMembers": [""], "ZraftNoLeader": [""]},
    ),
    "two of four are no majority": (
        {"all": down("n3", "n4")},
        {"ZraftNodeDown": ['voter="n3"', 'voter="n4"'], "ZraftTooFewMembers": [""]},
    ),
    "one half of a change of members has no majority": (
        {"all": down("n3") | {"zraft_voters_spare": "-1x20"}},
        {"ZraftNodeDown": ['voter="n3"'], "ZraftTooFewMembers": [""]},
    ),
    "no leader": ({"all": NO_LEADER}, {"ZraftNoLeader": [""]}),
    "one election": ({"all": {"etcd_server_has_leader": "1x19 0", "zraft_term": "1x19 2"}}, {}),
    "a machine is cut off": (
        {"all": down("n3"), "n3": down("n1", "n2") | down("n3", values="1x20") | NO_LEADER},
        {"ZraftNodeCutOff": ['instance="n3"']},
    ),
    "a late node": ({"n2": {"zraft_healthy": "0x20"}}, {"ZraftNodeNotHealthy": ['instance="n2"']}),
    "four elections": ({"all": {"zraft_term": "1x9 2 3 4 5x7"}}, {"ZraftFrequentElections": [""]}),
    "three elections": ({"all": {"zraft_term": "1x9 2 3 4x8"}}, {}),
    "a node comes back with an old term": ({"all": {"zraft_term": "9x20"}, "n3": {"zraft_term": "_x10 1 9x9"}}, {}),
    "one gateway sees a split brain": ({"n2": {"zraft_split_brain": "0x19 1"}}, {"ZraftSplitBrain": [""]}),
    "a node stays out": ({"n2": {"zraft_stays_out": "1x20"}}, {"ZraftNodeStaysOut": ['instance="n2"']}),
    "nodes differ": ({"all": {"zraft_machines_differing": "0x19 1"}}, {"ZraftNodesDiffer": [""]}),
    "90 % of the quota": (
        {"all": {"zraft_store_nearly_full": "1x20", "zraft_store_size_bytes": "90x20"}},
        {"ZraftStoreNearlyFull": [""]},
    ),
    "96 % of the quota": ({"all": {"zraft_store_size_bytes": "96x20"}}, {"ZraftStoreFull": [""]}),
    "a slow disk": ({"n2": SLOW}, {"ZraftSlowDisk": ['instance="n2"']}),
    "a snapshot fails": (
        {"n2": {'zraft_snapshots_total outcome="failed"': "0x15 1x4"}},
        {"ZraftSnapshotsFail": ['instance="n2"']},
    ),
    "a certificate has 13 days left": ({"n2": certificate(13)}, {"ZraftCertificateExpires": ['instance="n2"']}),
    "a certificate has 15 days left": ({"all": certificate(15)}, {}),
    "the service fails for changing reasons": (
        {"all": {'zraft_service_failing reason="a"': "1x19 stale", 'zraft_service_failing reason="b"': "_x20 1"}},
        {"ZraftServiceFails": [""]},
    ),
    "the service is not ready": (
        {"all": {'zraft_service_degraded reason="a"': "1x20"}},
        {"ZraftServiceNotReady": [""]},
    ),
    "an unfit standby": ({"all": UNFIT}, {"ZraftNodeUnfit": ['voter="n2"']}),
    "maintenance": ({"all": UNFIT | {'zraft_voter_drained voter="n2"': "1x20"}}, {}),
    "failures during a stop of 59 minutes": (
        {"all": UNFIT | FAILED | stopped(59), "n1": {"etcd_server_is_leader": "1x20"}},
        {},
    ),
    "a stop of an hour": ({"all": stopped(60)}, {"ZraftJobStopped": [""]}),
    "the script fails": (
        {"all": FAILED, "n1": {"etcd_server_is_leader": "1x20"}},
        {"ZraftLeaderScriptFails": ['instance="n1"']},
    ),
}
"""What differs from `WELL`, for all gateways or one; and the alerts that then fire, with their labels."""
AN_ETCD = WELL | NO_LEADER | SLOW | {"up": "0x20"}
"""An etcd in trouble is scraped beside the cluster all the time."""


def series(job: str, instance: str, metrics: dict[str, str]) -> list[dict[str, str]]:
    parts = [(*metric.partition(" "), values) for metric, values in metrics.items()]
    return [
        {"series": f'{name}{{job="{job}",instance="{instance}",{label}}}', "values": values}
        for name, _, label, values in parts
    ]


@needs_promtool
@pytest.mark.parametrize("situation", SITUATIONS)
def test_alerts_fire_in_their_situation_alone(situation: str, tmp_path: Path) -> None:
    changes, firing = SITUATIONS[situation]
    given = series("etcd", "e1", {name: values for name, values in AN_ETCD.items() if not name.startswith("zraft")})
    for node in NODES:
        given += series("zraft", node, WELL | changes.get("all", {}) | changes.get(node, {}))
    samples = [
        {"labels": f'{{alertname="{name}",job="zraft",{label}}}', "value": 1}
        for name, labels in firing.items()
        for label in labels
    ]
    query = 'sum without (alertstate, severity) (ALERTS{alertstate="firing"})'
    test = {"input_series": given, "promql_expr_test": [{"expr": query, "eval_time": "20m", "exp_samples": samples}]}
    if "ZraftNodeUnfit" in firing:
        labels, summary = (
            {"job": "zraft", "voter": "n2", "severity": "warning"},
            "n2 is not ready to run the job: its health check fails.",
        )
        alert = {"exp_labels": labels, "exp_annotations": {"summary": summary}}
        test["alert_rule_test"] = [{"eval_time": "20m", "alertname": "ZraftNodeUnfit", "exp_alerts": [alert]}]
    (tmp_path / "test.json").write_text(json.dumps({"rule_files": [str(FILE)], "tests": [{"interval": "1m"} | test]}))
    done = subprocess.run(
        ["promtool", "test", "rules", tmp_path / "test.json"], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr


def test_each_alert_has_a_situation_and_is_in_the_manual() -> None:
    assert {name for _, firing in SITUATIONS.values() for name in firing} == RULES.keys()
    assert {*re.findall(r"`(Zraft\w+)`", PAGE_OF["gateway"].read_text())} == RULES.keys()


@pytest.mark.processes
def test_alerts_use_existing_metrics(gateway: Gateway) -> None:
    used = {*re.findall(r"\b(?:zraft|etcd)_\w+", " ".join(rule["expr"] for rule in RULES.values()))}
    assert len(used) >= 10 and used - {EXPIRY} <= scrape(gateway).keys()
