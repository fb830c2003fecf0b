"""The files for Docker and Kubernetes, as far as they can be tested without a container engine."""

import json
import os
import re
import shlex
import shutil
import stat
import subprocess
import sys
from pathlib import Path
from urllib.request import urlopen

import pytest
import yaml

from tests.awaiting import PATIENCE_S, eventually
from tests.manual import ROOT
from zraft import __version__, config
from zraft.cli.service import unit_text

DOCKER = ROOT / "config" / "docker"
COMPOSE = shutil.which("docker-compose", path=f"{Path(sys.executable).parent}:{os.environ['PATH']}")
SERVICES = yaml.safe_load((DOCKER / "compose.yaml").read_text())["services"]
OBJECTS = {each["kind"]: each for each in yaml.safe_load_all((ROOT / "config" / "kubernetes.yaml").read_text())}
STEPS = [
    line.split(maxsplit=1)
    for line in (DOCKER / "Dockerfile").read_text().replace("\\\n", "").splitlines()
    if line and not line.startswith("#")
]
USER = next(int(rest.partition(":")[0]) for step, rest in STEPS if step == "USER")


def moved(text, root):
    """Return `text` with its absolute paths inside `root`."""
    return re.sub(r"(?<![^\s=])/(?=[a-z])", f"{root}/", text)


def mounts(service):
    return {each.split(":")[0]: each.split(":")[1] for each in SERVICES[service]["volumes"]}


def get(url):
    try:
        with urlopen(url, timeout=10) as answer:
            return answer.read().decode()
    except OSError:
        return ""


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


def test_gateway_has_not_the_secret():
    assert mounts("gateway").keys().isdisjoint(mounts("node"))


@pytest.mark.processes
def test_commands_of_compose_lead_to_the_live_page_also_a_second_time(name):
    """The rig gives the name and its port; the volumes are directories."""
    for service in SERVICES:
        for path in mounts(service).values():
            Path(moved(path, name.place)).mkdir(parents=True, exist_ok=True)

    def variables(service):
        given = SERVICES[service].get("environment", {})
        own = {key: moved(value, name.place) for key, value in given.items() if key != "ZRAFT_DISCOVERY_DNS"}
        return own | ({} if given else {"ZRAFT_DISCOVERY_DNS": "", "ZRAFT_DISCOVERY_PORT": ""})

    def words(service):
        program, *rest = SERVICES[service]["command"]
        assert program == "zraft"
        return [moved(word, name.place).replace("0.0.0.0:2379", "127.0.0.1:0") for word in rest]

    def up(*hosts):
        name.has()
        name.run(*words("secret"), **variables("secret"))
        key = name.start(*words("key"), output="key", **variables("key"))
        nodes = [name.start_replica(host, **variables("node")) for host in hosts]
        name.has(*hosts)
        assert key.wait(PATIENCE_S) == 0, name.said("key")
        output = f"gateway{hosts[0]}"
        gateway = name.start(*words("gateway"), output=output, **variables("gateway"))
        name.says(output, "gateway: http://")
        url = re.search(r"gateway: (\S+)", name.said(output))[1]
        eventually(lambda: f"the gateway is ready: {name.said(output)}", lambda: get(f"{url}/readyz") == "ok")
        assert "<title>" in get(url)
        with urlopen(f"{url}/live", timeout=PATIENCE_S) as stream:
            assert any(b'"leader"' in line for line in stream)
        for each in (gateway, *nodes):
            each.terminate()
        assert [each.wait(PATIENCE_S) for each in (gateway, *nodes)] == [0] * 4
        return {path: path.read_bytes() for path in (name.place / "etc").rglob("*") if path.is_file()}

    assert "--insecure" in words("gateway"), "on 0.0.0.0 it would not start otherwise"
    assert words("node") == ["node", "run"]
    assert up(1, 2, 3) == up(4, 5, 6), "secret and key stay"


def send_context(target):
    """Copy what the builder gets."""
    rules = [line for line in (DOCKER / "Dockerfile.dockerignore").read_text().splitlines() if line[0] != "#"]
    assert (rules[0], rules[-1]) == ("*", "**/__pycache__")
    for rule in rules[1:-1]:
        assert rule.startswith("!")
        copy(ROOT / rule[1:], target / rule[1:])


def copy(source, target):
    target.parent.mkdir(parents=True, exist_ok=True)
    if source.is_dir():
        shutil.copytree(source, target, symlinks=True, ignore=shutil.ignore_patterns("__pycache__"))
    else:
        shutil.copy(source, target)


class Build:
    """Carries out the steps of a Dockerfile. Each stage begins with an empty directory at `root`, and this machine's programs."""

    def __init__(self, place):
        self.place, self.root = place, place / "root"
        self.stage = ""
        self.variables = {key: value for key, value in os.environ.items() if not key.startswith(("ZRAFT_", "PYTHON"))}
        self.variables["PATH"] = f"{place}/bin:/usr/sbin:/usr/bin:/sbin:/bin"
        self.variables["PIP_COMPILE"] = "false"  # It takes seconds.
        send_context(place / "context")
        programs = {"python": shlex.quote(sys._base_executable)}
        programs |= {
            name: f"{shutil.which(name, path='/usr/sbin')} --prefix {self.root}" for name in ("groupadd", "useradd")
        }
        (place / "bin").mkdir()
        for name, command in programs.items():
            (place / "bin" / name).write_text(f'#!/bin/sh\nexec {command} "$@"\n')
            (place / "bin" / name).chmod(0o755)

    def step(self, step, rest):
        match step, rest.split():
            case "FROM", [_, *named]:
                if self.stage:
                    self.root.rename(self.place / self.stage)
                self.stage, self.directory = named[-1] if named else "last", self.root
                (self.root / "etc").mkdir(parents=True)
                for file in ("passwd", "group", "shadow", "gshadow"):
                    (self.root / "etc" / file).touch()
            case "WORKDIR", [path]:
                self.directory = Path(moved(path, self.root))
                self.directory.mkdir(parents=True, exist_ok=True)
            case "COPY", [stage, source, target] if stage.startswith("--from="):
                copy(Path(moved(source, self.place / stage.removeprefix("--from="))), Path(moved(target, self.root)))
            case "COPY", [*sources, target]:
                for source in sources:
                    into = self.directory / target / (Path(source).name if target.endswith("/") else "")
                    copy(self.place / "context" / source, into)
            case "RUN", _:
                self.run(moved(rest, self.root))
            case "ENV", [setting]:
                key, _, value = moved(setting, self.root).partition("=")
                self.variables[key] = value.replace(f"${key}", self.variables.get(key, ""))
            case _:
                assert step in ("USER", "EXPOSE", "CMD")

    def run(self, line):
        done = subprocess.run(line, shell=True, cwd=self.directory, env=self.variables, capture_output=True, text=True, check=False)  # fmt: skip
        assert done.returncode == 0, (line, done.stdout, done.stderr)
        return done.stdout


@pytest.mark.processes
@pytest.mark.skipif(
    os.geteuid() != 0 or not os.path.exists("/usr/sbin/useradd"), reason="NOT ROOT, so the Dockerfile is not tested"
)
def test_steps_of_the_dockerfile_run_in_a_clean_directory(tmp_path):
    """They install the dependencies with pip."""
    build = Build(tmp_path)
    for step, rest in STEPS:
        build.step(step, rest)
    shutil.rmtree(tmp_path / "build")
    shutil.rmtree(tmp_path / "context")
    assert build.run("zraft --version") == f"zraft {__version__}\n"
    assert "discovery:" in build.run("zraft help configuration")
    assert build.run("echo password | zraft gateway --hash-password").startswith("scrypt$")
    assert USER != 0
    for path in (build.directory, *(moved(path, build.root) for each in SERVICES for path in mounts(each).values())):
        assert (os.stat(path).st_uid, stat.S_IMODE(os.stat(path).st_mode)) == (USER, 0o700), path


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
