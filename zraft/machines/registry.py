"""The state machines of a node: those built into zraft, and those that the configuration names.

For a new built-in state machine, add a line to `DESCRIBERS` and to `builtin_machines`, and its level to
`feature_level.MACHINES_FROM`.
"""

import importlib
from collections.abc import Callable, Container, Mapping
from functools import partial
from typing import Any

import msgspec

from zraft.config import Config
from zraft.errors import ConfigError, UnfitMachine
from zraft.machines import digest, feature_level, reset
from zraft.machines.catalog import commands as catalog
from zraft.machines.catalog.store import Catalog
from zraft.machines.classes import is_adapter
from zraft.machines.escort import commands as escort
from zraft.machines.escort.store import Escort
from zraft.machines.failures import SHOWN_MAX, reraise_ctrl_c
from zraft.machines.history import commands as history
from zraft.machines.history.store import History
from zraft.machines.keys import commands as keys
from zraft.machines.keys.store import Keys
from zraft.machines.kv import commands as kv
from zraft.machines.kv.store import KeyValueStore
from zraft.machines.machine import StateMachine
from zraft.machines.old_data import migration
from zraft.machines.user import load_check
from zraft.machines.user.import_path import look_as_configured
from zraft.machines.user.load_check import Unfit
from zraft.machines.user.tracebacks import locate_error
from zraft.text import one_line
lazy from zraft.machines.replicated.adapter import Adapter
lazy from zraft.machines.replicated.base import Replicated

DESCRIBERS: Mapping[str, Callable[[bytes], str]] = {
    kv.MACHINE: kv.describe,
    catalog.MACHINE: catalog.describe,
    escort.MACHINE: escort.describe,
    history.MACHINE: history.describe,
    keys.MACHINE: keys.describe,
    feature_level.MACHINE: feature_level.describe,
    migration.MACHINE: migration.describe,
}
"""The functions that describe a command on one line, by machine; they never raise.

They cover the built-in machines, the feature level and the migration.
"""


def mount(
    config: Config, warn: Callable[[str], None] = lambda line: None, *, resets: bool = False
) -> tuple[dict[str, StateMachine], dict[str, Callable[[bytes], str]]]:
    """Return all state machines of a cluster by name, empty, and the describers of those that have one.

    With `resets`, the machine of `reset` is among them.

    Raises
    ------
    ConfigError
        A machine that the configuration names cannot be created; see `configured_machines`.
    """
    machines = builtin_machines(**msgspec.structs.asdict(config.limits))
    configured = configured_machines(config, machines, warn)
    described = {name: describe for name, each in configured.items() if (describe := describer(each)) is not None}
    if resets:
        machines[reset.MACHINE] = reset.Reset([machines[catalog.MACHINE], *configured.values()])
    return machines | configured, {**DESCRIBERS, **described}


def builtin_machines(
    *,
    key_bytes_max: int,
    value_bytes_max: int,
    history_bytes_max: int = kv.HISTORY_BYTES_MAX,
    store_bytes_max: int = kv.STORE_BYTES_MAX,
) -> dict[str, StateMachine]:
    """Return the built-in state machines by name, empty.

    The arguments are the limits of the key-value store. `store_bytes_max` includes the catalog.
    """
    store = KeyValueStore(
        key_bytes_max=key_bytes_max,
        value_bytes_max=value_bytes_max,
        history_bytes_max=history_bytes_max,
        store_bytes_max=store_bytes_max,
    )
    return {
        kv.MACHINE: store,
        catalog.MACHINE: Catalog(quota=store.quota),
        escort.MACHINE: Escort(),
        history.MACHINE: History(),
        keys.MACHINE: Keys(),
    }


def configured_machines(
    config: Config, taken: Container[str], warn: Callable[[str], None] = lambda line: None
) -> dict[str, StateMachine]:
    """Return a new state machine of each class that `config.machines` names, by name.

    `taken` has the names that are in use. `warn` gets a line for each mistake that does not keep a machine from
    starting; see `user.load_check`.

    Raises
    ------
    ConfigError
        With one line for each machine that cannot be created.
    """
    machines: dict[str, StateMachine] = {}
    mistakes = []
    look_as_configured(config)
    for name, path in config.machines.items():
        try:
            if name in taken:
                raise Unfit("zraft has a state machine of that name itself; choose another")
            machines[name] = _create(path)
            load_check.check_defaults(name, machines[name], warn)
            if (spare := load_check.spare_of(machines[name])) is not None:
                load_check.try_snapshot(name, spare, warn)
        except Unfit as why:
            mistakes.append(f"{config.origins.get('machines', config.path)}: machines.{name}: {why}")
    if mistakes:
        raise UnfitMachine(*mistakes)
    return machines


def create_machine(path: str) -> StateMachine:
    """Return a new state machine of the class ``pkg.mod:Class``, for a test without a configuration.

    Raises
    ------
    ConfigError
        It cannot be created.
    """
    try:
        return _create(path)
    except Unfit as why:
        raise ConfigError(str(why)) from why


def describer(machine: StateMachine) -> Callable[[bytes], str] | None:
    """Return the function that describes a command of `machine` on one line; None if it has no method `describe`.

    The function never raises.
    """
    describe = getattr(machine, "describe", None)
    return _never_raising(describe) if callable(describe) else None


def size_describers(machines: Mapping[str, StateMachine]) -> dict[str, Callable[[bytes], str]]:
    """Return a describer for each of these machines that shows names and sizes, but no values.

    They are for clients that may not query the machines. Where nothing more is known, only the size of the command is
    shown. The built-in describers other than those of the catalog and the escort show no values anyway.
    """
    own = {name: _never_raising(each.describe_sizes) if is_adapter(each) else _size for name, each in machines.items()}
    return {**own, **DESCRIBERS, catalog.MACHINE: partial(catalog.describe, with_values=False), escort.MACHINE: _size}


def _size(command: bytes) -> str:
    return f"..({len(command)} B)"


def _never_raising(describe: Callable[[bytes], object]) -> Callable[[bytes], str]:
    """Wrap a user's `describe`, so that it returns one short line, even if it raises."""

    def described(command: bytes) -> str:
        try:
            return one_line(str(describe(command))[:SHOWN_MAX])
        except BaseException as error:  # noqa: BLE001 - a missing description must not stop a node
            reraise_ctrl_c(error)
            return f"{len(command)} B, describe() failed: {type(error).__name__}"

    return described


def _create(path: str) -> StateMachine:
    """Import the class ``pkg.mod:Class``, and return a state machine of it; raise `Unfit` if that fails."""
    module_name, colon, class_name = path.partition(":")
    if not (module_name and colon and class_name):
        raise Unfit(f"{path!r} names no class; write pkg.mod:Class")
    found: Any = _import_module(module_name)
    for part in class_name.split("."):
        found = getattr(found, part, None)
        if found is None:
            raise Unfit(f"the module {module_name} has no {class_name}; correct the name")
    digest.prepare_for_pickles()
    try:
        is_replicated = isinstance(found, type) and issubclass(found, Replicated)
        machine: StateMachine = Adapter(found) if is_replicated else found()
    except ConfigError as error:
        raise Unfit("\n".join(error.mistakes)) from error
    except MemoryError:
        raise  # The configuration is right, and the node can be started again later.
    except BaseException as error:
        reraise_ctrl_c(error)
        raise Unfit(
            f"{path}() cannot be created: {locate_error(error)}; a state machine is created without arguments"
        ) from error
    load_check.check_methods(path, machine)
    return machine


def _import_module(name: str) -> Any:
    """Import a user's module; raise `Unfit`, with the fix, if that fails."""
    try:
        return importlib.import_module(name)
    except ModuleNotFoundError as error:
        if error.name is not None and (name == error.name or name.startswith(f"{error.name}.")):
            raise Unfit(
                f"there is no module {error.name}; install it, put its directory on PYTHONPATH, or start zraft there"
            ) from error
        raise Unfit(f"the module {name} cannot be imported: {locate_error(error)}; install that too") from error
    except MemoryError:
        raise  # As above.
    except BaseException as error:
        reraise_ctrl_c(error)
        raise Unfit(f"the module {name} cannot be imported: {locate_error(error)}; correct it") from error
