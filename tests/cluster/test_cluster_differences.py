"""A real cluster in which one node has a bug in its store: every place says so, and the cure works."""

import asyncio
import json
from collections.abc import Iterator
from contextlib import closing, contextmanager
from threading import Event, Thread

import pytest

from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster
from tests.support.faulty_store import plant_bug
from tests.support.measuring import LOAD_PAUSE_S
from zraft import Client, config
from zraft.errors import Unavailable
from zraft.gateway import metrics
from zraft.gateway.backend import Backend
from zraft.gateway.ui.scene import Picture
from zraft.monitor.feed import LiveFeed

pytestmark = pytest.mark.processes


@pytest.fixture
def faulty(clusters: Cluster) -> Cluster:
    """Start three nodes, of which n1 has the bug and leads."""
    plant_bug(clusters)
    clusters.environment["ZRAFT_STORAGE_SNAPSHOT_BYTES"] = str(1 << 20)
    clusters.control_line("up", "--nodes", "3", "--detach")
    clusters.remember()
    eventually("n1 leads", lambda: clusters.run("leader", "--transfer", "n1", code=None).returncode == 0)
    return clusters


def client_of(cluster: Cluster, **options: object) -> Client:
    return Client(cluster.directory / "cluster.yaml", **{"timeout_s": 20, **options})


def status(cluster: Cluster) -> dict:
    return json.loads(cluster.run("status", "--json").stdout)


@contextmanager
def load(cluster: Cluster) -> Iterator[None]:
    """Write without a pause; no write may fail."""
    ends, written = Event(), []

    def write() -> None:
        with client_of(cluster) as client:
            while not ends.wait(LOAD_PAUSE_S):
                written.append(client.kv.put("load", bytes(200)))
        written.append("all")

    thread = Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        ends.set()
        thread.join()
    assert len(written) > 1 and written[-1] == "all"


def page_of(settings: config.Config, wanted: str) -> dict:
    """Return what page and monitor show, once the verdict has these words."""
    picture = Picture(settings)
    with closing(LiveFeed(settings, [node.id for node in settings.nodes])) as feed:

        def shown() -> dict | None:
            for arrival in feed.take(feed.wait(50)):
                picture.add(arrival)
            parts = {name: json.loads(part) for name, part in picture.parts(*feed.now()).items()}
            return parts if wanted in parts["verdict"]["text"] and wanted in str(parts["happened"]) else None

        return eventually("the page tells it", shown)


def test_wrong_answer_is_named_everywhere(faulty: Cluster) -> None:
    with load(faulty), client_of(faulty) as client:
        client.kv.put("loud", b"1")
        client.kv.delete("loud")
        (found,) = eventually("a difference", lambda: status(faulty)["differences"])
    assert (found["machine"], found["seen_in"], found["groups"]) == ("kv", "answers", [["n2", "n3"], ["n1"]])
    assert "loud" in faulty.run("log", "show", "n2", "--from", str(found["at"]), "--to", str(found["at"])).stdout
    told = f"n1 has diverged from n2 n3 in the answers of the state machine kv; it began between entries {found['after']} and {found['at']}"
    eventually("another node leads", lambda: faulty.leader() != "n1")
    verdict = status(faulty)["verdict"]
    assert (verdict["level"], verdict["advice"]) == ("DEGRADED", "fix: zraft member replace n1")
    assert told in verdict["text"] and f"{told}; {verdict['advice']}" in faulty.run("cluster", "logs", "n1").stdout
    assert "its state differs" in faulty.run("leaders").stdout
    settings = config.load(faulty.directory / "cluster.yaml", env={})
    page = page_of(settings, told)
    assert [(row["mark"], row["about"]) for row in page["nodes"] if row["name"] == "n1"] == [("!", "DIVERGED in kv")]
    with closing(Backend(settings, "n3")) as backend:
        text = metrics.text_of(asyncio.run(metrics.read(backend))).decode()
    labels = f'after="{found["after"]}",at="{found["at"]}",cure="zraft member replace n1",machine="kv",nodes="n1"'
    assert f"\nzraft_difference{{{labels}," in text and "\nzraft_machines_differing 1.0\n" in text
    with (
        client_of(faulty, node="n1", timeout_s=1) as client,
        pytest.raises(Unavailable, match="n1: has diverged from the majority"),
    ):
        client.kv.get("lost", stale=True)


def test_wrong_state_is_found_kept_and_cured(faulty: Cluster) -> None:
    equal = json.loads(faulty.run("verify", "--json").stdout)
    assert equal["agree"] and equal["nodes"] == ["n1", "n2", "n3"] and "kv" in equal["digests"]
    with client_of(faulty) as client:
        client.kv.put("quiet", b"1")
        for _ in range(30):  # All nodes take snapshots, so that a restart repairs nothing.
            client.kv.put("filler", bytes(100_000))
    with load(faulty):
        found = json.loads(faulty.run("verify", "--json", code=5).stdout)
    (difference,) = found["differences"]
    assert (difference["machine"], difference["after"], difference["at"]) == ("kv", equal["index"], found["index"])
    assert not found["agree"] and difference["majority"] == ["n2", "n3"]
    eventually("n1 has a snapshot", lambda: list(faulty.directory.glob("data/n1/*/*.snap")))
    (faulty.place / "faulty").unlink()
    faulty.stop_and_check(3)
    faulty.run("cluster", "up", "--detach")
    faulty.remember()
    eventually("it is still known", lambda: status(faulty)["differences"] == [difference])
    assert faulty.run("verify", code=5).stdout.startswith(
        "n1 has diverged from n2 n3 in the state of the state machine kv"
    )

    faulty.control_line("stop", "n2")
    with client_of(faulty) as client:
        eventually("n2 is missed", lambda: not all(each.answers for each in client.members.list().members))
    assert "too few other voters" in faulty.run("member", "replace", "n1", "--timeout", "30", code=2).stderr
    faulty.control_line("start", "n2")
    eventually(
        "it is replaced", lambda: faulty.run("member", "replace", "n1", "--timeout", "30", code=None).returncode == 0
    )
    faulty.remember()
    eventually("n1 has caught up", lambda: faulty.run("verify", code=None).stdout.startswith("all 3 nodes agree"))
    eventually("all is well", lambda: status(faulty)["verdict"]["level"] == "OK")
    assert faulty.run("kv", "get", "quiet", "--node", "n1", "--from-follower").stdout == "1"
    assert (faulty.directory / "data" / "n1.aside-1").is_dir()


def test_verify_says_what_it_could_not_compare(clusters: Cluster) -> None:
    clusters.control_line("up", "--nodes", "3", "--detach")
    clusters.remember()
    clusters.control_line("stop", "n3")
    done = clusters.run("verify", code=3)
    assert "only 2 of 3 nodes" in done.stdout and "n3 does not answer" in done.stderr
    clusters.control_line("stop", "n2")
    assert "there is no leader" in clusters.run("verify", "--timeout", "1", code=3).stderr
    clusters.control_line("down")
    assert "no node" in clusters.run("verify", code=3).stderr
