"""Runs `zraft escort`, and reads what it prints."""

import json
from typing import Any

from tests.support.cluster_rig import Cluster


def shown(shared: Cluster, line: str) -> Any:
    """Return what ``zraft escort LINE --json`` prints."""
    return json.loads(shared.run("escort", *line.split(), "--json").stdout)


def places(shared: Cluster) -> dict[str, Any]:
    return {each["node"]: each["position"] for each in shown(shared, "positions")}


def leader_of(shared: Cluster) -> str:
    (leader,) = (each["node"] for each in shown(shared, "positions") if each["role"] == "leader")
    return leader


def newest(shared: Cluster) -> int:
    """Return the number of the newest step."""
    return max((row["step"] for row in shown(shared, "history")), default=0)


def table(shared: Cluster) -> list[str]:
    return shared.run("escort", "positions").stdout.splitlines()
