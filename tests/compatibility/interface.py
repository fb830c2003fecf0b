"""Prints as JSON what programs and people can use of the zraft that is on the path: commands, options, variables, names, signatures.

    python tests/compatibility/interface.py > tests/compatibility/interface-VERSION.json

writes the file of a version that is released. The test compares all of these files with the code as it is.
"""

import inspect
import io
import json
import re
from contextlib import redirect_stdout, suppress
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
