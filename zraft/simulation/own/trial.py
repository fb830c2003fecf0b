"""Tests whether a user's state machine is deterministic, and explains the first difference that it finds.

A *trial* gives the same calls (*steps*) to *twins*: child processes whose clocks, random numbers and string hashes
differ. It also restarts a twin from snapshots, and runs two objects of the class in one process.

Only answers and snapshots count, as between real nodes. So a class may read a clock for its log lines, or keep a cache.

Steps are numbered from 1, and state n is the state after n steps. A `Play` is the task for a twin to carry out steps,
and a `Done` is its result. That has the twin's variables as `memory`, and `trouble` if the task ended early. An
`Adapter` is the machine of a `Replicated` class.
"""

from random import Random
from typing import NamedTuple

import msgspec

from zraft.machines.replicated.adapter import Adapter
from zraft.simulation.machines import create_own_machine
from zraft.simulation.own.calls import calls_of
from zraft.simulation.own.circumstances import Circumstances
from zraft.simulation.own.memory import FIELD
from zraft.simulation.own.steps import CommandCounts, Ending, Outcome, Step, is_refusal, perform
from zraft.simulation.own.twin import Done, Draw, Play, Twin
from zraft.text import common_prefix, one_line

RESTARTS = 12
"""How many random points are chosen at which a twin restarts from a snapshot."""
AFTER_RESTART = 60
"""How many steps are compared after each restart."""
THOROUGH_RESTARTS = 100
"""Replaces `RESTARTS` when the steps of a failed simulation are examined."""
SHOWN_MAX = 70
"""Characters of a value that are shown."""
VARIABLES_MAX = 3
"""The most variables that one message names."""
CAUSES = {
    "": "something that differs between processes, such as a Random() without a seed, id(), the process id or a file",
    "clock": "a clock, such as time.time() or datetime.now(); use {at}.time_ms, or pass the time as an argument",
    "randomness": "randomness, such as uuid4() or random; count in a field, or pass the value as an argument",
    "hashes": "the order of a set, or hash() of a string; use sorted(), or a dict in place of the set",
}
"""The explanation for each field of `Circumstances`. The empty key is for twins that differ in equal circumstances."""
_HASH_SEEDS = (1 << 32) - 1


class Finding(NamedTuple):
    """A mistake in the class."""

    invariant: str
    """I4 if results or states differ, I16 if a snapshot does not restore the state, and I22 for an exception."""
    text: str
    where: str = ""


class Trial:
    """Tries a user's machine with the circumstances of one seed.

    Attributes
    ----------
    counts : CommandCounts
        How the commands have ended.
    """

    def __init__(self, path: str, seed: int) -> None:
        self._path = path
        self._seed = seed
        self._machine = create_own_machine(path)
        self._calls = calls_of(self._machine)
        self.counts = CommandCounts()
        self._ours = Circumstances(0, 2 * seed, 2 * seed % _HASH_SEEDS)
        """The circumstances of the first twin, which is the reference."""
        self._theirs = Circumstances(1, 2 * seed + 1, self._ours.hashes + 1)
        """The circumstances of the second twin."""
        self._steps: list[Step] = []
        self._expected = Done()
        """The results of the first twin, with which all others are compared."""

    def run(self, steps: list[Step] | None = None) -> Finding | None:
        """Run random steps on twin processes, and return the first mistake found.

        With the `steps` of a failed simulation, examine those instead, and more thoroughly.
        """
        with Twin(self._path, self._ours) as twin, Twin(self._path, self._theirs) as other:
            drawn = twin.do(Draw(self._seed)) if steps is None else Done(steps)
            if drawn.trouble:
                return Finding("I22", drawn.trouble)
            self._steps = drawn.steps
            restarts = self._restarts(RESTARTS if steps is None else THOROUGH_RESTARTS)
            self._expected = twin.do(Play(self._steps, keep=restarts))
            self.counts.add(CommandCounts.of(self._calls, zip(self._steps, self._expected.outcomes, strict=False)))
            if self._expected.trouble:
                return self._trouble(self._expected, len(self._expected.outcomes))
            return (
                self._missing_field()
                or self._forbidden_change(twin)
                or self._other_circumstances(twin, other)
                or self._restarted(twin, AFTER_RESTART if steps is None else len(steps))
                or self._shared_state(twin)
            )

    def _restarts(self, count: int) -> list[int]:
        """Return the numbers of steps after which a twin restarts: early ones, for simple reports, and random ones."""
        numbers = range(len(self._steps) + 1)
        later = Random(self._seed).sample(numbers, min(count, len(numbers)))  # noqa: S311 - not for cryptography
        # The early ones are 0, 1, 2 and 8, as far as there are that many steps.
        return sorted({*numbers[:3], *numbers[8:9], *later})

    def count(self, steps: list[Step]) -> None:
        """Add the commands of a simulated cluster to the counts."""
        machine = create_own_machine(self._path)
        self.counts.add(CommandCounts.of(self._calls, ((step, perform(machine, step)) for step in steps)))

    # -- the checks ----------------------------------------------------------------------------------------------------

    def _missing_field(self) -> Finding | None:
        """Find a use of an attribute that a `Replicated` class has not declared as a field."""
        if not isinstance(self._machine, Adapter):
            return None
        error_prefix = f"AttributeError: '{type(self._machine.state).__name__}' object "
        for number, outcome in enumerate(self._expected.outcomes, 1):
            if outcome.error.startswith(error_prefix):
                fix = "Only fields are stored: declare it in the class, with a type annotation and a default"
                return Finding("I16", f"{self._call(number)} raises {outcome.error}. {fix}", outcome.where)
        return None

    def _forbidden_change(self, twin: Twin) -> Finding | None:
        """Find a query, or a refused command, that changes the state."""
        states = self._expected.states
        for number, (step, outcome) in enumerate(zip(self._steps, self._expected.outcomes, strict=True), 1):
            if states[number] == states[number - 1] or (step.is_command and not is_refusal(self._calls, step, outcome)):
                continue
            before, after = (twin.do(Play(self._steps[:end])).memory for end in (number - 1, number))
            changes = _differences(before, after, "{} goes from {} to {}", FIELD)
            what = "changes the state"
            fix = "A query runs on one node only; let it only read, or make it a command"
            if step.is_command:
                what = f"gives {self._answer(step, outcome)}, but changes the state"
                fix = "A refusal rolls nothing back; check first, then change"
            return Finding("I4", _sentences(f"{self._call(number)} {what}", changes, fix))
        return None

    def _other_circumstances(self, twin: Twin, other: Twin) -> Finding | None:
        """Find a step whose result differs on a twin with another clock, other random numbers and other hashes."""
        found = other.do(Play(self._steps))
        number = self._first_difference(found)
        if number is None:
            return None
        job = Play(self._steps[:number])
        fields = _differences(twin.do(job).memory, other.do(job).memory, "{} is {} on one, and {} on the other", FIELD)
        cause = self._cause(job).format(at="self.at" if isinstance(self._machine, Adapter) else "at")
        text = self._difference(found, number, 0, "another")
        return Finding("I4", _sentences(text, fields, f"Likely cause: {cause}"))

    def _cause(self, job: Play) -> str:
        """Return the likely cause: repeat the job unchanged, then change one circumstance at a time."""
        for name, cause in CAUSES.items():
            changed = {name: getattr(self._theirs, name)} if name else {}
            with Twin(self._path, msgspec.structs.replace(self._ours, **changed)) as twin:
                if self._first_difference(twin.do(job)) is not None:
                    return cause
        return "more than one of a clock, randomness, and the order of a set"

    def _restarted(self, twin: Twin, compared: int) -> Finding | None:
        """Find a difference within `compared` steps after a restart from a snapshot."""
        for start, snapshot in self._expected.snapshots.items():
            found = twin.do(Play(self._steps[start : start + compared], snapshot))
            if found.trouble and not found.states:
                return self._trouble(found, start)
            if (number := self._first_difference(found, start)) is not None:
                before = twin.do(Play(self._steps[:start])).memory
                after = twin.do(Play([], snapshot)).memory
                lost = _differences(before, after, "{} is {} before that restart, and {} after it")
                other = f"one that has restarted from its snapshot {self._after(start)}"
                text = self._difference(found, number, start, other)
                return Finding("I16", _sentences(text, lost, f"Likely cause: {self._snapshot_advice(lost)}"))
        return None

    def _snapshot_advice(self, lost: str) -> str:
        """Return the likely cause of a difference after a restart. `lost` describes the variables that changed."""
        if not lost:
            return (
                "the snapshot forgets something: a variable outside the object, or that two places hold the same object"
            )
        if isinstance(self._machine, Adapter):
            return "the snapshot forgets it; keep it in a field, with a type annotation that fits its values"
        return (
            "the snapshot forgets it;"
            " keep it in the object, and let snapshot() write it and restore() read it as it was"
        )

    def _shared_state(self, twin: Twin) -> Finding | None:
        """Find state that two objects of the class share. It would break a simulated cluster, which is one process."""
        found = twin.do(Play(self._steps, is_second=True))
        number = self._first_difference(found)
        if number is None:
            return None
        shared = _differences(
            twin.do(Play([])).memory, self._expected.memory, "{} is shared", "the class", "the module"
        )
        cause = "Likely cause: state in a class attribute or a module's variable; keep it in the object"
        return Finding(
            "I4", _sentences(self._difference(found, number, 0, "another in the same process"), shared, cause)
        )

    def _first_difference(self, found: Done, start: int = 0) -> int | None:
        """Return after how many steps a twin that began after `start` of them first differs; None if it never does."""
        for number, state in enumerate(found.states, start):
            if state != self._expected.states[number] or self._answers_differ(found, number, start):
                return number
        return start + len(found.outcomes) if found.trouble else None

    def _answers_differ(self, found: Done, number: int, start: int) -> bool:
        """Return whether step `number` has another answer on a twin that began after `start` steps."""
        if number == start:
            return False
        step = self._steps[number - 1]
        ours = self._expected.outcomes[number - 1]
        theirs = found.outcomes[number - 1 - start]
        if (ours.ending, ours.answer) == (theirs.ending, theirs.answer):
            return False
        # Only a query that both twins have accepted may have equal results in different bytes.
        if step.is_command or not ours.ending is theirs.ending is Ending.ACCEPTED:
            return True
        # A query may return a set, in any order.
        return bool(self._calls.result(step.request, ours.answer) != self._calls.result(step.request, theirs.answer))

    # -- messages ------------------------------------------------------------------------------------------------------

    def _difference(self, found: Done, number: int, start: int, other: str) -> str:
        """Describe how a twin differs at step `number`. `other` is the phrase that names that twin."""
        if self._answers_differ(found, number, start):
            outcomes = self._expected.outcomes[number - 1], found.outcomes[number - 1 - start]
            ours, theirs = _contrast(*(self._answer(self._steps[number - 1], each) for each in outcomes))
            return f"{self._call(number)} gives {ours} on one node and {theirs} on {other}"
        if found.trouble and number - start == len(found.states):
            return f"{self._when(number)} one node goes on; on {other}, {found.trouble}"
        return f"{self._when(number)} the state on one node differs from that on {other}"

    def _trouble(self, found: Done, number: int) -> Finding:
        return Finding("I16", f"{self._when(number)} {found.trouble}")

    def _when(self, number: int) -> str:
        """Return a phrase such as "after put(1), command 3," for the last command among the first `number` steps."""
        while number and not self._steps[number - 1].is_command:
            number -= 1
        return f"after {self._call(number)}" if number else "before the first command,"

    def _call(self, number: int) -> str:
        """Return the step with this number, from 1, for the beginning of a sentence."""
        step = self._steps[number - 1]
        place = f"command {self._commands(number)}" if step.is_command else f"a query {self._after(number)}"
        return f"{self._calls.text(step.request, is_command=step.is_command)}, {place},"

    def _after(self, number: int) -> str:
        return f"after command {count}" if (count := self._commands(number)) else "before the first command"

    def _commands(self, number: int) -> int:
        """Return how many of the first `number` steps are commands."""
        return sum(step.is_command for step in self._steps[:number])

    def _answer(self, step: Step, outcome: Outcome) -> str:
        if outcome.ending is Ending.ACCEPTED:
            return repr(self._calls.result(step.request, outcome.answer))
        return outcome.error or f"the refusal {outcome.answer.decode()!r}"


def _differences(one: dict[str, str], other: dict[str, str], form: str, *kinds: str) -> str:
    """Describe each variable that differs, using `form`. `kinds` limits them to names with these prefixes."""
    names = [name for name in one | other if one.get(name) != other.get(name) and name.startswith(kinds or "")]
    texts = (form.format(name, *_contrast(one.get(name, "missing"), other.get(name, "missing"))) for name in names)
    return "; ".join(list(texts)[:VARIABLES_MAX])


def _contrast(one: str, other: str) -> tuple[str, str]:
    """Shorten two texts to the part where they begin to differ."""
    if max(len(one), len(other)) > SHOWN_MAX:
        start = max(0, len(common_prefix(one, other)) - SHOWN_MAX // 2)
    else:
        start = 0

    def part(text: str) -> str:
        prefix = "…" if start else ""
        suffix = "…" if len(text) > start + SHOWN_MAX else ""
        return prefix + text[start : start + SHOWN_MAX] + suffix

    return part(one), part(other)


def _sentences(first: str, *others: str) -> str:
    """Join the texts that are not empty as sentences, on one line."""
    return one_line(". ".join([first, *(each[0].upper() + each[1:] for each in others if each)]))
