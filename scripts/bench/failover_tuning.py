"""Measures the settings of the manual's page on leader scripts, side by side, each on three hosts of a bridge.

* The gap: the leader's host is unplugged, and the time until the next leader script starts counts.
* The blip: the host is plugged in again. The longest of `BLIPS_S` counts that stops the script in none of the runs.

The manual has the median gap of nine runs.
"""

import re
import statistics
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from bench_hosts import PATIENCE_S, RECORD, Starts, joined_hosts

from tests.promises.promises_bridge import Bridge, Machine
from zraft import config
from zraft.config.edit import with_value

BLIPS_S = (4, 3, 2, 1, 0.4, 0.3, 0.2, 0.1)
SERVICE = {"hooks.leader": {"run": ["/bin/sh", "-c", f"{RECORD}; exec sleep 3600"], "mode": "service"}}
SETTINGS: dict[str, dict[str, object]] = {
    "quick": {**SERVICE, "hooks.grace_ms": 200, "hooks.yield_after_ms": 800},
    "default": {**SERVICE},
    "steady": {**SERVICE, "election.timeout_lower_ms": 5_000, "election.timeout_upper_ms": 6_000},
    "start and stop": {
        "hooks.leader": {"run": ["/bin/sh", "-c", RECORD], "mode": "oneshot"},
        "hooks.follower": {"run": "/bin/true", "timeout_ms": 12_000},
        "hooks.grace_ms": 1_000,
    },
}


def table(count: int) -> Iterator[str]:
    """Yield a line for each setting, from `count` runs."""
    yield f"leader script after the loss of its host, {count} runs, in seconds"
    yield f"  {'':15}{'printed':>8}{'median':>8}{'least':>8}{'most':>8}{'blip':>8}"
    with ThreadPoolExecutor(len(SETTINGS)) as pool:
        yield from pool.map(lambda name: row(name, count), SETTINGS)


def row(name: str, count: int) -> str:
    """Return the line of one setting."""
    with joined_hosts() as (bridge, hosts):
        cluster = TunedCluster(bridge, hosts, SETTINGS[name])
        gaps = [cluster.gap() for _ in range(count)]
        blip = cluster.longest_blip(count)
        printed = re.findall(r"pauses about (\S+) s", hosts[0].zraft("status", code=None))[0]
    return f"  {name:15}{printed:>8}{statistics.median(gaps):8.2f}{min(gaps):8.2f}{max(gaps):8.2f}{blip:8.1f}"


class TunedCluster:
    """Hosts that are restarted with some settings, and whose leader script records its starts."""

    def __init__(self, bridge: Bridge, hosts: list[Machine], settings: dict[str, object]) -> None:
        self._bridge = bridge
        self._starts = Starts(hosts)
        for host in hosts:
            file = host.directory / ".zraft" / "cluster.yaml"
            for key, value in settings.items():
                file.write_text(with_value(file.read_text(), tuple(key.split(".")), value))
            host.zraft("cluster", "restart", within_s=PATIENCE_S)
        self._election = config.load(file, env={}).election

    def gap(self) -> float:
        """Return the time from the loss of the leader's host to the start of the next script."""
        with self._bridge.unplugged(self._starts.holder()):
            return self._starts.gap_since(time.time())

    def longest_blip(self, count: int) -> float:
        """Return the longest blip that the script survives `count` times in a row, or 0."""
        possible = (each for each in BLIPS_S if each < self._election.timeout_lower_ms / 1_000)
        return next((each for each in possible if all(self._survives(each) for _ in range(count))), 0)

    def _survives(self, blip_s: float) -> bool:
        holder, before = self._starts.holder(), self._starts.read()
        with self._bridge.unplugged(holder):
            time.sleep(blip_s)
        time.sleep(self._election.timeout_upper_ms / 1_000 - blip_s + 0.5)  # A timer may expire before TCP resends.
        return self._starts.holder() is holder and self._starts.read() == before
