"""How the power-off of a job's host has ended, from the recorded runs of the power-off hook. No I/O.

A new leader runs that hook to turn off the host on which the job ran last, before it starts the job itself.
"""

from collections.abc import Iterator, Sequence
from enum import StrEnum, auto
from typing import NamedTuple

from zraft.client.history import HookRun, hook_runs
from zraft.raft.types import NodeId, Term
from zraft.wire.event_reading import Decoded
from zraft.wire.event_types import HookEvent
from zraft.wire.script_exit import ExitReason, Result, ScriptExit


class PowerOffResult(StrEnum):
    """How a power-off has ended. The values are those of ``zraft job history --json``."""

    UNFINISHED = auto()
    """The hook still runs, or no node has recorded its end."""
    POWERED_OFF = auto()
    FAILED = auto()
    HOST_ANSWERED = auto()
    """The host answered while the hook ran, so the leader killed the hook, or ignored its success."""
    CANCELLED = auto()
    """The leader killed the hook for another reason, for example because it stepped down."""
    STARTED_WITHOUT = auto()
    """The next run of the job started although the hook had not succeeded."""


_WORDS = {
    PowerOffResult.UNFINISHED: "power-off of {target} started",
    PowerOffResult.POWERED_OFF: "powered off {target}",
    PowerOffResult.FAILED: "power-off of {target} failed",
    PowerOffResult.HOST_ANSWERED: "power-off of {target} cancelled, since it answered",
    PowerOffResult.CANCELLED: "power-off of {target} cancelled",
    PowerOffResult.STARTED_WITHOUT: "the job started without a power-off of {target}",
}


class PowerOff(NamedTuple):
    """The outcome of a run of the power-off hook, which turns off the host of the node `target`."""

    target: NodeId
    result: PowerOffResult
    failure: str = ""
    """How the hook has failed, such as ``exit code 1``."""

    @classmethod
    def of(cls, run: HookRun) -> PowerOff:
        """Return the end of a recorded run."""
        if run.ended is None:
            return cls(run.target, PowerOffResult.UNFINISHED)
        end = ScriptExit(run.reason or ExitReason.EXIT, run.exit_code, run.signal, has_started=run.started is not None)
        # A hook that could not be started has an error message as its reason. One of zraft's own reasons means a skip.
        was_skipped = not end.has_started and run.reason in tuple(ExitReason)
        if was_skipped:
            return cls(run.target, PowerOffResult.CANCELLED)
        return cls.of_end(run.target, end, target_answered=run.target_answered)

    @classmethod
    def of_end(cls, target: NodeId, end: ScriptExit, *, target_answered: bool) -> PowerOff:
        """Return what an exit of the hook means."""
        if end.result is Result.FAILED:
            return cls(target, PowerOffResult.FAILED, end.describe())
        if target_answered:
            return cls(target, PowerOffResult.HOST_ANSWERED)
        if end.result is Result.SUCCEEDED:
            return cls(target, PowerOffResult.POWERED_OFF)
        return cls(target, PowerOffResult.CANCELLED)

    @property
    def text(self) -> str:
        """The end as a clause, such as ``power-off of n1 failed (exit code 1)``."""
        text = _WORDS[self.result].format(target=self.target)
        if self.failure and self.result is PowerOffResult.STARTED_WITHOUT:
            return f"{text}, since that hook failed ({self.failure})"
        return f"{text} ({self.failure})" if self.failure else text


def power_offs(events: Sequence[Decoded]) -> Iterator[tuple[Term, PowerOff]]:
    """Yield how each run of the power-off hook has ended, with its term, oldest first."""
    reports = [(event, body) for event, body in events if isinstance(body, HookEvent)]
    tries = hook_runs(event for event, body in reports if body.event == "power_off")
    # The hosts, each with a term, for which the job started although they were not known to be off.
    unconfirmed = {(body.not_powered_off, body.term) for _, body in reports if body.not_powered_off}
    failures: dict[tuple[NodeId, Term], str] = {}
    for each in sorted(tries, key=lambda each: (each.term, each.seq)):
        power_off = PowerOff.of(each)
        if (key := (each.target, each.term)) in unconfirmed:
            # The leader kills a try that still runs when it goes on, so an earlier try may have the failure.
            failures[key] = power_off.failure or failures.get(key, "")
            power_off = PowerOff(each.target, PowerOffResult.STARTED_WITHOUT, failures[key])
        yield each.term, power_off
