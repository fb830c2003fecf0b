"""The files for Docker and Kubernetes, without a container engine. `tests/engines` runs them."""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from tests.support.manual import ROOT
from zraft import config
from zraft.cli.service import unit_text

DOCKER = ROOT / "config" / "docker"
COMPOSE = shutil.which("docker-compose", path=f"{Path(sys.executable).parent}:{os.environ['PATH']}")
SERVICES = yaml.safe_load((DOCKER / "compose.yaml").read_text())["services"]
MANIFEST = [*yaml.safe_load_all((ROOT / "config" / "kubernetes.yaml").read_text())]
OBJECTS = {each["kind"]: each for each in MANIFEST if each["metadata"]["name"] == "zraft"}
STEPS = [
    line.split(maxsplit=1)
    for line in (DOCKER / "Dockerfile").read_text().replace("\\\n", "").splitlines()
    if line and not line.startswith("#")
]
USER = next(int(rest.partition(":")[0]) for step, rest in STEPS if step == "USER")


def mounts(service):
    return {each.split(":")[0]: each.split(":")[1] for each in SERVICES[service]["volumes"]}


def stop_s():
    """Return the time for a stop with the default limits of scripts."""
    unit = unit_text(config.load(None, env={"ZRAFT_DISCOVERY_DNS": "node"}), None)
    return int(re.search(r"TimeoutStopSec=(\d+)", unit)[1])


# -- Docker ------------------------------------------------------------------------------------------------------------


@pytest.mark.processes
@pytest.mark.skipif(not COMPOSE, reason="NO docker-compose, so compose.yaml is not checked")
def test_compose_accepts_the_file():
    done = subprocess.run([COMPOSE, "config", "--format=json"], cwd=DOCKER, capture_output=True, check=False)
    assert (done.returncode, done.stderr) == (0, b"")
    services = json.loads(done.stdout)["services"]
    assert services["node"]["deploy"]["replicas"] == 3
    assert {
        name: [port["host_ip"] for port in each["ports"]] for name, each in services.items() if "ports" in each
    } == {"gateway": ["127.0.0.1"]}
    for each in services.values():
        assert Path(each["build"]["context"], each["build"]["dockerfile"]).samefile(DOCKER / "Dockerfile")


def test_gateways_hide_the_output_of_the_job():
    (deployment,) = (each for each in MANIFEST if each["kind"] == "Deployment")
    for gateway in (SERVICES["gateway"], *deployment["spec"]["template"]["spec"]["containers"]):
        assert "--hide-output" in gateway["command"]


def test_gateway_has_not_the_secret():
    assert mounts("gateway").keys().isdisjoint(mounts("node"))


# -- Kubernetes --------------------------------------------------------------------------------------------------------


def test_manifest_runs_what_compose_runs_and_waits_for_no_ready_pod():
    """An API server checks each object alone."""
    service, budget, pods = (OBJECTS[kind]["spec"] for kind in ("Service", "PodDisruptionBudget", "StatefulSet"))
    labels, pod = pods["template"]["metadata"]["labels"], pods["template"]["spec"]
    (container,) = pod["containers"]
    variables = {each["name"]: each.get("value") for each in container["env"] if each["name"].startswith("ZRAFT_")}
    assert (service["clusterIP"], service["publishNotReadyAddresses"]) == ("None", True)
    assert pods["podManagementPolicy"] == "Parallel"
    assert service["selector"] == budget["selector"]["matchLabels"] == labels
    assert (
        variables["ZRAFT_DISCOVERY_DNS"].split(".")[0] == pods["serviceName"] == OBJECTS["Service"]["metadata"]["name"]
    )
    assert variables | {"ZRAFT_DISCOVERY_DNS": "node"} == SERVICES["node"]["environment"]
    assert container["command"] == SERVICES["node"]["command"]
    assert {each["name"]: each["mountPath"] for each in container["volumeMounts"]} == mounts("node")
    assert pod["securityContext"]["runAsUser"] == USER
    assert "--ready" not in container["livenessProbe"]["exec"]["command"] + container["startupProbe"]["exec"]["command"]


def test_containers_get_as_much_time_for_a_stop_as_a_unit_of_systemd():
    assert int(SERVICES["node"]["stop_grace_period"].removesuffix("s")) >= stop_s()
    assert OBJECTS["StatefulSet"]["spec"]["template"]["spec"]["terminationGracePeriodSeconds"] >= stop_s()
