"""Lists the variables in which a user's machine can keep state, with their values as text.

They help to explain why two processes differ. They never prove a difference: only answers and snapshots do.
"""

import re
import sys
from collections.abc import Iterator
from types import ModuleType

from zraft.machines.failures import describe_error
from zraft.machines.machine import StateMachine
from zraft.machines.replicated.adapter import Adapter
from zraft.machines.replicated.codec.sharing import size_of

FIELD = "the field "
"""The prefix of the names of the object's own variables, as opposed to those of its class or module."""
_SHOWN_MAX = 100_000
"""A variable that contains more values than this is shown only by their number."""
_ADDRESS = re.compile(r" at 0x[0-9a-f]+")


def memory_of(machine: StateMachine) -> dict[str, str]:
    """Return the variables of the object, its classes and their modules as text, by names that fit into a sentence."""
    variables = _variables(machine.state if isinstance(machine, Adapter) else machine)
    return {name: _as_text(value) for name, value in variables}


def _variables(own: object) -> Iterator[tuple[str, object]]:
    """Yield the name and value of each variable of an object, of the user's classes, and of their modules."""
    classes = [
        each for each in type(own).__mro__ if each.__module__.split(".")[0] not in ("builtins", "msgspec", "zraft")
    ]
    slots = [name for each in classes for name in getattr(each, "__slots__", ()) if not name.startswith("__")]
    for name in (*slots, *getattr(own, "__dict__", ())):
        yield FIELD + name, getattr(own, name, None)
    for kind in classes:
        yield from ((f"the class attribute {kind.__name__}.{name}", value) for name, value in _data_in(kind))
        module = sys.modules[kind.__module__]
        yield from ((f"the module's variable {name}", value) for name, value in _data_in(module))


def _data_in(holder: object) -> Iterator[tuple[str, object]]:
    """Yield the attributes of a class or module, except functions, classes, modules and special names."""
    for name, value in list(vars(holder).items()):
        if not (name.startswith("__") or callable(value) or isinstance(value, ModuleType)):
            yield name, value


def _as_text(value: object) -> str:
    """Return a value as text that is the same in every process: with sorted sets, and without memory addresses."""
    try:
        if isinstance(value, set | frozenset) and value:
            return "{" + ", ".join(sorted(map(repr, value))) + "}"
        if (count := size_of(value).values) > _SHOWN_MAX:
            return f"<{count:,} values>"
        is_plain = type(value).__repr__ is object.__repr__ and hasattr(value, "__dict__")
        return _ADDRESS.sub("", repr(vars(value) if is_plain else value))
    except Exception as error:  # noqa: BLE001 - a __repr__ of the user's
        return f"<{describe_error(error)}>"
