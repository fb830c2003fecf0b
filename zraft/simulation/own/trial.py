"""Gives the same calls to twins, and says at which one they first differ, and why.

Only answers and snapshots count, as between real nodes. So a class may read a clock for its log lines, or keep a cache.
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
"""So many times a twin starts from a snapshot."""
AFTER_RESTART = 60
"""Steps that are compared after each of these."""
THOROUGH_RESTARTS = 100
SHOWN_MAX = 70
"""Characters of a value that are shown."""
VARIABLES_MAX = 3
CAUSES = {
    "": "something that differs between processes, such as a Random() without a seed, id(), the process id or a file",
    "clock": "a clock, such as time.time() or datetime.now(); use {at}.time_ms, or pass the time as an argument",
    "randomness": "randomness, such as uuid4() or random; count in a field, or pass the value as an argument",
    "hashes": "the order of a set, or hash() of a string; use sorted(), or a dict in place of the set",
}
"""By the one of the `Circumstances` that makes the difference."""
_HASH_SEEDS = (1 << 32) - 1


class Finding(NamedTuple):
    """A mistake in the class."""

    invariant: str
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
        self._theirs = Circumstances(1, 2 * seed + 1, self._ours.hashes + 1)
        self._steps: list[Step] = []
        self._expected = Done()
        """What the first twin has made of the steps."""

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
                or self._sharing(twin)
            )

    def _restarts(self, count: int) -> list[int]:
        """Return after how many steps a twin restarts: soon, which is easy to follow, and anywhere."""
        numbers = range(len(self._steps) + 1)
        later = Random(self._seed).sample(numbers, min(count, len(numbers)))  # noqa: S311 - not for cryptography
        return sorted({*numbers[:3], *numbers[8:9], *later})

    def count(self, steps: list[Step]) -> None:
        """Add the commands of a simulated cluster to the counts."""
        machine = create_own_machine(self._path)
        self.counts.add(CommandCounts.of(self._calls, ((step, perform(machine, step)) for step in steps)))

    # -- the checks ----------------------------------------------------------------------------------------------------

    def _missing_field(self) -> Finding | None:
        """Find the use of an attribute for which the object of a `Replicated` class has no room."""
        if not isinstance(self._machine, Adapter):
            return None
        sign = f"AttributeError: '{type(self._machine.state).__name__}' object "
        for number, outcome in enumerate(self._expected.outcomes, 1):
            if outcome.error.startswith(sign):
                fix = "Only fields are stored: declare it in the class, with a type annotation and a default"
                return Finding("I16", f"{self._call(number)} raises {outcome.error}. {fix}", outcome.where)
        return None

    def _forbidden_change(self, twin: Twin) -> Finding | None:
        """Find a query, or a command that is refused, after which the state is another one."""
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
        """Change nothing, then one of the circumstances at a time, until that makes a difference."""
        for name, cause in CAUSES.items():
            changed = {name: getattr(self._theirs, name)} if name else {}
            with Twin(self._path, msgspec.structs.replace(self._ours, **changed)) as twin:
                if self._first_difference(twin.do(job)) is not None:
                    return cause
        return "more than one of a clock, randomness, and the order of a set"

    def _restarted(self, twin: Twin, compared: int) -> Finding | None:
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
                return Finding("I16", _sentences(text, lost, f"Likely cause: {self._forgetting(lost)}"))
        return None

    def _forgetting(self, lost: str) -> str:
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

    def _sharing(self, twin: Twin) -> Finding | None:
        """Find what two objects of the class share. The nodes of a simulated cluster would trip over it."""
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
        if number == start:
            return False
        step = self._steps[number - 1]
        ours = self._expected.outcomes[number - 1]
        theirs = found.outcomes[number - 1 - start]
        if (ours.ending, ours.answer) == (theirs.ending, theirs.answer):
            return False
        if step.is_command or not ours.ending is theirs.ending is Ending.ACCEPTED:
            return True
        # A query may return a set, in any order.
        return bool(self._calls.result(step.request, ours.answer) != self._calls.result(step.request, theirs.answer))

    # -- words ---------------------------------------------------------------------------------------------------------

    def _difference(self, found: Done, number: int, start: int, other: str) -> str:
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
        """Return the last command of so many steps, for the beginning of a sentence."""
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
        return sum(step.is_command for step in self._steps[:number])

    def _answer(self, step: Step, outcome: Outcome) -> str:
        if outcome.ending is Ending.ACCEPTED:
            return repr(self._calls.result(step.request, outcome.answer))
        return outcome.error or f"the refusal {outcome.answer.decode()!r}"


def _differences(one: dict[str, str], other: dict[str, str], form: str, *kinds: str) -> str:
    """Return the variables that differ, each in this form; with `kinds`, those whose names begin so."""
    names = [name for name in one | other if one.get(name) != other.get(name) and name.startswith(kinds or "")]
    texts = (form.format(name, *_contrast(one.get(name, "missing"), other.get(name, "missing"))) for name in names)
    return "; ".join(list(texts)[:VARIABLES_MAX])


def _contrast(one: str, other: str) -> tuple[str, str]:
    """Shorten two texts to the part where they begin to differ."""
    start = max(0, len(common_prefix(one, other)) - SHOWN_MAX // 2) if max(len(one), len(other)) > SHOWN_MAX else 0

    def part(text: str) -> str:
        return "…" * bool(start) + text[start : start + SHOWN_MAX] + "…" * (len(text) > start + SHOWN_MAX)

    return part(one), part(other)


def _sentences(first: str, *others: str) -> str:
    return one_line(". ".join([first, *(each[0].upper() + each[1:] for each in others if each)]))
