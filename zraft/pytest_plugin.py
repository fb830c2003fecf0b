"""The fixtures ``zraft_client`` and ``zraft_config``; see ``zraft help recipes``.

pytest loads this module in every project that has zraft installed. So it imports the rest of zraft only when a
fixture is used. Lazy imports would not do, since pytest reads every name of a plugin.
"""

from __future__ import annotations  # pytest evaluates the annotations of fixtures.

import os
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from zraft.client.client import Client
    from zraft.testing.node import TestNode

_OF_ANOTHER_CLUSTER = ("ZRAFT_DISCOVERY_", "ZRAFT_SECURITY_", "ZRAFT_CLUSTER_", "ZRAFT_DIR")
"""The prefixes of the environment variables that would lead a client to another cluster."""
_TIMEOUT_S = 30


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the ini option."""
    parser.addini("zraft_machines", "classes for the node of zraft_client: [NAME=]module:Class, each", type="args")


@pytest.fixture(scope="session")
def _zraft_node(request: pytest.FixtureRequest) -> Iterator[TestNode]:
    from zraft.testing.node import running_node  # noqa: PLC0415

    with running_node(request.config.getini("zraft_machines"), _TIMEOUT_S) as node:
        yield node


@pytest.fixture
def zraft_config(_zraft_node: TestNode, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Give the configuration file of a node without keys or leases, and with fresh classes.

    ZRAFT_CONFIG names it too.
    """
    for name in [each for each in os.environ if each.startswith(_OF_ANOTHER_CLUSTER)]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("ZRAFT_CONFIG", str(_zraft_node.path))
    _zraft_node.reset()
    return _zraft_node.path


@pytest.fixture
def zraft_client(zraft_config: Path, _zraft_node: TestNode) -> Iterator[Client]:
    """Give a client of that node."""
    with _zraft_node.new_client() as client:
        yield client
