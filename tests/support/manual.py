"""The pages of the manual, their examples, and the environment in which these run."""

import os
import re
from pathlib import Path

from tests.support.sandbox import ROOT, clean_environment

INDEX = ROOT / "zraft" / "docs" / "index.md"
PAGE_OF = {page.stem: page for page in sorted(INDEX.parent.glob("*/*.md"), key=lambda page: page.name)}
PAGES = [ROOT / "README.md", INDEX, *PAGE_OF.values()]
TEXT = "\n".join(page.read_text() for page in PAGES)


def blocks(language: str) -> list[str]:
    """Return all fenced blocks of `language`, those of the README first."""
    return re.findall(rf"^```{language}\n(.*?)^```$", TEXT, re.DOTALL | re.MULTILINE)


def environment(place: Path) -> dict[str, str]:
    """Return the variables of a terminal there."""
    return clean_environment(place) | {"PATH": f"{place / 'bin'}:{os.environ['PATH']}"}
