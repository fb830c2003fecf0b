"""Records the interface and the data of a release, which the tests here then hold every later version to.

    python -m tests.compatibility.record            the code of this checkout
    python -m tests.compatibility.record COMMIT     that of a commit

It records the data in three ways:

* ``data-VERSION.tar.xz`` is the newest such archive, after the release has opened it, written to it and saved a
  snapshot. So it holds files of all versions before it, as the directories of an old cluster do.
* ``full-VERSION.tar.xz`` has all kinds of data that the release can store; see `record_full.py`.
* ``replays.json`` gets the checksums of the release's feature level, if that is new; see `replays.py`.
"""

import argparse
import json
import lzma
import subprocess
import sys
import tarfile
from pathlib import Path

from tests.compatibility.archives import HERE, version_of
from tests.compatibility.interface_record import RECORD, extend
from tests.compatibility.record_full import record_full
from tests.compatibility.released_versions import unpack, unpack_data
from tests.compatibility.replays import record_replay
from tests.support.cluster_rig import Cluster, temporary_cluster
from tests.support.sandbox import ROOT

KEPT = ("cluster.yaml", "backup.snap", "data")


def record_data(cluster: Cluster, before: Path, archive: Path) -> None:
    """Run the cluster of the archive `before`, and pack what it leaves."""
    unpack_data(before, cluster.directory)
    cluster.run("cluster", "up", "--detach")
    cluster.remember()
    cluster.run("kv", "put", "last", archive.name)
    (cluster.directory / "backup.snap").unlink()
    cluster.run("snapshot", "save", str(cluster.directory / "backup.snap"))
    cluster.stop_and_check(3)
    with tarfile.open(archive, "x:xz", preset=9 | lzma.PRESET_EXTREME) as files:
        for name in KEPT:
            files.add(cluster.directory / name, name)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("commit", nargs="?")
    commit = parser.parse_args().commit
    with temporary_cluster("zr") as cluster:
        code = unpack(commit, cluster.place / "code", "tests/compatibility") if commit else ROOT
        cluster.environment["PYTHONPATH"] = str(code)
        version = cluster.run("--version").stdout.split()[-1]
        command = [sys.executable, str(code / "tests" / "compatibility" / "interface.py")]
        if extend(RECORD, json.loads(subprocess.check_output(command, env=cluster.environment))):
            print(f"wrote {RECORD}")
        archive = HERE / f"data-{version}.tar.xz"
        if not archive.exists():  # What is recorded stays as it is.
            older = [each for each in HERE.glob("data-*.tar.xz") if version_of(each) < version_of(archive)]
            record_data(cluster, max(older, key=version_of), archive)
            print(f"wrote {archive}")
        record_full(code)
        record_replay(code)


if __name__ == "__main__":
    main()
