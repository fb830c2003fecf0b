"""Finds three forms that save a line at the reader's cost. To list them:  python -m tests.project.dense_forms PATH..."""

import ast
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from scripts.compare.parallel_assignments import is_parallel

PARALLEL = "parallel assignment"
NESTED = "nested conditional expression"
MULTIPLIED = "multiplication by a condition"
_CONDITION = re.compile(r"_?(is|has|may|can|was|are|must|needs|with)_\w+|bool|any|all")


class Found(NamedTuple):
    """One use of a form."""

    form: str
    owner: str
    """The dotted name of the function or class around it; empty at the top of a module."""
    line: int


def dense_forms(node: ast.AST, owner: str = "") -> Iterator[Found]:
    """Yield each use of the three forms in a tree."""
    if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
        owner = f"{owner}.{node.name}".removeprefix(".")
    if is_parallel(node):
        yield Found(PARALLEL, owner, node.lineno)
    if isinstance(node, ast.IfExp) and sum(isinstance(each, ast.IfExp) for each in ast.walk(node)) > 1:
        yield Found(NESTED, owner, node.lineno)
    if (
        isinstance(node, ast.BinOp)
        and isinstance(node.op, ast.Mult)
        and any(map(_is_condition, (node.left, node.right)))
    ):
        yield Found(MULTIPLIED, owner, node.lineno)
    for child in ast.iter_child_nodes(node):
        yield from dense_forms(child, owner)


def _is_condition(node: ast.expr) -> bool:
    match node:
        case ast.Compare() | ast.UnaryOp(ast.Not()):
            return True
        case ast.BoolOp(values=values):
            return any(map(_is_condition, values))
        case ast.Name(name) | ast.Attribute(attr=name):
            return bool(_CONDITION.fullmatch(name))
        case ast.Call(function):
            return _is_condition(function)
    return False


if __name__ == "__main__":
    for path in map(Path, sys.argv[1:]):
        for file in [path] if path.is_file() else sorted(path.rglob("*.py")):
            for each in dense_forms(ast.parse(file.read_text())):
                print(f"{file}:{each.line}: {each.owner}: {each.form}")
