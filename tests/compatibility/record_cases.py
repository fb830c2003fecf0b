"""Records ``CASE-VERSION.tar.xz``: a project that an old release has left in a state that needs special care.

    python -m tests.compatibility.record_cases CASE COMMIT

Each case names the commits of its archives. A new release needs none of these.
"""

import os
import shutil
import signal
import subprocess
import sys

from tests.compatibility.archives import HERE, pack_project
from tests.compatibility.record_full import JOB, use_release
from tests.compatibility.released_versions import unpack
from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster, temporary_cluster
from tests.support.executables import write_script
from tests.support.sandbox import ZRAFT, sandbox
from zraft import Client
from zraft.client.transactions import Put
from zraft.machines.kv.commands import Field, Range

BLOG = """
import dataclasses, time, zraft
from datetime import datetime

@dataclasses.dataclass
class Post:
    created: datetime = datetime.now()

class Blog(zraft.Replicated):
    opened: float = time.time()
    posts: list[Post] = []

    @zraft.command
    def add(self, post: Post) -> tuple[float, Post]:
        self.posts.append(post)
        return self.opened, self.posts[0]
"""
BOOK_AND_LOCALIZE = """
import agenda, zraft
with zraft.Client(".zraft/cluster.yaml", timeout_s=30) as client:
    proxy = client.machine(agenda.Agenda)
    for number in range(6):
        proxy.book(agenda.meeting(number, 0))
    proxy.localize()
"""


def saved_command(cluster: Cluster) -> None:
    """Save a job that depends on its working directory. Commits: c8a2dc96 (0.14) and fb83b18f (0.15)."""
    write_script(cluster.place / "job.sh", JOB)
    cluster.run("cluster", "up", "--nodes", "1", "--detach", "--leader-script", "sh job.sh")
    eventually("the job runs", (cluster.place / "ran").exists)
    cluster.run("cluster", "down")
    for name in ("job.sh", "ran"):  # A test brings its own job.
        (cluster.place / name).unlink()


def varying_default(cluster: Cluster) -> None:
    """Call a class whose defaults differ at each import, and keep the answer. Commit: 2cbaa31a (0.12)."""
    (cluster.place / "blog.py").write_text(BLOG)
    cluster.run("cluster", "up", "--detach", "--nodes", "1", "--machine", "blog:Blog")
    (cluster.place / "answer").write_text(cluster.run("machine", "call", "blog", "add", "post={}").stdout)
    cluster.run("cluster", "down")


def lost_zone(cluster: Cluster) -> None:
    """Leave a time's zone in the log of n1, while the snapshots of n2 and n3 have lost it. Commit: 333c29ca (0.10)."""

    def has_snapshots() -> bool:
        cluster.run("kv", "put", "filler", "x" * 30_000)
        return {file.parents[1].name for file in cluster.directory.glob("data/*/snapshots/*.snap")} == {"n2", "n3"}

    cluster.run("cluster", "up", "--detach", "--nodes", "3")
    cluster.run("cluster", "down")
    shutil.copy(HERE / "agenda.py", cluster.directory)
    cluster.file.write_text(cluster.file.read_text() + 'machines: {agenda: "agenda:Agenda"}\n')
    nodes = [
        subprocess.Popen(
            [*ZRAFT, "node", "run", "--id", node, "--config", cluster.file],
            cwd=cluster.place,
            env=cluster.environment | {"ZRAFT_STORAGE_SNAPSHOT_BYTES": str(snapshot_bytes)},
        )
        for node, snapshot_bytes in (("n1", 1 << 30), ("n2", 65_536), ("n3", 65_536))
    ]
    subprocess.run([sys.executable, "-c", BOOK_AND_LOCALIZE], cwd=cluster.place, env=cluster.environment, check=True)
    eventually("n2 and n3 have a snapshot", has_snapshots)
    for node in nodes:
        node.terminate()
    assert [node.wait(30) for node in nodes] == [0, 0, 0]


def hanging_entry(cluster: Cluster) -> None:
    """Kill a node while it applies one entry with 500 costly transactions. Commit: 235df60 (0.3)."""
    cluster.run("cluster", "up", "--detach", "--nodes", "1")
    heavy = [Range(b"jobs/", b"jobs0", limit=1, order=Field.CREATED)] * 2
    pid = cluster.status()["n1"]["pid"]
    with Client(cluster.file, timeout_s=60) as client:
        for future in client.kv.submit_puts((f"jobs/{number:05}", b"") for number in range(10_000)):
            future.result()
        os.kill(pid, signal.SIGSTOP)  # So that all of them wait behind this put, and form one batch.
        first = client.kv.submit_put("first", b"")
        eventually("it is sent", first.running)
        for number in range(500):
            client.kv.submit_transaction(then=[Put(f"w/{number}"), *heavy])
        os.kill(pid, signal.SIGCONT)
        first.result()
        eventually("the node hangs", lambda: client.status()["n1"] is None)
        cluster.destroy()


CASES = {case.__name__.replace("_", "-"): case for case in (saved_command, varying_default, lost_zone, hanging_entry)}


def main(case: str, commit: str) -> None:
    with sandbox("zr") as code, temporary_cluster("zr") as cluster:
        archive = HERE / f"{case}-{use_release(cluster, unpack(commit, code))}.tar.xz"
        CASES[case](cluster)
        pack_project(cluster.place, code, archive)
        print(f"wrote {archive}")


if __name__ == "__main__":
    main(*sys.argv[1:])
