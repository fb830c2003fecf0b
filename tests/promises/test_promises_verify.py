"""``zraft verify`` compares a large store under load, and the cluster does not notice."""

import time

import pytest

from tests.support.cluster_rig import Cluster
from tests.support.measuring import LIMIT_S, figures, size
from tests.support.worker import Worker
from zraft.admin import load

pytestmark = [pytest.mark.processes, pytest.mark.alone, pytest.mark.timeout(LIMIT_S)]

KEYS, TIMES = size((50_000, 2), (1_000_000, 5))
AT_ONCE = 10_000
VALUE = bytes(100)


def test_verify_under_load_causes_no_election(cluster: Cluster) -> None:
    cluster.up(nodes=3)
    with cluster.client() as client:
        for first in range(0, KEYS, AT_ONCE):
            for future in client.kv.submit_puts((f"key/{number}", VALUE) for number in range(first, first + AT_ONCE)):
                future.result()
        led, speeds, took_s = cluster.await_leader(3), [], []
        with Worker(lambda: speeds.append(load.measure(client, load.Load("put", 256), 1, VALUE))):
            for _ in range(TIMES):
                began = time.monotonic()
                assert cluster.run("verify", "--dir", cluster.directory).stdout.startswith("all 3 nodes agree")
                took_s.append(time.monotonic() - began)
    assert cluster.await_leader(3) == led
    figures(
        "verify",
        f"{KEYS:,} keys, {load.median(speeds).per_second:,.0f} puts a second: {TIMES} times in {min(took_s):.1f} to"
        f" {max(took_s):.1f} s, no election; 99 of 100 puts in {max(each.slow_ms for each in speeds):.0f} ms in the worst second",
    )
