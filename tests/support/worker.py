"""A thread that keeps a cluster busy during a test."""

import threading
from collections.abc import Callable
from typing import Self

from tests.support.awaiting import SOON_S


class Worker(threading.Thread):
    """A thread that repeats a step until the end of the block, which then raises its error."""

    def __init__(self, step: Callable[[], None], pause_s: float = 0) -> None:
        super().__init__(daemon=True)
        self._step, self._pause_s = step, pause_s
        self._stopping = threading.Event()
        self._failure: BaseException | None = None

    def run(self) -> None:
        """Repeat the step."""
        try:
            while not self._stopping.is_set():
                self._step()
                if self._pause_s:
                    self._stopping.wait(self._pause_s)
        except BaseException as error:  # noqa: BLE001 - raised again by __exit__
            self._failure = error

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopping.set()
        self.join(SOON_S + 60)
        assert not self.is_alive(), "a worker does not stop"
        if self._failure is not None:
            raise self._failure
