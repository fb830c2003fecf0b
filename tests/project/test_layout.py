"""The rules for `zraft/` that import-linter and ruff cannot express; theirs are in ``pyproject.toml``.

Each rule is a function that yields one line for each place that breaks it, and says what to do instead.
"""

import ast
import re
import sys
import tomllib
from collections.abc import Callable, Iterator
from functools import cache
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.project.dense_forms import EXCEPTIONS, dense_forms
from tests.system.posix_python import NOT_POSIX
from zraft.cli import commands

ROOT = Path(__file__).parents[2]
PACKAGE = ROOT / "zraft"


class Module(NamedTuple):
    """One file of the package, read and parsed."""

    name: str
    """Dotted, without ``zraft.``; empty for the package itself."""
    path: Path
    text: str
    tree: ast.Module

    @property
    def shown(self) -> str:
        return str(self.path.relative_to(ROOT))


def read(path: Path, text: str) -> Module:
    parts = path.relative_to(PACKAGE).with_suffix("").parts
    name = ".".join(parts[:-1] if parts[-1] == "__init__" else parts)
    return Module(name, path, text, ast.parse(text))


@cache
def nodes(module: Module) -> list[ast.AST]:
    """Return all nodes of its syntax tree."""
    return list(ast.walk(module.tree))


MODULES = [read(path, path.read_text()) for path in sorted(PACKAGE.rglob("*.py"))]
NAMES = {module.name for module in MODULES}
Rule = Callable[[list[Module]], Iterator[str]]

# -- who may import whom -----------------------------------------------------------------------------------------------

MAKES_SOCKETS = re.compile(r"zmq\.(\w+\.)*Context\b")
GUARD = "hooks.guard"
"""Imports the standard library, `system` and itself."""
LOADED_LATE = "hooks.guard.notices"
"""The one module of the guard that needs more; the guard loads it when it has started."""


@cache
def imports(module: Module) -> list[tuple[str, int]]:
    """Return every name imported, absolute, as (dotted name, line); those for type checkers alone too."""
    found: list[tuple[str, int]] = []
    for node in nodes(module):
        if isinstance(node, ast.Import):
            found += [(alias.name, node.lineno) for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            for alias in node.names:
                whole = f"{node.module}.{alias.name}"
                found.append((whole if whole.removeprefix("zraft.") in NAMES else str(node.module), node.lineno))
    return found


def own_imports(module: Module) -> Iterator[tuple[str, int]]:
    """Yield the imports from zraft, without ``zraft.``."""
    for name, line in imports(module):
        if name == "zraft" or name.startswith("zraft."):
            yield name.removeprefix("zraft").removeprefix("."), line


def is_in(name: str, package: str) -> bool:
    return name == package or name.startswith(f"{package}.")


def import_circles(modules: list[Module]) -> Iterator[str]:
    """Follow the imports of each module, those for type checkers too, until one leads back to it."""
    known = {module.name: module for module in MODULES} | {module.name: module for module in modules}
    arrows = {
        name: {to for to, _ in own_imports(module) if to in known and to != name} for name, module in known.items()
    }
    for start in sorted(module.name for module in modules):
        reached, waiting = set[str](), sorted(arrows[start])
        while waiting:
            name = waiting.pop()
            if name not in reached:
                reached.add(name)
                waiting.extend(arrows[name])
        if start in reached:
            yield f"{known[start].shown}: its imports lead back to it; have the lower module say what it needs"


def raft_stands_alone(modules: list[Module]) -> Iterator[str]:
    for module in modules:
        if not module.name.startswith("raft."):
            continue
        for name, line in imports(module):
            if not (is_standard(name.split(".")[0]) or is_in(name, "msgspec") or name.startswith("zraft.raft.")):
                yield f"{module.shown}:{line}: raft imports the standard library, msgspec and itself, not {name}"


def is_standard(top: str) -> bool:
    return top in sys.stdlib_module_names


def only_wire_makes_sockets(modules: list[Module]) -> Iterator[str]:
    """Keep what holds for all connections in one place."""
    for module in modules:
        if is_in(module.name, "wire"):
            continue
        found = [(name, line) for name, line in uses(module) if MAKES_SOCKETS.match(name)]
        for node in nodes(module):
            if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute):
                is_of_context = node.func.attr == "socket" and is_socket_kind_or_context(node, aliases_of(module))
                if is_of_context or node.func.attr == "get_monitor_socket":
                    found.append((f"{node.func.attr}()", node.lineno))
        for name, line in found:
            yield f"{module.shown}:{line}: {name}; use SocketFactory or monitor of wire/sockets.py"


def only_the_definition_unpacks_run(modules: list[Module]) -> Iterator[str]:
    for module in modules:
        if module.name == "config.job.definition" or is_in(module.name, "floating_ip"):
            continue
        for node in nodes(module):
            is_index = isinstance(node, ast.Subscript) and getattr(node.value, "attr", "") == "run"
            is_call = isinstance(node, ast.Attribute) and node.attr == "of" and getattr(node.value, "id", "") == "Call"
            if is_index or is_call:
                yield f"{module.shown}:{node.lineno}: unpacks run; read the fields of Job"


def is_socket_kind_or_context(call: ast.Call, aliases: dict[str, str]) -> bool:
    """Whether ``x.socket(y)`` is that of a ZeroMQ context: by the name of `x`, or since `y` comes from `zmq`."""
    names = [dotted(argument, aliases) or "" for argument in call.args]
    return "context" in ast.unparse(call.func).lower() or any(is_in(name, "zmq") for name in names)


def guard_stands_alone(modules: list[Module]) -> Iterator[str]:
    """Guard and keeper load the standard library, `system` and themselves; what is heavier is imported lazily."""
    for module in modules:
        if not is_in(module.name, GUARD) or module.name == LOADED_LATE:
            continue
        at_start = Module(module.name, module.path, module.text, ast.Module(at_once(module.tree.body), []))
        for name, line in imports(at_start):
            own = name.removeprefix("zraft.")
            if not (
                is_standard(name.split(".")[0]) or is_in(own, "system") or (is_in(own, GUARD) and own != LOADED_LATE)
            ):
                yield f"{module.shown}:{line}: the guard starts with the standard library, system and itself, not {name}"


def at_once(body: list[ast.stmt]) -> list[ast.stmt]:
    """Return the imports that are carried out when a module is loaded."""
    return [node for node in body if isinstance(node, ast.Import | ast.ImportFrom) and not node.is_lazy]


# -- banned calls ------------------------------------------------------------------------------------------------------

PURE = ("raft", "machines", "replica", "storage")
"""What the simulator runs as it is: clock, randomness, network, disk and processes are handed to it."""
BANNED_IN_PURE = {
    "time.time": "the Clock of replica/environment.py",
    "time.sleep": "a deadline",
    "time.monotonic": "the Clock of replica/environment.py",
    "time.perf_counter": "the Clock of replica/environment.py",
    "datetime.datetime.now": "the Clock of replica/environment.py",
    "os.urandom": "the seeded Random that comes in",
    "uuid": "the seeded Random that comes in",
    "secrets": "the seeded Random that comes in",
    "threading": "storage/write_queue.py",
    "asyncio": "the loop of node/actor.py",
    "subprocess": "the guard",
    "socket": "the Network of replica/environment.py",
}
RANDOM_CLASS = "random.Random"
BANNED_METHODS = {"recv_pyobj": "recv_multipart and the codec", "send_pyobj": "send_multipart and the codec"}


def dotted(node: ast.AST, aliases: dict[str, str]) -> str | None:
    """Return ``a.b.c`` as it was imported, or None for anything else."""
    if isinstance(node, ast.Name):
        return aliases.get(node.id)
    if isinstance(node, ast.Attribute):
        before = dotted(node.value, aliases)
        return f"{before}.{node.attr}" if before else None
    return None


@cache
def aliases_of(module: Module) -> dict[str, str]:
    found = {}
    for node in nodes(module):
        if isinstance(node, ast.Import):
            for alias in node.names:
                found[alias.asname or alias.name.split(".")[0]] = (
                    alias.name if alias.asname else alias.name.split(".")[0]
                )
        elif isinstance(node, ast.ImportFrom):
            found |= {alias.asname or alias.name: f"{node.module}.{alias.name}" for alias in node.names}
    return found


@cache
def uses(module: Module) -> list[tuple[str, int]]:
    """Return every dotted name that is used, in terms of what was imported."""
    aliases = aliases_of(module)
    names = (
        (dotted(node, aliases), node.lineno) for node in nodes(module) if isinstance(node, ast.Attribute | ast.Name)
    )
    return [(name, line) for name, line in names if name is not None]


def banned_methods(modules: list[Module]) -> Iterator[str]:
    for module in modules:
        for node in nodes(module):
            if isinstance(node, ast.Attribute) and node.attr in BANNED_METHODS:
                yield f"{module.shown}:{node.lineno}: {node.attr}(); use {BANNED_METHODS[node.attr]}"


NOT_EVERYWHERE = re.compile(
    "|".join(
        rf"{module}\.(?:{'|'.join(name.replace('*', '.*') for name in names.split())})"
        for module, names in NOT_POSIX.items()
    )
    + r"|ctypes(\..*)?|os\.fsync|sys\.platform|platform\.system"
)


def only_system_knows_the_system(modules: list[Module]) -> Iterator[str]:
    """Leave ``/proc``, and calls that some systems lack or do differently, to the package `system`."""
    for module in modules:
        if is_in(module.name, "system"):
            continue
        texts = [node for node in nodes(module) if isinstance(node, ast.Constant) and isinstance(node.value, str)]
        paths = [(node.value, node.lineno) for node in texts if node.value.startswith(("/proc", "/sys/", "/dev/fd"))]
        for name, line in [
            *paths,
            *(use for use in {*uses(module), *imports(module)} if NOT_EVERYWHERE.fullmatch(use[0])),
        ]:
            yield f"{module.shown}:{line}: {name}; use a function of zraft.system"


THREADED = ("client", "discovery", "contrib", "cluster", "monitor")
"""The packages that a program may call from several threads."""


def decoding_without_the_lock(modules: list[Module]) -> Iterator[str]:
    for module in modules:
        for name, line in uses(module) if module.name.split(".")[0] in THREADED else ():
            if name in ("msgspec.convert", "msgspec.json.decode", "msgspec.msgpack.decode"):
                yield f"{module.shown}:{line}: {name} can crash in a second thread; use wire/decoding.py"


def outside_world_in_pure_code(modules: list[Module]) -> Iterator[str]:
    for module in modules:
        if module.name.split(".")[0] not in PURE:
            continue
        only_types = {
            line for name, line in imports(module) if name == "uuid" and "from uuid import UUID\n" in module.text
        }
        for name, line in {*uses(module), *imports(module)}:
            for banned, instead in BANNED_IN_PURE.items():
                if is_in(name, banned) and name != "uuid.UUID" and line not in only_types:
                    yield f"{module.shown}:{line}: {name}; use {instead}"
            if name.startswith("random.") and name != RANDOM_CLASS:
                yield f"{module.shown}:{line}: {name}; use the seeded Random that comes in"


# -- swallowed exceptions ----------------------------------------------------------------------------------------------


def swallowed_exceptions(modules: list[Module]) -> Iterator[str]:
    for module in modules:
        for node in nodes(module):
            if isinstance(node, ast.ExceptHandler) and all(is_nothing(each) for each in node.body):
                yield f"{module.shown}:{node.lineno}: an exception is swallowed; handle it, or suppress() it by name"


def is_nothing(node: ast.stmt) -> bool:
    ellipsis = isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
    return isinstance(node, ast.Pass) or ellipsis


def broad_suppression(modules: list[Module]) -> Iterator[str]:
    """`contextlib.suppress` names what it expects: never everything."""
    for module in modules:
        aliases = aliases_of(module)
        for node in nodes(module):
            if not isinstance(node, ast.Call) or dotted(node.func, aliases) != "contextlib.suppress":
                continue
            if any(isinstance(arg, ast.Name) and arg.id in {"Exception", "BaseException"} for arg in node.args):
                yield f"{module.shown}:{node.lineno}: suppress(Exception) hides what nobody expected"


def untyped_event_data(modules: list[Module]) -> Iterator[str]:
    """Only `wire.event_reading` looks into the data of an event; all other code reads the structs."""
    for module in modules:
        if module.name == "wire.event_reading" or ".data" not in module.text:
            continue
        functions = [node for node in nodes(module) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]
        found = [node for node in nodes(module) if _is_event_data(_read_by_literal(node))]
        for function in functions:
            aliases = set(_aliases_of_event_data(function))
            found += [node for node in ast.walk(function) if getattr(_read_by_literal(node), "id", None) in aliases]
        for node in found:
            yield f"{module.shown}:{node.lineno} reads an event's data by key; decode it with wire.event_reading"


def _is_event_data(node: ast.AST | None) -> bool:
    """Return whether this is the attribute `data`, unless it belongs to a note of the Raft core."""
    match node:
        case ast.Attribute(attr="data", value=owner):
            return ast.unparse(owner) != "note"
    return False


def _aliases_of_event_data(function: ast.AST) -> Iterator[str]:
    for node in ast.walk(function):
        match node:
            case ast.Assign(targets=[ast.Tuple(elts=targets)], value=ast.Tuple(elts=values)):
                pairs = list(zip(targets, values, strict=False))
            case ast.Assign(targets=targets, value=value):
                pairs = [(target, value) for target in targets]
            case ast.AnnAssign(target=target, value=value) | ast.NamedExpr(target=target, value=value):
                pairs = [(target, value)]
            case _:
                continue
        yield from (target.id for target, value in pairs if isinstance(target, ast.Name) and _is_event_data(value))


def _read_by_literal(node: ast.AST) -> ast.expr | None:
    """Return what a node indexes, calls `get` on, or searches with `in`, if the key is a string literal."""
    match node:
        case (
            ast.Subscript(value=mapping, slice=ast.Constant(value=str()))
            | ast.Call(func=ast.Attribute(value=mapping, attr="get"), args=[ast.Constant(value=str()), *_])
            | ast.Compare(left=ast.Constant(value=str()), ops=[ast.In() | ast.NotIn()], comparators=[mapping])
        ):
            return mapping
    return None


# -- readability -------------------------------------------------------------------------------------------------------

DENSE_BY_NEED = {name for names in EXCEPTIONS.values() for name in names.split()}


def dense_statements(modules: list[Module]) -> Iterator[str]:
    for module in modules:
        for each in dense_forms(module.tree):
            if f"{module.name}:{each.owner}" not in DENSE_BY_NEED:
                yield f"{module.shown}:{each.line}: a {each.form}; write it as several statements"


def incomplete_guides(modules: list[Module]) -> Iterator[str]:
    """Yield each module or package that the docstring of its parent package does not name."""
    for package in (each for each in modules if each.path.name == "__init__.py" and each.name):
        guide = ast.get_docstring(package.tree) or ""
        for parent, _, name in (each.rpartition(".") for each in NAMES):
            if parent == package.name and not re.search(rf"`([\w.]+\.)?{name}[`.]", guide):
                yield f"{package.shown}: the guide does not name `{name}`"


RULES: list[Rule] = [
    import_circles,
    raft_stands_alone,
    only_wire_makes_sockets,
    only_the_definition_unpacks_run,
    guard_stands_alone,
    banned_methods,
    decoding_without_the_lock,
    untyped_event_data,
    only_system_knows_the_system,
    outside_world_in_pure_code,
    swallowed_exceptions,
    broad_suppression,
    dense_statements,
    incomplete_guides,
]


@pytest.mark.parametrize("rule", RULES, ids=lambda rule: rule.__name__)
def test_rule(rule: Rule) -> None:
    broken = sorted(set(rule(MODULES)))
    assert not broken, "\n" + "\n".join(broken)


def test_each_exception_for_a_dense_form_is_still_needed() -> None:
    assert DENSE_BY_NEED <= {f"{module.name}:{each.owner}" for module in MODULES for each in dense_forms(module.tree)}


def test_import_rule_for_commands_names_each_command() -> None:
    contracts = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["importlinter"]["contracts"]
    (named,) = (each["modules"] for each in contracts if each["type"] == "independence")
    assert named == sorted(f"zraft.cli.{name}" for name in commands.NAMES)


def test_tests_share_code_through_modules_without_tests() -> None:
    """Importing a module of tests couples the two, and lets pytest collect a test twice."""
    reaching = re.compile(r"^\s*(?:from|import) [\w.]*\btest_\w+", re.MULTILINE)
    assert not [str(path) for path in (ROOT / "tests").rglob("*.py") if reaching.search(path.read_text())]


# -- the rules themselves ----------------------------------------------------------------------------------------------

PLANTED: list[tuple[Rule, str, str]] = [
    (untyped_event_data, "monitor/model.py", "term = event.data['term']"),
    (untyped_event_data, "monitor/model.py", "is_late = 'printed_ms' in arrival.event.data"),
    (untyped_event_data, "monitor/model.py", "def term(event):\n    data = event.data\n    return data.get('term')"),
    (import_circles, "wire/events.py", "from zraft.node import server"),
    (
        import_circles,
        "client/transport/session.py",
        "from typing import TYPE_CHECKING\nif TYPE_CHECKING:\n  from zraft.client.client import Client",
    ),
    (only_the_definition_unpacks_run, "cli/hooks.py", "script.run[0]"),
    (only_the_definition_unpacks_run, "cli/hooks.py", "Call.of(words)"),
    (raft_stands_alone, "raft/core.py", "import zmq"),
    (raft_stands_alone, "raft/core.py", "from zraft.wire.codec import Codec"),
    (only_wire_makes_sockets, "client/transport/status.py", "import zmq\nzmq.Context.instance()"),
    (only_wire_makes_sockets, "gateway/ui/live.py", "from zmq.asyncio import Context\nContext()"),
    (only_wire_makes_sockets, "node/network/connection_limit.py", "socket.context.socket(kind)"),
    (only_wire_makes_sockets, "hooks/guard/notices.py", "import zmq\nmaker.socket(zmq.DEALER)"),
    (only_wire_makes_sockets, "admin/observe/leader.py", "socket.get_monitor_socket()"),
    (guard_stands_alone, "hooks/guard/guard.py", "import msgspec"),
    (guard_stands_alone, "hooks/guard/keeper.py", "from zraft.hooks.guard import notices"),
    (guard_stands_alone, "hooks/guard/run.py", "from zraft.hooks.programs import Program"),
    (decoding_without_the_lock, "discovery/finding.py", "import msgspec\nmsgspec.convert(a, B)"),
    (banned_methods, "wire/codec.py", "socket.recv_pyobj()"),
    (only_system_knows_the_system, "node/server.py", "import os\nos.eventfd_read(1)"),
    (only_system_knows_the_system, "wire/poller.py", "from select import epoll\nepoll()"),
    (only_system_knows_the_system, "files.py", "import os\nos.fsync(1)"),
    (only_system_knows_the_system, "cli/log.py", "open(f'/proc/{pid}/stat')"),
    (only_system_knows_the_system, "cli/lock.py", "import ctypes"),
    (outside_world_in_pure_code, "raft/core.py", "import time\ntime.time()"),
    (outside_world_in_pure_code, "raft/core.py", "from time import sleep\nsleep(1)"),
    (outside_world_in_pure_code, "machines/session_table.py", "import random\nrandom.random()"),
    (outside_world_in_pure_code, "storage/wal.py", "import threading"),
    (outside_world_in_pure_code, "replica/replica.py", "import os\nos.urandom(8)"),
    (outside_world_in_pure_code, "replica/requests/pending.py", "import uuid"),
    (dense_statements, "wire/codec.py", "a, b = 1, 2"),
    (dense_statements, "wire/codec.py", "a = 1 if b else 2 if c else 3"),
    (dense_statements, "wire/codec.py", "a = 's' * (count > 1)"),
    (dense_statements, "wire/codec.py", "a = [b] * self.has_address"),
    (incomplete_guides, "raft/__init__.py", '"""Read `core`."""'),
    (swallowed_exceptions, "wire/codec.py", "try:\n  a()\nexcept OSError:\n  pass"),
    (swallowed_exceptions, "wire/codec.py", "try:\n  a()\nexcept OSError:\n  ..."),
    (broad_suppression, "wire/codec.py", "from contextlib import suppress\nwith suppress(Exception):\n  a()"),
]


@pytest.mark.parametrize(("rule", "path", "text"), PLANTED, ids=lambda value: getattr(value, "__name__", None))
def test_a_planted_breach_is_found(rule: Rule, path: str, text: str) -> None:
    assert list(rule([read(PACKAGE / path, text)]))


SOUND = """
import random


class Sound:
    def __init__(self, seeded: random.Random) -> None:
        self.seeded = seeded

    def choose(self, these: list[int]) -> int:
        try:
            return these[1]
        except IndexError:
            return self.seeded.choice(these)
"""


def test_sound_code_breaks_no_rule() -> None:
    assert not [broken for rule in RULES for broken in rule([read(PACKAGE / "raft" / "log.py", SOUND)])]
