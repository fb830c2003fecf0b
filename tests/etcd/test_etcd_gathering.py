"""Calls that come in turn after turn of the event loop go on together."""

import asyncio
from collections import Counter

import pytest

from zraft.gateway.etcd import gathering
from zraft.gateway.etcd.gathering import LOOKS_MAX, Gathering


def turns_of(calls: int, *, apart: int) -> list[int]:
    """Begin a call every so many turns, while all before it are under way; return in which turn each has gone on."""
    turn, found = 0, []

    async def run() -> None:
        nonlocal turn
        together, answered = Gathering(), asyncio.Event()

        async def call() -> None:
            async with together:
                found.append(turn)
                await answered.wait()

        async with asyncio.TaskGroup() as tasks:
            for turn in range(calls * apart + 10):
                if turn < calls * apart and not turn % apart:
                    tasks.create_task(call())
                await asyncio.sleep(0)
            assert len(found) == calls
            answered.set()

    asyncio.run(run())
    return found


def test_calls_go_on_in_groups_but_the_first_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gathering, "LOOK_S", 0)  # One look in each turn.
    found = turns_of(100, apart=1)
    assert found[0] == 0 and max(Counter(found).values()) >= LOOKS_MAX
    assert max(turn - began for began, turn in enumerate(found)) <= LOOKS_MAX + 3


def test_call_does_not_wait_for_others_that_do_not_come(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gathering, "LOOK_S", 0)
    assert all(turn % 20 <= 4 for turn in turns_of(3, apart=20))
