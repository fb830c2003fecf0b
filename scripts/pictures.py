"""Takes the pictures of the manual from a real cluster:  .venv/bin/python -m scripts.pictures [DIRECTORY].

It needs Chromium. With a directory, it writes the whole page there instead: light and dark, narrow and wide.
"""

import itertools
import sys
from pathlib import Path

from tests.awaiting import eventually
from tests.cluster.cluster_rig import Cluster, temporary_cluster
from tests.gateway.browser import Tab, browsing
from tests.ports import free_ports_in_a_row
from tests.sandbox import ROOT
from zraft import Client, DistDict

IMAGES = ROOT / "zraft" / "docs" / "images"
SCRIPT = '#!/bin/sh\necho "job runs on $ZRAFT_NODE, fencing token $ZRAFT_FENCING_TOKEN"\nexec sleep 3600\n'


def start(clusters: Cluster) -> str:
    """Start five nodes with a leader script and a class; return the URL of a gateway."""
    script, port = clusters.place / "on-leader.sh", free_ports_in_a_row(5)
    script.write_text(SCRIPT)
    script.chmod(0o755)
    jobs = f"{ROOT}/scripts/examples/jobs/jobs.py:Jobs"
    clusters.environment |= {
        "ZRAFT_SUPERVISOR_BACKOFF_LOWER_MS": "30000"
    }  # The killed node stays down for the picture.
    clusters.ready("--nodes", "5", "--http", str(port), "--leader-script", str(script), "--machine", jobs)
    clusters.printed(f"http://127.0.0.1:{port}")
    return f"http://127.0.0.1:{port}/"


def store_examples(client: Client) -> None:
    """Write some keys, and take a lock."""
    client.kv.put("config/colour", b"blue")
    client.kv.put("config/limits", b'{"workers": 8, "retries": 3}')
    DistDict(client, "users/").update(ann={"admin": True, "teams": ["ops"]}, bob={"admin": False, "teams": []})
    client.kv.put("workers/7", b"up", lease=client.lease())
    client.lock("backup").acquire()


def photograph(tab: Tab, name: str, height: int, directory: Path | None) -> None:
    """Write one picture for the manual, or all looks into a directory."""
    if directory is None:
        tab.look(1200, height)
        tab.photograph(IMAGES / f"{name}.png", whole=False)
        return
    for width, scheme in itertools.product((390, 1400), ("light", "dark")):
        tab.look(width, scheme=scheme)
        tab.photograph(directory / f"{name}-{width}-{scheme}.png")


def main(directory: Path | None) -> None:
    """Photograph the data, kill the leader, and photograph the cluster."""
    with temporary_cluster("demo") as clusters, browsing() as browser:
        url = start(clusters)
        tab = browser.open(url, still=True)
        tab.until("#script", "Runs on")
        with Client(clusters.directory / "cluster.yaml") as client:
            store_examples(client)
            tab.run("location.hash = '#data'")
            for part, words in (("#keys", "workers/7"), ("#locks", "backup"), ("#revision", "revision 7")):
                tab.until(part, words)
            photograph(tab, "data", 640, directory)
        tab.run("location.hash = ''")
        clusters.say("restart", "follower")
        tab.until("#happened", "restarted")
        tab.until("#level", "OK")
        clusters.say("kill", "leader")
        tab.until("#happened", "killed by command")
        tab.until("#output", f"job runs on {clusters.leader()}")
        tab.until("#script", "Runs on")
        eventually("the votes have travelled", lambda: not tab.run("document.querySelector('#moves g') !== null"))
        photograph(tab, "failover", 640, directory)


if __name__ == "__main__":
    main(next(map(Path, sys.argv[1:]), None))
