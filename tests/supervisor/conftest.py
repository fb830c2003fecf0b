"""Fixtures: supervisors with fake nodes, and real clusters."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.supervisor.supervisor_rig import SupervisorRig
from tests.support.cluster_fixtures import clusters, place

__all__ = ["clusters", "fake", "place"]


@pytest.fixture
def fake(place: Path) -> Iterator[Callable[..., SupervisorRig]]:
    made: list[SupervisorRig] = []

    def make(nodes: int = 3, **options: Any) -> SupervisorRig:
        made.append(SupervisorRig(place, nodes, options))
        return made[-1]

    yield make
    for cluster in made:
        cluster.destroy()
