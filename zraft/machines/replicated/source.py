"""Static analysis of a user's modules: what they import, what a name stands for, and which expression gave its value.

It reads the source and the objects that exist already, and runs none of the user's code.
"""

import ast
import inspect
import sys
from collections.abc import Iterator
from functools import lru_cache
from importlib.util import resolve_name
from types import CellType, ModuleType
from typing import Any, NamedTuple

from zraft.machines.user.tracebacks import is_standard_file

_DEFINITIONS = (ast.ClassDef, ast.FunctionDef, ast.AsyncFunctionDef)


class Scope(NamedTuple):
    """The body of a module, class or function."""

    module: ModuleType
    nodes: tuple[Any, ...]
    """The definition, and then those around it, up to the module."""
    known: dict[str, Any]
    """The objects of names that the source does not show: a function's closure, and a class for ``self``."""

    def object_of(self, node: ast.AST | None) -> Any:
        """Return the object that a dotted name stands for; None for a local variable or another expression."""
        if isinstance(node, ast.Attribute):
            base = self.object_of(node.value)
            found = None if base is None else inspect.getattr_static(base, node.attr, None)
            return found.__func__ if isinstance(found, classmethod | staticmethod) else found
        if isinstance(node, ast.Subscript):
            return generic if isinstance(generic := self.object_of(node.value), type) else None
        if not isinstance(node, ast.Name):
            return None
        binding, scope = self.binding(node.id, node.lineno)
        if node.id in self.known or len(scope.nodes) == 1:  # A scope with only one node is the module.
            return self.known.get(node.id, vars(self.module).get(node.id))
        module, name = self._imported(binding, node.id)
        return getattr(module, name, None) if name else module

    def binding(self, name: str, line: int = sys.maxsize) -> tuple[Any, Scope]:
        """Return the last statement or parameter that binds a name for a use in `line`, if any, and its scope."""
        for depth, body in enumerate(self.nodes):
            # Depth 0 is this body, where only earlier lines count. As in Python, an enclosing class is skipped.
            found = [each for each in _bindings(body).get(name, ()) if depth or _precedes(each, line)]
            if found and not (depth and isinstance(body, ast.ClassDef)):
                return found[-1], self._replace(nodes=self.nodes[depth:])
        return None, self._replace(nodes=self.nodes[-1:])

    def origins(self, node: ast.AST) -> Iterator[tuple[ast.AST, Scope]]:
        """Yield what was assigned to a dotted name, also in another module."""
        if isinstance(node, ast.Name):
            yield from self._assigned(node.id, node.lineno)
        elif isinstance(node, ast.Attribute):
            scope = scope_of(self.object_of(node.value))
            if scope and node.attr in _bindings(scope.nodes[0]):
                yield from scope._assigned(node.attr)

    def imports(self) -> Iterator[tuple[str, list[str]]]:
        """Yield the full name of each module that this body imports, with the names that ``from`` takes from it."""
        for each in statements_of(self.nodes[0]):
            if isinstance(each, ast.Import):
                yield from ((alias.name, []) for alias in each.names)
            elif isinstance(each, ast.ImportFrom) and (path := self._path_of(each)):
                yield path, [alias.name for alias in each.names]

    def _assigned(
        self, name: str, line: int = sys.maxsize, passed: tuple[ModuleType, ...] = ()
    ) -> Iterator[tuple[ast.AST, Scope]]:
        """Yield the expression that was assigned to a name, with its scope, following imports.

        `passed` has the modules that were searched already, since imports may be circular.
        """
        binding, scope = self.binding(name, line)
        if isinstance(binding, ast.Assign | ast.AnnAssign) and binding.value:
            yield binding.value, scope
        # A name without a binding may come from any ``from module import *``.
        imports = [binding] if binding else _bindings(self.nodes[-1]).get("*", ())
        for each in imports:
            module, original = self._imported(each, name)
            if module not in passed and (other := scope_of(module)):
                yield from other._assigned(original, passed=(*passed, other.module))

    def _imported(self, binding: ast.AST | None, name: str) -> tuple[ModuleType | None, str]:
        """Return the module from which a statement imports `name`, and the name there; "" for the module itself."""
        original = next((each.name for each in getattr(binding, "names", ()) if each.asname == name), name)
        if isinstance(binding, ast.ImportFrom) and (path := self._path_of(binding)):
            return sys.modules.get(path), original
        module = sys.modules.get(original) if isinstance(binding, ast.Import) else None
        return module, ""

    def _path_of(self, statement: ast.ImportFrom) -> str:
        """Return the full name of the module after ``from``; empty if it would lie above the topmost package."""
        package = self.module.__package__ or "__main__"
        is_within = statement.level <= len(package.split("."))
        return resolve_name("." * statement.level + (statement.module or ""), package) if is_within else ""


def scope_of(defined: Any) -> Scope | None:
    """Return the body of a module, class or function; None if it has no source, or is of the standard library."""
    if not (isinstance(defined, type | ModuleType) or inspect.isfunction(defined)):
        return None
    module = defined if isinstance(defined, ModuleType) else sys.modules.get(defined.__module__)
    if module is None or is_standard_file(vars(module).get("__file__") or ""):
        return None
    try:
        nodes: tuple[Any, ...] = (_parse(inspect.getsource(module)),)
    except OSError, TypeError, SyntaxError:  # There is no source, or it has changed since.
        return None
    # Descend from the module along the qualified name.
    names = () if defined is module else defined.__qualname__.replace(".<locals>", "").split(".")
    for name in names:
        found = [each for each in _bindings(nodes[0]).get(name, ()) if isinstance(each, _DEFINITIONS)]
        if not found:
            return None
        nodes = (found[-1], *nodes)
    known = {}
    if inspect.isfunction(defined):
        cells = zip(defined.__code__.co_freevars, defined.__closure__ or (), strict=True)
        known = {name: cell.cell_contents for name, cell in cells if cell != CellType()}  # Skip empty cells.
    return Scope(module, nodes, known)


def statements_of(body: ast.AST) -> Iterator[ast.AST]:
    """Yield the parameters and statements of a definition, but not those of the definitions within."""
    for each in ast.iter_child_nodes(body):
        yield each
        if not isinstance(each, (*_DEFINITIONS, ast.expr)):
            yield from statements_of(each)


_parse = lru_cache(maxsize=64)(ast.parse)


@lru_cache(maxsize=1024)
def _bindings(body: ast.AST) -> dict[str, list[Any]]:
    """Return, by name, the assignments, parameters, imports and definitions that bind it in a body, in order."""
    found: dict[str, list[Any]] = {}
    for each in statements_of(body):
        match each:
            case ast.Assign(targets=[ast.Name(name), *_]) | ast.AnnAssign(target=ast.Name(name)) | ast.arg(name):
                names = [name]
            case ast.Import(names=aliases) | ast.ImportFrom(names=aliases):
                names = [alias.asname or alias.name.partition(".")[0] for alias in aliases]
            case _:
                names = [each.name] if isinstance(each, _DEFINITIONS) else []
        for name in names:
            found.setdefault(name, []).append(each)
    return found


def _precedes(binding: Any, line: int) -> bool:
    """Return whether a binding has given its name a value before a line. A bare annotation gives none."""
    is_bare = isinstance(binding, ast.AnnAssign) and binding.value is None
    return line == sys.maxsize or isinstance(binding, ast.arg) or (binding.end_lineno < line and not is_bare)
