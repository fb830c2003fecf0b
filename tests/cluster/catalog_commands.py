"""Runs `zraft catalog`, and reads what it prints."""

import json
import re
from typing import Any

from tests.support.cluster_rig import Cluster

UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


def shown(shared: Cluster, line: str) -> Any:
    """Return what ``zraft catalog LINE --json`` prints."""
    return json.loads(shared.run("catalog", *line.split(), "--json").stdout)


def registered(shared: Cluster, line: str) -> str:
    """Run ``zraft catalog LINE`` twice; return the uuid that it prints both times."""
    first, second = (shared.run("catalog", *line.split()).stdout for _ in range(2))
    assert first == second
    assert UUID.fullmatch(first.strip())
    return first.strip()


def refused(shared: Cluster, line: str) -> str:
    done = shared.run("catalog", *line.split(), code=2)
    assert done.stdout == ""
    return done.stderr


def applied(data: dict[str, Any], delta: dict[str, Any]) -> dict[str, Any]:
    """Apply a delta to the data by uuid, as a client in another language would."""
    gone = {each["uuid"] for each in delta["deleted"]}
    made: dict[str, Any] = {"revision": delta["revision"], "deleted": []}
    for part in data.keys() - made.keys():
        merged = {each["uuid"]: each for each in data[part] + delta[part]}
        made[part] = [each for uuid, each in merged.items() if uuid not in gone]
    return made


def sorted_parts(data: dict[str, Any]) -> dict[str, Any]:
    return {
        part: sorted(rows, key=lambda row: str(row["uuid"])) if isinstance(rows, list) else rows
        for part, rows in data.items()
    }
