"""Compares the source of two commits, and prints each function that may behave differently.

    python -m scripts.compare.functions --against COMMIT [--names TABLE] [PATH ...]

`normal_form` lists the differences that do not count. Code outside of functions is printed as its module or class. The
exit code is 1 if anything is printed.

Each line of the table has a pattern for files, an old name and a new name, such as ``zraft/node/*.py _look _check``.
The name changes wherever it is an identifier in those files. A line with ``FILE:FUNCTION`` in place of the pattern
renames only a variable or parameter of that function. A new name that is already in use is an error.
"""

import argparse
import ast
import io
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from fnmatch import fnmatch
from pathlib import Path
from typing import NamedTuple

from scripts.compare.normal_form import normalize
from scripts.compare.scopes import Function

ROOT = Path(__file__).resolve().parents[2]
MODULE = "<module>"


class Renaming(NamedTuple):
    """One line of the table."""

    place: str
    old: str
    new: str


class Merged(Exception):
    """The table gives two things the same name, which could hide a change."""


def read_table(text: str) -> list[Renaming]:
    """Return the lines of a table, without empty lines and comments."""
    lines = [line.partition("#")[0].split() for line in text.splitlines()]
    return [Renaming(*words) for words in lines if words]


def differences(path: str, old: str, new: str, table: list[Renaming]) -> list[str]:
    """Return the names of the functions and classes that differ between two texts of a file; raises `Merged`."""
    old_tree = ast.parse(old)
    new_tree = ast.parse(new)
    _apply(table, path, old_tree)
    normalize(old_tree)
    normalize(new_tree)
    shared = dict(definitions(old_tree)).keys() & dict(definitions(new_tree)).keys()
    before = _texts(old_tree, shared)
    after = _texts(new_tree, shared)
    return [name for name in before | after if before.get(name) != after.get(name)]


def definitions(node: ast.AST, prefix: str = "") -> Iterator[tuple[str, Function | ast.ClassDef]]:
    """Yield the functions and classes of a module, and those of its classes. A repeated name gets a ``'``."""
    seen = set()
    for child in node.body:
        if isinstance(child, Function | ast.ClassDef):
            name = prefix + child.name
            while name in seen:
                name += "'"
            seen.add(name)
            yield name, child
        if isinstance(child, ast.ClassDef):
            yield from definitions(child, f"{name}.")


def _texts(tree: ast.Module, shared: set[str]) -> dict[str, str]:
    """Return the text of each definition. In its module or class, only a `shared` name stays, to show the order."""
    named = list(definitions(tree))
    name_of = {node: name for name, node in named}
    texts = {}
    for name, node in [(MODULE, tree), *named]:
        if not isinstance(node, Function):
            kept = [each for each in node.body if each not in name_of or name_of[each] in shared]
            node.body = [ast.Constant(name_of[each]) if each in name_of else each for each in kept]
        texts[name] = ast.dump(node)
    return texts


def _apply(table: list[Renaming], path: str, tree: ast.Module) -> None:
    for name, function in definitions(tree):
        own = {each.old: each.new for each in table if each.place == f"{path}:{name}"}
        if own:
            _rename(function, own, (ast.Name, ast.arg, ast.Nonlocal, ast.ExceptHandler, ast.MatchAs))
    names = {each.old: each.new for each in table if fnmatch(path, each.place)}
    if names:
        _rename(tree, names, (ast.AST,))


def _rename(root: ast.AST, names: dict[str, str], kinds: tuple[type, ...]) -> None:
    meant: dict[str, str] = {}

    def renamed(old: str) -> str:
        new = names.get(old, old)
        if meant.setdefault(new, old) != old:
            raise Merged(f"{meant[new]} and {old} would both be called {new}")
        return new

    for node in ast.walk(root):
        if not isinstance(node, kinds):
            continue
        for field in ("id", "attr", "arg", "name", "asname", "rest"):
            if isinstance(getattr(node, field, None), str):
                setattr(node, field, renamed(getattr(node, field)))
        if isinstance(node, ast.Global | ast.Nonlocal):
            node.names = list(map(renamed, node.names))
        if isinstance(node, ast.MatchClass):
            node.kwd_attrs = list(map(renamed, node.kwd_attrs))


def sources(commit: str | None, paths: list[str]) -> dict[str, str]:
    """Return the text of each Python file below these paths, at a commit or, with None, in the working tree."""
    if commit is None:
        files = [file for path in paths for file in (ROOT / path, *(ROOT / path).rglob("*.py"))]
        return {str(file.relative_to(ROOT)): file.read_text() for file in files if file.suffix == ".py"}
    archive = subprocess.check_output(["git", "archive", commit, *paths], cwd=ROOT)  # noqa: S603, S607
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        members = [each for each in tar if each.isfile() and each.name.endswith(".py")]
        return {each.name: tar.extractfile(each).read().decode() for each in members}


def main() -> int:
    """Run the comparison; return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--against", required=True, metavar="COMMIT")
    parser.add_argument("--at", metavar="COMMIT", help="default: the working tree")
    parser.add_argument("--names", type=Path, action="append", default=[], metavar="TABLE", help="may be repeated")
    parser.add_argument("paths", nargs="*", default=["zraft"], metavar="PATH", help="default: zraft")
    options = parser.parse_args()
    table = [line for file in options.names for line in read_table(file.read_text())]
    old = sources(options.against, options.paths)
    new = sources(options.at, options.paths)
    count = 0
    for path in sorted(old | new):
        is_renamed = any(each.old in old.get(path, "") and fnmatch(path, each.place) for each in table)
        if old.get(path) == new.get(path) and not is_renamed:
            continue
        try:
            found = differences(path, old.get(path, ""), new.get(path, ""), table)
        except Merged as error:
            found = [f"{MODULE} ({error})"]
        count += len(found)
        for name in found:
            print(f"{path}:{name}")
    print(f"{count} may differ", file=sys.stderr)
    return 1 if count else 0


if __name__ == "__main__":
    sys.exit(main())
