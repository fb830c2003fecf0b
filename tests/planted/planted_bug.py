"""A planted bug: a small change that breaks the code on purpose, to test the tests.

Each file of `bugs/` has a comment that describes the bug, three fields, and the code before and after the change::

    # A leader commits an entry of an earlier term once a majority holds it.
    source: logcabin#44
    file: zraft/raft/leader.py
    checks: scenarios
    ---
            if index <= commit_index or term_at(index) != state.term:
    ---
            if index <= commit_index:

`source` says where the real bug on which it is modelled was reported, or that a review has found that no test noticed it.
`checks` names the checks that are expected to find it (`planted_checks.CHECKS`); they run first.

Bugs are planted only in the `PACKAGES`, on which the data and the job's guarantee depend.
"""

import ast
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).parent.parent.parent
FOLDER = Path(__file__).parent / "bugs"
PACKAGES = ("zraft/raft/", "zraft/storage/", "zraft/replica/", "zraft/hooks/")
RULE = "\n---\n"


class Misplaced(Exception):
    """A patch does not fit the current code, or fits in more than one place."""


class Bug(NamedTuple):
    """The content of a bug file."""

    name: str
    what: str
    """One sentence that describes the bug."""
    source: str
    """Where the real bug was reported."""
    file: str
    """Path of the changed file, from the root of the project."""
    checks: tuple[str, ...]
    """Names of the checks that are expected to find it."""
    before: str
    after: str

    def misfit(self) -> str | None:
        """Return why the patch cannot be applied to the current code; None if it can."""
        try:
            self.planted((ROOT / self.file).read_text())
        except Misplaced as error:
            return str(error)
        except (FileNotFoundError, SyntaxError) as error:
            return f"{self.name}: {error}; correct the patch"
        return None

    def planted(self, text: str) -> str:
        """Return `text`, the content of the file, with the bug in it."""
        found = text.count(self.before)
        if found != 1:
            raise Misplaced(
                f"{self.name}: {self.file} contains the code to replace {found} times instead of once; "
                "correct the patch"
            )
        changed = text.replace(self.before, self.after)
        if self.file.endswith(".py"):
            ast.parse(changed, self.file)
        return changed


def read(path: Path) -> Bug:
    """Read a bug file."""
    head, before, after = path.read_text().split(RULE)
    comment, *lines = head.splitlines()
    fields = dict(line.split(": ", 1) for line in lines)
    checks = tuple(fields["checks"].split())
    what = comment.removeprefix("# ")
    return Bug(path.stem, what, fields["source"], fields["file"], checks, before + "\n", after)


def all_bugs() -> list[Bug]:
    """Return all bugs, sorted by name."""
    return [read(path) for path in sorted(FOLDER.glob("*.txt"))]
