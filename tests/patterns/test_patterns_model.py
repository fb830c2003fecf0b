"""Threads and tasks call singleton, once and semaphore in any order, also wrongly. Lists are the model."""

import asyncio
import inspect
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from functools import partial
from random import Random

import pytest

from tests.support.awaiting import PATIENCE_S, eventually
from zraft import AsyncClient
from zraft.errors import InvalidRequest

pytestmark = pytest.mark.processes
SLOTS = 3


class InThread:
    enter, exit = "__enter__", "__exit__"

    def __init__(self, client, semaphore):
        self.client, self.semaphore, self.pool = client, semaphore, ThreadPoolExecutor(1)

    async def do(self, call):
        return await asyncio.wrap_future(self.pool.submit(call))


class InTask:
    enter, exit = "__aenter__", "__aexit__"

    def __init__(self, client, semaphore):
        self.client, self.semaphore, self.calls = client, semaphore, asyncio.Queue()
        self.task = asyncio.create_task(self.serve())

    async def serve(self):
        while True:
            call, outcome = await self.calls.get()
            try:
                result = call()
                outcome.set_result(await result if inspect.iscoroutine(result) else result)
            except InvalidRequest as error:
                outcome.set_exception(error)

    async def do(self, call):
        self.calls.put_nowait((call, outcome := asyncio.get_running_loop().create_future()))
        done, _ = await asyncio.wait([outcome, self.task], return_when=asyncio.FIRST_COMPLETED)
        return done.pop().result()


def in_another_task(call, *arguments):
    result = call(*arguments)
    return asyncio.wait_for(asyncio.create_task(result), PATIENCE_S) if inspect.iscoroutine(result) else result


class Model:
    def __init__(self, random, observer):
        self.random, self.observer = random, observer
        self.slots, self.has_got_slot = [], {}  # By actor, for its last acquire.
        self.blocks, self.done = [], set()
        self.queue, self.jobs, self.working = [], [], set()
        self.most_working = 0

    async def acquire(self, actor):
        free = sorted({*range(SLOTS)} - {number for _, number in self.slots})
        assert await actor.do(partial(in_another_task, actor.semaphore.acquire, False)) == bool(free)
        self.has_got_slot[actor] = bool(free)
        if free:
            assert await actor.do(lambda: actor.semaphore.slot) == free[0]
            self.slots.append((actor, free[0]))

    async def release(self, actor):
        same = [each for each in self.slots if each[0].semaphore is actor.semaphore]
        meant = [each for each in same if each[0] is actor or actor not in self.has_got_slot]
        is_refused = same and not meant and self.has_got_slot[actor]
        with pytest.raises(InvalidRequest, match="freed nothing") if is_refused else nullcontext():
            await actor.do(partial(in_another_task, actor.semaphore.release))
        if meant:
            self.slots.remove(meant[-1])
        assert [each.slot for each in self.observer.locks("s")] == [number for _, number in self.slots]

    async def enter_once(self, actor):
        once = actor.client.once(name := self.random.choice("abc"), blocking=False)
        is_first = name not in self.done and (name, True) not in [each[2:] for each in self.blocks]
        assert await actor.do(getattr(once, actor.enter)) == is_first
        self.blocks.append((actor, once, name, is_first))

    async def exit_once(self, _):
        if self.blocks:
            actor, once, name, is_first = self.blocks.pop(self.random.randrange(len(self.blocks)))
            error, succeeds = self.random.choice([(None, 1), (SystemExit(0), 1), (SystemExit(2), 0), (KeyError(), 0)])
            for _ in range(self.random.choice([1, 2])):
                await actor.do(partial(getattr(once, actor.exit), None, error, None))
            self.done |= {name} if is_first and succeeds else set()
            eventually("the lock is free", lambda: not (is_first and self.observer.locks(name)))

    async def start(self, actor):
        number = len(self.jobs)

        def work():
            self.working.add(number)
            self.most_working = max(self.most_working, len(self.working))

        stop = partial(self.working.discard, number)
        self.jobs.append((actor, await actor.do(partial(actor.client.singleton, "job", work, stop))))
        self.queue.append(number)

    async def close(self, actor):
        if alike := [number for number, (maker, _) in enumerate(self.jobs) if type(maker) is type(actor)]:
            number = self.random.choice(alike)
            await actor.do(self.jobs[number][1].close)
            self.queue = [each for each in self.queue if each != number]

    def has_settled(self):
        return self.working == {*self.queue[:1]} and len(self.observer.locks("job")) == len(self.queue)


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.thorough) for seed in range(1, 6))])
def test_calls_in_any_order_agree_with_the_model(zraft_client, seed):
    async def scenario():
        model = Model(random := Random(seed), zraft_client)
        async with AsyncClient(timeout_s=PATIENCE_S) as client:
            kinds = [(InThread, zraft_client), (InTask, client)]
            actors = [kind(own, shared) for kind, own in kinds for shared in [own.semaphore("s", SLOTS)] * 3]
            kinds = [(model.acquire, model.release), (model.enter_once, model.exit_once), (model.start, model.close)]
            for _ in range(50):
                await asyncio.gather(*(random.choice(calls)(random.choice(actors)) for calls in kinds))
                await asyncio.to_thread(eventually, "the first in the queue works", model.has_settled)
                assert [number for number, (_, job) in enumerate(model.jobs) if job.is_active] == model.queue[:1]
            assert model.most_working == 1

    asyncio.run(scenario())
