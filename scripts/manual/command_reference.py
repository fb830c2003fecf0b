#!/usr/bin/env python3
"""Writes the manual's command reference from the commands themselves. Run it after a change of a command's help."""

import inspect
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import typer

from zraft.cli import commands

PAGE = Path(__file__).parents[2] / "zraft" / "docs" / "reference" / "command-reference.md"
HEAD = """# Command reference

Every command, with its options. `zraft COMMAND -h` prints the same text, and `scripts/manual/command_reference.py`
generates this page from it. [Commands](commands.md) has the exit codes, and says how a command finds its cluster.
"""


def page() -> str:
    """Return the text of the page."""
    root: Any = typer.main.get_command(commands.app)
    sections = [_section("zraft", root)]
    for name in commands.NAMES:
        sections += _sections(f"zraft {name}", root.get_command(None, name))
    return "\n".join([HEAD, *sections])


def _sections(words: str, command: Any) -> Iterator[str]:
    yield _section(words, command)
    for name, inner in sorted(getattr(command, "commands", {}).items()):
        if not inner.hidden:
            yield from _sections(f"{words} {name}", inner)


def _section(words: str, command: Any) -> str:
    paragraphs = [_paragraph(each) for each in inspect.cleandoc(command.help or "").split("\n\n") if each]
    rows = [_row(each) for each in command.params if not each.hidden]
    table = ["\n".join(["| argument or option | meaning |", "|---|---|", *rows])] if rows else []
    return "\n\n".join([f"## `{words}`", *paragraphs, *table]) + "\n"


def _paragraph(text: str) -> str:
    """Return a paragraph of a help. One that begins with a backspace keeps its lines, as in a terminal."""
    return f"```text{text[1:]}\n```" if text.startswith("\b") else " ".join(text.split())


def _row(parameter: Any) -> str:
    if parameter.param_type_name == "argument":
        name = parameter.metavar or parameter.name.upper()
    else:
        value = "" if parameter.is_flag else f" {parameter.metavar or 'VALUE'}"
        name = ", ".join([*parameter.opts, *parameter.secondary_opts]) + value
    default = parameter.default
    has_default = type(default) in (int, float, str) and default != "" and parameter.show_default
    meaning = " ".join((parameter.help or "").split()) + (f" Default: {default}." if has_default else "")
    return "| " + " | ".join(cell.replace("|", "\\|") for cell in (f"`{name}`", meaning.strip())) + " |"


if __name__ == "__main__":
    PAGE.write_text(page())
