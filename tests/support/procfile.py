"""Runs the Procfile of the checkout under honcho, in a sandbox."""

import json
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import yaml

from tests.support.cluster_rig import Cluster
from tests.support.example import shipped_text
from tests.support.executables import write_script
from tests.support.sandbox import ROOT

PROCFILE = ROOT / "Procfile"
ENDS = ("peer", "client", "events")


def start_honcho(cluster: Cluster, edit: Callable[[Path], None] = lambda place: None) -> None:
    """Run ``honcho start`` in the foreground of `cluster`, after `edit` has changed the example in its directory."""
    cluster.file = cluster.place / "config/cluster.yaml"
    _example(cluster.place)
    edit(cluster.place)
    path = f"{cluster.place}/bin:{cluster.environment['PATH']}"
    cluster.in_foreground([sys.executable, "-m", "honcho", "start"], PATH=path)


def _example(place: Path) -> None:
    """Create the Procfile and the shipped configuration, as JSON, which is easier to edit."""
    shutil.copy(PROCFILE, place / "Procfile")
    (place / "config").mkdir(mode=0o700)
    (place / "config/cluster.yaml").write_text(json.dumps(yaml.safe_load(shipped_text())))
    shutil.copytree(ROOT / "scripts", place / "scripts")
    subprocess.run(["chmod", "-R", "a+w", place / "scripts"], check=True)  # As in a clone with umask 000.
    (place / "bin").mkdir()
    write_script(place / "bin/zraft", f'exec {sys.executable} -m zraft "$@"')
