"""Carries out one call of a user's state machine, and counts how the calls have ended.

A *step* is one command or query at its place in the log. An exception that the class declares needs care: the machine
returns it as an ordinary answer, so the step's `Outcome` is `ACCEPTED`. But the user's code has refused the call, so
`is_refusal` returns True for it, and `CommandCounts` counts it as `REFUSED`.
"""

from collections.abc import Iterable
from enum import StrEnum

import msgspec

from zraft.errors import InvalidRequest, StoreFull
from zraft.machines.failures import describe_error
from zraft.machines.machine import Applied, StateMachine
from zraft.machines.replicated.adapter import Adapter
from zraft.machines.user.tracebacks import place_of, with_place
from zraft.simulation.checkers.replay import answer_to
from zraft.simulation.machines import USER_MACHINE
from zraft.simulation.own.calls import Calls
from zraft.text import one_line
from zraft.wire.requests import Answer


class Step(msgspec.Struct, frozen=True, array_like=True):
    """A command or a query."""

    request: bytes
    at: Applied
    is_command: bool = True


class Ending(StrEnum):
    """How a call has ended."""

    ACCEPTED = "accepted"
    """The machine returned an answer."""
    REFUSED = "refused"
    """The machine rejected the call, for example with `InvalidRequest` or `StoreFull`."""
    RAISED = "raised"
    """The machine raised any other exception."""


class Outcome(msgspec.Struct, frozen=True, array_like=True):
    """The result of a step."""

    ending: Ending
    """How the call has ended. This is `ACCEPTED` for a declared exception, which only `is_refusal` detects."""
    answer: bytes
    """What the client is told, which must be equal on all nodes."""
    error: str = ""
    """The type and text of the exception, if the ending is `RAISED`."""
    where: str = ""
    """File and line where it was raised."""


def perform(machine: StateMachine, step: Step) -> Outcome:
    """Carry out one step."""
    if isinstance(machine, Adapter):
        machine.stand_at(step.at)
    raised: list[BaseException] = []

    def call() -> bytes:
        try:
            return machine.apply(step.request, step.at) if step.is_command else machine.query(step.request)
        except BaseException as error:
            raised.append(error)
            raise

    answer = answer_to(USER_MACHINE, call, is_command=step.is_command)
    # The first byte is the kind of answer, and the rest is the result or the error.
    if answer[0] == Answer.DONE:
        return Outcome(Ending.ACCEPTED, answer[1:])
    if not raised or isinstance(raised[0], InvalidRequest | StoreFull):
        return Outcome(Ending.REFUSED, answer[1:])
    return Outcome(Ending.RAISED, answer[1:], describe_error(raised[0]), place_of(raised[0]))


def is_refusal(calls: Calls, step: Step, outcome: Outcome) -> bool:
    """Return whether a step was refused, also with an exception that the class declares."""
    if outcome.ending is not Ending.ACCEPTED:
        return outcome.ending is Ending.REFUSED
    return calls.is_declared(outcome.answer)


class CommandCounts(msgspec.Struct):
    """How the commands of a user's machine have ended."""

    commands: dict[str, dict[str, int]] = {}
    """For each command, the count of each `Ending`."""
    exceptions: dict[str, str] = {}
    """One example of each exception that the class does not declare, by its method, type and place."""

    def _count(self, calls: Calls, step: Step, outcome: Outcome) -> None:
        """Count a command, and keep the exception of a command or query."""
        name = calls.name(step.request, is_command=step.is_command)
        ending = outcome.ending
        if ending is Ending.RAISED:
            call = calls.text(step.request, is_command=step.is_command)
            example = with_place(f"{call} raises {outcome.error}", outcome.where)
            self.exceptions.setdefault(f"{name} {outcome.error.partition(':')[0]} {outcome.where}", one_line(example))
        if step.is_command and name:
            self._add(name, Ending.REFUSED.value if is_refusal(calls, step, outcome) else ending.value, 1)

    @classmethod
    def of(cls, calls: Calls, ended: Iterable[tuple[Step, Outcome]]) -> CommandCounts:
        """Return the counts of some steps. Commands that are not among them have zeros."""
        counts = cls({name: _zeros() for name in calls.names})
        for step, outcome in ended:
            counts._count(calls, step, outcome)
        return counts

    def _add(self, name: str, ending: str, times: int) -> None:
        self.commands.setdefault(name, _zeros())[ending] += times

    def add(self, other: CommandCounts) -> None:
        """Add the counts of another simulation."""
        for name, counts in other.commands.items():
            for ending, times in counts.items():
                self._add(name, ending, times)
        for key, example in other.exceptions.items():
            self.exceptions.setdefault(key, example)

    def total(self, ending: str) -> int:
        """Return how many commands have had this ending."""
        return sum(counts[ending] for counts in self.commands.values())


def _zeros() -> dict[str, int]:
    return {each.value: 0 for each in Ending}
