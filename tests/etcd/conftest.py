"""Fixtures: a cluster with gateways, and callers in both encodings."""

from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.etcd.etcd_rig import Caller, Grpc, Json, Served, served


@pytest.fixture(scope="package")
def three() -> Iterator[Served]:
    """Yield three nodes for all tests that harm none."""
    with served() as made:
        yield made


@pytest.fixture(params=[Grpc, Json])
def encoding(request: pytest.FixtureRequest) -> type[Caller]:
    return request.param


@pytest.fixture
def caller(three: Served, encoding: type[Caller]) -> Iterator[Caller]:
    with closing(encoding(three.addresses["n2"])) as made:
        yield made


@pytest.fixture
def prefix(request: pytest.FixtureRequest) -> str:
    """Return the beginning of keys that no other test uses."""
    return f"/{request.node.name}/"
