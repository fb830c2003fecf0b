"""Restart delays."""

from random import Random

import pytest

from zraft.supervisor.node_state import Backoff


class NoJitter(Random):
    def uniform(self, a: float, b: float) -> float:
        return (a + b) / 2


def test_delay_doubles_up_to_upper_bound():
    backoff = Backoff(200, 30_000, NoJitter())
    delays = [backoff.next_delay_ms() for _ in range(10)]
    assert delays == [200, 400, 800, 1_600, 3_200, 6_400, 12_800, 25_600, 30_000, 30_000]


def test_reset_returns_to_lower_bound():
    backoff = Backoff(200, 30_000, NoJitter())
    for _ in range(5):
        backoff.next_delay_ms()
    backoff.reset()
    assert backoff.next_delay_ms() == 200


@pytest.mark.parametrize("seed", range(20))
def test_jitter_stays_within_bounds(seed: int):
    backoff = Backoff(200, 30_000, Random(seed))
    for plain in [200 * 2**n for n in range(8)] + [30_000] * 2:
        delay = backoff.next_delay_ms()
        assert max(200, 0.8 * plain) <= delay <= min(30_000, 1.2 * plain)


def test_delays_of_different_nodes_differ():
    delays = set()
    for seed in range(20):
        backoff = Backoff(200, 30_000, Random(seed))
        backoff.next_delay_ms()
        delays.add(backoff.next_delay_ms())
    assert len(delays) == 20


def test_delay_does_not_overflow():
    backoff = Backoff(200, 30_000, NoJitter())
    assert [backoff.next_delay_ms() for _ in range(5_000)][-1] == 30_000
