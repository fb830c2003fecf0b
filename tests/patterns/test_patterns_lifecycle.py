"""The state machine of a singleton, in virtual time."""

from math import inf
from random import Random

import pytest

from zraft.client.patterns.lifecycle import Facts, Lifecycle, State

GRACE_MS = 3_000


def states(life, now_ms, **facts):
    passed = []
    while life.advance(Facts(now_ms, **{"has_lock": True, "may_run_until_ms": now_ms + 1, **facts})):
        passed.append(life.state.name)
    return " ".join(passed)


@pytest.mark.parametrize(
    ("facts", "expected", "key_until_ms"),
    [
        ("is_closing", ["STOPPING RELEASED CLOSED", "", ""], -inf),
        ("is_closing may_have_work", ["STOPPING RELEASED CLOSED", "", ""], 3_010),
        ("is_closing has_callbacks", ["STOPPING", "", "OVERDUE RELEASED CLOSED"], -inf),
        ("has_quit may_have_work", ["STOPPING", "", "RELEASED"], -inf),
    ],
)
def test_lock_stays_for_the_grace_and_close_waits_only_for_callbacks(facts, expected, key_until_ms):
    life = Lifecycle(GRACE_MS)
    assert states(life, 0) == "GRANTED RUNNING"
    seen = [states(life, now_ms, **dict.fromkeys(facts.split(), True)) for now_ms in (10, 3_009, 3_010)]
    assert (seen, life.keeps_key_until_ms) == (expected, key_until_ms)


def test_delay_doubles_up_to_a_minute_and_a_long_turn_resets_it():
    life, now_ms, delays = Lifecycle(GRACE_MS), 0, []
    for lasts_ms in [5] * 8 + [60_000]:
        assert states(life, now_ms).endswith("RUNNING")
        assert states(life, now_ms + lasts_ms, has_quit=True) == "STOPPING RELEASED"
        delays.append((life.due_ms - now_ms - lasts_ms) / 1_000)
        now_ms = life.due_ms
    assert delays == [1, 2, 4, 8, 16, 32, 60, 60, 1]


@pytest.mark.parametrize("seed", range(20))
def test_work_runs_only_under_a_fresh_lease_and_gets_its_grace(seed):
    random, life, now_ms, stopped_ms = Random(seed), Lifecycle(GRACE_MS), 0, None
    for _ in range(1_000):
        now_ms += random.choice([0, 1, 700, 4_000])
        flags = [random.random() < chance for chance in (0.01, 0.1, 0.9, 0.1, 0.5, 0.5)]
        facts, before = Facts(now_ms, *flags[:3], now_ms + random.choice([0, 9, 9, 9]), *flags[3:]), life.state
        has_changed = life.advance(facts)
        if life.state is State.RUNNING:
            assert facts.has_lock and not facts.is_closing and now_ms < facts.may_run_until_ms == life.due_ms
        elif before is State.RUNNING:
            assert life.state is State.STOPPING
            stopped_ms = now_ms
        elif life.state is State.RELEASED and stopped_ms is not None:
            free_ms = max(now_ms, life.keeps_key_until_ms)
            assert not (facts.has_callbacks or facts.may_have_work) or free_ms >= stopped_ms + GRACE_MS
            stopped_ms = None
        assert not (has_changed and life.state is State.QUEUED and facts.has_callbacks)
