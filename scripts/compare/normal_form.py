"""Rewrites a syntax tree, so that code which differs only in these ways becomes equal.

* Docstrings, the annotations of local variables, and the order of adjacent imports.
* A parallel assignment and its split form, if `parallel_assignments` allows that. Also ``a = b = 0``, if the value is
  a constant.
* A conditional expression that is assigned or returned, and its ``if`` statement.
* An ``else`` after a branch that ends with ``return``, ``raise``, ``break`` or ``continue``.
* A value, and a name for it that is used once and at once, after nothing but names and constants.
* The names of local variables, except for parameters.
"""

import ast
from collections.abc import Callable, Iterator
from itertools import groupby

from scripts.compare.parallel_assignments import splittable
from scripts.compare.scopes import Function, Variable, variables_in

Block = list[ast.stmt]
_LEAVES_BLOCK = ast.Return | ast.Raise | ast.Break | ast.Continue


def normalize(tree: ast.Module) -> None:
    """Bring a module into its normal form."""
    _rewrite_blocks(tree, _without_docstrings)
    _rewrite_blocks(tree, _with_sorted_imports)
    parallel = splittable(tree)
    _rewrite_blocks(tree, lambda block: _with_split_assignments(block, parallel))
    for function in _outer_functions(tree):
        _normalize_function(function)


def _outer_functions(node: ast.AST) -> Iterator[Function]:
    for child in ast.iter_child_nodes(node):
        if isinstance(child, Function):
            yield child
        else:
            yield from _outer_functions(child)


def _normalize_function(function: Function) -> None:
    if not any(isinstance(node, ast.ClassDef) for node in ast.walk(function)):  # In a class, annotations make fields.
        _rewrite_blocks(function, _without_annotations)
    before = ""
    while (text := ast.dump(function)) != before:
        before = text
        variables = variables_in(function)
        _rewrite_blocks(function, lambda block, known=variables: _with_values_for_names(block, known))
        if ast.dump(function) == before:
            _rewrite_blocks(function, _with_conditional_expressions)
    numbers: dict[Variable, int] = {}
    for name, variable in variables_in(function).items():
        if variable.is_plain:
            name.id = f"<{numbers.setdefault(variable, len(numbers))}>"


def _rewrite_blocks(node: ast.AST, rewrite: Callable[[Block], Block]) -> None:
    """Replace each list of statements, the innermost first."""
    for child in ast.iter_child_nodes(node):
        _rewrite_blocks(child, rewrite)
    for field, value in ast.iter_fields(node):
        if isinstance(value, list) and value and isinstance(value[0], ast.stmt):
            setattr(node, field, rewrite(value))


def _without_docstrings(block: Block) -> Block:
    def has_effect(statement: ast.stmt) -> bool:
        is_constant = isinstance(statement, ast.Expr) and isinstance(statement.value, ast.Constant)
        return not (is_constant or isinstance(statement, ast.Pass))

    return list(filter(has_effect, block))


def _without_annotations(block: Block) -> Block:
    result: Block = []
    for statement in block:
        if not isinstance(statement, ast.AnnAssign):
            result.append(statement)
        elif statement.value is not None:
            result.append(ast.Assign([statement.target], statement.value))
    return result


def _with_sorted_imports(block: Block) -> Block:
    result: Block = []
    for is_import, statements in groupby(block, lambda each: isinstance(each, ast.ImportFrom)):
        if is_import:
            single = [ast.ImportFrom(each.module, [name], each.level) for each in statements for name in each.names]
            result += sorted(single, key=ast.dump)
        else:
            result += statements
    return result


def _with_split_assignments(block: Block, parallel: set[ast.Assign]) -> Block:
    result: Block = []
    for statement in block:
        if statement in parallel:
            pairs = zip(statement.targets[0].elts, statement.value.elts, strict=True)
            result += [ast.Assign([target], value) for target, value in pairs]
        elif isinstance(statement, ast.Assign) and isinstance(statement.value, ast.Constant):
            result += [ast.Assign([target], statement.value) for target in statement.targets]
        else:
            result.append(statement)
    return result


def _with_conditional_expressions(block: Block) -> Block:
    result: Block = []
    for statement in reversed(block):
        if isinstance(statement, ast.If) and statement.body and isinstance(statement.body[-1], _LEAVES_BLOCK):
            result = statement.orelse + result
            statement.orelse = []
        match [statement, *result]:
            case [ast.If(test, [ast.Return(ast.expr() as first)], []), ast.Return(ast.expr() as second)]:
                result = [ast.Return(ast.IfExp(test, first, second))]
            case [ast.If(test, [ast.Assign([target], first)], [ast.Assign([other], second)]), *rest] if ast.dump(
                target
            ) == ast.dump(other):
                result = [ast.Assign([target], ast.IfExp(test, first, second)), *rest]
            case unchanged:
                result = unchanged
    return result


def _with_values_for_names(block: Block, variables: dict[ast.Name, Variable]) -> Block:
    result: Block = []
    for statement in reversed(block):
        if not (result and _move_into(result[0], statement, variables)):
            result.insert(0, statement)
    return result


def _move_into(following: ast.stmt, statement: ast.stmt, variables: dict[ast.Name, Variable]) -> bool:
    """Put the value of an assignment in place of its name's only use, if that comes at once; return whether it did."""
    match statement:
        case ast.Assign([ast.Name() as target], value) if target in variables:
            variable = variables[target]
        case _:
            return False
    others = [use for use in variable.uses if use is not target]
    has_assignment = any(isinstance(part, ast.NamedExpr) for part in ast.walk(value))
    if not variable.is_plain or len(others) != 1 or has_assignment:
        return False
    for step in _first_steps(following):
        if step is others[0]:
            _Replacement(step, value).visit(following)
            return True
        is_rebound = step in variables and variables[step].is_shared and not variables[step].is_plain
        if not isinstance(step, ast.Name | ast.Constant) or is_rebound:
            break
    return False


def _first_steps(node: ast.AST | None) -> Iterator[ast.AST]:
    """Yield the parts of a node that are always evaluated first, in that order, and then the node itself."""
    match node:
        case ast.If(first) | ast.IfExp(first) | ast.BoolOp(values=[first, *_]) | ast.For(iter=first):
            parts = [first]
        case ast.Assign(value=first) | ast.Return(first) | ast.Expr(first) | ast.Raise(first) | ast.Match(first):
            parts = [first]
        case ast.UnaryOp(operand=first) | ast.Attribute(first) | ast.Starred(first) | ast.FormattedValue(first):
            parts = [first]
        case ast.Await(first) | ast.Yield(first) | ast.YieldFrom(first) | ast.NamedExpr(value=first):
            parts = [first]
        case ast.BinOp(left, _, right) | ast.Compare(left, _, [right, *_]) | ast.Subscript(left, right):
            parts = [left, right]
        case ast.Call(function, arguments, keywords):
            parts = [function, *arguments, *(each.value if each.arg else each for each in keywords)]
        case ast.Tuple(items) | ast.List(items) | ast.JoinedStr(items):
            parts = items
        case ast.ListComp() | ast.SetComp() | ast.DictComp() | ast.GeneratorExp():
            parts = [node.generators[0].iter]
        case _:
            parts = []
    for part in filter(None, parts):
        yield from _first_steps(part)
    yield node


class _Replacement(ast.NodeTransformer):
    def __init__(self, name: ast.AST, value: ast.expr) -> None:
        self._name = name
        self._value = value

    def visit_Name(self, node: ast.Name) -> ast.expr:
        return self._value if node is self._name else node
