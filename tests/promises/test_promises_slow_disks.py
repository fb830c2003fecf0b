"""All disks are slow, with default settings and a supervisor: the cluster is slow, and not down."""

import time
from pathlib import Path

import pytest

from tests.support.awaiting import FINE_PAUSE_S, SOON_S, eventually
from tests.support.executables import write_script
from tests.support.measuring import LIMIT_S, figures, size

pytestmark = [pytest.mark.processes, pytest.mark.timeout(LIMIT_S)]


class Slow:
    def __init__(self, cluster, place):
        self.cluster, self.place = cluster, place
        faulty = Path(__file__).parent / "faulty_disk"
        place.environment |= {
            "FAULTY_DISK": str(place.path),
            "PYTHONPATH": f"{faulty}:{place.environment['PYTHONPATH']}",
        }
        (place.path / "starts").touch()
        cluster.up(
            "--leader-script",
            write_script(place.path / "lead", f"echo >> {place.path}/starts; exec sleep 999"),
            nodes=3,
        )
        eventually("the script runs", self.starts, SOON_S)

    def starts(self):
        return len((self.place.path / "starts").read_text())

    def set(self, sync_s):
        (self.place.path / "slow").write_text(str(sync_s))

    def pids(self):
        return [row["pid"] for row in self.cluster.status().values()]


def test_puts_succeed_and_the_script_stays(cluster, place):
    slow = Slow(cluster, place)
    before = slow.starts(), slow.pids()
    with cluster.client(timeout_s=30) as client:
        for sync_s in size([1.2], [0.7, 1.2, 2.5]):
            slow.set(sync_s)
            until, times = time.monotonic() + size(6, 60), []
            while (began := time.monotonic()) < until:
                client.kv.put("key", b"value")
                times.append(time.monotonic() - began)
            assert max(times) >= sync_s
            figures("slow disks", f"syncs of {sync_s} s: {len(times)} puts, the slowest in {max(times):.1f} s")
    assert all(each.healthy for each in cluster.statuses().values())
    slow.set(0)
    assert (slow.starts(), slow.pids()) == before


@pytest.mark.thorough
@pytest.mark.parametrize("sync_s", [0.7, 1.2, 2.5])
def test_writes_and_script_resume_after_a_kill_and_a_cold_start(cluster, place, sync_s):
    slow = Slow(cluster, place)
    slow.set(sync_s)
    for what, nodes in (("the leader", [cluster.await_leader(3).node]), ("all nodes", [])):
        starts, began = slow.starts(), time.monotonic()
        cluster.kill(*nodes)
        with cluster.client(timeout_s=120) as client:
            client.kv.put("key", b"value")
        eventually("the script runs again", lambda starts=starts: slow.starts() > starts, 60, pause_s=FINE_PAUSE_S)
        figures("slow disks", f"syncs of {sync_s} s, {what} killed: resumed in {time.monotonic() - began:.0f} s")
    slow.set(0)
