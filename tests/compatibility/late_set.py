"""Finds the *late set*: the modules that a running process of a release may still load after an upgrade of the package.

Such a process has its old modules in memory, and finds all others by their old names among the new files. So these must
keep their names. That also holds for the loaded modules that they import, or the process would get a second copy of
their classes.
"""

import ast
from collections.abc import Collection, Iterator
from functools import cache
from pathlib import Path
from typing import NamedTuple

STARTED_BY_PATH = (
    "zraft.__main__",
    "zraft.floatingip.script",
    "zraft.hooks.guard.command",
    "zraft.hooks.guard.guard",
    "zraft.hooks.guard.keeper",
    "zraft.node.loadcheck",
)
"""Programs that old processes start. Each is a new process, so what it imports may have any name."""


class Import(NamedTuple):
    """An import of a module of zraft."""

    module: str
    function: str
    """The function that has the statement; empty if it runs when its module is loaded."""


def file_of(root: Path, module: str) -> Path | None:
    """Return the file of a module in the tree at `root`; None if it has none."""
    path = root.joinpath(*module.split("."))
    return next((each for each in (path / "__init__.py", path.with_suffix(".py")) if each.exists()), None)


def late_set(root: Path, loaded: Collection[str], unreached: Collection[str] = ()) -> set[str]:
    """Return the late set of a process that has `loaded` these modules.

    `unreached` names functions that it no longer calls, and modules that it no longer imports.
    """
    waiting = [
        each.module
        for module in loaded
        for each in imports_of(root, module)
        if each.function and f"{module}.{each.function}" not in unreached
    ]
    waiting = [module for module in waiting if module not in loaded and module not in unreached]
    found = set()
    while waiting:
        module = waiting.pop()
        if module not in found and module not in loaded:
            waiting += [each.module for each in imports_of(root, module)]
            waiting.append(module.rpartition(".")[0] or module)
        found.add(module)
    return found


def loaded_with(root: Path, module: str) -> set[str]:
    """Return a module and all that its import loads, apart from their packages."""
    found = set()
    waiting = [module]
    while waiting:
        module = waiting.pop()
        if module not in found:
            found.add(module)
            waiting += [each.module for each in imports_of(root, module) if not each.function]
    return found


@cache
def imports_of(root: Path, module: str) -> list[Import]:
    """Return a module's imports of zraft, without those for type checkers."""
    return list(_imports_in(ast.parse(file_of(root, module).read_text()), root, ""))


def _imports_in(node: ast.AST, root: Path, function: str) -> Iterator[Import]:
    match node:
        case ast.If(ast.Name("TYPE_CHECKING")):
            return
        case ast.FunctionDef(name) | ast.AsyncFunctionDef(name):
            function = function or name
        case ast.Import(names):
            yield from (Import(each.name, function) for each in names if each.name.startswith("zraft"))
        case ast.ImportFrom(str(package), names) if package.startswith("zraft"):
            for module in (f"{package}.{each.name}" for each in names):
                is_module = file_of(root, module) is not None and module.islower()
                yield Import(module if is_module else package, function)
    for child in ast.iter_child_nodes(node):
        yield from _imports_in(child, root, function)
