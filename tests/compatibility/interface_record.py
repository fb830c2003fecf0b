"""The record of what the manual of the last release documents, in the form that ``interface.py`` prints."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.support.manual import PAGE_OF

RECORD = Path(__file__).with_name("interface.json")
Place = tuple[str, ...]
"""The keys that lead to a name in an interface, and then that name."""


def missing(old: Any, new: Any, where: Place = ()) -> Iterator[Place]:
    """Yield what `old` has, and `new` lacks or has changed. Names in a list may be parameters, so their order counts."""
    if isinstance(old, dict):
        for key, value in old.items():
            if key in new:
                yield from missing(value, new[key], (*where, key))
            else:
                yield (*where, key)
    elif isinstance(old, list):
        yield from ((*where, name) for name in old if name not in new)
        if [name for name in new if name in old] != [name for name in old if name in new]:
            yield where
    elif old != new:
        yield where[:-1] if where[-1] == "arguments" else where


def unannounced(old: Any, new: Any, changelog: str) -> list[str]:
    """Return what is `missing`, unless the newest section of the changelog has its name as code."""
    newest = re.split(r"(?m)^## ", changelog)[1]
    code = " ".join(re.findall(r"`[^`]+`", newest))

    def is_named(place: Place) -> bool:
        name = place[-1].rpartition(":")[2]
        return re.search(rf"(?<![\w-]){re.escape(name)}(?![\w-])", code) is not None

    return ["/".join(place) for place in missing(old, new) if not is_named(place)]


def extend(record: Path, release: Any) -> bool:
    """Make `record` that of a release, and return whether it has changed. Refuse a removal that users are not told of."""
    promised = json.loads(record.read_text())
    if release == promised:
        return False
    if lost := unannounced(promised, release, PAGE_OF["changelog"].read_text()):
        raise ValueError(
            f"the code or the manual has lost {', '.join(lost)}; restore that, or name it in the changelog"
        )
    record.write_text(json.dumps(release, indent=1, sort_keys=True) + "\n")
    return True
