"""The pages of the manual, their examples, and the environment in which these run."""

import os
import re
from pathlib import Path

ROOT = Path(__file__).parents[1]
PAGES = [ROOT / "README.md", *sorted((ROOT / "zraft" / "docs").glob("*.md"))]
TEXT = "\n".join(page.read_text() for page in PAGES)


def blocks(language: str) -> list[str]:
    """Return all fenced blocks of `language`, those of the README first."""
    return re.findall(rf"^```{language}\n(.*?)^```$", TEXT, re.DOTALL | re.MULTILINE)


def environment(place: Path) -> dict[str, str]:
    """Return the variables of a terminal there."""
    own = {name: value for name, value in os.environ.items() if not name.startswith("ZRAFT_")}
    return own | {"PYTHONPATH": str(ROOT), "PATH": f"{place / 'bin'}:{os.environ['PATH']}"}
