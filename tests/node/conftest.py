"""Fixtures for tests with node processes and sockets; every process is ended after its test."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.node.node_rig import NodeRig
from tests.support.sandbox import sandbox
from tests.wire.wires import Ends


@pytest.fixture
def place() -> Iterator[Path]:
    with sandbox("zn") as path:
        yield path


@pytest.fixture
def rig(place: Path) -> Iterator[Callable[..., NodeRig]]:
    """Return a function that creates a cluster's configuration; its nodes are killed after the test."""
    made: list[NodeRig] = []

    def make(**options: Any) -> NodeRig:
        made.append(NodeRig(place, **options))
        return made[-1]

    yield make
    for each in made:
        each.destroy()


@pytest.fixture
def ends(place: Path) -> Iterator[Ends]:
    """Return a factory of sockets that are closed after the test."""
    ends = Ends(place)
    yield ends
    ends.destroy()
