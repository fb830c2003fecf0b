"""``zraft help``: the manual in `zraft/docs/`."""

import os
import shutil
import sys
from importlib.resources import files
from typing import Annotated

import typer

from zraft.cli import commands
from zraft.cli.common import aliases
from zraft.errors import ConfigError
from zraft.hooks import bundled
from zraft.text import wants_colour

app = typer.Typer(add_completion=False)

_PAGES = files("zraft") / "docs"
_SUFFIX = ".md"
_CONFIGURATION = "configuration"
"""The topic whose page is the documented configuration file."""
PARTS = {
    "Start": "tutorial concepts",
    "Guides": "clusters hosts systemd production containers security backup upgrading"
    " leader-scripts deploy health-checks role-hooks failover floating-ip from-systemd keepalived redis patroni"
    " python coordination recipes state-machines etcd job-is-down watching troubleshooting",
    "Reference": f"commands command-reference script-reference {_CONFIGURATION} python-api events gateway catalog"
    " limits speed systems changelog",
    "Internals": "architecture contributing",
}
"""The pages, in the order of reading."""
TOPICS = " ".join(PARTS.values()).split()
_RENAMED = {"machines": "hosts", "versions": "changelog"}
"""Former topics, and their pages today."""


@app.command()
def show(
    words: Annotated[list[str] | None, typer.Argument(metavar="[TOPIC]", help="A page, or a command.")] = None,
) -> None:
    """Print a page of the manual, or a command's help.

    Without TOPIC, list all pages.
    """
    if not words:
        width = max(map(len, TOPICS))
        for part, names in PARTS.items():
            print(f"{part}:", *(f"  {name:<{width}}  {_summary(name)}" for name in names.split()), sep="\n", end="\n\n")
        print("zraft help TOPIC prints a page; zraft --help lists the commands.")
        return
    topic = _RENAMED.get(words[0], words[0])
    if len(words) == 1 and topic in TOPICS:
        _show_page(topic)
        return
    words = aliases.expanded(words)
    if words[0] in commands.NAMES:
        raise typer.Exit(commands.run([*words, "--help"]))
    raise ConfigError(f"TOPIC: no page {' '.join(words)!r}; the pages are {', '.join(TOPICS)}; see also zraft --help")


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
    return (_PAGES / f"{topic}{_SUFFIX}").read_text(encoding="utf-8")


def _summary(topic: str) -> str:
    """Return the first sentence after the heading."""
    if topic == _CONFIGURATION:
        return "Every option, with its default"
    paragraph = _text(topic).split("\n\n")[1]
    return " ".join(paragraph.split()).partition(". ")[0].rstrip(".")
