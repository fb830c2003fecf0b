"""Checks that every sentence in `hooks_contract` names existing tests, or a reason for having none."""

import ast
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest

from tests.hooks.hooks_contract import CONTRACT, Clause

TESTS = Path(__file__).parent.parent
SECTIONS = ("Script lease", "Release", "What runs, and when", "What a script gets", "The guard", "Fencing")
WHY_NOT_MAX = 4
"""Limit of sentences without tests."""


@cache
def names_of(file: str) -> frozenset[str]:
    """Return the names of all tests in files of that name (without ``.py``), in any folder."""
    return frozenset(name for path in TESTS.rglob(f"{file}.py") for name in _functions(path))


def _functions(path: Path) -> Iterator[str]:
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.FunctionDef) and node.name.startswith("test_"):
            yield node.name


def missing(clause: Clause) -> list[str]:
    """Return the tests of a clause that do not exist."""
    parts = [test.partition("::") for test in clause.tests]
    return [f"{file}::{name}" for file, _, name in parts if name not in names_of(file)]


@pytest.mark.parametrize("clause", CONTRACT, ids=lambda clause: clause.sentence[:60])
def test_sentence_has_existing_tests_or_reason(clause: Clause) -> None:
    assert missing(clause) == []
    assert bool(clause.tests) != bool(clause.why_not), "one of the two"
    assert clause.sentence.endswith(".")


def test_sections_are_complete_and_few_sentences_lack_tests() -> None:
    assert tuple(dict.fromkeys(clause.section for clause in CONTRACT)) == SECTIONS
    assert sum(bool(clause.why_not) for clause in CONTRACT) <= WHY_NOT_MAX


def test_missing_finds_renamed_test() -> None:
    clause = Clause("Script lease", "It holds.", ("test_hooks_contract::test_no_such", "no_such_file::test_it"))
    assert missing(clause) == list(clause.tests)
