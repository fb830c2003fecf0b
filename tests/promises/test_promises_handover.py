"""How soon the script of the next leader runs, and how long a writer waits, with five nodes and default settings."""

import itertools
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.promises.promises_harm import Harm, Victim, node_killed, node_stopped
from tests.promises.promises_ledger import Ledger
from tests.support.awaiting import SOON_S, eventually
from tests.support.cluster_rig import NODES, Cluster, Led
from tests.support.measuring import LIMIT_S, SOAK, figures, median, size
from tests.support.sandbox import Sandbox
from tests.support.worker import Worker
from zraft import Client

pytestmark = [pytest.mark.processes, pytest.mark.alone, pytest.mark.timeout(2 * LIMIT_S)]

TRIALS = size(6, 30)
AT_ONCE = """
echo "leader $ZRAFT_NODE $ZRAFT_TERM $ZRAFT_HOOK_SEQ $ZRAFT_REASON" 1<>{place}/told >&1
exec sleep 1000
"""
"""A leader script that reports at once that it runs, and ends at once on SIGTERM."""
KILLED_MS = 150
"""Limit of the median time from SIGKILL of the leader to the first line of the next script."""
PAUSED_MS = 300
"""Limit for 90 % after SIGSTOP, in addition to the time to yield and an election timeout."""
WRITER_MS, WRITER_WORST_MS = 50, 200
"""How long a writer may wait when the leader is stopped: median and maximum."""
QUIET_S = 0.5
"""How long before a stop the writer is measured too, for the delays of the machine itself."""
BUSY = size(4, 1)
"""Factor for the limits with few trials on a busy machine; still far less than an election takes."""


@contextmanager
def running(cluster: Cluster, place: Sandbox) -> Iterator[Ledger]:
    """Run five nodes with scripts."""
    # For the supervisor: with the default, nodes that are killed so often would restart after half a minute.
    place.environment["ZRAFT_SUPERVISOR_BACKOFF_UPPER_MS"] = "400"
    with Ledger(place, AT_ONCE) as ledger:
        cluster.up("--leader-script", ledger.leader, "--follower-script", ledger.follower)
        yield ledger
        cluster.control("down")
        place.gone(5)


def steady(cluster: Cluster, ledger: Ledger) -> Led:
    """Wait until all nodes follow one leader whose script is running, and know its lease; return the leader.

    The followers learn with the next heartbeat that the lease is committed. Until then they cannot verify a notice of
    the leader's death, and wait for an election timeout.
    """

    def found() -> Led | None:
        led = cluster.await_leader()
        return led if any(line.what == "leader" and line[2:4] == led for line in ledger.lines) else None

    led = eventually("the script of the leader of all runs", found, SOON_S)
    committed = cluster.statuses(led.node, wait_s=SOON_S)[led.node].commit_index

    def all_have_applied() -> bool:
        statuses = cluster.statuses()
        return all(node in statuses and statuses[node].last_applied >= committed for node in NODES)

    eventually("all nodes have applied the lease", all_have_applied, SOON_S)
    return led


def next_scripts(cluster: Cluster, place: Sandbox, harm: Harm) -> list[float]:
    """Give each leader a fault; return the milliseconds from the fault to the first line of the next script."""
    took = []
    with running(cluster, place) as ledger:
        for _ in range(TRIALS):
            led = steady(cluster, ledger)
            victim = Victim(cluster, led.node)
            with harm(victim):
                took.append(1_000 * (ledger.leads(led.term, SOON_S).at - victim.began))
    return took


@contextmanager
def paused(victim: Victim) -> Iterator[None]:
    """Suspend the node until another leader script runs."""
    victim.signal(signal.SIGSTOP)
    try:
        yield
    finally:
        victim.let_go_on()


def told(took: list[float]) -> str:
    return f"median {median(took):.0f} ms, worst {max(took):.0f} ms ({' '.join(f'{ms:.0f}' for ms in sorted(took))})"


@pytest.mark.thorough
def test_next_script_starts_soon_after_sigkill_of_leader(cluster: Cluster, place: Sandbox) -> None:
    took = next_scripts(cluster, place, node_killed)
    figures("hooks, SIGKILL", told(took))
    assert median(took) <= BUSY * KILLED_MS


def test_next_script_starts_soon_after_sigstop_of_leader(cluster: Cluster, place: Sandbox) -> None:
    took = next_scripts(cluster, place, paused)
    figures("hooks, SIGSTOP", told(took))
    election_ms = cluster.config.election.timeout_upper_ms
    limit_ms = (cluster.config.hooks.yield_after_ms or election_ms) + election_ms + PAUSED_MS
    assert sum(ms <= limit_ms for ms in took) >= 0.9 * len(took)


# A planned stop


class Writer:
    """Puts one value after another, and records the times of the acknowledgements."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self.acknowledged = [time.monotonic()]

    def step(self) -> None:
        """Put the next value."""
        self._client.kv.put("key", str(len(self.acknowledged)).encode())
        self.acknowledged.append(time.monotonic())

    def waited_ms(self, since: float, until: float) -> float:
        """Return the longest time between two acknowledgements that overlaps with the given period."""
        eventually("it goes on", lambda: self.acknowledged[-1] > until, SOON_S)
        moments = list(self.acknowledged)
        gaps = [(later - sooner) for sooner, later in itertools.pairwise(moments) if later > since and sooner < until]
        return 1_000 * max(gaps)


def test_planned_stop_delays_writer_by_50_ms(cluster: Cluster, place: Sandbox) -> None:
    took, scripts, usual = [], [], []
    with running(cluster, place) as ledger, cluster.client() as client:
        writer = Writer(client)
        with Worker(writer.step):
            for _ in range(TRIALS):
                led = steady(cluster, ledger)
                victim = Victim(cluster, led.node)
                with node_stopped(victim):
                    runs_at = ledger.leads(led.term, SOON_S).at
                took.append(writer.waited_ms(victim.began, runs_at))
                scripts.append(1_000 * (runs_at - victim.began))
                usual.append(writer.waited_ms(victim.began - QUIET_S, victim.began))
    figures(
        "hooks, planned stop",
        f"the writer waits: {told(took)}; at worst in {QUIET_S:g} s before: {told(usual)}; the next script: {told(scripts)}",
    )
    assert median(took) <= BUSY * WRITER_MS
    if SOAK:  # With few trials on a busy machine, the maximum has no meaning.
        assert max(took) <= WRITER_WORST_MS
