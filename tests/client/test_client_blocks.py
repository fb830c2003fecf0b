"""A ``with`` block releases what it acquired wherever it ends, can limit its wait, and reports no false failure."""

import asyncio
import contextvars
import copy
import pickle
import weakref
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack
from itertools import permutations
from random import Random

import pytest

from tests.client.block_guards import KINDS, Wrapper, plain, tokens
from tests.client.fake_store import fake_store
from tests.support.awaiting import ANSWER_S, PATIENCE_S, eventually
from zraft import AsyncClient, LockTimeout
from zraft.client.patterns.blocks import OpenBlocks
from zraft.errors import InvalidRequest, Unavailable, ZraftError

cluster = pytest.fixture(fake_store)
LEASED = {**KINDS, "lease": lambda client: client.lease(600)}


def several_lines(guard):
    with (
        ExitStack(),
        guard as held,
        ExitStack(),
    ):
        yield held
        return


def stacked(guard):
    with ExitStack() as stack:
        yield stack.enter_context(guard)


def wrapped(guard):
    return plain(Wrapper(guard))


def popped(guard):
    with ExitStack() as stack:
        return stack.enter_context(guard), stack.pop_all()


async def async_plain(guard):
    async with guard as held:
        yield held


async def async_stacked(guard):
    async with AsyncExitStack() as stack:
        yield await stack.enter_async_context(guard)


def elsewhere(function, *arguments):
    """Call a function in a copy of the context, as FastAPI does with each half of a dependency."""
    return contextvars.copy_context().run(function, *arguments)


@pytest.mark.parametrize("dependency", [plain, stacked])
@pytest.mark.parametrize("kind", KINDS)
def test_block_that_ends_in_another_thread_releases(connect, kind, dependency):
    client = connect()
    guard = KINDS[kind](client)
    with ThreadPoolExecutor(1) as one, ThreadPoolExecutor(1) as other:
        for threads in [(one, other), (other, one)]:
            request = dependency(guard)
            for thread, holders in zip(threads, [1, 0], strict=True):
                thread.submit(elsewhere, next, request, None).result(PATIENCE_S)
                assert len(tokens(client)) == holders


@pytest.mark.parametrize("dependency", [plain, several_lines, stacked, wrapped])
@pytest.mark.parametrize("end", [list, lambda request: request.close()], ids=["returns", "raises"])
@pytest.mark.parametrize("run", [elsewhere, lambda function, request: function(request)], ids=["copy", "same context"])
def test_semaphore_frees_the_slot_of_the_block_that_ends(connect, dependency, end, run, caplog):
    client = connect()
    semaphore = client.semaphore("job", 3, 600)
    requests = [dependency(semaphore) for _ in range(3)]
    slots = [run(next, each) for each in requests]
    run(end, requests[1])
    assert [each.lost.is_set() for each in slots] == [False, True, False]
    assert not caplog.records


@pytest.mark.parametrize("dependency", [async_plain, async_stacked])
def test_asynchronous_block_may_end_in_another_task(cluster, dependency):
    async def step(request):
        return await anext(request, None)

    async def main():
        async with AsyncClient(cluster.config) as client:
            semaphore = client.semaphore("gpus", 2, 600)
            requests = [dependency(semaphore), dependency(semaphore)]
            slots = [await asyncio.create_task(step(each)) for each in requests]
            await step(requests[0])
            assert [each.lost.is_set() for each in slots] == [True, False]
            lock = client.lock("job", 600)
            first, second = dependency(lock), dependency(lock)
            await step(first)
            await asyncio.create_task(step(first))
            await asyncio.create_task(step(second))
            await step(second)
            assert await client.kv.list("job/") == []

    asyncio.run(main())


def test_block_that_released_early_leaves_the_next_holder_alone(connect):
    client = connect()
    lock = client.lock("job", 600)
    first, second = plain(lock), plain(lock)
    next(first).release()
    next(second)
    list(first)
    assert tokens(client) == [lock.token]


def test_context_identifies_a_block_without_a_with_statement(connect):
    semaphore = connect().semaphore("job", 2, 600)
    contexts = [contextvars.copy_context(), contextvars.copy_context()]
    slots = [each.run(semaphore.__enter__) for each in contexts]
    contexts[0].run(semaphore.__exit__, None, None, None)
    assert [each.lost.is_set() for each in slots] == [True, False]


def test_unidentified_blocks_keep_their_slots_until_all_have_ended(connect, caplog):
    """One frame makes all the calls with one instruction, as the worker of a thread pool does."""
    client = connect()
    semaphore = client.semaphore("job", 2, 600)
    enter, leave = [semaphore.__enter__], [semaphore.__exit__, None, None, None]
    for call, holders in [(enter, 1), (leave, 0), (enter, 1), (enter, 2), (leave, 2), (leave, 0)]:
        contextvars.copy_context().run(*call)
        assert len(tokens(client)) == holders
    assert caplog.text.count("semaphore job cannot tell which of its open blocks has ended") == 1


def test_inherited_context_does_not_identify_a_block(connect):
    client = connect()
    semaphore = client.semaphore("job", 2, 600)
    elsewhere(semaphore.__enter__)
    with semaphore as slot:
        elsewhere(semaphore.__exit__, None, None, None)
        assert not slot.lost.is_set()
    assert tokens(client) == []


@pytest.mark.parametrize("seed", range(20))
def test_open_blocks_release_each_block_once_and_never_early(seed):
    random = Random(seed)
    blocks = OpenBlocks("semaphore", "job")
    waiting, running, released = list(range(30)), {}, []
    while waiting or running:
        if waiting and (not running or random.random() < 0.5):
            number = waiting.pop()
            running[number] = contextvars.copy_context()
            running[number].run(blocks.begin, None, number)
        else:
            context = running.pop(random.choice(list(running)))
            released += random.choice([context.run, elsewhere])(blocks.end, None)
            assert running.keys().isdisjoint(released)
    assert sorted(released) == list(range(30))


def test_exit_stack_releases_what_was_acquired_before_its_push(connect):
    client = connect()
    semaphore, lock = client.semaphore("job", 2, 600), client.lock("other", 600)
    request = plain(semaphore)
    working = elsewhere(next, request)
    with ExitStack() as stack:
        for each in (semaphore, lock):
            each.acquire()
            stack.push(each)
    assert tokens(client) == [working.token]
    assert lock.lost.is_set()


def test_open_block_does_not_keep_its_caller_alive(connect):
    lock = connect().lock("job", 600)

    class Holder:
        def __init__(self):
            lock.__enter__()

    holder = weakref.ref(Holder())
    assert holder() is None


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("wait_s", [0, 0.05])
@pytest.mark.parametrize("is_shared", [True, False])
def test_block_does_not_run_after_its_wait_times_out(connect, kind, wait_s, is_shared):
    client = connect()
    guard = KINDS[kind](client, wait_s=wait_s)
    with guard if is_shared else KINDS[kind](client) as held:
        with pytest.raises(LockTimeout, match=f"{kind} job .* within {wait_s} s") as raised, guard:
            pytest.fail("the block ran without its lock")
        assert tokens(client) == [held.token]
    assert isinstance(raised.value, ZraftError) and not isinstance(raised.value, Unavailable)
    with guard as held:
        assert tokens(client) == [held.token]


@pytest.mark.parametrize("kind", KINDS)
def test_wait_limits_an_asynchronous_block_but_not_acquire(cluster, kind):
    async def main():
        async with AsyncClient(cluster.config) as client:
            async with KINDS[kind](client):
                acquiring = asyncio.create_task(KINDS[kind](client, wait_s=0).acquire())
                with pytest.raises(LockTimeout):
                    async with KINDS[kind](client, wait_s=0.1):
                        pytest.fail("the block ran without its lock")
            assert await acquiring

    asyncio.run(main())


@pytest.mark.parametrize("kind", KINDS)
def test_wait_must_be_a_time(connect, kind):
    client = connect()
    for wait_s in [-1, "2", True, float("nan")]:
        with pytest.raises(InvalidRequest, match="wait_s must be"):
            KINDS[kind](client, wait_s=wait_s)


@pytest.mark.long
@pytest.mark.medium
@pytest.mark.parametrize("kind", LEASED)
@pytest.mark.parametrize("is_asynchronous", [False, True])
def test_failed_release_after_a_block_is_logged_and_retried(cluster, connect, kind, is_asynchronous, caplog):
    def recover():
        assert "could not be released after its block" in caplog.text
        cluster.serve()
        eventually("the lease is revoked", lambda: not cluster.store.space.leases)

    async def main():
        async with AsyncClient(cluster.config, timeout_s=ANSWER_S) as client:
            async with LEASED[kind](client):
                cluster.leader = None
            recover()

    if is_asynchronous:
        asyncio.run(main())
    else:
        with LEASED[kind](connect(timeout_s=ANSWER_S)):
            cluster.leader = None
        recover()


@pytest.mark.long
@pytest.mark.medium
@pytest.mark.parametrize("kind", KINDS)
def test_failed_explicit_release_raises(cluster, connect, kind):
    with KINDS[kind](connect(timeout_s=ANSWER_S)) as held:
        cluster.leader = None
        with pytest.raises(ZraftError):
            held.release()


@pytest.mark.parametrize("kind", KINDS)
def test_pickling_a_lock_says_what_to_pass_instead(connect, kind):
    with pytest.raises(TypeError, match=rf"pass the client and the name instead, and call client\.{kind}\("):
        pickle.dumps(KINDS[kind](connect()))


def test_lock_can_be_copied(connect):
    assert copy.copy(connect().lock("job", 600)).acquire()


def test_popped_stack_frees_its_own_slot_also_in_a_child_context(connect):
    semaphore = connect().semaphore("job", 3, 600)
    other, _ = elsewhere(popped, semaphore)
    own, stack = popped(semaphore)
    with semaphore as enclosing:
        elsewhere(stack.close)
        assert [each.lost.is_set() for each in (other, own, enclosing)] == [False, True, False]


@pytest.mark.parametrize("order", list(permutations(range(3))))
def test_popped_stacks_of_one_context_close_in_any_order(connect, order, caplog):
    client = connect()
    semaphore = client.semaphore("job", 3, 600)
    blocks = dict(enumerate(popped(semaphore) for _ in range(3)))
    for number in order:
        blocks.pop(number)[1].close()
        assert tokens(client) == [slot.token for slot, _ in blocks.values()]
    assert not caplog.records


def test_popped_stack_of_another_thread_leaves_the_own_block_alone(connect):
    client = connect()
    semaphore = client.semaphore("job", 2, 600)
    with ThreadPoolExecutor(1) as thread:
        _, handed = thread.submit(popped, semaphore).result(PATIENCE_S)
    with ExitStack() as stack:
        own = stack.enter_context(semaphore)
        handed.close()
        assert tokens(client) == [own.token]


def test_tasks_that_get_popped_stacks_free_their_own_slots(cluster):
    async def main():
        async with AsyncClient(cluster.config) as client:
            semaphore = client.semaphore("job", 3, 600)
            slots, stacks = [], []
            for _ in range(3):
                async with AsyncExitStack() as stack:
                    slots.append(await stack.enter_async_context(semaphore))
                    stacks.append(stack.pop_all())
            await asyncio.create_task(stacks[1].aclose())
            assert [each.lost.is_set() for each in slots] == [False, True, False]

    asyncio.run(main())


def test_pushed_block_ends_inside_another_one(connect):
    client = connect()
    semaphore = client.semaphore("job", 3, 600)
    with semaphore as outer:
        with ExitStack() as stack:
            semaphore.__enter__()
            stack.push(semaphore)
            newer, _ = popped(semaphore)
        with ExitStack() as stack:
            semaphore.acquire()
            stack.push(semaphore)
        assert tokens(client) == [outer.token, newer.token]


def test_abandoned_stack_does_not_keep_a_lock_taken(connect):
    client = connect()
    lock = client.lock("job", 600)
    popped(lock)
    lock.release()
    popped(lock)[1].close()
    assert tokens(client) == []


def test_shared_wrapper_frees_the_slot_of_the_block_that_ends(connect):
    wrapper = Wrapper(connect().semaphore("job", 2, 600))
    requests = [plain(wrapper), plain(wrapper)]
    slots = [next(each) for each in requests]
    requests[0].close()
    assert [each.lost.is_set() for each in slots] == [True, False]
