"""Loads modules of a release, waits while their files are replaced, and performs the imports inside their functions.

The arguments name the modules. The program prints how many imports it has found, and goes on when its input ends. Then
it prints a line for each one that fails. Each runs in a fork, so that it meets only the old modules.
"""

import ast
import importlib
import os
import sys
from collections.abc import Iterator
from pathlib import Path


def late_imports(module: str) -> Iterator[tuple[str, str]]:
    """Yield each function that imports from zraft, with code that does so and reads the attributes that it uses."""
    source = Path(importlib.import_module(module).__file__).read_text()
    if " from zraft" not in source and " import zraft" not in source:
        return
    for function in ast.walk(ast.parse(source)):
        if not isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            continue
        inside = [*ast.walk(function)]
        for statement in filter(_imports_zraft, inside):
            names = {each.asname or each.name for each in statement.names}
            used = [each for each in inside if isinstance(each, ast.Attribute) and ast.unparse(each.value) in names]
            yield f"{module}.{function.name}", "; ".join(map(ast.unparse, [statement, *used]))


def _imports_zraft(node: ast.AST) -> bool:
    return isinstance(node, ast.Import | ast.ImportFrom) and ast.unparse(node).split()[1].startswith("zraft")


def main(modules: list[str]) -> None:
    found = [each for module in modules for each in late_imports(module)]
    print(len(found), flush=True)
    sys.stdin.read()
    for function, code in found:
        if (child := os.fork()) == 0:
            try:
                exec(code, {})
            except (ImportError, AttributeError) as error:
                print(f"{function}: {code}: {error}", flush=True)
            os._exit(0)
        assert os.waitpid(child, 0)[1] == 0, f"{function}: {code}"


if __name__ == "__main__":
    main(sys.argv[1:])
