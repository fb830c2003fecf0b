"""Finds the variable that each name in a function refers to."""

import ast
from collections.abc import Iterator

Function = ast.FunctionDef | ast.AsyncFunctionDef
_Comprehension = ast.ListComp | ast.SetComp | ast.DictComp | ast.GeneratorExp


class Variable:
    """A local variable of a function, a lambda or a comprehension."""

    def __init__(self) -> None:
        self.uses: list[ast.Name] = []
        self.is_plain = True
        """Whether only `uses` mention it. A parameter, an import or a name in ``except ... as`` is not plain."""
        self.is_shared = False
        """Whether a closure uses it. A comprehension is no closure, unless it is a generator expression."""


class _Scope:
    def __init__(self, node: ast.AST, outer: "_Scope | None") -> None:
        self.node = node
        self.outer = outer
        self.variables: dict[str, Variable] = {}
        self.outer_names: set[str] = set()
        """The names that it declares ``global`` or ``nonlocal``."""

    def bind(self, name: str, *, is_plain: bool) -> None:
        if name not in self.outer_names:
            self.variables.setdefault(name, Variable()).is_plain &= is_plain

    def find(self, name: str) -> Variable | None:
        scope: _Scope | None = self
        is_shared = False
        while scope is not None:
            is_visible = scope is self or not isinstance(scope.node, ast.ClassDef)
            if is_visible and name in scope.variables:
                scope.variables[name].is_shared |= is_shared
                return scope.variables[name]
            is_shared |= not isinstance(scope.node, ast.ListComp | ast.SetComp | ast.DictComp)
            scope = scope.outer
        return None


def variables_in(function: Function) -> dict[ast.Name, Variable]:
    """Return the variable of each name in a function that is not global, in the order of the syntax tree."""
    visited = list(_inside(function, _Scope(function, None)))
    declared = set()
    for node, scope in visited:
        if isinstance(node, ast.Global | ast.Nonlocal):
            scope.outer_names.update(node.names)
            declared.update(node.names)
    for node, scope in visited:
        _bind(node, scope)
    found = {}
    for node, scope in visited:
        if isinstance(node, ast.Name) and (variable := scope.find(node.id)) is not None:
            variable.uses.append(node)
            variable.is_plain &= node.id not in declared
            found[node] = variable
    return found


def _bind(node: ast.AST, scope: _Scope) -> None:
    match node:
        case ast.Name(name, ast.Store() | ast.Del()):
            scope.bind(name, is_plain=not isinstance(scope.node, ast.ClassDef))
        case ast.arg(name) | ast.FunctionDef(name) | ast.AsyncFunctionDef(name) | ast.ClassDef(name):
            scope.bind(name, is_plain=False)
        case ast.alias(name, asname):
            scope.bind(asname or name.partition(".")[0], is_plain=False)
        case ast.ExceptHandler(name=str(name)) | ast.MatchAs(name=str(name)) | ast.MatchStar(name=str(name)):
            scope.bind(name, is_plain=False)
        case ast.MatchMapping(rest=str(name)):
            scope.bind(name, is_plain=False)


def _walk(node: ast.AST, scope: _Scope) -> Iterator[tuple[ast.AST, _Scope]]:
    """Yield a node and all below it, each with the scope in which it is evaluated."""
    yield node, scope
    if isinstance(node, ast.NamedExpr):
        owner = scope
        while isinstance(owner.node, _Comprehension) and owner.outer is not None:
            owner = owner.outer
        yield node.target, owner
        yield from _walk(node.value, scope)
    elif isinstance(node, Function | ast.Lambda | ast.ClassDef | _Comprehension):
        for part in _evaluated_outside(node):
            yield from _walk(part, scope)
        yield from _inside(node, _Scope(node, scope))
    else:
        for child in ast.iter_child_nodes(node):
            yield from _walk(child, scope)


def _evaluated_outside(node: ast.AST) -> list[ast.AST]:
    if isinstance(node, _Comprehension):
        return [node.generators[0].iter]
    if isinstance(node, ast.ClassDef):
        return [*node.decorator_list, *node.bases, *node.keywords]
    defaults = [*node.args.defaults, *filter(None, node.args.kw_defaults)]
    return [*getattr(node, "decorator_list", ()), *defaults]


def _inside(node: ast.AST, scope: _Scope) -> Iterator[tuple[ast.AST, _Scope]]:
    parts: list[ast.AST] = []
    if isinstance(node, Function | ast.Lambda):
        arguments = node.args
        parts += [*arguments.posonlyargs, *arguments.args, *arguments.kwonlyargs]
        parts += filter(None, [arguments.vararg, arguments.kwarg])
    if isinstance(node, _Comprehension):
        first, *others = node.generators
        results = [node.key, node.value] if isinstance(node, ast.DictComp) else [node.elt]
        parts += [first.target, *first.ifs, *others, *results]
    else:
        parts += [node.body] if isinstance(node, ast.Lambda) else node.body
    for part in parts:
        yield from _walk(part, scope)
