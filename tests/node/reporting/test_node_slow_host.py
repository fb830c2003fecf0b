"""A node tells a lack of CPU from a busy host and from a freeze."""

from types import SimpleNamespace

import pytest

from zraft.node.reporting.slow_host import SlowHost

BUSY = [(200, 190)] * 50


@pytest.mark.parametrize(
    ("turns", "starved_ms"),
    [(BUSY, 0), ([*BUSY, (3_000, 5)], 0), ([*BUSY, (900, 800)], 800), ([(900, 800), *BUSY, *BUSY], 0)],
    ids=["busy", "frozen", "starved", "long ago"],
)
def test_starvation_is_a_long_recent_wait_for_a_cpu(turns: list[tuple[int, int]], starved_ms: int) -> None:
    now = total = 5_000
    host = SlowHost(SimpleNamespace(waited_ms=lambda: total), 150, print)
    for gap_ms, waited_ms in [(0, 0), *turns]:
        now, total = now + gap_ms, total + waited_ms
        host.turn_began(now)
    assert host.starved_ms(now) == starved_ms


def test_only_lasting_slowness_is_a_warning() -> None:
    levels = []
    host = SlowHost(SimpleNamespace(), 150, lambda level, _: levels.append(level))
    for second in range(80):
        host.log("" if 10 < second < 40 else "is slow", second * 1_000)
    assert levels == ["INFO", "INFO", "WARNING"]
