"""The one record of what all releases have offered, in the form that ``interface.py`` prints. It only grows."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

RECORD = Path(__file__).with_name("interface.json")


def missing(old: Any, new: Any, where: str = "") -> Iterator[str]:
    """Yield what `old` has and `new` lacks. Names in a list must keep their order: they may be parameters."""
    if isinstance(old, dict):
        for key, value in old.items():
            if key in new:
                yield from missing(value, new[key], f"{where}/{key}")
            else:
                yield f"{where}/{key}"
    elif isinstance(old, list):
        kept = [each for each in new if each in old]
        if kept != old:
            yield f"{where}: {old} became {new}"
    elif old != new:
        yield f"{where}: {old!r} became {new!r}"


def extend(record: Path, release: Any) -> bool:
    """Add the interface of a release to `record`, and return whether it had anything new. Refuse to lose a promise."""
    promised = json.loads(record.read_text())
    if not any(missing(release, promised)):
        return False
    if lost := list(missing(promised, release)):
        raise ValueError(f"cannot record a release that lacks what earlier ones had; restore {', '.join(lost)}")
    record.write_text(json.dumps(release, indent=1, sort_keys=True) + "\n")
    return True
