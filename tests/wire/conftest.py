"""Fixtures: a short directory for ipc endpoints, and sockets that are always closed."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.sandbox import sandbox
from tests.wire.wires import Ends


@pytest.fixture
def place() -> Iterator[Path]:
    with sandbox("zt") as path:
        yield path


@pytest.fixture
def ends(place: Path) -> Iterator[Ends]:
    ends = Ends(place)
    yield ends
    ends.destroy()
