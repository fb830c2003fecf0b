"""Prints as JSON what programs and people can use of the zraft that is on the path: commands, options, variables, names, signatures.

    python tests/compatibility/interface.py          what the manual of that zraft documents
    python tests/compatibility/interface.py --all    all that exists

``record.py`` writes the first to ``interface.json`` at a release. A test compares that file with the second.
"""

import ast
import importlib
import inspect
import io
import json
import pkgutil
import re
import sys
from contextlib import redirect_stdout, suppress
from functools import cache
from itertools import chain
from pathlib import Path
from types import ModuleType
from typing import Any

import msgspec
import typer.main

import zraft
from zraft import Client, DistDict, config, errors
from zraft.cli import commands
from zraft.client import Broker, Partition, Producer, Topic
from zraft.config import schema
from zraft.wire import events, requests

RECORDS = (Broker, Topic, Partition, Producer)
NOUNS = ("kv", "members", "history", "escort", "catalog")
MODULES = ("zraft", "zraft.client", "zraft.config", "zraft.errors", "zraft.testing")
"""The modules from which users import classes."""
OTHER_CLASSES = (
    "zraft.client.history:HookRun",
    *(f"zraft.client.transactions:{name}" for name in ("Compare", "Delete", "Get", "Nested", "Put")),
)
"""The classes that the manual shows with another module."""
HISTORY = ("changelog", "upgrading")
"""The pages that also name what is gone."""


def command_line(command: Any) -> Any:
    """Return the commands of a group, or the options and arguments of a command, as nested dictionaries."""
    if hasattr(command, "list_commands"):
        context = command.make_context("zraft", [], resilient_parsing=True)
        return {name: command_line(command.get_command(context, name)) for name in command.list_commands(context)}
    return {
        "options": sorted(
            name
            for each in command.params
            if each.param_type_name == "option" and not each.hidden
            for name in each.opts
        ),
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
    """Return the members of each class that users can import, by the path under which they do so."""
    found = {path: pkgutil.resolve_name(path) for path in OTHER_CLASSES}
    for module in map(importlib.import_module, MODULES):
        found |= {f"{module.__name__}:{name}": getattr(module, name) for name in exported(module)}
    return {path: members(kind) for path, kind in found.items() if isinstance(kind, type)}


def exported(module: ModuleType) -> list[str]:
    """Return the names that a module offers."""
    if module is errors:
        return sorted(exit_codes())
    return sorted(module.__all__)


def exit_codes() -> dict[str, int]:
    """Return the exit code of each exception."""
    return {
        name: kind.exit_code
        for name, kind in vars(errors).items()
        if isinstance(kind, type) and issubclass(kind, errors.ZraftError)
    }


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
    """Return everything that users can reach, documented or not."""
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
        "names": {name: exported(importlib.import_module(name)) for name in MODULES if name != "zraft.errors"},
        "options": sorted(schema.OPTIONS),
        "variables": sorted({*config.VARIABLES, *config.HOOK_VARIABLES, *config.OTHER_VARIABLES}),
        "keys": {
            kind.__name__: keys(kind)
            for kind in (requests.Status, requests.Member, requests.EntryView, events.Event, *RECORDS)
        },
        "events": sorted(events.KINDS),
        "exit codes": exit_codes(),
    }


def documented(everything: dict[str, Any], manual: Path) -> dict[str, Any]:
    """Return the part of an interface that the pages in `manual` show as code.

    Names are compared as words, so a member also counts if the pages mean another of the same name.
    """
    pages = [each for each in manual.rglob("*.md") if each.parent.name != "develop" and each.stem not in HISTORY]
    code = {page: re.findall(r"(?s)```.*?```|`[^`]+`", page.read_text()) for page in pages}
    file = (manual / "reference/configuration.yaml").read_text()
    everywhere = " ".join([file, *chain(*code.values())])
    words = {*re.findall(r"\w+", everywhere)}
    # A member follows a dot, is called or defined, or stands alone. A `Config` has the keys of the file.
    member = re.compile(r"(?<=\.)\w+|\w+(?=[(=])|(?<=`)\w+(?=[`:])")
    member_names = {"__init__", *member.findall(everywhere), *re.findall(r"(\w+):", file)}
    # The methods of the catalog and the escort have the names of their commands.
    member_names |= {*re.findall(r"zraft (?:catalog(?: broker)?|escort) (\w+)", everywhere)}

    def named(names: list[str]) -> list[str]:
        return [name for name in names if name in words]

    def shown_parameters(method: str, parameters: list[str]) -> list[str]:
        calls = " ".join(re.findall(rf"\b{method}\(([^`]*)", everywhere))
        return [each for each in parameters if re.search(rf"\b{each}\b", calls) or f"{each}=" in everywhere]

    def described(owner: dict[str, list[str]]) -> dict[str, list[str]]:
        """Return the documented members. The manual explains those that begin with ``submit_`` by one rule."""
        return {
            name: named(parameters) if name == "__init__" else shown_parameters(plain, parameters)
            for name, parameters in owner.items()
            if (plain := name.removeprefix("submit_")) in member_names
        }

    # The manual lists all commands and options, and has one rule for their variables, and one for all exceptions.
    return everything | {
        "python": {path: described(owner) for path, owner in everything["python"].items()},
        "classes": {
            path: described(owner)
            for path, owner in everything["classes"].items()
            if path.startswith("zraft.errors:") or path.partition(":")[2] in words
        },
        "names": {module: named(names) for module, names in everything["names"].items()},
        "keys": {kind: named(names) for kind, names in everything["keys"].items()},
        "events": named(everything["events"]),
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
    shown = interface()
    if sys.argv[1:] != ["--all"]:
        shown = documented(shown, Path(zraft.__file__).with_name("docs"))
    print(json.dumps(shown, indent=1, sort_keys=True))
