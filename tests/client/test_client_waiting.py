"""How an asyncio task runs a program, and how the arguments of `Lock.acquire` become a time to wait."""

import asyncio
from concurrent.futures import Future
from typing import Any

import pytest

from zraft.client.calls.awaiting import perform
from zraft.client.calls.operations import Program, Wait
from zraft.client.locks import waiting_time
from zraft.errors import InvalidRequest, Unavailable


def test_program_in_a_task_gets_the_error_of_a_step_and_goes_on() -> None:
    failed: Future[int] = Future()
    failed.set_exception(Unavailable("no node answers"))
    answered: Future[int] = Future()
    answered.set_result(7)

    def program() -> Program[list[int]]:
        first = yield Wait(answered)
        with pytest.raises(Unavailable):
            yield Wait(failed)
        return [first, (yield Wait(answered))]

    no_caller: Any = None  # Only a step that is a call needs one.
    assert asyncio.run(perform(no_caller, program())) == [7, 7]


@pytest.mark.parametrize(
    ("first", "timeout", "blocking", "wait_s"),
    [
        (None, None, True, None),
        (2.0, None, True, 2.0),
        (True, 5, True, 5),
        (True, -1, True, None),
        (False, None, True, 0.0),
        (True, None, False, 0.0),
    ],
)
def test_acquire_takes_the_arguments_of_a_threading_lock(
    first: float | None, timeout: float | None, blocking: bool, wait_s: float | None
) -> None:
    assert waiting_time(first, timeout, blocking) == wait_s


def test_acquire_refuses_a_timeout_if_it_may_not_block() -> None:
    with pytest.raises(InvalidRequest, match="takes one of"):
        waiting_time(False, 5, True)
