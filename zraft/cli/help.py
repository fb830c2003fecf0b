"""``zraft help``: the reference pages in `zraft/docs/`."""

from importlib.resources import files
from typing import Annotated

import typer

from zraft.cli import commands
from zraft.errors import ConfigError
from zraft.hooks import bundled

app = typer.Typer(add_completion=False)

_PAGES = files("zraft") / "docs"
_SUFFIX = ".md"
_CONFIGURATION = "configuration"
"""The topic whose page is the documented configuration file."""


@app.command()
def show(
    words: Annotated[list[str] | None, typer.Argument(metavar="[TOPIC]", help="A page, or a command.")] = None,
) -> None:
    """Print a reference page, or the help of a command.

    Without TOPIC, list all pages.
    """
    known = topics()
    if not words:
        width = max(map(len, known))
        print("\n".join(f"{name:<{width}}  {summary}" for name, summary in known.items()))
        print("\nzraft help TOPIC prints one of them; zraft --help lists the commands.")
        return
    if len(words) == 1 and words[0] in known:
        print(_text(words[0]), end="")
        return
    if words[0] in commands.NAMES:
        raise typer.Exit(commands.run([*words, "--help"]))
    raise ConfigError(f"TOPIC: no page {' '.join(words)!r}; the pages are {', '.join(known)}; see also zraft --help")


def topics() -> dict[str, str]:
    """Return the names of all pages in alphabetical order, each with its first sentence."""
    names = [page.name.removesuffix(_SUFFIX) for page in _PAGES.iterdir() if page.name.endswith(_SUFFIX)]
    found = {name: _summary(_text(name)) for name in names} | {_CONFIGURATION: "Every option, with its default"}
    return dict(sorted(found.items()))


def _text(topic: str) -> str:
    if topic == _CONFIGURATION:  # It lies beside the bundled scripts, in a wheel as in a checkout.
        return (bundled.DIRECTORY.with_name("config") / "cluster.yaml").read_text(encoding="utf-8")
    return (_PAGES / f"{topic}{_SUFFIX}").read_text(encoding="utf-8")


def _summary(page: str) -> str:
    """Return the first sentence after the heading."""
    paragraph = page.split("\n\n")[1]
    return " ".join(paragraph.split()).partition(". ")[0].rstrip(".")
