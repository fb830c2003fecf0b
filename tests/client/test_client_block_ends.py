"""A plain ``with`` statement leaves nothing held, and nothing else is released early."""

import asyncio
import contextvars
import functools
import gc
import inspect
import itertools
import os
import signal
import sys
import threading
import weakref
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import pytest

import zraft
from tests.client.block_guards import KINDS, Wrapper, plain, tokens
from tests.client.fake_store import fake_store_for_once
from tests.support.awaiting import PATIENCE_S, eventually
from zraft import AsyncClient
from zraft.client.patterns.call_sites import call_site

cluster = pytest.fixture(fake_store_for_once)
ALL_KINDS = {**KINDS, "once": lambda client: client.once("job", ttl_s=600)}
SOURCE = str(Path(zraft.__file__).parent)
STILL_HELD = "job is still held after a with block"


def is_still_held(client):
    """Return whether a holder is left. The put is applied after any release that this client has queued."""
    gc.collect()
    client.kv.put("other", b"")
    return bool(tokens(client))


# -- acquired again inside the block -----------------------------------------------------------------------------------


@pytest.mark.parametrize("wrap", [lambda guard: guard, Wrapper], ids=["plain", "wrapped"])
@pytest.mark.parametrize("kind", KINDS)
def test_block_releases_what_it_has_acquired_again(connect, kind, wrap, caplog):
    """A lock that is taken again after a lost connection stays taken in python-zk/kazoo#282."""
    client = connect()
    guard = KINDS[kind](client)
    with wrap(guard):
        for _ in range(2):
            guard.release()
            assert guard.acquire()
        assert tokens(client) == [guard.token]
    assert tokens(client) == [] and not caplog.records


@pytest.mark.parametrize("kind", KINDS)
def test_loop_inside_a_block_does_not_keep_all_its_holds_in_memory(connect, kind):
    client = connect()
    guard = KINDS[kind](client)
    events = weakref.WeakSet()
    with guard:
        for _ in range(50):
            guard.release()
            guard.acquire()
            events.add(guard.lost)
        gc.collect()
        assert len(events) < 25
    assert tokens(client) == []


@pytest.mark.parametrize("kind", KINDS)
def test_coroutine_releases_what_it_has_acquired_again(cluster, kind):
    async def main():
        async with AsyncClient(cluster.config) as client:
            guard = KINDS[kind](client)
            async with guard:
                await guard.release()
                assert await guard.acquire()
            assert await client.kv.list("job/") == []

    asyncio.run(main())


def test_condition_may_wait_inside_its_block(connect):
    client = connect()
    condition = threading.Condition(client.lock("job", 600))
    with condition:
        assert not condition.wait(0.01)
        assert tokens(client)
    assert tokens(client) == []


@pytest.mark.parametrize("kind", KINDS)
def test_block_does_not_release_what_another_thread_has_acquired(connect, kind, caplog):
    client = connect()
    guard = KINDS[kind](client)
    with ThreadPoolExecutor(1) as other, guard as held:
        held.release()
        assert other.submit(guard.acquire).result(PATIENCE_S)
    assert len(tokens(client)) == 1 and STILL_HELD in caplog.text


@pytest.mark.parametrize("kind", KINDS)
def test_block_does_not_release_what_a_child_task_has_acquired(cluster, kind):
    async def main():
        async with AsyncClient(cluster.config) as client:
            guard = KINDS[kind](client)
            async with guard:
                await guard.release()
                await asyncio.create_task(guard.acquire())
            assert len(await client.kv.list("job/")) == 1

    asyncio.run(main())


def test_further_slot_outlasts_the_block_in_which_it_was_acquired(connect, caplog):
    client = connect()
    semaphore = client.semaphore("job", 2, 600)
    with semaphore:
        semaphore.acquire()
    assert tokens(client) == [semaphore.token] and not caplog.records


# -- an exception from a signal handler --------------------------------------------------------------------------------


class TimeLimitError(Exception):
    pass


@pytest.fixture
def _has_handler():
    """As in a Celery worker. Without a handler, the calling thread would run the client's event loop itself."""
    before = signal.signal(signal.SIGUSR1, lambda *_: None)
    yield
    signal.signal(signal.SIGUSR1, before)


def run_until_line(work, number):
    """Raise an exception at that line of zraft's code that `work` runs; return whether it got so far."""
    lines = itertools.count(1)
    has_raised = False

    def trace(frame, event, _):
        nonlocal has_raised
        if not frame.f_code.co_filename.startswith(SOURCE):
            return None
        if event == "line" and next(lines) == number:
            has_raised = True
            raise TimeLimitError
        return trace

    def isolated():
        # A tracer that raises can leave an exception as the handled one. A generator keeps that to itself.
        with suppress(TimeLimitError):
            work()
        yield

    before = sys.gettrace()
    gc.disable()
    sys.settrace(trace)
    try:
        list(isolated())
    finally:
        sys.settrace(before)
        gc.enable()
    return has_raised


def interrupt_exit(frame, event, _):
    if frame.f_code.co_name == "__exit__":
        raise TimeLimitError


def empty_block(guard):
    with guard:
        pass


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.usefixtures("_has_handler")
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
@pytest.mark.parametrize("step", [pytest.param(1, marks=pytest.mark.thorough), 13])
@pytest.mark.parametrize("kind", KINDS)
def test_exception_at_any_line_leaves_nothing_held(cluster, connect, kind, step):
    """A task that times out leaves its lock behind in ionelmc/python-redis-lock#73."""
    try:
        for number in itertools.count(1, step):
            gc.freeze()  # So that a collection does not scan the clients of all earlier rounds.
            client = connect()
            guard = KINDS[kind](client, wait_s=PATIENCE_S)
            empty_block(guard)
            if not run_until_line(functools.partial(empty_block, guard), number):
                break
            gc.collect()
            eventually(f"no lease is left after line {number}", lambda: not cluster.store.space.leases, pause_s=0.001)
            empty_block(guard)
            client.close()
    finally:
        gc.unfreeze()
    assert number > 300
    assert sys.exception() is None, "each later exception of this thread would have that one as its context"


@pytest.mark.parametrize("kind", ALL_KINDS)
def test_exit_that_never_begins_still_releases(connect, kind, caplog):
    client = connect()
    guard = ALL_KINDS[kind](client)
    before = sys.gettrace()
    with suppress(TimeLimitError), guard:
        sys.settrace(interrupt_exit)
    sys.settrace(before)
    assert not is_still_held(client)
    eventually("it is logged", lambda: "its with statement was interrupted" in caplog.text)
    with guard:
        assert not guard.lost.is_set()


@pytest.mark.parametrize("kind", KINDS)
def test_interrupted_exit_releases_although_its_traceback_is_kept(connect, kind):
    client = connect()
    guard = KINDS[kind](client)
    interrupted = mock.patch.object(type(guard), "_exit", side_effect=TimeLimitError)
    with interrupted, pytest.raises(TimeLimitError) as kept, guard:
        guard.release()
        guard.acquire()
    assert not is_still_held(client) and kept.traceback


@pytest.mark.parametrize("kind", KINDS)
def test_block_finishes_a_release_that_was_interrupted_inside_it(connect, kind):
    client = connect()
    with KINDS[kind](client) as held:
        with mock.patch.object(held.holder, "end", side_effect=TimeLimitError), pytest.raises(TimeLimitError):
            held.release()
        assert tokens(client)
    assert not is_still_held(client)


def enter_by_stack(guard):
    ExitStack().enter_context(guard)


def enter_by_wrapper(guard):
    Wrapper(guard).__enter__()


def enter_directly(guard):
    callback, _ = guard.__exit__, guard.__enter__()
    del callback


def enter_after_push(guard):
    with ExitStack() as stack:
        stack.push(guard)  # Python looks up the exit method as a with statement does.
        guard.__enter__()
        stack.pop_all()


def enter_through_the_class(guard):
    callback = type(guard).__exit__
    type(guard).__enter__(guard)
    del callback


def enter_for_a_proxy(guard):
    class Keeping:
        __enter__ = staticmethod(lambda: guard.__enter__())  # noqa: PLW0108 - the lookup must come late
        __exit__ = property(lambda _: (guard.__exit__, lambda *_: None)[1])

    with Keeping():
        pass


@pytest.mark.parametrize(
    "enter",
    [enter_by_stack, enter_by_wrapper, enter_directly, enter_after_push, enter_through_the_class, enter_for_a_proxy],
)
@pytest.mark.parametrize("kind", ALL_KINDS)
def test_only_a_plain_statement_releases_by_collection(connect, kind, enter):
    client = connect()
    guard = ALL_KINDS[kind](client)
    enter(guard)
    assert is_still_held(client) and not guard.lost.is_set()


@pytest.mark.parametrize("kind", KINDS)
def test_abandoned_generator_keeps_its_lock_during_its_cleanup(connect, kind):
    client = connect()
    seen = []

    def request(cycle):
        with KINDS[kind](client):
            try:
                yield
            finally:
                client.kv.put("other", b"")
                seen.append(len(tokens(client)))

    cycle = []
    cycle.append(request(cycle))
    next(cycle[0])
    del cycle
    assert not is_still_held(client) and seen == [1]


@pytest.mark.parametrize("kind", KINDS)
def test_forked_child_releases_nothing_of_its_parent(connect, kind):
    client = connect()
    guard = KINDS[kind](client)
    with suppress(TimeLimitError), guard:
        pid = os.fork()
        if pid == 0:
            sys.settrace(interrupt_exit)
        else:
            assert os.waitpid(pid, 0)[1] == 0
            assert is_still_held(client)
    if pid == 0:
        try:
            is_still_held(client)  # This collects the callback, and sends all that the child has queued.
            os._exit(0)
        finally:
            os._exit(1)


REQUEST = contextvars.ContextVar("request")


def abandon_generator(guard, _):
    REQUEST.set(SimpleNamespace(rows=plain(guard)))
    next(REQUEST.get().rows)


def abandon_coroutine(guard, _):
    async def work():
        with guard:
            await asyncio.sleep(0)

    REQUEST.set(SimpleNamespace(work=work()))
    REQUEST.get().work.send(None)


def abandon_traced_generator(guard, monkeypatch):
    add_tracer(monkeypatch, guard, "__enter__", "__exit__")
    abandon_generator(guard, monkeypatch)


@pytest.mark.parametrize("abandon", [abandon_generator, abandon_coroutine, abandon_traced_generator])
@pytest.mark.parametrize("kind", ALL_KINDS)
def test_block_that_only_its_context_refers_to_is_collected(connect, kind, abandon, monkeypatch):
    client = connect()
    context = contextvars.copy_context()
    context.run(abandon, ALL_KINDS[kind](client), monkeypatch)
    assert is_still_held(client)
    del context
    assert not is_still_held(client)


@pytest.mark.parametrize("kind", ALL_KINDS)
def test_asynchronous_generator_that_only_its_context_refers_to_is_collected(cluster, kind):
    async def rows(client):
        async with ALL_KINDS[kind](client):
            yield

    async def request(client):
        REQUEST.set(SimpleNamespace(rows=rows(client)))
        await anext(REQUEST.get().rows)
        assert await client.kv.list("job/")

    async def main():
        async with AsyncClient(cluster.config) as client, asyncio.timeout(PATIENCE_S):
            await asyncio.create_task(request(client))
            while await client.kv.list("job/"):
                gc.collect()

    asyncio.run(main())


# -- callers whose frames say nothing ----------------------------------------------------------------------------------


class Traced:
    """Wraps a method as wrapt does: it passes each lookup on, and one instruction makes all calls."""

    def __init__(self, method):
        self.method = method

    def __get__(self, instance, owner):
        return Traced(self.method.__get__(instance, owner))

    def __call__(self, *arguments):
        return self.method(*arguments)


def add_tracer(monkeypatch, guard, *names):
    for name in names:
        monkeypatch.setattr(type(guard), name, Traced(inspect.getattr_static(guard, name)), raising=False)


def step(request):
    """Resume a generator in a context of its own, as FastAPI does with a dependency."""
    return contextvars.copy_context().run(next, request, None)


@pytest.mark.parametrize("names", [("__enter__", "__exit__"), ("__enter__",)], ids=["both", "entry"])
def test_traced_statement_frees_only_its_own_slot(connect, names, monkeypatch, caplog):
    """With both methods traced, the frames look as they do for a caller that is compiled with Cython."""
    client = connect()
    semaphore = client.semaphore("job", 2, 600, wait_s=0)
    add_tracer(monkeypatch, semaphore, *names)
    long_job = plain(semaphore)
    slot = step(long_job)
    for _ in range(2):
        short_job = plain(semaphore)
        step(short_job)
        step(short_job)
        assert tokens(client) == [slot.token]
    step(long_job)
    assert tokens(client) == [] and not caplog.records


def test_traced_once_does_not_record_failed_work_for_the_blocks_that_skipped_it(connect, monkeypatch):
    once = connect().once("job", ttl_s=600, blocking=False)
    add_tracer(monkeypatch, once, "__enter__", "__exit__")
    with pytest.raises(TimeLimitError), once as is_first:
        assert is_first
        for _ in range(2):
            assert list(plain(once)) == [False]
        raise TimeLimitError
    assert not once.is_done()


def test_older_statement_is_not_taken_for_a_newer_one_with_the_same_frame(connect):
    """Compiled generators have no frames, so each call seems to come from the code that resumes them."""
    client = connect()
    semaphore = client.semaphore("job", 2, 600)
    site = call_site(None, depth=0)
    sites = [site._replace(instruction=each) for each in range(4)]
    requests = [plain(semaphore), plain(semaphore)]
    with mock.patch("zraft.client.patterns.exit_callbacks.call_site", side_effect=sites):
        slots = [next(each) for each in requests]
        requests[0].close()
    assert tokens(client) == [slots[1].token]


def test_decorator_of_both_methods_frees_slots_when_all_blocks_have_ended(connect, monkeypatch):
    """It looks up the exit method only once, so that no callback stands for a block."""

    def decorated(method):
        return lambda *arguments: method(*arguments)  # noqa: PLW0108 - one frame must make both calls

    client = connect()
    semaphore = client.semaphore("job", 3, 600)
    for name in ("__enter__", "__exit__"):
        monkeypatch.setattr(type(semaphore), name, decorated(getattr(type(semaphore), name)))
    with semaphore:
        for _ in range(2):
            empty_block(semaphore)
        assert len(tokens(client)) == 3
    assert tokens(client) == []


def test_statement_may_exit_and_enter_again_by_direct_calls(connect, caplog):
    def job(semaphore, exits):
        with semaphore as slot:
            for _ in range(exits):
                semaphore.__exit__(None, None, None)
                semaphore.__enter__()
            yield slot

    client = connect()
    semaphore = client.semaphore("job", 2, 600, wait_s=0)
    other = job(semaphore, exits=0)
    slot = step(other)
    list(job(semaphore, exits=1))
    assert tokens(client) == [slot.token] and not caplog.records


# -- thread pools and mocks --------------------------------------------------------------------------------------------


@pytest.mark.parametrize("wrap", [lambda guard: guard, Wrapper], ids=["plain", "wrapped"])
def test_thread_of_a_pool_does_not_free_the_slot_of_another_job(connect, wrap, caplog):
    """The two calls land in different threads of a pool in tox-dev/filelock#533."""
    client = connect()
    guard = wrap(client.semaphore("job", 2, 600))
    with ThreadPoolExecutor(1) as thread:
        slots = [thread.submit(guard.__enter__).result(PATIENCE_S) for _ in range(2)]
        thread.submit(guard.__exit__, None, None, None).result(PATIENCE_S)
        assert not any(each.lost.is_set() for each in slots)
        assert "cannot tell which of its open blocks has ended" in caplog.text
        thread.submit(guard.__exit__, None, None, None).result(PATIENCE_S)
    assert tokens(client) == []


@pytest.mark.parametrize("autospec", [None, True])
@pytest.mark.parametrize("kind", ALL_KINDS)
def test_exit_methods_can_be_patched(cluster, connect, kind, autospec):
    def patched(guard, name):
        return mock.patch.object(type(guard), name, autospec=autospec)

    async def main():
        async with AsyncClient(cluster.config) as client:
            guard = ALL_KINDS[kind](client)
            assert inspect.iscoroutinefunction(guard.__aexit__)
            with patched(guard, "__aenter__"), patched(guard, "__aexit__") as leave:
                async with guard:
                    pass
            leave.assert_awaited_once_with(*[guard] * bool(autospec), None, None, None)

    asyncio.run(main())
    client = connect()
    guard = ALL_KINDS[kind](client)
    with patched(guard, "__enter__"), patched(guard, "__exit__") as leave, guard:
        pass
    leave.assert_called_once_with(*[guard] * bool(autospec), None, None, None)
    assert guard.__exit__.__name__ == "__exit__"
    empty_block(guard)
    assert tokens(client) == []


def test_lost_can_be_replaced_by_a_plain_event(connect):
    lock = connect().lock("job", 600)
    with mock.patch.object(lock, "lost", threading.Event()) as lost:
        with lock:
            assert lock.lost is lost and not lost.is_set()
        assert lost.is_set()
