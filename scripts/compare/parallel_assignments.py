"""Decides whether ``a, b = x, y`` means the same as ``a = x`` followed by ``b = y``.

It does if one of these holds for each target but the last:

* All later values are constants, names other than that target, lists or tuples of those, or an empty dictionary.
* The target is a name that no later value reads. In a function, no closure shares it, and no ``try`` or ``with``
  surrounds the statement, since other code could then see it after a later value has raised an exception.
* The target is ``self.x`` in ``__init__``, and no later value mentions ``self``.
"""

import ast
from collections.abc import Iterator

from scripts.compare.scopes import Function, Variable, variables_in


def is_parallel(node: ast.AST) -> bool:
    """Return whether a node is an assignment with a tuple on both sides."""
    if not isinstance(node, ast.Assign) or not isinstance(node.value, ast.Tuple):
        return False
    return any(isinstance(target, ast.Tuple) for target in node.targets)


def splittable(tree: ast.AST) -> set[ast.Assign]:
    """Return the parallel assignments in a tree that can be split."""
    return set(_search(tree, None, {}, is_guarded=False))


def _search(
    node: ast.AST, function: Function | None, variables: dict[ast.Name, Variable], *, is_guarded: bool
) -> Iterator[ast.Assign]:
    if isinstance(node, Function):
        variables = variables if function else variables_in(node)
        function = node
        is_guarded = False
    is_guarded |= isinstance(node, ast.Try | ast.TryStar | ast.With | ast.AsyncWith)
    if is_parallel(node) and _can_split(node, function, variables, is_guarded=is_guarded):
        yield node
    for child in ast.iter_child_nodes(node):
        yield from _search(child, function, variables, is_guarded=is_guarded)


def _can_split(
    node: ast.Assign, function: Function | None, variables: dict[ast.Name, Variable], *, is_guarded: bool
) -> bool:
    targets = node.targets[0].elts if len(node.targets) == 1 else []
    values = node.value.elts
    is_flat = not any(isinstance(each, ast.Tuple | ast.List | ast.Starred) for each in targets)
    if not is_flat or len(targets) != len(values) or any(isinstance(each, ast.Starred) for each in values):
        return False
    for place, target in enumerate(targets[:-1]):
        later = values[place + 1 :]
        parts = [part for value in later for part in ast.walk(value)]
        names = {part.id for part in parts if isinstance(part, ast.Name)}
        if any(isinstance(part, ast.NamedExpr) for part in parts):
            return False
        if isinstance(target, ast.Name):
            is_private = target in variables and not variables[target].is_shared and not is_guarded
            is_safe = target.id not in names and (function is None or is_private or all(map(_is_simple, later)))
        else:
            is_new_attribute = _is_attribute_of_self(target) and function is not None and function.name == "__init__"
            is_safe = all(map(_is_simple, later)) or (is_new_attribute and "self" not in names)
        if not is_safe:
            return False
    return True


def _is_attribute_of_self(node: ast.expr) -> bool:
    return isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name) and node.value.id == "self"


def _is_simple(node: ast.expr) -> bool:
    match node:
        case ast.Constant() | ast.Name() | ast.Dict(keys=[]) | ast.UnaryOp(ast.USub(), ast.Constant()):
            return True
        case ast.List(items) | ast.Tuple(items):
            return all(map(_is_simple, items))
    return False
