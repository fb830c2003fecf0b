"""Prints as JSON what programs and people can use of the zraft that is on the path: commands, options, variables, names, signatures.

``record.py`` adds this to ``interface.json`` at a release. A test compares that file with the code as it is.
"""

import ast
import inspect
import io
import json
import pkgutil
import re
import sys
from contextlib import redirect_stdout, suppress
from functools import cache
from typing import Any

import msgspec
import typer.main

import zraft
from zraft import config, errors
from zraft.cli import commands
from zraft.client.client import Client
from zraft.client.distdict import DistDict
from zraft.config import schema
from zraft.machines.catalog.records import Broker, Partition, Producer, Topic

try:
    from zraft.wire import events, requests
except ImportError:  # Version 0.1.0.
    from zraft import events, requests  # type: ignore[no-redef]

RECORDS = (Broker, Topic, Partition, Producer)
NOUNS = ("kv", "members", "history", "escort", "catalog")
CLASSES = {
    "zraft": "Applied AsyncClient Client DistDict OrderedSet Replicated StateMachine",
    "zraft.client": "Contender Endpoints Event From Header Leadership Members Read Removed Revisions Status Topology Written",
    "zraft.client.asynchronous": "AsyncElection AsyncKeyValueClient AsyncLease AsyncLock AsyncQueryWatch AsyncWatch",
    "zraft.client.asyncparts": "AsyncBrokers AsyncCatalogClient AsyncEscortClient AsyncHistoryClient AsyncKeysClient"
    " AsyncLeaseClient AsyncMembersClient AsyncPartitions AsyncProducers AsyncTopics",
    "zraft.client.catalog": "Brokers CatalogClient Metadata Partitions Producers Topics",
    "zraft.client.distdict": "DictWatch",
    "zraft.client.escort": "EscortClient Formation March Position Step",
    "zraft.client.history": "Candidacy Election HistoryClient HookRun LeaderPeriod",
    "zraft.client.keys": "KeysClient",
    "zraft.client.kv": "KeyValueClient",
    "zraft.client.leaseclient": "LeaseClient",
    "zraft.client.leases": "Lease LeaseView",
    "zraft.client.locks": "Election Lock",
    "zraft.client.members": "MembersClient",
    "zraft.client.patterns.asynchronous": "AsyncOnce AsyncSemaphore AsyncSingleton AsyncSlot",
    "zraft.client.patterns.once": "Once",
    "zraft.client.patterns.semaphore": "Semaphore Slot",
    "zraft.client.patterns.singleton": "Singleton",
    "zraft.client.proxy": "BlockingMethod",
    "zraft.client.querywatch": "QueryWatch",
    "zraft.client.transactions": "Compare Delete Get Nested Put",
    "zraft.client.watches": "Backlog Watch",
    "zraft.cluster.embedded": "ChildNode",
    "zraft.config": " ".join(name for name in config.__all__ if isinstance(getattr(config, name), type)),
    "zraft.errors": " ".join(
        name for name, kind in vars(errors).items() if isinstance(kind, type) and issubclass(kind, errors.ZraftError)
    ),
    "zraft.machines.catalog.records": "Broker Partition Producer Topic",
    "zraft.machines.keys.commands": "Key",
    "zraft.machines.kv.commands": "Change Field Found KeyValue Range TransactionResult",
    "zraft.testing": "StateChanged",
    "zraft.testing.node": "TestNode",
    "zraft.wire.requests": "EntryView Member",
}
"""The classes that the manual hands to users, by module."""


def command_line(command: Any) -> Any:
    """Return the commands of a group, or the options and arguments of a command, as nested dictionaries."""
    if hasattr(command, "list_commands"):
        context = command.make_context("zraft", [], resilient_parsing=True)
        return {name: command_line(command.get_command(context, name)) for name in command.list_commands(context)}
    return {
        "options": sorted(name for each in command.params if each.param_type_name == "option" for name in each.opts),
        "arguments": sum(each.param_type_name == "argument" for each in command.params),
    }


def methods(thing: Any) -> dict[str, list[str]]:
    """Return the public methods of an object, or of a class, each with the names of its parameters."""
    found = {}
    for name in dir(thing):
        member = inspect.getattr_static(thing, name)
        if not name.startswith("_") and callable(getattr(thing, name, None)) and not isinstance(member, property):
            try:
                parameters = inspect.signature(getattr(thing, name)).parameters
            except ValueError:
                continue
            found[name] = [each for each in parameters if each != "self"]
    return found


def classes() -> dict[str, Any]:
    """Return the members of each of the `CLASSES` that this version has."""
    found = {}
    for path in (f"{module}:{name}" for module, names in CLASSES.items() for name in names.split()):
        try:
            kind = pkgutil.resolve_name(path)
        except (ImportError, AttributeError):
            continue
        found[path] = members(kind)
    return found


def members(kind: type) -> dict[str, list[str]]:
    """Return each member without an underscore, also those that methods assign, with the parameters of a method."""
    names: set[str] = set()
    for base in kind.__mro__:
        if base.__module__.partition(".")[0] not in sys.stdlib_module_names and "msgspec" not in base.__module__:
            names |= {*vars(base), *inspect.get_annotations(base), *_assigned(base.__module__)[base.__name__]}
    parameters = methods(kind)
    return {name: parameters.get(name, []) for name in names if not name.startswith("_")}


@cache
def _assigned(module: str) -> dict[str, set[str]]:
    """Return the attributes of ``self`` that each class of a module assigns."""
    return {
        kind.name: {
            each.attr
            for each in ast.walk(kind)
            if isinstance(each, ast.Attribute) and isinstance(each.ctx, ast.Store) and ast.unparse(each.value) == "self"
        }
        for kind in ast.walk(ast.parse(inspect.getsource(sys.modules[module])))
        if isinstance(kind, ast.ClassDef)
    }


def interface() -> dict[str, Any]:
    """Return everything that is promised to stay."""
    with Client(endpoints=["ipc:///nowhere/zraft"], timeout_s=0.1) as client:
        python = {"Client": methods(Client), "DistDict": methods(DistDict)}
        python["Client"]["__init__"] = list(inspect.signature(Client).parameters)
        python["DistDict"]["__init__"] = list(inspect.signature(DistDict).parameters)
        for noun in NOUNS:
            thing = getattr(client, noun)
            python[f"client.{noun}"] = methods(thing)
            for part, value in vars(thing).items():
                if not part.startswith("_") and type(value).__module__.startswith("zraft"):
                    python[f"client.{noun}.{part}"] = methods(value)
    return {
        "commands": command_line(typer.main.get_command(commands.app)),
        "node run": node_options(),
        "python": python,
        "classes": classes(),
        "names": sorted(zraft.__all__),
        "options": sorted(schema.OPTIONS),
        "variables": sorted({*config.VARIABLES, *config.HOOK_VARIABLES, *config.OTHER_VARIABLES}),
        "keys": {
            kind.__name__: keys(kind)
            for kind in (requests.Status, requests.Member, requests.EntryView, events.Event, *RECORDS)
        },
        "events": sorted(events.KINDS),
        "exit codes": {
            name: kind.exit_code
            for name, kind in vars(errors).items()
            if isinstance(kind, type) and issubclass(kind, errors.ZraftError)
        },
    }


def node_options() -> list[str]:
    """Return the options of `zraft node run` that its help lists."""
    shown = io.StringIO()
    with redirect_stdout(shown), suppress(SystemExit):
        commands.run(["node", "run", "--help"])
    return sorted(set(re.findall(r"--[a-z-]+", shown.getvalue())))


def keys(kind: Any) -> list[str]:
    """Return the keys of a struct that commands print as JSON."""
    return [field.encode_name for field in msgspec.structs.fields(kind)]


if __name__ == "__main__":
    print(json.dumps(interface(), indent=1, sort_keys=True))
