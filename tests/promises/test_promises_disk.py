"""Acknowledged writes survive disks that fail, stall, fill up or corrupt data, and nodes killed at any moment."""

import os
import random
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.awaiting import SOON_S, eventually
from tests.support.cluster_rig import NODES, Cluster, Led
from tests.support.measuring import LIMIT_S, figures, size
from tests.support.worker import Worker
from zraft import Client
from zraft.raft.types import NodeId
from zraft.storage.records import read_batches
from zraft.storage.segments import segment_name, serial_of

pytestmark = [pytest.mark.processes, pytest.mark.timeout(LIMIT_S)]

KILLS = size(6, 1_000)
"""Number of nodes killed while new segments are created."""
FLIPS = size(1, 12)
FAULTY = Path(__file__).parent / "faulty_disk"
THREE = NODES[:3]
SEGMENT_BYTES = 1 << 16
"""The minimum: a segment is full after some dozens of puts."""


class Ledger:
    """Puts one key after another, and records the acknowledged ones."""

    def __init__(self, client: Client, times: int) -> None:
        self._client = client
        self._times = times
        """How often each value repeats its key."""
        self.acknowledged: dict[str, bytes] = {}

    def step(self) -> None:
        """Put the next key."""
        key = f"key-{len(self.acknowledged):06d}"
        value = key.encode() * self._times
        self._client.kv.put(key, value)
        self.acknowledged[key] = value

    def await_more(self, count: int) -> None:
        """Wait until `count` more puts are acknowledged."""
        goal = len(self.acknowledged) + count
        eventually(f"{count} more puts", lambda: len(self.acknowledged) >= goal or None, SOON_S)

    def check(self, client: Client) -> None:
        """Check that all acknowledged keys are there."""
        found = {entry.key.decode(): entry.value for entry in client.kv.list("key-")}
        missing = [key for key, value in self.acknowledged.items() if found.get(key) != value]
        assert not missing, f"acknowledged, and not there: {missing}"


@contextmanager
def written(cluster: Cluster, times: int = 100) -> Iterator[Ledger]:
    """Write keys during the block."""
    with cluster.client() as client:
        ledger = Ledger(client, times)
        with Worker(ledger.step):
            ledger.await_more(20)
            yield ledger


def started(cluster: Cluster, **environment: str) -> Led:
    """Start three nodes whose disks can be made to fail; return the leader."""
    place = cluster.sandbox
    place.environment |= {"FAULTY_DISK": str(place.path), "PYTHONPATH": f"{FAULTY}:{place.environment['PYTHONPATH']}"}
    place.environment |= environment
    cluster.up(nodes=3)
    return cluster.await_leader(3)


def failed(cluster: Cluster, node: NodeId) -> str:
    """Wait until a node has exited because of its disk; return the reason."""
    return eventually(f"{node} has failed", lambda: why_failed(cluster, node) or None, SOON_S)


def why_failed(cluster: Cluster, node: NodeId) -> str:
    """Return the reason from `zraft cluster status` if a node has failed, else an empty string."""
    row = next(line for line in cluster.control("status").splitlines() if line.startswith(f"{node} "))
    _, state, _, _, _, _, _, *why = row.split()
    return " ".join(why) if state in ("failed", "backoff") else ""


def told_by(cluster: Cluster, node: NodeId) -> str:
    return said(cluster, node) + why_failed(cluster, node)


def said(cluster: Cluster, node: NodeId) -> str:
    """Return the log of a node."""
    return "".join(file.read_text() for file in cluster.directory.rglob(f"{node}.log"))


def test_node_exits_after_first_failed_sync(cluster: Cluster) -> None:
    started(cluster)
    with written(cluster) as ledger:
        for node in THREE:
            order = cluster.place / f"{node}.fail"
            order.touch()
            eventually(f"{node} has failed", lambda order=order: not order.exists() or None, SOON_S)
            why = failed(cluster, node)
            assert why.startswith(("cannot write ", "cannot prepare a segment "))  # Whichever syncs first.
            assert "Input/output error; find the cause" in why
            ledger.await_more(20)
            cluster.control("start", node)
            cluster.await_leader(3)
    with cluster.client() as client:
        ledger.check(client)
    figures("a sync that fails", f"three nodes, one after the other; {len(ledger.acknowledged):,} puts, none lost")


@pytest.mark.alone
def test_leader_with_stalled_disk_is_replaced_in_three_seconds(cluster: Cluster) -> None:
    led = started(cluster)
    took = []
    for _ in range(size(2, 5)):
        with written(cluster):
            stall = cluster.place / f"{led.node}.stall"
            stall.touch()
            began = time.monotonic()
            before, led = led, cluster.led(led)
            took.append(time.monotonic() - began)
            assert led.node != before.node
            stall.unlink()
        led = cluster.await_leader(3)
    figures("a stalled disk", f"another leads after {', '.join(f'{seconds:.2f}' for seconds in took)} s")
    assert max(took) < 3


@pytest.mark.timeout(3 * LIMIT_S)  # Each kill takes a command and the start of a node: seconds on a busy machine.
@pytest.mark.thorough
def test_nodes_killed_during_segment_changes_lose_no_write(cluster: Cluster) -> None:
    # Restarts killed nodes at once; the default delay grows to half a minute.
    started(cluster, ZRAFT_STORAGE_SEGMENT_BYTES=str(SEGMENT_BYTES), ZRAFT_SUPERVISOR_BACKOFF_UPPER_MS="400")
    chosen = random.Random(5)
    # With few kills, a value fills a quarter of a segment. So the awaited puts fill over ten, also on a slow host.
    with written(cluster, times=size(1_700, 100)) as ledger:
        for _ in range(KILLS):
            ledger.await_more(chosen.randint(1, 20))
            cluster.kill(chosen.choice(THREE))
        ledger.await_more(20)
    cluster.await_leader(3)
    with cluster.client() as client:
        ledger.check(client)
    cluster.control("down")
    for node in THREE:
        assert "no damage found" in cluster.run("log", "verify", cluster.directory / "data" / node).stdout
        newest = max(serials(cluster.directory / "data" / node))
        assert newest > 10, "segments have followed each other"
    figures(
        "kills", f"{KILLS:,} while segments of 64 KiB follow each other; {len(ledger.acknowledged):,} puts, none lost"
    )


def serials(directory: Path) -> list[int]:
    return [serial for path in directory.iterdir() if (serial := serial_of(path.name)) is not None]


def flip(directory: Path, chosen: random.Random, *, last: bool) -> str:
    """Flip a bit in the log of a stopped node, in its last write or in an earlier one; return where."""
    for serial in sorted(serials(directory), reverse=True):
        path = directory / segment_name(serial)
        data = bytearray(path.read_bytes())
        found = list(read_batches(bytes(data), serial))
        if found and (last or len(found) > 1):
            turn = found[-1] if last else chosen.choice(found[:-1])
            offset = chosen.randrange(turn.offset, turn.records[-1].end)
            data[offset] ^= 1 << chosen.randrange(8)
            path.write_bytes(data)
            return f"{path.name} at {offset}"
    raise AssertionError("nothing was ever written")


@pytest.mark.thorough
def test_flipped_bit_on_one_node_loses_no_write(cluster: Cluster) -> None:
    """The damaged node reports it, and the next leader has all writes, also if the former leader was damaged."""
    led, chosen = started(cluster), random.Random(7)
    for number in range(FLIPS):
        with written(cluster) as ledger:
            pass
        cluster.control("down")
        hit = led.node if number % 2 == 0 else chosen.choice(THREE)
        where = flip(cluster.directory / "data" / hit, chosen, last=number % 3 != 2)
        cluster.up(nodes=3)
        eventually(
            f"{hit} tells of {where}", lambda hit=hit: "damaged at offset" in told_by(cluster, hit) or None, SOON_S
        )
        with cluster.client() as client:
            ledger.check(client)
        state = cluster.status()[hit]["state"]
        if state == "running":
            led = cluster.await_leader(3)
            assert "restored log entries that the disk had lost" in said(
                cluster, hit
            ) or "no entry that this node" in said(cluster, hit)
            continue
        cluster.control("down")  # It refuses its log: give it an empty directory, and replace the member.
        os.rename(cluster.directory / "data" / hit, cluster.place / f"{hit}-{number}")
        cluster.up(nodes=3)
        eventually(f"{hit} is found to have lost its data", lambda hit=hit: data_lost(cluster, hit) or None, SOON_S)
        cluster.run("member", "replace", hit, "--config", cluster.file)
        led = eventually(f"{hit} votes again", lambda: cluster.agreed(3), SOON_S)
    figures("bits", f"{FLIPS} flipped on one of three nodes at rest: each was told of, and nothing lost")


def data_lost(cluster: Cluster, node: NodeId) -> bool:
    with cluster.client() as client:
        return any(member.node == node and member.lost_data for member in client.members.list().members)


@pytest.mark.skipif(os.geteuid() != 0, reason="ONLY ROOT MAY MOUNT: a full disk is not tried")
def test_node_with_full_disk_returns_when_space_is_free(cluster: Cluster) -> None:
    data = cluster.directory / "data" / "n2"
    data.mkdir(parents=True)
    if subprocess.run(
        ["mount", "-t", "tmpfs", "-o", "size=700k", "tmpfs", data], check=False, capture_output=True
    ).returncode:
        pytest.skip("NO MOUNT: this root may not mount a tmpfs, a full disk is not tried")
    try:
        started(cluster, ZRAFT_STORAGE_SEGMENT_BYTES=str(SEGMENT_BYTES))
        with written(cluster, times=1_500) as ledger:
            assert "No space left on device; free some space" in failed(cluster, "n2")
            ledger.await_more(50)
        subprocess.run(["mount", "-o", "remount,size=64m", data], check=True)
        cluster.control("start", "n2")  # Without waiting for the next automatic restart.
        cluster.await_leader(3)
        with cluster.client() as client:
            ledger.check(client)
        cluster.control("down")
        assert "no damage found" in cluster.run("log", "verify", data).stdout
    finally:
        subprocess.run(["umount", "-l", data], check=True)
    figures(
        "a full disk", f"{len(ledger.acknowledged):,} puts, none lost; the node is back with them once there is space"
    )
