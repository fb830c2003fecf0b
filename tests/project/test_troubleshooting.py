"""The headings of the page "Troubleshooting" are texts that zraft prints, and the manual explains ``status --json``."""

import ast
import errno
import json
import os
import re
from collections.abc import Iterator
from functools import cache

import pytest

from tests.support.manual import PAGE_OF, ROOT
from zraft import config
from zraft.admin.observe.verdict import Level, Verdict
from zraft.cli.status import as_json
from zraft.wire.comparison import ANSWERS, Difference
from zraft.wire.generations import Generation
from zraft.wire.power_off import PowerOffView
from zraft.wire.requests import EntryView, FloatingIpView, MachineView, Status
from zraft.wire.script_lease import LeaseView

HEADINGS = re.findall(r"^### (.*)$", PAGE_OF["troubleshooting"].read_text(), re.MULTILINE)
DIVERGENCE = Difference("kv", ANSWERS, 8, 9, (("n2", "n3"), ("n1",)), ("n2", "n3"), "zraft member replace n1")
FIELD = "\0"
"""Stands for a replacement field of an f-string."""


def strings(node: ast.AST) -> Iterator[str]:
    """Yield the string literals of a syntax tree, without docstrings."""
    match node:
        case ast.Expr(value=ast.Constant()):
            pass
        case ast.Constant(value=str(text)):
            yield text
        case ast.JoinedStr(values=parts):
            yield "".join(part.value if isinstance(part, ast.Constant) else FIELD for part in parts)
        case _:
            for child in ast.iter_child_nodes(node):
                yield from strings(child)


@cache
def messages() -> list[str]:
    """Return the strings of the source, the text of a divergence, which is joined from several, and that of a full disk."""
    trees = (ast.parse(file.read_text()) for file in (ROOT / "zraft").rglob("*.py"))
    return [DIVERGENCE.text, os.strerror(errno.ENOSPC), *(text for tree in trees for text in strings(tree))]


def is_printed(text: str) -> bool:
    """Return whether a message contains `text`, in which ``...`` stands for one replacement field."""
    pattern = re.compile(f" ?{FIELD},? ".join(map(re.escape, text.split(" ... "))))
    return any(map(pattern.search, messages()))


def keys(value: object) -> set[str]:
    """Return the keys of a JSON value, at any depth."""
    if isinstance(value, dict):
        return {*value} | keys([*value.values()])
    return {key for each in value for key in keys(each)} if isinstance(value, list) else set()


@pytest.mark.parametrize("heading", HEADINGS)
def test_heading_is_a_text_that_zraft_prints(heading: str) -> None:
    assert re.fullmatch(r"`[^`]+`(, `[^`]+`)*", heading)
    assert [text for text in re.findall(r"`([^`]+)`", heading) if not is_printed(text)] == []


@pytest.mark.parametrize("text", ["the store is haunted", "no node ... is full", "the store ... full"])
def test_invented_heading_is_not_found(text: str) -> None:
    assert not is_printed(text)


def test_search_joins_split_literals_and_skips_docstrings() -> None:
    source = '"""Of the module."""\nTEXT = ("no node "\n    f"{name} answers")\n"""Of the constant."""'
    assert [*strings(ast.parse(source))] == [f"no node {FIELD} answers"]


@pytest.mark.parametrize("level", Level)
def test_verdict_has_an_entry(level: Level) -> None:
    assert f"`{level}`" in HEADINGS


def test_status_json_has_exactly_the_keys_that_are_explained() -> None:
    status = Status(
        node="n1",
        endpoint="tcp://127.0.0.1:7201",
        role="leader",
        term=1,
        leader="n1",
        voted_for="n1",
        commit_index=9,
        last_applied=9,
        last_index=9,
        election_timer_ms=0,
        election_timeout_ms=500,
        healthy=True,
        uptime_s=1.0,
        pid=4711,
        log=[EntryView(9, 1, "commands", "put a", committed=True)],
        script_lease=LeaseView("n1", 1, 0, held=True, power_off=PowerOffView("n2", "powered_off")),
        differences=[DIVERGENCE],
        machines={"jobs": MachineView(1, 1)},
        floating_ips=[FloatingIpView("10.0.0.100")],
    )
    settings = config.load(ROOT / "config" / "cluster.yaml", env={})
    printed = json.loads(as_json(settings, {"n1": status}, with_log=True, verdict=Verdict(Level.OK, "n1 leads.")))
    section = PAGE_OF["watching"].read_text().partition("## `zraft status --json`")[2].partition("\n## ")[0]
    assert {*re.findall(r"`([a-z_]+)`", section)} == (keys(printed) - {"jobs"}) | {*Generation._fields}
