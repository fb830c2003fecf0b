"""Draws the calls of a user's state machine, and formats them and their answers for messages.

There are two kinds of machines. A plain one implements `StateMachine` (``apply``, ``query``, ``snapshot`` and
``restore``), and supplies its own calls; see `zraft.simulation.machines`. For a `Replicated` class, calls are drawn
from the annotations. If that class has a method ``simulated_calls(random) -> list[tuple[str, dict]]``, half of the
calls come from there: each is the name of a command or query, and its arguments.
"""

from random import Random
from typing import Any

from zraft.errors import ConfigError, WrongArgument
from zraft.machines.machine import StateMachine
from zraft.machines.registry import describer
from zraft.machines.replicated.adapter import Adapter
from zraft.machines.replicated.answers import is_exception
from zraft.machines.replicated.interface import Method, decode_request
from zraft.machines.replicated.type_info import type_info
from zraft.simulation.machines import request_methods
from zraft.simulation.own.values import TRIES_MAX, Values
from zraft.simulation.timeline import chance

BATCH_MAX = 3
WEIGHTS = (1, 3, 9)
"""How often a method is called. Each simulation draws a weight per method, so a queue grows in some runs only."""


def calls_of(machine: StateMachine) -> Calls:
    """Return the calls for a machine of either kind."""
    return AnnotatedCalls(machine) if isinstance(machine, Adapter) else Calls(machine)


class Calls:
    """The calls of a plain `StateMachine`, whose commands and queries are bytes."""

    fix = (
        "give the class a method simulated_commands(self, random) that returns a list of commands, as bytes, "
        "which it accepts"
    )
    """What to do if no command is accepted."""

    def __init__(self, machine: StateMachine) -> None:
        self._commands, self._queries = request_methods(machine)
        self._describe = describer(machine)
        self.names = ["apply"]
        """The names of all commands."""

    def commands(self, random: Random) -> list[bytes]:
        """Return the commands of one batch."""
        return self._commands(random)

    def queries(self, random: Random) -> list[bytes]:
        """Return the queries of one request; none if none are known."""
        return [] if self._queries is None else self._queries(random)

    def learn(self, request: bytes, answer: bytes) -> None:
        """Note an answer, for later calls."""

    def name(self, request: bytes, *, is_command: bool) -> str:
        """Return the name of the method that is called."""
        return "apply" if is_command else "query"

    def text(self, request: bytes, *, is_command: bool) -> str:
        """Return a call as it would be written."""
        if is_command and self._describe is not None:
            return self._describe(request)
        return f"{self.name(request, is_command=is_command)}({request!r:.80})"

    def result(self, request: bytes, answer: bytes) -> Any:
        """Return what the caller gets for an answer: a value, or an exception that the class declares."""
        return answer

    def is_declared(self, answer: bytes) -> bool:
        """Return whether an answer is an exception that the class declares."""
        return False


class AnnotatedCalls(Calls):
    """The calls of a `Replicated` class."""

    fix = (
        "give the class a method simulated_calls(self, random) that returns calls which it accepts, "
        'such as [("add", {"job": "a"})]'
    )

    def __init__(self, machine: Adapter) -> None:
        super().__init__(machine)
        self._methods = machine.interface.methods
        self._supply = getattr(machine.state, "simulated_calls", None)
        """The class's method ``simulated_calls``; None if it has none."""
        self._values = Values()
        self._types = {
            name: {argument: type_info(annotation) for argument, annotation in method.annotations.items()}
            for name, method in self._methods.items()
        }
        self._weights: dict[str, int] = {}
        self.names = [name for name, method in self._methods.items() if method.is_command]

    def commands(self, random: Random) -> list[bytes]:
        """Return the commands of one batch; if none can be drawn, one that is refused."""
        return self._requests(random, is_command=True) or [b""]

    def queries(self, random: Random) -> list[bytes]:
        """Return the queries of one request; none if none can be drawn."""
        return self._requests(random, is_command=False)

    def _requests(self, random: Random, *, is_command: bool) -> list[bytes]:
        """Return some commands or queries: those that the class supplies, or ones drawn from the annotations."""
        self._weights = self._weights or {name: random.choice(WEIGHTS) for name in self._methods}
        methods = [each for each in self._methods.values() if each.is_command == is_command]
        if not methods:
            return []
        supplied = self._supplied(random) if self._supply is not None and chance(random, 0.5) else []
        if requests := [request for method, request in supplied if method in methods]:
            return requests
        chosen = random.choices(methods, [self._weights[each.name] for each in methods], k=random.randint(1, BATCH_MAX))
        return [request for each in chosen if (request := self._draw(each, random))]

    def _supplied(self, random: Random) -> list[tuple[Method, bytes]]:
        """Return the calls from ``simulated_calls``, encoded; raise `ConfigError` if they are invalid."""
        assert self._supply is not None, "the class supplies calls"
        given = self._supply(random)
        try:
            return [(self._methods[name], self._methods[name].encode((), arguments)) for name, arguments in given]
        except WrongArgument as error:
            raise ConfigError(f"simulated_calls() returned a {error}") from error
        except (KeyError, TypeError, ValueError) as error:
            raise ConfigError(
                f"simulated_calls() returned {given!r:.80}; it must return a list of pairs: "
                f"one of {', '.join(self._methods)}, and a dict of arguments"
            ) from error

    def _draw(self, method: Method, random: Random) -> bytes:
        """Return a request that the annotations allow; empty bytes if none is found."""
        for _ in range(TRIES_MAX):
            argument_names = [name for name in method.annotations if name in method.required or chance(random, 0.5)]
            try:
                arguments = {
                    name: self._values.draw(self._types[method.name][name], name, random) for name in argument_names
                }
                request = method.encode((), arguments)
            except Exception:  # noqa: BLE001, S112 - a record may refuse its fields with any exception
                continue
            self._values.learn(list(arguments.values()))
            return request
        return b""

    def learn(self, request: bytes, answer: bytes) -> None:
        """Note the values in an answer, for later calls."""
        self._values.learn(self.result(request, answer))

    def name(self, request: bytes, *, is_command: bool) -> str:
        """Return the name of the method that is called; empty for an empty request."""
        return decode_request(request).method if request else ""

    def text(self, request: bytes, *, is_command: bool) -> str:
        """Return a call as it would be written."""
        # A `Replicated` class can describe its queries too, so they are formatted like commands.
        return super().text(request, is_command=True)

    def result(self, request: bytes, answer: bytes) -> Any:
        """Return what the caller gets for an answer: a value, or an exception that the class declares."""
        try:
            return self._methods[decode_request(request).method].read(answer)
        except Exception as error:  # noqa: BLE001 - it is the result
            return error

    def is_declared(self, answer: bytes) -> bool:
        """Return whether an answer is an exception that the class declares."""
        return is_exception(answer)
