"""``zraft help``: the manual in `zraft/docs/`."""

import os
import re
import shutil
import sys
from importlib.resources import files
from typing import Annotated, NamedTuple

import typer

from zraft.cli import commands
from zraft.cli.common import aliases
from zraft.errors import ConfigError
from zraft.job import bundled
from zraft.text import wants_colour

app = typer.Typer(add_completion=False)

_PAGES = files("zraft") / "docs"
_CONFIGURATION = "configuration"
"""The topic whose page is the documented configuration file."""
_ENTRY = re.compile(r"^\* \[([\w-]+)\]\((.+?)\): (.+)$", re.MULTILINE)
_RENAMED = {"machines": "hosts", "versions": "changelog"}
"""Former topics, and their pages today."""


class Entry(NamedTuple):
    """A line of the manual's index."""

    topic: str
    path: str
    summary: str


def _read_index() -> dict[str, list[Entry]]:
    """Return the entries under each heading of ``index.md``, in the order of reading."""
    parts = {}
    for section in (_PAGES / "index.md").read_text(encoding="utf-8").split("\n## ")[1:]:
        heading = section.partition("\n")[0]
        parts[heading] = [Entry(*found) for found in _ENTRY.findall(section)]
    return parts


PARTS = _read_index()
TOPICS = {entry.topic: entry for entries in PARTS.values() for entry in entries}


@app.command()
def show(
    words: Annotated[list[str] | None, typer.Argument(metavar="[TOPIC]", help="A page, or a command.")] = None,
) -> None:
    """Print a page of the manual, or a command's help.

    Without TOPIC, list all pages.
    """
    if not words:
        _show_index()
        return
    topic = _RENAMED.get(words[0], words[0])
    if len(words) == 1 and topic in TOPICS:
        _show_page(topic)
        return
    words = aliases.expanded(words)
    if words[0] in commands.NAMES:
        raise typer.Exit(commands.run([*words, "--help"]))
    raise ConfigError(f"TOPIC: no page {' '.join(words)!r}; the pages are {', '.join(TOPICS)}; see also zraft --help")


def _show_index() -> None:
    width = max(map(len, TOPICS))
    for part, entries in PARTS.items():
        print(f"{part}:")
        for entry in entries:
            print(f"  {entry.topic:<{width}}  {entry.summary}")
        print()
    print("zraft help TOPIC prints a page; zraft --help lists the commands.")


def _show_page(topic: str) -> None:
    text = _text(topic)
    if not sys.stdout.isatty():
        print(text, end="")
        return
    from zraft.cli.common import manualpage, pager  # noqa: PLC0415 - rich is slow to load

    markdown = f"````yaml\n{text}````" if topic == _CONFIGURATION else text
    colour = wants_colour(sys.stdout.fileno(), os.environ)
    pager.page(manualpage.render(markdown, shutil.get_terminal_size().columns, colour=colour))


def _text(topic: str) -> str:
    if topic == _CONFIGURATION:  # It lies beside the bundled scripts, in a wheel as in a checkout.
        return (bundled.DIRECTORY.with_name("config") / "cluster.yaml").read_text(encoding="utf-8")
    return (_PAGES / TOPICS[topic].path).read_text(encoding="utf-8")
