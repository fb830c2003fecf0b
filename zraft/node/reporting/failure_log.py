"""Logs the exceptions of state machines with tracebacks, at a limited rate: a replay may have millions of them."""

from collections.abc import Callable, Mapping

from loguru import logger

from zraft.machines.classes import is_adapter
from zraft.machines.machine import StateMachine
from zraft.machines.user.tracebacks import locate_error, place_of, traceback_text, with_place
from zraft.node.reporting import log_sinks
from zraft.wire.confidential import Confidential

AGAIN_MS = 10_000
"""For so long after its traceback, an exception of the same type at the same place is only counted."""
KINDS_MAX = 10
"""The most tracebacks that are logged within `AGAIN_MS`."""


class FailureLog:
    """Logs the exceptions of one node's state machines, and only counts their repetitions."""

    def __init__(self, now_ms: Callable[[], float], machines: Mapping[str, StateMachine]) -> None:
        self._with_secrets = {name for name, each in machines.items() if is_adapter(each) and each.offer.has_secrets()}
        """The state machines whose classes have a ``SecretStr``. The text of their exceptions is never logged."""
        self._now_ms = now_ms
        self._until_ms = 0.0
        """When to log the counts of repeated exceptions, and reset them."""
        self._repeated: dict[tuple[str, str, str], int] = {}
        """How often each exception has recurred since its traceback, by machine, type and source location."""
        self._others = 0
        """How many exceptions were beyond `KINDS_MAX`."""

    def failed(self, machine: str, error: BaseException) -> None:
        """Log or count an exception."""
        self.log_rest()
        if not self._repeated:
            self._until_ms = self._now_ms() + AGAIN_MS
        kind = (machine, type(error).__name__, place_of(error))
        if kind in self._repeated:
            self._repeated[kind] += 1
        elif len(self._repeated) == KINDS_MAX:
            self._others += 1
        else:
            self._repeated[kind] = 0
            head = f"the state machine {machine} failed: "
            # The public text has only the type and the place, since the text of an exception may quote data.
            public = head + with_place(*kind[1:])
            if machine in self._with_secrets:
                log_sinks.log("ERROR", public, traceback_text(error, _without_text))
            else:
                log_sinks.log("ERROR", Confidential(head + locate_error(error), public), traceback_text(error))

    def log_rest(self) -> None:
        """Log and reset the counts of suppressed exceptions, once their interval is over."""
        if self._now_ms() < self._until_ms:
            return
        for (machine, kind, place), count in self._repeated.items():
            if count:
                logger.error(
                    "the state machine {} failed {:,} more times: {}{}", machine, count, kind, place and f" ({place})"
                )
        if self._others:
            logger.error("state machines failed {:,} more times, in other ways", self._others)
        self._repeated = {}
        self._others = 0


def _without_text(error: BaseException) -> str:
    """Describe an exception by its type. A search of its text would miss a secret that is escaped or truncated."""
    return f"{type(error).__name__} (its text is hidden, since the class has a SecretStr)"
