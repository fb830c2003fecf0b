"""``--managed docker:NAME`` under a real Docker engine."""

import pytest

from tests.engines.box import ONLY_IN_SOAK, box_with
from tests.managed.manager_trials import Site, Trials

pytestmark = ONLY_IN_SOAK
INSTALL = """
python -m venv /opt/zraft
/opt/zraft/bin/pip install --no-index -f /shared/wheels /shared/new
ln -s /opt/zraft/bin/zraft /usr/local/bin/
for program in /usr/bin/{sh,sleep,flock,redis-server}; do echo $program; ldd $program | grep -o '/[^ ]*'; done |
  sort -u | (cat; echo /bin/sh) | tar -chP -T - | docker import - small
for node in n1 n2 n3; do
  docker create --name app-$node --network none --stop-timeout 60 --volume /shared/work:/work small /work/service $node
done
zraft cluster up --nodes 3 --detach --cwd . --managed 'docker:app-$ZRAFT_NODE'
"""
FLAG = "--managed 'docker:other-$ZRAFT_NODE'"


class DockerSite(Site):
    def __init__(self, box):
        (box.shared / "work").mkdir()
        super().__init__(box.shared / "work")
        self.box, self.engine = box, None

    def start_engine(self):
        self.engine = self.box.start("exec dockerd --data-root /shared/docker --bridge none --iptables=false")
        self.box.until("docker info")

    def run(self, commands):
        return self.box.run(f"cd /shared/work\n{commands}")

    def pid(self, node):
        return int(self.run(f"docker inspect --format '{{{{.State.Pid}}}}' app-{node}"))

    def start_job(self, *, restarts):
        """Only the running container gets a restart policy, since a standby with one is unfit."""
        self.run("docker update --restart no app-n1 app-n2 app-n3")
        node = self.start_and_await_health()
        if restarts:
            self.run(f"docker update --restart on-failure app-{node}")
        return node


@pytest.fixture(scope="module")
def site():
    with box_with("docker.io", "docker-cli", "iptables", "redis-server") as box:
        box.add_clone("new")
        made = DockerSite(box)
        made.start_engine()
        made.run(INSTALL)
        made.settled()
        yield made
    made.engine.wait()


class TestDocker(Trials):
    @pytest.mark.parametrize(
        ("options", "fix"),
        [
            ("--restart always", "docker update --restart no other-n1"),
            ("--restart unless-stopped", "docker update --restart no other-n1"),
            ("--restart on-failure:3", "docker update --restart no other-n1"),
            ("--rm", "without --rm"),
        ],
    )
    def test_unusable_container_is_refused(self, site, options, fix):
        site.run(f"docker create --name other-n1 {options} small sleep 600")
        said = site.refusal(FLAG)
        site.run("docker rm other-n1")
        assert fix in said

    def test_unknown_name_is_refused(self, site):
        assert "has no container other-n1" in site.refusal(FLAG)

    def test_user_without_rights_is_refused(self, site):
        said = site.run("""
            shim=$(find /opt/zraft/lib -name zraft-managed)
            cd /
            setpriv --reuid 1000 --regid 1000 --clear-groups env _ZRAFT_PYTHON=/opt/zraft/bin/python \\
              sh $shim check docker:app-n1 n1 || true
        """)
        assert "add it to the group docker" in said

    def test_paused_container_is_stopped(self, site):
        old = site.begin("stubborn")
        site.after(f"docker pause app-{old}; echo plain > kind; zraft cluster kill {old}")

    def test_job_is_back_after_a_restart_of_the_engine(self, site):
        """The engine also starts a stopped container with ``on-failure``, which is why that policy is refused."""
        site.begin("plain")
        site.run("docker run --detach --name eager --restart on-failure small sleep 600; docker stop -t 0 eager")
        site.run("kill $(cat /run/docker.pid)")
        site.engine.wait()
        site.start_engine()
        site.settled(after_starts=1)
        assert site.run("docker inspect --format '{{.State.Running}}' eager") == "true\n"
