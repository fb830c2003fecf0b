"""How a run of a hook has ended, and the one rule for whether it has failed. No I/O.

Status, history, log level, monitor, page and metrics all start from `ScriptExit.result`, so they cannot disagree.

The *guard* is the process that runs the hooks of a node, and a *keeper* is the process that watches over one run.
"""

from enum import Enum, StrEnum, auto
from typing import NamedTuple

from zraft.floating_ip.command_line import CANNOT_RUN, RUN_AGAIN
from zraft.wire.event_types import HookEvent, HookState


class ExitReason(StrEnum):
    """Why a run has ended. A later version may send other reasons, which count as failures."""

    EXIT = auto()
    """The hook has exited, or a signal from outside zraft has ended it."""
    TIMEOUT = auto()
    KEEPER_DIED = auto()
    GUARD_DIED = auto()
    END = auto()
    """The node has given the job up, and no other hook follows."""
    REPLACED = auto()
    """Another run had to start."""
    STOP = auto()
    """The node is shutting down."""
    DEADLINE = auto()
    """The script lease has expired."""
    NODE_DIED = auto()
    FINISH = auto()
    """A planned stop, with the time of ``hooks.stop_grace_ms``."""
    FAULT = auto()
    """The node has cut a planned stop short, for example because it cannot hold its floating IP."""


_REQUESTED = (
    ExitReason.END,
    ExitReason.REPLACED,
    ExitReason.STOP,
    ExitReason.DEADLINE,
    ExitReason.NODE_DIED,
    ExitReason.FINISH,
    ExitReason.FAULT,
)
"""The reasons for which zraft itself ends a run."""


class Result(Enum):
    """What the end of a run means."""

    SUCCEEDED = auto()
    FAILED = auto()
    STOPPED = auto()
    """zraft has asked for this end, so the exit code does not matter. A JVM, for one, answers SIGTERM with 143."""


class ScriptExit(NamedTuple):
    """The end of one run."""

    reason: str = ExitReason.EXIT
    """An `ExitReason`; without `has_started`, why the hook could not be started."""
    exit_code: int | None = None
    signal: int | None = None
    has_started: bool = True
    must_keep_running: bool = False
    """Whether the hook is a service that is not restarted after an exit with 0, so that this is a failure too."""

    @classmethod
    def of_event(cls, event: HookEvent) -> ScriptExit | None:
        """Return the end that an event reports; None if the run is not over."""
        if not event.is_over:
            return None
        return cls(
            reason=event.reason or ExitReason.EXIT,
            exit_code=event.exit_code,
            signal=event.signal,
            has_started=event.state != HookState.FAILED,
            must_keep_running=event.starts_again is False,
        )

    @property
    def result(self) -> Result:
        """Whether the run has succeeded, has failed, or was stopped at our request."""
        if not self.has_started:
            return Result.FAILED
        if self.reason in _REQUESTED:
            return Result.STOPPED
        is_clean = self.reason == ExitReason.EXIT and self.exit_code == 0
        return Result.SUCCEEDED if is_clean and not self.must_keep_running else Result.FAILED

    @property
    def has_code_0(self) -> bool:
        """Whether the hook itself has exited with 0. Unlike a success, that includes an exit after a stop signal."""
        return self.exit_code == 0

    @property
    def asks_again(self) -> bool:
        """Whether the exit code asks for another run on the same node."""
        return self.exit_code == RUN_AGAIN

    @property
    def cannot_run(self) -> bool:
        """Whether the exit code says that the hook, or a program of it, cannot be run at all."""
        return self.exit_code in CANNOT_RUN

    @property
    def is_lost(self) -> bool:
        """Whether nothing is known of how the process has ended, because its guard or keeper has died."""
        return self.has_started and self.exit_code is None and self.signal is None

    def describe(self) -> str:
        """Return the cause for a display, such as ``exit code 3``, ``signal 9`` or ``timeout``."""
        if not self.has_started:
            return "cannot be run"
        if self.reason != ExitReason.EXIT:
            return self.reason.replace("_", " ")
        return f"signal {self.signal}" if self.signal else f"exit code {self.exit_code}"

    @property
    def ending(self) -> str:
        """The text that nodes send, such as ``timeout, killed by signal 9``. Clients compare ``exit code N``."""
        if not self.has_started:
            return f"cannot be run: {self.reason}"
        how = f"killed by signal {self.signal}" if self.signal else f"exit code {self.exit_code}"
        return how if self.reason == ExitReason.EXIT else f"{self.describe()}, {how}"


def result_of(event: HookEvent) -> Result | None:
    """Return the result of the run that an event ends; None if the run is not over."""
    end = ScriptExit.of_event(event)
    return None if end is None else end.result
