"""The client's futures behave as those of the standard library, also when several threads use one at the same time."""

import asyncio
import itertools
import sys
import threading
from collections.abc import Callable
from concurrent.futures import (
    ALL_COMPLETED,
    FIRST_COMPLETED,
    CancelledError,
    Future,
    InvalidStateError,
    as_completed,
    wait,
)
from functools import partial
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.awaiting import eventually
from zraft.client.calls.future import QuickFuture, Wakeup

ROUNDS = 2_000


def outcome(action: Callable[[], Any]) -> object:
    """Return what an action returns, or the kind of error that it raises."""
    try:
        return action()
    except (CancelledError, InvalidStateError, TimeoutError, KeyError) as error:
        return type(error)


STEPS: dict[str, Callable[[Future[int], list[str]], object]] = {
    "start": lambda future, called: future.set_running_or_notify_cancel() if not future.running() else None,
    "cancel": lambda future, called: future.cancel(),
    "finish": lambda future, called: future.set_result(1),
    "fail": lambda future, called: future.set_exception(KeyError("x")),
    "ask": lambda future, called: (future.done(), future.cancelled(), future.running()),
    "result": lambda future, called: future.result(0),
    "exception": lambda future, called: type(future.exception(0)),
    "call back": lambda future, called: future.add_done_callback(
        lambda done: called.append(repr(outcome(done.result)))
    ),
}


@given(st.lists(st.sampled_from(sorted(STEPS)), max_size=8))
def test_each_step_does_what_the_standard_library_does(steps: list[str]) -> None:
    """Apart from misuse: a future is started once, and not after its end."""
    assert life(QuickFuture(), steps) == life(Future(), steps)


def life(future: Future[int], steps: list[str]) -> list[tuple[str, object, list[str]]]:
    """Return what each step does to a future, and which callbacks were called by then."""
    called: list[str] = []
    found = []
    is_started = False
    for step in steps:
        if step == "start" and (is_started or (future.done() and not future.cancelled())):
            continue
        is_started = is_started or step == "start"
        found.append((step, outcome(partial(STEPS[step], future, called)), list(called)))
    return found


def race(*actions: Callable[[], None]) -> None:
    """Run the actions in threads of their own, as nearly at the same time as possible."""
    barrier = threading.Barrier(len(actions))

    def run(action: Callable[[], None]) -> None:
        barrier.wait()
        action()

    threads = [threading.Thread(target=run, args=(action,)) for action in actions]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(20)
        assert not thread.is_alive(), "a wake-up was lost"


@pytest.mark.medium
def test_no_wake_up_is_lost() -> None:
    for number in range(ROUNDS):
        future: QuickFuture[int] = QuickFuture()
        future.set_running_or_notify_cancel()
        found: list[object] = []
        race(
            lambda future=future, number=number: future.set_result(number),
            lambda future=future, found=found: found.append(future.result(10)),
            lambda future=future, found=found: found.append(len(wait([future], 10).done)),
        )
        assert sorted(found, key=str) == sorted([number, 1], key=str)


@pytest.mark.medium
def test_each_callback_is_called_once() -> None:
    for number in range(ROUNDS):
        future: QuickFuture[int] = QuickFuture()
        future.set_running_or_notify_cancel()
        called: list[int] = []
        future.add_done_callback(lambda done, called=called: called.append(0))
        race(
            lambda future=future, number=number: future.set_result(number),
            lambda future=future, called=called: future.add_done_callback(lambda done: called.append(1)),
            lambda future=future, called=called: future.add_done_callback(lambda done: called.append(2)),
        )
        assert sorted(called) == [0, 1, 2]


@pytest.mark.medium
def test_it_is_either_started_or_cancelled() -> None:
    for _ in range(ROUNDS):
        future: QuickFuture[int] = QuickFuture()
        found: dict[str, bool] = {}
        race(
            lambda future=future, found=found: found.update(starts=future.set_running_or_notify_cancel()),
            lambda future=future, found=found: found.update(cancels=future.cancel()),
        )
        assert found["starts"] is not found["cancels"]
        assert future.cancelled() is found["cancels"]


def test_functions_of_the_standard_library_accept_it() -> None:
    futures: list[QuickFuture[int]] = [QuickFuture() for _ in range(4)]
    for future in futures:
        future.set_running_or_notify_cancel()
    futures[0].set_result(0)
    assert wait(futures, 10, FIRST_COMPLETED).done == {futures[0]}
    timer = threading.Timer(0.01, lambda: [future.set_result(1) for future in futures[1:]])
    timer.start()
    assert len(list(as_completed(futures, 10))) == 4
    assert not wait(futures, 10, ALL_COMPLETED).not_done


@pytest.mark.parametrize("has_condition", [False, True])
@pytest.mark.parametrize("line", range(12))
def test_as_completed_yields_it_once_whenever_it_begins(line: int, has_condition: bool) -> None:
    """Another thread begins to wait at each line of `set_result` in turn."""
    first, last = QuickFuture(), QuickFuture()
    if has_condition:
        wait([first], 0)
    found, lines = [], itertools.count()
    waiting = threading.Thread(target=lambda: found.extend(as_completed([first, last], 10)))

    def trace(frame, event, argument):
        if event == "line" and frame.f_code.co_name == "_finish" and next(lines) == line:
            waiting.start()
            waiting.join(0.02)
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        first.set_result(1)
    finally:
        sys.settrace(before)
    if waiting.ident is None:
        waiting.start()
    eventually("it has the first one", lambda: found)
    last.set_result(2)
    waiting.join(10)
    assert found == [first, last]


def test_wakeup_may_be_rung_again_and_after_it_was_cancelled() -> None:
    rung, cancelled = Wakeup(), Wakeup()
    assert cancelled.cancel()
    for each in (rung, cancelled) * 2:
        each.ring()
    assert rung.result(0) is None and cancelled.cancelled()


def test_event_loop_can_wait_for_it() -> None:
    async def run() -> int:
        future: QuickFuture[int] = QuickFuture()
        threading.Timer(0.01, lambda: future.set_result(7)).start()
        cancelled: QuickFuture[int] = QuickFuture()
        waiting = asyncio.wrap_future(cancelled)
        waiting.cancel()
        with pytest.raises(asyncio.CancelledError):
            await waiting
        await asyncio.sleep(0)  # The event loop passes that on in its next turn.
        assert cancelled.cancelled()
        return await asyncio.wrap_future(future)

    assert asyncio.run(run()) == 7
