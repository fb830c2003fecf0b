"""The budget of answers: its bound holds, large answers leave room for small ones, and stalled ones give way."""

import asyncio
from random import Random

import pytest

from zraft.gateway import budget
from zraft.gateway.budget import ANSWERS_BYTES_MAX, STALLED_S, Budget, NoRoom, Room

MIB = 1 << 20


class Outlet:
    def __init__(self, stalled_s=0.0):
        self._stalled_s, self.is_cut_off = stalled_s, False

    def stalled_s(self):
        return self._stalled_s

    def cut_off(self):
        self.is_cut_off = True


def filled(whole, size, stalled_s=0.0):
    """Return as many rooms of a size as fit."""
    rooms = []
    with pytest.raises(NoRoom):
        for _ in range(ANSWERS_BYTES_MAX // size + 2):
            (room := Room(whole, Outlet(stalled_s))).need(size)
            rooms.append(room)
    return rooms


@pytest.mark.parametrize("seed", range(5))
def test_all_answers_but_one_fit_into_the_budget(seed):
    random, whole = Random(seed), Budget()
    rooms = [Room(whole, Outlet()) for _ in range(40)]
    held = dict.fromkeys(rooms, 0)
    for _ in range(3_000):
        room, size = random.choice(rooms), int(2 ** random.uniform(13, 29))
        room.is_final = random.random() < 0.2
        if random.random() < 0.3:
            room.release()
            held[room] = 0
        elif size > held[room] and whole.grant(room, size):
            held[room] = size
        assert sum(held.values()) - max(held.values()) <= ANSWERS_BYTES_MAX
    for room in rooms:
        room.release()
    assert whole.used == 0
    Room(whole, Outlet()).need(10 * ANSWERS_BYTES_MAX)


def test_large_answers_leave_room_for_a_smaller_one():
    whole = Budget()
    assert len(filled(whole, 15 * MIB)) >= 10
    assert len(filled(whole, MIB)) >= 10


def test_newest_call_gets_room_first():
    async def run():
        whole = Budget()
        rooms = filled(whole, 15 * MIB)
        older, newer = (asyncio.create_task(Room(whole, Outlet()).wait_for(15 * MIB)) for _ in range(2))
        await asyncio.sleep(0)
        rooms[0].release()
        assert (await asyncio.wait([older, newer], return_when=asyncio.FIRST_COMPLETED))[0] == {newer}
        rooms[1].release()
        await older
        assert not any(each.outlet.is_cut_off for each in rooms)

    asyncio.run(run())


@pytest.mark.parametrize("size", [15 * MIB, 300 * MIB])
def test_stalled_answers_are_cut_off_only_as_far_as_others_need_it(size):
    async def run():
        whole = Budget()
        rooms = filled(whole, size, STALLED_S)
        await Room(whole, Outlet()).wait_for(size)
        assert sum(each.outlet.is_cut_off for each in rooms) == 1

    asyncio.run(run())


def test_answers_that_move_stay_and_the_call_is_refused_at_last(monkeypatch):
    monkeypatch.setattr(budget, "WAIT_S", 0.05)

    async def run():
        whole = Budget()
        rooms = filled(whole, 15 * MIB, STALLED_S - 1)
        with pytest.raises(NoRoom):
            await Room(whole, Outlet()).wait_for(15 * MIB)
        assert not any(each.outlet.is_cut_off for each in rooms)

    asyncio.run(run())
