"""The manifest at a real API server, with the real controllers. No pod runs: the test marks them ready, and counts the voters."""

import json
import os
import re
import shutil
import subprocess
import time
from contextlib import ExitStack
from threading import Event, Thread

import pytest

from tests.engines.box import ONLY_IN_SOAK, WAIT_S
from tests.etcd.etcd_rig import served
from tests.gateway.certificates import authority
from tests.support.awaiting import eventually
from tests.support.manual import ROOT
from tests.support.ports import free_port

PROGRAMS = ("kube-apiserver", "kube-controller-manager", "kubectl")
pytestmark = [
    *ONLY_IN_SOAK,
    pytest.mark.skipif(
        not all(map(shutil.which, PROGRAMS)),
        reason="NO KUBERNETES: conda-forge has kubernetes-server and kubernetes-client",
    ),
]
BLOCKS = re.findall(
    r"^```sh\n(.*?)^```$", (ROOT / "zraft/docs/operate/containers.md").read_text(), re.DOTALL | re.MULTILINE
)
(SCALE,), (UPDATE,) = ([each for each in BLOCKS if text in each] for text in ("kubectl scale", "kubectl set image"))
START_S = 1.5
"""How long a pod takes to get ready."""


class Cluster:
    def __init__(self, place, store, ending):
        port, self.place = free_port(), authority(place, "api")
        self._variables = os.environ | {"KUBECONFIG": str(place / "kubeconfig"), "HOME": str(place)}
        (place / "tokens").write_text('secret,admin,1,"system:masters"\n')
        self.run(
            f"kubectl config set-cluster c --server https://127.0.0.1:{port} --certificate-authority {place}/ca.crt\n"
            "kubectl config set-credentials u --token secret\n"
            "kubectl config set-context x --cluster c --user u --namespace prod; kubectl config use-context x"
        )
        self._start(
            ending,
            f"kube-apiserver --etcd-servers=http://{store} --bind-address=127.0.0.1 --secure-port={port}"
            " --advertise-address=127.0.0.1 --endpoint-reconciler-type=none --service-cluster-ip-range=10.96.0.0/24"
            " --tls-cert-file=api.crt --tls-private-key-file=api.key --token-auth-file=tokens --service-account-issuer=test"
            " --service-account-key-file=api.key --service-account-signing-key-file=api.key",
        )
        eventually("the API server is ready", lambda: not self.attempt("kubectl get --raw /readyz").returncode, WAIT_S)
        self._start(ending, "kube-controller-manager --kubeconfig=kubeconfig --secure-port=0 --leader-elect=false")
        modes = " ".join(f"pod-security.kubernetes.io/{mode}=restricted" for mode in ("enforce", "warn"))
        self.run(f"kubectl create namespace prod; kubectl label namespace prod {modes}")

    def _start(self, ending, line):
        with (self.place / "log").open("ab") as log:
            process = ending.enter_context(subprocess.Popen(line.split(), cwd=self.place, stdout=log, stderr=log))
        ending.callback(process.kill)

    def attempt(self, script):
        return subprocess.run(
            ["sh", "-ec", script], cwd=ROOT, env=self._variables, capture_output=True, text=True, check=False
        )

    def run(self, script):
        done = self.attempt(script)
        assert done.returncode == 0 and "Warning" not in done.stderr, done
        return done.stdout

    def pods(self, name="zraft"):
        found = json.loads(self.run(f"kubectl get pods --selector app.kubernetes.io/name={name} --output json"))
        return {each["metadata"]["name"]: each for each in found["items"]}


class Kubelet(Thread):
    """Starts each pod, and notes the fewest voters that were up beyond half of all."""

    def __init__(self, cluster):
        super().__init__()
        self._cluster, self.ended, self.broken = cluster, Event(), set()
        self.voters, self.up, self.margin, self._since, self._told = set(), set(), 99, {}, {}

    def run(self):
        while not self.ended.wait(0.05):
            up = set()
            for name, pod in self._cluster.pods().items():
                uid, image = pod["metadata"]["uid"], pod["spec"]["containers"][0]["image"]
                is_ready = time.monotonic() > self._since.setdefault(uid, time.monotonic()) + START_S
                is_ready &= not {uid, image} & self.broken
                if self._told.get(uid) != is_ready:
                    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(is_ready)}]}
                    self._cluster.attempt(
                        f"kubectl patch pod {name} --subresource status -p '{json.dumps({'status': status})}'"
                    )
                    self._told[uid] = is_ready
                up |= {name} if is_ready else set()
            if self.voters:
                self.margin = min(self.margin, 2 * len(up & self.voters) - len(self.voters))
            self.up, self.voters = up, self.voters and self.voters | up

    def settle(self, count):
        """Wait until so many pods are up; the leader has then removed the others."""
        wanted = {f"zraft-{each}" for each in range(count)}
        eventually(f"{count} pods are up", lambda: self.up == wanted, WAIT_S)
        self._cluster.run(f"kubectl wait pdb zraft --for jsonpath='{{.status.currentHealthy}}'={count} --timeout 60s")
        self.voters = wanted


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with served(1) as store, ExitStack() as ending:
        made = Cluster(tmp_path_factory.mktemp("kubernetes"), store.all, ending)
        made.run("kubectl apply --filename config/kubernetes.yaml")
        made.kubelet = Kubelet(made)
        made.kubelet.start()
        ending.callback(made.kubelet.join)
        ending.callback(made.kubelet.ended.set)
        yield made


@pytest.fixture
def kubelet(cluster):
    cluster.kubelet.settle(3)
    yield cluster.kubelet
    assert cluster.kubelet.is_alive() and cluster.kubelet.margin > 0, "a majority of the voters was gone"


def images(cluster):
    return {each["spec"]["containers"][0]["image"] for each in cluster.pods().values()}


def test_kubernetes_takes_the_manifest_as_restricted_also_with_its_script(cluster):
    eventually("the gateway has a pod", lambda: cluster.pods("zraft-gateway"), WAIT_S)
    taken_in = "sed 's/# \\(- .*# script\\)$/\\1/' config/kubernetes.yaml"
    assert "/hooks/leader" in cluster.run(f"{taken_in} | kubectl apply --dry-run=server --filename - --output yaml")


def test_kubernetes_steps_to_scale_and_update_keep_a_majority(cluster, kubelet):
    cluster.run(SCALE)
    kubelet.settle(3)
    cluster.run(UPDATE)
    assert images(cluster) == {"zraft:new"}


def test_kubernetes_apply_after_a_scale_up_takes_no_third_pod(cluster, kubelet):
    cluster.run("kubectl scale statefulset zraft --replicas 7")
    kubelet.settle(7)
    for line in ("apply --filename config/kubernetes.yaml", "scale statefulset zraft --replicas 3"):
        assert "remove fewer than half" in cluster.attempt(f"kubectl {line}").stderr
    cluster.run("kubectl scale statefulset zraft --replicas 5")
    kubelet.settle(5)
    cluster.run("sed 's/image: zraft$/image: zraft:applied/' config/kubernetes.yaml | kubectl apply --filename -")
    kubelet.settle(3)


@pytest.mark.parametrize("name", ["zraft-0", "zraft-2"])
def test_kubernetes_update_begins_with_a_broken_pod(cluster, kubelet, name):
    kubelet.broken.add(cluster.pods()[name]["metadata"]["uid"])
    cluster.run(f"kubectl wait pod {name} --for condition=Ready=false")
    assert cluster.run(UPDATE.replace("zraft:new", f"zraft:{name}")).splitlines()[1].startswith(name)
    assert images(cluster) == {f"zraft:{name}"}


def test_kubernetes_update_stops_at_the_first_pod_of_a_broken_image(cluster, kubelet):
    kubelet.broken.add("zraft:broken")
    done = cluster.attempt("export PATIENCE=6\n" + UPDATE.replace("zraft:new", "zraft:broken"))
    assert done.returncode == 1 and "not ready again" in done.stderr and len(images(cluster)) == 2
    cluster.run(UPDATE)
    assert images(cluster) == {"zraft:new"}
