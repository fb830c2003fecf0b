"""Records ``full-VERSION.tar.xz``: a project in which three nodes of a release have stored all kinds of data.

    python -m tests.compatibility.record_full COMMIT

`record.py` does this for each new release. Beside the run directory, the archive has a backup, and ``values.json``
with what the release itself has read back. The commands of 0.8 to 0.12 need typer<0.29.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from tests.compatibility import contents
from tests.compatibility.archives import HERE, pack_project, version_of
from tests.compatibility.released_versions import unpack
from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster, temporary_cluster
from tests.support.executables import write_script
from tests.support.sandbox import ROOT, sandbox

JOB = 'echo "$ZRAFT_NODE" >> "$(dirname "$0")/ran"\nexec sleep 1000'
COMMAND_JOBS = (0, 15)
"""The first release with ``-- CMD``."""


def use_release(cluster: Cluster, code: Path) -> str:
    """Make the next commands and programs run `code`; return its version."""
    cluster.environment |= {
        "PYTHONPATH": os.pathsep.join(map(str, (code, cluster.directory, ROOT))),
        "PATH": os.defpath,  # It is saved with a job.
        "ZRAFT_STORAGE_SEGMENT_BYTES": "65536",
        "ZRAFT_HOOKS_KILL_MARGIN_MS": "5000",  # The host may be busy.
    }
    return cluster.run("--version").stdout.split()[-1]


def record_full(code: Path) -> None:
    """Record the archive of the release in `code`, unless it exists."""
    with temporary_cluster("zr") as cluster:
        archive = HERE / f"full-{use_release(cluster, code)}.tar.xz"
        if archive.exists():
            return
        _configure(cluster, version_of(archive))
        cluster.run("cluster", "up", "--detach")
        run_contents(cluster, "write", "snapshot")
        cluster.run("cluster", "down")
        _take_snapshots(cluster)

        snapshots = _snapshots(cluster)
        cluster.run("cluster", "up", "--detach")
        run_contents(cluster, "write", "log")
        (cluster.place / "values.json").write_text(run_contents(cluster, "read"))
        cluster.run("snapshot", "save", "backup.snap")
        cluster.run("cluster", "down")
        assert _snapshots(cluster) == snapshots, "the second part must be only in the log"

        (cluster.place / "ran").unlink()
        pack_project(cluster.place, code, archive)
        print(f"wrote {archive}")


def run_contents(cluster: Cluster, *words: str) -> str:
    """Run `contents.py` with the release; return what it prints."""
    command = [sys.executable, "-m", contents.__name__, *words]
    return subprocess.check_output(command, cwd=cluster.place, env=cluster.environment, text=True)


def _configure(cluster: Cluster, version: contents.Version) -> None:
    """Make a run directory with a saved job and the user's machines."""
    write_script(cluster.place / "job.sh", JOB)
    job = ["--", "sh", "job.sh"] if version >= COMMAND_JOBS else ["--leader-script", "./job.sh"]
    cluster.run("cluster", "up", "--nodes", "3", "--detach", *job)
    eventually("the job runs", (cluster.place / "ran").exists)
    cluster.run("cluster", "down")
    lines = ["machines:", '  tally: "tally:Tally"']
    shutil.copy(HERE / "tally.py", cluster.directory)
    if version >= contents.CLASSES:
        lines.append('  agenda: "agenda:Agenda"')
        shutil.copy(HERE / "agenda.py", cluster.directory)
    with cluster.file.open("a") as file:
        print(*lines, sep="\n", file=file)


def _take_snapshots(cluster: Cluster) -> None:
    """Write until each node has a snapshot of all that was written before."""

    def has_snapshots() -> bool:
        cluster.run("kv", "put", "filler", "x" * 30_000)
        return len({file.parents[1] for file in _snapshots(cluster)}) == 3

    assert not _snapshots(cluster)
    cluster.run("cluster", "up", "--detach", ZRAFT_STORAGE_SNAPSHOT_BYTES="65536")
    eventually("all nodes have a snapshot", has_snapshots)
    cluster.run("kv", "delete", "filler")
    cluster.run("cluster", "down")


def _snapshots(cluster: Cluster) -> set[Path]:
    return {*cluster.directory.glob("data/*/snapshots/*.snap")}


if __name__ == "__main__":
    with sandbox("zr") as place:
        record_full(unpack(sys.argv[1], place))
