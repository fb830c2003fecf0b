"""``config/docker/`` under a real Docker engine. It can pull no image, so a Debian with Python stands in for the base image."""

import json
import re

import pytest

from tests.compatibility.released_versions import LATEST
from tests.engines.box import ONLY_IN_SOAK, box_with
from tests.support.manual import ROOT

pytestmark = ONLY_IN_SOAK
BLOCKS = re.findall(
    r"^```console\n(.*?)^```$", (ROOT / "zraft/docs/operate/containers.md").read_text(), re.DOTALL | re.MULTILINE
)
BASE_IMAGE = r"""
mkdir -p /tmp/more/etc
cp -r /shared/wheels /tmp/more/
printf '[global]\nno-index = true\nfind-links = /wheels\n' > /tmp/more/etc/pip.conf
name=$(awk '$1 == "FROM" { print $2; exit }' /shared/new/config/docker/Dockerfile)
tar -c -C /base . -C /tmp/more ./wheels ./etc/pip.conf |
  docker import --change 'ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin' --change 'ENV LANG=C.UTF-8' - "$name"
"""
CURL = "curl --silent --max-time 10 --write-out ' code=%{http_code}' http://127.0.0.1:2379"


class Project:
    """The directory ``config/docker`` of a clone."""

    def __init__(self, box, clone="new"):
        self.box, self._enter = box, f"cd /shared/{clone}/config/docker\n"
        self.path = box.shared / clone / "config" / "docker"

    def run(self, script, within_s=600):
        return self.box.run(self._enter + script, within_s)

    def until(self, script, text=""):
        return self.box.until(self._enter + script, text)

    def zraft(self, words):
        return self.run(f"docker compose run --rm -T --no-deps secret zraft {words}")

    def has_voters(self, count):
        return self.until("docker compose exec node zraft status --check", f"{count} of {count} nodes up")

    def leader(self, count=3):
        return next(line.split()[-1] for line in self.has_voters(count).splitlines() if line.split()[1] == "leader")

    def replicas(self):
        return self.run("docker compose ps --quiet node").split()


@pytest.fixture(scope="module")
def engine():
    with box_with(
        "docker.io", "docker-cli", "docker-compose", "docker-buildx", "iptables", "curl", "etcd-client"
    ) as box:
        box.add_clone("new")
        box.add_clone("old", LATEST)
        # Unknown names go to the engine's own bridge, where nothing answers.
        daemon = box.start("exec dockerd --data-root /shared/docker --dns 172.17.0.1")
        if box.attempt("for _ in $(seq 60); do docker info && exit; sleep 1; done; false").returncode:
            pytest.skip(f"NO ENGINE: {(box.shared / 'daemons.log').read_text()[-500:]}")
        box.run(BASE_IMAGE)
        Project(box).run("docker compose build")
        yield box
    daemon.wait()


@pytest.fixture
def project(engine):
    made = Project(engine)
    yield made
    made.run("rm -f compose.override.yaml; docker compose down --volumes --remove-orphans --timeout 1")


def printed(block):
    return "\n".join(line.removeprefix("$ ") for line in block.splitlines())


def test_compose_tour_moves_the_script_and_the_formation(project):
    said = project.run(printed(BLOCKS[-1]) + '\necho "paused $leader"')
    jobs = sorted(
        {(int(token), host) for host, token in re.findall(r"job runs on (\w+), with the fencing token (\d+)", said)}
    )
    assert said.split()[-1] == jobs[-2][1] != jobs[-1][1]
    (positions,) = re.findall(r'"data":(\[\{"node".*?\}\])', said)[-1:]
    assert len(places := [each["position"] for each in json.loads(positions)]) == 5 and [5, 0] in places


def test_compose_examples_run_as_printed(project):
    first, scripts, application, backup = map(printed, BLOCKS[:-1])
    listed = project.run(first)
    assert [replica[:12] in listed for replica in project.replicas()] == [True] * 3
    assert "follows, for the reason startup" in project.run(scripts)
    assert project.run(application).split()[-1] == "blue"
    saving, restoring = backup.split("\n", 1)
    project.run(saving)
    project.zraft("kv put greeting changed")
    assert project.box.attempt("cd /shared/new/config/docker; ./restore compose.yaml").returncode
    assert project.zraft("kv get greeting").split()[-1] == "changed"
    said = project.run(restoring)
    assert said.split()[-1] == "hello"
    project.until(f"{CURL}/readyz", "code=200")
    (renewal,) = re.findall(r'"command": "(zraft key create app .*)"', said)
    assert project.run(re.sub(r"zraft key create .* -(?= \|)", renewal, application)).split()[-1] == "blue"


def test_compose_gateway_has_the_role_of_its_variable_and_a_quiet_start(project):
    write, read = f"{CURL}/kv/a -X PUT -d 1", f"{CURL}/kv/a"
    project.run("docker compose up --detach --wait")
    assert "code=200" in project.run(f"{CURL}/nodes/position")
    assert not re.findall("WARNING.*|ERROR.*|Traceback", project.run("docker compose logs"))
    assert "is healthy" in project.run("etcdctl endpoint status && etcdctl endpoint health")
    project.run(
        """docker compose exec node python -c 'import urllib.request as r; r.urlopen("http://gateway:2379/nodes")'"""
    )
    for _ in range(2):
        assert "code=403" in project.run(write) and "code=403" in project.run(read)
        project.run("GATEWAY_ROLE=write docker compose up --detach --wait")
        assert "code=20" in project.run(write)
        project.run("docker compose up --detach --wait")
        assert re.findall(r"^gateway +(\w+)", project.zraft("key list"), re.MULTILINE) == ["monitor"]


def test_compose_page_comes_up_without_a_majority(project):
    assert project.run("docker compose up --detach --scale node=1", 60)
    assert "there is no /etc/zraft/gateway/key.yaml yet" in project.until(f"{CURL}/", "code=200")
    assert "have no cluster yet" in project.run("docker compose logs key")
    project.run("docker compose up --detach --wait; docker compose down")
    project.run("docker compose up --detach --scale node=1", 60)
    # A node that has stored its commit index knows the gateway's key without a majority.
    project.until(f"({CURL}/live --max-time 3 || true) | grep -E 'NO LEADER|has no majority'")
    project.run("docker compose up --detach")
    project.until(f"{CURL}/readyz", "code=200")


def test_compose_names_a_refused_script_and_what_to_set(project):
    text = (project.path / "scripts.yaml").read_text()
    (project.path / "compose.override.yaml").write_text(re.sub(".*CHECK_PERMISSIONS.*\n", "", text))
    assert '"node" failed to start' in project.run("docker compose up --detach", 90)
    log = project.run("docker compose logs node")
    assert "hooks.check_permissions" in log and "sudo" not in log
    project.until(f"{CURL}/", "zraft is waiting")


def test_compose_leader_is_named_while_paused_and_scripts_never_overlap(project):
    project.run("install -d -m 777 /shared/out")
    script = """[/bin/sh, -c, 'while :; do echo $ZRAFT_TERM >> /out/terms; sleep 0.05; done']"""
    (project.path / "node.yaml").write_text(f"hooks: {{leader: {{run: {script}}}}}\n")
    mounts = "[/shared/out:/out, ./node.yaml:/node.yaml:ro]"
    override = (
        f"services: {{node: {{read_only: true, environment: {{ZRAFT_CONFIG: /node.yaml}}, volumes: {mounts}}}}}\n"
    )
    (project.path / "compose.override.yaml").write_text(override)
    project.run("docker compose up --detach --wait --scale node=5")
    terms = project.box.shared / "out" / "terms"
    for away, back in (("kill", "start"), ("stop", "start"), ("pause", "unpause")):
        leader, before = project.leader(5), project.until("tail -n 1 /shared/out/terms").strip()
        project.run(f"docker {away} {leader}", 10)
        project.until(f'[ "$(tail -n 1 /shared/out/terms)" -gt {before} ]')
        if away == "pause":  # A paused script writes once more when it goes on; for that there are fencing tokens.
            assert re.search(rf"{leader} \(\w+\) is unreachable", project.zraft("status"))
            assert leader in project.zraft("member list") and leader in project.run(f"{CURL}/live --max-time 3 || true")
            seen = [*map(int, terms.read_text().split())]
            assert seen == sorted(seen) and len({*seen}) >= 4
        project.run(f"docker {back} {leader}")
    project.has_voters(5)
    assert "cannot write the log" not in project.run("docker compose logs node")
    project.zraft("verify")


def fingerprints(project):
    found = set(re.findall(r'"secrets": \[\s*"(\w+)"', project.zraft("status --json")))
    assert found
    return found


def test_compose_secret_changes_in_three_rounds(project):
    project.run("docker compose up --detach --wait")
    project.has_voters(3)
    before = fingerprints(project)
    for step in ("add", "switch", "drop"):
        assert "copy it to all" not in project.run(f"docker compose run --rm secret zraft secret {step}")
        for replica in project.replicas():
            project.run(f"docker restart {replica}; docker exec {replica} zraft health --ready --timeout 60")
        if step == "add":
            project.run("docker compose run --rm --no-deps key")
    project.has_voters(3)
    assert before.isdisjoint(fingerprints(project))
    project.until(f"{CURL}/readyz", "code=200")


def test_compose_volumes_of_the_last_release_come_up_with_data_and_secret(project):
    old = Project(project.box, "old")
    old.run("docker compose up --detach --build; docker compose exec node zraft kv put greeting hello")
    secrets = fingerprints(old)
    keys = old.zraft("key list").split()[-1]
    old.run("docker compose down")
    project.run("docker compose up --detach --build --wait")
    found = [project.zraft(words).split()[-1] for words in ("kv get greeting", "key list")]
    assert found == ["hello", keys] and fingerprints(project) == secrets
    project.until(f"{CURL}/nodes/position", "code=200")


def test_deployment_of_a_pair_leaves_only_the_project_of_the_new_release(engine):
    page = (ROOT / "zraft/docs/jobs/deploy.md").read_text()
    give, deploy, _ = re.findall(r"^```text\n(.*?)^```$", page, re.DOTALL | re.MULTILINE)
    image = re.search(r"^FROM (\S+)", (ROOT / "config/docker/Dockerfile").read_text(), re.MULTILINE)[1]
    service = {"image": image, "command": "sleep 600", "network_mode": "none", "stop_signal": "SIGKILL"}
    for name in "12":
        (release := engine.shared / "app/releases" / name).mkdir(parents=True)
        (release / "compose.yaml").write_text(json.dumps({"services": {"app": service}}))
    engine.run("cp -r /shared/new /tmp/source; python -m venv /opt/zraft")
    engine.run("/opt/zraft/bin/pip install --no-index --find-links /shared/wheels /tmp/source")
    enter = "cd /shared/app; PATH=$PATH:/opt/zraft/bin\n"
    # One node: the nodes of a real cluster do not share an engine.
    engine.run(f"{enter}ln -s releases/1 current; zraft cluster up --nodes 1 --detach\n{give}")
    assert engine.run("docker compose ls --quiet").split() == ["1"]
    engine.run(enter + deploy)
    assert engine.run("docker compose ls --quiet").split() == ["2"]
    engine.run(f"{enter}ln -sfn releases/1 current && zraft job stop && zraft job start")
    assert engine.run("docker compose ls --quiet").split() == ["1"]
    engine.run(f"{enter}zraft cluster down")
